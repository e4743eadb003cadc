//! Compares the options that members take from their own files while their group stores none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use operator_api::verdict::MemberReport;
use replication::Health;
use tokio::time::Instant;

/// How long members may differ without an alarm. Copying a file to all machines takes a moment.
const ALARM_AFTER: Duration = Duration::from_secs(3);

const HEALTH_PART: &str = "options that differ";
const ADDRESSES_HEALTH_PART: &str = "virtual IP that differs";

/// Raises and clears the alarms about differences.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    differs_since: Option<Instant>,
}

impl Comparison {
    pub(super) fn update(&mut self, own: &MemberReport, others: &[MemberReport], health: &Health) {
        let differences = differences(own, others);
        self.differs_since =
            (!differences.is_empty()).then(|| self.differs_since.unwrap_or_else(Instant::now));
        if self
            .differs_since
            .is_none_or(|since| since.elapsed() < ALARM_AFTER)
        {
            health.well(HEALTH_PART);
            return health.well(ADDRESSES_HEALTH_PART);
        }
        let described = differences.iter().map(|(option, groups)| {
            let groups = Vec::from_iter(
                groups
                    .iter()
                    .map(|names| Vec::from_iter(names.iter().copied()).join(", ")),
            );
            format!("{option} ({})", groups.join(" versus "))
        });
        let alarm = format!(
            "the members' files differ in {}, so a failover would change the service: make them equal and reload, or run \
             `quorate-agent config apply`",
            Vec::from_iter(described).join(" and ")
        );
        health.trouble(HEALTH_PART, alarm);
        let groups = differences.get("addresses").map_or(&[][..], Vec::as_slice);
        let members: usize = groups.iter().map(BTreeSet::len).sum();
        match groups
            .iter()
            .any(|names| 2 * names.len() > members && !names.contains(own.name.as_str()))
        {
            true => health.ineligible(
                ADDRESSES_HEALTH_PART,
                "most members have other virtual IPs, so this one avoids leading",
            ),
            false => health.well(ADDRESSES_HEALTH_PART),
        }
    }
}

/// For each option that differs: the members' names, grouped by their value.
fn differences<'a>(
    own: &'a MemberReport,
    others: &'a [MemberReport],
) -> BTreeMap<&'a str, Vec<BTreeSet<&'a str>>> {
    let reports = others
        .iter()
        .chain([own])
        .filter(|report| is_comparable(own, report));
    let compared =
        Vec::from_iter(reports.filter_map(|report| Some((report.name.as_str(), report.options.as_ref()?))));
    let options: BTreeSet<_> = compared.iter().flat_map(|(_, options)| options.keys()).collect();
    let grouped = options.into_iter().filter_map(|option| {
        let mut by_value: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (name, options) in &compared {
            by_value.entry(options.get(option)).or_default().insert(*name);
        }
        let mut groups = Vec::from_iter(by_value.into_values());
        groups.sort();
        (groups.len() > 1).then_some((option.as_str(), groups))
    });
    grouped.collect()
}

/// Whether both reports have digests with the same key. A joining member lacks the group's key at first. The service is
/// the same on all members, so its digest tells.
fn is_comparable(own: &MemberReport, other: &MemberReport) -> bool {
    let both = own.options.as_ref().zip(other.options.as_ref());
    both.is_some_and(|(own, other)| own.get("service.kind") == other.get("service.kind"))
}

/// Whether every member is reachable, and none has other file sources than this one.
pub(super) fn are_sources_agreed(own: &MemberReport, others: &[MemberReport]) -> bool {
    let is_known = |report: &MemberReport| is_comparable(own, report) || report.is_witness;
    own.members.iter().all(|member| member.unreachable.is_none())
        && (others.iter().chain([own]).all(is_known) || others.is_empty())
        && !differences(own, others).contains_key("service.sources")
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
        let (own, edited, joining) = (report("a", "b"), [report("a", "c")], [report("x", "y")]);
        assert_eq!(
            Vec::from_iter(differences(&own, &edited).into_keys()),
            ["service.sources"]
        );
        assert!(differences(&own, &joining).is_empty() && !are_sources_agreed(&own, &joining));
    }
}
