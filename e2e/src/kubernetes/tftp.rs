//! A TftpCluster resource under test.

use std::ffi::OsStr;
use std::io::Write;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tempfile::NamedTempFile;

use super::cluster::run;
use super::{DEADLINE, Namespace, PodDownload, Resource};
use crate::Site as _;
use crate::client::Download;
use crate::clock::eventually;

/// A TftpCluster in a namespace.
#[derive(Debug)]
pub struct TftpCluster<'a>(Resource<'a>);

impl<'a> Deref for TftpCluster<'a> {
    type Target = Resource<'a>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// A running download.
pub trait RunningDownload {
    /// How many bytes have arrived.
    fn arrived(&self) -> anyhow::Result<u64>;

    /// Waits for the client to exit successfully, and compares the file with `expected`.
    fn ends_identical(&mut self, expected: &[u8], within: Duration) -> anyhow::Result<()>;
}

impl RunningDownload for PodDownload<'_> {
    fn arrived(&self) -> anyhow::Result<u64> {
        PodDownload::arrived(self)
    }

    fn ends_identical(&mut self, expected: &[u8], within: Duration) -> anyhow::Result<()> {
        PodDownload::ends_identical(self, expected, within)
    }
}

impl RunningDownload for Download {
    fn arrived(&self) -> anyhow::Result<u64> {
        Ok(Self::arrived(self))
    }

    fn ends_identical(&mut self, expected: &[u8], within: Duration) -> anyhow::Result<()> {
        Self::ends_identical(self, expected, within)
    }
}

impl<'a> TftpCluster<'a> {
    /// Applies a manifest that holds one named `name`, and waits until it is ready.
    pub fn apply(space: &'a Namespace<'a>, name: &str, manifest: &str) -> anyhow::Result<Self> {
        Resource::apply(space, "tftpcluster", name, manifest).map(Self)
    }

    /// Stores a file in the group with `quorate-agent files put`.
    pub fn put(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let mut file = NamedTempFile::new().context("creating a file")?;
        file.write_all(bytes).context("writing a file")?;
        self.store(&["put".as_ref(), file.path().as_os_str(), name.as_ref()])
    }

    /// Stores every file below a directory with `quorate-agent files import`.
    pub fn import(&self, directory: &Path) -> anyhow::Result<()> {
        self.store(&["import".as_ref(), directory.as_os_str()])
    }

    fn store(&self, what: &[&OsStr]) -> anyhow::Result<()> {
        // On a busy machine the leader may change several times, so each attempt looks it up again.
        eventually("files are stored", DEADLINE, || {
            let mut command = self.admin_command(&["files"])?;
            command.args(what).args(["--wait", "5"]);
            run(command, None).map(drop)
        })
    }

    /// Injects a leader fault in the middle of all these downloads, waits for a new leader, and compares the files with
    /// `content`.
    pub fn downloads_across<T>(
        &self,
        mut downloads: Vec<Box<dyn RunningDownload + '_>>,
        content: &[u8],
        fault: impl FnOnce(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let leader = self.leader()?;
        let uid = self.uid(&leader)?;
        eventually("the downloads are under way", DEADLINE, || {
            for download in &downloads {
                if download.arrived()? == 0 {
                    bail!("nothing has arrived");
                }
            }
            Ok(())
        })?;
        let done = fault(&leader)?;
        for download in &downloads {
            let arrived = download.arrived()?;
            ensure!(
                arrived < content.len() as u64,
                "the download ended before its leader: {arrived} bytes"
            );
        }
        self.await_leader_after(&uid)?;
        for download in &mut downloads {
            download.ends_identical(content, DEADLINE)?;
        }
        Ok(done)
    }
}
