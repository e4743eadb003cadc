//! Connects the hub's passwords to the group's data keys.

use std::sync::Arc;
use std::time::Duration;

use adc::server::HubAdmin;
use adc::vault::{Vault, VaultKeys};

use crate::keys::Keys;

/// How often the leader checks whether the data key or an account has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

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
pub(super) async fn keep_resealing(hub: HubAdmin, keys: Keys) {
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
        if goal.is_some() && goal != done && hub.reseal().await.is_ok() {
            done = goal;
        }
    }
}
