//! Which keys open an archive, and which one encrypts its new files.
//!
//! - The first line of a key file encrypts. Without such a file, the key of the group's secret does.
//! - `keys/<fingerprint>` is encrypted with such a group's key, and lists the group's former keys that the archive has used.
//!   So the newest secret opens the whole archive.
//! - A group's secret or admin token also works as a line of the key file. That restores a group under another secret.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use keys::secret::Secret;
use operator_api::config::GroupKeys;

use super::chunks::{from_bytes, read_to_end};
use super::encryption::{self, ArchiveKey, Fingerprint};
use super::note;
use super::storage::Storage;

const FOLDER: &str = "keys";
/// Maximum size of a list of former keys, which is enough for a thousand rotations.
const LIST_BYTES_MAX: usize = 64 << 10;

/// What the administrator is told when a backup is the first that needs a secret.
pub const KEEP_THE_SECRET: &str = "the backup is encrypted with a key from the group's secret, and cannot be restored without \
                                   it: keep a copy of the secret away from the group's machines";

/// The keys of one archive.
#[derive(Debug)]
pub(super) struct Keyring {
    /// All of them decrypt. The first one encrypts.
    pub(super) all: Vec<ArchiveKey>,
    /// Whether the first key comes from a key file.
    pub(super) is_named: bool,
    /// The keys that have a list in the archive.
    listed: BTreeSet<Fingerprint>,
}

/// The keys in `file`, and the keys of groups that may have encrypted a backup.
pub(super) fn candidates(file: Option<&Path>, of_group: &GroupKeys) -> anyhow::Result<[Vec<ArchiveKey>; 2]> {
    let named = file.map(ArchiveKey::read_all).transpose()?.unwrap_or_default();
    let derived = named.iter().zip(file.iter().cycle()).flat_map(|(line, file)| {
        [
            Secret::of(line.0.as_bytes(), file).backup_key(),
            keys::backup_key_of(&line.0),
        ]
    });
    let of_groups = of_group
        .0
        .iter()
        .cloned()
        .chain(derived)
        .map(ArchiveKey)
        .collect();
    Ok([named, of_groups])
}

impl Keyring {
    pub(super) async fn open(
        storage: &Storage,
        file: Option<&Path>,
        of_group: &GroupKeys,
    ) -> anyhow::Result<Self> {
        let [mut all, mut candidates] = candidates(file, of_group)?;
        let (is_named, mut listed) = (!all.is_empty(), BTreeSet::new());
        all.extend(candidates.first().filter(|_| !is_named).cloned());
        let mut unread = match candidates.is_empty() {
            true => Vec::new(),
            false => storage.list(FOLDER).await?,
        };
        while let Some(key) = candidates.pop() {
            let Some(place) = unread
                .iter()
                .position(|name| *name == key.fingerprint().to_string())
            else {
                continue;
            };
            unread.swap_remove(place);
            match former_keys(storage, &key).await {
                Ok(former) => {
                    candidates.extend(former);
                    listed.insert(key.fingerprint());
                }
                Err(error) => note(format_args!(
                    "warning: backups from before a rotation may need the secret of their time: {error:#}"
                )),
            }
            if all.iter().all(|known| known.0 != key.0) {
                all.push(key);
            }
        }
        Ok(Self {
            all,
            is_named,
            listed,
        })
    }

    /// Writes the list of the group's key, if that encrypts and the archive lacks it. The caller holds the lock.
    pub(super) async fn record(&self, storage: &Storage) -> anyhow::Result<()> {
        let Some((key, former)) = self.all.split_first().filter(|_| !self.is_named) else {
            return Ok(());
        };
        if self.listed.contains(&key.fingerprint()) {
            return Ok(());
        }
        let lines = Vec::from_iter(former.iter().map(|former| former.0.as_str())).join("\n");
        let file = list_of(key);
        storage
            .write(&file, encryption::seal(key, &file, from_bytes(lines.into())))
            .await?;
        note(format_args!("{KEEP_THE_SECRET}"));
        Ok(())
    }
}

fn list_of(key: &ArchiveKey) -> String {
    format!("{FOLDER}/{}", key.fingerprint())
}

async fn former_keys(storage: &Storage, key: &ArchiveKey) -> anyhow::Result<Vec<ArchiveKey>> {
    let file = list_of(key);
    let chunks = storage.read(&file).await?;
    let read = async {
        let (_, chunks) = encryption::open(std::slice::from_ref(key), &file, chunks).await?;
        let bytes = read_to_end(chunks, LIST_BYTES_MAX).await?;
        anyhow::Ok(
            str::from_utf8(&bytes)?
                .lines()
                .map(|line| ArchiveKey(line.to_owned()))
                .collect(),
        )
    };
    read.await.with_context(|| storage.reading(&file))
}

#[cfg(test)]
mod tests {
    use operator_api::config::ArchiveConfig;

    use super::*;

    fn secret(number: u8) -> String {
        number.to_string().repeat(32)
    }

    fn key(number: u8) -> String {
        Secret::of(secret(number).as_bytes(), Path::new("")).backup_key()
    }

    #[tokio::test]
    async fn newest_secret_opens_all_earlier_backups_and_an_earlier_one_no_later() {
        let (dir, file) = (
            tempfile::tempdir().unwrap(),
            tempfile::NamedTempFile::new().unwrap(),
        );
        let config = ArchiveConfig {
            place: dir.path().display().to_string(),
            ..ArchiveConfig::default()
        };
        let storage = Storage::open(&config).unwrap();
        // The group remembers only one former secret, and takes no backup with the third.
        for known in [&[1][..], &[2, 1], &[4, 3, 2]] {
            let keys = GroupKeys(known.iter().copied().map(key).collect());
            let keyring = Keyring::open(&storage, None, &keys).await.unwrap();
            assert_eq!(keyring.all[0].0, key(known[0]));
            keyring.record(&storage).await.unwrap();
        }
        for (given, expected) in [(4, &[1, 2, 4][..]), (3, &[]), (2, &[1, 2]), (1, &[1])] {
            std::fs::write(&file, secret(given)).unwrap();
            let keyring = Keyring::open(&storage, Some(file.path()), &GroupKeys::default())
                .await
                .unwrap();
            let opens = |number: &u8| keyring.all.iter().any(|known| known.0 == key(*number));
            assert_eq!(Vec::from_iter((1..=4).filter(opens)), expected, "secret {given}");
        }
    }
}
