//! Keeps a new leader from undoing changes because its own copy of a directory is outdated. Pure.
//!
//! Each member remembers the version of each file on which its copy and the group last agreed: the baseline. If the
//! group has moved on from the baseline, a difference is not a change that was made on this machine. The file is then
//! [`Held`].

use std::collections::BTreeSet;

use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::held::{Hashes, Held};
use super::plan::SourceListing;

/// The state of one member's copy of a directory.
#[derive(Debug, Default)]
pub(super) struct Drift {
    /// `None` until this member has first compared its copy with the group's files.
    pub(super) baseline: Option<Hashes>,
    /// Whether the copies converge by themselves. A copy that has changed at all is then the newer one.
    converges: bool,
    /// While this member leads: the files that existed when it took over, and that it has not hashed yet.
    undecided: Option<BTreeSet<FilePath>>,
    /// The files that this leader leaves alone.
    pub(super) held: Held,
}

impl Drift {
    pub(super) fn new(baseline: Option<Hashes>, converges: bool) -> Self {
        Self {
            baseline,
            converges,
            ..Self::default()
        }
    }

    /// Records where the copy agrees with `group`, the group's files from this source. Returns the files that differ,
    /// and whether the baseline has changed.
    pub(super) fn compare(&mut self, listing: &SourceListing, group: &Hashes) -> (Vec<FilePath>, bool) {
        let mut is_changed = self.baseline.is_none();
        let converges = self.converges;
        let baseline = self.baseline.get_or_insert_with(|| match converges {
            true => group.clone(),
            false if group.is_empty() => Hashes::new(),
            // A machine that joins may have an old copy, with files that the group has removed since.
            false => listing.files.keys().map(|path| (path.clone(), UNKNOWN)).collect(),
        });
        let mut differing = Vec::new();
        for path in all_paths(listing, group, baseline) {
            match listing.version_of(&path) {
                None => {}
                Some(own) if own != group.get(&path).copied() => differing.push(path),
                Some(Some(agreed)) => is_changed |= baseline.insert(path, agreed) != Some(agreed),
                Some(None) => is_changed |= baseline.remove(&path).is_some(),
            }
        }
        (differing, is_changed)
    }

    /// On the leader, after [`Drift::compare`]: updates which files are held back.
    pub(super) fn decide(&mut self, listing: &SourceListing, group: &Hashes) {
        let Some(baseline) = &self.baseline else { return };
        let all = || all_paths(listing, group, baseline);
        self.undecided.get_or_insert_with(all).retain(|path| {
            let Some(own) = listing.version_of(path) else {
                return true;
            };
            let (agreed, in_group) = (baseline.get(path).copied(), group.get(path).copied());
            let is_outdated = if self.converges {
                own == agreed
            } else {
                in_group != agreed
            };
            if is_outdated {
                self.held.0.insert(path.clone(), None);
            }
            false
        });
        self.held.update(listing, group);
    }

    /// Call this when the member stops leading.
    pub(super) fn step_down(&mut self) {
        (self.undecided, self.held) = Default::default();
    }
}

fn all_paths(listing: &SourceListing, group: &Hashes, baseline: &Hashes) -> BTreeSet<FilePath> {
    let known = group.keys().chain(baseline.keys());
    listing.files.keys().chain(known).cloned().collect()
}

/// The baseline of a file whose history is unknown. No file has this hash.
const UNKNOWN: ContentHash = ContentHash([0; 32]);

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Parses `a1 b2`: the file `a` in version 1, and `b` in version 2.
    pub(crate) fn hashes(text: &str) -> Hashes {
        let file = |word: &str| {
            (
                FilePath::try_new(&word[..1]).unwrap(),
                ContentHash([word.as_bytes()[1]; 32]),
            )
        };
        text.split_whitespace().map(file).collect()
    }

    pub(crate) fn listing(text: &str) -> SourceListing {
        SourceListing {
            files: hashes(text)
                .into_iter()
                .map(|(path, hash)| (path, Some(hash)))
                .collect(),
            ..SourceListing::default()
        }
    }

    fn held(drift: &mut Drift, own: &str, group: &str) -> String {
        drift.compare(&listing(own), &hashes(group));
        drift.decide(&listing(own), &hashes(group));
        drift.held.differing().map(FilePath::as_str).collect()
    }

    fn follower_that_agreed_on(text: &str, converges: bool) -> Drift {
        let mut drift = Drift::new(None, converges);
        drift.compare(&listing(text), &hashes(text));
        drift
    }

    #[test]
    fn a_new_leader_undoes_no_change_addition_or_removal() {
        for converges in [false, true] {
            let mut drift = follower_that_agreed_on("a1 b1 d1", converges);
            assert_eq!(held(&mut drift, "a1 b1 d1", "a2 c1 d1"), "abc");
        }
    }

    #[test]
    fn a_new_leader_imports_what_was_changed_on_its_own_machine() {
        let mut drift = follower_that_agreed_on("a1 b1", false);
        assert_eq!(held(&mut drift, "a2 c1", "a1 b1"), "");
    }

    #[test]
    fn a_file_is_released_when_it_is_edited_or_agrees_again() {
        let mut drift = follower_that_agreed_on("a1 b1 c1", false);
        assert_eq!(held(&mut drift, "a1 b1 c1", "a2 b2 c2"), "abc");
        assert_eq!(held(&mut drift, "a3 b2 c1", "a2 b2 c2"), "c");
    }

    #[test]
    fn outdated_file_that_vanishes_from_the_copy_stays_held() {
        let mut drift = follower_that_agreed_on("a1", false);
        assert_eq!(held(&mut drift, "a1", "a2"), "a");
        assert_eq!(held(&mut drift, "", "a2"), "a");
    }

    #[test]
    fn a_new_machine_with_an_old_copy_changes_nothing_unless_the_copies_converge() {
        assert_eq!(held(&mut Drift::new(None, false), "a1 b1", "a2 c1"), "abc");
        assert_eq!(held(&mut Drift::new(None, true), "a1 b1", "a2 c1"), "");
        assert_eq!(held(&mut Drift::new(None, false), "a1 b1", ""), "");
    }
}
