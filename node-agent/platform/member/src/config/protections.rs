//! The restrictions in an edge cache's own file. The group does not store them, so no edit shows when one has
//! [lapsed](Lapse). `protections.json` in the data directory has them as the cache last had them.

use anyhow::{Context as _, bail};
use base::StateFile;
use base::atomic::Fsync;
use operator_api::MemberConfig;
use operator_api::config::Lapse;
use operator_api::config::group::GroupConfig;
use serde_json::Value;

use crate::config::effective::read_own_files;
use crate::config::effects::USERS;

const FILE: &str = "protections.json";

/// Records the restrictions of the edge cache `own`. `written` is its file as the author wrote it. Blocks.
///
/// # Errors
/// When `own` lacks a recorded one, or the record is damaged.
pub fn keep(own: &MemberConfig, written: &Value) -> anyhow::Result<()> {
    let (former, whole) = check(own, written)?;
    let mut kept = GroupConfig::default();
    for Lapse { field, .. } in openings(&whole, &GroupConfig::default()) {
        kept.copy(&field, &whole);
    }
    // The files' content may be secret. That a map file is recorded says that it was not empty.
    kept.files.clear();
    if kept != former
        && let Err(error) = StateFile::new(&own.data_dir, FILE).write(&kept, Fsync::Yes)
    {
        tracing::warn!(%error, "cannot record this machine's restrictions");
    }
    Ok(())
}

/// Fails as [`keep`] does, but records nothing. Returns the recorded options and the present ones.
pub(super) fn check(own: &MemberConfig, written: &Value) -> anyhow::Result<(GroupConfig, GroupConfig)> {
    let (file, mut whole) = (
        StateFile::new(&own.data_dir, FILE),
        GroupConfig::of_whole_file(own),
    );
    let former: GroupConfig = file
        .read()
        .context("check this machine's access rules, and delete the record of them")?
        .unwrap_or_default();
    whole.files = read_own_files(own).0.files;
    if let Some(lapse) = openings(&former, &whole).find(|lapse| !lapse.is_stated_in(written)) {
        bail!("{lapse}. If you mean that, delete {}", file.path().display());
    }
    Ok((former, whole))
}

/// Without its own users file, an edge cache admits all of its group's users.
fn openings(from: &GroupConfig, to: &GroupConfig) -> impl Iterator<Item = Lapse> {
    let lapses = Lapse::between(from, to).into_iter();
    lapses.filter(|lapse| lapse.opens || lapse.field == USERS)
}

#[cfg(test)]
mod tests {
    use operator_api::ServiceKind;
    use operator_api::config::group::placeholder;

    use super::*;

    #[test]
    fn damaged_record_refuses_the_configuration_and_is_kept() {
        let (dir, written) = (tempfile::tempdir().unwrap(), placeholder(ServiceKind::Kv));
        let mut own: MemberConfig = serde_json::from_value(written.clone()).unwrap();
        own.data_dir = dir.path().to_owned();
        keep(&own, &written).unwrap();
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        let error = format!("{:#}", keep(&own, &written).unwrap_err());
        assert!(error.contains("protections.json is damaged"), "{error}");
        assert_eq!(std::fs::read_to_string(dir.path().join(FILE)).unwrap(), "{");
    }
}
