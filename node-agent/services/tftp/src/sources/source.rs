//! One configured file source.

use std::path::PathBuf;

use anyhow::Context as _;
use bytes::Bytes;
use net::outbound::Proxies;
use operator_api::MemberConfig;
use operator_api::config::{Deployment, FileSource};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;
use tftp_server::files::Writable;

use super::Chunks;
use super::directory::Directory;
use super::held::Hashes;
use super::http::Download;
use super::plan::SourceListing;

/// A location whose files are copied into the group.
pub(crate) struct Source {
    kind: Kind,
    /// The member that syncs the source; `None` for the leader.
    pub(super) member: Option<String>,
    pub(super) copies: Copies,
    pub(super) writable: Option<Writable>,
    pub(super) settings: FileSource,
    /// The settings that decide which files the source gives, as far as they are the same on all members.
    pub(super) definition: String,
}

/// Whether a source with this `definition` has its files at `place`: a prefix or a path, without outer slashes.
pub(crate) fn is_at(definition: &str, place: &str) -> bool {
    definition.trim_matches('/') == place || definition.split_once(' ').is_some_and(|(_, path)| path == place)
}

enum Kind {
    Directory(Box<Directory>),
    /// The one file, with the name and the hash that the configuration gives it.
    Http(Box<Download>, FilePath, ContentHash),
}

/// How the members' views of a source can differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Copies {
    /// All members read the same files.
    Same,
    /// The kubelet updates each pod's copy of a ConfigMap within about a minute.
    Lagging,
    /// Each machine has a directory of its own. A new leader then imports only the changes that were made on its machine.
    /// It tells them apart by its baseline, which it keeps in the given file.
    Independent(PathBuf),
}

impl Source {
    /// The source as this member sees it. Without `checks_ca`, unreadable CA certificates fail only the downloads.
    pub(crate) fn new(settings: &FileSource, config: &MemberConfig, checks_ca: bool) -> anyhow::Result<Self> {
        let source = |kind, definition| Self {
            kind,
            member: None,
            copies: Copies::Same,
            writable: None,
            settings: settings.clone(),
            definition,
        };
        match settings {
            FileSource::Directory {
                name,
                directory,
                prefix,
                member,
                writable,
            } => {
                let copies = match member {
                    Some(_) => Copies::Same,
                    // Pods mount the same volumes, and the members of `local` share one machine.
                    None if config.deployment() == Deployment::Machine => {
                        Copies::Independent(config.data_dir.join("sources").join(name))
                    }
                    // The kubelet switches this link to update a mounted ConfigMap.
                    None if directory.join("..data").is_symlink() => Copies::Lagging,
                    None => Copies::Same,
                };
                let writable = member.clone().filter(|_| *writable).map(|member| Writable {
                    prefix: prefix.clone(),
                    directory: (member == config.name).then(|| directory.clone()),
                    member,
                });
                let kind = Kind::Directory(Box::new(Directory::new(directory, prefix)));
                Ok(Self {
                    member: member.clone(),
                    copies,
                    writable,
                    ..source(kind, prefix.clone())
                })
            }
            FileSource::Http {
                url,
                sha256,
                path,
                bytes_max,
                ca_file,
                ..
            } => {
                let proxies = Proxies::from_environment(&member::config::file::environment);
                let download = Download::new(url, bytes_max.0, ca_file.clone(), proxies)?;
                let name = FilePath::try_new(path).with_context(|| format!("path `{path}`"))?;
                let content = sha256.to_ascii_lowercase().parse().context("sha256")?;
                if checks_ca {
                    download.client()?;
                }
                let kind = Kind::Http(Box::new(download), name, content);
                Ok(source(kind, format!("{sha256} {path}")))
            }
        }
    }

    /// Lists the files that the source currently has. `uploads` are those that were written back to it.
    pub(super) async fn scan(&mut self, uploads: Hashes) -> SourceListing {
        match &mut self.kind {
            Kind::Directory(directory) => directory.scan(uploads).await,
            Kind::Http(_, path, content) => SourceListing {
                files: [(path.clone(), Some(*content))].into(),
                location: Some("URL".to_owned()),
                ..SourceListing::default()
            },
        }
    }

    /// Waits until the source should be scanned again.
    pub(super) async fn changed(&self) {
        match &self.kind {
            Kind::Directory(directory) => directory.changed().await,
            // An HTTP source never changes, because the configuration fixes its hash. Only the group's copy can change.
            Kind::Http(..) => std::future::pending().await,
        }
    }

    /// Reads those of the files that are small and on this machine.
    pub(super) async fn read_small(&self, paths: &[&FilePath]) -> Vec<Bytes> {
        match &self.kind {
            Kind::Directory(directory) => directory.read_small(paths).await,
            Kind::Http(..) => Vec::new(),
        }
    }

    /// Opens a file that the last scan found. Returns its data, and its size if that is known.
    pub(super) async fn open(&self, path: &FilePath) -> anyhow::Result<(Chunks, Option<u64>)> {
        match &self.kind {
            Kind::Directory(directory) => directory.open(path).await,
            Kind::Http(download, ..) => Ok((download.open().await?, None)),
        }
    }
}
