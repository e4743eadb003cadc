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
use replication::{FORMAT_FLOOR, LOG_FORMAT, Node, below_floor};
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
/// A cache that polls for this long without a report is below the format floor, because later versions report every 5 s.
const UNREPORTED_MAX: Duration = Duration::from_mins(1);
/// What members of the previous release pass on as the format of a cache whose first report is still to come.
const NO_REPORT_YET: u32 = 6;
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
    /// The newest log format of its version. Only a cache below the floor states none.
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
    /// `None` until the first report.
    format: Option<u32>,
    /// For how long the cache has polled this member before its first report.
    unreported: Duration,
}

impl Heard {
    /// Whether the cache runs, and is below the format floor.
    fn is_older(&self) -> bool {
        let is_overdue = self.unreported >= UNREPORTED_MAX;
        self.age().is_some() && self.format.map_or(is_overdue, |format| format < FORMAT_FLOOR)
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
    pub(super) fn hear(&self, report: CheckIn, is_direct: bool) {
        if report.format == Some(NO_REPORT_YET) {
            return;
        }
        let at = Instant::now().checked_sub(report.age);
        self.update(&report.name, |heard| {
            let is_newer = heard
                .at
                .is_none_or(|before| Some(before + CHECK_IN_INTERVAL / 2) < at);
            if is_direct || is_newer || heard.format.is_none() {
                (heard.at, heard.is_direct) = (at, is_direct);
                (heard.problems, heard.format) = (shortened(&report.problems), report.format.or(Some(0)));
            }
        });
    }

    /// Records that a cache has polled this member for another `interval`.
    fn hear_poll(&self, name: &str, interval: Duration) {
        self.update(name, |heard| {
            if heard.format.is_none() {
                (heard.at, heard.is_direct) = (Some(Instant::now()), true);
                heard.unreported += interval;
            }
        });
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Heard)) {
        let (mut known, name) = (self.known.lock(), shortened(name));
        if known.len() < CACHES_MAX || known.contains_key(&name) {
            change(known.entry(name).or_default());
        }
    }

    /// Whether the cache of this name is below the format floor.
    pub(super) fn is_older(&self, name: &str) -> bool {
        self.known
            .lock()
            .get(&shortened(name))
            .is_some_and(Heard::is_older)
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
                    format: Some(heard.format.or(heard.is_older().then_some(0))?),
                })
            })
            .collect()
    }

    /// Tells `node` the newest format that all known caches read. Never returns.
    pub(super) async fn limit_format(&self, node: &Node) {
        let (mut of_members, mut listened) = (0, Duration::ZERO);
        loop {
            base::next_tick(super::REPORT_INTERVAL).await;
            // A member that is not ready takes no reports, so a missing one proves nothing.
            let is_ready = node.status().ready;
            for (cache, idle) in node.edge_caches() {
                // A refused cache pauses between its polls.
                if is_ready && (idle.is_zero() || idle < CHECK_IN_INTERVAL && self.is_older(&cache.name)) {
                    self.hear_poll(&cache.name, super::REPORT_INTERVAL);
                }
            }
            if std::mem::replace(&mut of_members, node.members_format()) != of_members {
                listened = Duration::ZERO;
            } else if listened < LISTENS_FOR && is_ready {
                listened += super::REPORT_INTERVAL;
            }
            let oldest = self.oldest_format().min(of_members);
            if listened >= LISTENS_FOR {
                node.set_caches_format(oldest);
            }
        }
    }

    /// The newest format that all known caches read. One without a report allows nothing above the floor.
    fn oldest_format(&self) -> u32 {
        let mut known = self.known.lock();
        known.retain(|_, heard| self.file.is_some() || heard.age().is_some());
        let formats = known.values().map(|heard| heard.format.unwrap_or(FORMAT_FLOOR));
        formats.min().unwrap_or(u32::MAX)
    }

    /// The findings of a group that uses the log format `format`, and whose members all read `of_members`.
    pub(super) fn findings(&self, format: u32, of_members: u32) -> Vec<Finding> {
        let known = self.known.lock();
        let findings = known.iter().filter_map(|(name, heard)| match heard.age() {
            Some(_) if heard.is_older() => Some(Reason::CacheAlarm.finding(below_floor(&format!("the edge cache {name}")))),
            Some(_) if heard.format.is_none() => None,
            Some(_) if heard.format < Some(format) => {
                let problem = format!(
                    "the edge cache {name} is older than the group's log format, so it may ignore access rules and boot profiles"
                );
                Some(Reason::CacheAlarm.finding(problem).with_advice("upgrade it"))
            }
            Some(_) if heard.problems.is_empty() => {
                let problem = format!(
                    "the edge cache {name} runs an older version, so the features after log format {format} wait"
                );
                (heard.format < Some(of_members)).then(|| Reason::OlderCache.finding(problem))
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

    /// Whether the verdict covers the edge cache with this name.
    pub fn knows(&self, name: &str) -> bool {
        self.known.lock().contains_key(name)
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

fn shortened(text: &str) -> String {
    base::printable(&text[..text.floor_char_boundary(TEXT_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(format: Option<u32>) -> CheckIn {
        CheckIn {
            name: "edge".to_owned(),
            format,
            ..CheckIn::default()
        }
    }

    fn reasons(caches: &Caches, of_group: u32, of_members: u32) -> String {
        String::from_iter(
            caches
                .findings(of_group, of_members)
                .into_iter()
                .map(|finding| finding.reason),
        )
    }

    #[test]
    fn cache_below_the_floor_is_refused_and_degrades_the_group_until_its_upgrade() {
        let caches = Caches::from_file(None);
        let state = || {
            (
                caches.is_older("edge"),
                reasons(&caches, FORMAT_FLOOR, FORMAT_FLOOR),
            )
        };
        let (served, refused) = ((false, String::new()), (true, "CacheAlarm".to_owned()));
        caches.hear(report(Some(NO_REPORT_YET)), false);
        caches.hear_poll("edge", UNREPORTED_MAX / 2);
        assert_eq!((state(), caches.direct().len()), (served.clone(), 0));
        caches.hear_poll("edge", UNREPORTED_MAX / 2);
        assert_eq!((state(), caches.direct().len()), (refused.clone(), 1));
        for (format, expected) in [
            (Some(FORMAT_FLOOR), served),
            (None, refused.clone()),
            (Some(14), refused),
        ] {
            caches.hear(report(format), true);
            assert_eq!(state(), expected, "{format:?}");
        }
    }

    #[test]
    fn known_cache_holds_the_next_format_back() {
        let (caches, next) = (Caches::from_file(None), FORMAT_FLOOR + 1);
        caches.hear_poll("edge", Duration::ZERO);
        assert_eq!(caches.oldest_format(), FORMAT_FLOOR);
        caches.hear(report(Some(FORMAT_FLOOR)), true);
        assert_eq!(caches.oldest_format(), FORMAT_FLOOR);
        assert_eq!(reasons(&caches, FORMAT_FLOOR, next), "OlderCache");
        assert_eq!(reasons(&caches, next, next), "CacheAlarm");
        caches.hear(report(Some(next)), true);
        assert_eq!(
            (caches.oldest_format(), reasons(&caches, next, next)),
            (next, String::new())
        );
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
