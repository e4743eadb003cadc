//! Holds the group's virtual IPs on this machine while its member leads (crate `address`).

use std::time::Duration;

use address::{Addresses, Obstacle, Reports};
use anyhow::{Context, ensure};
use base::error_chain;
use operator_api::AgentConfig;
use operator_api::config::POD_USER;
use replication::{Health, Node, Shutdown};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::machine::{HOOK_TIMEOUT, Hooks};

/// Drops root privileges in a pod. A pod with a virtual IP starts as root to get its capabilities.
pub(super) fn leave_root(config: &AgentConfig) -> anyhow::Result<()> {
    if config.kubernetes.is_none() || config.addresses.is_empty() {
        return Ok(());
    }
    address::drop_root(POD_USER).with_context(|| format!("dropping root privileges for the user {POD_USER}"))
}

/// The configured virtual IPs, if any, after checking that this machine can hold them.
pub(super) fn checked(config: &AgentConfig) -> anyhow::Result<Option<Addresses>> {
    if config.addresses.is_empty() {
        ensure!(
            !config.virtual_mac,
            "a virtual MAC address needs a virtual IP: set one with --address"
        );
        return Ok(None);
    }
    let addresses = Addresses::parse(&config.addresses, config.interface.clone());
    let addresses = addresses.context("field addresses")?;
    let addresses = addresses.with_own_hardware(config.virtual_mac);
    address::check(&addresses).context("field addresses")?;
    Ok(Some(addresses))
}

/// Holds the virtual IPs while this member leads. When this value is dropped, they are released shortly afterwards.
pub(super) struct VirtualIps {
    task: JoinSet<()>,
    /// Runs the administrator's hooks. It ends after `task`.
    hooks: JoinSet<()>,
    stop: Shutdown,
}

impl VirtualIps {
    pub(super) fn start(addresses: Addresses, node: &Node, hooks: Hooks) -> Self {
        let (mut task, stop) = (JoinSet::new(), Shutdown::new());
        let (leads, lease, stopped) = (node.listening(), node.lease(), stop.clone());
        let (reports, health) = (Reports::default(), node.health());
        let hooks = JoinSet::from_iter([hooks.follow(reports.held.subscribe(), health.clone())]);
        let mut alarms = reports.alarm.subscribe();
        task.spawn(async move {
            let may_hold = move || lease.is_valid();
            let link = watch_link(addresses.clone(), &health);
            let follow = address::follow_reporting(addresses, leads, may_hold, reports, stopped.requested());
            let report = async {
                while alarms.changed().await.is_ok() {
                    match alarms.borrow_and_update().clone() {
                        Some(alarm) => health.down(HEALTH_PART, alarm),
                        None => health.well(HEALTH_PART),
                    }
                }
            };
            tokio::select! {
                ((), ()) = async { tokio::join!(follow, report) } => {}
                () = link => {}
            }
        });
        Self { task, hooks, stop }
    }

    /// Releases the virtual IPs, and waits for the hook. If the release takes too long, they expire by themselves.
    pub(super) async fn stop(mut self) {
        self.stop.request();
        timeout(STOP_TIMEOUT, self.task.join_next()).await.ok();
        timeout(HOOK_TIMEOUT, self.hooks.join_next()).await.ok();
    }
}

/// Makes this member ineligible to lead while clients could not reach its machine at the virtual IPs. Never returns.
async fn watch_link(addresses: Addresses, health: &Health) {
    loop {
        let checked = addresses.clone();
        match spawn_blocking(move || address::check_link(&checked)).await {
            Ok(Ok(())) => health.well(LINK_HEALTH_PART),
            // A failed read says nothing about the link. It happens when many addresses change at once.
            Ok(Err(Obstacle::Read(_))) | Err(_) => {}
            Ok(Err(obstacle)) => {
                let why = format!(
                    "this machine cannot hold the virtual IP: {}",
                    error_chain(&obstacle)
                );
                health.ineligible(LINK_HEALTH_PART, why);
            }
        }
        sleep(LINK_CHECK_INTERVAL).await;
    }
}

const HEALTH_PART: &str = "virtual IP";

const LINK_HEALTH_PART: &str = "virtual IP link";

/// How often every member checks the interfaces of the virtual IPs. A pulled cable pauses clients for up to this long,
/// plus the leadership transfer.
const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Timeout for releasing the virtual IPs, which usually takes milliseconds.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
