//! How the configuration leaves a group, and what a restored group does with it.

use keys::{Keys, Unreadable};
use operator_api::MemberConfig;
use operator_api::config::Deployment;
use operator_api::config::group::GroupConfig;
use replication::{ConfigVersion, ExportTo};
use tracing::warn;

use crate::effects::restrictions;
use crate::version::Version;

/// Implements [`replication::ExportConfig`].
pub(super) fn export(keys: &Keys, bytes: &[u8], to: ExportTo) -> Option<Vec<u8>> {
    let mut exported = keys.export(bytes)?;
    match Version::open(&keys.of_config()?, bytes) {
        Ok(version) if !version.is_exported() => exported.clear(),
        Ok(version) if to == ExportTo::Backup && version.restricts_access() => {
            exported = keys::with_restrictions(&exported, &names(&version));
        }
        _ => {}
    }
    Some(exported)
}

fn names(version: &Version) -> Vec<String> {
    version.config.iter().flat_map(restrictions).collect()
}

/// The rules that protected the data of a point-in-time recovery, and that its later configuration lacks.
fn removed(labelled: &ConfigVersion, version: &Version) -> Vec<String> {
    let (mut rules, own) = (
        keys::restrictions_of(&labelled.bytes).unwrap_or_default(),
        names(version),
    );
    rules.retain(|rule| !own.contains(rule));
    rules
}

/// Whether the group keeps the configuration. An error stops the restore.
pub(super) fn keeps_config(
    newest: &ConfigVersion,
    keys: &Keys,
    own: &MemberConfig,
    restores_config: bool,
) -> Result<bool, String> {
    let opened = keys.of_config().map_or(Err(Unreadable::OtherKey), |keys| {
        Version::open(&keys, &newest.bytes)
    });
    let kept = restrictions(&GroupConfig::of_member(own, false));
    // A restore trial has neither the secret nor the rules, and only its own machine can reach it.
    let is_private = own.deployment() == Deployment::Local && own.service.listen().ip().is_loopback();
    let former = match &opened {
        Ok(version) => version
            .restricts_access()
            .then(|| [names(version), removed(newest, version)].concat()),
        Err(_) => keys::restrictions_of(&newest.bytes).filter(|_| !is_private),
    };
    match opened {
        Ok(version) if restores_config => match &removed(newest, &version)[..] {
            [] => Ok(true),
            rules => Err(format!(
                "the new group would lack {}, which protected this moment's data: put all options into the members' files, and \
                 add --restore-without-config",
                rules.join(" and ")
            )),
        },
        Err(why) if restores_config => Err(format!(
            "the backup holds the group's configuration, but {why}: use the former group's secret, or add \
             --restore-without-config"
        )),
        _ => {
            former.map_or(Ok(()), |former| check_rules(&former, &Vec::from_iter(kept)))?;
            warn!(
                "the group's configuration in the backup is not restored: only the new group's own access rules apply"
            );
            Ok(false)
        }
    }
}

/// Checks that a new group keeps the access rules of a restricted backup. A backup of format 2 does not name them.
fn check_rules(former: &[String], kept: &[String]) -> Result<(), String> {
    let lost = Vec::from_iter(former.iter().filter(|name| !kept.contains(name)).cloned());
    if !lost.is_empty() {
        return Err(format!(
            "the new group would lack {}, which the backup's group had: add that to its options",
            lost.join(" and ")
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
    fn restricted_backup_of_format_2_is_refused_by_a_group_without_rules() {
        let former = keys::restrictions_of(&[2]).unwrap();
        assert!(check_rules(&former, &[]).unwrap_err().contains("would have none"));
        check_rules(&former, &["a rule".to_owned()]).unwrap();
    }
}
