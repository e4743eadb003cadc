//! Converts an etcd snapshot into a backup of a key-value group.

use std::fs::File;
use std::path::Path;

use anyhow::Context as _;
use backup::{ETCD_MEMBER, ImportedUsers};
use etcd_api::snapshot::{Error, KeyValue, Snapshot, Users};
use kv_core::auth::{Access, Auth, PasswordHash, Permission, User};
use kv_core::etcd::{End, Pair, Record, Span};
use kv_core::{Blob, Key, KvState, Value};
use operator_api::config::{KV_STORAGE_BYTES_MAX, StoreAccess};
use replication::{Backup, BackupHeader, ConfigVersion, Spill, State as _, StateBytes};
use uuid::Uuid;

/// Reads a file from `etcdctl snapshot save`, or the database of a stopped etcd member. The backup's index is etcd's
/// revision.
pub(crate) fn read(file: &Path, now_ms: u64, users: ImportedUsers) -> anyhow::Result<Backup> {
    let snapshot = match Snapshot::read(File::open(file)?) {
        Err(Error::NotBolt) => anyhow::bail!(
            "the file is neither a backup that `quorate-agent backup` wrote, nor a snapshot of etcd, as \
             `etcdctl snapshot save` writes it"
        ),
        snapshot => snapshot?,
    };
    let (auth, label) = match users {
        ImportedUsers::Keep => (auth(&snapshot.users)?, snapshot.label),
        ImportedUsers::Drop => (Auth::default(), None),
    };
    let has_users = auth.is_enabled;
    let leases = snapshot.leases.iter().map(|lease| {
        let ttl_ms = u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX);
        (lease.id.cast_unsigned(), ttl_ms)
    });
    let (mut problem, mut bytes, mut spill) = (None, 0, Spill::beside(file));
    let pairs = snapshot.keys.map_while(|key| {
        let read = key.map_err(anyhow::Error::from).and_then(|key| {
            bytes += (key.key.len() + key.value.len()) as u64;
            anyhow::ensure!(
                bytes <= BYTES_MAX,
                "the etcd snapshot has more than {BYTES_MAX} bytes of keys and values, which exceeds the \
                 largest quota of a store"
            );
            Ok(spill.take(|| pair(&key)))
        });
        read.map_err(|error| problem = Some(error)).ok()
    });
    let state = KvState::import(snapshot.revision, now_ms, leases, pairs)?.with_auth(auth);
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
    let mut state = StateBytes::of(&state.freeze(), &spill)?;
    let label = label.map(|label| serde_json::from_slice(&label));
    let label = label
        .transpose()
        .context("reading what has protected the snapshot's keys")?;
    // Without users, neither default is right: one would lock all clients out, and the other would admit strangers.
    let unstated = || keys::Label {
        required: [StoreAccess::OPTION.to_owned()].into(),
        ..keys::Label::default()
    };
    if let Some(label) = label.or_else(|| (!has_users).then(unstated)) {
        state = state.with_config_version(ConfigVersion {
            version: 1,
            unix_ms: now_ms,
            bytes: keys::with_label(&[], &label).into(),
        });
    }
    Ok(Backup { header, state })
}

/// Converts etcd's users and roles.
fn auth(stored: &Users) -> anyhow::Result<Auth> {
    let text = |name: &[u8]| {
        str::from_utf8(name).map(Into::into).with_context(|| {
            format!(
                "the user or role `{}` has a name that is not UTF-8",
                name.escape_ascii()
            )
        })
    };
    let mut auth = Auth::default();
    (auth.is_enabled, auth.revision) = (stored.is_enabled, stored.revision.saturating_sub(1));
    for stored in &stored.users {
        let has_password = !stored.options.is_some_and(|options| options.no_password);
        let user = User {
            password: has_password.then(|| PasswordHash(Value::from(&stored.password[..]))),
            roles: stored.roles.iter().map(|role| role.as_str().into()).collect(),
            ..User::default()
        };
        auth.users.insert(text(&stored.name)?, user);
    }
    for role in &stored.roles {
        auth.roles.insert(
            text(&role.name)?,
            role.permissions.iter().filter_map(permission).collect(),
        );
    }
    Ok(auth)
}

/// `None` for a kind that etcd does not know, and ignores.
fn permission(stored: &etcd_api::snapshot::Permission) -> Option<Permission> {
    let access = *[Access::Read, Access::Write, Access::ReadWrite].get(usize::try_from(stored.kind).ok()?)?;
    let end = match &stored.range_end[..] {
        [] => End::Here,
        [0] => End::Nowhere,
        end => End::Before(end.into()),
    };
    let key = Key::from(&stored.key[..]);
    Some(Permission {
        span: Span { key, end },
        access,
    })
}

fn pair(key: &KeyValue) -> Pair {
    let record = Record {
        value: Blob::from(&key.value[..]),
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

/// Limit for the imported keys and values, in bytes: the largest quota of a store.
const BYTES_MAX: u64 = KV_STORAGE_BYTES_MAX.0;
