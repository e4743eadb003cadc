//! Keeps the configuration's access rules when a restore goes back in time, and names the credentials that change.
//! No I/O.

use replication::{
    ArchivedChange, ArchivedEntry, ConfigHistory, ConfigVersion, Credentials, Replay, same_lineage,
};
use uuid::Uuid;

use crate::services;

/// Who had access at the end of the archive.
pub(crate) struct LatestAccess {
    group: Uuid,
    credentials: Credentials,
    config: ConfigHistory,
}

impl LatestAccess {
    pub(crate) fn of(replay: &Replay) -> anyhow::Result<Self> {
        Ok(Self {
            group: replay.header().group_id,
            credentials: credentials(replay)?,
            config: replay.config().clone(),
        })
    }
}

/// Gives an earlier state the latest configuration if that restricts access, so that no revoked token returns. Returns
/// the lines that tell the administrator what does return.
pub(crate) fn carry_over(
    latest: anyhow::Result<LatestAccess>,
    restored: &mut Replay,
) -> anyhow::Result<Vec<String>> {
    let latest = match latest {
        Ok(latest) if same_lineage(latest.group, restored.header().group_id) => latest,
        unknown => {
            let why = unknown.map_or_else(
                |error| format!("{error:#}"),
                |_| "another group has adopted the archive".to_owned(),
            );
            let unknown =
                format!("later changes of credentials and rules are unknown, and are lost, because {why}");
            return Ok([
                vec![unknown],
                differences(&credentials(restored)?, &Credentials::new()),
            ]
            .concat());
        }
    };
    // Going back must not need a secret that has been rotated away.
    restored.reencrypt(latest.config.versions());
    let mut lines = Vec::new();
    if let Some(newest) = latest.config.newest()
        && keys::restrictions_of(&newest.bytes).is_some()
        && restored.config().newest() != Some(newest)
    {
        // Version 0 clears the history.
        for version in [&ConfigVersion::default()]
            .into_iter()
            .chain(latest.config.versions())
        {
            restored.apply(&ArchivedEntry {
                index: restored.header().index,
                unix_ms: version.unix_ms,
                change: ArchivedChange::Config(version.clone()),
            })?;
        }
        lines.push(format!(
            "the configuration stays at its latest version, {}, because it has access rules",
            newest.version
        ));
    }
    lines.extend(differences(&credentials(restored)?, &latest.credentials));
    Ok(lines)
}

/// The credentials and rules of a state and of its configuration.
fn credentials(replay: &Replay) -> anyhow::Result<Credentials> {
    let mut all = replay.credentials();
    all.extend(services::passwords(replay)?);
    if let Some(config) = replay.config().newest() {
        let rules = keys::restrictions_of(&config.bytes).unwrap_or_default();
        all.extend(rules.into_iter().map(|rule| (rule, Vec::new())));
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
