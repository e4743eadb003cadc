//! `kubectl quorate NAME COMMAND`: runs a command of `quorate-agent` in this process, through ports that it forwards to a
//! member. Files are thus those of this machine. Does I/O.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use cli::target::{TUNNEL, Tunnel};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use operator_api::ServiceKind;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::commands;
use crate::gather::Selection;
use crate::port_forward::{self, container_port};

/// Maximum number of connections that one port forwards at a time.
const CONNECTIONS_MAX: usize = 256;

/// Runs the agent's `command` against the selected group.
pub(crate) async fn run(
    client: &Client,
    selection: &Selection,
    command: &[OsString],
) -> anyhow::Result<ExitCode> {
    let verb = command.first().and_then(|verb| verb.to_str()).unwrap_or_default();
    match verb {
        "" => bail!(
            "`{}` is no command, and as a group's name it needs one: see --help",
            selection.names.join(" ")
        ),
        "run" | "local" | "restore" | "recover" => {
            bail!("`{verb}` of the agent is for machines: see `kubectl quorate --help`")
        }
        _ if lacks_archive(command) => bail!(
            "this command reads the archive, whose address and credentials are for pods: name it with --archive, or run the \
             command in a member's pod with `kubectl exec`. `kubectl get quoratebackups` lists the backups"
        ),
        _ => {}
    }
    let (kind, resource) = commands::one_resource(client, selection).await?;
    let group = crate::gather::group(client, kind, resource).await;
    // Any member relays requests to the leader, and some commands need no quorum.
    let member = group
        .leader()
        .map(|leader| leader.status)
        .or_else(|| group.answered().next());
    let member =
        member.with_context(|| format!("no member responds: `{}` may say why", group.command("doctor")))?;
    let pods = Api::<Pod>::namespaced(client.clone(), &group.namespace);
    let pod = pods.get(&member.name).await.context("reading the member's pod")?;
    let mut forwards = JoinSet::new();
    let mut forward = async |name: &str| -> anyhow::Result<String> {
        let port =
            container_port(&pod, name).with_context(|| format!("{} has no port {name}", member.name))?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .context("opening a local port")?;
        let address = listener.local_addr()?.to_string();
        forwards.spawn(serve(listener, pods.clone(), (member.name.clone(), port)));
        Ok(address)
    };
    let tunnel = Tunnel {
        admin: forward("admin").await?,
        client: match kind.service {
            ServiceKind::Kv => Some(forward("kv-member").await?),
            _ => None,
        },
        // A user who may not read the token can still see the status, or pass a scoped one with --token-file.
        token: port_forward::token(client, &group.namespace, &group.name)
            .await
            .inspect_err(warn)
            .ok(),
    };
    TUNNEL.get_or_init(|| tunnel);
    let words = Vec::from_iter(
        [OsString::from("quorate-agent")]
            .into_iter()
            .chain(command.iter().cloned()),
    );
    // The command starts a runtime of its own, which a thread of this one cannot.
    let code = tokio::task::block_in_place(|| std::thread::spawn(|| node_agent::main(words)).join());
    let code = code.ok().context("the command has panicked")?;
    if verb == "login" && code == ExitCode::SUCCESS {
        writeln!(std::io::stderr(), "The link works until you press Ctrl-C.")?;
        forwards.join_all().await;
    }
    Ok(code)
}

/// Whether a command needs `--archive`, and has none.
fn lacks_archive(command: &[OsString]) -> bool {
    let words = Vec::from_iter(command.iter().filter_map(|word| word.to_str()?.split('=').next()));
    let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(word));
    let needs = match words[..] {
        ["changes", ..] | ["backup", "ls" | "rm", ..] => true,
        ["backup", ..] => has(&["--list", "--remove"]),
        _ => false,
    };
    needs && !has(&["--archive", "--help", "-h"])
}

/// Forwards each connection to a port of a pod.
async fn serve(listener: TcpListener, pods: Api<Pod>, target: (String, u16)) {
    let mut open = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        while open.try_join_next().is_some() {}
        if open.len() >= CONNECTIONS_MAX {
            open.join_next().await;
        }
        let (pods, target) = (pods.clone(), target.clone());
        open.spawn(async move { carry(near, &pods, target).await.inspect_err(warn) });
    }
}

async fn carry(mut near: TcpStream, pods: &Api<Pod>, (pod, port): (String, u16)) -> anyhow::Result<()> {
    near.set_nodelay(true)?;
    let (mut far, _forwarder) = port_forward::open(pods, &pod, port).await?;
    // The command reports a connection that breaks.
    tokio::io::copy_bidirectional(&mut near, &mut far).await.ok();
    Ok(())
}

fn warn(error: &anyhow::Error) {
    writeln!(std::io::stderr(), "kubectl quorate: {error:#}").ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_read_an_unnamed_archive_are_sent_to_a_pod() {
        let lacks = |line: &str| lacks_archive(&Vec::from_iter(line.split(' ').map(OsString::from)));
        assert_eq!(
            ["changes --since 2h", "backup ls", "backup --json --list"].map(lacks),
            [true; 3]
        );
        assert_eq!(
            ["changes --archive=/a", "changes -h", "backup file", "kv ls"].map(lacks),
            [false; 4]
        );
    }
}
