//! Tracks the address from which each upload came, so that only this client reads it. Pure.
//!
//! A version keeps its sender in the trash, and when it comes back from there.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{FileVersion, TftpState};
use crate::path::FilePath;

/// Since log format 16. Earlier uploads have no entry.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Senders {
    pub(super) of_files: BTreeMap<FilePath, IpAddr>,
    /// By the ID in the trash.
    pub(super) of_trash: BTreeMap<u64, IpAddr>,
}

impl Senders {
    pub(super) fn is_empty(&self) -> bool {
        self.of_files.is_empty() && self.of_trash.is_empty()
    }

    pub(super) fn set(&mut self, path: &FilePath, sender: Option<IpAddr>) {
        match sender {
            Some(sender) => self.of_files.insert(path.clone(), sender),
            None => self.of_files.remove(path),
        };
    }
}

impl TftpState {
    /// The files that have a sender.
    pub fn uploads(&self) -> impl Iterator<Item = (&FilePath, &FileVersion)> {
        self.senders
            .of_files
            .keys()
            .filter_map(|path| self.files.get_key_value(path))
    }

    /// The address of the client that has uploaded this file; `None` if it came in another way, or does not exist.
    #[must_use]
    pub fn sender(&self, path: &FilePath) -> Option<IpAddr> {
        self.senders.of_files.get(path).copied()
    }
}
