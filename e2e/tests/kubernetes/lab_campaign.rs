//! A seeded campaign of mishaps on Kubernetes. `QUORATE_SEED` and `QUORATE_ROUNDS` choose another run.
//!
//! Three oracles watch a closed store throughout, and each lasting outage must show in the overview dashboard and raise
//! an alert in a real Prometheus.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::{Context, ensure};
use e2e::eventually;
use e2e::kubernetes::faults::{CordonedNode, CutPod, kill_pod};
use e2e::kubernetes::oracles::{self, Oracles};
use e2e::kubernetes::{Cluster, DEADLINE, KvCluster, Namespace, Operator, Prometheus, manifest};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::dashboards::{dashboards, queries};

const PODS: [&str; 3] = ["store-0", "store-1", "store-2"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mishap {
    /// Stays in the spec until the end of the round.
    Typo,
    DeletedSecret(&'static str),
    DeletedPod,
    Drain,
    CutLink,
    OperatorRestart,
    /// Two members are cut off.
    LostQuorum,
    /// All pods are deleted, and no node takes new ones.
    NoPods,
}

const MISHAPS: [Mishap; 10] = [
    Mishap::Typo,
    Mishap::DeletedSecret("store-token"),
    Mishap::DeletedSecret("access"),
    Mishap::DeletedSecret("visitor"),
    Mishap::DeletedPod,
    Mishap::Drain,
    Mishap::CutLink,
    Mishap::OperatorRestart,
    Mishap::LostQuorum,
    Mishap::NoPods,
];

struct Site<'a> {
    space: &'a Namespace<'a>,
    store: &'a KvCluster<'a>,
    operator: Option<Operator>,
    prometheus: Prometheus,
    /// The query of the overview's counter of groups that are down.
    down: String,
    cuts: Vec<CutPod<'a>>,
    cordons: Vec<CordonedNode<'a>>,
}

impl Site<'_> {
    fn cause(&mut self, mishap: Mishap, victim: usize) -> anyhow::Result<()> {
        let (space, pod) = (self.space, PODS[victim]);
        match mishap {
            Mishap::Typo => {
                self.store
                    .change(&json!({"scheduling": {"affinity": {"nodeAfinity": {}}}}))?;
                self.store.await_reason("Stalled", "InvalidSpec", DEADLINE)?;
            }
            Mishap::DeletedSecret(name) => drop(space.kubectl(&["delete", "secret", name])?),
            Mishap::DeletedPod => kill_pod(space, pod)?,
            Mishap::Drain => {
                let node = eventually("the pod has a node", DEADLINE, || self.store.node_of(pod))?;
                self.cordons.push(CordonedNode::cordon(space.cluster(), &node)?);
                if let Err(refusal) = space.evict(pod) {
                    ensure!(format!("{refusal:#}").contains("disruption budget"), refusal);
                }
            }
            Mishap::CutLink => self.cut(pod)?,
            Mishap::OperatorRestart => {
                let operator = self.operator.take().context("no operator")?;
                self.operator = Some(operator.restart(space)?);
            }
            Mishap::LostQuorum => {
                self.cut(PODS[(victim + 1) % 3])?;
                self.cut(PODS[(victim + 2) % 3])?;
            }
            Mishap::NoPods => {
                for node in space.cluster().nodes()? {
                    self.cordons.push(CordonedNode::cordon(space.cluster(), &node)?);
                }
                space.kubectl(&[&["delete", "pod", "--ignore-not-found", "--now"], &PODS[..]].concat())?;
            }
        }
        Ok(())
    }

    fn cut(&mut self, pod: &str) -> anyhow::Result<()> {
        self.cuts.push(eventually("the pod runs", DEADLINE, || {
            CutPod::cut(self.space, pod)
        })?);
        Ok(())
    }

    /// Waits until the overview and the alerts say that the store is down, or that it is not.
    fn await_monitoring(&self, is_down: bool) -> anyhow::Result<()> {
        eventually(
            "the overview and the alerts agree with the client",
            DEADLINE,
            || {
                self.prometheus
                    .follow(self.space, self.operator.as_ref().context("no operator")?)?;
                let counted = self.prometheus.query(&format!("({}) > 0", self.down))?;
                let alerts = self
                    .prometheus
                    .query(r#"ALERTS{alertname="QuorateUnavailable", alertstate="firing"}"#)?;
                ensure!(
                    counted.is_empty() != is_down && alerts.is_empty() != is_down,
                    "{counted:?} {alerts:?}"
                );
                Ok(())
            },
        )
    }

    fn repair(&mut self) -> anyhow::Result<()> {
        self.cuts.clear();
        self.cordons.clear();
        keep_tokens(self.space);
        self.store.change(&json!({"scheduling": {"affinity": null}}))?;
        self.store.await_settled()?;
        self.store.await_ready()?;
        self.store.await_reason("Healthy", "Healthy", DEADLINE)?;
        self.await_monitoring(false)
    }

    fn play(
        &mut self,
        oracles: &Oracles<'_>,
        mut mishaps: [Mishap; 2],
        victim: usize,
    ) -> anyhow::Result<bool> {
        let user = json!({"cluster": {"name": "store"}, "grants": [{"prefix": "", "access": "Write"}]});
        self.space.apply(&manifest("KvUser", "visitor", &user))?;
        self.space
            .await_condition("kvuser", "visitor", "Ready", DEADLINE)?;
        let password = self.space.kubectl(&[
            "get",
            "secret",
            "visitor",
            "-o=go-template={{.data.token | base64decode}}",
        ])?;
        // These leave no pod to cut off.
        mishaps.sort_by_key(|mishap| matches!(mishap, Mishap::Drain | Mishap::NoPods));
        for mishap in mishaps {
            self.cause(mishap, victim)?;
        }
        self.space.kubectl(&["delete", "kvuser", "visitor"])?;
        let is_down = mishaps
            .iter()
            .any(|mishap| matches!(mishap, Mishap::LostQuorum | Mishap::NoPods));
        oracles.await_agreement(!is_down)?;
        self.await_monitoring(is_down)?;
        // A revocation needs a quorum, and an operator that the members accept.
        if !is_down && !mishaps.contains(&Mishap::DeletedSecret("store-token")) {
            oracles.await_revoked(&password)?;
        }
        self.repair()?;
        oracles.await_revoked(&password)?;
        oracles.await_agreement(true)?;
        Ok(is_down)
    }
}

fn keep_tokens(space: &Namespace<'_>) {
    let tokens = json!({"tokens": [{"name": "oracle", "token": oracles::TOKEN, "access": "write"}]});
    super::kv_access::keep(space, "access", &json!({"tokens.json": tokens.to_string()}));
}

fn counter_of_outages() -> String {
    let overview = &dashboards()["quorate"];
    let mut panels = overview["panels"].as_array().unwrap().iter();
    queries(
        panels
            .find(|panel| panel["title"] == "Groups that are down")
            .unwrap(),
    )
    .remove(0)
    .0
}

#[test]
fn store_keeps_its_data_and_access_rules_and_shows_each_outage() {
    let seed = e2e::setting("QUORATE_SEED", 1).unwrap();
    let rounds = e2e::setting("QUORATE_ROUNDS", MISHAPS.len()).unwrap();
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "campaign").unwrap();
    let operator = Operator::start(&space).unwrap();
    keep_tokens(&space);
    let spec = json!({
        "timing": "Edge", "drainSeconds": 0, "service": {"type": "NodePort"}, "tokens": {"secretRef": {"name": "access"}},
    });
    let store = KvCluster::apply(&space, "store", &manifest("KvCluster", "store", &spec)).unwrap();
    let mut site = Site {
        prometheus: Prometheus::start(&space, &operator).unwrap(),
        operator: Some(operator),
        down: counter_of_outages(),
        space: &space,
        store: &store,
        cuts: Vec::new(),
        cordons: Vec::new(),
    };
    let oracles = Oracles::new(&store).unwrap();
    let (mut random, mut firsts) = (StdRng::seed_from_u64(seed), MISHAPS);
    firsts.shuffle(&mut random);
    oracles.watch_during(|| {
        for (round, first) in firsts.into_iter().cycle().take(rounds).enumerate() {
            let others = Vec::from_iter(MISHAPS[..8].iter().filter(|other| **other != first));
            let mishaps = [first, *others[random.random_range(0..others.len())]];
            let victim = random.random_range(0..PODS.len());
            let what = format!("seed {seed}, round {round}: {mishaps:?} on {}", PODS[victim]);
            let played = site.play(&oracles, mishaps, victim);
            let was_down = oracles.check().and(played).context(what.clone()).unwrap();
            println!("{what}: {}", if was_down { "an outage" } else { "served" });
        }
    });
    println!("{}", oracles.finish().unwrap());
}
