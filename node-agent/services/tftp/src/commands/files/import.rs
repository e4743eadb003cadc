//! Uploads a directory to the group, for `files import` and `local --tftp-root`.
//!
//! Unchanged files are not uploaded again. A file that cannot be served or stored does not stop the import: the result
//! lists it, with the reason.

pub(super) mod batch;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::StatusCode;
use operator_api::admin::{FileInfo, StoredFile};
use operator_api::config::LOCAL_ROOT;
use tftp_core::path::FilePath;
use tftp_server::files::{Import, ImportedFile};

use crate::content::hash_of;

/// The result of an import.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Imported {
    /// The names of the files that were uploaded.
    pub stored: BTreeSet<String>,
    /// The number of unchanged files.
    pub same: usize,
    /// The total size of the uploaded and the unchanged files.
    pub bytes: u64,
    /// The number of previously imported files that were removed because the directory no longer has them. Only an
    /// import for a sync source removes files.
    pub removed: usize,
    /// The names of files that were not overwritten, because they belong to a manual upload or another sync source.
    pub kept: Vec<String>,
    /// The number of previously imported files that were kept although the sync source's directory is now empty. An
    /// empty directory may only mean that its disk is not mounted.
    pub orphans: usize,
    /// The files that were skipped, each with the reason.
    pub left_out: Vec<String>,
    /// The number of files and directories that could not be read, or that the group rejected.
    pub failed: usize,
    /// The group's warnings about templates and tables.
    pub warnings: Vec<String>,
}

/// The result of importing one file.
enum FileOutcome {
    /// The name, the size, and the group's warnings.
    Stored(String, u64, Vec<String>),
    /// The group finds the file faulty, perhaps only without the directory's other changes.
    Refused(ImportedFile, String),
    Same(u64),
    NotOwned(String),
    /// The group keeps its version, which it has not seen in this directory.
    Unseen(String),
    Failed(String),
}

/// Uploads every file below `dir` that is new or changed. With a `source`, only that source's files are replaced, and
/// those that are missing from the directory are removed. On first contact, `local --tftp-root` only adds files.
///
/// The files get their names in the group's directory `prefix`, which must be empty with a `source`.
///
/// # Errors
/// When the directory cannot be read, or the group does not respond.
pub(crate) async fn import(
    leader: &Leader,
    dir: &Path,
    prefix: &str,
    terms @ (source, _): (Option<&'static str>, bool),
) -> anyhow::Result<Imported> {
    let known = &known(leader).await?;
    let found = find(dir, prefix).await?;
    let mut imported = Imported {
        failed: found.unread.len() + if source.is_none() { found.loops } else { 0 },
        ..Imported::default()
    };
    for skipped in &found.skipped {
        imported
            .left_out
            .push(left_out_as(&skipped.source, &skipped.reason));
    }
    let only_adds = source == Some(LOCAL_ROOT) && is_first_contact(leader, dir).await?;
    let (small, mut single): (Vec<_>, Vec<_>) = found.files.iter().cloned().partition(|file| {
        source.is_none() && file.size <= batch::FILE_BYTES_MAX && !known.contains_key(file.path.as_str())
    });
    single.extend(batch::upload(leader, small, &mut imported).await?);
    let mut outcomes = stream::iter(0..single.len())
        .map(|index| import_file(leader, &single[index], known, terms, only_adds))
        .buffer_unordered(FILES_AT_ONCE);
    let mut refused = Vec::new();
    while let Some(outcome) = outcomes.try_next().await? {
        match outcome {
            FileOutcome::Refused(file, reason) => refused.push((file, reason)),
            outcome => imported.count(outcome),
        }
    }
    batch::retry_together(leader, refused, source, &mut imported).await?;
    imported.kept.sort();
    let Some(source) = source else {
        return Ok(imported);
    };
    let is_gone = |file: &&FileInfo| file.source.as_deref() == Some(source) && found.lacks(&file.path);
    // A file that could not be stored may be the replacement of one that is gone.
    let is_complete = imported.failed == found.unread.len();
    for file in Vec::from_iter(known.values().filter(is_gone)) {
        if found.files.is_empty() {
            imported.orphans += 1;
        } else if only_adds {
            imported.count(FileOutcome::Unseen(file.path.clone()));
        } else if is_complete {
            super::remove(leader, &file.path, Some(source)).await?;
            imported.removed += 1;
        }
    }
    Ok(imported)
}

/// The group's files, by name.
pub(super) async fn known(leader: &Leader) -> anyhow::Result<BTreeMap<String, FileInfo>> {
    let files = super::with_prefix(leader, "").await;
    let files = files.context("listing the group's files")?.into_iter();
    Ok(files.map(|file| (file.path.clone(), file)).collect())
}

/// The files below `dir`, under the names that they get with this prefix.
pub(super) async fn find(dir: &Path, prefix: &str) -> anyhow::Result<Import> {
    let root = dir.to_owned();
    let mut found = base::blocking(move || tftp_server::files::import(&root))
        .await
        .context("looking for files")??;
    for file in &mut found.files {
        let own = &file.path;
        let path = FilePath::try_new(&format!("{prefix}/{own}"));
        file.path = path
            .with_context(|| format!("nothing is stored, because --prefix makes the name {own} invalid"))?;
    }
    Ok(found)
}

/// Whether the group has not seen its files in `dir`, as after a restore or with another `--tftp-root`.
async fn is_first_contact(leader: &Leader, dir: &Path) -> anyhow::Result<bool> {
    let seen = leader.ask(|client, _| async move { client.source_locations(LOCAL_ROOT).await });
    let seen = seen
        .await
        .context("asking the group whether it knows the directory")?;
    Ok(!seen.contains(&crate::sources::location(dir)?))
}

/// Uploads one file, unless it is unchanged. A problem that affects only this file is returned as `Ok`; an `Err` aborts
/// the whole import.
async fn import_file(
    leader: &Leader,
    file: &ImportedFile,
    known: &BTreeMap<String, FileInfo>,
    (source, is_forced): (Option<&'static str>, bool),
    only_adds: bool,
) -> anyhow::Result<FileOutcome> {
    let name = file.path.as_str();
    let reason = |error: &anyhow::Error| left_out_as(&file.source, &format!("{error:#}"));
    if let Some(known) = known.get(name) {
        // A manual import must not pass over a source's file, which would vanish with that source. The group refuses the
        // name, unless the source is no longer configured.
        if known.size == file.size && (source.is_some() || known.source.is_none()) {
            match digest_of(file.source.clone()).await {
                Ok(digest) if digest == known.sha256 => return Ok(FileOutcome::Same(file.size)),
                Ok(_) => {}
                Err(error) => return Ok(FileOutcome::Failed(reason(&error))),
            }
        }
        if source.is_some() && known.source.as_deref() != source {
            return Ok(FileOutcome::NotOwned(name.to_owned()));
        }
        if only_adds {
            return Ok(FileOutcome::Unseen(name.to_owned()));
        }
    }
    let error = match super::store(leader, &file.source, name, (source, is_forced, None)).await {
        Ok(StoredFile { file, warnings }) => return Ok(FileOutcome::Stored(file.path, file.size, warnings)),
        Err(error) => error,
    };
    Ok(match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { status, .. }) => match *status {
            StatusCode::CONFLICT if source.is_some() => FileOutcome::NotOwned(name.to_owned()),
            StatusCode::BAD_REQUEST => FileOutcome::Refused(file.clone(), reason(&error)),
            StatusCode::CONFLICT | StatusCode::INSUFFICIENT_STORAGE => FileOutcome::Failed(reason(&error)),
            _ => return Err(error),
        },
        Some(ClientError::Invalid(_)) => FileOutcome::Failed(reason(&error)),
        None if error.is::<std::io::Error>() => FileOutcome::Failed(reason(&error)),
        _ => return Err(error),
    })
}

impl Imported {
    fn count(&mut self, outcome: FileOutcome) {
        match outcome {
            FileOutcome::Stored(name, bytes, warnings) => {
                let room = NAMED_MAX.saturating_sub(self.warnings.len());
                self.warnings.extend(warnings.into_iter().take(room));
                self.stored.insert(name);
                self.bytes += bytes;
            }
            FileOutcome::Same(bytes) => {
                self.same += 1;
                self.bytes += bytes;
            }
            FileOutcome::NotOwned(name) => self.kept.push(name),
            FileOutcome::Unseen(name) => self.left_out.push(left_out_as(
                Path::new(&name),
                "the group keeps its version: see `quorate-agent status`",
            )),
            FileOutcome::Failed(reason) | FileOutcome::Refused(_, reason) => {
                self.left_out.push(reason);
                self.failed += 1;
            }
        }
    }

    /// A one-line summary, for `local`.
    pub(crate) fn summary(&self, root: &Path) -> String {
        let count = self.stored.len();
        let files = if count == 1 { "file" } else { "files" };
        let mut text = format!("{count} {files} imported from {}", root.display());
        if self.same > 0 {
            text += &format!(", {} unchanged", self.same);
        }
        if self.removed > 0 {
            text += &format!(", {} removed that the directory no longer has", self.removed);
        }
        if self.orphans > 0 {
            text.push_str(&format!(
                "; the directory is empty, so the {} files imported from it earlier are kept: is its disk mounted? \
                 `quorate-agent files accept '{LOCAL_ROOT}'` removes them",
                self.orphans
            ));
        }
        if !self.kept.is_empty() {
            text.push_str(&format!(
                "; {} not overwritten because they came from elsewhere: {}; after `quorate-agent files rm`, \
                 the directory's files replace them",
                self.kept.len(),
                first_of(&self.kept)
            ));
        }
        if !self.left_out.is_empty() {
            let left_out = first_of(&self.left_out);
            text.push_str(&format!("; {} left out: {left_out}", self.left_out.len()));
        }
        text
    }
}

fn left_out_as(file: &Path, reason: &str) -> String {
    // Quote and escape the path: it may contain any character, and the user must be able to find the file.
    format!("{file:?} ({reason})")
}

fn first_of(names: &[String]) -> String {
    let shown = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The SHA-256 of a file, in hexadecimal.
pub(super) async fn digest_of(file: PathBuf) -> anyhow::Result<String> {
    let hashed = base::blocking(move || hash_of(File::open(file)?)).await;
    Ok(hashed.context("computing a digest")??.to_string())
}

/// Concurrent uploads: enough to fill the group's commit batches, few enough to leave disk bandwidth for clients.
const FILES_AT_ONCE: usize = 8;

/// Maximum number of file names in each list of the summary, and of warnings.
const NAMED_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn digest_is_the_one_of_fips_180_4() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("abc");
        std::fs::write(&file, "abc").unwrap();
        assert_eq!(
            digest_of(file).await.unwrap(),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }

    #[test]
    fn summary_lists_what_differs_from_the_directory() {
        let imported = Imported {
            stored: ["new".to_owned()].into(),
            same: 2,
            removed: 3,
            kept: vec!["switch.cfg".to_owned()],
            left_out: (0..22)
                .map(|number| left_out_as(Path::new(&format!("{number}\t")), "why"))
                .collect(),
            ..Imported::default()
        };
        let text = imported.summary(Path::new("root"));
        let expected = "1 file imported from root, 2 unchanged, 3 removed that the directory no longer has; 1 not \
                        overwritten because they came from elsewhere: switch.cfg; after `quorate-agent files rm`, \
                        the directory's files replace them; 22 left out: \"0\\t\" (why), ";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.ends_with("\"19\\t\" (why) and 2 more"), "{text}");
    }
}
