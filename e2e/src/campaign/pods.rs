//! The campaign's store on Kubernetes. Each outage must also show in the overview dashboard and raise an alert, and a
//! deleted user must stay refused.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator_api::ServiceKind;
use operator_api::verdict::GroupHealth;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use serde_json::json;

use super::oracles::{FIRST, Oracles, PASSWORD, PROTECTED, Probes};
use super::{Campaign, Fault, Hit, Oracle, Stage, Summary};
use crate::clock::eventually_slowly;
use crate::kubernetes::faults::{CordonedNode, CutPod, kill_pod};
use crate::kubernetes::{DEADLINE, Namespace, Operator, Prometheus, Resource, condition, manifest};
use crate::{Setup, Site};

/// The members get 10 s on machines, and the operator polls them every 10 s and may be restarting.
const VERDICT_LAG_MAX: Duration = Duration::from_secs(40);
/// The timeout of each request of a probe, which passes kube-proxy.
const TIMEOUT: Duration = Duration::from_secs(3);

struct Pods<'a> {
    store: &'a Resource<'a>,
    operator: Option<Operator>,
    prometheus: Prometheus,
    outages: &'a str,
    cuts: Vec<CutPod<'a>>,
    cordons: Vec<CordonedNode<'a>>,
    /// The password of the user that this round deletes.
    visitor: String,
    /// The passwords that the store has refused. It must refuse them for good.
    revoked: &'a Mutex<Vec<String>>,
}

/// Runs a [campaign](Campaign::pods) in a namespace without an operator. `outages` is the dashboard's query for the number
/// of groups that are down. Fails like [`Campaign::on_machines`].
pub fn on_pods(
    campaign: &Campaign,
    space: &Namespace<'_>,
    outages: &str,
    report: impl Fn(&str),
) -> anyhow::Result<Summary> {
    let operator = Operator::start(space)?;
    keep_tokens(space)?;
    let spec = json!({"timing": "Edge", "drainSeconds": 0, "service": {"type": "NodePort"}, "tokens": {"secretRef": {"name": "access"}}});
    let (store, revoked) = (Setup::kv().fields(spec).pods(space, "store")?, Mutex::default());
    let anonymous = store.client()?.within(TIMEOUT);
    let client = anonymous.clone().with_password(PASSWORD);
    for name in [FIRST, PROTECTED] {
        eventually_slowly("a write is acknowledged", DEADLINE, || {
            client.write(name, PASSWORD)
        })?;
    }
    let mut pods = Pods {
        store: &store,
        prometheus: Prometheus::start(space, &operator)?,
        operator: Some(operator),
        outages,
        cuts: Vec::new(),
        cordons: Vec::new(),
        visitor: String::new(),
        revoked: &revoked,
    };
    let intruders = |host| {
        let anonymous = anonymous.clone().without_quorum();
        let clients = match host {
            1..=3 => Vec::from_iter(store.member_address(host).map(|member| anonymous.at(member))),
            _ => Vec::from_iter(
                revoked
                    .lock()
                    .iter()
                    .map(|password: &String| anonymous.clone().with_password(password)),
            ),
        };
        Vec::from_iter(clients.into_iter().map(|client| (client, PROTECTED.to_owned())))
    };
    // The resource's condition decides whether the group is said to be down.
    let verdict = || {
        let is_down = condition(&store.get().ok()?, "Healthy").ok()?["reason"] == "Down";
        let mut verdict = store.verdict();
        verdict.health = if is_down {
            GroupHealth::Down
        } else {
            verdict.health.min(GroupHealth::Degraded)
        };
        Some(verdict)
    };
    let probes = Probes {
        service: ServiceKind::Kv,
        reader: client.clone(),
        writer: client,
        verdict: Box::new(verdict),
        verdict_lag_max: VERDICT_LAG_MAX,
        deadline: DEADLINE,
        hosts: 4,
        is_missing_open: true,
        intruders: Box::new(intruders),
    };
    campaign.play(probes, &mut pods, report)
}

fn keep_tokens(space: &Namespace<'_>) -> anyhow::Result<()> {
    let tokens = json!({"tokens": [{"name": "oracle", "token": PASSWORD, "access": "write"}]}).to_string();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "access"}, "stringData": {"tokens.json": tokens}});
    space.apply(&secret.to_string())
}

impl Pods<'_> {
    fn cut(&mut self, member: usize) -> anyhow::Result<()> {
        let (space, pod) = (self.store.space(), self.store.pod(member));
        self.cuts.push(eventually_slowly("the pod runs", DEADLINE, || {
            CutPod::cut(space, &pod)
        })?);
        Ok(())
    }

    /// Waits until the overview and the alerts say that the store is down, or that it is not.
    fn await_monitoring(&self, is_down: bool) -> anyhow::Result<()> {
        let agreed = eventually_slowly(
            "the overview and the alerts agree with the client",
            DEADLINE,
            || {
                self.prometheus
                    .follow(self.store.space(), self.operator.as_ref().context("no operator")?)?;
                let counted = self.prometheus.query(&format!("({}) > 0", self.outages))?;
                let alerts = self
                    .prometheus
                    .query(r#"ALERTS{alertname="QuorateUnavailable", alertstate="firing"}"#)?;
                ensure!(
                    counted.is_empty() != is_down && alerts.is_empty() != is_down,
                    "{counted:?} {alerts:?}"
                );
                Ok(())
            },
        );
        agreed.context(Oracle::Verdict.failed("in Prometheus"))
    }

    fn await_revoked(&self) -> anyhow::Result<()> {
        let refused = eventually_slowly("a deleted user is refused", DEADLINE, || {
            ensure!(
                self.store
                    .client()?
                    .with_password(&self.visitor)
                    .is_refused(PROTECTED)?,
                "it is served"
            );
            Ok(())
        });
        refused.context(Oracle::Access.failed("after a revocation"))
    }

    fn delete_visitor(&self) -> anyhow::Result<()> {
        self.store
            .space()
            .kubectl(&["delete", "kvuser", "visitor", "--ignore-not-found"])
            .map(drop)
    }
}

impl Stage for Pods<'_> {
    fn site(&self) -> &dyn Site {
        self.store
    }

    fn begin(&mut self, _: &[Hit], _: bool) -> anyhow::Result<()> {
        let space = self.store.space();
        let user = json!({"cluster": {"name": "store"}, "grants": [{"prefix": "", "access": "Write"}]});
        space.apply(&manifest("KvUser", "visitor", &user))?;
        space.await_condition("kvuser", "visitor", "Ready", DEADLINE)?;
        self.visitor = space.kubectl(&[
            "get",
            "secret",
            "visitor",
            "-o=go-template={{.data.token | base64decode}}",
        ])?;
        Ok(())
    }

    fn cause(&mut self, Hit { fault, victim }: Hit, _: &mut StdRng) -> anyhow::Result<()> {
        let (space, pod) = (self.store.space(), self.store.pod(victim));
        let delete = |secret| space.kubectl(&["delete", "secret", secret]).map(drop);
        match fault {
            Fault::Typo => {
                self.store
                    .change(&json!({"scheduling": {"affinity": {"nodeAffinity": {"nodeAfinity": {}}}}}))?;
                self.store.await_reason("Stalled", "InvalidSpec", DEADLINE)?;
            }
            Fault::DeletedAdminToken => delete("store-token")?,
            Fault::DeletedTokens => delete("access")?,
            Fault::DeletedUserSecret => delete("visitor")?,
            Fault::DeletedPod => kill_pod(space, &pod)?,
            Fault::Drain => {
                let node = eventually_slowly("the pod has a node", DEADLINE, || self.store.node_of(&pod))?;
                self.cordons.push(CordonedNode::cordon(space.cluster(), &node)?);
                if let Err(refusal) = space.evict(&pod) {
                    ensure!(format!("{refusal:#}").contains("disruption budget"), refusal);
                }
            }
            // The kubelet would restart a killed member, so a cut stands in for a machine that stays off.
            Fault::PeerCable | Fault::Power => self.cut(victim)?,
            Fault::OperatorRestart => {
                self.operator = Some(self.operator.take().context("no operator")?.restart(space)?);
            }
            Fault::LostQuorum => (1..=3)
                .filter(|other| *other != victim)
                .try_for_each(|other| self.cut(other))?,
            Fault::NoPods => {
                for node in space.cluster().nodes()? {
                    self.cordons.push(CordonedNode::cordon(space.cluster(), &node)?);
                }
                space.kubectl(&[
                    "delete",
                    "pod",
                    "--now",
                    "--selector=app.kubernetes.io/instance=store",
                ])?;
            }
            _ => bail!("{fault:?} does not apply to pods"),
        }
        Ok(())
    }

    fn check_settled(&mut self, hits: &[Hit], oracles: &Oracles<'_>) -> anyhow::Result<()> {
        let is_served = oracles.latest().is_served;
        self.await_monitoring(!is_served)?;
        if hits.len() > 1 {
            self.delete_visitor()?;
            // A revocation needs a quorum, and an operator that the members accept.
            if is_served && hits.iter().all(|hit| hit.fault != Fault::DeletedAdminToken) {
                self.await_revoked()?;
            }
        }
        Ok(())
    }

    fn repair(&mut self, _: Option<Hit>) -> anyhow::Result<()> {
        self.delete_visitor()?;
        self.cuts.clear();
        self.cordons.clear();
        keep_tokens(self.store.space())?;
        self.store.change(&json!({"scheduling": {"affinity": null}}))?;
        self.store.await_settled()?;
        self.store.await_ready()?;
        self.store.await_reason("Healthy", "Healthy", DEADLINE).map(drop)
    }

    fn check_repaired(&mut self, _: &[Hit], _: &Oracles<'_>) -> anyhow::Result<()> {
        self.await_monitoring(false)?;
        self.await_revoked()?;
        self.revoked.lock().push(self.visitor.clone());
        Ok(())
    }
}
