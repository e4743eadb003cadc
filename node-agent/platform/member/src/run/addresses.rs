//! Holds the group's virtual IPs on this machine while its member serves clients (`net::address`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use base::error_chain;
use net::address::{Addresses, Obstacle, Reports, Right};
use operator_api::MemberConfig;
use operator_api::config::{Deployment, POD_USER};
use prometheus::IntGauge;
use replication::{Health, Node, Shutdown};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::read_only::LastMember;
use crate::config::machine::Hooks;
use crate::config::{Effective, LiveConfig};
use crate::machine::commands::{HOOK_TIMEOUT, run_hooks};

/// Drops root privileges in a pod. A pod with a virtual IP starts as root to get its capabilities.
pub(super) fn leave_root(config: &MemberConfig) -> anyhow::Result<()> {
    if config.deployment() != Deployment::Pod || config.addresses.is_empty() {
        return Ok(());
    }
    net::address::drop_root(POD_USER)
        .with_context(|| format!("dropping root privileges for the user {POD_USER}"))
}

/// Whether the member's own file has virtual IPs. Only a new member must be able to hold them: one with data may have an
/// outdated file, and its vote is needed in any case.
pub(super) fn check(config: &MemberConfig) -> anyhow::Result<bool> {
    let is_new = config.deployment() == Deployment::Pod || !replication::has_trace_of_group(&config.data_dir);
    let read = if is_new {
        crate::config::usable_virtual_ips
    } else {
        crate::config::virtual_ips
    };
    Ok(read(config)?.is_some())
}

/// Holds the virtual IPs while this member serves clients. When this value is dropped, they are released shortly
/// afterwards.
pub(super) struct VirtualIps {
    task: JoinSet<()>,
    /// Runs the administrator's hooks. It ends after `task`.
    hooks: JoinSet<()>,
    stop: Shutdown,
}

impl VirtualIps {
    pub(super) fn start(
        node: &Node,
        live: &LiveConfig,
        last: LastMember,
        hooks: Hooks,
        tracked: IntGauge,
    ) -> Self {
        let (reports, stop) = (Reports::default(), Shutdown::new());
        let hooks = JoinSet::from_iter([run_hooks(hooks, reports.held.subscribe(), node.health())]);
        let task = JoinSet::from_iter([hold(
            node.clone(),
            live.watch(),
            last,
            (reports, tracked),
            stop.clone(),
        )]);
        Self { task, hooks, stop }
    }

    /// Releases the virtual IPs, and waits for the hook. If the release takes too long, they expire by themselves.
    pub(super) async fn stop(mut self) {
        self.stop.request();
        timeout(STOP_TIMEOUT, self.task.join_next()).await.ok();
        timeout(HOOK_TIMEOUT, self.hooks.join_next()).await.ok();
    }
}

/// Holds the virtual IPs of the configuration in force, until `stop`.
async fn hold(
    node: Node,
    mut config: watch::Receiver<Arc<Effective>>,
    last: LastMember,
    (reports, tracked): (Reports, IntGauge),
    stop: Shutdown,
) {
    let first = loop {
        if let Ok(Some(first)) = crate::config::virtual_ips(&config.borrow_and_update().config) {
            break first;
        }
        tokio::select! {
            Ok(()) = config.changed() => {}
            () = stop.requested() => return,
        }
    };
    let (addresses, claims, health) = (watch::Sender::new(first), watch::Sender::new(None), node.health());
    let (mut alarms, lease, is_last) = (reports.alarm.subscribe(), node.lease(), last.is_serving());
    let held = reports.held.subscribe();
    let right = move || match (lease.is_valid() || is_last(), lease.has_lapsed()) {
        (true, _) => Right::Valid,
        (false, true) => Right::Lapsed,
        (false, false) => Right::None,
    };
    let follow = net::address::follow(
        addresses.subscribe(),
        claims.subscribe(),
        right,
        reports,
        stop.requested(),
    );
    let report = async {
        while alarms.changed().await.is_ok() {
            match alarms.borrow_and_update().clone() {
                Some(alarm) => health.down(HEALTH_PART, alarm),
                None => health.well(HEALTH_PART),
            }
        }
    };
    let reconfigure = async {
        while config.changed().await.is_ok() {
            let wanted = crate::config::virtual_ips(&config.borrow_and_update().config)
                .ok()
                .flatten();
            if let Some(wanted) = wanted.or_else(|| Addresses::parse(&[], None).ok()) {
                addresses.send_replace(wanted);
            }
        }
    };
    let others = async {
        tokio::join!(
            watch_link(&addresses, &health),
            reconfigure,
            claim(&node, last.watch(), &claims),
            last.run(),
            super::stale_connections::reset(&node, held, tracked)
        );
    };
    tokio::select! {
        ((), ()) = async { tokio::join!(follow, report) } => {}
        () = others => {}
    }
}

/// Publishes a new number whenever this member should take and announce the virtual IPs, and `None` when it should
/// release them. Never returns.
async fn claim(node: &Node, mut read_only: watch::Receiver<bool>, claims: &watch::Sender<Option<u64>>) {
    let (mut listening, mut number, mut before, mut was_away) = (node.listening(), 0, (None, false), 0);
    loop {
        let now = (*listening.borrow_and_update(), *read_only.borrow_and_update());
        let members = now.0.map(|_| node.status().members).unwrap_or_default();
        let away = members.iter().filter(|member| member.away.is_some()).count();
        // A member that returns may have served without a quorum, so that some clients know its MAC address.
        if std::mem::replace(&mut before, now) != now || away < was_away {
            number += 1;
            claims.send_replace((now != (None, false)).then_some(number));
        }
        was_away = away;
        tokio::select! {
            Ok(()) = listening.changed() => {}
            Ok(()) = read_only.changed() => {}
            () = sleep(LINK_CHECK_INTERVAL) => {}
        }
    }
}

/// Makes this member ineligible to lead while clients could not reach its machine at the virtual IPs. Never returns.
async fn watch_link(addresses: &watch::Sender<Addresses>, health: &Health) {
    loop {
        let checked = addresses.borrow().clone();
        match spawn_blocking(move || net::address::check_link(&checked)).await {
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
