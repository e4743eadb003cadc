//! `kubectl quorate backup`: downloads a group's state from one of its members into a file. Does I/O.

use std::path::Path;

use admin_client::AdminClient;
use anyhow::{Context, anyhow, bail, ensure};
use base::atomic::{self, FileMode, Fsync};
use bytes::Bytes;
use kube::Client;
use operator_api::membership::recovery::Quorum;
use serde::Deserialize;

use crate::port_forward::{self, Member};
use crate::view::Group;
use crate::{commands, gather::Selection};

/// Downloads a backup of the selected group into a file. The backup includes every write acknowledged so far. If the
/// group has no leader, it includes everything that the most up-to-date surviving member has applied. The file appears
/// only when it is complete and verified.
pub(crate) async fn backup(client: &Client, selection: &Selection, file: &Path) -> anyhow::Result<String> {
    let (kind, resource) = commands::one_resource(client, selection).await?;
    let group = commands::settled(client, kind, &resource).await;
    let (at_least, backup_sources, caveat) = match group.quorum() {
        Quorum::Missing(outage) => {
            let newest = outage.survivors.iter().max_by_key(|status| status.applied_index);
            let newest = newest.context("no member holds data")?;
            let caveat = "The group has no leader: the backup may lack its last writes.\n";
            (newest.applied_index, vec![newest.name.clone()], caveat)
        }
        _ => (
            commands::leader(&group)?.status.commit_index,
            backup_sources(&group),
            "",
        ),
    };
    ensure!(
        !kind.service.has_files(),
        "{} has files besides its state, which one backup file does not hold: let the operator take its backups (`backup` \
         in its spec, or a QuorateBackup)",
        group.title()
    );
    let token = port_forward::token(client, &group.namespace, &group.name).await?;
    let mut problem = anyhow!("cannot take a backup: no member is reachable");
    for name in backup_sources {
        let member = Member {
            client,
            namespace: &group.namespace,
            name: &name,
        };
        let backup = download(&member.admin_for_bulk(&token), at_least).await;
        match backup.and_then(|bytes| write(file, &bytes)) {
            Ok(bytes) => {
                return Ok(format!(
                    "backed up {} from {name}, at log index {at_least} or later, to {} ({bytes} bytes)\n{caveat}",
                    group.title(),
                    file.display()
                ));
            }
            Err(error) => problem = error.context(format!("requesting a backup from {name}")),
        }
    }
    Err(problem)
}

async fn download(member: &AdminClient, at_least: u64) -> anyhow::Result<Bytes> {
    let body = member.backup(at_least).await?.bytes(BACKUP_BYTES_MAX).await;
    body.map_err(|error| anyhow!(error).context("downloading the backup from the member"))
}

/// The members to request a backup from, in order. Followers come first, because serializing the state briefly stalls a
/// member.
fn backup_sources(group: &Group) -> Vec<String> {
    let leader = group.leader().map(|leader| leader.status.name.clone());
    let others = group.answered().map(|status| status.name.clone());
    let mut names: Vec<_> = others.filter(|name| Some(name) != leader.as_ref()).collect();
    names.extend(leader);
    names
}

/// Verifies a backup and writes it to `file` atomically. Returns its size.
fn write(file: &Path, bytes: &Bytes) -> anyhow::Result<usize> {
    check(bytes)?;
    let temporary = file.with_added_extension("partial");
    // Only the owner may read the file, because a backup contains secrets.
    atomic::write(file, temporary, bytes, FileMode::OwnerOnly, Fsync::IfSupported)
        .with_context(|| format!("writing {}", file.display()))?;
    Ok(bytes.len())
}

/// The fields of a backup's header that the plugin needs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Header {
    /// The service that was backed up.
    pub service: String,
    /// The member that wrote the backup.
    pub member: String,
    /// Last log index included in the backup.
    pub index: u64,
}

/// Verifies a backup's checksum and reads its header. The layout is an 8-byte magic, a little-endian CRC-32C of
/// everything after it, the header's length, and the JSON header. Members validate the rest.
pub(crate) fn check(bytes: &[u8]) -> anyhow::Result<Header> {
    let Some((mark, rest)) = bytes.split_first_chunk::<8>() else {
        bail!("the file is too short to be a backup");
    };
    ensure!(mark == b"QRBACK01", "the file is not a backup in a known format");
    let Some((crc, covered)) = rest.split_first_chunk::<4>() else {
        bail!("the file is too short to be a backup");
    };
    ensure!(
        u32::from_le_bytes(*crc) == crc32c::crc32c(covered),
        "the backup is damaged (checksum mismatch): take a new one"
    );
    let (length, rest) = covered
        .split_first_chunk::<4>()
        .context("the file is too short to be a backup")?;
    let header = usize::try_from(u32::from_le_bytes(*length))
        .ok()
        .and_then(|length| rest.get(..length))
        .context("the backup's header has an invalid length")?;
    serde_json::from_slice(header).context("reading its header")
}

/// Reads the header of a file to restore from, which is either a Quorate backup or an etcd snapshot. An etcd snapshot
/// is not validated here; the members do that.
pub(crate) fn restorable_header(bytes: &[u8]) -> anyhow::Result<Header> {
    match bytes.get(ETCD_MAGIC_OFFSET..ETCD_MAGIC_OFFSET + ETCD_MAGIC.len()) {
        Some(mark) if mark == ETCD_MAGIC => Ok(Header {
            service: "kv".to_owned(),
            member: "an etcd".to_owned(),
            index: 0,
        }),
        _ => check(bytes),
    }
}

/// Maximum size of a backup, which the plugin holds in memory.
const BACKUP_BYTES_MAX: usize = 2 << 30;

/// An etcd snapshot is a bbolt database, whose first page has this magic number after the page header
/// (`bbolt/internal/common`).
const ETCD_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
const ETCD_MAGIC_OFFSET: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::group;

    #[test]
    fn only_a_whole_backup_is_written() {
        let header = br#"{"format":1,"service":"kv","groupId":"g","member":"kv-0","index":9,"unixMs":5}"#;
        let length = u32::try_from(header.len()).unwrap().to_le_bytes();
        let covered = [&length[..], header, b"state"].concat();
        let mut bytes = b"QRBACK01".to_vec();
        bytes.extend(crc32c::crc32c(&covered).to_le_bytes());
        bytes.extend(covered);
        let read = check(&bytes).unwrap();
        assert_eq!(
            (read.service.as_str(), read.member.as_str(), read.index),
            ("kv", "kv-0", 9)
        );
        for (cut, why) in [(7, "too short"), (10, "too short"), (bytes.len() - 1, "damaged")] {
            let error = check(&bytes[..cut]).unwrap_err().to_string();
            assert!(error.contains(why), "{cut}: {error}");
        }
        bytes[0] = b'q';
        assert!(check(&bytes).unwrap_err().to_string().contains("not a backup"));
        assert!(restorable_header(&bytes).is_err());
        bytes[16..20].copy_from_slice(b"\xed\xda\x0c\xed");
        assert_eq!(restorable_header(&bytes).unwrap().service, "kv");
    }

    #[test]
    fn the_leader_is_asked_last() {
        assert_eq!(backup_sources(&group()), ["boot-0", "boot-2", "boot-1"]);
    }
}
