//! Runs the administrator's check command, and the hooks of the virtual IPs.

use std::time::Duration;

use replication::Health;
use tokio::sync::watch;

use super::shell::run;
use crate::config::machine::Hooks;

/// Runs the check command again and again. The member is ineligible to lead if the first run fails, or
/// [`CHECK_FAILURES_MAX`] runs in a row. Never returns.
pub(super) async fn watch_check(command: String, health: Health) {
    let mut failures = CHECK_FAILURES_MAX;
    loop {
        match run(&command, &[], CHECK_TIMEOUT).await {
            Ok(()) => {
                failures = 0;
                health.well(CHECK_HEALTH_PART);
            }
            Err(why) => {
                failures = failures.saturating_add(1);
                if failures >= CHECK_FAILURES_MAX {
                    health.ineligible(CHECK_HEALTH_PART, format!("the check command {why}"));
                }
            }
        }
        base::next_tick(CHECK_INTERVAL).await;
    }
}

/// Runs a hook whenever `held`, the virtual IPs of this machine, becomes empty or stops being empty. Hooks run one at a
/// time and alternate; a change that is undone while a hook runs is skipped. Returns when the sender is gone and the
/// last hook has ended.
pub(crate) async fn run_hooks<T: ToString>(hooks: Hooks, mut held: watch::Receiver<Vec<T>>, health: Health) {
    let mut had = String::new();
    while held.changed().await.is_ok() {
        let has: Vec<_> = held.borrow_and_update().iter().map(T::to_string).collect();
        let has = has.join(" ");
        let (option, command, addresses) = match (had.is_empty(), has.is_empty()) {
            (true, false) => ("--on-address-gained", &hooks.gained, &has),
            (false, true) => ("--on-address-lost", &hooks.lost, &had),
            _ => continue,
        };
        if let Some(command) = command {
            match run(command, &[("QUORATE_ADDRESSES", addresses)], HOOK_TIMEOUT).await {
                Ok(()) => health.well(option),
                Err(why) => health.trouble(option, format!("the command of {option} {why}")),
            }
        }
        had = has;
    }
}

const CHECK_HEALTH_PART: &str = "check command";

/// Pause between two runs of the check command.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A check command that runs longer than this has failed.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of failed checks in a row that make a member ineligible. A single failure causes no leadership transfer.
const CHECK_FAILURES_MAX: u8 = 2;

/// A hook that runs longer than this is killed.
pub(crate) const HOOK_TIMEOUT: Duration = Duration::from_secs(10);
