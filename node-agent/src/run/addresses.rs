//! Holds the group's virtual IPs on this machine while its member leads (crate `address`).

use std::time::Duration;

use address::{Addresses, Reports};
use anyhow::{Context, ensure};
use operator_api::AgentConfig;
use operator_api::config::POD_USER;
use replication::{Node, Shutdown};
use tokio::task::JoinSet;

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
    stop: Shutdown,
}

impl VirtualIps {
    pub(super) fn start(addresses: Addresses, node: &Node) -> Self {
        let (mut task, stop) = (JoinSet::new(), Shutdown::new());
        let (leads, lease, stopped) = (node.listening(), node.lease(), stop.clone());
        let (reports, health) = (Reports::default(), node.health());
        let mut alarms = reports.alarm.subscribe();
        task.spawn(async move {
            let may_hold = move || lease.is_valid();
            let follow = address::follow_reporting(addresses, leads, may_hold, reports, stopped.requested());
            let report = async {
                while alarms.changed().await.is_ok() {
                    match alarms.borrow_and_update().clone() {
                        Some(alarm) => health.trouble(HEALTH_PART, alarm),
                        None => health.well(HEALTH_PART),
                    }
                }
            };
            tokio::join!(follow, report);
        });
        Self { task, stop }
    }

    /// Releases the virtual IPs. If that takes too long, they expire by themselves.
    pub(super) async fn stop(mut self) {
        self.stop.request();
        tokio::time::timeout(STOP_TIMEOUT, self.task.join_next())
            .await
            .ok();
    }
}

const HEALTH_PART: &str = "virtual IP";

/// Timeout for releasing the virtual IPs, which usually takes milliseconds.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
