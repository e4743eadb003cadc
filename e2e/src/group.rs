//! A group of real agent processes on loopback, started with `quorate-agent local`.

mod clients;
mod faults;
mod fixed_ports;

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use operator_api::admin::{FileInfo, MemberDetail};
use operator_api::config::ServiceKind;
use operator_api::{MemberStatus, Role};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

use crate::admin::Admin;
use crate::clock::{DEADLINE, eventually};
use crate::ports::free_run;
use crate::process::{Process, all_running_on, signal};
use crate::program::agent;
use crate::site::{Site, ensure_alarm};

/// How much of each log is shown when a test fails.
const LOG_LINES_SHOWN: usize = 40;

/// Largest number of members that any test asks for.
const REPLICAS_MAX: u16 = 5;

/// Distance from the hub's port to the first member's own ADC port, as `quorate-agent local` has it.
const ADC_MEMBER_PORTS: u16 = match ServiceKind::Adc.local_member_port_offset() {
    Some(offset) => offset,
    None => 0,
};

/// Options for starting a group.
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// Number of members.
    pub replicas: u16,
    /// The service that the group runs.
    pub service: ServiceKind,
    /// A directory whose files are imported at the start.
    pub tftp_root: Option<PathBuf>,
    /// A backup that the group is restored from at its first start.
    pub restore: Option<PathBuf>,
    /// An archive that the group is restored from at its first start, and the file with its key.
    pub restore_encrypted: Option<(PathBuf, PathBuf)>,
    /// Further options of that restore, such as `--to`.
    pub restore_options: Vec<String>,
    /// Options of the hub, as in the agent's configuration.
    pub adc_options: Option<Value>,
    /// Options of the TFTP server, as in the agent's configuration.
    pub tftp_options: Option<Value>,
    /// Options of the key-value service.
    pub kv_options: Option<Value>,
    /// Prefix of the names that clients may upload; `None` refuses all uploads.
    pub tftp_uploads: Option<&'static str>,
    /// First port; `None` chooses free ones. A directory that another run wrote needs the ports of that run.
    pub first_port: Option<u16>,
    /// Where clients reach the leader; by default a free port of loopback.
    pub listen: Option<SocketAddr>,
    /// Election timeouts, in the syntax of the `elections` benchmark. Only an agent that was built for that benchmark
    /// uses them.
    pub time_outs: Option<String>,
    /// Whether the members run with relaxed durability.
    pub is_relaxed: bool,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            replicas: 3,
            service: ServiceKind::Tftp,
            tftp_root: None,
            restore: None,
            restore_encrypted: None,
            restore_options: Vec::new(),
            adc_options: None,
            tftp_options: None,
            kv_options: None,
            tftp_uploads: None,
            first_port: None,
            listen: None,
            time_outs: None,
            is_relaxed: false,
        }
    }
}

/// A running group. Dropping it stops all its processes. In a test it first prints their logs, which the test harness
/// shows if the test fails.
#[derive(Debug)]
pub struct Group {
    options: GroupOptions,
    supervisor: Option<Process>,
    admin: Admin,
    client_port: u16,
    admin_port: u16,
    peer_port: u16,
    ipv6: bool,
    temp: TempDir,
    _fixed_ports: Option<File>,
}

impl Group {
    /// Starts three members with an empty store, and waits until all of them are ready.
    pub fn start() -> anyhow::Result<Self> {
        Self::start_with(GroupOptions::default())
    }

    /// Starts a group and waits until all members are ready.
    pub fn start_with(options: GroupOptions) -> anyhow::Result<Self> {
        let mut group = Self::prepare(options)?;
        group.launch()?;
        Ok(group)
    }

    /// Prepares the directories and ports of a group, and does not start it.
    pub fn prepare(options: GroupOptions) -> anyhow::Result<Self> {
        let temp = tempfile::Builder::new()
            .prefix("quorate-e2e-")
            .tempdir()
            .context("creating a directory")?;
        fs::create_dir(temp.path().join("run")).context("creating the run directory")?;
        // One range for all ports, since two might overlap. It has room for members that join later.
        let members = options.replicas.max(REPLICAS_MAX);
        // Number of client ports, which precede the members' own ports.
        let client_ports = match options.service.local_member_port_offset() {
            // The single client port comes last, because the members of archived groups have stored their peers' ports.
            None => 0,
            // The leader's port, followed by one for each member.
            Some(offset) => offset + REPLICAS_MAX,
        };
        let (first, fixed_ports) = match options.first_port {
            Some(first) => (first, Some(fixed_ports::claim()?)),
            None => (free_run(client_ports + 2 * members + 1)?, None),
        };
        Ok(Self {
            supervisor: None,
            admin: Admin::new()?,
            client_port: match options.listen {
                Some(listen) => listen.port(),
                None if client_ports == 0 => first + 2 * members,
                None => first,
            },
            admin_port: first + client_ports,
            peer_port: first + client_ports + members,
            ipv6: false,
            temp,
            options,
            _fixed_ports: fixed_ports,
        })
    }

    /// Starts or restarts the processes on their existing data, and waits until all members are ready.
    pub fn launch(&mut self) -> anyhow::Result<()> {
        self.launch_only()?;
        self.all_ready()?;
        Ok(())
    }

    /// Starts the processes without waiting for them.
    pub fn launch_only(&mut self) -> anyhow::Result<()> {
        let service = self.options.service;
        let mut command = match self.options.restore_encrypted.take() {
            None => self.agent_command(&["local", &service.to_string(), "--json"])?,
            Some((archive, key)) => {
                let mut command = self.agent_command(&["restore", "--json"])?;
                command
                    .arg("--archive")
                    .arg(archive)
                    .arg("--archive-key")
                    .arg(key)
                    .args(&self.options.restore_options);
                command
            }
        };
        command.args(["--replicas", &self.options.replicas.to_string()]);
        if self.options.is_relaxed {
            command.args(["--durability", "relaxed"]);
        }
        let port = self.client_port;
        if let Some(listen) = self.options.listen {
            command.args([&format!("--{service}-listen"), &listen.to_string()]);
        } else if self.ipv6 {
            command.args([&format!("--{service}-listen"), &format!("[::1]:{port}")]);
        } else {
            command.args([&format!("--{service}-port"), &port.to_string()]);
        }
        // Both options take the port of the first TFTP member; `local` adds an offset for other services.
        let admin_port = self.admin_port + ServiceKind::Tftp.local_admin_port() - service.local_admin_port();
        let peer_port = self.peer_port + ServiceKind::Tftp.local_peer_port() - service.local_peer_port();
        command.args(["--admin-port", &admin_port.to_string()]);
        command.args(["--peer-port", &peer_port.to_string()]);
        if let Some(root) = &self.options.tftp_root {
            command.arg("--tftp-root").arg(root);
        }
        if let Some(file) = self.options.restore.take() {
            command.arg("--restore").arg(file);
        }
        if let Some(prefix) = self.options.tftp_uploads {
            command.args(["--tftp-uploads", prefix]);
        }
        let of_services = [
            ("adc", &self.options.adc_options),
            ("tftp", &self.options.tftp_options),
            ("kv", &self.options.kv_options),
        ];
        for (service, options) in of_services {
            if let Some(options) = options {
                let file = self.temp.path().join(format!("{service}-options.json"));
                fs::write(&file, options.to_string()).context("writing the service's options")?;
                command.arg(format!("--{service}-options")).arg(file);
            }
        }
        let output = self.temp.path().join("local.output");
        self.supervisor = Some(Process::start("quorate-agent local", command, output)?);
        Ok(())
    }

    /// Binds the TFTP listener to the IPv6 loopback address from the next start on.
    pub fn listen_on_ipv6(&mut self) {
        self.ipv6 = true;
    }

    /// The port of the TFTP listener.
    #[must_use]
    pub fn tftp_port(&self) -> u16 {
        self.client_port
    }

    /// The key-value port of each member, leader or not.
    #[must_use]
    pub fn kv_member_ports(&self) -> Vec<u16> {
        let offset = ServiceKind::Kv.local_member_port_offset().unwrap_or(0);
        let first = self.client_port + offset;
        (first..first + self.options.replicas).collect()
    }

    /// The ADC port of each member, leader or not.
    #[must_use]
    pub fn adc_member_ports(&self) -> Vec<u16> {
        let first = self.client_port + ADC_MEMBER_PORTS;
        (first..first + self.options.replicas).collect()
    }

    /// The port of the hub, which all members serve.
    #[must_use]
    pub fn adc_port(&self) -> u16 {
        self.client_port
    }

    /// The port of the key-value listener that only the leader serves.
    #[must_use]
    pub fn kv_port(&self) -> u16 {
        self.client_port
    }

    /// The admin port of the member number `index`.
    #[must_use]
    pub fn admin_port(&self, index: u16) -> u16 {
        self.admin_port + index
    }

    /// The peer port of the member number `index`.
    #[must_use]
    pub fn peer_port(&self, index: u16) -> u16 {
        self.peer_port + index
    }

    /// The HTTP client for admin ports.
    #[must_use]
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// The group's data directory (`--dir`).
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.temp.path().join("data")
    }

    /// A directory for the test's own files, beside the data.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        self.temp.path()
    }

    /// The data directory of one member.
    #[must_use]
    pub fn member_dir(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    /// Runs one member of the stopped group by itself, with a configuration for which `local` has no options. The
    /// configuration in its data directory stays as it is.
    pub fn run_member(&self, name: &str, change: impl FnOnce(&mut Value)) -> anyhow::Result<Process> {
        let dir = self.member_dir(name);
        let text = fs::read(dir.join("config.json")).context("reading a member's configuration")?;
        let mut config: Value = serde_json::from_slice(&text).context("parsing a member's configuration")?;
        config["exitWithStdin"] = false.into();
        change(&mut config);
        let file = self.scratch().join(format!("{name}.json"));
        fs::write(&file, config.to_string()).context("writing a member's configuration")?;
        let mut command = Command::new(agent()?);
        command.args(["run", "--config"]).arg(&file);
        Process::start("a member", command, dir.join("log"))
    }

    /// The process that runs `quorate-agent local`.
    pub fn supervisor(&self) -> anyhow::Result<&Process> {
        self.supervisor.as_ref().context("the group is stopped")
    }

    /// Hands the process that runs `quorate-agent local` over to the caller.
    pub fn take_supervisor(&mut self) -> anyhow::Result<Process> {
        self.supervisor.take().context("the group is stopped")
    }

    /// The status of every member, in order; `None` for a member that does not respond.
    #[must_use]
    pub fn statuses(&self) -> Vec<Option<MemberStatus>> {
        (0..self.options.replicas)
            .map(|index| self.admin.status(self.admin_port(index)).ok())
            .collect()
    }

    /// The status of the member with this name. It is an error if the member does not respond.
    pub fn status_of(&self, name: &str) -> anyhow::Result<MemberStatus> {
        self.member_status(member_number(name)?)
    }

    /// The process ids of all members, in order. It is an error if one does not respond.
    pub fn pids(&self) -> anyhow::Result<Vec<u32>> {
        (1..=self.size())
            .map(|member| pid(&self.member_status(member)?))
            .collect()
    }

    /// Waits until `quorate-agent local` has printed `part`.
    pub fn await_output(&self, part: &str) -> anyhow::Result<()> {
        eventually(&format!("`local` prints `{part}`"), DEADLINE, || {
            let said = self.supervisor()?.output();
            ensure!(said.contains(part), "{said}");
            Ok(())
        })
    }

    /// Like [`Site::await_alarm`], for whichever member leads.
    pub fn await_leader_alarm(&self, part: Option<&str>) -> anyhow::Result<()> {
        eventually(&format!("the leader has the alarm {part:?}"), DEADLINE, || {
            ensure_alarm(&self.leader()?, part)
        })
    }

    /// Waits for a member that leads and serves clients.
    pub fn leader(&self) -> anyhow::Result<MemberStatus> {
        eventually("a member leads and serves", DEADLINE, || {
            serving(self.statuses()).with_context(|| "no member says that it serves")
        })
    }

    /// Waits until every member is up, votes, is ready, and one of them serves; returns that one.
    pub fn all_ready(&self) -> anyhow::Result<MemberStatus> {
        eventually("all members are ready and one serves", DEADLINE, || {
            let supervisor = self.supervisor()?;
            if !supervisor.is_alive() {
                // The supervisor has exited, so waiting longer is pointless.
                return Ok(Err(anyhow!(
                    "quorate-agent local has ended: {}",
                    supervisor.output()
                )));
            }
            self.ready_now().map(Ok)
        })?
    }

    /// Returns the serving leader if all members are up, voting and ready. Otherwise the error says what is missing.
    pub fn ready_now(&self) -> anyhow::Result<MemberStatus> {
        let statuses = self.statuses();
        let replicas = usize::from(self.options.replicas);
        for (index, status) in statuses.iter().enumerate() {
            let status = status
                .as_ref()
                .with_context(|| format!("member {index} does not respond"))?;
            let detail = detail(status)?;
            ensure!(detail.ready, "{} is not ready", status.name);
            let voters = detail.members.iter().filter(|member| member.voter).count();
            ensure!(
                voters == replicas && detail.members.len() == replicas,
                "{} knows {voters} voters of {} members",
                status.name,
                detail.members.len()
            );
        }
        serving(statuses).context("no member serves")
    }

    /// Runs `quorate-agent ARGS --dir DIR` to completion.
    pub fn command(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        self.agent_command(arguments)?
            .output()
            .with_context(|| format!("running quorate-agent {arguments:?}"))
    }

    /// Runs `quorate-agent ARGS --dir DIR` and returns its output. A failure is an error that includes the command's
    /// message.
    pub fn succeed(&self, arguments: &[&str]) -> anyhow::Result<String> {
        crate::process::run(self.agent_command(arguments)?, None)
    }

    /// Stores a file in the group.
    pub fn put(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let source = NamedTempFile::new_in(self.temp.path()).context("creating the file to put")?;
        fs::write(source.path(), bytes).context("writing the file to put")?;
        self.succeed(&["files", "put", path(source.path())?, name])?;
        Ok(())
    }

    /// Reads a file back from the group's store, not over TFTP.
    pub fn get(&self, name: &str) -> anyhow::Result<Vec<u8>> {
        let place = TempDir::new_in(self.temp.path()).context("creating a place for the file to get")?;
        let target = place.path().join("got");
        self.succeed(&["files", "get", name, "-o", path(&target)?])?;
        fs::read(&target).context("reading the file that was got")
    }

    /// Stores all files of a directory with `files import`, and returns the command's output.
    pub fn import(&self, directory: &Path) -> anyhow::Result<String> {
        self.succeed(&["files", "import", path(directory)?])
    }

    /// The names of the files that the group holds.
    pub fn names(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.ls()?.into_iter().map(|file| file.path).collect())
    }

    /// The files the group holds.
    pub fn ls(&self) -> anyhow::Result<Vec<FileInfo>> {
        let token = fs::read_to_string(self.dir().join("token"))?;
        let reply = self
            .admin
            .get_as(&self.leader()?.admin_address, "/v1/files", token.trim())?;
        ensure!(
            reply.status == 200,
            "/v1/files returned {}: {}",
            reply.status,
            reply.body
        );
        serde_json::from_str(&reply.body)
            .with_context(|| format!("reading the list of files: {}", reply.body))
    }

    /// Transfers leadership to another member.
    pub fn transfer(&self) -> anyhow::Result<()> {
        self.cli(&format!("members --service {} transfer", self.service()))
            .map(drop)
    }

    /// Stops the group as ctrl-C does, and waits until every process has ended.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        let Some(mut supervisor) = self.supervisor.take() else {
            return Ok(());
        };
        supervisor.signal(Signal::INT)?;
        supervisor.succeed(DEADLINE)?;
        let left = all_running_on(&self.dir());
        ensure!(
            left.is_empty(),
            "these processes still run after ctrl-C: {left:?}"
        );
        Ok(())
    }

    /// Kills the supervisor, and waits until the members have exited too.
    pub fn kill_supervisor(&mut self) -> anyhow::Result<()> {
        drop(self.supervisor.take());
        let dir = self.dir();
        eventually("the members end with their supervisor", DEADLINE, || {
            let left = all_running_on(&dir);
            ensure!(left.is_empty(), "these processes still run: {left:?}");
            Ok(())
        })
    }

    /// Stops the group and starts it with another number of members on the same directory and ports.
    pub fn restart_with(&mut self, replicas: u16) -> anyhow::Result<()> {
        self.stop()?;
        self.options.replicas = replicas;
        self.launch()
    }

    /// Prepares `quorate-agent ARGS --dir DIR`.
    pub fn agent_command(&self, arguments: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(agent()?);
        // Use a private registry of running groups, so that the test cannot touch a group that the user runs.
        command
            .args(arguments)
            .arg("--dir")
            .arg(self.dir())
            .env("XDG_RUNTIME_DIR", self.temp.path().join("run"))
            .envs(
                self.options
                    .time_outs
                    .iter()
                    .map(|asked| ("QUORATE_TIME_OUTS", asked)),
            );
        Ok(command)
    }

    fn show_logs(&self) {
        let mut logs = vec![self.temp.path().join("local.output")];
        find_logs(&self.dir(), &mut logs);
        for log in logs {
            let text = fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("--- the end of {}", log.display());
            for line in &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..] {
                eprintln!("{line}");
            }
        }
    }
}

impl Site for Group {
    fn service(&self) -> ServiceKind {
        self.options.service
    }

    fn size(&self) -> usize {
        self.options.replicas.into()
    }

    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, self.admin_port(u16::try_from(member - 1)?)).into())
    }

    fn client_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self
            .options
            .listen
            .unwrap_or((Ipv4Addr::LOCALHOST, self.client_port).into()))
    }

    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        let offset = self.options.service.local_member_port_offset();
        let first = self.client_port + offset.context("these members have no client port of their own")?;
        Ok((Ipv4Addr::LOCALHOST, first + u16::try_from(member - 1)?).into())
    }

    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command> {
        self.agent_command(words)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // A test that returns an error does not panic. The test harness names each test's thread after the test.
        let is_test = std::thread::current()
            .name()
            .is_some_and(|name| name.contains("::"));
        if is_test || std::thread::panicking() {
            self.show_logs();
        }
        // A paused process only reacts to SIGCONT and SIGKILL, so resume it to let it shut down cleanly.
        for pid in all_running_on(&self.dir()) {
            signal(pid, Signal::CONT).ok();
        }
        if let Some(mut supervisor) = self.supervisor.take() {
            supervisor.signal(Signal::TERM).ok();
            supervisor.wait(Duration::from_secs(10)).ok();
        }
        for pid in all_running_on(&self.dir()) {
            signal(pid, Signal::KILL).ok();
        }
    }
}

/// The process id of a member that is up.
pub fn pid(status: &MemberStatus) -> anyhow::Result<u32> {
    status
        .pid
        .with_context(|| format!("{} has no process", status.name))
}

/// The details in a member's status; an error when it has none.
pub fn detail(status: &MemberStatus) -> anyhow::Result<&MemberDetail> {
    status
        .detail
        .as_ref()
        .with_context(|| format!("{} tells no details", status.name))
}

/// The number that [`Site`] has for the member with this name: 1 for `tftp-0`.
fn member_number(name: &str) -> anyhow::Result<usize> {
    let index = name
        .rsplit_once('-')
        .and_then(|(_, index)| index.parse::<usize>().ok());
    Ok(index.with_context(|| format!("{name} is no member's name"))? + 1)
}

/// The serving leader. If several members claim that role, the one with the highest term.
fn serving(statuses: Vec<Option<MemberStatus>>) -> Option<MemberStatus> {
    let serves = |status: &MemberStatus| {
        status.role == Role::Leader && status.detail.as_ref().is_some_and(|detail| detail.serving)
    };
    statuses
        .into_iter()
        .flatten()
        .filter(serves)
        .max_by_key(|status| status.term)
}

fn path(path: &Path) -> anyhow::Result<&str> {
    path.to_str().context("a path that is not UTF-8")
}

fn find_logs(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            find_logs(&path, found);
        } else if path.file_name().is_some_and(|name| name == "log") {
            found.push(path);
        }
    }
}
