//! Decodes the state of each service, and so depends on that service's cargo feature.

use std::collections::BTreeMap;

use operator_api::ServiceKind;
use replication::{Backup, Credentials, Replay, State};
use sha2::{Digest, Sha256};

use super::contents::{Content, ContentDigest};
#[cfg(feature = "kv")]
pub(super) use kv::etcd_import::read as read_etcd_snapshot;

/// Decodes the state as a member would. A valid checksum does not prove that this version can read it.
pub fn verify_state(service: ServiceKind, backup: &Backup) -> anyhow::Result<()> {
    match service {
        #[cfg(feature = "tftp")]
        ServiceKind::Tftp => decode::<tftp_core::state::TftpState>(backup).map(drop),
        #[cfg(feature = "kv")]
        ServiceKind::Kv => decode::<kv_core::KvState>(backup).map(drop),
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
    let state = decode::<adc_core::state::AdcState>(backup)?.snapshot();
    let hub = adc::server::BackupKey::new(Some(adc_core::vault::Vault::new(&[0; 32]).into()));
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
    let state = decode::<kv_core::KvState>(backup)?;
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

/// Whether this is a store that admits only etcd's users and the holders of tokens.
#[cfg_attr(
    not(feature = "kv"),
    expect(unused_variables, reason = "only a store has them")
)]
pub(super) fn users_close_store(replay: &Replay) -> bool {
    #[cfg(feature = "kv")]
    if let Some(store) = replay.state::<kv_core::KvState>() {
        return store.auth().is_enabled;
    }
    false
}

/// Decodes a backup, so that log entries can be applied to it.
pub(super) fn replay_of(backup: &Backup) -> anyhow::Result<Replay> {
    Ok(match super::service_of(&backup.header)? {
        #[cfg(feature = "tftp")]
        ServiceKind::Tftp => Replay::of::<tftp_core::state::TftpState>(backup)?,
        #[cfg(feature = "kv")]
        ServiceKind::Kv => Replay::of::<kv_core::KvState>(backup)?,
        #[cfg(feature = "adc")]
        ServiceKind::Adc => Replay::of::<adc_core::state::AdcState>(backup)?,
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
fn decrypted_hub(replay: &Replay) -> anyhow::Result<Option<adc_core::state::AdcState>> {
    let hub = replay
        .state()
        .map(|hub| adc::server::BackupKey::decrypted(hub, replay.header().secret.as_deref()));
    hub.transpose().map_err(anyhow::Error::msg)
}

fn decode<S: State>(backup: &Backup) -> anyhow::Result<S> {
    Ok(S::read(&mut *backup.state.open())?)
}

/// Removes a file from a boot server's state, if it has that file.
#[cfg_attr(
    not(feature = "tftp"),
    expect(unused_variables, reason = "only TFTP has files")
)]
pub(super) fn leave_out(replay: &mut Replay, path: &str) -> anyhow::Result<()> {
    #[cfg(feature = "tftp")]
    if let Some(state) = replay.state::<tftp_core::state::TftpState>() {
        let path = tftp_core::path::FilePath::try_new(path)?;
        if state.lookup(&path).is_some() {
            super::note(format_args!("warning: the file {path} is left out"));
            replay.amend(postcard::to_allocvec(&tftp_core::state::Command::Remove { path })?.into())?;
        }
        return Ok(());
    }
    anyhow::bail!("only a boot server has files to skip")
}

/// What protects a service's clients in its state, and so never goes back in time.
pub(super) enum Accounts {
    #[cfg(feature = "kv")]
    Store(std::sync::Arc<kv_core::auth::Auth>),
    /// With the keys of its passwords, separated by commas.
    #[cfg(feature = "adc")]
    Hub(adc_core::state::AccountsAndBans, Option<String>),
    /// The profiles that are known to install. A boot server's credentials are all in the configuration.
    #[cfg(feature = "tftp")]
    Installers(Vec<tftp_server::boot::ProfileName>),
    None,
}

impl Accounts {
    pub(super) fn of(replay: &Replay) -> Self {
        #[cfg(feature = "kv")]
        if let Some(store) = replay.state::<kv_core::KvState>() {
            return Self::Store(store.auth().clone());
        }
        #[cfg(feature = "adc")]
        if let Some(hub) = replay.state::<adc_core::state::AdcState>() {
            return Self::Hub(hub.accounts_and_bans(), replay.header().secret.clone());
        }
        #[cfg(feature = "tftp")]
        if let Some(server) = replay.state::<tftp_core::state::TftpState>() {
            return Self::Installers(server.inventory().installers().cloned().collect());
        }
        Self::None
    }

    /// Replaces the credentials of an earlier state by these. A store that required authentication keeps requiring it.
    pub(super) fn put_into(&self, earlier: &mut Replay) -> anyhow::Result<()> {
        match self {
            #[cfg(feature = "kv")]
            Self::Store(latest) => {
                let store: &mut kv_core::KvState = state_of(earlier)?;
                let mut auth = (**latest).clone();
                auth.is_enabled |= store.auth().is_enabled;
                anyhow::ensure!(
                    !auth.is_enabled || auth.is_root(kv_core::auth::ROOT),
                    "this moment requires authentication, and the latest users include no `root`"
                );
                if auth != **store.auth() {
                    *store = std::mem::take(store).with_auth(auth);
                }
            }
            #[cfg(feature = "adc")]
            Self::Hub(latest, secrets) => {
                state_of::<adc_core::state::AdcState>(earlier)?.set_accounts_and_bans(latest.clone());
                for secret in secrets.iter().flat_map(|secrets| secrets.split(',')) {
                    earlier.add_secret(secret);
                }
            }
            #[cfg(feature = "tftp")]
            Self::Installers(latest) => {
                use tftp_server::boot::inventory::Change;
                let known = state_of::<tftp_core::state::TftpState>(earlier)?.inventory();
                let missing = Vec::from_iter(latest.iter().filter(|name| !known.installs(name)).cloned());
                let adopt = missing.first().map(|_| Change::Adopt);
                for change in adopt
                    .into_iter()
                    .chain(missing.into_iter().map(Change::MarkInstaller))
                {
                    earlier.amend(
                        postcard::to_allocvec(&tftp_core::state::Command::Boot(Box::new(change)))?.into(),
                    )?;
                }
            }
            Self::None => {}
        }
        Ok(())
    }
}

fn state_of<S: State>(replay: &mut Replay) -> anyhow::Result<&mut S> {
    anyhow::Context::context(replay.state_mut(), "the moment belongs to another service")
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
fn contents_of(state: &tftp_core::state::TftpState) -> BTreeMap<ContentDigest, Content> {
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
