//! The snapshot of the TFTP state: a version byte, then postcard. Pure.

use std::collections::BTreeMap;

use replication::RestoreError;
use serde::{Deserialize, Serialize};

use super::{ContentHash, FileVersion, Holder, NewSession, SessionRecord, TftpState};
use crate::inventory::Inventory;
use crate::path::FilePath;

/// The version byte of a snapshot in which no file came from a source.
pub(super) const SNAPSHOT_VERSION: u8 = 1;
/// The version byte of a snapshot that also records which source (synced directory or URL) each file came from.
pub(super) const SNAPSHOT_VERSION_SOURCED: u8 = 2;
/// The version byte of a snapshot that also has the trash and the sources' records; since log format 7.
const SNAPSHOT_VERSION_EXTENDED: u8 = 3;
/// The version byte of a snapshot that also has the boot inventory; since log format 11.
const SNAPSHOT_VERSION_INVENTORY: u8 = 4;
/// The version byte of a snapshot that also has what Kubernetes resources own; since log format 12.
const SNAPSHOT_VERSION_DECLARED: u8 = 5;
/// The version byte of a snapshot that also has the inventory's safeguards; since log format 15.
const SNAPSHOT_VERSION_SAFEGUARDS: u8 = 6;
/// The version byte before the senders of uploads, which a whole snapshot of an earlier version follows; since log format 16.
const SNAPSHOT_VERSION_SENDERS: u8 = 7;
/// The same before the devices' installations; since log format 17.
const SNAPSHOT_VERSION_INSTALLATIONS: u8 = 8;

/// The body of a snapshot. The files' sources may follow it; the remaining state is derived from it.
#[derive(Serialize, Deserialize)]
struct Snapshot {
    /// Every referenced blob with its size. The size cannot be taken from a session, which may record the size after
    /// netascii conversion.
    contents: Vec<(ContentHash, u64)>,
    content_changed: u64,
    files: Vec<(FilePath, FileVersion)>,
    sessions: Vec<SessionRecord>,
}

impl TftpState {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (mut bytes, installations) = (Vec::new(), self.inventory.installations());
        if !installations.is_empty() {
            append(&mut bytes, &(SNAPSHOT_VERSION_INSTALLATIONS, installations));
        }
        if !self.senders.is_empty() {
            append(&mut bytes, &(SNAPSHOT_VERSION_SENDERS, &self.senders));
        }
        let snapshot = Snapshot {
            contents: self.referenced().collect(),
            content_changed: self.content_changed,
            files: self
                .files
                .iter()
                .map(|(path, version)| (path.clone(), *version))
                .collect(),
            sessions: self.sessions.values().cloned().collect(),
        };
        let (declarations, safeguards) = (self.inventory.declarations(), self.inventory.safeguards());
        // Each version appends to the one before it. The lowest that holds the state is readable for the most members.
        let version = match self.is_extended {
            false if self.origins.is_empty() => SNAPSHOT_VERSION,
            false => SNAPSHOT_VERSION_SOURCED,
            true if safeguards.is_some() => SNAPSHOT_VERSION_SAFEGUARDS,
            true if !self.has_inventory() => SNAPSHOT_VERSION_EXTENDED,
            true if declarations.is_empty() => SNAPSHOT_VERSION_INVENTORY,
            true => SNAPSHOT_VERSION_DECLARED,
        };
        append(&mut bytes, &(version, snapshot));
        if version >= SNAPSHOT_VERSION_SOURCED {
            append(&mut bytes, &self.origins);
        }
        if version >= SNAPSHOT_VERSION_EXTENDED {
            append(&mut bytes, &(&self.source_records, &self.trash));
        }
        if version >= SNAPSHOT_VERSION_INVENTORY {
            append(&mut bytes, &self.inventory);
        }
        if version >= SNAPSHOT_VERSION_DECLARED {
            append(&mut bytes, declarations);
        }
        if let Some(safeguards) = safeguards.filter(|_| self.is_extended) {
            append(&mut bytes, &safeguards);
        }
        bytes
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, RestoreError> {
        let installations = section(
            &mut bytes,
            SNAPSHOT_VERSION_INSTALLATIONS,
            "the list of installations",
        )?;
        let senders = section(&mut bytes, SNAPSHOT_VERSION_SENDERS, "the list of senders")?;
        let (&version, mut rest) = bytes
            .split_first()
            .ok_or_else(|| unreadable("TFTP state is empty".to_owned()))?;
        if !(SNAPSHOT_VERSION..=SNAPSHOT_VERSION_SAFEGUARDS).contains(&version) {
            return Err(unreadable(format!(
                "TFTP state has version {version}, this binary reads up to {SNAPSHOT_VERSION_INSTALLATIONS}"
            )));
        }
        let mut state = Self::with_files(take(&mut rest, "TFTP state")?)?;
        if version == SNAPSHOT_VERSION && !rest.is_empty() {
            return Err(unreadable(format!("{} bytes follow the TFTP state", rest.len())));
        }
        if version >= SNAPSHOT_VERSION_SOURCED {
            state.origins = take(&mut rest, "the list of the files' sources")?;
        }
        if version >= SNAPSHOT_VERSION_EXTENDED {
            state.is_extended = true;
            state.source_records = take(&mut rest, "the state of the sources")?;
            state.restore_trash(take(&mut rest, "the trash")?);
        }
        let what = "the boot inventory";
        if version >= SNAPSHOT_VERSION_INVENTORY {
            state.inventory = take::<Inventory>(&mut rest, what)?.indexed();
        }
        if version >= SNAPSHOT_VERSION_DECLARED {
            state.inventory = state.inventory.with_declarations(take(&mut rest, what)?);
        }
        if version >= SNAPSHOT_VERSION_SAFEGUARDS {
            state.inventory = state.inventory.with_safeguards(take(&mut rest, what)?);
        }
        state.inventory.restore_installations(installations);
        Ok(Self { senders, ..state })
    }

    fn with_files(snapshot: Snapshot) -> Result<Self, RestoreError> {
        let sizes: BTreeMap<_, _> = snapshot.contents.iter().copied().collect();
        let size_of = |hash: &ContentHash| {
            sizes.get(hash).copied().ok_or_else(|| {
                unreadable(format!(
                    "content {hash} is referenced but not listed in the snapshot"
                ))
            })
        };
        let mut state = Self::default();
        for (path, version) in snapshot.files {
            state.hold(0, version.content, size_of(&version.content)?, Holder::File);
            state.files_changed = state.files_changed.max(version.version);
            state.files.insert(path, version);
        }
        for record in snapshot.sessions {
            let NewSession { content, mode, .. } = record.fixed;
            state.hold(0, content, size_of(&content)?, Holder::Session(mode));
            state.admit(record);
        }
        state.content_changed = snapshot.content_changed;
        state.files_changed = state.files_changed.max(snapshot.content_changed);
        Ok(state)
    }
}

fn append(bytes: &mut Vec<u8>, part: &impl Serialize) {
    let longer = postcard::to_extend(part, std::mem::take(bytes));
    *bytes = longer.expect("serializing into a Vec cannot fail when all lengths are known");
}

/// Removes the next part from `bytes`. `what` names it in the error.
fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8], what: &str) -> Result<T, RestoreError> {
    let taken = postcard::take_from_bytes(bytes);
    let (part, rest) = taken.map_err(|error| unreadable(format!("{what} does not decode: {error}")))?;
    *bytes = rest;
    Ok(part)
}

/// Like [`take`], for a part that is only present if `bytes` start with its `version`.
fn section<'a, T: Default + Deserialize<'a>>(
    bytes: &mut &'a [u8],
    version: u8,
    what: &str,
) -> Result<T, RestoreError> {
    match bytes.first() == Some(&version) {
        true => Ok(take::<(u8, T)>(bytes, what)?.1),
        false => Ok(T::default()),
    }
}

const fn unreadable(reason: String) -> RestoreError {
    RestoreError { reason }
}
