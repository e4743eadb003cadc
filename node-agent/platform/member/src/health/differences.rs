//! Compares the options that members take from their own files while their group stores none.

use std::collections::{BTreeMap, BTreeSet};

use operator_api::verdict::MemberReport;

use crate::config::Digests;
use crate::health::Monitor;

impl Monitor {
    /// The options in which other members' files differ from this member's, each with the names of those members.
    pub fn differences(&self) -> BTreeMap<String, Vec<String>> {
        let (files, mut found) = (self.0.observed.config.compared(), BTreeMap::<_, Vec<_>>::new());
        for other in files.running.iter().flat_map(|_| self.reports()) {
            for option in differing(files.running.as_ref(), &other).into_iter().flatten() {
                found.entry(option.clone()).or_default().push(other.name.clone());
            }
        }
        found
    }

    /// Whether every member is reachable, and none has other file sources than this one.
    pub(super) fn are_sources_agreed(&self) -> bool {
        let files = self.0.observed.config.compared();
        let tally = self.tally(|other, _| {
            differing(files.running.as_ref(), other)
                .is_some_and(|options| !options.iter().any(|option| *option == "service.sources"))
        });
        tally.agreeing + tally.witnesses >= tally.members
    }
}

/// `None` unless both members have digests with the same key, which a joining member lacks at first. The service is the
/// same on all members, so its digest tells.
fn differing<'a>(own: Option<&'a Digests>, other: &'a MemberReport) -> Option<BTreeSet<&'a String>> {
    let (own, other) = own.zip(other.options.as_ref())?;
    let differs = |option: &str| own.get(option) != other.get(option);
    (!differs("service.kind")).then(|| {
        own.keys()
            .chain(other.keys())
            .filter(|option| differs(option))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_with_another_key_are_neither_a_difference_nor_an_agreement() {
        let report = |kind: &str, sources: &str| MemberReport {
            options: Some(
                [("service.kind", kind), ("service.sources", sources)]
                    .map(|(option, digest)| (option.into(), digest.into()))
                    .into(),
            ),
            ..MemberReport::default()
        };
        let (own, edited, joining) = (report("a", "b").options, report("a", "c"), report("x", "y"));
        assert_eq!(
            Vec::from_iter(differing(own.as_ref(), &edited).unwrap()),
            ["service.sources"]
        );
        assert_eq!(differing(own.as_ref(), &joining), None);
    }
}
