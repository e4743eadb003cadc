//! Backups of a group: single files, and archives in a directory or an S3 bucket, with encryption and retention.
//!
//! `create.rs` writes to an archive, `fetch.rs` reads from it, and `history.rs` and `succession.rs` make their
//! decisions. `restore.rs` reads
//! the file that a group is restored from. `continuous.rs` archives and replays the log. `decoder.rs` finds the
//! service that can read a backup.
//!
//! # Invariants
//!
//! - No backup relies on unverified content, unless the administrator allows it.
//! - Retention removes no backup of an unrelated group, and none without the archive's lock.
//! - No restore silently stops early, mixes histories or compares rules.
//! - A restored group reuses no revision or other counter but ban numbers.
//! - No client waits for an archive.

mod archive;
mod bootstrap;
mod bucket;
mod catalog;
mod checked_json;
mod chunks;
mod contents;
mod continuous;
mod create;
mod decoder;
mod disk;
mod encryption;
mod fetch;
mod history;
mod keyring;
mod legacy;
mod listing;
mod lock;
mod members;
mod names;
mod once;
mod part;
mod prune;
mod restore;
mod selection;
mod storage;
mod succession;

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use operator_api::admin::BackupDone;
use operator_api::config::{ArchiveConfig, GroupKeys, ServiceKind};
use replication::BackupHeader;
use uuid::Uuid;

pub use archive::{Archive, ArchiveArgs, BackupSelection, CONTENT};
pub use bootstrap::selector;
use catalog::Catalog;
pub use chunks::stream_of;
pub use continuous::archiver::Archiver;
pub use continuous::changes::ChangesArgs;
pub use continuous::timeline::RecoveryTarget;
pub use create::CreateArgs;
pub use decoder::{Decoder, Import, ImportedUsers, replay_of, service_of};
pub use disk::{expect_directory, stage};
pub use fetch::{Purpose, discard};
pub use keyring::KEEP_THE_SECRET;
use lock::Lock;
use members::SourceMembers;
pub use members::{ContentSource, LocalMember, OpenedContent};
pub use once::RestoreOnce;
pub use part::{NameFilter, Part};
pub use restore::{
    CREDENTIALS_OF_FILE, convert_etcd_snapshot, copy_contents_beside, decrypt, is_encrypted, load, read,
    verify_contents_beside,
};
pub use selection::{Exceptions, Selection};

/// Writes a backup of the group to `file`, encrypted with the first of `keys` if there is one. Returns its header, and its size in bytes.
///
/// Call [`check_file_target`] first. If the group has a leader, the backup includes every write that was acknowledged
/// before the call.
pub async fn save_to_file(
    group: &Leader,
    file: &Path,
    keys: &GroupKeys,
) -> anyhow::Result<(BackupHeader, u64)> {
    let members = SourceMembers::of(group).await?;
    // --admin may point to a group of another service.
    expect_no_files(members.service)?;
    disk::remove_partials_of(file);
    let written = members.state(async |chunks, verified| {
        let chunks = match keys.0.first() {
            Some(key) => encryption::seal(&encryption::ArchiveKey(key.clone()), restore::ANY_NAME, chunks),
            None => chunks,
        };
        disk::write_file(file, chunks)
            .await
            .with_context(|| format!("writing {}", file.display()))?;
        verified.get()
    });
    written.await
}

/// Asks a group for the keys of its backups.
pub async fn keys_of(group: &Leader) -> anyhow::Result<GroupKeys> {
    let clients = group.clients();
    ensure!(!clients.is_empty(), "the group has no members");
    let asked = clients.iter().map(|client| {
        Box::pin(async {
            match client.backup_keys().await {
                // A member of log format 15 has no such route, and could restore no backup with these keys.
                Err(admin_client::ClientError::Refused { status, .. }) if status == 404 => {
                    Ok(GroupKeys::default())
                }
                keys => keys,
            }
        })
    });
    Ok(futures::future::select_ok(asked)
        .await
        .context("asking the group for the key of its backups")?
        .0)
}

/// Checks, without a request, that a backup of a `service` group can be written to `file`.
pub fn check_file_target(service: ServiceKind, file: &Path) -> anyhow::Result<()> {
    expect_no_files(service)?;
    expect_ordinary_file(file)
}

/// Writes a backup of the group to the archive, and then applies retention.
pub async fn save_to_archive(
    group: &Leader,
    archive: &Archive,
    args: &CreateArgs,
) -> anyhow::Result<BackupDone> {
    args.run(archive, &SourceMembers::of(group).await?).await
}

/// Prints the archive's backups to standard output, oldest first.
pub async fn print_list(archive: &Archive, json: bool) -> anyhow::Result<()> {
    let history = archive.history().await?;
    let mut periods = Vec::new();
    for timeline in history.timelines() {
        let own = archive.periods(&history.starts(timeline)).await?;
        periods.extend(own.into_iter().map(|period| (timeline, period)));
    }
    match json {
        true => listing::print_json(&history, &periods),
        false => Ok(listing::print(&history, &periods)?),
    }
}

/// The last log index of `group` in the archive, in a full backup or in its newest timeline; 0 if it has none.
pub async fn last_archived_index(config: &ArchiveConfig, group: Uuid) -> anyhow::Result<u64> {
    let archive = Archive::open_existing(config).await?;
    let history = archive.history().await?;
    archive
        .end_of(&history, history.succession.timeline_of(group, None))
        .await
}

/// The full name of the only backup that matches `name`; `None` if there is none. Several are an error, because a repeated
/// removal would take one after the other.
pub async fn full_name(archive: &Archive, name: &str) -> anyhow::Result<Option<String>> {
    let mut names = archive.history().await?.names_matching(name);
    anyhow::ensure!(
        names.len() <= 1,
        "{} backups match `{}`: give a full name from `quorate-agent backup ls`",
        names.len(),
        name.escape_debug()
    );
    Ok(names.pop())
}

/// Removes the newest backup that matches `name`, and the content that only it needs. Returns its full name.
pub async fn remove(archive: &Archive, name: &str) -> anyhow::Result<String> {
    let mut catalog = Catalog::read(archive).await?;
    let matching = catalog.history().matching(Some(name), None, archive.place())?;
    let name = matching.newest()?;
    let remove = async |lock: &Lock| {
        catalog.refresh(archive).await?;
        prune::remove(archive, lock, &mut catalog, std::slice::from_ref(name)).await
    };
    archive.locked(remove).await?;
    Ok(name.to_string())
}

/// Text that is equal for two configurations of the same archive. A mirror may have the original bucket's name.
pub fn archive_id(archive: &ArchiveConfig) -> String {
    match archive.place.contains("://") {
        true => {
            let server = archive.endpoint.as_deref().unwrap_or_default();
            [&archive.place, server]
                .map(|part| part.trim_end_matches('/'))
                .join(" ")
        }
        false => {
            let place = std::path::absolute(&archive.place).unwrap_or_else(|_| archive.place.clone().into());
            std::path::PathBuf::from_iter(place.components())
                .display()
                .to_string()
        }
    }
}

/// Describes a backup in one line: its service, group, member and log index.
pub fn describe(header: &BackupHeader) -> String {
    let BackupHeader {
        service,
        group_id,
        member,
        index,
        ..
    } = header;
    if member == ETCD_MEMBER && group_id.is_nil() {
        return format!("the keys of an etcd at revision {index}");
    }
    format!("{service} group {group_id} as {member} held it at log index {index}")
}

fn expect_no_files(service: ServiceKind) -> anyhow::Result<()> {
    ensure!(
        !service.has_files(),
        "a {service} group has files besides its state, which a single backup file cannot hold: use an --archive"
    );
    Ok(())
}

/// Fails if `file` is not a regular file. The finished backup is renamed to `file`, which would replace a device, a
/// pipe or `/dev/stdout` instead of writing to it.
fn expect_ordinary_file(file: &Path) -> anyhow::Result<()> {
    let Ok(there) = std::fs::metadata(file) else {
        return Ok(());
    };
    let output = std::fs::metadata("/proc/self/fd/1");
    let is_output = output.is_ok_and(|output| (output.dev(), output.ino()) == (there.dev(), there.ino()));
    ensure!(
        there.is_file() && !is_output,
        "{} is a directory, a device, a pipe or this command's output: name an ordinary file",
        file.display()
    );
    Ok(())
}

/// Prints a warning to standard error.
fn note(words: std::fmt::Arguments<'_>) {
    writeln!(std::io::stderr(), "quorate-agent: {words}").ok();
}

/// The member name in the header of a backup that was converted from an etcd snapshot.
pub const ETCD_MEMBER: &str = "etcd";
