//! Reads and verifies the file that a group is restored from: a backup, or an etcd snapshot.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use anyhow::Context;
use jiff::Timestamp;
use replication::{Backup, BackupError, ReadBackup, TakenBackup};

use super::archive::CONTENT;
use super::contents::{contents, verify_file};
use super::decoder::{ImportedUsers, importer, service_of};
use super::note;

/// What the administrator is told when a group is restored from a single file.
pub const CREDENTIALS_OF_FILE: &str = "a single backup file knows no later credentials: tokens, users and passwords that were revoked since are valid again";

/// Reads the whole file and verifies its checksum.
pub fn load(file: &Path) -> anyhow::Result<Backup> {
    checked(file, read)
}

/// Reads a backup or an etcd snapshot. `now_ms` (milliseconds since the Unix epoch) becomes the write time of the snapshot's
/// keys.
pub fn read(file: &Path, now_ms: u64) -> Result<Backup, BackupError> {
    read_with(file, now_ms, ImportedUsers::Keep)
}

fn read_dropping_users(file: &Path, now_ms: u64) -> Result<Backup, BackupError> {
    read_with(file, now_ms, ImportedUsers::Drop)
}

fn read_with(file: &Path, now_ms: u64, users: ImportedUsers) -> Result<Backup, BackupError> {
    let unreadable = |reason: String| BackupError::Unreadable {
        file: file.display().to_string(),
        reason,
    };
    let mut mark = Vec::new();
    File::open(file)
        .and_then(|file| file.take(Backup::MARK.len() as u64).read_to_end(&mut mark))
        .map_err(|error| unreadable(error.to_string()))?;
    if mark == super::encryption::MAGIC {
        let advice =
            "it is encrypted: restore from its folder as an archive, and provide the archive's key file";
        return Err(unreadable(advice.to_owned()));
    }
    match mark == Backup::MARK {
        true => Backup::read(file),
        false => importer()
            .and_then(|(_, import)| import(file, now_ms, users))
            .map_err(|error| unreadable(format!("{error:#}"))),
    }
}

fn checked(file: &Path, read: ReadBackup) -> anyhow::Result<Backup> {
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    read(file, now_ms).with_context(|| format!("{} cannot be restored", file.display()))
}

/// Converts an etcd snapshot into a backup file without etcd's users and roles.
pub fn convert_etcd_snapshot(snapshot: &Path, file: &Path) -> anyhow::Result<()> {
    let Backup { header, state } = checked(snapshot, read_dropping_users)?;
    anyhow::ensure!(
        service_of(&header)? == importer()?.0,
        "--drop-users is for a snapshot of etcd, and this is a backup of a {} group",
        header.service
    );
    let state = Box::new(move |to: &mut dyn Write| std::io::copy(&mut state.open(), to).map(drop));
    let written = TakenBackup::new(&header, state).and_then(|taken| taken.write(&mut File::create(file)?));
    written.with_context(|| format!("writing {}", file.display()))?;
    note(format_args!(
        "etcd's users and roles are dropped: a store without tokens is open to every client"
    ));
    Ok(())
}

/// Verifies the content of a TFTP backup's files, which members expect in [`CONTENT`] next to `file`.
pub async fn verify_contents_beside(backup: &Backup, file: &Path) -> anyhow::Result<()> {
    for (hash, content) in contents(backup)? {
        let stored = file.with_file_name(CONTENT).join(hash.to_string());
        verify_file(hash, &stored).await.with_context(|| {
            format!(
                "the content of the backup's file {} is expected in {}",
                content.path,
                stored.display()
            )
        })?;
    }
    Ok(())
}
