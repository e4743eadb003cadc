//! The processor time of a server with all that it starts, also of processes that nobody waits for when they end.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};

/// A control group of the kernel's, which counts. Dropping it removes it, once its processes have ended.
#[derive(Debug)]
pub(crate) struct Account {
    place: PathBuf,
}

impl Account {
    /// An empty account.
    ///
    /// # Errors
    /// When the kernel's control groups are not mounted, or not ours to use.
    pub(crate) fn open() -> anyhow::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let mounted = ["/sys/fs/cgroup/cpuacct", "/sys/fs/cgroup"].map(Path::new);
        let root = mounted
            .into_iter()
            .find(|root| root.join("cgroup.procs").exists());
        let root = root.context("no control groups are mounted at /sys/fs/cgroup")?;
        let (ours, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let place = root.join(format!("quorate-{ours}-{number}"));
        fs::create_dir(&place).with_context(|| format!("making {}", place.display()))?;
        Ok(Self { place })
    }

    /// A command that starts the program in this account.
    #[must_use]
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]);
        command.arg(self.place.join("cgroup.procs")).arg(program);
        command
    }

    /// The processor time used so far.
    ///
    /// # Errors
    /// When the kernel does not say it.
    pub(crate) fn processor_time(&self) -> anyhow::Result<Duration> {
        if let Ok(nanoseconds) = fs::read_to_string(self.place.join("cpuacct.usage")) {
            return Ok(Duration::from_nanos(nanoseconds.trim().parse()?));
        }
        let told = fs::read_to_string(self.place.join("cpu.stat")).context("reading what was used")?;
        let Some(microseconds) = told.lines().find_map(|line| line.strip_prefix("usage_usec ")) else {
            bail!("the kernel does not count: {told}");
        };
        Ok(Duration::from_micros(microseconds.parse()?))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        fs::remove_dir(&self.place).ok();
    }
}
