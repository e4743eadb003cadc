//! Decodes the state of each service, and so depends on that service's cargo feature.

use std::collections::BTreeMap;

use operator_api::ServiceKind;
use replication::{Backup, Credentials, Replay, State};
use sha2::{Digest, Sha256};

use super::contents::{Content, ContentDigest};
#[cfg(feature = "kv")]
pub(super) use super::etcd::read as read_etcd_snapshot;

/// Decodes the state as a member would. A valid checksum does not prove that this version can read it.
pub fn verify_state(service: ServiceKind, backup: &Backup) -> anyhow::Result<()> {
    match service {
        #[cfg(feature = "tftp")]
        ServiceKind::Tftp => decode::<tftp::state::TftpState>(backup).map(drop),
        #[cfg(feature = "kv")]
        ServiceKind::Kv => decode::<kv::state::KvState>(backup).map(drop),
        #[cfg(feature = "adc")]
        ServiceKind::Adc => verify_hub(backup),
        #[cfg(not(all(feature = "tftp", feature = "kv", feature = "adc")))]
        other => anyhow::bail!(other.missing_feature()),
    }
}

/// Also decrypts the passwords, as a hub with a new key would.
#[cfg(feature = "adc")]
fn verify_hub(backup: &Backup) -> anyhow::Result<()> {
    use replication::BackupHook as _;
    let state = decode::<adc::state::AdcState>(backup)?.snapshot();
    let hub = adc::server::BackupKey::new(Some(adc::server::PasswordKey([0; 32])));
    hub.adopt(state.into(), backup.header.secret.as_deref())
        .map(drop)
        .map_err(anyhow::Error::msg)
}

/// Describes the users and roles of a key-value backup in one line; `None` if it has none.
#[cfg(feature = "kv")]
pub fn describe_users(service: ServiceKind, backup: &Backup) -> anyhow::Result<Option<String>> {
    if service != ServiceKind::Kv {
        return Ok(None);
    }
    let state = decode::<kv::state::KvState>(backup)?;
    let (users, roles) = (state.auth().users.len(), state.auth().roles.len());
    let enabled = if state.auth().is_enabled {
        "enabled"
    } else {
        "disabled"
    };
    Ok((users + roles > 0).then(|| format!("users: {users}, roles: {roles}, authentication: {enabled}")))
}

/// Only key-value backups have users.
#[cfg(not(feature = "kv"))]
pub fn describe_users(_: ServiceKind, _: &Backup) -> anyhow::Result<Option<String>> {
    Ok(None)
}

/// Decodes a backup, so that log entries can be applied to it.
pub(super) fn replay_of(backup: &Backup) -> anyhow::Result<Replay> {
    Ok(match super::service_of(&backup.header)? {
        #[cfg(feature = "tftp")]
        ServiceKind::Tftp => Replay::of::<tftp::state::TftpState>(backup)?,
        #[cfg(feature = "kv")]
        ServiceKind::Kv => Replay::of::<kv::state::KvState>(backup)?,
        #[cfg(feature = "adc")]
        ServiceKind::Adc => Replay::of::<adc::state::AdcState>(backup)?,
        #[cfg(not(all(feature = "tftp", feature = "kv", feature = "adc")))]
        other => anyhow::bail!(other.missing_feature()),
    })
}

/// The first 64 bits of a state's SHA-256, in hexadecimal. It does not depend on the key of a hub's passwords.
pub(super) fn state_hash(replay: &Replay) -> anyhow::Result<String> {
    struct Hasher(Sha256);
    impl std::io::Write for Hasher {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let (state, mut hasher) = (replay.freeze(), Hasher(Sha256::new()));
    #[cfg(feature = "adc")]
    let state = decrypted_hub(replay)?.map_or(state, |hub| hub.freeze());
    state(&mut hasher)?;
    Ok(hex::encode(&hasher.0.finalize()[..8]))
}

/// The passwords of a hub. One that cannot be decrypted is empty.
#[cfg_attr(
    not(feature = "adc"),
    expect(unused_variables, reason = "only a hub has them")
)]
pub(super) fn passwords(replay: &Replay) -> anyhow::Result<Credentials> {
    #[cfg(feature = "adc")]
    if let Some(hub) = decrypted_hub(replay)? {
        return Ok(hub
            .accounts()
            .map(|account| {
                (
                    format!("the password of {}", account.nick),
                    account.password.0.clone(),
                )
            })
            .collect());
    }
    Ok(Credentials::new())
}

pub(super) fn unreadable_passwords(replay: &Replay) -> anyhow::Result<usize> {
    Ok(passwords(replay)?
        .values()
        .filter(|password| password.is_empty())
        .count())
}

#[cfg(feature = "adc")]
fn decrypted_hub(replay: &Replay) -> anyhow::Result<Option<adc::state::AdcState>> {
    let hub = replay
        .state()
        .map(|hub| adc::server::BackupKey::decrypted(hub, replay.header().secret.as_deref()));
    hub.transpose().map_err(anyhow::Error::msg)
}

fn decode<S: State>(backup: &Backup) -> anyhow::Result<S> {
    Ok(S::read(&mut *backup.state.open())?)
}

/// The content that the files of a TFTP backup refer to.
#[cfg(feature = "tftp")]
pub(super) fn tftp_contents(backup: &Backup) -> anyhow::Result<BTreeMap<ContentDigest, Content>> {
    Ok(contents_of(&decode(backup)?))
}

/// The content that the files of a replayed state refer to.
#[cfg_attr(
    not(feature = "tftp"),
    expect(unused_variables, reason = "only TFTP has files")
)]
pub(super) fn replayed_contents(replay: &Replay) -> BTreeMap<ContentDigest, Content> {
    #[cfg(feature = "tftp")]
    if let Some(state) = replay.state() {
        return contents_of(state);
    }
    BTreeMap::new()
}

#[cfg(feature = "tftp")]
fn contents_of(state: &tftp::state::TftpState) -> BTreeMap<ContentDigest, Content> {
    let all = state.files().map(|(path, version)| {
        let content = Content {
            bytes: version.size,
            path: path.to_string(),
        };
        (ContentDigest(version.content.0), content)
    });
    all.collect()
}

#[cfg(not(feature = "tftp"))]
pub(super) fn tftp_contents(_: &Backup) -> anyhow::Result<BTreeMap<ContentDigest, Content>> {
    anyhow::bail!(ServiceKind::Tftp.missing_feature())
}

#[cfg(not(feature = "kv"))]
pub(super) fn read_etcd_snapshot(
    _: &std::path::Path,
    _: u64,
    _: super::restore::EtcdUsers,
) -> anyhow::Result<Backup> {
    anyhow::bail!(
        "the file was not written by `quorate-agent backup`, and cannot be read as an etcd snapshot: {}",
        ServiceKind::Kv.missing_feature()
    )
}
