//! Former public paths of items that have moved or were renamed. They keep other projects compiling; do not use them
//! here.

use std::sync::Arc;
use std::time::Duration;

#[doc(hidden)]
pub use base::pem::{certificate_refused, certificates, private_key};
#[doc(hidden)]
pub use base::{
    Reloadable as Followed, blocking, is_disk_full, port_refused, printable, read_text, strip_bom as unmarked,
};

use crate::contract::errors::MembershipError;
#[doc(hidden)]
pub use crate::contract::group::PeerOutage as Away;
#[doc(hidden)]
pub use crate::contract::messages::{PeerMessage as Told, RequestHandler as Answerer};
use crate::contract::state::State;
#[doc(hidden)]
pub use crate::contract::summary::EntrySummary as Words;
#[doc(hidden)]
pub use crate::edge::{EdgeCacheReport as Guest, UpstreamLink as Line, UpstreamMember as Host};
use crate::node::Node;
use crate::node::replica::Replica;
#[doc(hidden)]
pub use crate::storage::backup::BackupHook as Keeper;

impl Node {
    #[doc(hidden)]
    #[must_use]
    pub fn guests(&self) -> Vec<(Guest, Duration)> {
        self.edge_caches()
    }

    #[doc(hidden)]
    pub async fn ask_for_vote(&self) -> Result<(), MembershipError> {
        self.request_promotion().await
    }
}

impl<S: State> Replica<S> {
    #[doc(hidden)]
    pub fn keep_with(&self, hook: Arc<dyn Keeper>) {
        self.set_backup_hook(hook);
    }

    #[doc(hidden)]
    pub fn answer_with(&self, handler: Answerer) {
        self.set_request_handler(handler);
    }
}
