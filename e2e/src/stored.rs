//! Data written by earlier releases, kept as archives in `e2e/stored`. Every later release must read all of it.
//!
//! Each service has one function that stores data of every kind ([`store_kv`] ...) and one that checks for it. The
//! `stored` binary runs the former against a release's agent and archives the directory. The `stored_data` test runs
//! the latter against the current agent.

mod adc;
mod etcd;
mod kv;
mod machine;
mod tftp;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use operator_api::config::ServiceKind;
use serde_json::json;

use crate::program::{source_root, stock};
use crate::{Group, GroupOptions, curl};

pub use adc::{check_adc, store_adc};
pub use etcd::{check_etcd, store_etcd, use_lease};
pub use kv::{check_kv, check_restored_kv, queue_offline_write, store_kv, store_kv_owned};
pub use machine::{Origin, check_machine, check_protections, store_machine};
pub use tftp::{check_tftp, leave_large_download, store_tftp};

/// The first port of the archived groups. It is fixed, since a group stores its members' addresses, and lies below the
/// range that other tests use.
const FIRST_PORT: u16 = 19_400;

/// The releases whose data is kept, by the commit that wrote it.
pub const RELEASES: [&str; 7] = [
    "4bd572f", "4d3834e", "69880b9", "74e3b7c", "693aa96", "cdc92fe8", "6086a0ca",
];

/// The key of the encrypted archives. It protects nothing.
pub const ARCHIVE_KEY: &str = "the-key-of-the-archives-in-e2e-stored";

/// Whether a release had etcd's API and archives, which the first one lacked.
#[must_use]
pub fn has_etcd_and_archives(release: &str) -> bool {
    release != RELEASES[0]
}

/// The releases that also have configuration files, and the data of [`store_machine`].
#[must_use]
pub fn releases_with_machines() -> &'static [&'static str] {
    &RELEASES[4..]
}

/// The releases that also have the store of [`check_protections`].
#[must_use]
pub fn releases_with_protections() -> &'static [&'static str] {
    &RELEASES[6..]
}

/// The origins of a service's data on the machine of a release.
#[must_use]
pub fn origins(release: &str, service: ServiceKind) -> Vec<Origin> {
    let mut origins = vec![Origin::Log, Origin::Snapshot, Origin::Archive];
    origins.extend((service != ServiceKind::Tftp).then_some(Origin::Backup));
    if RELEASES[5..].contains(&release) {
        origins.extend([Origin::Middle, Origin::Latest]);
    }
    origins
}

/// The folder with everything that is kept of a release.
#[must_use]
pub fn folder(release: &str) -> PathBuf {
    source_root().join("e2e/stored").join(release)
}

/// A group at the ports that archived groups have; not started yet.
pub fn prepare(service: ServiceKind) -> anyhow::Result<Group> {
    Group::prepare(GroupOptions {
        service,
        adc_options: (service == ServiceKind::Adc).then(|| json!({ "name": "Old hub" })),
        tftp_uploads: Some("uploads/"),
        first_port: Some(FIRST_PORT),
        ..GroupOptions::default()
    })
}

/// Path of one archive of a release. `name` says what it holds, for example `kv` or `backups`.
#[must_use]
pub fn archive(release: &str, name: &str) -> PathBuf {
    folder(release).join(format!("{name}.tar.xz"))
}

/// Packs a directory, without the members' text logs.
pub fn pack(dir: &Path, archive: &Path) -> anyhow::Result<()> {
    // A member's text log is `NAME/log`; its Raft log is `NAME/data/log`.
    let rules = [
        "--anchored",
        "--no-wildcards-match-slash",
        "--exclude=./*/log",
        "--exclude=./*/log.1",
    ];
    tar(&rules, "--create", archive, dir)
}

/// Unpacks an archive into a directory, creating it.
pub fn unpack(archive: &Path, dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
    tar(&[], "--extract", archive, dir)
}

/// Packs the disk that [`store_machine`] left.
pub fn pack_machine(disk: &Path, archive: &Path) -> anyhow::Result<()> {
    tar(&[], "--create", archive, disk)
}

fn tar(options: &[&str], action: &str, archive: &Path, dir: &Path) -> anyhow::Result<()> {
    let mut command = Command::new(stock("tar", "tar")?);
    command.args(options).args([action, "--xz", "--sparse", "--file"]);
    let status = command.arg(archive).arg("--directory").arg(dir).arg(".").status();
    let status = status.context("running tar")?;
    ensure!(status.success(), "tar {action} {}: {status}", archive.display());
    Ok(())
}

/// Requests a URL with curl, and returns the body regardless of the status.
pub fn curl_url(url: &str, options: &[&str]) -> anyhow::Result<String> {
    curl(url).args(options).text()
}
