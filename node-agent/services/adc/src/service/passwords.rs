//! Connects the hub's passwords to the group's data keys.

use std::sync::Arc;
use std::time::Duration;

use adc_core::state::AdcState;
use adc_core::vault::{Vault, VaultKeys};
use keys::Keys;
use replication::Health;

use crate::server::HubAdmin;

/// How often the leader checks whether the data key or an account has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of accounts that the log names.
const LOGGED_MAX: usize = 100;
const HEALTH_PART: &str = "passwords";
const NICKS_HEALTH_PART: &str = "nicks of accounts";

/// `None` if the member has no password key.
pub(super) fn vault(keys: &Keys) -> Option<Arc<Vault>> {
    let (first, keys) = (keys.of_passwords()?, keys.clone());
    Some(Arc::new(Vault::with_keys(move || {
        let now = keys.of_passwords().unwrap_or_else(|| first.clone());
        VaultKeys {
            current: now.current,
            others: now.all,
            is_locked: now.is_locked,
        }
    })))
}

/// On the leader: moves all passwords to the newest data key. That includes one which a lagging member has encrypted
/// after the rotation. Never returns.
pub(super) async fn keep_resealing(hub: HubAdmin, keys: Keys, health: Health) {
    let mut done = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let current = keys
            .of_passwords()
            .filter(|keys| keys.is_unwrapped && hub.leads());
        let goal = current.map(|keys| {
            (
                keys.current,
                hub.read(|state| (state.account_changes(), state.own_certificates().len())),
            )
        });
        if goal == done {
            continue;
        }
        if goal.is_none() {
            report(&health, &[]);
            done = None;
        } else if hub.reseal().await.is_ok() {
            report(&health, &hub.unreadable_accounts().await);
            done = goal;
        }
    }
}

/// Raises an alarm while a change of `exactNicks` keeps users from their accounts. Never returns.
pub(super) async fn report_stranded(hub: HubAdmin, health: Health) {
    let (mut checked, is_exact) = (None, hub.limits().exact_nicks);
    loop {
        base::next_tick(CHECK_INTERVAL).await;
        let version = hub.read(|state| (state.account_changes(), state.accounts().len()));
        if checked.replace(version) == Some(version) {
            continue;
        }
        let stranded = |state: &AdcState| {
            state
                .accounts()
                .filter(|own| state.is_stranded(&own.nick, is_exact))
                .count()
        };
        match hub.read(stranded) {
            0 => health.well(NICKS_HEALTH_PART),
            count => health.trouble(NICKS_HEALTH_PART, format!("{count} accounts with capitals in their nicks were registered before exactNicks changed, and their users cannot log in: change it back, or register them again")),
        }
    }
}

/// Raises an alarm about the accounts whose passwords are lost. The alarm is public, so only the log names them.
fn report(health: &Health, nicks: &[String]) {
    let count = nicks.len();
    if count == 0 {
        return health.well(HEALTH_PART);
    }
    tracing::warn!(nicks = ?&nicks[..count.min(LOGGED_MAX)], "the passwords of these accounts cannot be decrypted");
    health.trouble(HEALTH_PART, format!("the passwords of {count} accounts cannot be decrypted: set new ones. This member's log names the accounts"));
}
