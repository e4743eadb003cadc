//! Wakes a task when certain keys may have changed. The task then reads the state instead of events.

use std::sync::Arc;

use kv_core::etcd::Span;

use super::index::{Subscription, WatchIndex};

/// Signals the changes of a few spans. Writes to other keys do not wake its task.
pub(crate) struct ChangeSignal {
    subscription: Subscription,
    spans: Vec<Span>,
}

impl ChangeSignal {
    pub(crate) fn new(index: &Arc<WatchIndex>, spans: impl IntoIterator<Item = Span>) -> Self {
        let (subscription, spans) = (index.subscribe(), Vec::from_iter(spans));
        for (id, span) in (0..).zip(&spans) {
            subscription.insert(id, span);
        }
        Self { subscription, spans }
    }

    /// Waits until a span may have changed since the last call. The first call returns at once. Cancel-safe.
    pub(crate) async fn changed(&self) {
        self.subscription.woken().await;
        self.subscription.take_quiet();
    }
}

impl Drop for ChangeSignal {
    fn drop(&mut self) {
        for (id, span) in (0..).zip(&self.spans) {
            self.subscription.remove(id, span);
        }
    }
}
