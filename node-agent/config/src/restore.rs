//! How the configuration leaves a group, and what a restored group does with it.

use keys::{Keys, Restriction, Unreadable};
use operator_api::MemberConfig;
use operator_api::config::Deployment;
use operator_api::config::group::GroupConfig;
use replication::{ConfigVersion, ExportTo};
use tracing::warn;

use crate::effective::read_own_files;
use crate::effects::{further_grants, lost_rules, restrictions};
use crate::version::Version;

/// Implements [`replication::ExportConfig`].
pub(super) fn export(keys: &Keys, bytes: &[u8], to: ExportTo) -> Option<Vec<u8>> {
    let mut exported = keys.export(bytes)?;
    match Version::open(&keys.of_config()?, bytes) {
        Ok(version) if !version.is_exported() => exported.clear(),
        Ok(version) if to == ExportTo::Backup && version.restricts_access() => {
            exported = keys::with_restrictions(&exported, &rules_of(&version));
        }
        _ => {}
    }
    Some(exported)
}

fn rules_of(version: &Version) -> Vec<Restriction> {
    version.config.iter().flat_map(restrictions).collect()
}

/// The rules that protected the data of a point-in-time recovery, and that its later configuration lacks or weakens.
fn removed(labelled: &ConfigVersion, version: &Version) -> Vec<Restriction> {
    Restriction::lost(
        keys::restrictions_of(&labelled.bytes).unwrap_or_default(),
        &rules_of(version),
    )
}

/// Where a restored group gets its configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConfigSource {
    Backup,
    /// The restoring member's files, because only they are known to have the backup's access rules.
    CheckedFiles,
    /// The files that most members have.
    AgreedFiles,
}

/// Chooses the restored group's configuration, given the backup's `newest` version. An error stops the restore.
pub(super) fn config_source(
    newest: &ConfigVersion,
    keys: &Keys,
    own: &MemberConfig,
    restores_config: bool,
) -> Result<ConfigSource, String> {
    let opened = keys.of_config().map_or(Err(Unreadable::OtherKey), |keys| {
        Version::open(&keys, &newest.bytes)
    });
    let (files, _) = read_own_files(own);
    // A restore trial has neither the secret nor the rules, and only its own machine can reach it.
    let is_private = own.deployment() == Deployment::Local && own.service.listen().ip().is_loopback();
    let former = match &opened {
        Ok(version) => version
            .restricts_access()
            .then(|| [rules_of(version), removed(newest, version)].concat()),
        Err(_) => keys::restrictions_of(&newest.bytes).filter(|_| !is_private),
    };
    match opened {
        Ok(version) if restores_config => match &removed(newest, &version)[..] {
            [] if own.deployment() == Deployment::Pod => Ok(ConfigSource::Backup),
            [] => check_files(&version, &files).map(|()| ConfigSource::Backup),
            rules => Err(format!(
                "the new group would lack {}, which protected this moment's data: put all options into the members' files, and \
                 add --restore-without-config",
                Restriction::list(rules)
            )),
        },
        Err(why) if restores_config => Err(format!(
            "the backup holds the group's configuration, but {why}: use the former group's secret, or add \
             --restore-without-config"
        )),
        opened => {
            if let Some(former) = &former {
                check_rules(former, &restrictions(&files))?;
            }
            if let Ok(Version {
                config: Some(config), ..
            }) = opened
            {
                for option in further_grants(&config, &files) {
                    warn!(
                        "{option} admits clients that the backup's group did not: check it for revoked ones"
                    );
                }
            }
            warn!(
                "the group's configuration in the backup is not restored: only the new group's own access rules apply"
            );
            Ok(former.map_or(ConfigSource::AgreedFiles, |_| ConfigSource::CheckedFiles))
        }
    }
}

/// Fails if an option in the member's `files` both weakens and adds rules. Either value would then open something.
fn check_files(version: &Version, files: &GroupConfig) -> Result<(), String> {
    let Some(stored) = &version.config else {
        return Ok(());
    };
    for option in files
        .options
        .keys()
        .filter(|option| version.writers.leave_to_files(option))
    {
        let (lost, added) = (
            lost_rules(option, stored, files),
            lost_rules(option, files, stored),
        );
        if !lost.is_empty() && !added.is_empty() {
            return Err(format!(
                "this machine's {option} lacks {}, and the backup lacks {}: put both into the members' files",
                Restriction::list(&lost),
                Restriction::list(&added)
            ));
        }
    }
    Ok(())
}

/// Checks that a new group keeps the access rules of a restricted backup. A backup of format 2 does not name them.
fn check_rules(former: &[Restriction], kept: &[Restriction]) -> Result<(), String> {
    let lost = Restriction::lost(former.to_vec(), kept);
    if !lost.is_empty() {
        return Err(format!(
            "the new group would lack {}, which the backup's group had: add that to its options",
            Restriction::list(&lost)
        ));
    }
    if kept.is_empty() {
        return Err(
            "the backup's group had access rules, and the new group would have none: add them to its options"
                .to_owned(),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_both_add_and_lack_rules_stop_the_restore() {
        let refusing = |names: &str| -> GroupConfig {
            let rules = Vec::from_iter(
                names
                    .chars()
                    .map(|name| serde_json::json!({"pattern": name, "refuse": true})),
            );
            serde_json::from_value(serde_json::json!({"options": {"service.names": rules}})).unwrap()
        };
        let version = Version {
            config: Some(refusing("ab")),
            writers: crate::writers::Writers::of_files(&refusing("ab"), &[].into()),
            ..Version::default()
        };
        let passes = ["a", "ab", "abc", "ac"].map(|names| check_files(&version, &refusing(names)).is_ok());
        assert_eq!(passes, [true, true, true, false]);
    }

    #[test]
    fn restricted_backup_of_format_2_is_refused_by_a_group_without_rules() {
        let former = keys::restrictions_of(&[2]).unwrap();
        assert!(check_rules(&former, &[]).unwrap_err().contains("would have none"));
        check_rules(&former, &[Restriction::named("a rule")]).unwrap();
    }
}
