//! Child processes that are killed on drop, and helpers to signal and inspect other processes.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::clock::{DEADLINE, eventually};

/// A child whose output goes to a file, and which is killed when it is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    output: PathBuf,
}

impl Process {
    /// Starts `command`; standard output and standard error go to the file `output`.
    pub fn start(name: &str, mut command: Command, output: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&output).with_context(|| format!("creating {}", output.display()))?;
        let also = file.try_clone().context("sharing the output file")?;
        let child = command
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(also)
            .spawn()
            .with_context(|| format!("starting {name}"))?;
        Ok(Self {
            name: name.to_owned(),
            child,
            output,
        })
    }

    /// Process id of the child.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process still runs. Unlike [`Self::ended`], this does not reap it.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        // The state follows the command name in parentheses (proc_pid_stat(5)); Z is a zombie.
        fs::read_to_string(format!("/proc/{}/stat", self.pid())).is_ok_and(|stat| {
            stat.rsplit_once(") ")
                .is_some_and(|(_, rest)| !rest.starts_with('Z'))
        })
    }

    /// Its exit status once it has ended.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        self.child
            .try_wait()
            .with_context(|| format!("waiting for {}", self.name))
    }

    /// Waits until it ends, whatever its exit status is.
    pub fn wait(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        let name = self.name.clone();
        eventually(&format!("{name} ends"), within, || match self.ended()? {
            Some(status) => Ok(status),
            None => bail!("it is still running"),
        })
    }

    /// Waits until a client that transfers a file ends, whatever its exit status is. It fails if the client reads and
    /// writes nothing for `stall_max`. A limit on the whole transfer would test how busy the machine is.
    pub fn wait_for_transfer(&mut self, stall_max: Duration) -> anyhow::Result<ExitStatus> {
        let path = format!("/proc/{}/io", self.pid());
        loop {
            let before = fs::read(&path).ok();
            match self.wait(stall_max) {
                Err(_) if fs::read(&path).ok() != before => {}
                ended => return ended.with_context(|| self.output()),
            }
        }
    }

    /// Waits until the process exits successfully. An error includes its output.
    pub fn succeed(&mut self, within: Duration) -> anyhow::Result<()> {
        let status = self.wait(within).with_context(|| self.output())?;
        if !status.success() {
            bail!("{} ended with {status}: {}", self.name, self.output());
        }
        Ok(())
    }

    /// Blocks until the process exits successfully, without the polling delay that would distort a benchmark.
    pub fn finish(&mut self) -> anyhow::Result<()> {
        let waiting = || format!("waiting for {}", self.name);
        let status = self.child.wait().with_context(waiting)?;
        ensure!(
            status.success(),
            "{} ended with {status}: {}",
            self.name,
            self.output()
        );
        Ok(())
    }

    /// Sends it a signal.
    pub fn signal(&self, with: Signal) -> anyhow::Result<()> {
        signal(self.pid(), with)
    }

    /// Waits until it has printed `part`.
    pub fn await_output(&self, part: &str) -> anyhow::Result<()> {
        eventually(&format!("{} prints {part:?}", self.name), DEADLINE, || {
            let output = self.output();
            ensure!(output.contains(part), "it has printed {output:?}");
            Ok(())
        })
    }

    /// What it printed so far.
    #[must_use]
    pub fn output(&self) -> String {
        fs::read(&self.output).map_or_else(
            |_| String::new(),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Fails only when it has ended already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Runs a command to completion and returns its standard output. An error includes the command's error output.
pub fn run(mut command: Command, input: Option<&str>) -> anyhow::Result<String> {
    let told = format!("{command:?}").replace('"', "");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.stdin(if input.is_some() {
        Stdio::piped()
    } else {
        Stdio::null()
    });
    let mut child = command.spawn().with_context(|| format!("starting {told}"))?;
    if let Some(input) = input {
        let mut pipe = child.stdin.take().context("the command takes no input")?;
        pipe.write_all(input.as_bytes())
            .with_context(|| format!("writing to {told}"))?;
    }
    let output = child
        .wait_with_output()
        .with_context(|| format!("waiting for {told}"))?;
    if !output.status.success() {
        bail!("{told}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command to completion. Returns its exit code, and its output followed by its errors.
pub fn outcome(mut command: Command) -> anyhow::Result<(i32, String)> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((output.status.code().context("a signal ended the command")?, text))
}

/// Sends a signal to a process.
pub fn signal(pid: u32, with: Signal) -> anyhow::Result<()> {
    let id = i32::try_from(pid)
        .ok()
        .and_then(Pid::from_raw)
        .with_context(|| format!("{pid} is not a process ID"))?;
    kill_process(id, with).with_context(|| format!("sending {with:?} to process {pid}"))
}

/// Whether the process exists and its command line contains `path`. Check this before killing a process, because PIDs
/// are reused.
#[must_use]
pub fn runs_on(pid: u32, path: &Path) -> bool {
    fs::read(format!("/proc/{pid}/cmdline"))
        .is_ok_and(|line| String::from_utf8_lossy(&line).contains(&*path.to_string_lossy()))
}

/// Every process whose command line names `path`.
#[must_use]
pub fn all_running_on(path: &Path) -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|pid| *pid != std::process::id() && runs_on(*pid, path))
        .collect()
}

/// Resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    memory(pid, "VmRSS:")
}

/// The peak resident memory of a process, in bytes.
pub fn peak_resident_bytes(pid: u32) -> anyhow::Result<u64> {
    memory(pid, "VmHWM:")
}

fn memory(pid: u32, label: &str) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(label))
        .context("the process has no memory left")?;
    let kib: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .trim()
        .parse()
        .with_context(|| format!("reading `{label}{line}`"))?;
    Ok(kib * 1024)
}

/// USER_HZ, the unit in which Linux reports CPU time to user space on all current architectures.
const TICKS_PER_SECOND: u32 = 100;

/// The CPU time that a process has used so far, in user mode and in the kernel.
pub fn cpu_time(pid: u32) -> anyhow::Result<Duration> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    // Fields 14 and 15, in ticks (proc_pid_stat(5)); the first
    // field after the name in parentheses is number 3.
    let (_, fields) = text.rsplit_once(") ").context("no process name")?;
    let ticks: u64 = fields
        .split(' ')
        .skip(11)
        .take(2)
        .map(|field| field.parse::<u64>().context("reading CPU time"))
        .sum::<anyhow::Result<u64>>()?;
    Ok(Duration::from_secs(ticks) / TICKS_PER_SECOND)
}
