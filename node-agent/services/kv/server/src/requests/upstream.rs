//! The interface through which the request layer of an edge cache reaches the upstream group.

use std::sync::Arc;

use futures::future::BoxFuture;
use kv_core::{KvState, OfflineWrite, Outcome, Owner};
use replication::{NodeId, Replica};
use tokio::sync::watch;

use crate::requests::peer::{Login, LoginOutcome, TokensCopy};

/// The group that an edge cache mirrors. Implemented by the module `cache`.
pub trait Upstream: Send + Sync {
    /// The ID under which the group tracks this edge cache's offline writes; 0 while it has none.
    fn cache_id(&self) -> NodeId;

    /// Whether the feed from the group works.
    fn is_connected(&self) -> bool;

    /// The cached copy of the group's tokens; `None` until a member has sent one.
    fn tokens(&self) -> Option<Arc<TokensCopy>>;

    /// The channel that is notified when [`Upstream::tokens`] changes.
    fn tokens_changed(&self) -> watch::Sender<()>;

    /// Why the group's tokens are not fully enforced here; `None` if they are.
    fn tokens_alarm(&self) -> Option<String>;

    /// Logs a client in at a member of the group with the UUID `group`. A token is in force here when this returns. Returns
    /// `None` if no member responded.
    fn login(&self, group: u128, login: Login) -> BoxFuture<'_, Option<LoginOutcome>>;

    /// Asks the group to merge queued offline writes. Returns `None` if no member reported the outcome.
    fn merge(&self, member: NodeId, writes: Vec<(Owner, OfflineWrite)>) -> BoxFuture<'_, Option<Outcome>>;
}

/// UUID of the group whose keys an edge cache holds; 0 for none.
pub(crate) fn copied_group(replica: &Replica<KvState>) -> u128 {
    replica.local(|state| state.extent().map_or(0, |extent| extent.group))
}
