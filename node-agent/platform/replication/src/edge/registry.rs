//! A member's list of the edge caches that follow its group, with the last report of each. Edge caches are not members:
//! a lost one simply expires from the list.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::transport::proto;

/// Maximum number of listed edge caches. Further ones are still served.
const LISTED_MAX: usize = 256;
/// How long an edge cache stays listed after its last request.
const LISTED_FOR: Duration = Duration::from_secs(60 * 60);

/// What an edge cache reports about itself in its requests to members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EdgeCacheReport {
    /// The cache's configured name.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
    /// `host:port` at which the cache serves its clients.
    pub client_address: String,
    /// Bytes that the cache still has to fetch.
    pub lacks: u64,
}

impl From<proto::Guest> for EdgeCacheReport {
    fn from(report: proto::Guest) -> Self {
        Self {
            name: report.name,
            admin_address: report.admin_address,
            client_address: report.client_address,
            lacks: report.lacks,
        }
    }
}

impl From<EdgeCacheReport> for proto::Guest {
    fn from(report: EdgeCacheReport) -> Self {
        Self {
            name: report.name,
            admin_address: report.admin_address,
            client_address: report.client_address,
            lacks: report.lacks,
        }
    }
}

/// The edge caches that have sent requests to this member. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct EdgeCacheRegistry(Arc<Mutex<BTreeMap<String, Listing>>>);

#[derive(Debug)]
struct Listing {
    report: EdgeCacheReport,
    /// The number of requests from this edge cache that are in progress.
    requests: u32,
    /// When the last response ended.
    until: Instant,
}

/// A request in progress. Dropping it records the end of the response.
#[derive(Debug)]
pub(crate) struct ActiveRequest {
    edge_caches: EdgeCacheRegistry,
    name: String,
}

impl EdgeCacheRegistry {
    /// Lists an edge cache, and counts it as active until the returned guard is dropped. `None` if the list is full.
    pub(crate) fn receive(&self, report: EdgeCacheReport) -> Option<ActiveRequest> {
        self.receive_at(Instant::now(), report)
    }

    fn receive_at(&self, now: Instant, report: EdgeCacheReport) -> Option<ActiveRequest> {
        let mut seen = self.0.lock();
        seen.retain(|_, seen| seen.requests > 0 || now - seen.until < LISTED_FOR);
        if seen.len() >= LISTED_MAX && !seen.contains_key(&report.name) {
            return None;
        }
        let name = report.name.clone();
        let seen = seen.entry(name.clone()).or_insert_with(|| Listing {
            report: EdgeCacheReport::default(),
            requests: 0,
            until: now,
        });
        seen.report = report;
        seen.requests += 1;
        let edge_caches = self.clone();
        Some(ActiveRequest { edge_caches, name })
    }

    /// The listed edge caches, sorted by name, each with its idle time. The idle time is zero while a request is in
    /// progress.
    pub(crate) fn list(&self) -> Vec<(EdgeCacheReport, Duration)> {
        self.list_at(Instant::now())
    }

    fn list_at(&self, now: Instant) -> Vec<(EdgeCacheReport, Duration)> {
        let seen = self.0.lock();
        seen.values()
            .map(|seen| {
                let idle_for = if seen.requests > 0 {
                    Duration::ZERO
                } else {
                    now.saturating_duration_since(seen.until)
                };
                (seen.report.clone(), idle_for)
            })
            .collect()
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        if let Some(seen) = self.edge_caches.0.lock().get_mut(&self.name) {
            seen.requests -= 1;
            seen.until = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, lacks: u64) -> EdgeCacheReport {
        EdgeCacheReport {
            name: name.to_owned(),
            lacks,
            ..EdgeCacheReport::default()
        }
    }

    #[test]
    fn idle_time_starts_when_the_last_response_ends() {
        let edge_caches = EdgeCacheRegistry::default();
        let (first, second) = (
            edge_caches.receive(report("edge", 5)),
            edge_caches.receive(report("edge", 0)),
        );
        let later = Instant::now() + Duration::from_secs(9);
        assert_eq!(edge_caches.list_at(later), [(report("edge", 0), Duration::ZERO)]);
        drop(first);
        assert_eq!(edge_caches.list_at(later)[0].1, Duration::ZERO);
        drop(second);
        assert!(edge_caches.list_at(later)[0].1 > Duration::from_secs(1));
    }

    #[test]
    fn list_is_bounded_and_forgets_who_is_lost() {
        let edge_caches = EdgeCacheRegistry::default();
        for number in 0..LISTED_MAX {
            drop(edge_caches.receive(report(&number.to_string(), 0)));
        }
        assert!(edge_caches.receive(report("one more", 0)).is_none());
        let later = Instant::now() + LISTED_FOR;
        assert!(edge_caches.receive_at(later, report("one more", 0)).is_some());
        assert_eq!(edge_caches.list().len(), 1);
    }
}
