//! An edge cache's copy of its group's tokens. It is fetched from a member, stored on disk, and enforced while the WAN
//! link is down. It contains only digests. An edge cache without a copy forwards every request.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use base::atomic::{self, FileMode, Fsync};
use base::blocking;
use kv_core::KvState;
use parking_lot::Mutex;
use replication::{AskError, Replica};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::cache::link::KvCacheLink;
use crate::requests::copied_group;
use crate::requests::peer::{GroupTokens, PeerRequest, TokensCopy};

/// Delay before a request without a response is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The copy of the group's tokens, and its synchronization. Clones share it.
#[derive(Clone)]
pub(crate) struct CopiedTokens(Arc<TokensShared>);

struct TokensShared {
    cache: KvCacheLink,
    path: PathBuf,
    has_own_file: bool,
    state: Mutex<CopyState>,
    /// The copy that is in the file. Locked while the file is written.
    stored: tokio::sync::Mutex<Option<Arc<TokensCopy>>>,
    /// Notified when the copy has changed.
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct CopyState {
    copy: Option<Arc<TokensCopy>>,
    /// Why the copy could not be stored on disk.
    unstored: Option<String>,
    /// The alarm that was logged last.
    logged: Option<String>,
}

impl CopiedTokens {
    /// Loads the copy at `path`. An unreadable file is treated as missing.
    pub(crate) fn open(cache: KvCacheLink, path: PathBuf, has_own_file: bool) -> Self {
        let read = fs::read(&path)
            .and_then(|bytes| TokensCopy::of_file(&bytes).ok_or_else(|| io::Error::other("it is damaged")));
        if let Err(error) = &read
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, path = %path.display(), "cannot read the stored copy of the group's tokens; fetching it again");
        }
        let copy = read.ok().map(Arc::new);
        Self(Arc::new(TokensShared {
            cache,
            path,
            has_own_file,
            stored: copy.clone().into(),
            state: Mutex::new(CopyState {
                copy,
                ..CopyState::default()
            }),
            changed: watch::channel(()).0,
        }))
    }

    /// The current copy; `None` until one has been loaded or fetched.
    pub(crate) fn get(&self) -> Option<Arc<TokensCopy>> {
        self.0.state.lock().copy.clone()
    }

    /// The channel that is notified when the copy changes.
    pub(crate) fn changed(&self) -> watch::Sender<()> {
        self.0.changed.clone()
    }

    /// Why the group's tokens are not fully enforced here, and the consequence; `None` if they are.
    pub(crate) fn alarm(&self) -> Option<String> {
        let state = self.0.state.lock();
        if state
            .copy
            .as_ref()
            .is_some_and(|copy| copy.tokens != GroupTokens::Unlisted)
        {
            return state.unstored.clone();
        }
        let meanwhile = match self.0.has_own_file {
            true => "checks only its own tokensFile",
            false => "forwards every request to a member, and serves nothing while the WAN link is down",
        };
        Some(format!(
            "this edge cache does not know its group's tokens (no member has sent them yet); meanwhile it {meanwhile}"
        ))
    }

    /// Applies each change of the group's tokens. Never returns.
    pub(crate) async fn follow(&self, replica: &Replica<KvState>) -> Infallible {
        loop {
            let mut changes = self.0.changed.subscribe();
            let fetched = tokio::select! {
                fetched = self.fetch(copied_group(replica), true) => fetched,
                // The copy of the tokens was replaced while the long poll was waiting, so restart the poll with the new
                // copy.
                _ = changes.changed() => continue,
            };
            if self.activate(fetched).await.is_err() {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Fetches the tokens now, provided that the members belong to the group with the UUID `group`. A `group` of 0
    /// accepts any group.
    pub(crate) async fn refresh(&self, group: u128) -> Result<(), AskError> {
        self.activate(self.fetch(group, false).await).await
    }

    /// Requests the tokens from a member. Returns `None` if the current copy stays.
    async fn fetch(&self, group: u128, wait: bool) -> Result<Option<TokensCopy>, AskError> {
        let known = self.get().map(|copy| copy.fingerprint());
        let request = PeerRequest::Tokens { group, known, wait };
        self.0.cache.ask_for_one(&request).await
    }

    /// Activates and stores a fetched copy, and logs changes of the alarm.
    async fn activate(&self, fetched: Result<Option<TokensCopy>, AskError>) -> Result<(), AskError> {
        if let Ok(Some(copy)) = &fetched
            && self.get().as_deref() != Some(copy)
        {
            self.0.state.lock().copy = Some(Arc::new(copy.clone()));
            self.0.changed.send_replace(());
        }
        self.store().await;
        let alarm = self.alarm();
        let logged = std::mem::replace(&mut self.0.state.lock().logged, alarm.clone());
        match alarm {
            alarm if alarm == logged => {}
            Some(alarm) => warn!("{alarm}"),
            None => info!("the group's tokens are stored and in effect on this edge cache"),
        }
        fetched.map(drop)
    }

    /// Writes the copy to disk, unless the file is current.
    #[expect(clippy::disallowed_methods, reason = "the edge cache's group has the tokens")]
    async fn store(&self) {
        let mut stored = self.0.stored.lock().await;
        let Some(copy) = self.get().filter(|copy| stored.as_ref() != Some(copy)) else {
            return;
        };
        let (path, bytes) = (self.0.path.clone(), copy.to_file());
        let written = blocking(move || {
            // On failure, delete the outdated file: it would restore a revoked token at the next start.
            replace(&path, &bytes).inspect_err(|_| drop(fs::remove_file(&path)))
        });
        let written = written.await.and_then(|written| written);
        *stored = written.is_ok().then_some(copy);
        self.0.state.lock().unstored = written.err().map(|error| {
            format!(
                "the group's tokens cannot be stored in {} ({error}): after a restart, this edge cache needs the WAN link \
                 to learn them",
                self.0.path.display()
            )
        });
    }
}

/// Replaces a file atomically and durably. Only its owner may read it.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    atomic::write(
        path,
        path.with_extension("new"),
        bytes,
        FileMode::OwnerOnly,
        Fsync::Yes,
    )
}
