//! How the configuration leaves a group, and what a restored group begins with.

use std::time::Duration;

use keys::{Keys, Label, Unreadable};
use operator_api::MemberConfig;
use operator_api::admin::config::Writer;
use operator_api::config::group::{CLIENT_CRL, GroupConfig};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{Deployment, Document, StoreAccess};
use parking_lot::Mutex;
use replication::{ConfigHistory, ConfigVersion, ExportTo};
use tokio::time::Instant;
use tracing::warn;

use crate::config::check::first_taken;
use crate::config::client_cas;
use crate::config::closing::is_closed_by_default;
use crate::config::effective::{Effective, Part, read_own_files};
use crate::config::effects::{closing_options, restricts_access};
use crate::config::owners::Owner;
use crate::config::version::Version;

/// The name of the only member of a test restore.
pub const TRIAL_MEMBER: &str = "trial";

/// Implements [`replication::ExportConfig`]. `own` is the member's configuration.
pub(super) fn export(keys: &Keys, own: &MemberConfig, bytes: &[u8], to: ExportTo) -> Option<Vec<u8>> {
    let exported = keys.export(bytes)?;
    let Ok(version) = Version::open(&keys.of_config()?, bytes) else {
        return Some(exported);
    };
    let mut label = completed(Label::default(), &version);
    // The group does not store those of a pod, or those that most machines lack.
    let options = GroupConfig::of_whole_file(own);
    label.required.extend(client_cas::restrictions(&options));
    Some(match to {
        ExportTo::Backup if label != Label::default() => keys::with_label(&exported, &label),
        ExportTo::EdgeCache if version.has_read_rules() || !version.required.is_empty() => exported,
        _ if version.is_exported() => exported,
        _ => Vec::new(),
    })
}

/// A `label` with all that the decrypted `version` adds to it.
fn completed(mut label: Label, version: &Version) -> Label {
    label.required.remove(Label::UNNAMED);
    label
        .required
        .extend(version.config.iter().flat_map(closing_options));
    label
        .required
        .extend(version.config.iter().flat_map(client_cas::restrictions));
    label.required.extend(version.required.get(CLIENT_CRL).cloned());
    label.rules = version.config.as_ref().and_then(ReadRules::of);
    label.former_rules.splice(..0, version.former_rules.clone());
    label
}

/// The options in a backup's `version` of the configuration, as `config show` prints them; `None` if it has none.
pub fn options_in_backup(
    secret: &keys::secret::Secret,
    version: &[u8],
) -> Result<Option<serde_json::Value>, Unreadable> {
    let version: Version =
        serde_json::from_slice(&secret.decrypt(version)?).map_err(|_| Unreadable::Newer)?;
    Ok(version.config.map(|config| config.document()))
}

/// Fails unless the member with these options and this secret would restore a backup with this `history`. Blocks.
pub fn check_restore(
    history: &ConfigHistory,
    own: &MemberConfig,
    secret: Option<keys::secret::Secret>,
    restores_config: bool,
) -> anyhow::Result<()> {
    let keys = Keys::open(keys::CredentialFiles::of(own, secret), false)?;
    let holder = AddressHolder::default();
    loop {
        let restored = restore(history, &keys, own, (restores_config, &holder));
        if restored.is_ok() || !holder.may_let_go() {
            return restored.map(drop).map_err(anyhow::Error::msg);
        }
        std::thread::sleep(PROBE_PAUSE);
    }
}

/// The configuration of a restored group.
pub(super) struct Restored {
    pub(super) versions: Vec<ConfigVersion>,
    /// Whether this member's files must become the group's options, because only they are known to protect its data.
    pub(super) needs_own_files: bool,
}

/// Decides what a group begins with that is restored from a backup with this `history`. An error stops the restore. Blocks.
pub(super) fn restore(
    history: &ConfigHistory,
    keys: &Keys,
    own: &MemberConfig,
    (restores_config, holder): (bool, &AddressHolder),
) -> Result<Restored, String> {
    let newest = history.newest().cloned().unwrap_or_default();
    let (mut label, mut kept) = (keys::label_of(&newest.bytes).unwrap_or_default(), None);
    let opened = keys.of_config().map_or(Err(Unreadable::OtherKey), |keys| {
        Version::open(&keys, &newest.bytes)
    });
    // Every backup of a closed store has its configuration.
    let was_open = opened
        .as_ref()
        .map_or(!keys::has_config(&newest.bytes), |version| version.keeps_open);
    // These belong to the clients' credentials, so they stay even if the options are dropped.
    let (revoked, authority) = opened
        .as_ref()
        .map(|version| (version.revoked.clone(), version.authority.clone()))
        .unwrap_or_default();
    let needs_access = label.required.remove(StoreAccess::OPTION) && is_closed_by_default(own);
    match opened {
        Ok(version) => (label, kept) = (completed(label, &version), restores_config.then_some(version)),
        Err(why) if restores_config && keys::has_config(&newest.bytes) => {
            return Err(format!(
                "the backup holds the group's configuration, but {why}: give the members the former group's secret, or add \
                 --restore-without-config"
            ));
        }
        // A trial has neither the secret nor the tokens, and ends as soon as it serves.
        Err(_) if own.deployment() == Deployment::Local && own.name == TRIAL_MEMBER => {
            label.required.clear();
        }
        Err(_) => {}
    }
    let blank = Version {
        keeps_open: !is_closed_by_default(own),
        ..Version::default()
    };
    let archived = kept.clone().unwrap_or_else(|| blank.clone());
    if let Some((kept, keys)) = kept.as_mut().zip(keys.of_config()) {
        let earlier = history.versions().iter().rev();
        let earlier = earlier.filter_map(|version| Version::open(&keys, &version.bytes).ok());
        close_again(kept, &label, earlier);
    }
    let stored = kept.as_ref().and_then(|kept| kept.config.clone());
    let needs_own_files = stored.is_none() && label != Label::default();
    let mut present = stored.unwrap_or_else(|| read_own_files(own).0);
    client_cas::complete(&mut present, own);
    expect_closed(&label, &present, kept.is_some())?;
    if needs_access {
        expect_stated_access(&present, own)?;
    }
    expect_free_addresses(kept.as_ref(), own, holder)?;
    // A pod's configuration is never restored: its resource owns it, and is current.
    if kept.is_none() && history.newest().is_some() && own.deployment() != Deployment::Pod {
        warn!(
            "the backup's configuration is not restored: check the new group's tokens and users for revoked ones"
        );
    }
    let mut versions = kept
        .as_ref()
        .map_or_else(Vec::new, |_| history.versions().to_vec());
    let (mut next, mut former_rules) = (kept.unwrap_or(blank), label.former_rules);
    (next.revoked, next.authority) = (revoked, authority);
    next.keeps_open |= was_open && present.access().is_none();
    former_rules.extend(label.rules);
    ReadRules::retain_distinct(&mut former_rules, &present);
    next.former_rules = former_rules;
    if next != archived {
        append(&mut versions, next, newest.unix_ms, keys)?;
    }
    Ok(Restored {
        versions,
        needs_own_files,
    })
}

/// Adds `next` to the `versions` of a restored group.
fn append(
    versions: &mut Vec<ConfigVersion>,
    mut next: Version,
    unix_ms: u64,
    keys: &Keys,
) -> Result<(), String> {
    next.changed = Vec::new();
    "the rules that protected the restored data".clone_into(&mut next.comment);
    let keys = keys
        .of_config()
        .ok_or("this member needs a tokenFile to store the backup's access rules")?;
    versions.push(ConfigVersion {
        version: versions.last().map_or(0, |last| last.version) + 1,
        unix_ms,
        bytes: next.seal(&keys).into(),
    });
    Ok(())
}

/// Fails unless the options say who may use a store whose data comes from an etcd without users.
fn expect_stated_access(present: &GroupConfig, own: &MemberConfig) -> Result<(), String> {
    if present.access().is_some() || own.service.is_closed_by_files() {
        return Ok(());
    }
    Err("the snapshot has no users, so its clients have no credential: set the option `access` to `open`, or to \
         `closed` and give them one"
        .to_owned())
}

/// Adds the options that had closed the restored data, each with the last value that it had in the `earlier` versions,
/// newest first. All other options stay the latest, because they may have revoked credentials since.
fn close_again(latest: &mut Version, label: &Label, earlier: impl Iterator<Item = Version>) {
    let Some(config) = &mut latest.config else {
        return;
    };
    for version in earlier {
        let former = version.config.unwrap_or_default();
        for option in closing_options(&former).filter(|option| label.required.contains(option)) {
            if !config.options.contains_key(&option) {
                config.copy(&option, &former);
                if version.owners.is_commanded(&option) {
                    latest.owners.record([option], Writer::Apply);
                }
            }
        }
    }
}

/// Fails if the `present` configuration would open a whole service that was closed. `is_archived` is whether it comes from
/// the backup.
fn expect_closed(label: &Label, present: &GroupConfig, is_archived: bool) -> Result<(), String> {
    let is_set = |option: &&String| match option.as_str() {
        Label::UNNAMED => restricts_access(present),
        option => present.has(option),
    };
    label.required.iter().find(|option| !is_set(option)).map_or(Ok(()), |option| {
        Err(format!(
            "the new group would lack {}, which protected the backup's data: add it to the options of `local` or to the \
             members' files{}, or give the resource its former `access` and restrictions",
            base::printable(option),
            if is_archived && !client_cas::OPTIONS.contains(&option.as_str()) { " with --restore-without-config" } else { "" }
        ))
    })
}

/// What the attempts of one restore have seen of another host with one of its virtual IPs.
#[derive(Default)]
pub(super) struct AddressHolder(Mutex<Option<(String, Instant, bool)>>);

impl AddressHolder {
    /// Takes the result of a probe, and returns the address that stops the restore. A holder that has renewed its address
    /// is alive, and counts from then on: it may only be restarting when a later probe misses it.
    fn after(&self, taken: Option<&String>, now: Instant) -> Option<String> {
        let mut seen = self.0.lock();
        *seen = match (seen.take(), taken) {
            (alive @ Some((_, _, true)), _) => alive,
            (Some((address, since, _)), Some(_)) => Some((address, since, now - since > ADDRESS_LINGERS)),
            (_, taken) => taken.map(|address| (address.clone(), now, false)),
        };
        seen.as_ref().map(|(address, ..)| address.clone())
    }

    /// Whether a host has an address, but may be the machine of a leader that has just been killed.
    fn may_let_go(&self) -> bool {
        matches!(*self.0.lock(), Some((_, _, false)))
    }
}

/// For how long the machine of a killed leader may keep its virtual IPs: their TTL, which Linux checks once a second.
const ADDRESS_LINGERS: Duration = Duration::from_secs(2);
/// The pause between two probes of such an address.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// Fails if another host has a virtual IP that the restored group would take. The group may be a drill, and the host the
/// original's leader.
fn expect_free_addresses(
    kept: Option<&Version>,
    own: &MemberConfig,
    holder: &AddressHolder,
) -> Result<(), String> {
    let is_of_commands = |version: &Version| {
        let owner = |config| version.owners.of(Document::Group, config);
        version.config.as_ref().and_then(owner) == Some(Owner::Commands)
    };
    let addresses = match kept {
        // An address in the members' files replaces one that came from files.
        Some(version) if own.addresses.is_empty() || is_of_commands(version) => {
            let effective = Effective::of(own, version.config.as_ref(), &version.owners, Part::Member);
            effective
                .map(|effective| effective.config.addresses)
                .unwrap_or_default()
        }
        _ => own.addresses.clone(),
    };
    // A machine that cannot probe an address, as in another subnet, cannot take it either.
    let is_taken = |address: &&String| matches!(first_taken([*address], own.interface.as_ref()), Ok(Some(_)));
    holder.after(addresses.iter().find(is_taken), Instant::now()).map_or(Ok(()), |taken| {
        Err(format!(
            "another host has the virtual IP {taken}, so the original group may be alive: stop it and try again, \
             or restore a copy with other addresses and --restore-without-config"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::effects::{TOKENS, USERS};

    #[test]
    fn only_a_holder_that_renews_its_address_stops_the_restore_for_good() {
        let (start, address) = (Instant::now(), "10.0.0.100".to_owned());
        for (seen_for, is_stopped) in [(1, false), (9, true)] {
            let (holder, later) = (AddressHolder::default(), start + Duration::from_secs(seen_for));
            assert!(
                holder
                    .after(Some(&address), start)
                    .and(holder.after(Some(&address), later))
                    .is_some()
            );
            assert_eq!(holder.after(None, later).is_some(), is_stopped);
        }
    }

    #[test]
    fn group_that_was_opened_later_gets_its_last_tokens_and_keeps_its_latest_users() {
        let version = |tokens: Option<&str>, users: &str| {
            let mut config = GroupConfig::default();
            config.store(USERS, users.to_owned());
            tokens.inspect(|tokens| config.store(TOKENS, (*tokens).to_owned()));
            Version {
                config: Some(config),
                ..Version::default()
            }
        };
        let earlier = [
            version(None, "ann"),
            version(Some("rotated"), "ann bob"),
            version(Some("revoked"), "ann bob"),
        ];
        let (mut latest, label) = (earlier[0].clone(), completed(Label::default(), &earlier[2]));
        close_again(&mut latest, &label, earlier.into_iter());
        assert_eq!(latest.config, version(Some("rotated"), "ann").config);
    }

    #[test]
    fn group_without_the_option_that_closed_its_backup_is_refused() {
        let mut closed = GroupConfig::default();
        closed.store("service.tokensFile", String::new());
        for label in [&b"\x02"[..], b"\x03`service.tokensFile`\0"] {
            let label = keys::label_of(label).unwrap();
            assert!(
                expect_closed(&label, &GroupConfig::default(), false)
                    .unwrap_err()
                    .contains("would lack")
            );
            expect_closed(&label, &closed, false).unwrap();
        }
    }
}
