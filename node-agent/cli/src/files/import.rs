//! Brings the files of a directory into the group: `files import`, and `local --tftp-root`.
//!
//! Files that the group has already are not sent again. A file that cannot be served or stored does not keep
//! the others out: the result names it, with the reason.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::StatusCode;
use operator_api::admin::FileInfo;
use operator_api::config::LOCAL_ROOT;
use sha2::{Digest, Sha256};
use tftp::files::{Import, ImportedFile};

/// What an import did.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Imported {
    /// Files that were stored.
    pub stored: usize,
    /// Files that the group had already.
    pub same: usize,
    /// Bytes of the files that were stored, and of those that the group had already.
    pub bytes: u64,
    /// For a source: files that were removed, because the source brought them before and has them no more.
    pub removed: usize,
    /// For a source: names under which somebody else put other files. They stay as they are.
    pub kept: Vec<String>,
    /// For a source whose directory has no files: how many it brought before. They stay, because its disk may
    /// only be missing.
    pub orphans: usize,
    /// Files that were left out, each with the reason.
    pub left_out: Vec<String>,
    /// How many files and directories could not be read, or were not taken by the group.
    pub failed: usize,
}

/// What happened to one file.
enum Brought {
    Stored(u64),
    Same(u64),
    OfAnother(String),
    Failed(String),
}

/// Stores every file below `dir` that the group does not have with the same bytes. For a source, only files
/// that came from it are replaced, and those that are missing from the directory are removed.
///
/// # Errors
/// When the directory cannot be read, or the group does not answer.
pub async fn import(leader: &Leader, dir: &Path, source: Option<&'static str>) -> anyhow::Result<Imported> {
    let known = leader
        .ask(|client, _| async move { Ok(client.files().await?.0) })
        .await
        .context("listing the group's files")?;
    let known: BTreeMap<String, FileInfo> = known.into_iter().map(|file| (file.path.clone(), file)).collect();
    let root = dir.to_owned();
    let found = tokio::task::spawn_blocking(move || tftp::files::import(&root))
        .await
        .context("looking for files")??;
    let mut imported = Imported {
        failed: found.unread.len(),
        ..Imported::default()
    };
    let left_out = found.skipped.iter();
    imported
        .left_out
        .extend(left_out.map(|skipped| left_out_as(&skipped.source, &skipped.reason)));
    let (files, known) = (&found.files, &known);
    let mut brought = stream::iter(0..files.len())
        .map(|index| {
            let file = &files[index];
            bring(leader, file, known.get(file.path.as_str()), source)
        })
        .buffer_unordered(FILES_AT_ONCE);
    while let Some(brought) = brought.try_next().await? {
        imported.count(brought);
    }
    imported.kept.sort();
    if let Some(source) = source {
        remove_what_is_gone(leader, &found, known, source, &mut imported).await?;
    }
    Ok(imported)
}

/// Stores one file, unless the group has it. An error is not about this file, and ends the import.
async fn bring(
    leader: &Leader,
    file: &ImportedFile,
    known: Option<&FileInfo>,
    source: Option<&'static str>,
) -> anyhow::Result<Brought> {
    let name = file.path.as_str();
    let failed = |error: &anyhow::Error| Brought::Failed(left_out_as(&file.source, &format!("{error:#}")));
    if let Some(known) = known {
        // A file that remained a source's would be removed with that source. Those of `local` stay without their directory.
        let takes_over = source.is_none() && known.source.as_deref().is_some_and(|of| of != LOCAL_ROOT);
        if known.size == file.size && !takes_over {
            match digest_of(file.source.clone()).await {
                Ok(digest) if digest == known.sha256 => return Ok(Brought::Same(file.size)),
                Ok(_) => {}
                Err(error) => return Ok(failed(&error)),
            }
        }
        if source.is_some() && known.source.as_deref() != source {
            return Ok(Brought::OfAnother(name.to_owned()));
        }
    }
    let error = match super::put(leader, &file.source, name, source).await {
        Ok(info) => return Ok(Brought::Stored(info.size)),
        Err(error) => error,
    };
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Refused { status, .. }) if source.is_some() && *status == StatusCode::CONFLICT => {
            Ok(Brought::OfAnother(name.to_owned()))
        }
        Some(ClientError::Refused { status, .. })
            if !matches!(
                *status,
                StatusCode::BAD_REQUEST | StatusCode::INSUFFICIENT_STORAGE
            ) =>
        {
            Err(error)
        }
        Some(ClientError::Refused { .. } | ClientError::Invalid(_)) => Ok(failed(&error)),
        None if error.downcast_ref::<std::io::Error>().is_some() => Ok(failed(&error)),
        _ => Err(error),
    }
}

async fn remove_what_is_gone(
    leader: &Leader,
    found: &Import,
    known: &BTreeMap<String, FileInfo>,
    source: &'static str,
    imported: &mut Imported,
) -> anyhow::Result<()> {
    let brought = known
        .values()
        .filter(|file| file.source.as_deref() == Some(source));
    let gone: Vec<_> = brought.filter(|file| found.lacks(&file.path)).collect();
    if found.files.is_empty() {
        imported.orphans = gone.len();
        return Ok(());
    }
    for file in gone {
        super::remove(leader, &file.path, Some(source)).await?;
        imported.removed += 1;
    }
    Ok(())
}

impl Imported {
    fn count(&mut self, brought: Brought) {
        match brought {
            Brought::Stored(bytes) => {
                self.stored += 1;
                self.bytes += bytes;
            }
            Brought::Same(bytes) => {
                self.same += 1;
                self.bytes += bytes;
            }
            Brought::OfAnother(name) => self.kept.push(name),
            Brought::Failed(reason) => {
                self.left_out.push(reason);
                self.failed += 1;
            }
        }
    }

    /// The result in a sentence, for `local`.
    pub fn sentence(&self, root: &Path) -> String {
        let mut text = format!(
            "{} {} imported from {}",
            self.stored,
            if self.stored == 1 { "file" } else { "files" },
            root.display()
        );
        if self.same > 0 {
            text.push_str(&format!(", {} unchanged", self.same));
        }
        if self.removed > 0 {
            text.push_str(&format!(", {} removed that it has no more", self.removed));
        }
        if self.orphans > 0 {
            text.push_str(&format!(
                "; the {} that came from it before stay: is its disk mounted? `quorate-agent files rm` removes them",
                self.orphans
            ));
        }
        if !self.kept.is_empty() {
            text.push_str(&format!(
                "; {} left as somebody else put them: {}; after `quorate-agent files rm`, those of the directory take their place",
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
    // Rust's notation with quotes and escapes: a name can hold any character, and people must be able to find
    // the file.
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
async fn digest_of(file: PathBuf) -> anyhow::Result<String> {
    let read = move || {
        let mut source = File::open(&file)?;
        let (mut digest, mut piece) = (Sha256::new(), vec![0; super::PIECE_BYTES]);
        loop {
            match source.read(&mut piece)? {
                0 => return Ok(hex::encode(digest.finalize())),
                length => digest.update(&piece[..length]),
            }
        }
    };
    tokio::task::spawn_blocking(read)
        .await
        .context("computing a digest")?
}

/// Enough to keep the group's commits full, few enough to leave a member's disk to its clients.
const FILES_AT_ONCE: usize = 8;

/// How many files of each kind a sentence names.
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
    fn sentence_names_what_is_not_as_in_the_directory() {
        let imported = Imported {
            stored: 1,
            same: 2,
            removed: 3,
            kept: vec!["switch.cfg".to_owned()],
            left_out: (0..22)
                .map(|number| left_out_as(Path::new(&format!("{number}\t")), "why"))
                .collect(),
            ..Imported::default()
        };
        let text = imported.sentence(Path::new("root"));
        let expected = "1 file imported from root, 2 unchanged, 3 removed that it has no more; 1 left as somebody else put \
                        them: switch.cfg; after `quorate-agent files rm`, those of the directory take their place; \
                        22 left out: \"0\\t\" (why), ";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.ends_with("\"19\\t\" (why) and 2 more"), "{text}");
    }
}
