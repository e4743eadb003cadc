//! A running edge cache, as the rest of the service sees it.

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_core::{OfflineWrite, Outcome, Owner};
use replication::NodeId;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use crate::cache::link::KvCacheLink;
use crate::cache::router::CacheRouter;
use crate::cache::tokens::CopiedTokens;
use crate::native::EdgeRouter;
use crate::requests::peer::{Login, LoginOutcome, TokensCopy};
use crate::requests::{Handles, Upstream};

/// Name of the file, next to the outbox, that stores the digests of the group's tokens.
const GROUP_TOKENS_FILE: &str = "group-tokens";

/// The link to the upstream group, and the copy of its tokens.
pub struct EdgeCache {
    cache: KvCacheLink,
    tokens: CopiedTokens,
}

impl EdgeCache {
    /// Loads the stored copy of the group's tokens. `has_tokens_file` says whether the edge cache also has tokens of
    /// its own.
    #[must_use]
    pub fn open(cache: KvCacheLink, outbox_file: &Path, has_tokens_file: bool) -> Self {
        let file = outbox_file.with_file_name(GROUP_TOKENS_FILE);
        Self {
            tokens: CopiedTokens::open(cache.clone(), file, has_tokens_file),
            cache,
        }
    }

    /// The router for this edge cache's native API.
    #[must_use]
    pub fn router(&self, handles: Arc<Handles>, tasks: TaskTracker) -> Box<dyn EdgeRouter> {
        Box::new(CacheRouter::new(self.cache.clone(), handles, tasks))
    }

    /// Keeps the keys and the tokens in sync with the group. Never returns.
    pub async fn run(&self, handles: &Handles) {
        let (replica, outbox) = (handles.cluster.replica(), handles.writes.outbox());
        tokio::select! {
            never = self.cache.follow(replica, outbox, &self.tokens) => match never {},
            never = self.tokens.follow(replica) => match never {},
        }
    }
}

impl Upstream for EdgeCache {
    fn cache_id(&self) -> NodeId {
        self.cache.id()
    }

    fn is_connected(&self) -> bool {
        self.cache.trouble().is_none()
    }

    fn tokens(&self) -> Option<Arc<TokensCopy>> {
        self.tokens.get()
    }

    fn tokens_changed(&self) -> watch::Sender<()> {
        self.tokens.changed()
    }

    fn tokens_alarm(&self) -> Option<String> {
        self.tokens.alarm()
    }

    fn login(&self, group: u128, login: Login) -> BoxFuture<'_, Option<LoginOutcome>> {
        Box::pin(async move {
            let outcome = self.cache.login(login).await?;
            if matches!(outcome, LoginOutcome::Token(_)) {
                // The group records a token at its first login.
                self.tokens.refresh(group).await.ok()?;
            }
            Some(outcome)
        })
    }

    fn merge(&self, member: NodeId, writes: Vec<(Owner, OfflineWrite)>) -> BoxFuture<'_, Option<Outcome>> {
        self.cache.merge(member, writes).boxed()
    }
}
