//! An agent whose only service is a replicated counter. Each TCP connection adds one, and gets the new number.
//!
//! It is the smallest service that the platform can run, and so the model for a new one.

use std::process::ExitCode;
use std::sync::Arc;

use backup::Decoder;
use futures::future::LocalBoxFuture;
use member::service::{Agent, Member, Service, Started, start_node};
use net::front::{ConnectionLimit, Connections, LeaderPort, Serve};
use operator_api::config::{Description, Protocol, ServiceKind};
use replication::{LogTime, Recoverable, Replica, RestoreError, State, StateChange};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

const DESCRIPTION: Description = Description {
    name: "counter",
    title: "Counter",
    position: 3,
    protocol: Protocol::Tcp,
    // The kernel chooses a free port, which the status names.
    client_port: 0,
    service_port: 0,
    local_member_port_offset: None,
    has_files: false,
    has_caches: false,
    has_client_ca: false,
    reencrypts_backups: false,
    answers_alone: false,
    has_web: false,
};

const CONNECTIONS_MAX: usize = 100;

#[derive(Default)]
struct Count(u64);

impl State for Count {
    /// The number to add.
    type Command = u64;
    type Outcome = u64;
    const SERVICE: &'static str = DESCRIPTION.name;

    fn apply(&mut self, _: LogTime, step: u64) -> u64 {
        self.0 = self.0.saturating_add(step);
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().into()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let bytes = bytes.try_into().map_err(|_| RestoreError {
            reason: "a count has 8 bytes".to_owned(),
        })?;
        Ok(Self(u64::from_le_bytes(bytes)))
    }
}

impl Recoverable for Count {
    fn apply_and_describe(&mut self, at: LogTime, step: u64) -> Vec<StateChange> {
        vec![StateChange::Other(format!("counted to {}", self.apply(at, step)))]
    }
}

#[derive(Clone)]
struct Connection(Replica<Count>);

impl Serve for Connection {
    async fn serve(self, mut stream: TcpStream, is_full: bool) {
        if !is_full
            && self.0.await_rules().await.is_ok()
            && let Ok(count) = self.0.propose(1).await
        {
            stream.write_all(count.to_string().as_bytes()).await.ok();
        }
    }
}

struct Counter;

impl Service for Counter {
    fn kind(&self) -> ServiceKind {
        ServiceKind::Other(&DESCRIPTION)
    }

    fn decoder(&self) -> Decoder {
        Decoder::of::<Count>(self.kind())
    }

    fn start<'a>(&self, mut member: Member<'a>) -> LocalBoxFuture<'a, anyhow::Result<Started>> {
        Box::pin(async move {
            let (node, replica, config) = start_node::<Count>(member.setup).await?;
            let (socket, address) = member.tcp_socket(config.effective().config.service.listen())?;
            let (shown, until) = (replica.clone(), member.until);
            let serving = Box::pin(async move {
                let connections = Connections::new(
                    ConnectionLimit::new(CONNECTIONS_MAX, 0),
                    Connection(replica.clone()),
                );
                tokio::select! {
                    () = connections.accept_as_leader(LeaderPort::tcp(address, replica), socket.as_ref()) => {}
                    () = until.requested() => {}
                }
                Ok(())
            });
            Ok(Started {
                detail: Arc::new(move || serde_json::json!({"count": shown.local(|count| count.0)})),
                ..Started::new((node, config), address, serving)
            })
        })
    }

    fn status_line(&self, detail: &serde_json::Value) -> Option<String> {
        Some(format!("the count is {}", detail["count"]))
    }
}

fn main() -> ExitCode {
    let agent = Agent {
        version: env!("CARGO_PKG_VERSION"),
        commit: "unknown",
        services: &[&Counter],
    };
    cli::main(agent, std::env::args_os().collect())
}
