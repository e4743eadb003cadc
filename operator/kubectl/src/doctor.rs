//! `kubectl quorate doctor`: turns the observed state into findings with advice. Pure.

mod backups;
mod group;
mod upgrade;

use std::fmt::{self, Write};

use serde::Serialize;

use crate::view::{Group, KINDS};

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// The check passed.
    Good,
    /// The check could not be run.
    Unknown,
    /// The group works, but with reduced fault tolerance.
    Warning,
    /// The checked feature does not work.
    Problem,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Good => "ok",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Problem => "PROBLEM",
        })
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finding {
    pub verdict: Verdict,
    /// What was checked: `cluster`, or the namespace, kind and name of a resource.
    pub about: String,
    /// Name of the check, such as `route`.
    pub check: &'static str,
    /// The finding's message.
    pub says: String,
    /// What the administrator should do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

/// Observed cluster-wide state. An error says why an item could not be read.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    /// The API server's version: `1.33`.
    pub version: Result<(u32, u32), String>,
    /// Plural names of Quorate's resources that the API server serves.
    pub served: Result<Vec<String>, String>,
    /// Whether the admission policy for the leaders' EndpointSlices is installed and bound.
    pub policy: Result<Policy, String>,
    /// The operators that are installed.
    pub operators: Result<Vec<Operator>, String>,
}

/// State of the admission policy that protects the leaders' EndpointSlices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    /// The policy is installed and bound.
    Enforced,
    /// The policy is installed, but has no binding and so no effect.
    Unbound,
    Missing,
}

/// An operator: its Deployment and its Lease.
#[derive(Debug, Clone)]
pub(crate) struct Operator {
    /// `namespace/name` of the Deployment, or else of the Lease.
    pub name: String,
    /// The Deployment's pods; `None` if the operator runs outside the cluster.
    pub pods: Option<OperatorPods>,
    /// Who holds the Lease, and whether it was renewed while we watched.
    pub lease: Result<Option<Lease>, String>,
}

/// The pods of an operator's Deployment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OperatorPods {
    pub wanted: i32,
    pub ready: i32,
}

/// The operator's leader election Lease, as seen by polling it for a few seconds.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    /// The operator that holds the Lease; `None` after it was released.
    pub holder: Option<String>,
    /// Whether the Lease was renewed while it was polled. Its timestamps are not used, because machine clocks differ.
    pub is_renewed: bool,
}

/// All findings about the cluster and its groups.
pub(crate) fn examine(cluster: &Cluster, groups: &[Group]) -> Vec<Finding> {
    let mut findings = cluster_findings(cluster);
    for group in groups {
        findings.extend(group::findings(group));
    }
    findings
}

/// Predicts what an upgrade would do to each group, and what would block it. Cluster-wide checks are reported only if
/// they fail.
pub(crate) fn examine_upgrade(cluster: &Cluster, groups: &[Group]) -> Vec<Finding> {
    let mut findings = cluster_findings(cluster);
    findings.retain(|finding| finding.verdict != Verdict::Good);
    findings.extend(groups.iter().flat_map(upgrade::findings));
    findings
}

/// Formats the findings as text, with a summary line. Passed checks are included only if `with_good` is set.
pub(crate) fn render(findings: &[Finding], groups: usize, with_good: bool) -> String {
    let mut text = String::new();
    let mut about = "";
    let shown = findings
        .iter()
        .filter(|finding| with_good || finding.verdict != Verdict::Good);
    for finding in shown {
        if about != finding.about {
            about = &finding.about;
            writeln!(text, "{about}").ok();
        }
        writeln!(
            text,
            "  {:<8} {:<9} {}",
            finding.verdict, finding.check, finding.says
        )
        .ok();
        if let Some(advice) = &finding.advice {
            writeln!(text, "  {:<8} {:<9} -> {advice}", "", "").ok();
        }
    }
    let count = |verdict| {
        findings
            .iter()
            .filter(|finding| finding.verdict == verdict)
            .count()
    };
    writeln!(
        text,
        "{}, {}: {}, {}, {} unknown",
        counted(findings.len(), "check"),
        counted(groups, "group"),
        counted(count(Verdict::Problem), "problem"),
        counted(count(Verdict::Warning), "warning"),
        count(Verdict::Unknown)
    )
    .ok();
    text
}

fn counted(count: usize, thing: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {thing}{plural}")
}

/// Collects the findings about the cluster, or about one group.
pub(crate) struct Findings {
    about: String,
    findings: Vec<Finding>,
}

impl Findings {
    fn new(about: String) -> Self {
        Self {
            about,
            findings: Vec::new(),
        }
    }

    fn add(&mut self, verdict: Verdict, check: &'static str, says: impl Into<String>, advice: Option<&str>) {
        self.findings.push(Finding {
            verdict,
            about: self.about.clone(),
            check,
            says: says.into(),
            advice: advice.map(str::to_owned),
        });
    }

    fn good(&mut self, check: &'static str, says: impl Into<String>) {
        self.add(Verdict::Good, check, says, None);
    }

    fn unknown(&mut self, check: &'static str, why: &str) {
        let says = format!("could not be checked: {why}");
        self.add(Verdict::Unknown, check, says, None);
    }

    fn warning(&mut self, check: &'static str, says: impl Into<String>, advice: &str) {
        self.add(Verdict::Warning, check, says, Some(advice));
    }

    fn problem(&mut self, check: &'static str, says: impl Into<String>, advice: &str) {
        self.add(Verdict::Problem, check, says, Some(advice));
    }
}

/// Lists the operators that have a Deployment, plus those known only by their Lease. An uninstalled operator may have
/// left a stale Lease behind. So such a Lease is ignored if another operator is installed or renews its own Lease.
pub(crate) fn without_stale_leases(installed: Vec<Operator>, outside: Vec<Operator>) -> Vec<Operator> {
    let is_at_work = |operator: &Operator| matches!(&operator.lease, Ok(Some(lease)) if lease.is_renewed);
    let is_alone = installed.is_empty() && !outside.iter().any(is_at_work);
    let counted = outside
        .into_iter()
        .filter(|operator| is_alone || is_at_work(operator));
    installed.into_iter().chain(counted).collect()
}

fn cluster_findings(cluster: &Cluster) -> Vec<Finding> {
    let mut notes = Findings::new("cluster".to_owned());
    match &cluster.version {
        Err(why) => notes.unknown("version", why),
        Ok((major, minor)) if (*major, *minor) < OLDEST => notes.problem(
            "version",
            format!("the API server is {major}.{minor}"),
            "use Kubernetes 1.33 or newer: the CRDs' validation rules and the admission policy need it",
        ),
        Ok((major, minor)) => notes.good("version", format!("the API server is {major}.{minor}")),
    }
    match &cluster.served {
        Err(why) => notes.unknown("crds", why),
        Ok(served) => {
            let missing: Vec<_> = KINDS
                .iter()
                .filter(|kind| !served.iter().any(|plural| plural == kind.plural))
                .map(|kind| kind.kind)
                .collect();
            if missing.is_empty() {
                notes.good("crds", "all CRDs are installed");
            } else {
                notes.warning(
                    "crds",
                    format!("the API server does not serve {}", missing.join(", ")),
                    "apply crds/ of this version, or install the chart with `crds.enabled`",
                );
            }
        }
    }
    match &cluster.policy {
        Err(why) => notes.unknown("policy", why),
        Ok(Policy::Enforced) => notes.good("policy", "former leaders cannot overwrite EndpointSlices"),
        Ok(Policy::Unbound) => notes.warning(
            "policy",
            "the admission policy for the leaders' EndpointSlices is not bound",
            "apply the ValidatingAdmissionPolicyBinding of the chart: without it a former leader can overwrite \
             the EndpointSlice",
        ),
        Ok(Policy::Missing) => notes.warning(
            "policy",
            "the admission policy for the leaders' EndpointSlices is not installed",
            "install the chart with `admissionPolicy.enabled`: without it a former leader can overwrite the \
             EndpointSlice",
        ),
    }
    match &cluster.operators {
        Err(why) => notes.unknown("operator", why),
        Ok(operators) if operators.is_empty() => notes.problem(
            "operator",
            "no operator is installed",
            "install charts/quorate: running groups keep serving and fail over, but nothing repairs or upgrades them",
        ),
        Ok(operators) => {
            for operator in operators {
                operator_findings(&mut notes, operator);
            }
        }
    }
    notes.findings
}

fn operator_findings(notes: &mut Findings, operator: &Operator) {
    let name = &operator.name;
    let Some(pods) = operator.pods else {
        return outside_findings(notes, operator);
    };
    match (pods.ready, pods.wanted) {
        (0, wanted) => notes.problem(
            "operator",
            format!("none of {wanted} pods of {name} is ready"),
            "see `kubectl describe` and the logs of its pods: running groups keep serving, but nothing repairs \
             or upgrades them",
        ),
        (ready, wanted) if ready < wanted => notes.warning(
            "operator",
            format!("{ready} of {wanted} pods of {name} are ready"),
            "run `kubectl describe` on the pod that is not ready",
        ),
        (ready, wanted) => notes.good("operator", format!("{ready} of {wanted} pods of {name} are ready")),
    }
    match &operator.lease {
        Err(why) => notes.unknown("lease", why),
        Ok(None) => notes.problem(
            "lease",
            format!("{name} has no Lease yet"),
            "see its logs: it takes the Lease once it can list the resources",
        ),
        Ok(Some(Lease { holder: None, .. })) => notes.problem(
            "lease",
            format!("no operator holds the Lease of {name}"),
            "wait a few seconds; if this persists, see the operator's logs",
        ),
        Ok(Some(Lease {
            holder: Some(holder),
            is_renewed: true,
        })) => {
            notes.good("lease", format!("{holder} is active and renews its Lease"));
        }
        Ok(Some(Lease {
            holder: Some(holder),
            is_renewed: false,
        })) => notes.problem(
            "lease",
            format!("{holder} holds the Lease of {name} and did not renew it"),
            "another pod takes over 15 s after the last renewal; if none does, see the operator's logs",
        ),
    }
}

/// Checks an operator that runs without a Deployment, of which only the Lease is visible.
fn outside_findings(notes: &mut Findings, operator: &Operator) {
    let name = &operator.name;
    match &operator.lease {
        Err(why) => notes.unknown("lease", why),
        Ok(Some(Lease {
            holder: Some(holder),
            is_renewed: true,
        })) => notes.good(
            "operator",
            format!("{holder} is active outside any Deployment, and renews the Lease {name}"),
        ),
        Ok(_) => notes.problem(
            "operator",
            format!("no operator is installed, and the last holder of the Lease {name} does not renew it"),
            "install charts/quorate, or start the operator again: running groups keep serving and fail over, \
             but nothing repairs or upgrades them",
        ),
    }
}

/// The oldest supported Kubernetes version.
const OLDEST: (u32, u32) = (1, 33);

#[cfg(test)]
mod tests;
