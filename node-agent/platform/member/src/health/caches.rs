//! Edge caches in the group's verdict. Each reports to one member, and members pass that on in their own reports. Members
//! on machines store the names, so that a restart does not hide a missing cache.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::atomic::Fsync;
use base::{StateFile, blocking};
use operator_api::MemberConfig;
use operator_api::config::Deployment;
use operator_api::verdict::{Finding, Reason};
use parking_lot::Mutex;
use replication::edge::UpstreamLink;
use replication::{Feature, LOG_FORMAT, Node};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Lacks;
use super::own_ports::OwnPorts;
use crate::config::LiveConfig;

const CHECK_IN_INTERVAL: Duration = Duration::from_secs(5);
/// A cache counts as missing after this long. It allows for a lost report and a failover on a slow WAN link.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How long the members listen for older caches once they all read a new format. The member that was upgraded last may be
/// the only one that a cache has talked to, and caches retry each second.
const LISTENS_FOR: Duration = Duration::from_secs(10);
/// The format of a cache that sends no reports, as those of 693aa96 do.
const UNREPORTED_FORMAT: u32 = Feature::AtomicSourceChanges.format();
/// The format of a cache whose reports state none, as those of cdc92fe8 do.
const UNSTATED_FORMAT: u32 = Feature::DeclaredRecords.format();
/// Maximum number of caches that the verdict covers.
const CACHES_MAX: usize = 256;
/// Maximum length of a cache's name, and of its problems, in bytes.
const TEXT_BYTES_MAX: usize = 512;

/// The name that stands for the caches in a damaged file. Like any cache that does not report, it is a finding and holds
/// the log format back, until the administrator forgets it.
const LOST_NAMES: &str = "lost-names";

const HEALTH_PART: &str = "link to the group";

/// An edge cache's account of itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CheckIn {
    name: String,
    /// Empty if it has none.
    problems: String,
    /// The time since a member received this.
    age: Duration,
    /// The newest log format of its version.
    format: Option<u32>,
}

/// On an edge cache: reports its health to the group, and raises an alarm while no member responds. A link may pass reports and
/// nothing larger, so `stall` says for how long the copying has failed, and why. Never returns.
pub async fn check_in(
    config: LiveConfig,
    (lacks, probed): (Lacks, super::PortsOf),
    (upstream, stall): (UpstreamLink, Stall),
) {
    let (health, ports, mut heard) = (config.node().health(), OwnPorts::default(), Instant::now());
    let reporting = async {
        loop {
            let alarms = health.reasons().into_iter().filter(|alarm| alarm != DISCONNECTED);
            let problems = alarms
                .chain(config.node().status().alarm)
                .chain(lacks())
                .chain(ports.failures());
            let report = CheckIn {
                name: config.own().name.clone(),
                problems: Vec::from_iter(problems).join("; "),
                age: Duration::ZERO,
                format: Some(LOG_FORMAT),
            };
            if upstream
                .check_in(serde_json::to_vec(&report).unwrap_or_default().into())
                .await
            {
                heard = Instant::now();
                match stall().filter(|(lasts, _)| *lasts >= SILENCE_MAX) {
                    Some((_, why)) => health.trouble(HEALTH_PART, format!("{NOT_COPYING}: {why}")),
                    None => health.well(HEALTH_PART),
                }
            } else if heard.elapsed() >= SILENCE_MAX / 2 {
                health.trouble(HEALTH_PART, DISCONNECTED);
            }
            sleep(CHECK_IN_INTERVAL).await;
        }
    };
    tokio::join!(
        reporting,
        ports.run(&config, &lacks, probed),
        config.node().probe_writes()
    );
}

const DISCONNECTED: &str = "this edge cache reaches no member that has a leader, so its data may be stale";

const NOT_COPYING: &str =
    "this edge cache reaches its group but cannot copy from it, so its data may be stale";

/// Says for how long an edge cache has failed to copy its group's data, and why; `None` while that works.
pub type Stall = Arc<dyn Fn() -> Option<(Duration, String)> + Send + Sync>;

/// The edge caches that a member knows. Clones share them.
#[derive(Clone)]
pub struct Caches {
    /// `None` in a pod, where the operator knows which caches should run.
    file: Option<StateFile<Vec<String>>>,
    known: Arc<Mutex<BTreeMap<String, Heard>>>,
}

#[derive(Default)]
struct Heard {
    /// `None` if the cache has not reported since this member started.
    at: Option<Instant>,
    problems: String,
    is_direct: bool,
    /// 0 if it is unknown.
    format: u32,
    /// When this member first heard of the cache.
    first: Option<Instant>,
}

impl Heard {
    /// Whether the cache has only made requests so far, and its first report may still come.
    fn may_report(&self) -> bool {
        self.format == UNREPORTED_FORMAT && self.first.is_some_and(|first| first.elapsed() < SILENCE_MAX / 2)
    }

    /// `None` if the cache is missing.
    fn age(&self) -> Option<Duration> {
        Some(self.at?.elapsed()).filter(|age| *age < SILENCE_MAX)
    }
}

impl Caches {
    pub(super) fn open(config: &MemberConfig) -> Self {
        let file = (config.deployment() != Deployment::Pod)
            .then(|| StateFile::new(&config.data_dir, "edge-caches.json"));
        Self::from_file(file)
    }

    fn from_file(file: Option<StateFile<Vec<String>>>) -> Self {
        let names = file.as_ref().and_then(|file| {
            file.read().unwrap_or_else(|error| {
                tracing::warn!(%error, "the names of the edge caches are lost");
                Some(vec![LOST_NAMES.to_owned()])
            })
        });
        let known = names.into_iter().flatten().map(|name| (name, Heard::default()));
        Self {
            file,
            known: Arc::new(Mutex::new(known.collect())),
        }
    }

    /// Records a report, which has come from the cache itself if `is_direct`.
    pub(super) fn hear(&self, mut report: CheckIn, is_direct: bool) {
        for text in [&mut report.name, &mut report.problems] {
            *text = base::printable(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        }
        let (mut known, at) = (self.known.lock(), Instant::now().checked_sub(report.age));
        if known.get(&report.name).map_or(known.len() < CACHES_MAX, |heard| {
            // A cache's own report counts for more than the fact that it has made a request.
            let is_reported = report.format != Some(UNREPORTED_FORMAT);
            if is_reported != (heard.format > UNREPORTED_FORMAT) {
                return is_reported;
            }
            is_direct
                || heard
                    .at
                    .is_none_or(|before| Some(before + CHECK_IN_INTERVAL / 2) < at)
        }) {
            let first = known.get(&report.name).and_then(|heard| heard.first).or(at);
            known.insert(
                report.name,
                Heard {
                    at,
                    first,
                    problems: report.problems,
                    format: report.format.unwrap_or(UNSTATED_FORMAT),
                    is_direct,
                },
            );
        }
    }

    /// The reports to pass on. Hearsay is left out, because each hop would make it look younger.
    pub(super) fn direct(&self) -> Vec<CheckIn> {
        let known = self.known.lock();
        let direct = known.iter().filter(|(_, heard)| heard.is_direct);
        direct
            .filter_map(|(name, heard)| {
                Some(CheckIn {
                    age: heard.age().filter(|age| *age < SILENCE_MAX / 2)?,
                    name: name.clone(),
                    problems: heard.problems.clone(),
                    format: Some(heard.format),
                })
            })
            .collect()
    }

    /// Tells `node` the newest format that all known caches read. Never returns.
    pub(super) async fn limit_format(&self, node: &Node) {
        let (mut of_members, mut listened) = (0, Duration::ZERO);
        loop {
            base::next_tick(super::REPORT_INTERVAL).await;
            for (cache, _) in node.edge_caches().into_iter().filter(|(_, idle)| idle.is_zero()) {
                self.hear(
                    CheckIn {
                        name: cache.name,
                        format: Some(UNREPORTED_FORMAT),
                        ..CheckIn::default()
                    },
                    true,
                );
            }
            if std::mem::replace(&mut of_members, node.members_format()) != of_members {
                listened = Duration::ZERO;
            } else if listened < LISTENS_FOR && node.status().ready {
                listened += super::REPORT_INTERVAL;
            }
            let mut known = self.known.lock();
            known.retain(|_, heard| self.file.is_some() || heard.age().is_some());
            let oldest = known
                .values()
                .map(|heard| heard.format.max(UNREPORTED_FORMAT))
                .fold(of_members, u32::min);
            if listened >= LISTENS_FOR {
                node.set_caches_format(oldest);
            }
        }
    }

    /// The findings of a group that uses the log format `format`, and whose members all read `of_members`.
    pub(super) fn findings(&self, format: u32, of_members: u32) -> Vec<Finding> {
        let known = self.known.lock();
        let findings = known.iter().filter_map(|(name, heard)| match heard.age() {
            Some(_) if heard.may_report() => None,
            Some(_) if heard.format < format => {
                let problem = format!(
                    "the edge cache {name} is older than the group's log format, so it may ignore access rules and boot profiles"
                );
                Some(Reason::CacheAlarm.finding(problem).with_advice("upgrade it"))
            }
            Some(_) if heard.problems.is_empty() => {
                let problem = format!(
                    "the edge cache {name} runs an older version, so the features after log format {format} wait"
                );
                (heard.format < of_members).then(|| Reason::OlderCache.finding(problem))
            }
            Some(_) => Some(Reason::CacheAlarm.finding(format!("the edge cache {name} needs help: {}", heard.problems))),
            None if name == LOST_NAMES => {
                let problem = "the leader's edge-caches.json was damaged, so an edge cache may be missing unnoticed";
                Some(Reason::CacheUnreachable.finding(problem).with_advice(format!(
                    "check that all edge caches run, then run `quorate-agent members forget-cache {name}`"
                )))
            }
            None => self.file.is_some().then(|| {
                let finding = Reason::CacheUnreachable.finding(format!("the edge cache {name} does not report"));
                finding.with_advice(format!(
                    "check it and its WAN link. If it is gone for good, run `quorate-agent members forget-cache {name}`"
                ))
            }),
        });
        findings.collect()
    }

    /// Stops expecting reports from a cache, until it sends another. Returns whether it was known.
    pub fn forget(&self, name: &str) -> bool {
        self.known.lock().remove(name).is_some()
    }

    /// Stores the names whenever they change. Returns only in a pod.
    pub(super) async fn store(&self) {
        let names = || Vec::from_iter(self.known.lock().keys().cloned());
        let mut stored = names();
        while let Some(file) = self.file.clone() {
            base::next_tick(super::REPORT_INTERVAL).await;
            let names = names();
            if names != stored {
                let write = move || file.write(&names, Fsync::Yes).map(|()| names);
                // A failed write is retried. A bad disk has its own alarm.
                stored = blocking(write).await.flatten().unwrap_or(stored);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_that_is_older_than_the_groups_format_degrades_it_once_a_report_is_overdue() {
        let reasons = |format, age, of_group| {
            let caches = Caches::from_file(None);
            caches.hear(
                CheckIn {
                    format,
                    age,
                    ..CheckIn::default()
                },
                true,
            );
            String::from_iter(
                caches
                    .findings(of_group, LOG_FORMAT)
                    .into_iter()
                    .map(|finding| finding.reason),
            )
        };
        let (unreported, overdue) = (Some(UNREPORTED_FORMAT), SILENCE_MAX / 2);
        assert_eq!(reasons(unreported, Duration::ZERO, LOG_FORMAT), "");
        assert_eq!(reasons(unreported, overdue, LOG_FORMAT), "CacheAlarm");
        assert_eq!(reasons(None, Duration::ZERO, LOG_FORMAT), "CacheAlarm");
        assert_eq!(reasons(None, Duration::ZERO, UNSTATED_FORMAT), "OlderCache");
        assert_eq!(reasons(Some(LOG_FORMAT), Duration::ZERO, LOG_FORMAT), "");
    }

    #[test]
    fn damaged_list_of_caches_is_a_finding_until_it_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::new(dir.path(), "edge-caches.json");
        assert!(
            Caches::from_file(Some(file.clone()))
                .findings(LOG_FORMAT, LOG_FORMAT)
                .is_empty()
        );
        std::fs::write(file.path(), r#"["10.0."#).unwrap();
        let caches = Caches::from_file(Some(file));
        assert_eq!(caches.findings(LOG_FORMAT, LOG_FORMAT).len(), 1);
        assert!(caches.forget(LOST_NAMES));
        assert!(caches.findings(LOG_FORMAT, LOG_FORMAT).is_empty());
    }
}
