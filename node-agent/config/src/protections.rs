//! `protections.json` in the data directory: the restrictions that only this machine's file decides, as it last had them.
//! No other member would notice that one has [lapsed](Lapse).

use std::io::ErrorKind;

use anyhow::{Context as _, bail};
use base::atomic::Fsync;
use operator_api::MemberConfig;
use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, Scope};
use serde_json::Value;

use crate::effective::read_own_files;
use crate::effects::USERS;

const FILE: &str = "protections.json";

/// Records the restrictions of `own`: a member's client CA and revocation lists, or all of an edge cache's. `written` is
/// its file as the author wrote it. Blocks.
///
/// # Errors
/// When `own` lacks a recorded one, or the record is damaged.
pub fn keep(own: &MemberConfig, written: &Value) -> anyhow::Result<()> {
    let (former, whole) = check(own, written)?;
    let mut kept = GroupConfig::default();
    for Lapse { field, .. } in openings(own, &whole, &GroupConfig::default()) {
        if own.cache.is_some() || Scope::of(own.service.kind(), &field, false) == Scope::Machine {
            kept.copy(&field, &whole);
        }
    }
    // The files' content may be secret. That a map file is recorded says that it was not empty.
    kept.files.clear();
    let path = own.data_dir.join(FILE);
    if kept != former
        && let Err(error) = base::small_file::replace(&path, &serde_json::to_vec(&kept)?, Fsync::Yes)
    {
        tracing::warn!(%error, "cannot record this machine's restrictions");
    }
    Ok(())
}

/// Fails as [`keep`] does, but records nothing. Returns the recorded options and the present ones.
pub(super) fn check(own: &MemberConfig, written: &Value) -> anyhow::Result<(GroupConfig, GroupConfig)> {
    let (path, mut whole) = (own.data_dir.join(FILE), GroupConfig::of_whole_file(own));
    let former = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(GroupConfig::default()),
        read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    let former = former.with_context(|| {
        format!(
            "reading {}: check this machine's access rules, and delete it",
            path.display()
        )
    })?;
    whole.files = read_own_files(own).0.files;
    if let Some(lapse) = openings(own, &former, &whole).find(|lapse| !lapse.is_stated_in(written)) {
        bail!("{lapse}. If you mean that, delete {}", path.display());
    }
    Ok((former, whole))
}

/// Without its own users file, an edge cache admits all of its group's users.
fn openings(own: &MemberConfig, from: &GroupConfig, to: &GroupConfig) -> impl Iterator<Item = Lapse> {
    let lapses = Lapse::between(from, to).into_iter();
    lapses.filter(|lapse| lapse.opens || own.cache.is_some() && lapse.field == USERS)
}
