//! Starts stores that serve etcd's API, and locates third-party tools that use it.

mod running;

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use clap::ValueEnum;

use crate::program::source_root;
pub use running::{QUOTA_BYTES, RunningStore};

/// A store that serves etcd's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Store {
    /// etcd itself, the reference for correct behaviour.
    Etcd,
    /// A Quorate key-value group.
    Quorate,
}

impl Store {
    /// The store under test: Quorate, or etcd itself if `QUORATE_JUDGED_STORE` is `etcd`.
    #[must_use]
    pub fn judged() -> Self {
        match std::env::var_os("QUORATE_JUDGED_STORE") {
            Some(name) if name == "etcd" => Self::Etcd,
            _ => Self::Quorate,
        }
    }

    /// The store's name on command lines and in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }

    /// Starts an empty store on loopback, and waits until it has a leader.
    pub fn start(self, members: u16) -> anyhow::Result<RunningStore> {
        match self {
            Self::Etcd => RunningStore::etcd(&programs()?.join("etcd"), members),
            Self::Quorate => RunningStore::quorate(members),
        }
    }
}

/// The folder of `etcd`, `etcdctl` and `etcdutl`, which `e2e/etcd.d/build` builds if they are missing.
pub fn programs() -> anyhow::Result<PathBuf> {
    // The script takes longer than many of the commands that need the folder.
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    if let Some(folder) = FOLDER.get() {
        return Ok(folder.clone());
    }
    let folder = build(&[])?;
    Ok(FOLDER.get_or_init(|| folder).clone())
}

/// Like [`programs`], but the folder also has `benchmark` and `apiserver-storage`, which take minutes more to build.
pub fn all_programs() -> anyhow::Result<PathBuf> {
    build(&["all"])
}

/// Prepares a command that has [`programs`] on its path. `etcdctl` talks to the members at these loopback ports, and
/// `$URL` lists them too.
pub fn client(ports: &[u16], program: &str, arguments: &[&str]) -> anyhow::Result<Command> {
    let urls = Vec::from_iter(ports.iter().map(|port| format!("http://127.0.0.1:{port}"))).join(",");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths([programs()?].into_iter().chain(std::env::split_paths(&path)))?;
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", path).env("no_proxy", "*");
    command.env("URL", &urls).env("ETCDCTL_ENDPOINTS", &urls);
    Ok(command)
}

fn build(arguments: &[&str]) -> anyhow::Result<PathBuf> {
    let output = Command::new(source_root().join("e2e/etcd.d/build"))
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .context("running e2e/etcd.d/build")?;
    ensure!(
        output.status.success(),
        "e2e/etcd.d/build ended with {}",
        output.status
    );
    let folder = String::from_utf8(output.stdout).context("reading the name of the folder")?;
    Ok(PathBuf::from(folder.trim_end()))
}
