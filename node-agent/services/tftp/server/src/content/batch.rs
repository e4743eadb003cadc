//! Writes many small blobs with two disk flushes, instead of two for each.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;

use bytes::Bytes;
use tftp_core::state::ContentHash;

use super::writer::sync_dir;
use super::{ContentError, ContentStore};

/// The types of ext4, XFS and Btrfs in statfs(2). On others, such as FUSE, `syncfs` may not reach the disk.
const LOCAL_FILE_SYSTEMS: [i128; 3] = [0xef53, 0x5846_5342, 0x9123_683e];

impl ContentStore {
    /// Stores each content under its hash, durably. Blocks.
    #[expect(
        clippy::disallowed_methods,
        reason = "the temporary files were never acknowledged"
    )]
    pub(crate) fn write_all(&self, contents: &BTreeMap<ContentHash, Bytes>) -> Result<(), ContentError> {
        let temps = Vec::from_iter(contents.keys().map(|_| self.temp_path()));
        self.write_through(&temps, contents)
            .inspect_err(|_| temps.iter().for_each(|temp| drop(fs::remove_file(temp))))
    }

    fn write_through(
        &self,
        temps: &[PathBuf],
        contents: &BTreeMap<ContentHash, Bytes>,
    ) -> Result<(), ContentError> {
        let root = &self.inner.dir;
        // `syncfs` reports the write errors since its descriptor was opened.
        let disk = File::open(root).map_err(|error| ContentError::io("open", root, error))?;
        let can_sync_all = fs::read_to_string("/proc/sys/kernel/osrelease")
            .is_ok_and(|release| syncfs_reports_errors(&release))
            && rustix::fs::fstatfs(&disk).is_ok_and(|kind| LOCAL_FILE_SYSTEMS.contains(&kind.f_type.into()));
        let sync = |paths: &[PathBuf]| match can_sync_all {
            true => rustix::fs::syncfs(&disk).map_err(|error| ContentError::io("sync", root, error.into())),
            false => paths.iter().try_for_each(|path| sync_dir(path)),
        };
        for (temp, bytes) in temps.iter().zip(contents.values()) {
            fs::write(temp, bytes).map_err(|error| ContentError::io("write", temp, error))?;
        }
        sync(temps)?;
        let mut dirs = BTreeSet::from([root.clone()]);
        for (temp, hash) in temps.iter().zip(contents.keys()) {
            let target = self.raw_path(hash);
            let shard = base::atomic::parent(&target);
            if dirs.insert(shard.to_owned()) {
                fs::create_dir_all(shard).map_err(|error| ContentError::io("create", shard, error))?;
            }
            fs::rename(temp, &target).map_err(|error| ContentError::io("rename into", &target, error))?;
        }
        sync(&Vec::from_iter(dirs))?;
        contents
            .iter()
            .for_each(|(hash, bytes)| self.mark_stored(*hash, bytes.len() as u64));
        Ok(())
    }
}

/// Whether this Linux release is 5.8 or later: see syncfs(2).
fn syncfs_reports_errors(release: &str) -> bool {
    release
        .split('.')
        .map_while(|number| number.parse::<u32>().ok())
        .ge([5, 8])
}

#[cfg(test)]
mod tests {
    #[test]
    fn old_or_unknown_kernel_gets_an_fsync_for_each_file() {
        let releases = ["", "4.19.0-27-amd64", "5.7.19", "5.8.0", "5.10.0-rpi", "6.1.0"];
        assert_eq!(
            releases.map(super::syncfs_reports_errors),
            [false, false, false, true, true, true]
        );
    }
}
