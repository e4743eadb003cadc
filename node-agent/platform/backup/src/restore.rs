//! Reads and verifies the file that a group is restored from: a backup, or an etcd snapshot.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use anyhow::Context;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use operator_api::config::GroupKeys;
use replication::{Backup, BackupError, ReadBackup, TakenBackup};

use super::archive::CONTENT;
use super::contents::{contents, verify_file};
use super::decoder::{ImportedUsers, importer, service_of};
use super::{encryption, keyring, note};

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

/// The name that a single file is encrypted under, so that it can be renamed.
pub(super) const ANY_NAME: &str = "";
const READ_BYTES: u64 = 1 << 20;

/// Whether `file` can be read, and is encrypted.
pub fn is_encrypted(file: &Path) -> bool {
    let mut mark = [0; encryption::MAGIC.len()];
    File::open(file)
        .and_then(|mut file| file.read_exact(&mut mark))
        .is_ok()
        && mark == *encryption::MAGIC
}

/// Decrypts a single backup file into `out`, with one of a group's `keys` or of the secrets in `key_file`. Blocks.
pub fn decrypt(file: &Path, key_file: Option<&Path>, keys: &GroupKeys, mut out: &File) -> anyhow::Result<()> {
    let keys = keyring::candidates(key_file, keys)?.concat();
    let opened = File::open(file)?;
    let chunks = std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let read = (&opened).take(READ_BYTES).read_to_end(&mut chunk);
        read.map(|count| (count > 0).then(|| chunk.into())).transpose()
    });
    let copied = async {
        let (_, mut chunks) = match encryption::open(&keys, ANY_NAME, stream::iter(chunks).boxed()).await {
            Err(encryption::OpenError::Renamed) => {
                anyhow::bail!("it is a part of an archive: name its folder with --archive")
            }
            opened => opened?,
        };
        while let Some(chunk) = chunks.try_next().await? {
            out.write_all(&chunk)?;
        }
        Ok(())
    };
    copied
        .now_or_never()
        .expect("the chunks come from blocking reads")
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
    if mark == encryption::MAGIC {
        let advice = "it is encrypted: give it to `quorate-agent restore`, or name its folder with --archive";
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

/// Copies that content to where members expect it for the file `to`. Blocks.
pub fn copy_contents_beside(backup: &Backup, file: &Path, to: &Path) -> anyhow::Result<()> {
    let [from, to] = [file, to].map(|file| file.with_file_name(CONTENT));
    std::fs::create_dir_all(&to)?;
    for name in contents(backup)?.keys().map(ToString::to_string) {
        std::fs::copy(from.join(&name), to.join(&name))
            .with_context(|| format!("writing into {}", to.display()))?;
    }
    Ok(())
}
