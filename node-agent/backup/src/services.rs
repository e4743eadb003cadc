//! Everything in this crate that decodes a service's state, and so depends on that service's cargo feature.

use std::collections::BTreeMap;

use operator_api::ServiceKind;
use replication::{Backup, State};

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

fn decode<S: State>(backup: &Backup) -> anyhow::Result<S> {
    Ok(S::read(&mut *backup.state.open())?)
}

/// The content that the files of a TFTP backup refer to.
#[cfg(feature = "tftp")]
pub(super) fn tftp_contents(backup: &Backup) -> anyhow::Result<BTreeMap<ContentDigest, Content>> {
    let state: tftp::state::TftpState = decode(backup)?;
    let all = state.files().map(|(path, version)| {
        let content = Content {
            bytes: version.size,
            path: path.to_string(),
        };
        (ContentDigest(version.content.0), content)
    });
    Ok(all.collect())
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
