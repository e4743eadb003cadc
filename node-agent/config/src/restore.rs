//! What a restored group does with the configuration in its backup.

use keys::Unreadable;
use operator_api::config::group::GroupConfig;
use replication::ConfigVersion;
use tracing::warn;

use crate::effects::restricts_access;
use crate::live::Setup;
use crate::version::Version;

/// Whether the group keeps the configuration. An error stops the restore.
pub(super) fn keeps_config(newest: &ConfigVersion, setup: &Setup) -> Result<bool, String> {
    let opened = setup.keys.of_config().map_or(Err(Unreadable::OtherKey), |keys| {
        Version::open(&keys, &newest.bytes)
    });
    let is_open = !restricts_access(&GroupConfig::of_member(&setup.own, false));
    match opened {
        Ok(_) if setup.restores_config => Ok(true),
        Err(why) if setup.restores_config => Err(format!(
            "the backup holds the group's configuration, but {why}: use the former group's secret, or add \
             --restore-without-config"
        )),
        Ok(version) if is_open && version.config.as_ref().is_some_and(restricts_access) => Err(
            "the backup's group had access rules, and the new group would have none: add them to its options"
                .to_owned(),
        ),
        _ => {
            warn!(
                "the group's configuration in the backup is not restored: only the new group's own access rules apply"
            );
            Ok(false)
        }
    }
}
