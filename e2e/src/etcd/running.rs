//! Starts a Quorate key-value group or an etcd cluster on loopback, with empty data directories.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use super::Store;
use crate::admin::Admin;
use crate::clock::{DEADLINE, eventually};
use crate::group::{Group, pid};
use crate::ports::free_run;
use crate::process::Process;
use crate::site::Setup;

/// A running store.
#[derive(Debug)]
pub struct RunningStore {
    /// Which store this is.
    pub kind: Store,
    /// The port at which its leader takes requests.
    pub leader: u16,
    /// The ports of all members.
    pub members: Vec<u16>,
    /// The process IDs of its members.
    pub pids: Vec<u32>,
    running: Processes,
}

/// The quota of both stores: etcd's default.
pub const QUOTA_BYTES: u64 = 2 << 30;

#[derive(Debug)]
enum Processes {
    Quorate(Box<Group>),
    /// The members, the commands that started them, and their directory.
    Etcd(Vec<Process>, Vec<Vec<OsString>>, TempDir),
}

fn start_etcd(commands: &[Vec<OsString>], directory: &Path) -> anyhow::Result<Vec<Process>> {
    let start = |(member, words): (usize, &Vec<OsString>)| {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        Process::start("etcd", command, directory.join(format!("m{member}.log")))
    };
    commands.iter().enumerate().map(start).collect()
}

impl RunningStore {
    /// Starts a group of Quorate with its defaults, and etcd's quota.
    pub fn quorate(members: u16) -> anyhow::Result<Self> {
        let options = serde_json::json!({"storageBytesMax": QUOTA_BYTES});
        let group = Setup::kv().members(members.into()).options(options).local()?;
        let statuses = group.statuses();
        let pids = statuses.iter().flatten().map(pid);
        Ok(Self {
            kind: Store::Quorate,
            leader: group.kv_port(),
            members: group.kv_member_ports(),
            pids: pids.collect::<anyhow::Result<_>>()?,
            running: Processes::Quorate(Box::new(group)),
        })
    }

    /// Starts a cluster of etcd with its defaults.
    pub fn etcd(program: &Path, members: u16) -> anyhow::Result<Self> {
        Self::etcd_cluster(program, members, false)
    }

    /// Like [`Self::etcd`], with TLS between the members. etcd generates their certificates.
    pub fn etcd_with_peer_tls(program: &Path, members: u16) -> anyhow::Result<Self> {
        Self::etcd_cluster(program, members, true)
    }

    fn etcd_cluster(program: &Path, members: u16, has_peer_tls: bool) -> anyhow::Result<Self> {
        ensure!(
            program.is_file(),
            "the etcd binary {} is missing: `e2e/run` and `bench/run` provide it",
            program.display()
        );
        let directory = tempfile::Builder::new()
            .prefix("quorate-etcd-")
            .tempdir()
            .context("creating a directory")?;
        let first = free_run(2 * members)?;
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let peer_scheme = if has_peer_tls { "https" } else { "http" };
        let peer = |member: u16| format!("{peer_scheme}://127.0.0.1:{}", first + members + member);
        let cluster: Vec<String> = (0..members)
            .map(|member| format!("m{member}={}", peer(member)))
            .collect();
        let words = |member: u16| {
            let mut command = Command::new(program);
            command
                .arg("--name")
                .arg(format!("m{member}"))
                .arg("--data-dir")
                .arg(directory.path().join(format!("m{member}")))
                .args(["--initial-cluster", &cluster.join(",")])
                .args(["--initial-cluster-state", "new"])
                .args(has_peer_tls.then_some("--peer-auto-tls"));
            for (option, address) in [
                ("--listen-client-urls", url(first + member)),
                ("--advertise-client-urls", url(first + member)),
                ("--listen-peer-urls", peer(member)),
                ("--initial-advertise-peer-urls", peer(member)),
            ] {
                command.args([option, &address]);
            }
            [program.as_os_str()]
                .into_iter()
                .chain(command.get_args())
                .map(OsString::from)
                .collect()
        };
        let commands: Vec<_> = (0..members).map(words).collect();
        let processes = start_etcd(&commands, directory.path())?;
        let ports: Vec<u16> = (first..first + members).collect();
        Ok(Self {
            kind: Store::Etcd,
            leader: etcd_leader(&ports)?,
            members: ports,
            pids: processes.iter().map(Process::pid).collect(),
            running: Processes::Etcd(processes, commands, directory),
        })
    }

    /// Kills all members, and waits until they have ended.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        for pid in &self.pids {
            crate::process::signal(*pid, rustix::process::Signal::KILL)?;
        }
        match &mut self.running {
            Processes::Quorate(group) => group.kill_supervisor(),
            Processes::Etcd(processes, ..) => processes
                .iter_mut()
                .try_for_each(|process| process.wait(DEADLINE).map(drop)),
        }?;
        // A large process closes its ports long after it was killed.
        eventually("the members' ports are closed", DEADLINE, || {
            let is_open = |port: &u16| std::net::TcpStream::connect(("127.0.0.1", *port)).is_ok();
            ensure!(!self.members.iter().any(is_open));
            Ok(())
        })
    }

    /// Starts killed members again, without waiting for them. `leader` and `pids` are out of date afterwards.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        match &mut self.running {
            Processes::Quorate(group) => group.launch_only(),
            Processes::Etcd(processes, commands, directory) => {
                start_etcd(commands, directory.path()).map(|started| *processes = started)
            }
        }
    }
}

/// The port of the member that leads, once all know a leader.
fn etcd_leader(ports: &[u16]) -> anyhow::Result<u16> {
    let admin = Admin::new()?;
    eventually("etcd has a leader", DEADLINE, || {
        let mut leader = None;
        for port in ports {
            let metrics = admin.get(*port, "/metrics", "text/plain")?.body;
            ensure!(
                metrics.contains("\netcd_server_has_leader 1"),
                "the member at port {port} knows no leader"
            );
            if metrics.contains("\netcd_server_is_leader 1") {
                leader = Some(*port);
            }
        }
        leader.context("no member leads")
    })
}
