//! What the platform gives a service that it does not know.

use std::io::Read as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::process::{Process, run};
use rustix::process::Signal;
use serde_json::Value;

/// Three members under `local` or `restore`.
struct Group {
    dir: PathBuf,
    supervisor: Process,
}

fn agent(place: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_counter-agent"));
    command
        .args(line.split(' '))
        .current_dir(place)
        .env("XDG_RUNTIME_DIR", place);
    command
}

impl Group {
    fn start(place: &Path, name: &str, line: &str) -> anyhow::Result<Self> {
        // The flags name the ports of the first shipped service. The counter's are 30 higher.
        let peer = e2e::ports::free_run(14)? - 30;
        let line = format!("{line} --dir {name} --peer-port {peer} --admin-port {}", peer + 7);
        let supervisor = Process::start(name, agent(place, &line), place.join(format!("{name}.log")))?;
        supervisor.await_output("counter ready")?;
        let dir = place.join(name);
        Ok(Self { dir, supervisor })
    }

    fn run(&self, line: &str) -> anyhow::Result<String> {
        run(agent(&self.dir, &format!("{line} --dir .")), None)
    }

    fn leader(&self) -> anyhow::Result<Value> {
        eventually("a leader", DEADLINE, || {
            let status: Value = serde_json::from_str(&self.run("status --json")?)?;
            let mut members = status["members"].as_array().into_iter().flatten();
            members
                .find(|member| member["role"] == "leader")
                .cloned()
                .context("no leader")
        })
    }

    fn count(&self) -> anyhow::Result<u64> {
        let (leader, mut text) = (self.leader()?, String::new());
        let mut stream = TcpStream::connect(leader["clientAddress"].as_str().context("no address")?)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.read_to_string(&mut text)?;
        Ok(text.parse()?)
    }

    fn stop(mut self) -> anyhow::Result<()> {
        self.supervisor.signal(Signal::TERM)?;
        self.supervisor.succeed(DEADLINE)
    }
}

#[test]
fn fourth_service_gets_status_backup_and_restore() -> anyhow::Result<()> {
    let place = tempfile::tempdir()?;
    let first = Group::start(place.path(), "first", "local")?;
    ensure!([first.count()?, first.count()?] == [1, 2]);
    let leader = first.leader()?;
    ensure!(leader["service"] == "counter", "{leader}");
    let status = first.run("status")?;
    ensure!(status.contains("the count is 2\n"), "{status}");
    eventually("the group is healthy", DEADLINE, || first.run("status --check"))?;

    first.run("backup ../backup")?;
    ensure!(first.count()? == 3);
    first.run("backup --archive ../archive")?;
    first.stop()?;

    let checked = run(agent(place.path(), "restore backup --check"), None)?;
    ensure!(checked.starts_with("counter group "), "{checked}");
    for (name, line, next) in [
        ("of-file", "restore backup", 3),
        ("of-archive", "restore --archive archive", 4),
    ] {
        let restored = Group::start(place.path(), name, line)?;
        ensure!(restored.count()? == next, "{name}");
        restored.stop()?;
    }
    Ok(())
}
