//! Benchmark: the operator's resource usage with 1,000 groups of three, on a real API server.
//!
//! The 3,000 pods are real objects on a fake node, which also responds for the members.

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use e2e::clock::{eventually, now};
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Operator};
use e2e::process::{cpu_time, resident_bytes};
use serde_json::{Value, json};

use crate::fake_node::FakeNode;
use crate::page::ResultWriter;
use crate::report::readable;
use crate::results::{Layout, OURS, Results};

/// Measures the operator's memory and CPU time with many resources.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of resources.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    resources: u64,
    /// Number of resources that are applied between two measurements.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    #[command(flatten)]
    writer: ResultWriter,
}

/// How long one batch of groups may take to be ready.
const BATCH_WITHIN: Duration = Duration::from_secs(900);

/// Interval for polling the status of all groups.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Length of the idle period, during which the operator reconciles each group six times.
const QUIET: Duration = Duration::from_mins(1);

/// The resource kinds, used in rotation.
const KINDS: [&str; 3] = ["TftpCluster", "KvCluster", "AdcHub"];

/// Maximum number of groups of the first kind that are updated, one by one, at the end.
const CHANGES: u64 = 20;

#[expect(clippy::cast_precision_loss, reason = "mebibytes of one process")]
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let cluster = Cluster::connect()?;
    Operator::define(&cluster)?;
    let _pods = FakeNode::start(&cluster)?;
    let space = Namespace::new(&cluster, "many")?;
    let operator = Operator::start(&space)?;
    let begun = now();
    let mut results = Results::new(Layout::Grid, "");
    let mut look = |groups: u64, when: &str| -> anyhow::Result<()> {
        let case = format!("{} groups{when}", readable(Some(groups as f64)));
        println!("{case}");
        results
            .of(OURS, &case)
            .add(
                "memory",
                "MiB",
                resident_bytes(operator.pid())? as f64 / f64::from(1 << 20),
            )
            .add("total CPU time", "s", cpu_time(operator.pid())?.as_secs_f64())
            .add("elapsed", "s", begun.elapsed().as_secs_f64());
        Ok(())
    };
    look(0, "")?;
    let mut made = 0;
    while made < arguments.resources {
        let batch: Vec<_> = (made..(made + arguments.batch).min(arguments.resources))
            .map(resource)
            .collect();
        made += batch.len() as u64;
        space.apply(&json!({"apiVersion": "v1", "kind": "List", "items": batch}).to_string())?;
        eventually("all groups are ready", BATCH_WITHIN, || {
            let each =
                "jsonpath={range .items[*]}{.status.conditions[?(@.type==\"Ready\")].status}{\"\\n\"}{end}";
            let ready = space.kubectl(&["get", &KINDS.join(","), "-o", each])?;
            let ready = ready.lines().filter(|line| *line == "True").count();
            if ready as u64 == made {
                return Ok(());
            }
            // Listing this many objects loads the machine that everything shares.
            std::thread::sleep(POLL_INTERVAL);
            bail!("{ready} of {made}")
        })?;
        look(made, "")?;
    }
    // The last pods have only just become ready, and the operator is still reacting to that.
    std::thread::sleep(QUIET);
    look(made, ", settled")?;
    let asked = operator.requests()?;
    std::thread::sleep(QUIET);
    let asked = operator.requests()? - asked;
    look(made, ", after an idle minute")?;
    let change_seconds = (0..CHANGES.min(made.div_ceil(KINDS.len() as u64)))
        .map(|number| change(&space, number))
        .collect::<anyhow::Result<Vec<_>>>()?;
    results.note = format!(
        "API server requests in {} s of idling, apart from lease renewals: {asked}. Slowest of {} StatefulSet updates: {} s.",
        QUIET.as_secs(),
        change_seconds.len(),
        readable(change_seconds.iter().copied().reduce(f64::max)),
    );
    results.measurements = json!({"changeSeconds": change_seconds});
    arguments.writer.save("operator", results)
}

/// Changes a group's pod template, and returns the seconds until the API server has the new template, including the run
/// time of `kubectl`.
fn change(space: &Namespace<'_>, number: u64) -> anyhow::Result<f64> {
    let (kind, name) = (KINDS[0], name(number * KINDS.len() as u64));
    let patch = json!({"spec": {"pod": {"annotations": {"changed": "yes"}}}}).to_string();
    let begun = now();
    space.kubectl(&["patch", kind, &name, "--type=merge", "-p", &patch])?;
    space.await_object("statefulset", &name, DEADLINE, |object| {
        let annotations = &object["spec"]["template"]["metadata"]["annotations"];
        ensure!(annotations["changed"] == "yes", "{annotations}");
        Ok(())
    })?;
    Ok(begun.elapsed().as_secs_f64())
}

fn name(number: u64) -> String {
    format!("group-{number}")
}

fn resource(number: u64) -> Value {
    let kind = KINDS[usize::try_from(number).unwrap_or_default() % KINDS.len()];
    json!({
        "apiVersion": "quorate.dev/v1alpha1",
        "kind": kind,
        "metadata": {"name": name(number)},
        "spec": {
            "replicas": 3,
            "storage": {"type": "Ephemeral", "size": "256Mi", "whenDeleted": "Delete"},
            "scheduling": {"nodeSelector": FakeNode::selector(), "spread": "Preferred"},
        },
    })
}
