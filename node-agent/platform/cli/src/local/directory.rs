//! The data directory of `local`. All groups in it share one lock, one token and one `group.json`.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base::atomic::Fsync;
use base::small_file;
use member::group::{GroupDescription, MemberAddress};
use operator_api::config::ServiceKind;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The directory, locked by this process.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    is_temporary: bool,
    /// The members in `group.json`, by service.
    described: Mutex<BTreeMap<ServiceKind, Vec<MemberAddress>>>,
    _lock: File,
}

impl Directory {
    /// Creates the directory if necessary, and locks it. Without `dir`, it creates a temporary one.
    pub fn open(dir: Option<&Path>) -> anyhow::Result<Self> {
        let is_temporary = dir.is_none();
        let path = match dir {
            Some(dir) => std::path::absolute(dir)?,
            None => std::env::temp_dir().join(format!("quorate-{}", uuid::Uuid::new_v4().simple())),
        };
        fs::DirBuilder::new()
            .recursive(true)
            // Only the owner may look inside: it holds the token and all stored data.
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("creating the directory {}", path.display()))?;
        let lock = lock(&path)?;
        Ok(Self {
            path,
            is_temporary,
            described: Mutex::default(),
            _lock: lock,
        })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory is removed when `local` ends.
    pub(crate) const fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    /// The file with the admin token, which all groups here share.
    pub(crate) fn token_file(&self) -> PathBuf {
        self.path.join("token")
    }

    /// The file with the key that encrypts the hub's passwords.
    pub(crate) fn password_key_file(&self) -> PathBuf {
        self.path.join("adc-password-key")
    }

    /// Generates the token and the password key, unless they exist.
    pub(crate) fn make_secrets(&self) -> anyhow::Result<()> {
        for path in [self.token_file(), self.password_key_file()] {
            if !path.exists() {
                let secret: [u8; SECRET_BYTES] = rand::random();
                write_file(&path, hex::encode(secret).as_bytes())?;
            }
        }
        Ok(())
    }

    /// Sets the members of `service`, and rewrites `group.json`.
    pub(crate) fn describe(&self, service: ServiceKind, members: Vec<MemberAddress>) -> anyhow::Result<()> {
        let mut described = self.described.lock();
        described.insert(service, members);
        GroupDescription {
            members: described.values().flatten().cloned().collect(),
            token_file: PathBuf::from("token"),
            own: None,
            writer: None,
        }
        .write(&self.path)
    }

    /// Removes the directory.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        remove_dir(&self.path)
    }

    /// Removes the directory if it is temporary.
    pub fn close(&self) -> anyhow::Result<()> {
        if self.is_temporary {
            remove_dir(&self.path)?;
        }
        Ok(())
    }
}

fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join("lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| format!("the directory {} cannot be written", dir.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!(
            "another `quorate-agent local` runs in {}: stop it, or use another --dir",
            dir.display()
        ),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| format!("locking {}", path.display())),
    }
}

pub(super) fn read_if_present<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    serde_json::from_slice(&bytes).map(Some).with_context(|| {
        format!(
            "{} is damaged, or not what `quorate-agent local` writes there",
            path.display()
        )
    })
}

pub(super) fn write_durably<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    write_file(path, &serde_json::to_vec_pretty(value)?)
}

/// Writes one line of text atomically and durably.
fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    small_file::replace(path, &[bytes, b"\n"].concat(), Fsync::Yes)
        .with_context(|| format!("writing {}", path.display()))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the directory is temporary, or a leader has removed its member"
)]
pub(super) fn remove_dir(dir: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("removing {}", dir.display()))
        }
        _ => Ok(()),
    }
}

/// Random bytes in the token and in the hub's password key: 256 bits.
const SECRET_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_goes_with_its_owner() {
        let directory = Directory::open(None).unwrap();
        directory.make_secrets().unwrap();
        assert!(directory.token_file().exists());
        directory.close().unwrap();
        assert!(!directory.path().exists());
    }

    #[test]
    fn description_lists_the_members_of_every_service() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(Some(dir.path())).unwrap();
        let member = |service: ServiceKind| MemberAddress {
            service,
            name: format!("{service}-0"),
            admin_address: String::new(),
            client_address: String::new(),
        };
        for service in [ServiceKind::Kv, ServiceKind::Tftp, ServiceKind::Kv] {
            directory.describe(service, vec![member(service)]).unwrap();
        }
        let read = GroupDescription::read(dir.path()).unwrap();
        assert_eq!(read.members, [member(ServiceKind::Tftp), member(ServiceKind::Kv)]);
    }
}
