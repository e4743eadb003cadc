//! Speaks for a member while it starts: the admin port and systemd get its progress, so that no probe kills a member that
//! loads a large store. This has its own thread, because loading blocks others.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use admin_client::TokenKey;
use anyhow::Context as _;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use operator_api::admin::Problem;
use operator_api::config::PeerTls;
use parking_lot::Mutex;
use replication::Shutdown;
use tokio::time::sleep;

use super::systemd;
use crate::admin::server;

/// Clients wait in the port's backlog for this long, so that a usual start shows them no error.
const SILENCE: Duration = Duration::from_secs(2);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A start in progress. Dropping it ends the reports.
pub(super) struct Starting {
    shared: Arc<Shared>,
    until: Shutdown,
}

struct Shared {
    address: SocketAddr,
    listener: Mutex<Option<TcpListener>>,
    /// What the member does now.
    stage: Mutex<&'static str>,
}

impl Starting {
    /// Begins to report at the admin port's `address`.
    pub(super) fn begin(address: SocketAddr) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            address,
            listener: Mutex::default(),
            stage: Mutex::new(""),
        });
        let (reported, until) = (shared.clone(), Shutdown::new());
        let (ended, mut runtime) = (until.clone(), tokio::runtime::Builder::new_current_thread());
        let report = move || {
            runtime
                .enable_all()
                .build()
                .map(|runtime| runtime.block_on(reported.report(ended)))
        };
        std::thread::Builder::new()
            .name("starting".to_owned())
            .spawn(report)
            .context("starting a thread")?;
        Ok(Self { shared, until })
    }

    pub(super) fn enter(&self, stage: &'static str) {
        *self.shared.stage.lock() = stage;
    }

    /// The admin port, for the running member.
    pub(super) fn listener(&self) -> anyhow::Result<tokio::net::TcpListener> {
        self.shared.listener()
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.until.request();
    }
}

impl Shared {
    /// The first caller binds the port. All share its backlog.
    fn listener(&self) -> anyhow::Result<tokio::net::TcpListener> {
        let mut kept = self.listener.lock();
        let listener = match kept.take() {
            Some(listener) => listener,
            None => server::bind(self.address)?.into_std()?,
        };
        Ok(tokio::net::TcpListener::from_std(
            kept.insert(listener).try_clone()?,
        )?)
    }

    fn progress(&self) -> String {
        format!("starting: {}; {} MB read", self.stage.lock(), megabytes_read())
    }

    async fn report(self: Arc<Self>, until: Shutdown) {
        if tokio::time::timeout(SILENCE, until.requested()).await.is_ok() {
            return;
        }
        let (ready, other) = (self.clone(), self.clone());
        let routes = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route(
                "/readyz",
                get(async move || (StatusCode::SERVICE_UNAVAILABLE, ready.progress() + "\n")),
            )
            .fallback(async move || {
                let problem = Problem {
                    error: other.progress(),
                    leader_admin_address: None,
                };
                (StatusCode::SERVICE_UNAVAILABLE, axum::Json(problem))
            });
        let serve = async {
            // If the port is taken, the start fails with that error later.
            match self.listener() {
                Ok(listener) => server::serve(listener, routes, NoCredentials, until.clone()).await,
                Err(_) => until.requested().await,
            }
        };
        let tell_systemd = async {
            let mut told = String::new();
            while !until.is_requested() {
                let progress = self.progress();
                if progress != told {
                    systemd::report_progress(&progress);
                }
                told = progress;
                sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::join!(serve, tell_systemd);
    }
}

/// The admin tokens are not known yet.
struct NoCredentials;

impl server::Credentials for NoCredentials {
    fn token_keys(&self) -> Vec<TokenKey> {
        Vec::new()
    }

    fn peer_tls(&self) -> Option<PeerTls> {
        None
    }
}

fn megabytes_read() -> u64 {
    crate::telemetry::bytes_read() / 1_000_000
}
