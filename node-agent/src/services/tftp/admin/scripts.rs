//! Shows boot records as the files that they were in 693aa96, for the programs that were written against it.

use admin_server::files::FileError;
use operator_api::admin::FileInfo;
use tftp::boot::inventory::{Action, Change, DeviceName, Edit, Terms};
use tftp::boot::{DEVICES, migrate};
use tftp::state::{ContentHash, TftpState};

use super::{Adapter, PAGE_FILES_MAX};

/// The record at `path` as a file, with its content.
pub(super) fn file(state: &TftpState, path: &str) -> Option<(FileInfo, String)> {
    let (script, version) = migrate::script_at(state, path)?;
    let info = FileInfo {
        path: path.to_owned(),
        size: script.len() as u64,
        sha256: ContentHash::of(script.as_bytes()).to_string(),
        version,
        source: None,
    };
    Some((info, script))
}

/// Adds the assignments that were stored as files to the `page` of a listing that starts `after` a path.
pub(super) fn listed(state: &TftpState, after: &str, mut page: Vec<FileInfo>) -> Vec<FileInfo> {
    let is_before = page
        .get(PAGE_FILES_MAX - 1)
        .is_some_and(|last| last.path.as_str() < DEVICES);
    if is_before || after > DEVICES && !after.starts_with(DEVICES) {
        return page;
    }
    let paths = std::collections::BTreeSet::from_iter(
        migrate::stored_as_scripts(state).filter(|path| path.as_str() > after),
    );
    page.extend(
        paths
            .iter()
            .filter_map(|path| Some(file(state, path)?.0))
            .take(PAGE_FILES_MAX),
    );
    page.sort_by(|one, other| one.path.cmp(&other.path));
    page.dedup_by(|one, other| one.path == other.path);
    page.truncate(PAGE_FILES_MAX);
    page
}

impl Adapter {
    /// Removes the assignment whose script had this path.
    pub(super) async fn remove_script(&self, path: &str) -> Result<(), FileError> {
        let device =
            migrate::device_at(path).filter(|_| self.replica.local(|state| file(state, path)).is_some());
        let device = device.ok_or_else(|| FileError::NotFound(path.to_owned()))?;
        let edit = Edit::of(DeviceName::Identifier(device), Action::Unassign);
        self.change(Change::edits(
            vec![(edit, Terms::default())],
            rand::random(),
            false,
        ))
        .await
        .map(drop)
    }
}
