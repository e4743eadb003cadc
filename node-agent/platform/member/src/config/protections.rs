//! The restrictions that only a machine's own file decides, so that no edit shows when one has [lapsed](Lapse).
//!
//! `protections.json` in the data directory has them as the machine last had them. A new disk has no such record, so the
//! group also requires of every machine what most of its members have.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base::StateFile;
use base::atomic::Fsync;
use operator_api::MemberConfig;
use operator_api::config::Lapse;
use operator_api::config::group::{GroupConfig, Scope};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::config::effective::{FILE_BYTES_MAX, read_own_files};
use crate::config::effects::{CLIENT_CA, USERS};
use crate::config::{ChangeError, LiveConfig};

const FILE: &str = "protections.json";
pub(super) const CRL: &str = "service.clientCrlFile";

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
    add_inline_lists(&mut whole, own, former.options.contains_key(CRL));
    if let Some(lapse) = openings(own, &former, &whole).find(|lapse| !lapse.is_stated_in(written)) {
        bail!("{lapse}. If you mean that, delete {}", file.path().display());
    }
    Ok((former, whole))
}

/// A client CA's file may hold the revocation lists too. `if_unreadable` stands in for a file that is being replaced.
fn add_inline_lists(whole: &mut GroupConfig, own: &MemberConfig, if_unreadable: bool) {
    let has_list = |pem: Vec<u8>| String::from_utf8_lossy(&pem).contains("-----BEGIN X509 CRL-----");
    if let Some(cas) = own.service.client_ca_file()
        && base::TextInput::from(cas)
            .read(FILE_BYTES_MAX)
            .map_or(if_unreadable, has_list)
    {
        whole.options.insert(CRL.to_owned(), json!(cas));
    }
}

/// For how long a machine may revoke other certificates than most members, while a new list reaches them.
const LISTS_GRACE: Duration = Duration::from_secs(10);

/// The options that a group can require. It also records the [`revoked`] certificates of most members.
pub(super) const REQUIRABLE: [&str; 2] = [CLIENT_CA, CRL];

/// Those of [`REQUIRABLE`] that `own` has. Blocks.
pub(super) fn of_machine(own: &MemberConfig, required: &BTreeSet<String>) -> BTreeSet<String> {
    let mut whole = GroupConfig::of_whole_file(own);
    add_inline_lists(&mut whole, own, required.contains(CRL));
    let has = |option: &&str| whole.options.contains_key(*option);
    REQUIRABLE.into_iter().filter(has).map(str::to_owned).collect()
}

/// Names a set of revoked certificates by its digest.
pub(super) fn revoked(digest: u64) -> String {
    format!("revoked {digest:016x}")
}

impl LiveConfig {
    /// Takes the digest of the certificates that this machine revokes. Returns an alarm while most members revoke others.
    pub fn compare_revocations(&self, digest: Option<u64>) -> Option<String> {
        let mut since = None;
        self.0.state.send_if_modified(|state| {
            let required = &state.version.required;
            let differs =
                required.contains(CRL) && digest.is_some_and(|own| !required.contains(&revoked(own)));
            since = differs.then(|| state.revocations_differ.unwrap_or_else(Instant::now));
            (state.revocations, state.revocations_differ) = (digest, since);
            false
        });
        let alarm = "this machine refuses other clients than most members: give all of them the same revocation lists";
        (since?.elapsed() >= LISTS_GRACE).then(|| alarm.to_owned())
    }

    /// On the leader: makes the group require these options of every machine.
    pub async fn require(&self, options: BTreeSet<String>) -> Result<(), ChangeError> {
        let comment = "what most members require of clients' certificates".to_owned();
        let amended = self.amend(comment, move |_, next| {
            next.required = options;
            Ok(())
        });
        amended.await.map(drop)
    }
}

/// Without its own users file, an edge cache admits all of its group's users.
fn openings(own: &MemberConfig, from: &GroupConfig, to: &GroupConfig) -> impl Iterator<Item = Lapse> {
    let lapses = Lapse::between(from, to).into_iter();
    lapses.filter(|lapse| lapse.opens || own.cache.is_some() && lapse.field == USERS)
}

#[cfg(test)]
mod tests {
    use operator_api::ServiceKind;
    use operator_api::config::group::placeholder;

    use super::*;

    #[test]
    fn revocation_list_may_move_into_the_ca_file_but_not_vanish_from_it() {
        let dir = tempfile::tempdir().unwrap();
        let (mut written, cas) = (placeholder(ServiceKind::Kv), dir.path().join("ca.pem"));
        (written["dataDir"], written["service"]["clientCaFile"]) = (json!(dir.path()), json!(cas));
        let mut start = |pem: &str, list: Value| {
            std::fs::write(&cas, pem).unwrap();
            written["service"]["clientCrlFile"] = list;
            keep(&serde_json::from_value(written.clone()).unwrap(), &written)
        };
        start("CA", json!("/crl")).unwrap();
        start("CA\n-----BEGIN X509 CRL-----", Value::Null).unwrap();
        let error = start("CA", Value::Null).unwrap_err().to_string();
        assert!(error.contains("admits revoked certificates"), "{error}");
    }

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
