//! What each role writes to its block device while no client sends anything.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::Context as _;
use e2e::disk::Disk;
use e2e::namespace::run_isolated;
use e2e::{Setup, Site as _};
use operator_api::ServiceKind;

use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::report::write_json;
use crate::results::{Layout, OURS, Results};

/// Each group's service, and whether its witness has a slow disk.
const GROUPS: [(ServiceKind, bool); 4] = [
    (ServiceKind::Tftp, false),
    (ServiceKind::Kv, false),
    (ServiceKind::Adc, false),
    (ServiceKind::Tftp, true),
];
const SLOW_FLUSH: Duration = Duration::from_millis(150);
const WITNESS: usize = 3;
/// What follows from the start and the one write ends within this time: the first probes beside a slow disk, the scrub's record,
/// and the files' access times.
const SETTLING: Duration = Duration::from_mins(6);

/// Counts the flushes and bytes of idle members, witnesses and edge caches.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// For how long to count.
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// The index in [`GROUPS`] and the file for the figures, as JSON, of the group that this process runs in its own namespaces.
    #[arg(long, hide = true)]
    group: Option<String>,
    #[command(flatten)]
    writer: ResultWriter,
}

/// Each role with its flushes and bytes.
type Figures = Vec<(String, [u64; 2])>;

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let time = Duration::from_secs(arguments.seconds);
    if let Some(group) = &arguments.group {
        let (index, file): (usize, PathBuf) = serde_json::from_str(group)?;
        return run_isolated(&[], || write_json(&file, &measure(GROUPS[index], time)?));
    }
    let place = tempfile::tempdir()?;
    let isolated = &|index: usize| -> anyhow::Result<Figures> {
        let file = place.path().join(index.to_string());
        let option = OsString::from(format!("--group={}", serde_json::to_string(&(index, &file))?));
        run_isolated(
            &Vec::from_iter(std::env::args_os().skip(1).chain([option])),
            || Ok(()),
        )?;
        Ok(serde_json::from_slice(&std::fs::read(file)?)?)
    };
    let groups = scope(|threads| {
        std::array::from_fn::<_, { GROUPS.len() }, _>(|index| threads.spawn(move || isolated(index)))
            .map(|group| group.join().ok())
    });
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    for figures in groups {
        for (role, counts) in figures.context("a group's thread panicked")?? {
            let [flushes, bytes] = counts.map(|count| count as f64 * 3600.0 / time.as_secs_f64());
            results.of(OURS, &role).add("flushes an hour", "", flushes).add(
                "written an hour",
                "KiB",
                bytes / 1024.0,
            );
        }
    }
    arguments.writer.save("idle", results)
}

fn measure((service, is_slow): (ServiceKind, bool), time: Duration) -> anyhow::Result<Figures> {
    let has_cache = service != ServiceKind::Adc;
    let setup = Setup::of(service).witness();
    let mut machines = if has_cache { setup.cache() } else { setup }.connect()?;
    let numbers = 1..=WITNESS + usize::from(has_cache);
    let mount = |number| {
        Disk::that_can_fail(
            &machines.scratch().join(format!("disk{number}")),
            &machines.data(number),
        )
    };
    let _disks = numbers.clone().map(mount).collect::<anyhow::Result<Vec<_>>>()?;
    for number in numbers.clone() {
        match (number, is_slow) {
            (WITNESS, true) => machines.start_with_slow_disk(number, SLOW_FLUSH)?,
            _ => machines.start_configured(number)?,
        }
    }
    let leader = machines.await_whole()?;
    machines.write("name", "value")?;
    sleep(SETTLING);
    let count = || {
        numbers
            .clone()
            .map(|number| written(&machines.data(number)))
            .collect::<anyhow::Result<Vec<_>>>()
    };
    let before = count()?;
    sleep(time);
    let after = count()?;
    let beside = if is_slow { ", with a slow witness" } else { "" };
    let mut figures = Figures::new();
    for (number, role) in [
        (leader, "leader"),
        (3 - leader, "follower"),
        (WITNESS, "witness"),
        (WITNESS + 1, "edge cache"),
    ] {
        if numbers.contains(&number) {
            // A process that has ended writes nothing either.
            machines.status(number)?;
            let counts = [0, 1].map(|kind| after[number - 1][kind] - before[number - 1][kind]);
            figures.push((format!("{service} {role}{beside}"), counts));
        }
    }
    machines.kill_all(numbers);
    Ok(figures)
}

/// The flushes and the bytes that the device under `dir` has got (Linux, `Documentation/block/stat.rst`).
fn written(dir: &Path) -> anyhow::Result<[u64; 2]> {
    let device = std::fs::metadata(dir)?.dev();
    let file = format!(
        "/sys/dev/block/{}:{}/stat",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {file}"))?;
    let field = |index: usize| {
        anyhow::Ok(
            text.split_whitespace()
                .nth(index)
                .context("a field is missing")?
                .parse::<u64>()?,
        )
    };
    Ok([field(15)?, field(6)? * 512])
}
