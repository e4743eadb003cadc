//! A name that a configured source has belongs to that source. Only a writable source takes uploads for its names.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;
use tokio::time::{Instant, timeout};

use super::peer::{ContentResponse, Handled, Request, encode_request, unexpected};
use super::{FilesOf, Group};

/// How long after its last change a file in a writable source may not have been synced yet, in seconds.
const FRESH_SECONDS: u64 = 10;
/// A larger file that was just written is recognised by its size alone.
const HASHED_BYTES_MAX: u64 = 4 << 20;
/// How long a download waits for the member that has the directory.
const ASK_WAIT: Duration = Duration::from_millis(500);
/// How long downloads then do without that member, if it has not responded.
const ASK_PAUSE: Duration = Duration::from_secs(10);
/// How long a download waits for the sync. Most TFTP clients give up after 25 s, and some after 5.
const SYNC_WAIT: Duration = Duration::from_secs(4);

/// The configured sources by name, each with its directory if it is writable.
pub type Owners = BTreeMap<String, Option<Writable>>;

/// A directory source to which the uploads below its prefix are written back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writable {
    /// The source's prefix, without slashes at its ends.
    pub prefix: String,
    /// The member that has the directory.
    pub member: String,
    /// The directory, if that is this member.
    pub directory: Option<PathBuf>,
}

#[derive(Debug, Default)]
pub(super) struct Ownership {
    sources: Owners,
    /// Until when each member that has not responded is left alone.
    silent: BTreeMap<String, Instant>,
}

/// A file that was just written into a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Written {
    size: u64,
    content: Option<ContentHash>,
}

impl Writable {
    /// The path below the directory that a name has there. Hidden names stay out, because tools such as Git obey them.
    #[must_use]
    pub fn place_of(&self, name: &FilePath) -> Option<PathBuf> {
        place_below(&self.prefix, name).filter(|place| {
            place
                .iter()
                .all(|part| !part.as_encoded_bytes().starts_with(b"."))
        })
    }
}

/// The path that a name has in the directory of a source with this prefix; `None` if it is not below the prefix.
#[must_use]
pub fn place_below(prefix: &str, name: &FilePath) -> Option<PathBuf> {
    let rest = match prefix.trim_matches('/') {
        "" => name.as_str(),
        prefix => name.as_str().strip_prefix(prefix)?.strip_prefix('/')?,
    };
    let place: std::ffi::OsString = std::os::unix::ffi::OsStringExt::from_vec(base::bytes::unescape(rest));
    Some(place.into())
}

impl<G: Group> FilesOf<G> {
    /// Sets the configured sources.
    pub fn set_owners(&self, owners: Owners) {
        self.inner.ownership.lock().sources = owners;
    }

    /// The names of the configured sources.
    #[must_use]
    pub fn owners(&self) -> Vec<String> {
        self.inner.ownership.lock().sources.keys().cloned().collect()
    }

    /// Why a command, or a client's upload, may not change this file; `None` if it may.
    #[must_use]
    pub fn owned_by_source(&self, path: &FilePath, is_upload: bool) -> Option<String> {
        let source = self.local(|state| state.origin(path).map(str::to_owned))?;
        let ownership = self.inner.ownership.lock();
        let writable = ownership.sources.get(&source)?.as_ref();
        let is_taken = is_upload && writable.is_some_and(|own| own.place_of(path).is_some());
        (!is_taken).then(|| format!("this name belongs to the file source `{source}`: change the file there"))
    }

    /// For a name below a writable source: a wait until the group has the file, if it was just written into the directory.
    pub fn await_written(&self, name: &str) -> Option<impl Future<Output = ()> + Send + use<G>> {
        let (member, path) = {
            let Ownership { sources, silent } = &*self.inner.ownership.lock();
            let mut writable = sources.values().flatten().peekable();
            let path = writable.peek().and_then(|_| FilePath::try_new(name).ok())?;
            let own = writable.find(|own| own.place_of(&path).is_some())?;
            if silent
                .get(&own.member)
                .is_some_and(|until| Instant::now() < *until)
            {
                return None;
            }
            (own.member.clone(), path)
        };
        let files = self.clone();
        Some(async move {
            let Ok(Ok(written)) = timeout(ASK_WAIT, files.ask_written(&member, &path)).await else {
                let until = Instant::now() + ASK_PAUSE;
                files.inner.ownership.lock().silent.insert(member, until);
                return;
            };
            if let Some(Written { size, content }) = written {
                let is_synced = files.await_local(|state| {
                    let stored = state.lookup(&path);
                    stored.is_some_and(|file| file.size == size && content.is_none_or(|content| content == file.content))
                        // An upload is newer than the directory's version until it is written back.
                        || state.sender(&path).is_some() && state.origin(&path).is_none()
                });
                timeout(SYNC_WAIT, is_synced).await.ok();
            }
        })
    }

    async fn ask_written(&self, member: &str, path: &FilePath) -> Result<Option<Written>, String> {
        let group = &self.inner.group;
        let peer = group.peers().into_iter().find(|peer| peer.name == member);
        let request = encode_request(&Request::Written(path.clone()));
        match self
            .call(peer.map_or(group.id(), |peer| peer.id), request)
            .await?
        {
            ContentResponse::Written(written) => Ok(written),
            other => Err(unexpected(&other)),
        }
    }

    /// Handles [`Request::Written`].
    pub(super) async fn handle_written(self, path: FilePath) -> Handled {
        let here = |own: &Writable| Some((own.directory.clone()?, own.place_of(&path)?));
        let found = self
            .inner
            .ownership
            .lock()
            .sources
            .values()
            .flatten()
            .find_map(here);
        let written =
            base::blocking(move || found.and_then(|(directory, place)| just_written(&directory, &place)));
        Ok(ContentResponse::Written(written.await.ok().flatten()))
    }
}

fn just_written(directory: &Path, place: &Path) -> Option<Written> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let opened = rustix::fs::openat2(
        File::open(directory).ok()?,
        place,
        flags,
        Mode::empty(),
        ResolveFlags::IN_ROOT,
    );
    let file = File::from(opened.ok()?);
    let metadata = file.metadata().ok()?;
    let age = UNIX_EPOCH
        .elapsed()
        .ok()?
        .as_secs()
        .abs_diff(metadata.ctime().try_into().ok()?);
    // No sync imports a file that not everyone may read.
    if age > FRESH_SECONDS || !metadata.is_file() || metadata.mode() & 0o004 == 0 {
        return None;
    }
    let (size, mut bytes) = (metadata.len(), Vec::new());
    let is_read = size <= HASHED_BYTES_MAX && file.take(size).read_to_end(&mut bytes).is_ok();
    Some(Written {
        size,
        content: is_read.then(|| ContentHash::of(&bytes)),
    })
}
