//! `restore --trial`: bootstraps a temporary one-member group from a backup, on free ports, and removes it again.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use admin_client::AdminClient;
use anyhow::{Context, ensure};
use base::read_token;
use member::service::local::LocalMember;
use operator_api::admin::Initialize;
use operator_api::config::{Endpoint, LogFormat, MemberConfig, ServiceKind};
use serde_json::Map;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use crate::local::directory::Directory;

/// Restores the backup, and waits until the group serves. The group listens on loopback only.
pub(super) async fn trial(file: &Path, service: ServiceKind) -> anyhow::Result<()> {
    let directory = Directory::open(None)?;
    let tried = bootstrap(&directory, file, service).await;
    directory.close().and(tried)
}

async fn bootstrap(directory: &Directory, file: &Path, service: ServiceKind) -> anyhow::Result<()> {
    directory.make_secrets()?;
    let config = config(directory, file, service)?;
    let path = directory.path().join("trial.json");
    std::fs::write(&path, serde_json::to_vec(&config)?)
        .with_context(|| format!("writing {}", path.display()))?;
    let mut member = Command::new(std::env::current_exe().context("finding the path of this binary")?)
        .args(["run".as_ref(), "--config".as_ref(), path.as_os_str()])
        // The member exits when its standard input closes, so it cannot outlive this process.
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .context("starting a member")?;
    let client = AdminClient::new(config.admin.advertise, Some(read_token(&directory.token_file())?));
    let served = serve(&client, &mut member).await;
    drop(member.stdin.take());
    let ended = tokio::time::timeout(END_MAX, member.wait()).await;
    if ended.is_err() {
        member.kill().await.context("killing the member")?;
    }
    served
}

async fn serve(client: &AdminClient, member: &mut Child) -> anyhow::Result<()> {
    let give_up = Instant::now() + TRIAL_MAX;
    let group = Initialize {
        group_id: uuid::Uuid::new_v4().to_string(),
        members: 1,
    };
    let mut is_bootstrapped = false;
    loop {
        let outcome = match is_bootstrapped {
            // The bootstrap request is idempotent, so it is safe to repeat until it succeeds.
            false => client.initialize(&group).await.map(|_| is_bootstrapped = true),
            true => match client.status().await {
                Ok(status) => match status.detail {
                    Some(detail) if detail.serving && detail.ready => return Ok(()),
                    _ => Ok(()),
                },
                Err(error) => Err(error),
            },
        };
        if let Err(error) = outcome
            && !error.is_transient()
        {
            return Err(error.into());
        }
        let ended = member.try_wait().context("checking the member's process")?;
        ensure!(
            ended.is_none(),
            "the trial restore failed: the member exited before the restored group served requests"
        );
        ensure!(
            Instant::now() < give_up,
            "the restored group still does not serve after {} s",
            TRIAL_MAX.as_secs()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn config(directory: &Directory, file: &Path, service: ServiceKind) -> anyhow::Result<MemberConfig> {
    let [peer, admin, leader, own] = free_ports()?;
    let at = |address: SocketAddr| Endpoint {
        listen: address,
        advertise: address.to_string(),
    };
    let member = LocalMember {
        leader,
        own: Some(own),
        web: None,
        chosen: &Map::new(),
        root: None,
        password_key_file: &directory.password_key_file(),
    };
    let mut config = MemberConfig::new(
        member::config::TRIAL_MEMBER.to_owned(),
        directory.path().join("data"),
        at(peer),
        at(admin),
        super::flags::local(service)?.config(service, &member)?,
    );
    config.token_file = Some(directory.token_file());
    config.log_format = LogFormat::Text;
    config.log_level = "error".to_owned();
    config.drain_seconds = 1;
    config.exit_with_stdin = true;
    config.restore_from = Some(std::path::absolute(file)?);
    Ok(config)
}

/// Finds four loopback ports that are free for both TCP and UDP.
fn free_ports() -> anyhow::Result<[SocketAddr; 4]> {
    // Keep all sockets open until the last port is found, so that no port is returned twice.
    let mut held = Vec::new();
    while held.len() < 4 {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("finding free ports")?;
        let address = tcp.local_addr().context("finding free ports")?;
        if let Ok(udp) = UdpSocket::bind(address) {
            held.push((address, tcp, udp));
        }
    }
    let addresses: Vec<_> = held.iter().map(|(address, ..)| *address).collect();
    addresses
        .try_into()
        .ok()
        .context("exactly four ports were collected")
}

/// How long the group may take until it serves. The files of a large TFTP group are hashed first.
const TRIAL_MAX: Duration = Duration::from_secs(1800);

/// How long the member may take to exit.
const END_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);
