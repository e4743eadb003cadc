//! Decides whether a store is closed: whether it admits only clients with TLS and a credential.
//!
//! - A stated `access` decides.
//! - Otherwise a store is closed, unless it *keeps open*: it is older than that option, or is restored from data that was
//!   open. Each version of the configuration inherits this mark, so a rollback brings the former clients back.
//! - `local` and the operator write their members' files themselves, so their stores keep open too.
//! - The leader gives a closed store its CA with its next version. Until then it serves no client.

use std::io;

use base::StateFile;
use base::atomic::Fsync;
use keys::Authority;
use operator_api::MemberConfig;
use operator_api::config::group::{CLIENT_CA, CLIENT_CRL};
use operator_api::config::{Deployment, StoreAccess};

use crate::config::effective::Part;
use crate::config::live::LiveConfig;
use crate::config::version::Version;

/// Marks a data directory that was empty when a release with the option `access` first used it.
const FILE: &str = "closed-by-default.json";

/// Members of older log formats would refuse or drop these options.
const OPTIONS: [&str; 4] = [
    StoreAccess::OPTION,
    "service.alternativeNames",
    CLIENT_CA,
    CLIENT_CRL,
];
pub(super) const FORMAT: u32 = 16;

/// Whether this member keeps its store open while the group has no configuration. Call it before the node starts. Blocks.
pub(crate) fn keeps_open(own: &MemberConfig, part: Part) -> io::Result<bool> {
    if !is_closed_by_default(own) || part != Part::Member {
        return Ok(true);
    }
    let file = StateFile::<bool>::new(&own.data_dir, FILE);
    if !file.path().try_exists()? && !replication::has_trace_of_group(&own.data_dir) {
        file.write(&true, Fsync::Yes)?;
    }
    Ok(!file.path().try_exists()?)
}

pub(super) fn is_closed_by_default(own: &MemberConfig) -> bool {
    own.service.store().is_some() && own.deployment() == Deployment::Machine
}

impl Version {
    /// Whether the store is closed. `own` decides while the group stores no options.
    pub(super) fn is_closed(&self, own: &MemberConfig) -> bool {
        let stated = self.stated_access(own);
        stated.map_or(!self.keeps_open, |access| access == StoreAccess::Closed)
    }

    fn stated_access(&self, own: &MemberConfig) -> Option<StoreAccess> {
        match &self.config {
            Some(config) => config.access(),
            None => own.service.store()?.access,
        }
    }
}

impl LiveConfig {
    /// Completes the `next` version, before it is committed.
    pub(super) fn complete_access(&self, next: &mut Version) -> anyhow::Result<()> {
        let own = self.own();
        next.keeps_open |= !is_closed_by_default(&own);
        let is_set = |option: &&str| {
            next.config
                .iter()
                .any(|config| config.options.contains_key(*option))
        };
        if let Some(option) = OPTIONS
            .into_iter()
            .find(is_set)
            .filter(|_| self.may_have_older_peers())
        {
            anyhow::bail!("upgrade all members and edge caches before the group stores {option}");
        }
        if next.authority.is_none() && next.is_closed(&own) {
            next.authority = Some(Authority::generate()?);
        }
        Ok(())
    }

    pub(super) fn may_have_older_peers(&self) -> bool {
        self.0.keeps_open && is_closed_by_default(&self.own()) && self.node().group_format() < FORMAT
    }

    /// Whether the store is open although no option says so.
    pub fn is_open_by_inheritance(&self) -> bool {
        let (version, effective) = (self.in_force().1, self.effective());
        let own = &effective.config;
        is_closed_by_default(own)
            && version.keeps_open
            && version.stated_access(own).is_none()
            && !own.service.is_closed_by_files()
    }
}

#[cfg(test)]
mod tests {
    use operator_api::ServiceKind;
    use operator_api::config::group::placeholder;
    use serde_json::json;

    use super::*;

    fn own() -> MemberConfig {
        serde_json::from_value(placeholder(ServiceKind::Kv)).unwrap()
    }

    #[test]
    fn stated_access_decides_and_otherwise_only_a_stored_version_of_an_earlier_release_is_open() {
        for (mark, access, is_closed) in [
            (None, None, false),
            (None, Some("closed"), true),
            (Some(false), None, true),
            (Some(false), Some("open"), false),
        ] {
            let mut stored = json!({"config": {"options": {}}, "comment": "", "changed": []});
            mark.inspect(|mark| stored["keepsOpen"] = json!(mark));
            access.inspect(|access| stored["config"]["options"][StoreAccess::OPTION] = json!(access));
            let version: Version = serde_json::from_value(stored).unwrap();
            let again: Version = serde_json::from_value(json!(version)).unwrap();
            assert_eq!(again.is_closed(&own()), is_closed, "{mark:?} {access:?}");
        }
        assert!(
            Version::default().is_closed(&own()),
            "a lost version opens nothing"
        );
    }

    #[test]
    fn data_directory_keeps_open_only_if_an_earlier_release_has_filled_it() {
        for is_earlier in [false, true] {
            let (dir, mut own) = (tempfile::tempdir().unwrap(), own());
            own.data_dir = dir.path().to_owned();
            if !is_earlier {
                assert!(!keeps_open(&own, Part::Member).unwrap());
            }
            std::fs::create_dir(dir.path().join("log")).unwrap();
            assert_eq!(keeps_open(&own, Part::Member).unwrap(), is_earlier);
        }
    }
}
