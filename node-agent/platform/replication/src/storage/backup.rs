//! A backup: a group's whole state at one log index, in one checksummed file.
//!
//! ```text
//!  8 bytes      4 bytes   4 bytes
//! | "QRBACK01" | crc32c  | header length | header (JSON, BackupHeader) | state (the service's snapshot) |
//!                         |<------------------- the crc covers this -------------------------------->|
//! ```
//!
//! Numbers are little-endian. The header states format 5, or 6 if the state starts with the group's configuration; see
//! `envelope.rs`. It has `logHash`, and `wallOffsetMs` if the group's wall clocks were set. `legacy.rs` describes formats 1 to 4.
//!
//! A group that is restored from a backup never reuses a number of the old group, even one issued after the backup was
//! taken. Its log indexes, and thus its node ids and versions, start at the time of the restore in microseconds since
//! the Unix epoch. No group commits a million entries a second, so this exceeds the indexes of all earlier groups,
//! including other restores of the same backup. Clients that parse numbers as IEEE 754 doubles read these exactly
//! until the year 2255.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::contract::config::ConfigHistory;
use crate::contract::group::NodeId;
use crate::contract::state::Frozen;
use crate::storage::envelope::{ChecksumVerifier, Content, STATE_BYTES_MAX, StateBytes};
use crate::storage::legacy;
use crate::storage::log_hash::{LogHash, LogPoint};

/// The header of a backup: what it holds and where it comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupHeader {
    /// The version of this format: [`BackupHeader::FORMAT`] or [`BackupHeader::FORMAT_WITH_CONFIG`].
    pub format: u32,
    /// Name of the service whose state the backup holds.
    pub service: String,
    /// UUID of the group that the backup was taken from.
    pub group_id: Uuid,
    /// Name of the member that wrote the backup.
    pub member: String,
    /// Index of the last log entry that is applied in the state.
    pub index: u64,
    /// The wall time of the last applied command, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The secret that members need to read the state, from [`BackupHook::secret`]; `None` if the service has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// A header as the file has it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredHeader<H> {
    #[serde(flatten)]
    header: H,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wall_offset_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    log_hash: Option<LogHash>,
}

/// What the file's format adds to that in [`BackupHeader`]. `legacy.rs` describes the smaller ones.
const FORMAT_STEP_HASH: u32 = 4;
const FORMAT_MAX: u32 = BackupHeader::FORMAT_WITH_CONFIG + FORMAT_STEP_HASH;

/// Lets a service include data from outside the replicated state in backups and restores. An example is a shared secret
/// without which a part of the state is unreadable.
pub trait BackupHook: Send + Sync {
    /// The secret to store in a backup beside the state, if there is one.
    fn secret(&self) -> Option<String>;

    /// Converts the state of a backup so that the members of this group can read it. `secret` comes from the backup.
    ///
    /// # Errors
    /// When they could not read it. The message says what is missing.
    fn adopt(&self, state: Bytes, secret: Option<&str>) -> Result<Bytes, String>;
    /// Prepares a captured state for a backup, and returns it with the secret to store beside it.
    ///
    /// # Errors
    /// When the backup could not be restored. The message says why.
    fn export(&self, state: Frozen) -> Result<(Frozen, Option<String>), String> {
        Ok((state, self.secret()))
    }

    /// The secrets that a captured state needs if it is not exported, separated by commas. [`BackupHook::adopt`] gets
    /// such a list after a replay.
    ///
    /// # Errors
    /// As [`BackupHook::export`].
    fn secrets_of(&self, _state: &Frozen) -> Result<Option<String>, String> {
        Ok(self.secret())
    }
}

impl BackupHeader {
    /// The format of a backup of a group that has no configuration in its log.
    pub const FORMAT: u32 = 1;
    /// The format of a backup that also holds the group's configuration.
    pub const FORMAT_WITH_CONFIG: u32 = 2;

    /// Refuses a backup of another service.
    ///
    /// # Errors
    /// When the backup belongs to another service than `wanted`.
    pub fn check_service(&self, wanted: &str) -> Result<(), BackupError> {
        if self.service == wanted {
            return Ok(());
        }
        Err(BackupError::OfAnother {
            found: self.service.clone(),
            wanted: wanted.to_owned(),
        })
    }

    /// The first log index of a group that is restored from this backup at `unix_ms`: that time in microseconds. If the
    /// clock is behind the old group's, the result is still greater than the backup's index.
    pub(crate) fn next_index(&self, unix_ms: u64) -> u64 {
        let micros = unix_ms.max(self.unix_ms).saturating_mul(1000);
        micros.max(self.index + 1)
    }

    /// The node id of the member that restores a group from this backup: the backup's last index plus one. Later
    /// members get the indexes of later entries, which are greater.
    pub(crate) const fn first_node_id(&self) -> NodeId {
        self.index + 1
    }
}

/// A backup whose checksum has been verified.
#[derive(Debug, Clone)]
pub struct Backup {
    /// What the backup holds and where it comes from.
    pub header: BackupHeader,
    /// The service's snapshot.
    pub state: StateBytes,
}

/// A backup that has been captured but not written yet. It shares its large parts with the live state.
pub struct TakenBackup {
    header: Vec<u8>,
    config: ConfigHistory,
    state: Frozen,
    crc: u32,
    length: u64,
}

impl TakenBackup {
    /// Creates a backup of a state. This is slow, because it computes the checksum of the whole state.
    ///
    /// # Errors
    /// When serialising `state` fails.
    pub fn new(header: &BackupHeader, state: Frozen) -> io::Result<Self> {
        let (config, hash) = (ConfigHistory::default(), LogHash::default());
        Self::with_config(header.clone(), 0, hash, config, state)
    }

    pub(crate) fn with_config(
        mut header: BackupHeader,
        wall_offset_ms: i64,
        log_hash: LogHash,
        config: ConfigHistory,
        state: Frozen,
    ) -> io::Result<Self> {
        if !config.versions().is_empty() {
            header.format = BackupHeader::FORMAT_WITH_CONFIG;
        }
        let wall_offset_ms = (wall_offset_ms != 0).then_some(wall_offset_ms);
        header.format += FORMAT_STEP_HASH;
        let mut taken = Self {
            header: serde_json::to_vec(&StoredHeader {
                header,
                wall_offset_ms,
                log_hash: Some(log_hash),
            })?,
            config,
            state,
            crc: 0,
            length: 0,
        };
        (taken.crc, taken.length) = taken.content().measure()?;
        Ok(taken)
    }

    const fn content(&self) -> Content<'_> {
        Content {
            mark: &Backup::MARK,
            header: self.header.as_slice(),
            config: &self.config,
            state: &self.state,
        }
    }

    /// The length of the backup's file in bytes.
    #[must_use]
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// Writes the bytes of the backup's file.
    ///
    /// # Errors
    /// When `to` fails.
    pub fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        self.content().write(self.crc, to)
    }
}

/// Verifies a backup file incrementally, from chunks of any length.
#[derive(Debug, Default)]
pub struct BackupCheck(ChecksumVerifier);

impl BackupCheck {
    /// Feeds the next chunk.
    pub fn take(&mut self, part: &[u8]) {
        self.0.take(part);
    }

    /// Verifies the checksum and returns the header. Call it after the last chunk.
    ///
    /// # Errors
    /// When the backup is corrupt, truncated, or in an unsupported format.
    pub fn end(&self) -> Result<BackupHeader, BackupError> {
        self.read().map(|(stored, _)| stored.header)
    }

    /// Returns the header without verifying the checksum. The first chunks are enough for this.
    ///
    /// # Errors
    /// When the bytes so far do not start with a complete header in a supported format.
    pub fn unverified_header(&self) -> Result<BackupHeader, BackupError> {
        self.header().map(|(stored, _)| stored.header)
    }

    /// The end of the log that the backup holds.
    ///
    /// # Errors
    /// As [`BackupCheck::unverified_header`].
    pub fn unverified_point(&self) -> Result<LogPoint, BackupError> {
        self.header().map(|(stored, _)| LogPoint {
            index: stored.header.index,
            hash: stored.log_hash.unwrap_or_default(),
        })
    }

    /// Verifies the checksum, and returns the header and the offset of the state.
    fn read(&self) -> Result<(StoredHeader<BackupHeader>, u64), BackupError> {
        if self.0.begins_with(&Backup::MARK) && !self.0.is_whole() {
            let what = "its checksum does not match, so it is corrupt or truncated";
            return Err(BackupError::Damaged(what.to_owned()));
        }
        self.header()
    }

    fn header(&self) -> Result<(StoredHeader<BackupHeader>, u64), BackupError> {
        let damaged = |what: &str| BackupError::Damaged(what.to_owned());
        if !self.0.begins_with(&Backup::MARK) {
            return Err(damaged(
                "it does not start with QRBACK01, so it is not a Quorate backup",
            ));
        }
        let (header, state_at) = self
            .0
            .header()
            .ok_or_else(|| damaged("its header length is invalid"))?;
        // Check the version first: a newer header may have unknown fields.
        let Format { format } =
            serde_json::from_slice(header).map_err(|error| damaged(&error.to_string()))?;
        if !(BackupHeader::FORMAT..=FORMAT_MAX).contains(&format) {
            return Err(BackupError::Format(format));
        }
        // Two steps, because a flattened struct would accept unknown fields.
        let StoredHeader {
            header,
            wall_offset_ms,
            log_hash,
        } = serde_json::from_slice(header).map_err(|error| damaged(&error.to_string()))?;
        let mut header: BackupHeader =
            serde_json::from_value(header).map_err(|error| damaged(&error.to_string()))?;
        header.format = match legacy::backup_has_config(format) {
            true => BackupHeader::FORMAT_WITH_CONFIG,
            false => BackupHeader::FORMAT,
        };
        Ok((
            StoredHeader {
                header,
                wall_offset_ms,
                log_hash,
            },
            state_at,
        ))
    }
}

/// The backup from which a new group is restored.
#[derive(Debug, Clone)]
pub struct RestoreFrom {
    /// Path of the file to pass to `read`.
    pub file: PathBuf,
    /// Whether the group starts empty if the file does not exist.
    pub is_optional: bool,
    /// Name of the service that the backup must belong to.
    pub service: String,
    /// Reads the file.
    pub read: ReadBackup,
}

/// Reads the file from which a new group is restored. The second argument is the current time in milliseconds since the
/// Unix epoch. An implementation calls [`Backup::read`], and may also convert foreign formats such as etcd snapshots.
pub type ReadBackup = fn(&Path, u64) -> Result<Backup, BackupError>;

/// Gets the UUID of a group that is about to be restored, and the header of its backup. It may block. An error stops the
/// restore.
pub type NoteRestore = Arc<dyn Fn(Uuid, &BackupHeader) -> io::Result<()> + Send + Sync>;

/// Removes the copy of a backup from which a group has been restored.
pub(crate) type DiscardBackup = Box<dyn Fn() + Send + Sync>;

/// Why a backup file is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read, or is too large for a backup.
    #[error("the backup {file} cannot be read: {reason}")]
    Unreadable {
        /// Path of the file.
        file: String,
        /// The system's error message, or the file's size.
        reason: String,
    },
    /// The file is not a backup, or is corrupt or truncated.
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// The backup has this format version, which this build cannot read.
    #[error("the backup has format {0}: this version reads formats up to {expected}; restore it with the Quorate \
         version that wrote it", expected = FORMAT_MAX)]
    Format(u32),
    /// The backup belongs to another service than the group.
    #[error("the backup is from a {found} group: it cannot be restored into a {wanted} group")]
    OfAnother {
        /// The service in the header.
        found: String,
        /// The service of the group that is being restored.
        wanted: String,
    },
}

impl Backup {
    /// The magic number at the start of every backup file.
    pub const MARK: [u8; 8] = *b"QRBACK01";

    /// Verifies and decodes a backup in memory.
    ///
    /// # Errors
    /// When the backup is corrupt, truncated, or in an unsupported format.
    pub fn decode(bytes: &Bytes) -> Result<Self, BackupError> {
        let mut check = BackupCheck::default();
        check.take(bytes);
        let (header, state_at) = check.read()?;
        let state_at = usize::try_from(state_at).unwrap_or(usize::MAX);
        Self::of(header, bytes.slice(state_at..).into())
    }

    /// The log's clock at the last applied command.
    pub(crate) const fn clock_ms(&self) -> u64 {
        self.header
            .unix_ms
            .saturating_sub_signed(self.state.wall_offset_ms)
    }

    fn of(stored: StoredHeader<BackupHeader>, mut state: StateBytes) -> Result<Self, BackupError> {
        let header = stored.header;
        state.wall_offset_ms = stored.wall_offset_ms.unwrap_or_default();
        state.log_hash = stored.log_hash.unwrap_or_default();
        if header.format == BackupHeader::FORMAT_WITH_CONFIG {
            let split = state.split_config();
            state = split.map_err(|error| BackupError::Damaged(error.to_string()))?;
        }
        Ok(Self { header, state })
    }

    /// Opens and verifies a backup file. The state is read later, so the file must not change until then.
    ///
    /// # Errors
    /// When the file cannot be read, or is corrupt or truncated.
    pub fn read(file: &Path) -> Result<Self, BackupError> {
        let unreadable = |reason: String| BackupError::Unreadable {
            file: file.display().to_string(),
            reason,
        };
        let failed = |error: io::Error| unreadable(error.to_string());
        let opened = File::open(file).map_err(failed)?;
        let length = opened.metadata().map_err(failed)?.len();
        if length > STATE_BYTES_MAX {
            return Err(unreadable(format!(
                "it has {length} bytes, which exceeds the size limit for backups"
            )));
        }
        let mut check = BackupCheck::default();
        check.0.take_file(&opened).map_err(failed)?;
        let (header, state_at) = check.read()?;
        Self::of(header, StateBytes::in_file(Arc::new(opened), state_at))
    }
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> BackupHeader {
        BackupHeader {
            format: BackupHeader::FORMAT,
            service: "kv".to_owned(),
            group_id: Uuid::from_u128(7),
            member: "kv-0".to_owned(),
            index: 9,
            unix_ms: 5,
            secret: None,
        }
    }

    fn encode(header: &BackupHeader) -> Bytes {
        let taken = TakenBackup::new(header, Box::new(|to| to.write_all(b"state"))).unwrap();
        let mut bytes = Vec::new();
        taken.write(&mut bytes).unwrap();
        assert_eq!(bytes.len() as u64, taken.length());
        bytes.into()
    }

    /// Verifies a backup and returns its contents.
    fn read(bytes: &Bytes) -> (BackupHeader, String) {
        let Backup { header, state } = Backup::decode(bytes).unwrap();
        (header, io::read_to_string(state.open()).unwrap())
    }

    #[test]
    fn golden_bytes() {
        let bytes = encode(&header());
        let text = r#"{"format":5,"service":"kv","groupId":"00000000-0000-0000-0000-000000000007","member":"kv-0","index":9,"unixMs":5,"logHash":0}"#;
        assert_eq!(&bytes[..8], b"QRBACK01");
        assert_eq!(bytes[8..12], crc32c::crc32c(&bytes[12..]).to_le_bytes());
        assert_eq!(bytes[12..16], u32::try_from(text.len()).unwrap().to_le_bytes());
        assert_eq!(&bytes[16..16 + text.len()], text.as_bytes());
        assert_eq!(&bytes[16 + text.len()..], b"state");
        assert_eq!(read(&bytes), (header(), "state".to_owned()));
        let mut sealed = header();
        sealed.secret = Some("key".to_owned());
        let bytes = encode(&sealed);
        let text = text.replace(r#""logHash""#, r#""secret":"key","logHash""#);
        assert_eq!(&bytes[16..16 + text.len()], text.as_bytes());
        assert_eq!(read(&bytes), (sealed, "state".to_owned()));
    }

    #[test]
    fn a_later_restore_begins_beyond_all_that_an_earlier_one_can_have_reached() {
        const NOW: u64 = 1_800_000_000_000;
        let first = header().next_index(NOW);
        assert!(first > 9);
        assert!(header().next_index(NOW + 1000) >= first + 1_000_000);
        // An IEEE 754 double holds it exactly.
        assert!(first < 1 << 53);
        // The clock of this machine was never set.
        let mut late = header();
        late.index = first + 7;
        assert_eq!(late.next_index(0), first + 8);
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let bytes = encode(&header());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = Backup::decode(&damaged.into()).unwrap_err();
            assert!(matches!(error, BackupError::Damaged(_)), "bit {bit}: {error}");
        }
        for length in 0..bytes.len() {
            assert!(Backup::decode(&bytes.slice(..length)).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn a_backup_of_a_newer_format_or_another_service_says_so() {
        let mut newer = header();
        newer.format = 7 - FORMAT_STEP_HASH;
        let error = Backup::decode(&encode(&newer)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the backup has format 7: this version reads formats up to 6; restore it with the Quorate version that \
             wrote it"
        );
        let error = header().check_service("tftp").unwrap_err();
        assert!(error.to_string().contains("from a kv group"), "{error}");
    }

    #[test]
    fn backup_with_a_wall_offset_has_this_header() {
        let (state, mut bytes): (Frozen, _) = (Box::new(|_| Ok(())), Vec::new());
        let taken =
            TakenBackup::with_config(header(), -2, LogHash::default(), ConfigHistory::default(), state);
        taken.unwrap().write(&mut bytes).unwrap();
        let text = r#"{"format":5,"service":"kv","groupId":"00000000-0000-0000-0000-000000000007","member":"kv-0","index":9,"unixMs":5,"wallOffsetMs":-2,"logHash":0}"#;
        assert_eq!(&bytes[16..], text.as_bytes());
        let backup = Backup::decode(&bytes.into()).unwrap();
        assert_eq!((backup.clock_ms(), backup.header), (7, header()));
    }

    #[test]
    fn backups_of_formats_1_and_3_are_read() {
        for (format, offset, clock_ms) in [(1, "", 5), (3, r#","wallOffsetMs":-2"#, 7)] {
            let text = format!(
                r#"{{"format":{format},"service":"kv","groupId":"00000000-0000-0000-0000-000000000007","member":"kv-0","index":9,"unixMs":5{offset}}}"#
            );
            let covered = [&u32::try_from(text.len()).unwrap().to_le_bytes(), text.as_bytes()].concat();
            let bytes = [
                &Backup::MARK[..],
                &crc32c::crc32c(&covered).to_le_bytes(),
                &covered,
            ]
            .concat();
            let backup = Backup::decode(&bytes.into()).unwrap();
            assert_eq!((backup.clock_ms(), backup.header), (clock_ms, header()));
        }
    }

    #[test]
    fn backup_with_a_log_hash_has_this_header() {
        let (state, mut bytes): (Frozen, _) = (Box::new(|_| Ok(())), Vec::new());
        let taken = TakenBackup::with_config(header(), 0, LogHash(8), ConfigHistory::default(), state);
        taken.unwrap().write(&mut bytes).unwrap();
        let text = r#"{"format":5,"service":"kv","groupId":"00000000-0000-0000-0000-000000000007","member":"kv-0","index":9,"unixMs":5,"logHash":8}"#;
        assert_eq!(&bytes[16..], text.as_bytes());
        let backup = Backup::decode(&bytes.into()).unwrap();
        assert_eq!((backup.state.log_hash, backup.header), (LogHash(8), header()));
    }
}
