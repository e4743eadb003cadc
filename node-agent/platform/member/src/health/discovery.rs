//! Connects the gossip protocol to the member. Gossip has three uses. It shows administrators unreachable members and
//! broken links. It redirects connections to a member's new address. It tells a member without a quorum who leads.
//!
//! Gossip never decides who leads or what is committed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use net::gossip::{Facts, Gossip, Lifecycle, Member, Options, Secret, State, View};
use operator_api::MemberConfig;
use operator_api::admin::{Neighbour, Neighbours, Phi};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts, Registry};
use replication::{Node, NodeId, NodeStatus, Role};
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::config::LiveConfig;
use crate::config::machine::{known_hosts, seen_by_others};

/// This member's gossip view of the others, empty until gossip starts. Clones share it.
#[derive(Clone)]
pub struct Discovery {
    gossip: Arc<OnceLock<Gossip>>,
    /// Whether an administrator configured the gossip secret by hand on every member. If so, a host with a different
    /// secret is reported as misconfigured. Otherwise such a host may just be another group's pod that inherited a
    /// member's IP address.
    is_secret_typed: bool,
    /// Names of the group's unreachable members, separated by commas.
    silent: watch::Sender<String>,
}

impl Discovery {
    /// Creates it without starting gossip. `is_secret_typed`: an administrator supplies the secret, so it may be wrong.
    pub fn new(is_secret_typed: bool) -> Self {
        Self {
            gossip: Arc::default(),
            is_secret_typed,
            silent: watch::channel(String::new()).0,
        }
    }

    /// Starts gossiping with `seeds` (`host:port`). Gossip uses UDP, with the same port number as the TCP peer port.
    pub async fn begin(
        &self,
        config: &MemberConfig,
        seeds: Vec<String>,
        secret: Secret,
        registry: &Registry,
    ) -> anyhow::Result<()> {
        let mut known = known_hosts::read(&config.data_dir);
        let own = known.remove(&config.peer.advertise);
        let options = Options {
            name: config.name.clone(),
            listen: config.peer.listen,
            advertise: own_address(config, &seeds)
                .await
                .or_else(|error| own.ok_or(error))?,
            seeds: known.values().map(SocketAddr::to_string).chain(seeds).collect(),
            secret,
            group: config.service.kind().name().to_owned(),
        };
        let gossip = Gossip::start(options, Facts::default())
            .await
            .context("starting gossip")?;
        let suspicion = Suspicion::new(gossip.clone())?;
        registry.register(Box::new(suspicion))?;
        self.gossip.set(gossip).ok();
        Ok(())
    }

    /// Gossips with the members in the Raft membership, once this member has joined. This is for groups that the
    /// operator or `local` manages, whose shared secret is the admin token. Ends with `node`.
    pub async fn follow_members(self, live: LiveConfig, secret: Secret, node: Node, registry: Registry) {
        let mut changed = node.watch();
        let seeds: Vec<_> = loop {
            let status = node.status();
            if status.node_id.is_some() && !status.members.is_empty() {
                let others = status.members.into_iter();
                let others = others.filter(|member| Some(member.id) != status.node_id);
                break others.map(|member| member.peer_address).collect();
            }
            if changed.changed().await.is_err() {
                return;
            }
        };
        let mut told = String::new();
        while let Err(error) = self
            .begin(&live.effective().config, seeds.clone(), secret.clone(), &registry)
            .await
        {
            let error = format!("{error:#}");
            if error != told {
                tracing::warn!(error, "gossip is not running; the service works without it");
                told = error;
            }
            sleep(BEGIN_AGAIN).await;
        }
        self.follow(node, live).await;
    }

    /// Publishes this member's status, and applies what the others publish. Ends with `node`.
    pub async fn follow(self, node: Node, live: LiveConfig) {
        let Some(gossip) = self.gossip.get() else {
            return;
        };
        let (mut own, mut others) = (node.watch_roles(), gossip.changed());
        loop {
            let (status, config) = (node.status(), &live.effective().config);
            gossip.say(facts(&status, config));
            let view = gossip.view();
            tell_node(&node, &status, &view, config).await;
            let silent = silent(&view, &status);
            self.silent.send_if_modified(|known| {
                let is_new = *known != silent;
                *known = silent;
                is_new
            });
            // Rate-limit updates: during an election, the status changes many times.
            sleep(SAY_PAUSE).await;
            let changed = async {
                tokio::select! {
                    changed = own.changed() => changed,
                    changed = others.changed() => changed,
                }
            };
            if matches!(
                tokio::time::timeout_at(base::next_tick(LOOK_EVERY).deadline(), changed).await,
                Ok(Err(_))
            ) {
                return;
            }
        }
    }

    /// This member's gossip view, as the admin API shows it.
    pub fn shown(&self, own_name: &str) -> Neighbours {
        let Some(gossip) = self.gossip.get() else {
            return Neighbours::default();
        };
        let mut view = View::clone(&gossip.view());
        if !self.is_secret_typed {
            view.strangers.clear();
        }
        shown(&view, own_name)
    }

    /// This member's gossip view of the other members; `None` until gossip has started.
    pub fn view(&self) -> Option<Arc<View>> {
        Some(self.gossip.get()?.view())
    }

    /// The leader according to gossip. A member that cannot reach a quorum does not learn the leader from Raft.
    pub fn leader(&self) -> Option<NodeId> {
        leader(self.view()?.as_ref())
    }

    /// Watches the names of the group's unreachable members, separated by commas.
    pub fn silent(&self) -> watch::Receiver<String> {
        self.silent.subscribe()
    }

    /// Announces a graceful leave to the other members.
    pub async fn leave(&self) {
        if let Some(gossip) = self.gossip.get() {
            timeout(LEAVE_MAX, gossip.leave()).await.ok();
        }
    }
}

/// Passes the members' addresses, and any other groups seen in gossip, to the Raft node.
async fn tell_node(node: &Node, status: &NodeStatus, view: &View, config: &MemberConfig) {
    // Ignore gossip entries with this machine's own address. They may be stale ones from before the machine lost its
    // disk, which other members still relay.
    let is_other = |member: &&Member| member.facts.peer_address != config.peer.advertise;
    for member in living(view).filter(is_other) {
        let (address, facts) = (member.address.ip(), &member.facts);
        let group = facts
            .group_id
            .as_ref()
            .and_then(|group| Uuid::parse_str(group).ok());
        let (Some(group), Some(id)) = (group, facts.node_id) else {
            continue;
        };
        if Some(group) != status.group_id || status.node_id.is_none() {
            node.sees_group(group, facts.peer_address.clone());
        } else if Some(id) == status.node_id {
            if member.state == State::Up {
                node.sees_twin(&facts.peer_address).await;
            }
        // Skip virtual IPs, which will soon belong to another member.
        } else if twin(view, member).is_none()
            && !config.leader_addresses().any(|virtual_ip| virtual_ip == address)
        {
            node.is_at(id, address);
        }
    }
}

fn living(view: &View) -> impl Iterator<Item = &Member> {
    view.members.iter().filter(|member| member.state.is_alive())
}

/// Finds another live process with the same node ID and group as `member`, which indicates a copied data directory.
fn twin<'a>(view: &'a View, member: &Member) -> Option<&'a Member> {
    let own = &member.facts;
    living(view).find(|Member { facts, .. }| {
        own.node_id.is_some()
            && (facts.node_id, &facts.group_id) == (own.node_id, &own.group_id)
            && facts.peer_address != own.peer_address
    })
}

/// Resolves this member's own peer address, as the other members reach it.
async fn own_address(config: &MemberConfig, seeds: &[String]) -> anyhow::Result<SocketAddr> {
    let host = &config.peer.advertise;
    // In a pod, use the pod's IP address: a new pod's DNS name does not resolve yet, or still resolves to the previous
    // pod.
    let pod = config.kubernetes.as_ref().and_then(|pod| pod.addresses().ok());
    if let Some(address) = pod.and_then(|addresses| addresses.first().copied()) {
        return Ok(SocketAddr::new(address, config.peer.listen.port()));
    }
    let mut addresses = lookup_host(host)
        .await
        .with_context(|| format!("looking up this machine's own address {host}"))?;
    let address = addresses
        .next()
        .with_context(|| format!("{host} does not resolve"))?;
    let (host, seeds) = (host.clone(), seeds.to_vec());
    Ok(spawn_blocking(move || seen_by_others(&host, address, &seeds)).await?)
}

fn leader(view: &View) -> Option<NodeId> {
    let leaders = living(view).filter(|member| member.facts.role == LEADER);
    leaders.max_by_key(|member| member.facts.term)?.facts.node_id
}

/// The names of the group's members that gossip considers unreachable.
fn silent(view: &View, status: &NodeStatus) -> String {
    let silent = view.members.iter().filter(|member| {
        matches!(member.state, State::Suspected | State::Down)
            && status.members.iter().any(|known| known.name == member.name)
    });
    let names: Vec<_> = silent.map(|member| member.name.as_str()).collect();
    names.join(",")
}

fn facts(status: &NodeStatus, config: &MemberConfig) -> Facts {
    let role = match status.role {
        Role::Leader => LEADER,
        Role::Follower => "follower",
        Role::Learner => "learner",
        Role::Candidate => "candidate",
        Role::Cache => "cache",
    };
    Facts {
        state: if status.ready {
            Lifecycle::Up
        } else {
            Lifecycle::Joining
        },
        version: env!("CARGO_PKG_VERSION").to_owned(),
        peer_address: config.peer.advertise.clone(),
        admin_address: config.admin.advertise.clone(),
        group_id: status.group_id.map(|group| group.to_string()),
        node_id: status.node_id,
        role: role.to_owned(),
        term: status.term,
        leader: status.leader,
        applied_index: status.applied_index,
    }
}

/// Converts the gossip view into the form that the admin API returns.
fn shown(view: &View, own_name: &str) -> Neighbours {
    let members = view.members.iter().map(|member| Neighbour {
        name: member.name.clone(),
        address: member.address.to_string(),
        state: match member.state {
            State::Joining => "joining",
            State::Up => "up",
            State::Leaving => "leaving",
            State::Suspected => "suspected",
            State::Down => "down",
        }
        .to_owned(),
        phi: Phi::new(member.phi),
        silent_ms: u64::try_from(member.silent_for.as_millis()).unwrap_or(u64::MAX),
    });
    let mut troubles: Vec<String> = view.silences.iter().map(ToString::to_string).collect();
    troubles.extend(view.conflicts.iter().map(|conflict| {
        let places: Vec<_> = conflict.addresses.iter().map(ToString::to_string).collect();
        format!(
            "{} are all called {}: each member needs a name of its own",
            places.join(", "),
            conflict.name
        )
    }));
    troubles.extend(living(view).filter_map(|member| {
        let (one, other) = (&member.facts, &twin(view, member)?.facts);
        let (id, first, second) = (one.node_id?, &one.peer_address, &other.peer_address);
        (first < second).then(|| {
            format!(
                "{first} and {second} both run as node {id}: one has a copy of the other's data directory"
            )
        })
    }));
    let strangers: BTreeSet<_> = view.strangers.iter().map(ToString::to_string).collect();
    troubles.extend(
        strangers
            .iter()
            .map(|stranger| format!("{stranger} has another secret than {own_name}")),
    );
    Neighbours {
        members: members.collect(),
        agreed: view.is_agreed,
        troubles,
        caches: Vec::new(),
    }
}

/// Collects `quorate_member_phi` at each scrape.
struct Suspicion {
    gossip: Gossip,
    gauge: GaugeVec,
}

impl Suspicion {
    fn new(gossip: Gossip) -> Result<Self, prometheus::Error> {
        let about = Opts::new(
            "quorate_member_phi",
            "Phi accrual suspicion of a member: the negative decimal logarithm of the probability that a live \
             member sends no heartbeat for this long.",
        );
        Ok(Self {
            gossip,
            gauge: GaugeVec::new(about, &["peer"])?,
        })
    }
}

impl Collector for Suspicion {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Clear all series, so that members which have left are no longer exported.
        self.gauge.reset();
        for member in &self.gossip.view().members {
            self.gauge.with_label_values(&[&member.name]).set(member.phi);
        }
        self.gauge.collect()
    }
}

/// The role that a leader publishes in its [`Facts`].
const LEADER: &str = "leader";

/// Retry delay after gossip failed to start, because the port is taken or this machine's name does not resolve.
const BEGIN_AGAIN: Duration = Duration::from_secs(30);

/// Minimum interval between two status updates.
const SAY_PAUSE: Duration = Duration::from_millis(100);

/// How often the status is published while no role changes. Readiness and lost contact wake no task.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Timeout for announcing a leave, which usually takes less than 100 ms.
const LEAVE_MAX: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use net::gossip::BrokenLink;

    use super::*;

    #[test]
    fn troubles_between_members_are_sentences() {
        let member = |name: &str, state, phi| Member {
            name: name.to_owned(),
            facts: Facts::default(),
            address: "127.0.0.1:7401".parse().unwrap(),
            state,
            phi,
            silent_for: Duration::from_millis(1500),
        };
        let view = View {
            members: vec![member("a", State::Up, 0.0), member("b", State::Suspected, 9.126)],
            silences: vec![BrokenLink {
                listener: "a".to_owned(),
                speaker: "c".to_owned(),
                is_mutual: false,
            }],
            strangers: vec!["127.0.0.2".parse().unwrap()],
            ..View::default()
        };
        assert_eq!(
            serde_json::to_string(&shown(&view, "a")).unwrap(),
            r#"{"members":[{"name":"a","address":"127.0.0.1:7401","state":"up","phi":0.0,"silentMs":1500},{"name":"b","address":"127.0.0.1:7401","state":"suspected","phi":9.13,"silentMs":1500}],"agreed":false,"troubles":["c cannot reach a, though a can reach c","127.0.0.2 has another secret than a"]}"#
        );
    }

    #[test]
    fn two_processes_with_one_node_id_are_named() {
        let member = |host: &str, id| Member {
            name: host.to_owned(),
            facts: Facts {
                node_id: Some(id),
                peer_address: format!("{host}:7401"),
                ..Facts::default()
            },
            address: "127.0.0.1:7401".parse().unwrap(),
            state: State::Up,
            phi: 0.0,
            silent_for: Duration::ZERO,
        };
        let mut view = View {
            members: vec![member("a", 1), member("b", 2), member("c", 1)],
            ..View::default()
        };
        assert_eq!(
            shown(&view, "a").troubles,
            ["a:7401 and c:7401 both run as node 1: one has a copy of the other's data directory"]
        );
        view.members[0].state = State::Suspected;
        assert!(shown(&view, "a").troubles.is_empty());
    }

    #[test]
    fn of_two_that_say_they_lead_the_later_one_does() {
        let member = |id, role: &str, term, state| Member {
            name: format!("m{id}"),
            facts: Facts {
                node_id: Some(id),
                role: role.to_owned(),
                term,
                ..Facts::default()
            },
            address: "127.0.0.1:7401".parse().unwrap(),
            state,
            phi: 0.0,
            silent_for: Duration::ZERO,
        };
        let mut view = View {
            members: vec![
                member(1, "leader", 4, State::Up),
                member(2, "leader", 5, State::Up),
                member(3, "follower", 5, State::Up),
            ],
            ..View::default()
        };
        assert_eq!(leader(&view), Some(2));
        view.members[1].state = State::Down;
        view.members[0].state = State::Suspected;
        assert_eq!(leader(&view), None);
    }
}
