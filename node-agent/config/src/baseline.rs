//! `config-baseline.json` in the data directory: a digest of each option as the member's own files had it when it last
//! needed no action. It tells an edit from a file that is merely stale.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base::atomic::Fsync;
use operator_api::config::group::GroupConfig;
use sha2::{Digest as _, Sha256};

use crate::writers::Writers;

const FILE: &str = "config-baseline.json";

/// Digests by option.
pub type Digests = BTreeMap<String, String>;

/// The result of the last comparison of the member's files with the group's configuration.
#[derive(Debug, Clone, Default)]
pub(super) struct OwnFiles {
    pub(super) baseline: Option<Digests>,
    /// The version that was compared.
    pub(super) version: u64,
    /// The values of the edited options.
    pub(super) edited: GroupConfig,
    /// Their digests, which are empty for removed ones.
    pub(super) edits: Digests,
    /// The edited options that differ only in what each machine decides for itself. They need no majority.
    pub(super) local: BTreeSet<String>,
    /// The edited rules of files that the group has never seen, as after a restore. They may be older than the group's.
    pub(super) undated: BTreeSet<String>,
    /// The digests of unedited options whose value in the group should come from the files, and differs from this one's.
    pub(super) stale: Digests,
    pub(super) running: Option<Digests>,
}

pub(super) fn read(data_dir: &Path) -> Option<Digests> {
    serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).ok()?).ok()
}

pub(super) fn write(data_dir: &Path, baseline: &Digests) -> std::io::Result<()> {
    base::small_file::replace(&data_dir.join(FILE), &serde_json::to_vec(baseline)?, Fsync::Yes)
}

/// Line endings do not count, because copies of a file may differ in them.
pub(super) fn digests_with(config: &GroupConfig, digest: impl Fn(&str) -> String) -> Digests {
    let digests = config.options.iter().map(|(option, value)| {
        let text = config
            .files
            .get(option)
            .map_or_else(|| value.to_string(), |text| text.replace("\r\n", "\n"));
        (option.clone(), digest(text.trim_end()))
    });
    digests.collect()
}

pub(super) fn digests(config: &GroupConfig) -> Digests {
    digests_with(config, |text| hex::encode(Sha256::digest(text)))
}

/// Returns the edited options that the group lacks, and moves all other edits into the baseline.
pub(super) fn edited(
    baseline: &mut Digests,
    own: &Digests,
    group: &Digests,
    writers: &Writers,
) -> BTreeSet<String> {
    let mut options = BTreeSet::from_iter(own.keys().chain(baseline.keys()).cloned());
    options.retain(|option| {
        let value = own.get(option);
        let is_open = value != baseline.get(option)
            && value != group.get(option)
            && (value.is_some() || writers.admit_files(option));
        if !is_open {
            baseline.remove(option);
            baseline.extend(value.map(|value| (option.clone(), value.clone())));
        }
        is_open
    });
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_file_that_differs_from_the_group_is_an_edit() {
        let one = |value: &str| {
            Digests::from_iter((!value.is_empty()).then(|| ("option".to_owned(), value.to_owned())))
        };
        let (files, command) = (
            Writers::of_files(&GroupConfig::default(), &BTreeSet::new()),
            Writers::default(),
        );
        for (case, [before, own, group], writers, is_edit) in [
            ("stale", ["a", "a", "b"], &files, false),
            ("edited", ["a", "b", "a"], &files, true),
            ("removed", ["a", "", "a"], &files, true),
            ("never set", ["", "", "a"], &files, false),
            ("committed", ["a", "b", "b"], &files, false),
            ("conflict", ["a", "b", "c"], &command, true),
            ("left to the command", ["a", "", "c"], &command, false),
        ] {
            let mut baseline = one(before);
            assert_eq!(
                edited(&mut baseline, &one(own), &one(group), writers).len(),
                usize::from(is_edit),
                "{case}"
            );
            assert_eq!(baseline, one(if is_edit { before } else { own }), "{case}");
        }
    }
}
