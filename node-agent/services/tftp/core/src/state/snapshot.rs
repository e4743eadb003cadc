//! The snapshot of the TFTP state: a version byte, then postcard. Pure.

use std::collections::BTreeMap;

use replication::RestoreError;
use serde::{Deserialize, Serialize};

use super::origin::Origins;
use super::{ContentHash, FileVersion, Holder, SessionRecord, TftpState};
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
        let mut bytes = self.encode_files();
        if !self.senders.is_empty() {
            prepend(&mut bytes, SNAPSHOT_VERSION_SENDERS, &self.senders);
        }
        let installations = self.inventory.installations();
        if !installations.is_empty() {
            prepend(&mut bytes, SNAPSHOT_VERSION_INSTALLATIONS, &installations);
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RestoreError> {
        let (installations, rest) = section(bytes, SNAPSHOT_VERSION_INSTALLATIONS)?;
        let (senders, rest) = section(rest, SNAPSHOT_VERSION_SENDERS)?;
        let mut state = Self {
            senders,
            ..Self::decode_files(rest)?
        };
        state.inventory.restore_installations(installations);
        Ok(state)
    }

    fn encode_files(&self) -> Vec<u8> {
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
        if self.is_extended {
            let parts = (snapshot, &self.origins.0, &self.source_records, &self.trash);
            let declarations = self.inventory.declarations();
            let bytes = match (self.has_inventory(), self.inventory.safeguards()) {
                (_, Some(safeguards)) => postcard::to_extend(
                    &(parts, &self.inventory, declarations, safeguards),
                    vec![SNAPSHOT_VERSION_SAFEGUARDS],
                ),
                (true, None) if !declarations.is_empty() => postcard::to_extend(
                    &(parts, &self.inventory, declarations),
                    vec![SNAPSHOT_VERSION_DECLARED],
                ),
                (true, None) => {
                    postcard::to_extend(&(parts, &self.inventory), vec![SNAPSHOT_VERSION_INVENTORY])
                }
                (false, None) => postcard::to_extend(&parts, vec![SNAPSHOT_VERSION_EXTENDED]),
            };
            return bytes.expect("serializing into a Vec cannot fail when all lengths are known");
        }
        let origins = self.origins.snapshot();
        let version = match origins {
            None => SNAPSHOT_VERSION,
            Some(_) => SNAPSHOT_VERSION_SOURCED,
        };
        let mut bytes = postcard::to_extend(&snapshot, vec![version])
            .expect("serializing into a Vec cannot fail when all lengths are known");
        bytes.extend(origins.unwrap_or_default());
        bytes
    }

    fn decode_files(bytes: &[u8]) -> Result<Self, RestoreError> {
        let unreadable = |reason: String| RestoreError { reason };
        let (version, body) = match bytes.split_first() {
            Some((version @ SNAPSHOT_VERSION..=SNAPSHOT_VERSION_SAFEGUARDS, body)) => (*version, body),
            Some((version, _)) => {
                return Err(unreadable(format!(
                    "TFTP state has version {version}, this binary reads up to {SNAPSHOT_VERSION_INSTALLATIONS}"
                )));
            }
            None => return Err(unreadable("TFTP state is empty".to_owned())),
        };
        let (snapshot, rest) = postcard::take_from_bytes::<Snapshot>(body)
            .map_err(|error| unreadable(format!("TFTP state does not decode: {error}")))?;
        if version == SNAPSHOT_VERSION && !rest.is_empty() {
            return Err(unreadable(format!("{} bytes follow the TFTP state", rest.len())));
        }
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
            let fixed = &record.fixed;
            state.hold(
                0,
                fixed.content,
                size_of(&fixed.content)?,
                Holder::Session(fixed.mode),
            );
            state.admit(record);
        }
        state.content_changed = snapshot.content_changed;
        state.files_changed = state.files_changed.max(snapshot.content_changed);
        if version == SNAPSHOT_VERSION_SOURCED {
            state.origins = Origins::restore(rest)?;
        } else if version >= SNAPSHOT_VERSION_EXTENDED {
            let ((origins, records, trash), rest) = postcard::take_from_bytes(rest)
                .map_err(|error| unreadable(format!("the sources or the trash do not decode: {error}")))?;
            (state.is_extended, state.origins, state.source_records) = (true, Origins(origins), records);
            state.restore_trash(trash);
            if version >= SNAPSHOT_VERSION_INVENTORY {
                state.inventory = inventory(version, rest)
                    .map_err(|error| unreadable(format!("the boot inventory does not decode: {error}")))?;
            }
        }
        Ok(state)
    }
}

fn prepend(snapshot: &mut Vec<u8>, version: u8, section: &impl Serialize) {
    let head = postcard::to_extend(section, vec![version]);
    snapshot.splice(
        ..0,
        head.expect("serializing into a Vec cannot fail when all lengths are known"),
    );
}

/// Splits off what [`prepend`] has added with this version, if it has.
fn section<'a, T: Default + Deserialize<'a>>(
    bytes: &'a [u8],
    version: u8,
) -> Result<(T, &'a [u8]), RestoreError> {
    match bytes.strip_prefix(&[version]) {
        None => Ok((T::default(), bytes)),
        Some(body) => postcard::take_from_bytes(body).map_err(|error| RestoreError {
            reason: format!("the part of the TFTP state with version {version} does not decode: {error}"),
        }),
    }
}

fn inventory(version: u8, bytes: &[u8]) -> postcard::Result<Inventory> {
    let (inventory, rest) = postcard::take_from_bytes::<Inventory>(bytes)?;
    Ok(match version {
        SNAPSHOT_VERSION_DECLARED => inventory.indexed().with_declarations(postcard::from_bytes(rest)?),
        SNAPSHOT_VERSION_SAFEGUARDS => {
            let (declarations, safeguards) = postcard::from_bytes(rest)?;
            inventory
                .indexed()
                .with_declarations(declarations)
                .with_safeguards(safeguards)
        }
        _ => inventory.indexed(),
    })
}
