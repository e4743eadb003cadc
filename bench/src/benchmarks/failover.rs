//! Benchmark: the downtime of a Kubernetes Service when its leader fails.
//!
//! Each trial sends a request every 10 ms from outside the pod network, to the node port of a node other than the
//! leader's. The downtime is the longest gap between two successful responses. It is split at the moment when a member
//! became leader (from its status) and when the API server published the new EndpointSlice (from a watch).

mod probe;
mod report;
mod route;
mod trial;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::now;
use e2e::kubernetes::faults::{CutNode, PausedPod, kill_pod, kill_processes};
use e2e::kubernetes::{ADMIN_PORT, Cluster, DEADLINE, KvCluster, Namespace, Operator, Resource, TftpCluster};

use crate::page::ResultWriter;
use probe::{Probe, ProbeTarget, Request};
use report::{plot, results, summary};
use route::{Election, Route};
use trial::{Fault, Service, Trial};

/// Measures the downtime of the leader's Service for several kinds of leader failure.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of trials for each fault and service, with the operator and again without it.
    #[arg(long, default_value_t = 30)]
    trials: u32,
    /// A fault to measure; may be given several times. By default all.
    #[arg(long, value_enum)]
    fault: Vec<Fault>,
    /// A service to measure; may be given several times. By default all.
    #[arg(long, value_enum)]
    service: Vec<Service>,
    /// Leaves out the trials without the operator.
    #[arg(long)]
    with_operator_only: bool,
    #[command(flatten)]
    writer: ResultWriter,
}

const GROUPS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec: {replicas: 3, service: {type: NodePort}}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec: {access: Open, replicas: 3, service: {type: NodePort}}
"#;

/// A trial that fails for a reason other than its injected fault is discarded. More than this many abort the run.
const BROKEN_MAX: u32 = 10;

/// Number of successful responses required before the fault, and again after it.
const ANSWERS_AROUND: usize = 20;

/// After this time every node routes to the new leader, since kube-proxy syncs once a second. Until then a surviving
/// old leader can hide a stale route.
const ROUTES_SETTLE: Duration = Duration::from_millis(1500);

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let trials = measure(&arguments)?;
    for service in [Service::Tftp, Service::Kv] {
        plot(&arguments.writer.results, service, &trials)?;
    }
    Ok(())
}

fn measure(arguments: &Arguments) -> anyhow::Result<Vec<Trial>> {
    let cluster = Cluster::connect()?;
    Operator::define(&cluster)?;
    let space = Namespace::new(&cluster, "failover")?;
    let mut operator = Some(Operator::start(&space)?);
    let boot = TftpCluster::apply(&space, "boot", GROUPS)?;
    boot.put("probe", b"one block")?;
    let settings = KvCluster::apply(&space, "settings", GROUPS)?;
    set_probe(&settings)?;
    let (mut trials, mut broken) = (Vec::new(), 0);
    let faults = if arguments.fault.is_empty() {
        &Fault::ALL[..]
    } else {
        &arguments.fault
    };
    for with_operator in [true, false] {
        if !with_operator {
            if arguments.with_operator_only {
                break;
            }
            operator = None;
        }
        for fault in faults {
            block(
                arguments,
                (*fault, with_operator),
                (&boot, &settings),
                &mut trials,
                &mut broken,
            )?;
            // Save after each block, so that an aborted run leaves partial results.
            arguments.writer.save("failover", results(&trials)?)?;
        }
    }
    drop(operator);
    println!("{broken} trials failed for other reasons and were discarded");
    Ok(trials)
}

/// Runs all trials of one fault, alternating between the services.
fn block(
    arguments: &Arguments,
    (fault, operator): (Fault, bool),
    (boot, settings): (&TftpCluster<'_>, &KvCluster<'_>),
    trials: &mut Vec<Trial>,
    broken: &mut u32,
) -> anyhow::Result<()> {
    // Each block starts new watches, because the API server closes a watch after half an hour.
    let benches = [
        Bench::new(boot, Service::Tftp)?,
        Bench::new(settings, Service::Kv)?,
    ];
    let is_asked = |service| arguments.service.is_empty() || arguments.service.contains(&service);
    for number in 1..=arguments.trials {
        for bench in benches.iter().filter(|bench| is_asked(bench.service)) {
            match bench.trial(fault, operator) {
                Ok(trial) => {
                    println!("{number:3} {}", summary(&trial));
                    trials.push(trial);
                }
                Err(error) => {
                    let (service, fault) = (bench.service.name(), fault.name());
                    println!("{number:3} {service} {fault}: NOT MEASURED: {error:#}");
                    *broken += 1;
                    ensure!(*broken <= BROKEN_MAX, "{broken} trials failed for other reasons");
                }
            }
        }
    }
    Ok(())
}

fn set_probe(settings: &KvCluster<'_>) -> anyhow::Result<()> {
    let entries = settings.node_ports()?;
    let kv = e2e::kv::request::Kv::at(entries, DEADLINE)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("starting a runtime")?;
    let request = e2e::kv::request::Request::set("probe", "one").blocking();
    let answer = runtime.block_on(kv.ask(0, &request)).answer()?;
    ensure!(answer.valid, "the key was not set: {answer:?}");
    Ok(())
}

/// One service under test.
struct Bench<'a> {
    resource: &'a Resource<'a>,
    service: Service,
    route: Route,
    token: String,
    node_port: u16,
}

impl<'a> Bench<'a> {
    fn new(resource: &'a Resource<'a>, service: Service) -> anyhow::Result<Self> {
        let object = resource.space().get("service", resource.name())?;
        let port = object["spec"]["ports"][0]["nodePort"].as_u64();
        Ok(Self {
            resource,
            service,
            route: Route::watch(resource)?,
            token: resource.token()?,
            node_port: port
                .and_then(|port| port.try_into().ok())
                .context("no node port")?,
        })
    }

    fn trial(&self, fault: Fault, operator: bool) -> anyhow::Result<Trial> {
        self.resource.await_settled()?;
        self.await_idle_proxies()?;
        let leader = self.resource.leader()?;
        let uid = self.resource.uid(&leader)?;
        let uid = uid.as_str().context("the leader's pod has no UID")?;
        let probe = Probe::start(self.entry(&leader)?, self.asked());
        probe.await_answers_since(now(), ANSWERS_AROUND, DEADLINE)?;
        let admin = format!("{}:{ADMIN_PORT}", self.resource.address_of(&leader)?);
        let election = Election::watch(self.others(&leader)?);
        let commanded = now();
        let undo = self.happen(fault, &leader, &admin)?;
        let moved = e2e::eventually("the route moves", DEADLINE, || {
            self.route
                .moved(commanded, uid)
                .context("it still names the old leader")
        })?;
        probe.await_answers_since(moved + ROUTES_SETTLE, ANSWERS_AROUND, DEADLINE)?;
        let requests = probe.finish()?;
        let won = election.won();
        drop(election);
        undo.undo(self.resource.space())?;
        Ok(self.judge(fault, operator, &requests, (commanded, won, moved)))
    }

    /// Waits until kube-proxy has processed the recovery from the previous trial. It rests for a second after each change.
    fn await_idle_proxies(&self) -> anyhow::Result<()> {
        let slices = || {
            self.resource
                .space()
                .kubectl(&["get", "endpointslices", "-o", "json"])
        };
        e2e::eventually("no EndpointSlice changes", DEADLINE, || {
            let before = slices()?;
            std::thread::sleep(ROUTES_SETTLE);
            ensure!(slices()? == before, "one has changed");
            ensure!(!before.contains(r#""serving": false"#), "a pod is not ready");
            Ok(())
        })
    }

    fn judge(
        &self,
        fault: Fault,
        operator: bool,
        requests: &[Request],
        (commanded, won, moved): (Instant, Option<Instant>, Instant),
    ) -> Trial {
        let (begin, end) = longest_gap(requests, commanded);
        let answered = |request: &&Request| request.answered.is_some();
        let won = won.filter(|won| *won <= end).map(|won| won.max(begin));
        Trial {
            service: self.service,
            fault,
            operator,
            without_answer: in_ms(end - begin),
            election: won.map(|won| in_ms(won - begin)),
            publication: won.map(|won| in_ms(moved.saturating_duration_since(won))),
            kube_proxy: won.map(|won| in_ms(end.saturating_duration_since(moved.max(won)))),
            requests: requests.len(),
            failed: requests.len() - requests.iter().filter(answered).count(),
        }
    }

    /// The node port of a node that is not the leader's.
    fn entry(&self, leader: &str) -> anyhow::Result<SocketAddr> {
        let cluster = self.resource.space().cluster();
        let node = self.resource.node_of(leader)?;
        let other = cluster.nodes()?.into_iter().find(|other| *other != node);
        let address = cluster.node_address(&other.context("there is one node only")?)?;
        format!("{address}:{}", self.node_port)
            .parse()
            .context("reading a node's address")
    }

    fn asked(&self) -> ProbeTarget {
        match self.service {
            Service::Tftp => ProbeTarget::File("probe".to_owned()),
            Service::Kv => ProbeTarget::Key("probe".to_owned()),
        }
    }

    /// The admin ports of all members but one.
    fn others(&self, leader: &str) -> anyhow::Result<Vec<String>> {
        let pods = self.resource.pods()?.into_iter();
        let others = pods.filter(|pod| pod["metadata"]["name"] != leader);
        others
            .map(|pod| {
                let address = pod["status"]["podIP"].as_str().context("a pod has no address")?;
                Ok(format!("{address}:{ADMIN_PORT}"))
            })
            .collect()
    }

    fn happen(&self, fault: Fault, leader: &str, admin: &str) -> anyhow::Result<Undo<'a>> {
        let space = self.resource.space();
        match fault {
            Fault::PodKilled => kill_pod(space, leader).map(|()| Undo::Nothing),
            Fault::Killed => kill_processes(space, leader).map(|()| Undo::Replace(leader.to_owned())),
            Fault::Stopped => PausedPod::pause(space, leader).map(Undo::Continue),
            Fault::NodeCut => {
                let node = self.resource.node_of(leader)?;
                CutNode::cut(space.cluster(), &node).map(Undo::Heal)
            }
            Fault::PlannedTransfer => self
                .resource
                .hand_over(admin, &self.token)
                .map(|()| Undo::Nothing),
        }
    }
}

enum Undo<'a> {
    Nothing,
    /// Replaces the pod, because the kubelet backs off for minutes from a container that is killed often.
    Replace(String),
    Continue(PausedPod<'a>),
    Heal(CutNode<'a>),
}

impl Undo<'_> {
    fn undo(self, space: &Namespace<'_>) -> anyhow::Result<()> {
        match self {
            Self::Nothing => Ok(()),
            Self::Replace(pod) => kill_pod(space, &pod),
            Self::Continue(paused) => {
                drop(paused);
                Ok(())
            }
            Self::Heal(cut) => cut.heal(DEADLINE),
        }
    }
}

/// The longest gap between two successful responses that ends after `since`. Responses after the last request was sent
/// are ignored: a lost request that waits for its retransmission is not downtime.
fn longest_gap(requests: &[Request], since: Instant) -> (Instant, Instant) {
    let Some(asked_until) = requests.iter().map(|request| request.sent).max() else {
        return (since, since);
    };
    let answers = requests.iter().filter_map(|request| request.answered);
    let mut answers: Vec<Instant> = answers.filter(|answer| *answer <= asked_until).collect();
    answers.sort();
    let gaps = answers.windows(2).map(|pair| (pair[0], pair[1]));
    gaps.filter(|(_, end)| *end >= since)
        .max_by_key(|(begin, end)| *end - *begin)
        .unwrap_or((since, since))
}

fn in_ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}
