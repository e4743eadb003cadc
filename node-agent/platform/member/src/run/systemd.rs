//! Tells systemd when the member has started, so that a script can restart one machine after the other, and that it is alive.

use std::time::Duration;

use replication::Node;
use sd_notify::NotifyState;
use tokio::time::{Instant, sleep};

use crate::health::Lacks;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member waits for a leader. The first machine of a group finds none until the others have been started.
const LEADER_WAIT: Duration = Duration::from_secs(10);
/// Less than the unit's `TimeoutStartSec`, after which systemd would kill a member that is still catching up.
const READY_WAIT: Duration = Duration::from_secs(80);

/// A start that makes progress gets this much more time.
const START_EXTENSION_MICROSECONDS: u32 = 300_000_000;

/// Reports that the start has made progress. A member that restarts itself is under the watchdog already.
pub(super) fn report_progress(progress: &str) {
    let more_time = NotifyState::ExtendTimeoutUsec(START_EXTENSION_MICROSECONDS);
    // `report_readiness` logs the error.
    sd_notify::notify(&[NotifyState::Status(progress), more_time, NotifyState::Watchdog]).ok();
}

/// Like `/healthz`, this proves only that the process is responsive.
pub(super) async fn feed_watchdog() -> std::convert::Infallible {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    loop {
        sd_notify::notify(&[NotifyState::Watchdog]).ok();
        sleep(timeout / 4).await;
    }
}

/// Sends `READY=1` once the member is ready, or has waited in vain. Without systemd, nothing is sent.
pub(super) async fn report_readiness(node: Node, lacks: Lacks) {
    let started = Instant::now();
    let status = loop {
        let status = node.status();
        if status.ready && lacks().is_none() {
            break "started, and caught up with its group";
        }
        if started.elapsed() >= status.leader.map_or(LEADER_WAIT, |_| READY_WAIT) {
            break "started before it was ready: see `quorate-agent status`";
        }
        sleep(CHECK_INTERVAL).await;
    };
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready, NotifyState::Status(status)]) {
        tracing::warn!(%error, "cannot report readiness to systemd");
    }
}
