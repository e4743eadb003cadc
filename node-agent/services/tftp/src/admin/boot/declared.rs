//! Stores the profile that a Kubernetes resource describes. The leader downloads its files in a task of its own, and
//! the operator repeats its request until that task has ended.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use operator_api::admin::boot::{
    AttachedFile, BootProfile, DeclaredFile, DeclaredProfile, FILES_CHANGED, Marked, ProfileProgress,
};
use parking_lot::Mutex;
use tftp_core::state::{ContentHash, TftpState};
use tftp_server::boot::content::{Content, HEAD_BYTES};
use tftp_server::boot::inventory::{Change, Declared, Profile, is_name_character};
use tftp_server::boot::{Platform, ProfileName};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::input::{self, invalid};
use super::{Adapter, checked};
use crate::routes::FileError;

/// Maximum number of profiles that are fetched at a time.
const FETCHES_MAX: usize = 4;
/// Size limit for a download. The largest initrds, which hold a whole live system, have about 2 GiB.
const DOWNLOAD_BYTES_MAX: u64 = 8 << 30;
/// How long a failure is reported before the next request makes another attempt.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long a failure is kept for a request that does not come.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// Maximum characters of a file's own name that its stored name keeps.
const NAME_CHARS_MAX: usize = 40;
/// The name under which a profile's own script is attached.
const SCRIPT: &str = "script.ipxe";
/// The builds of iPXE in the agent's image, where Debian's package has them too.
const LOADERS: [(Platform, &str); 2] = [
    (Platform::Bios, "/usr/lib/ipxe/undionly.kpxe"),
    (Platform::UefiX64, "/usr/lib/ipxe/snponly.efi"),
];

/// The running and the recently failed fetches, by profile. Clones share them.
#[derive(Clone, Default)]
pub(in super::super) struct Fetches(Arc<Mutex<BTreeMap<ProfileName, Fetch>>>);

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
    pub(super) async fn fetch_profile(
        &self,
        name: ProfileName,
        marked: Marked<DeclaredProfile>,
    ) -> Result<ProfileProgress, FileError> {
        self.check_own()?;
        let (declared, installs) = (marked.profile, marked.installs);
        let digest = input::digest(declared.digest.clone())?;
        let (profile, files) = plan(declared)?;
        let is_stored = |state: &TftpState| {
            let inventory = state.inventory();
            let checked = inventory.check_declarable(&name, state);
            checked.map(|()| stored_digest(state, &name).as_ref() == Some(&digest))
        };
        if self
            .read(false, is_stored)
            .await?
            .map_err(|refusal| FileError::Inapplicable(refusal.to_string()))?
        {
            self.fetches.cancel(&name);
            return Ok(ProfileProgress::Stored);
        }
        let mut fetches = self.fetches.0.lock();
        fetches.retain(|other, fetch| {
            let is_recent = fetch
                .failure
                .as_ref()
                .is_some_and(|(_, at)| at.elapsed() < FORGET_AFTER);
            (!fetch.task.is_finished() || is_recent) && (*other != name || fetch.digest == digest)
        });
        let known = fetches.get(&name);
        let failure = known.and_then(|fetch| fetch.failure.clone());
        let progress = failure
            .clone()
            .map_or(ProfileProgress::Fetching, |(why, _)| ProfileProgress::Failed(why));
        let is_due = known.is_none_or(|fetch| fetch.task.is_finished())
            && failure.as_ref().is_none_or(|(_, at)| at.elapsed() >= RETRY_AFTER);
        if is_due && fetches.values().filter(|fetch| !fetch.task.is_finished()).count() < FETCHES_MAX {
            let (adapter, own, version) = (self.clone(), name.clone(), digest.clone());
            let mut owner = JoinSet::new();
            let task = owner.spawn(async move {
                let outcome = adapter
                    .store_profile(&own, (profile, version.clone(), installs), files)
                    .await;
                if let Some(fetch) = adapter
                    .fetches
                    .0
                    .lock()
                    .get_mut(&own)
                    .filter(|fetch| fetch.digest == version)
                {
                    fetch.failure = outcome.err().map(|error| (format!("{error:#}"), Instant::now()));
                }
            });
            fetches.insert(
                name,
                Fetch {
                    digest,
                    failure,
                    task,
                    _owner: owner,
                },
            );
        }
        Ok(progress)
    }

    async fn store_profile(
        &self,
        name: &ProfileName,
        (profile, digest, installs): (Profile, String, bool),
        files: Vec<Wanted>,
    ) -> anyhow::Result<()> {
        self.mark(name, &profile, installs).await?;
        self.store_loaders().await?;
        for wanted in files {
            let path = format!("{}{}", name.directory(), wanted.stored);
            let own_name = wanted.stored.split_once('-').map_or("", |(_, own)| own);
            self.store_file(&path, &wanted)
                .await
                .with_context(|| format!("fetching {own_name}"))?;
        }
        let mut profile = profile;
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
        let path = checked(path)?;
        if self.replica.local(|state| {
            state
                .lookup(&path)
                .is_some_and(|file| file.content == wanted.hash)
        }) {
            return Ok(());
        }
        // The URL may be gone, while another profile or the trash has the content.
        if self
            .replica
            .local(|state| state.content_size(&wanted.hash).is_some())
            && let Ok((_, mut stored)) = self
                .files
                .content(wanted.hash)
                .await
                .map(|(size, stored)| (size, stored.boxed()))
            && let Ok(Some(head)) = stored.try_next().await
            && !(wanted.is_kernel && Content::of(&head).kernel_fault(&[]).is_some())
        {
            return Ok(self
                .files
                .put_verified(path, stream::iter([Ok(head)]).chain(stored), wanted.hash)
                .await?);
        }
        let mut body = match &wanted.file {
            DeclaredFile::Text(text) => stream::iter([Ok(Bytes::from(text.clone()))]).boxed(),
            DeclaredFile::Download { url, .. } => {
                crate::sources::download(url, DOWNLOAD_BYTES_MAX).await?.boxed()
            }
        }
        .fuse();
        let mut head = Vec::new();
        while head.len() < HEAD_BYTES
            && let Some(chunk) = body.try_next().await?
        {
            head.extend_from_slice(&chunk);
        }
        if let Some(fault) = Content::of(&head).kernel_fault(&[]).filter(|_| wanted.is_kernel) {
            return Err(anyhow!("it {fault}"));
        }
        let body = stream::iter([Ok(Bytes::from(head))]).chain(body);
        self.files.put_verified(path, body, wanted.hash).await?;
        Ok(())
    }
}

/// The digest of the resource that has declared a profile. It ends with [`FILES_CHANGED`] if a command has since replaced or
/// removed one of its files.
pub(super) fn stored_digest(state: &TftpState, name: &ProfileName) -> Option<String> {
    let digest = state.inventory().declarations().profile(name)?;
    let is_intact = |stored: &String| {
        let path = checked(&format!("{}{stored}", name.directory())).ok();
        let file = path.and_then(|path| state.lookup(&path).map(|file| file.content));
        file.is_some_and(|content| stored.starts_with(&name_prefix(&content)))
    };
    let profile = state.inventory().profile(name);
    Some(
        match profile.is_some_and(|profile| profile.stored_files().all(is_intact)) {
            true => digest.to_owned(),
            false => format!("{digest}{FILES_CHANGED}"),
        },
    )
}

fn name_prefix(content: &ContentHash) -> String {
    format!("{:.12}-", content.to_string())
}

/// Checks a declared profile, and names its files by their hashes, so that no version replaces a file of another.
fn plan(declared: DeclaredProfile) -> Result<(Profile, Vec<Wanted>), FileError> {
    let mut files = Vec::new();
    let mut add = |name: &str, file: DeclaredFile, is_kernel: bool| {
        let hash = match &file {
            DeclaredFile::Text(text) => ContentHash::of(text.as_bytes()),
            DeclaredFile::Download { sha256, .. } => input::parsed(&sha256.to_ascii_lowercase())?,
        };
        let own = String::from_iter(
            name.chars()
                .filter(|one| is_name_character(*one))
                .take(NAME_CHARS_MAX),
        );
        let stored = format!("{}{own}", name_prefix(&hash));
        files.push(Wanted {
            stored: stored.clone(),
            hash,
            file,
            is_kernel,
        });
        Ok::<_, FileError>(stored)
    };
    let mut profile = BootProfile {
        kernel: declared
            .kernel
            .map(|file| add("kernel", file, true))
            .transpose()?,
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
