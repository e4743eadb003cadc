//! What a restored group does with the configuration in its backup.

use keys::{Keys, Unreadable};
use operator_api::MemberConfig;
use operator_api::config::group::GroupConfig;
use replication::ConfigVersion;
use tracing::warn;

use crate::effects::restricts_access;
use crate::version::Version;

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
    let is_open = !restricts_access(&GroupConfig::of_member(own, false));
    match opened {
        Ok(_) if restores_config => Ok(true),
        Err(why) if restores_config => Err(format!(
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
