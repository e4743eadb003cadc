//! CPU accounting or a memory limit for a server and all its child processes, including children that are never reaped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};

/// A cgroup that counts CPU time, or limits memory. Dropping it removes the cgroup, provided that its processes have exited.
#[derive(Debug)]
pub(crate) struct Cgroup {
    place: PathBuf,
}

impl Cgroup {
    /// Creates an empty cgroup.
    ///
    /// # Errors
    /// When cgroups are not mounted or not writable.
    pub(crate) fn open() -> anyhow::Result<Self> {
        let mounted = ["/sys/fs/cgroup/cpuacct", "/sys/fs/cgroup"].map(Path::new);
        let root = mounted
            .into_iter()
            .find(|root| root.join("cgroup.procs").exists());
        Self::below(root.context("no cgroups are mounted at /sys/fs/cgroup")?)
    }

    /// Creates an empty cgroup in which the kernel kills a process that needs more than these bytes.
    pub(crate) fn with_memory_limit(bytes: u64) -> anyhow::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        // In version 2, a group with processes can have no children with limits.
        let (parent, file) = match own.lines().find_map(|line| line.split_once(":memory:/")) {
            Some((_, path)) => (
                Path::new("/sys/fs/cgroup/memory").join(path),
                "memory.limit_in_bytes",
            ),
            None => ("/sys/fs/cgroup".into(), "memory.max"),
        };
        let group = Self::below(&parent)?;
        fs::write(group.place.join(file), bytes.to_string()).context("setting a memory limit")?;
        Ok(group)
    }

    fn below(root: &Path) -> anyhow::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (ours, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let place = root.join(format!("quorate-{ours}-{number}"));
        fs::create_dir(&place).with_context(|| format!("making {}", place.display()))?;
        Ok(Self { place })
    }

    /// Returns a command that runs `program` inside this cgroup.
    #[must_use]
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]);
        command.arg(self.place.join("cgroup.procs")).arg(program);
        command
    }

    /// The CPU time used so far.
    ///
    /// # Errors
    /// When the kernel does not report it.
    pub(crate) fn cpu_time(&self) -> anyhow::Result<Duration> {
        if let Ok(nanoseconds) = fs::read_to_string(self.place.join("cpuacct.usage")) {
            return Ok(Duration::from_nanos(nanoseconds.trim().parse()?));
        }
        let output =
            fs::read_to_string(self.place.join("cpu.stat")).context("reading the cgroup's CPU usage")?;
        let Some(microseconds) = output.lines().find_map(|line| line.strip_prefix("usage_usec ")) else {
            bail!("the cgroup reports no CPU usage: {output}");
        };
        Ok(Duration::from_micros(microseconds.parse()?))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        fs::remove_dir(&self.place).ok();
    }
}
