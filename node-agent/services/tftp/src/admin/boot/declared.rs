//! Stores the profile that a Kubernetes resource describes. The leader downloads its files in a task of its own, and
//! the operator repeats its request until that task has ended.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use member::admin::{Call, Outcome};
use operator_api::admin::boot::{
    AttachedFile, BootProfile, DeclaredFile, DeclaredProfile, FILES_CHANGED, Marked, ProfileProgress,
};
use parking_lot::Mutex;
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, TftpState};
use tftp_server::boot::content::{Content, HEAD_BYTES};
use tftp_server::boot::inventory::{Change, Declared, Profile};
use tftp_server::boot::{Platform, ProfileName};
use tftp_server::files::{ExpectedContent, PutMode};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::{Adapter, checked, input};
use crate::content::stored_name;
use crate::routes::error::{conflict, invalid};
use crate::sources::{Chunks, download};

/// Maximum number of profiles that are fetched at a time.
const FETCHES_MAX: usize = 4;
/// How long a failure is reported before the next request makes another attempt.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long a failure is kept for a request that does not come.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// The name under which a profile's own script is attached.
const SCRIPT: &str = "script.ipxe";
/// The builds of iPXE in the agent's image, where Debian's package has them too.
const LOADERS: [(Platform, &str); 2] = [
    (Platform::Bios, "/usr/lib/ipxe/undionly.kpxe"),
    (Platform::UefiX64, "/usr/lib/ipxe/snponly.efi"),
];

/// The running and the recently failed fetches, by profile. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Fetches(Arc<Mutex<BTreeMap<ProfileName, Fetch>>>);

struct Fetch {
    digest: String,
    /// Why the last attempt has failed, and when. It stays while the next one runs.
    failure: Option<(String, Instant)>,
    task: AbortHandle,
    /// Ends the task when the fetch is dropped.
    _owner: JoinSet<()>,
}

/// A file of a profile, under the name that it is stored with.
struct Wanted {
    stored: String,
    hash: ContentHash,
    file: DeclaredFile,
    is_kernel: bool,
}

impl Fetches {
    pub(super) fn cancel(&self, name: &ProfileName) {
        self.0.lock().remove(name);
    }
}

impl Adapter {
    pub(super) async fn declare_profile(
        self,
        call: Call,
        marked: Marked<DeclaredProfile>,
    ) -> Outcome<ProfileProgress> {
        let name: ProfileName = input::parsed(call.name())?;
        self.check_own()?;
        let (declared, installs) = (marked.profile, marked.installs);
        let digest = input::digest(declared.digest.clone())?;
        let (profile, files) = plan(declared)?;
        let is_stored = |state: &TftpState| {
            let checked = state.inventory().check_declarable(&name, state);
            checked.map(|()| stored_digest(state, &name).as_ref() == Some(&digest))
        };
        if self.read(false, is_stored).await?.map_err(conflict)? {
            self.fetches.cancel(&name);
            return Ok(ProfileProgress::Stored);
        }
        let mut fetches = self.fetches.0.lock();
        fetches.retain(|other, fetch| {
            let is_recent = matches!(fetch.failure, Some((_, at)) if at.elapsed() < FORGET_AFTER);
            (!fetch.task.is_finished() || is_recent) && (*other != name || fetch.digest == digest)
        });
        let known = fetches.get(&name);
        let failure = known.and_then(|fetch| fetch.failure.clone());
        let is_due = known.is_none_or(|fetch| fetch.task.is_finished())
            && failure.as_ref().is_none_or(|(_, at)| at.elapsed() >= RETRY_AFTER);
        if is_due && fetches.values().filter(|fetch| !fetch.task.is_finished()).count() < FETCHES_MAX {
            let (adapter, own, version) = (self.clone(), name.clone(), digest.clone());
            let mut owner = JoinSet::new();
            let task = owner.spawn(async move {
                let declared = (profile, version.clone(), installs);
                let outcome = adapter.store_profile(&own, declared, files).await;
                let mut fetches = adapter.fetches.0.lock();
                if let Some(fetch) = fetches.get_mut(&own).filter(|fetch| fetch.digest == version) {
                    fetch.failure = outcome.err().map(|error| (format!("{error:#}"), Instant::now()));
                }
            });
            let fetch = Fetch {
                digest,
                failure: failure.clone(),
                task,
                _owner: owner,
            };
            fetches.insert(name, fetch);
        }
        Ok(failure.map_or(ProfileProgress::Fetching, |(why, _)| ProfileProgress::Failed(why)))
    }

    async fn store_profile(
        &self,
        name: &ProfileName,
        (mut profile, digest, installs): (Profile, String, bool),
        files: Vec<Wanted>,
    ) -> anyhow::Result<()> {
        self.mark(name, &profile, installs).await?;
        self.store_loaders().await?;
        for wanted in files {
            let path = format!("{}{}", name.directory(), wanted.stored);
            let own_name = wanted.stored.split_once('-').map_or("", |(_, own)| own);
            let stored = self.store_file(&path, &wanted).await;
            stored.with_context(|| format!("fetching {own_name}"))?;
        }
        self.check_templates(name, &mut profile).await?;
        self.try_profile(name, &profile).await?;
        self.change(Change::Declare(Declared::Profile(name.clone(), profile, digest)))
            .await?;
        Ok(())
    }

    /// Stores the builds of iPXE that the group lacks.
    async fn store_loaders(&self) -> anyhow::Result<()> {
        let mut has_any = false;
        for (platform, file) in LOADERS {
            let path = checked(platform.loader())?;
            if self.replica.local(|state| state.lookup(&path).is_some()) {
                has_any = true;
            } else if let Ok(build) = tokio::fs::read(file).await {
                let body = stream::iter([Ok::<_, Infallible>(Bytes::from(build))]);
                self.files.put(path, body, None).await.context("storing iPXE")?;
                has_any = true;
            }
        }
        ensure!(
            has_any,
            "neither the group nor the leader's image has iPXE, in /usr/lib/ipxe"
        );
        Ok(())
    }

    async fn store_file(&self, path: &str, wanted: &Wanted) -> anyhow::Result<()> {
        let (path, hash) = (checked(path)?, wanted.hash);
        if self.has_file(&path, hash) {
            return Ok(());
        }
        // The URL may be gone, while another profile or the trash has the content.
        if self.replica.local(|state| state.content_size(&hash).is_some())
            && let Ok((_, stored)) = self.files.content(hash).await
            && let Ok(()) = self.put_wanted(&path, wanted, stored.err_into().boxed()).await
        {
            return Ok(());
        }
        let body = match &wanted.file {
            DeclaredFile::Text(text) => stream::iter([Ok(Bytes::from(text.clone()))]).boxed(),
            DeclaredFile::Download { url, .. } => download(url).await?,
        };
        self.put_wanted(&path, wanted, body).await
    }

    /// Stores the body, unless it has another hash or is given as a kernel and is none.
    async fn put_wanted(&self, path: &FilePath, wanted: &Wanted, body: Chunks) -> anyhow::Result<()> {
        let (mut body, mut head) = (body.fuse(), Vec::new());
        while head.len() < HEAD_BYTES
            && let Some(chunk) = body.try_next().await?
        {
            head.extend_from_slice(&chunk);
        }
        if let Some(fault) = Content::of(&head).kernel_fault(&[]).filter(|_| wanted.is_kernel) {
            bail!("it {fault}");
        }
        let body = stream::iter([Ok(Bytes::from(head))]).chain(body);
        let expected = ExpectedContent {
            size: None,
            content: Some(wanted.hash),
        };
        let put = self.files.put_as(path.clone(), body, expected, PutMode::Replace);
        Ok(put.await.map(drop)?)
    }
}

/// The digest of the resource that has declared a profile. It ends with [`FILES_CHANGED`] if a command has since replaced or
/// removed one of its files.
pub(super) fn stored_digest(state: &TftpState, name: &ProfileName) -> Option<String> {
    let digest = state.inventory().declarations().profile(name)?;
    let is_intact = |stored: &String| {
        let path = checked(&format!("{}{stored}", name.directory())).ok();
        let file = path.and_then(|path| state.lookup(&path).map(|file| file.content));
        file.is_some_and(|content| stored.starts_with(&stored_name(content, "")))
    };
    let profile = state.inventory().profile(name);
    match profile.is_some_and(|profile| profile.stored_files().all(is_intact)) {
        true => Some(digest.to_owned()),
        false => Some(format!("{digest}{FILES_CHANGED}")),
    }
}

/// Checks a declared profile, and names its files by their hashes, so that no version replaces a file of another.
fn plan(declared: DeclaredProfile) -> Outcome<(Profile, Vec<Wanted>)> {
    let mut files = Vec::new();
    let mut add = |name: &str, file: DeclaredFile, is_kernel: bool| {
        let hash = match &file {
            DeclaredFile::Text(text) => ContentHash::of(text.as_bytes()),
            DeclaredFile::Download { sha256, .. } => input::parsed(&sha256.to_ascii_lowercase())?,
        };
        let stored = stored_name(hash, name);
        files.push(Wanted {
            stored: stored.clone(),
            hash,
            file,
            is_kernel,
        });
        Outcome::Ok(stored)
    };
    let kernel = declared.kernel.map(|file| add("kernel", file, true));
    let mut profile = BootProfile {
        kernel: kernel.transpose()?,
        // A YAML block ends with a line break.
        cmdline: declared.cmdline.trim().to_owned(),
        script: declared.script.as_ref().map(|_| SCRIPT.to_owned()),
        ..BootProfile::default()
    };
    for initrd in declared.initrds {
        profile.initrds.push(add("initrd", initrd, false)?);
    }
    let script = declared
        .script
        .map(|text| (SCRIPT.to_owned(), DeclaredFile::Text(text)));
    for (name, file) in declared.files.into_iter().chain(script) {
        let attached = AttachedFile {
            stored: add(&name, file, false)?,
            template: name.ends_with(".j2"),
        };
        let requested = name.strip_suffix(".j2").unwrap_or(&name);
        if profile.files.insert(requested.to_owned(), attached).is_some() {
            return Err(invalid(format!("two files are named {requested}")));
        }
    }
    Ok((input::profile(profile)?, files))
}
