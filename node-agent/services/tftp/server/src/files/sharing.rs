//! Decides which files a member withholds from edge caches.
//!
//! A cache without access rules appends the byte [`WITHOUT_RULES`] to its `List` request.
//!
//! The configuration reaches a cache apart from the data, and may arrive later. So a member appends the stamp of its
//! configuration to the head of a file list or an inventory.

use bytes::Bytes;
use tftp_core::path::FilePath;

use super::list::List;
use super::peer::{Request, encode};
use super::{FilesOf, Group};

const WITHOUT_RULES: u8 = 1;

/// Returns whether a file is withheld from a cache. The second argument is whether that cache has access rules.
type Withholds = dyn Fn(&FilePath, bool) -> bool + Send + Sync;

/// How this process's access rules apply to edge caches.
pub struct Sharing {
    /// Whether this process has access rules.
    pub has_rules: bool,
    /// Selects the files that edge caches do not get.
    pub withholds: Box<Withholds>,
    /// Selects the uploads that they get. A cache does not learn who sent a file.
    pub is_public: Box<dyn Fn(&FilePath) -> bool + Send + Sync>,
}

impl<G: Group> FilesOf<G> {
    /// Sets the sharing rules. Waiting edge caches get a new list if it differs.
    pub fn share(&self, sharing: Sharing) {
        self.inner.sharing.send_replace(Some(sharing.into()));
    }

    /// Whether the rules keep a file from all clients, or from all but its sender.
    #[must_use]
    pub fn is_private(&self, path: &FilePath, is_upload: bool) -> bool {
        let sharing = self.inner.sharing.borrow();
        let is_private = |own: &Sharing| (own.withholds)(path, false) || is_upload && !(own.is_public)(path);
        sharing.as_deref().is_none_or(is_private)
    }

    /// Appends [`WITHOUT_RULES`] to an encoded `List` request if this cache has no access rules.
    pub(super) fn marked(&self, request: Bytes) -> Bytes {
        match &*self.inner.sharing.borrow() {
            Some(sharing) if !sharing.has_rules => [&request[..], &[WITHOUT_RULES]].concat().into(),
            _ => request,
        }
    }

    /// Appends the configuration's stamp to the `head` of a response. Call it after reading the data, so that the stamp is
    /// not older.
    pub(super) fn stamped(&self, head: &[u8]) -> Bytes {
        [head, &encode(&self.inner.group.config_stamp())].concat().into()
    }

    /// Fails if `stamp`, which [`Self::stamped`] has appended, names another configuration than this cache's.
    pub(super) fn expect_config(&self, stamp: &[u8]) -> Result<(), String> {
        match postcard::from_bytes(stamp) {
            Ok(Some(stamp)) if Some(stamp) != self.inner.group.config_stamp() => {
                Err("this edge cache copies nothing until it has its group's configuration".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Lists the files under `prefixes` that the requesting cache may have.
    pub(super) fn shared(&self, prefixes: &[String], cache_has_rules: bool) -> List {
        let mut list = self.listed(prefixes);
        let sharing = self.inner.sharing.borrow().clone();
        if let Some(sharing) = sharing {
            list.retain(|path, _| !(sharing.withholds)(path, cache_has_rules));
            self.local(|state| {
                list.retain(|path, _| state.sender(path).is_none() || (sharing.is_public)(path));
            });
        }
        list
    }
}

/// Whether the edge cache that sent this encoded request has its own access rules.
pub(super) fn has_rules(request: &[u8]) -> bool {
    let decoded = postcard::take_from_bytes::<Request>(request.get(1..).unwrap_or_default());
    !matches!(decoded, Ok((_, [WITHOUT_RULES, ..])))
}
