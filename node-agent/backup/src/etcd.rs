//! Converts an etcd snapshot into a backup of a key-value group.

use std::fs::File;
use std::path::Path;

use etcd_snapshot::{Error, KeyValue, Snapshot};
use kv::state::etcd::{Pair, Record};
use kv::state::{Key, KvState, Value};
use operator_api::config::KV_STORAGE_BYTES_MAX;
use replication::{Backup, BackupHeader, State as _};
use uuid::Uuid;

use super::ETCD_MEMBER;
use super::restore::EtcdUsers;

/// Reads a file from `etcdctl snapshot save`, or the database of a stopped etcd member. The backup's index is etcd's
/// revision.
pub(super) fn read(file: &Path, now_ms: u64, users: EtcdUsers) -> anyhow::Result<Backup> {
    let snapshot = match Snapshot::read(File::open(file)?) {
        Err(Error::NotBolt) => anyhow::bail!(
            "the file is neither a backup that `quorate-agent backup` wrote, nor a snapshot of etcd, as \
             `etcdctl snapshot save` writes it"
        ),
        snapshot => snapshot?,
    };
    if snapshot.auth_enabled {
        anyhow::ensure!(
            users == EtcdUsers::Drop,
            "the file is a snapshot of an etcd with authentication enabled. Its users and roles cannot be \
             imported, so every client could read and write every key. Give the new store tokens \
             (docs/guides/kv-authentication.md), or accept an open store with \
             `quorate-agent restore FILE --drop-users`"
        );
        tracing::warn!("etcd's users and roles are not imported: its clients need this store's tokens");
    }
    let leases = snapshot.leases.iter().map(|lease| {
        let ttl_ms = u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX);
        (lease.id.cast_unsigned(), ttl_ms)
    });
    let (mut problem, mut bytes) = (None, 0);
    let pairs = snapshot.keys.map_while(|key| {
        let read = key.map_err(anyhow::Error::from).and_then(|key| {
            bytes += (key.key.len() + key.value.len()) as u64;
            anyhow::ensure!(
                bytes <= BYTES_MAX,
                "the etcd snapshot has more than {BYTES_MAX} bytes of keys and values, which exceeds the \
                 largest quota of a store"
            );
            Ok(pair(&key))
        });
        read.map_err(|error| problem = Some(error)).ok()
    });
    let state = KvState::import(snapshot.revision, now_ms, leases, pairs)?;
    if let Some(problem) = problem {
        return Err(problem);
    }
    let header = BackupHeader {
        format: BackupHeader::FORMAT,
        service: KvState::SERVICE.to_owned(),
        group_id: Uuid::nil(),
        member: ETCD_MEMBER.to_owned(),
        index: snapshot.revision,
        unix_ms: now_ms,
        secret: None,
    };
    let state = state.snapshot().into();
    Ok(Backup { header, state })
}

fn pair(key: &KeyValue) -> Pair {
    let record = Record {
        value: Value::from(&key.value[..]),
        created: key.create_revision,
        modified: key.mod_revision,
        version: key.version,
        lease: key.lease.unwrap_or_default().cast_unsigned(),
    };
    Pair {
        key: Key::from(&key.key[..]),
        record,
    }
}

/// Limit for the imported keys and values, in bytes: the largest quota of a store, which is also etcd's.
const BYTES_MAX: u64 = KV_STORAGE_BYTES_MAX.0;
