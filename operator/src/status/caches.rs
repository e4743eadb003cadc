//! The status of a group's edge caches. Pure.

use std::collections::BTreeMap;

use operator_api::admin::ListedCache;
use operator_api::resources::CacheReport;

use crate::plan::Observed;
use crate::validate::Validated;

/// One report per site.
pub(super) fn reports(group: &Validated, observed: &Observed) -> Vec<CacheReport> {
    let heard = heard(observed);
    let reports = group.caches.iter().map(|caches| {
        let found = observed.caches.get(&caches.names.stateful_set());
        let pods = (0..caches.replicas).map(|ordinal| caches.names.pod(ordinal));
        let lacks = pods.filter_map(|pod| Some(heard.get(pod.as_str())?.lacks_bytes));
        let lacks = lacks.fold(0, u64::saturating_add);
        CacheReport {
            name: caches.names.cache.clone().unwrap_or_default(),
            replicas: caches.replicas,
            ready_replicas: found.map_or(0, |found| found.ready),
            // Round up to a power of two, because the exact number would cause constant status writes.
            lacks_bytes: (lacks > 0).then(|| {
                let rounded = lacks.checked_next_power_of_two();
                rounded
                    .and_then(|bytes| i64::try_from(bytes).ok())
                    .unwrap_or(i64::MAX)
            }),
        }
    });
    reports.collect()
}

/// The latest report from each edge cache, by name. A cache reports to whichever member it polls, so several members
/// may have a report; the newest one is used.
fn heard(observed: &Observed) -> BTreeMap<&str, &ListedCache> {
    let mut heard: BTreeMap<&str, &ListedCache> = BTreeMap::new();
    let details = observed.answers.values().flatten();
    let details = details.filter_map(|status| status.detail.as_ref());
    let neighbours = details.filter_map(|detail| detail.neighbours.as_ref());
    for cache in neighbours.flat_map(|neighbours| &neighbours.caches) {
        let latest = heard.entry(&cache.name).or_insert(cache);
        if cache.silent_ms < latest.silent_ms {
            *latest = cache;
        }
    }
    heard
}
