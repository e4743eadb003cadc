//! Benchmark: what an operator needs for a thousand groups of three, on a real API server.
//!
//! Their three thousand pods are real objects, and stand-ins answer for the members: machines for so many are not there.

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use e2e::clock::{eventually, now};
use e2e::kubernetes::{Cluster, Operator, PATIENCE, Space};
use e2e::process::{processor_time, resident_bytes};
use serde_json::{Value, json};

use crate::results::Keeper;
use crate::results::operator::{Look, Many};
use crate::stand_ins::StandIns;

/// Measures the memory and processor time that an operator needs for many resources.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of resources.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    resources: u64,
    /// Number of resources that are applied between two measurements.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    #[command(flatten)]
    keeper: Keeper,
}

/// How long one batch of groups may take to be ready.
const BATCH_WITHIN: Duration = Duration::from_secs(900);

/// Pause between two looks at all groups.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// For how long nothing changes: the operator looks at each group six times in it.
const QUIET: Duration = Duration::from_mins(1);

/// The kinds of resources, which take turns.
const KINDS: [&str; 3] = ["TftpCluster", "KvCluster", "AdcHub"];

/// How many groups of the first kind are changed at the end, one after the other, if there are so many.
const CHANGES: u64 = 20;

#[expect(clippy::cast_precision_loss, reason = "mebibytes of one process")]
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let cluster = Cluster::connect()?;
    Operator::define(&cluster)?;
    let _pods = StandIns::start(&cluster)?;
    let space = Space::new(&cluster, "many")?;
    let operator = Operator::start(&space)?;
    let begun = now();
    let mut looks = Vec::new();
    let mut look = |resources: u64| -> anyhow::Result<()> {
        let seen = Look {
            resources,
            memory_mib: resident_bytes(operator.pid())? as f64 / f64::from(1 << 20),
            processor_seconds: processor_time(operator.pid())?.as_secs_f64(),
            seconds: begun.elapsed().as_secs_f64(),
        };
        println!("{seen:?}");
        looks.push(seen);
        Ok(())
    };
    look(0)?;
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
            // To list so much is work for the machine that all this shares.
            std::thread::sleep(LOOK_EVERY);
            bail!("{ready} of {made}")
        })?;
        look(made)?;
    }
    // The last pods have just become ready: what follows from that is no rest yet.
    std::thread::sleep(QUIET);
    look(made)?;
    let asked = operator.requests()?;
    std::thread::sleep(QUIET);
    let asked = operator.requests()? - asked;
    look(made)?;
    let change_seconds = (0..CHANGES.min(made.div_ceil(KINDS.len() as u64)))
        .map(|number| change(&space, number))
        .collect::<anyhow::Result<_>>()?;
    let many = Many {
        looks,
        requests_when_quiet: asked,
        quiet_seconds: QUIET.as_secs_f64(),
        change_seconds,
    };
    println!("{}", arguments.keeper.keep(&many)?);
    Ok(())
}

/// Changes what a group's pods are made of. Returns after how many seconds the API server had their new template; `kubectl` is
/// part of that.
fn change(space: &Space<'_>, number: u64) -> anyhow::Result<f64> {
    let (kind, name) = (KINDS[0], name(number * KINDS.len() as u64));
    let patch = json!({"spec": {"pod": {"annotations": {"changed": "yes"}}}}).to_string();
    let begun = now();
    space.kubectl(&["patch", kind, &name, "--type=merge", "-p", &patch])?;
    space.await_object("statefulset", &name, PATIENCE, |object| {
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
            "scheduling": {"nodeSelector": StandIns::selector(), "spread": "Preferred"},
        },
    })
}
