//! Gathers the reports from which the group's verdict is judged: writes this member's, and fetches those of the others.

mod backups;
mod caches;
mod client_port;
mod differences;
pub mod discovery;
mod files;
mod metrics;
mod origin;
mod own;
mod own_ports;
mod peer_port;
mod probe;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use keys::{KeyReport, PeerKeys};
use operator_api::config::{Deployment, ServiceKind};
use operator_api::verdict::{ContinuousStatus, Finding, GroupOrigin, MemberReport, Reason, Verdict};
use parking_lot::Mutex;
use replication::{Node, NodeId, Slowness};
use tokio::sync::watch;

use crate::config::{LiveConfig, Tally};
use crate::health::discovery::Discovery;
pub use backups::Backups;
pub use caches::Stall;
pub use caches::{Caches, check_in};
pub use client_port::HEALTH_PART as CLIENT_PORT_HEALTH_PART;
pub use files::FilesReport;
pub use origin::{Origin, RestoreRequest};
pub use probe::{ClientPorts, Port, PortsOf, Protocol};

/// How often a member publishes its report, and fetches the others'.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// A member counts as unreachable after this many failed fetches in a row.
const FAILURES_MAX: u32 = 2;

const STATE_FILES_HEALTH_PART: &str = "state files";

/// Returns why the service is not ready yet, or `None` if it is.
pub type Lacks = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// What the monitor observes.
pub struct Observed {
    /// The member's Raft node.
    pub node: Node,
    /// Its configuration.
    pub config: LiveConfig,
    /// Why its service is not ready.
    pub lacks: Lacks,
    /// Its client ports.
    pub probed: PortsOf,
    /// What gossip knows.
    pub discovery: Discovery,
    /// Whether the member only votes.
    pub is_witness: bool,
    /// Whether the member serves downloads without a quorum.
    pub read_only: watch::Receiver<bool>,
    /// When the group was last backed up.
    pub backups: Backups,
    /// What the group began from.
    pub origin: Origin,
}

/// The health monitor of one member. Clones share it.
#[derive(Clone)]
pub struct Monitor(Arc<Shared>);

struct Shared {
    observed: Observed,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    recent: Mutex<own::Recent>,
    caches: Caches,
    ports: own_ports::OwnPorts,
}

/// What members exchange.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct Report {
    #[serde(flatten)]
    member: MemberReport,
    keys: Option<KeyReport>,
    #[serde(flatten)]
    files: FilesReport,
    #[serde(default)]
    caches: Vec<caches::CheckIn>,
    continuous: Option<ContinuousStatus>,
    origin: Option<origin::Record>,
    http_port: Option<u16>,
    #[serde(default)]
    ignores_restore: bool,
}

/// What this member knows of another.
#[derive(Debug, Clone)]
enum Peer {
    /// Its last report, and the number of fetches that have failed since.
    Reported(Box<Report>, u32),
    Unreachable(String),
}

impl Monitor {
    /// Creates a monitor, which knows no other member until it [runs](Self::run).
    pub fn new(observed: Observed) -> Self {
        Self(Arc::new(Shared {
            caches: Caches::open(&observed.config.own()),
            ports: own_ports::OwnPorts::default(),
            observed,
            peers: Mutex::default(),
            recent: Mutex::default(),
        }))
    }

    /// The group's verdict, from this member's state now and the others' last reports.
    pub fn verdict(&self) -> Verdict {
        let (mut own, others) = (self.own_report(), self.reports());
        if self.is_leader_gone(&own, &others) {
            own.leader_id = None;
        }
        self.judge(&own, &others)
    }

    fn judge(&self, own: &MemberReport, others: &[MemberReport]) -> Verdict {
        let node = &self.0.observed.node;
        // A service's files are outside the log, so no space is reserved for them.
        let stores_changes = !own.service.is_some_and(ServiceKind::has_files)
            && node.takes_commands()
            && !node.are_writes_stalled();
        let mut verdict = Verdict::judge_storing(own, others, unix_seconds(), stores_changes);
        if !own.leads {
            return verdict;
        }
        if self.0.ports.are_reads_failing() {
            verdict.add_failing_reads();
        }
        if node.are_writes_stalled() {
            verdict.add_stalled_writes();
        }
        let name = |id| Some(&own.members.iter().find(|member| member.node_id == id)?.name);
        let mut findings = Vec::new();
        for (id, part) in node.slow_parts() {
            findings.extend(name(id).map(|name| match part {
                Slowness::Disk(time) => Finding::slow_disk(name, time),
                Slowness::Link(time) => Finding::slow_link(name, time),
                Slowness::Pauses(time) => Finding::pausing(name, time),
            }));
        }
        for (id, ahead_ms) in node.wrong_clocks() {
            findings.extend(name(id).map(|name| Finding::wrong_clock(name, ahead_ms)));
        }
        findings.extend(self.caches().findings(node.group_format(), node.members_format()));
        findings.extend(self.config_notices(&own.name));
        findings.extend(origin::ignored(&self.ignoring_restore(own)));
        if let Some(status) = &*self.backups().continuous().borrow() {
            findings.extend(status.findings(unix_seconds()));
        }
        findings.extend(self.0.observed.config.effective().revoked.iter().map(|name| {
            Reason::RevokedToken.finding(format!(
                "the tokens file lists a revoked token of {name}, which stays invalid"
            ))
        }));
        if self.0.observed.config.is_open_by_inheritance() {
            findings.push(Reason::OpenStore.finding("the store is open as before: state its `access`"));
        }
        if self.0.observed.config.own().deployment() != Deployment::Local && self.backups().are_missing() {
            findings.push(Reason::NoBackup.finding("the group has never been backed up"));
        }
        findings.into_iter().for_each(|finding| verdict.add(finding));
        verdict
    }

    /// What the group began from; `None` outside a group.
    pub fn origin(&self) -> Option<GroupOrigin> {
        self.0.observed.origin.of(&self.0.observed.node.status())
    }

    /// The last log index that a group on machines has from its backup, unless that came from the archive with this ID.
    pub fn restored_elsewhere(&self, archive: &str) -> Option<u64> {
        let observed = &self.0.observed;
        let is_elsewhere = observed.origin.is_from(archive, &observed.node.status()) == Some(false)
            && observed.config.own().deployment() == Deployment::Machine;
        self.origin()
            .filter(|_| is_elsewhere)?
            .last_index?
            .try_into()
            .ok()
    }

    /// The members whose restore options had no effect.
    fn ignoring_restore(&self, own: &MemberReport) -> Vec<String> {
        let mut names = self.of_peers(|report| report.ignores_restore.then(|| report.member.name.clone()));
        let observed = &self.0.observed;
        names.extend(
            observed
                .origin
                .is_request_ignored(&observed.node.status())
                .then(|| own.name.clone()),
        );
        names.sort();
        names
    }

    /// A part of the last report of each member that this one reaches.
    fn of_peers<T>(&self, part: impl Fn(&Report) -> Option<T>) -> Vec<T> {
        let peers = self.0.peers.lock();
        let parts = peers.values().filter_map(|peer| match peer {
            Peer::Reported(report, _) => part(report),
            Peer::Unreachable(_) => None,
        });
        parts.collect()
    }

    /// The edge caches that the verdict covers.
    pub fn caches(&self) -> &Caches {
        &self.0.caches
    }

    /// The last reports of the members that this one reaches.
    pub fn reports(&self) -> Vec<MemberReport> {
        self.of_peers(|report| Some(report.member.clone()))
    }

    /// Counts the members that `agree` with this one.
    pub fn tally(&self, agree: impl Fn(&MemberReport, &FilesReport) -> bool) -> Tally {
        let members = self.0.observed.node.status().members.len();
        let mut tally = Tally {
            members,
            agreeing: 1,
            ..Tally::default()
        };
        for peer in self.0.peers.lock().values() {
            match peer {
                Peer::Reported(report, _) if report.member.is_witness => tally.witnesses += 1,
                Peer::Reported(report, _) => {
                    tally.agreeing += usize::from(agree(&report.member, &report.files))
                }
                Peer::Unreachable(_) => tally.absent += 1,
            }
        }
        tally
    }

    /// The credentials of the other members.
    pub fn peer_keys(&self) -> Vec<PeerKeys> {
        let (status, peers) = (self.0.observed.node.status(), self.0.peers.lock());
        let others = status
            .members
            .into_iter()
            .filter(|member| Some(member.id) != status.node_id);
        let others = others.map(|member| PeerKeys {
            name: member.name,
            is_voter: member.voter,
            is_reachable: !matches!(peers.get(&member.id), Some(Peer::Unreachable(_))),
            report: match peers.get(&member.id) {
                Some(Peer::Reported(report, _)) => report.keys.clone(),
                _ => None,
            },
        });
        others.collect()
    }

    /// When the group was last backed up.
    pub fn backups(&self) -> &Backups {
        &self.0.observed.backups
    }

    /// Exchanges reports. `are_sources_agreed` receives whether all members are known to have the same file sources.
    /// Never returns.
    pub async fn run(self, are_sources_agreed: watch::Sender<bool>) {
        let (observed, caches) = (&self.0.observed, self.caches().clone());
        observed.node.on_check_in(move |bytes| {
            if let Ok(report) = serde_json::from_slice(bytes) {
                caches.hear(report, true);
            }
        });
        let caches = self.caches().clone();
        observed.node.refuse_caches_if(move |name| caches.is_older(name));
        let probing = async {
            if !observed.is_witness {
                self.0
                    .ports
                    .run(&observed.config, &observed.lacks, observed.probed)
                    .await;
            }
        };
        tokio::join!(
            self.caches().store(),
            self.caches().limit_format(&observed.node),
            probing,
            self.publish(&are_sources_agreed),
            self.fetch(),
            self.0.observed.node.probe_writes(),
            self.probe_client_port()
        );
    }

    async fn publish(&self, are_sources_agreed: &watch::Sender<bool>) {
        let (observed, mut peer_port) = (&self.0.observed, peer_port::PeerPort::default());
        loop {
            self.sample();
            let (mut own, others) = (self.own_report(), self.reports());
            self.backups()
                .adopt(others.iter().filter_map(|report| report.backup))
                .await;
            let status = observed.node.status();
            observed
                .origin
                .adopt(&status, self.of_peers(|report| report.origin.clone()))
                .await;
            match self.backups().alarm().or_else(|| observed.origin.alarm()) {
                Some(alarm) => observed.node.health().trouble(STATE_FILES_HEALTH_PART, alarm),
                None => observed.node.health().well(STATE_FILES_HEALTH_PART),
            }
            peer_port.update(&own, &others, &observed.node);
            let is_same_everywhere = observed.config.is_of_group()
                || observed.config.effective().config.deployment() != Deployment::Machine;
            are_sources_agreed.send_replace(is_same_everywhere || self.are_sources_agreed());
            own.verdict = own.leads.then(|| self.judge(&own, &others));
            let report = Report {
                member: own,
                keys: observed.config.keys().report(),
                files: self.files_report(),
                http_port: Some(client_port::http_port(observed)),
                caches: self.caches().direct(),
                continuous: self.backups().continuous().borrow().clone(),
                origin: observed.origin.record(&status),
                ignores_restore: observed.origin.is_request_ignored(&status),
            };
            let json = serde_json::to_vec(&report).unwrap_or_default();
            observed.node.publish_report(json.into());
            base::next_tick(REPORT_INTERVAL).await;
        }
    }

    async fn fetch(&self) {
        let node = &self.0.observed.node;
        loop {
            let status = node.status();
            let others = Vec::from_iter(
                status
                    .members
                    .iter()
                    .map(|member| member.id)
                    .filter(|id| Some(*id) != status.node_id),
            );
            self.0.peers.lock().retain(|id, _| others.contains(id));
            let fetches = others
                .iter()
                .map(async |id| self.record(*id, node.fetch_report(*id).await));
            tokio::join!(join_all(fetches), base::next_tick(REPORT_INTERVAL));
        }
    }

    fn record(&self, id: NodeId, fetched: Result<bytes::Bytes, String>) {
        let fetched = fetched.and_then(|bytes| {
            serde_json::from_slice(&bytes).map_err(|error| format!("its report is unreadable: {error}"))
        });
        let mut peers = self.0.peers.lock();
        let peer = match (fetched, peers.remove(&id)) {
            (Ok(report), _) => Peer::Reported(report, 0),
            (Err(_), Some(Peer::Reported(report, failures))) if failures + 1 < FAILURES_MAX => {
                Peer::Reported(report, failures + 1)
            }
            (Err(why), _) => Peer::Unreachable(why),
        };
        if let Peer::Reported(report, 0) = &peer {
            if let Some(status) = report
                .continuous
                .as_ref()
                .filter(|_| report.member.leads && !self.0.observed.node.lease().is_valid())
            {
                self.backups().follow(status);
            }
            report
                .caches
                .iter()
                .for_each(|cache| self.caches().hear(cache.clone(), false));
        }
        peers.insert(id, peer);
    }
}

fn unix_seconds() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or_default()
}
