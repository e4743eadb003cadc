//! Data goes back in time; credentials do not. No I/O.

use anyhow::ensure;
use keys::Label;
use replication::{Accounts, ConfigHistory, ConfigVersion, Credentials, Replay};
use uuid::Uuid;

use super::timeline::RecoveryTarget;

/// Who had access at the end of the archive.
pub(crate) struct LatestAccess {
    pub(crate) group: Uuid,
    /// When that was, in milliseconds since the Unix epoch.
    unix_ms: u64,
    accounts: Accounts,
    /// It has the tokens, and the users of `usersFile`.
    config: ConfigHistory,
    /// Only for naming the differences.
    credentials: Credentials,
}

impl LatestAccess {
    pub(crate) fn of(replay: &Replay, unix_ms: u64) -> anyhow::Result<Self> {
        Ok(Self {
            group: replay.header().group_id,
            unix_ms,
            accounts: replay.accounts(),
            config: replay.config().clone(),
            credentials: credentials(replay)?,
        })
    }
}

/// Gives an earlier state the latest accounts and configuration. Returns the lines that tell the administrator so.
pub(crate) fn carry_over(latest: &LatestAccess, restored: &mut Replay) -> anyhow::Result<Vec<String>> {
    let mut lines = vec![format!(
        "the credentials are the latest that the archive has, of {}",
        RecoveryTarget::Time(latest.unix_ms)
    )];
    restored
        .set_accounts(&latest.accounts)
        .map_err(anyhow::Error::msg)?;
    carry_config(&latest.config, restored)?;
    lines.extend(differences(latest, restored)?);
    Ok(lines)
}

/// Replaces the restored configuration by the latest one. Its label gains all that protected the restored data, which a member
/// keeps in force.
fn carry_config(latest: &ConfigHistory, restored: &mut Replay) -> anyhow::Result<()> {
    // Another timeline may have the same version with other former rules.
    let own_rules = label_of(restored.config()).unwrap_or_default().former_rules;
    // Going back must not need a secret that has been rotated away.
    restored.reencrypt(latest.versions());
    let (mut former, mut versions) = (
        label_of(restored.config()).unwrap_or_default(),
        latest.versions().to_vec(),
    );
    if restored.requires_login() {
        former.required.remove("service.tokensFile");
    }
    let is_closed = |version: &ConfigVersion| {
        keys::label_of(&version.bytes).is_some_and(|label| !label.required.is_empty())
    };
    ensure!(
        former.required.is_empty() || versions.iter().any(is_closed),
        "the group has been opened since, and no longer has the last configuration that closed it"
    );
    let Some(newest) = versions.last_mut() else {
        return Ok(());
    };
    let own = keys::label_of(&newest.bytes).unwrap_or_default();
    let mut label = own.clone();
    for set in former.all_rules().chain(own_rules) {
        if label.all_rules().all(|known| known != set) {
            label.former_rules.push(set);
        }
    }
    label.required.extend(former.required);
    if label != own {
        newest.bytes = keys::with_label(&newest.bytes, &label).into();
    }
    restored.set_config(versions);
    Ok(())
}

/// What has protected the data of a backup with this configuration.
pub(crate) fn label_of(config: &ConfigHistory) -> Option<Label> {
    keys::label_of(&config.newest()?.bytes)
}

/// The credentials of a state and of its configuration.
fn credentials(replay: &Replay) -> anyhow::Result<Credentials> {
    let mut all = replay.credentials();
    all.extend(replay.passwords().map_err(anyhow::Error::msg)?);
    if let Some(config) = replay.config().newest() {
        let version = [config.version, config.unix_ms].map(u64::to_le_bytes).concat();
        all.insert(
            "the group's configuration, with any tokens and users in it".to_owned(),
            version,
        );
    }
    Ok(all)
}

/// A line for each kind of difference between the `restored` moment and the `latest` one.
pub(crate) fn differences(latest: &LatestAccess, restored: &Replay) -> anyhow::Result<Vec<String>> {
    let (restored, latest) = (&credentials(restored)?, &latest.credentials);
    let only = |one: &Credentials, other: &Credentials| {
        Vec::from_iter(one.keys().filter(|name| !other.contains_key(*name)).cloned())
    };
    let changed = restored
        .iter()
        .filter(|(name, value)| latest.get(*name).is_some_and(|later| later != *value));
    let kinds = [
        ("brings back", only(restored, latest)),
        (
            "brings back an earlier version of",
            changed.map(|(name, _)| name.clone()).collect(),
        ),
        ("lacks", only(latest, restored)),
    ];
    let lines = kinds
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(verb, mut names)| {
            if let more @ 1.. = names.len().saturating_sub(NAMES_MAX) {
                names.splice(NAMES_MAX.., [format!("and {more} more")]);
            }
            format!("this moment {verb}: {}", base::printable(&names.join("; ")))
        });
    Ok(lines.collect())
}

/// The number of passwords that the keys in a backup's header cannot decrypt.
pub(crate) fn unreadable_passwords(replay: &Replay) -> anyhow::Result<usize> {
    let passwords = replay.passwords().map_err(anyhow::Error::msg)?;
    Ok(passwords.values().filter(|password| password.is_empty()).count())
}

/// Maximum number of names in a line.
const NAMES_MAX: usize = 200;
