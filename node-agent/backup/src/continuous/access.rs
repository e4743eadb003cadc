//! Keeps the access rules when a restore goes back in time, and names the credentials that change.
//! No I/O.

use keys::Restriction;
use replication::{ArchivedChange, ArchivedEntry, ConfigHistory, ConfigVersion, Credentials, Replay};
use uuid::Uuid;

#[cfg(feature = "kv")]
use super::store_users::StoreUsers;
use crate::services;

/// Who had access at the end of the archive.
pub(crate) struct LatestAccess {
    pub(crate) group: Uuid,
    credentials: Credentials,
    config: ConfigHistory,
    #[cfg(feature = "kv")]
    users: Option<StoreUsers>,
}

impl LatestAccess {
    pub(crate) fn of(replay: &Replay) -> anyhow::Result<Self> {
        Ok(Self {
            group: replay.header().group_id,
            credentials: credentials(replay)?,
            config: replay.config().clone(),
            #[cfg(feature = "kv")]
            users: StoreUsers::if_enabled(replay),
        })
    }
}

/// Gives an earlier state the latest configuration if that restricts access, so that no revoked token returns. Returns
/// the lines that tell the administrator what does return.
pub(crate) fn carry_over(latest: &LatestAccess, restored: &mut Replay) -> anyhow::Result<Vec<String>> {
    // Going back must not need a secret that has been rotated away.
    restored.reencrypt(latest.config.versions());
    let (mut lines, moment) = (Vec::new(), restored.header().unix_ms);
    if let Some((newest, older)) = latest.config.versions().split_last()
        && let Some(rules) = keys::restrictions_of(&newest.bytes)
        && restored.config().newest() != Some(newest)
    {
        let (removed, mut newest) = (
            Restriction::lost(access_rules(restored.config()), &rules),
            newest.clone(),
        );
        if !removed.is_empty() {
            lines.push(format!(
                "this moment's data was protected by {}, which the latest configuration lacks: a new group needs that in its options, and on machines --restore-without-config",
                Restriction::list(&removed)
            ));
            // A member refuses to restore a backup without all the rules that its label names.
            newest.bytes = keys::with_restrictions(&newest.bytes, &[rules, removed].concat()).into();
        }
        // Version 0 clears the history.
        for version in [&ConfigVersion::default()]
            .into_iter()
            .chain(older)
            .chain([&newest])
        {
            restored.apply(&ArchivedEntry {
                index: restored.header().index,
                unix_ms: version.unix_ms,
                change: ArchivedChange::Config(version.clone()),
            })?;
        }
        lines.push(format!(
            "on machines, the configuration stays at its latest version, {}, because it has access rules",
            newest.version
        ));
    }
    let later = latest
        .config
        .versions()
        .iter()
        .filter(|version| version.unix_ms >= moment);
    let later = later
        .filter_map(|version| keys::restrictions_of(&version.bytes))
        .flatten();
    let interim = interim_rules_warning(later.collect(), &access_rules(restored.config()));
    lines.extend(interim.map(|warning| format!("warning: {warning}")));
    #[cfg(feature = "kv")]
    if let Some(users) = latest
        .users
        .as_ref()
        .filter(|_| StoreUsers::if_enabled(restored).is_none())
    {
        users.enable_in(restored)?;
        lines.push("authentication stays enabled, with the latest users and roles".to_owned());
    }
    lines.extend(differences(&credentials(restored)?, &latest.credentials));
    Ok(lines)
}

/// A warning if `kept` lacks some of the rules that a group had `later` than a restored moment. It is no error, because
/// such a rule may itself have been a mistake.
pub fn interim_rules_warning(later: Vec<Restriction>, kept: &[Restriction]) -> Option<String> {
    let lost = Restriction::lost(later, kept);
    (!lost.is_empty()).then(|| {
        format!(
            "after this moment, the group added and removed {}: add that again if the restored data needs it",
            Restriction::list(&lost)
        )
    })
}

/// The access rules in a backup's configuration. Older backups name none.
pub fn access_rules(config: &ConfigHistory) -> Vec<Restriction> {
    config
        .newest()
        .and_then(|newest| keys::restrictions_of(&newest.bytes))
        .unwrap_or_default()
}

/// The credentials and rules of a state and of its configuration.
fn credentials(replay: &Replay) -> anyhow::Result<Credentials> {
    let mut all = replay.credentials();
    all.extend(services::passwords(replay)?);
    if let Some(config) = replay.config().newest() {
        all.extend(
            access_rules(replay.config())
                .into_iter()
                .map(|rule| (rule.name, Vec::new())),
        );
        let version = [config.version, config.unix_ms].map(u64::to_le_bytes).concat();
        all.insert(
            "the group's configuration, with any tokens and users in it".to_owned(),
            version,
        );
    }
    Ok(all)
}

/// A line for each kind of difference between the `restored` moment and the `latest` one.
fn differences(restored: &Credentials, latest: &Credentials) -> Vec<String> {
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
    lines.collect()
}

/// Maximum number of names in a line.
const NAMES_MAX: usize = 200;
