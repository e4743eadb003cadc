//! One configured file source.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use net::outbound::Proxies;
use tftp_core::path::FilePath;
use tftp_server::files::Writable;

use super::directory::Directory;
use super::file::SourceFile;
use super::held::Hashes;
use super::http::{Download, HttpFile};
use super::plan::SourceListing;

/// A location whose files are copied into the group.
pub struct Source {
    kind: Kind,
    /// The member that syncs the source; `None` for the leader.
    pub(super) member: Option<String>,
    pub(super) copies: Copies,
    pub(super) writable: Option<Writable>,
    /// Equal for sources with equal settings.
    pub(super) settings: String,
    /// The settings that decide which files the source gives, as far as they are the same on all members.
    pub(super) definition: String,
}

/// Whether a source with this `definition` has its files at `place`: a prefix or a path, without outer slashes.
#[must_use]
pub fn is_at(definition: &str, place: &str) -> bool {
    definition.trim_matches('/') == place || definition.split_once(' ').is_some_and(|(_, path)| path == place)
}

enum Kind {
    Directory(Box<Directory>),
    Http(Box<Download>),
}

/// How the members' views of a source can differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Copies {
    /// All members read the same files.
    Same,
    /// The kubelet updates each pod's copy of a ConfigMap within about a minute.
    Lagging,
    /// Each machine has a directory of its own. This member keeps its baseline in the given file.
    Independent(PathBuf),
}

impl Source {
    /// The files below `directory`, which all members share. A non-empty `prefix` and a slash are put before each name.
    #[must_use]
    pub fn directory(directory: &Path, prefix: &str) -> Self {
        Self {
            kind: Kind::Directory(Box::new(Directory::new(directory, prefix))),
            member: None,
            writable: None,
            // The kubelet switches this link to update a mounted ConfigMap.
            copies: if directory.join("..data").is_symlink() {
                Copies::Lagging
            } else {
                Copies::Same
            },
            settings: format!("{:?}", (directory, prefix)),
            definition: prefix.to_owned(),
        }
    }

    /// A single file that is downloaded over HTTP or HTTPS.
    ///
    /// # Errors
    /// When the URL, the path or the hash is invalid, or the CA certificates cannot be read.
    pub fn http(file: &HttpFile<'_>, proxies: Proxies) -> anyhow::Result<Self> {
        Download::new(file, proxies.clone())?.client()?;
        Self::http_unchecked(file, proxies)
    }

    /// Like [`Source::http`], but unreadable CA certificates fail only the downloads.
    ///
    /// # Errors
    /// When the URL, the path or the hash is invalid.
    pub fn http_unchecked(file: &HttpFile<'_>, proxies: Proxies) -> anyhow::Result<Self> {
        Ok(Self {
            kind: Kind::Http(Box::new(Download::new(file, proxies)?)),
            member: None,
            writable: None,
            copies: Copies::Same,
            definition: format!("{} {}", file.sha256, file.path),
            settings: format!(
                "{:?}",
                (file.url, file.sha256, file.path, file.bytes_max, file.ca_file)
            ),
        })
    }

    /// Declares that each machine has its own copy of the directory. A new leader then imports only the changes that
    /// were made on its own machine. It tells them apart by `baseline_file`, which it maintains.
    #[must_use]
    pub fn on_each_machine(self, baseline_file: PathBuf) -> Self {
        Self {
            copies: Copies::Independent(baseline_file),
            ..self
        }
    }

    /// Lets only the member with this name sync the source, whichever member leads.
    #[must_use]
    pub fn tied_to(self, member: &str) -> Self {
        Self {
            member: Some(member.to_owned()),
            copies: Copies::Same,
            settings: format!("{} on {member}", self.settings),
            ..self
        }
    }

    /// Has the uploads below the prefix written back to the directory.
    #[must_use]
    pub fn taking_uploads(self, writable: Writable) -> Self {
        Self {
            writable: Some(writable),
            settings: format!("{}, writable", self.settings),
            ..self
        }
    }

    /// Lists the files that the source currently has. `uploads` are those that were written back to it.
    pub(super) async fn scan(&mut self, uploads: Hashes) -> SourceListing {
        match &mut self.kind {
            Kind::Directory(directory) => directory.scan(uploads).await,
            Kind::Http(download) => SourceListing {
                location: Some("URL".to_owned()),
                ..download.listing()
            },
        }
    }

    /// Waits until the source should be scanned again.
    pub(super) async fn changed(&self) {
        match &self.kind {
            Kind::Directory(directory) => directory.changed().await,
            // An HTTP source never changes, because the configuration fixes its hash. Only the group's copy can change.
            Kind::Http(_) => std::future::pending().await,
        }
    }

    /// Reads those of the files that are small and on this machine.
    pub(super) async fn read_small(&self, paths: &[&FilePath]) -> Vec<Bytes> {
        match &self.kind {
            Kind::Directory(directory) => directory.read_small(paths).await,
            Kind::Http(_) => Vec::new(),
        }
    }

    /// Opens a file that the last scan found.
    pub(super) async fn open(&self, path: &FilePath) -> anyhow::Result<SourceFile> {
        match &self.kind {
            Kind::Directory(directory) => directory.open(path).await,
            Kind::Http(download) => download.open().await,
        }
    }
}
