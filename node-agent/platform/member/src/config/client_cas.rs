//! A store's client CAs and revocation lists, which the group stores like its tokens.
//!
//! - The group's apply to every member and edge cache. What cannot enforce them serves no client.
//! - While the group stores none, a machine's own apply. So no client gains access between an upgrade from log format 15,
//!   in which each machine had its own, and the edit of the files that stores them.
//! - A pod always has those of its own file.

use std::collections::BTreeSet;

use anyhow::bail;
use operator_api::MemberConfig;
use operator_api::config::group::{CLIENT_CA, CLIENT_CRL, GroupConfig};

use crate::config::effective::read_own_files;
use crate::config::version::Version;

pub(super) const OPTIONS: [&str; 2] = [CLIENT_CA, CLIENT_CRL];

/// Those of [`OPTIONS`] that `config` has.
pub(super) fn restrictions(config: &GroupConfig) -> impl Iterator<Item = String> {
    OPTIONS
        .into_iter()
        .filter(|option| config.has(option))
        .map(str::to_owned)
}

/// Adds the machine's `own` CAs and lists to `config`, as far as it has none. Blocks.
pub(super) fn complete(config: &mut GroupConfig, own: &MemberConfig) {
    let own = read_own_files(own).0;
    for option in OPTIONS {
        if !config.options.contains_key(option) {
            config.copy(option, &own);
        }
    }
}

/// Fails if this machine lacks what a `version` of log format 15 requires of every machine. Blocks.
pub(super) fn expect_required(version: &Version, own: &MemberConfig) -> anyhow::Result<()> {
    for option in OPTIONS
        .into_iter()
        .filter(|option| version.required.contains(*option))
    {
        let mut present = version.config.clone().unwrap_or_default();
        complete(&mut present, own);
        if !present.has(option) {
            bail!("most members have {option}, and this machine lacks it: add it, and reload");
        }
    }
    Ok(())
}

/// What the revocation lists in `pem` revoke, as a text that does not depend on when or in which order they were issued;
/// `None` if there is no valid list.
pub(super) fn revoked(pem: &str) -> Option<String> {
    let lists = base::pem::revocation_lists(pem.as_bytes())
        .ok()
        .filter(|lists| !lists.is_empty())?;
    let lists = lists
        .iter()
        .map(|(issuer, serials)| (issuer.to_string(), serials));
    serde_json::to_string(&lists.collect::<BTreeSet<_>>()).ok()
}
