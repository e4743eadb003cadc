//! `protections.json` in the data directory: the restrictions that only this machine's file decides, as it last had them.
//! No other member would notice that one has [lapsed](Lapse).

use std::io::ErrorKind;

use anyhow::{Context as _, bail};
use base::atomic::Fsync;
use operator_api::MemberConfig;
use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, Scope};
use serde_json::Value;

const FILE: &str = "protections.json";

/// Records the restrictions of `own`: a member's client CA and revocation lists, or all of an edge cache's. `written` is
/// its file as the author wrote it. Blocks.
///
/// # Errors
/// When `own` lacks a recorded one, or the record is damaged.
pub fn keep(own: &MemberConfig, written: &Value) -> anyhow::Result<()> {
    let (path, whole) = (own.data_dir.join(FILE), GroupConfig::of_whole_file(own));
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
    let opening = |from, to| Lapse::between(from, to).into_iter().filter(|lapse| lapse.opens);
    if let Some(Lapse { field, effect, .. }) =
        opening(&former, &whole).find(|lapse| !lapse.is_stated_in(written))
    {
        bail!(
            "{field} is missing or empty, which {effect}. If you mean that, delete {}",
            path.display()
        );
    }
    let (nothing, mut kept) = (GroupConfig::default(), GroupConfig::default());
    for Lapse { field, .. } in opening(&whole, &nothing) {
        if own.cache.is_some() || Scope::of(own.service.kind(), &field, false) == Scope::Machine {
            kept.copy(&field, &whole);
        }
    }
    if kept != former
        && let Err(error) = base::small_file::replace(&path, &serde_json::to_vec(&kept)?, Fsync::Yes)
    {
        tracing::warn!(%error, "cannot record this machine's restrictions");
    }
    Ok(())
}
