//! What the status page and the metrics read from a running service.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use kv_core::KvState;
use replication::Replica;

use crate::requests::Handles;
use crate::requests::access::Authenticator;
use crate::requests::outbox::Outbox;

/// Number of journal entries on the status page.
const TAIL_ENTRIES: usize = 10;
/// Maximum number of characters that the status page shows of one journal entry.
const CHARS_SHOWN: usize = 200;

/// Gives the status page and the metrics access to the outbox and the authenticator. Empty until the service has
/// started. Clones share the state.
#[derive(Clone, Default)]
pub struct StatusHandle(
    Arc<OnceLock<(Outbox, Authenticator)>>,
    Arc<OnceLock<Weak<Handles>>>,
);

impl std::fmt::Debug for StatusHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StatusHandle")
    }
}

impl StatusHandle {
    /// Fills the handle. Only the first call has an effect.
    pub(crate) fn set(&self, outbox: Outbox, authenticator: Authenticator) {
        self.0.set((outbox, authenticator)).ok();
    }

    /// Lets the admin port show the metrics under etcd's names. Only the first call has an effect.
    pub fn set_handles(&self, handles: &Arc<Handles>) {
        self.1.set(Arc::downgrade(handles)).ok();
    }

    pub(crate) fn handles(&self) -> Option<Arc<Handles>> {
        self.1.get()?.upgrade()
    }

    /// The number and total size of the queued offline writes, and any alarm about them; see [`Outbox::summary`].
    pub(crate) fn outbox(&self) -> (usize, usize, Option<String>) {
        self.0
            .get()
            .map(|(outbox, _)| outbox.summary())
            .unwrap_or_default()
    }

    /// Puts the tokens, allowed host names and request limits of `live` into force before this call returns. The service
    /// adopts its other options on its own thread, a moment later.
    pub fn enforce_tokens(&self, live: &crate::requests::LiveSettings) {
        if let Some(handles) = self.handles() {
            handles.limits.set(live);
        }
        if let Some(authenticator) = self.authenticator() {
            authenticator.replace_tokens(live);
        }
    }

    /// Ends the streams of an admin token that is no longer valid.
    pub fn note_rotation(&self) {
        self.authenticator()
            .inspect(|authenticator| authenticator.note_change());
    }

    /// Raises or clears the access alarm for a tokens file that the service does not read itself.
    pub fn report_tokens_file(&self, alarm: Option<String>) {
        if let Some(authenticator) = self.authenticator()
            && authenticator.file_alarm.send_replace(alarm.clone()) != alarm
            && let Some(alarm) = alarm
        {
            tracing::warn!(
                alarm,
                "the tokens file is invalid; the group's stored tokens stay in effect"
            );
        }
    }

    /// Why a changed certificate, client CA or revocation list is not in force; `None` if all are.
    #[must_use]
    pub fn certificate_alarm(&self) -> Option<String> {
        self.authenticator()?.certificate_alarm()
    }

    pub(crate) fn authenticator(&self) -> Option<&Authenticator> {
        self.0.get().map(|(_, authenticator)| authenticator)
    }
}

/// A summary of the member's store, for the status page.
pub fn detail(
    replica: &Replica<KvState>,
    member_address: SocketAddr,
    quota: super::quota::Quota,
    status: &StatusHandle,
) -> serde_json::Value {
    let loading = || serde_json::json!({"memberAddress": member_address.to_string(), "loadsSnapshot": true});
    if replica.glance(|_| ()).is_none() {
        return loading();
    }
    let (outbox, outbox_bytes, alarm) = status.outbox();
    let access = status.authenticator().map(Authenticator::describe);
    let summary = replica.glance(|state| {
        serde_json::json!({
            "memberAddress": member_address.to_string(),
            "keys": state.keys(),
            "bytes": state.bytes(),
            "quotaBytes": quota.bytes,
            "quotaAlarm": quota.alarm(state).map(|usage| format!(
                "the store holds {} of {} bytes: remove something, or raise {}",
                usage.used, usage.limit, usage.limit_name
            )),
            "leases": state.leases(),
            "journals": state.journals(),
            "revision": state.revision(),
            "sessions": state.sessions(),
            "outbox": outbox,
            "outboxBytes": outbox_bytes,
            "outboxDropped": state.dropped(),
            "outboxAlarm": alarm,
            "access": access,
        })
    });
    summary.unwrap_or_else(loading)
}

/// The newest entries of all journals.
#[must_use]
pub fn journal_tail(state: &KvState) -> Vec<serde_json::Value> {
    let rows = state.journal_tail(TAIL_ENTRIES).into_iter();
    rows.map(|(name, number, entry)| {
        // The page does not wait for the disk.
        let bytes = entry.value.try_read().unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        serde_json::json!({
            "journal": name,
            "entry": number,
            "unixMs": entry.unix_ms,
            "says": text.chars().take(CHARS_SHOWN).collect::<String>(),
        })
    })
    .collect()
}
