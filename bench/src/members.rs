//! A group on loopback that is started as on dedicated machines: with seeds and a secret, and so with mTLS between members.
//!
//! On machines, a virtual IP leads clients to the leader. That needs root, so these members inherit one client socket
//! instead, which only the leader serves. Each member of a hub serves users, and has a socket of its own.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::group::detail;
use e2e::ports::free_run;
use e2e::process::run;
use e2e::program::agent;
use e2e::{Admin, Setup, Site};
use operator_api::{MemberStatus, ServiceKind};
use serde_json::json;
use socket2::{Domain, Socket, Type};
use tempfile::{NamedTempFile, TempDir};

/// What the results of a benchmark say about its [`Members`].
pub(crate) const DEPLOYED: &str = "Quorate's members had seeds and a secret, so they used mTLS.";

use crate::cgroup::Cgroup;

/// The receive buffer and the backlog of a client socket, which hold requests during a failover. `quorate-agent local`
/// uses the same.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
const BACKLOG: i32 = 4096;

/// The number of lines that an error quotes from the end of each member's log.
const LOG_LINES_QUOTED_MAX: usize = 10;

/// A running group. Its members are numbered from 1. Dropping it kills them.
pub(crate) struct Members {
    service: ServiceKind,
    members: Vec<Member>,
    /// Election timeouts for an agent that was built for the `elections` benchmark.
    time_outs: Option<String>,
    admin: Admin,
    directory: TempDir,
}

struct Member {
    peer: SocketAddr,
    admin: SocketAddr,
    /// The port of `socket`.
    client_port: u16,
    /// Where clients reach this member while it does not lead. The boot server does not use it.
    own_port: u16,
    socket: OwnedFd,
    /// `None` while the member is killed.
    process: Option<Child>,
    cgroup: Option<Cgroup>,
}

impl Members {
    /// Starts a group with empty disks, and waits until it is ready.
    ///
    /// # Errors
    /// When it is not ready within [`DEADLINE`].
    pub(crate) fn start(setup: &Setup) -> anyhow::Result<Self> {
        Self::start_with_time_outs(setup, None)
    }

    /// Like [`Self::start`], with election timeouts in the syntax of the `elections` benchmark.
    pub(crate) fn start_with_time_outs(setup: &Setup, time_outs: Option<&str>) -> anyhow::Result<Self> {
        Self::new(setup, time_outs)?.launch(setup)
    }

    /// Like [`Self::start`], with a memory limit in bytes for each member.
    pub(crate) fn start_limited(setup: &Setup, memory: u64) -> anyhow::Result<Self> {
        let mut group = Self::new(setup, None)?;
        for member in &mut group.members {
            member.cgroup = Some(Cgroup::with_memory_limit(memory)?);
        }
        group.launch(setup)
    }

    fn new(setup: &Setup, time_outs: Option<&str>) -> anyhow::Result<Self> {
        let options = setup.group_options();
        Ok(Self {
            service: options.service,
            members: lay_out(options.service, options.replicas)?,
            time_outs: time_outs.map(str::to_owned),
            admin: Admin::new()?,
            directory: tempfile::Builder::new().prefix("quorate-bench-").tempdir()?,
        })
    }

    fn launch(mut self, setup: &Setup) -> anyhow::Result<Self> {
        self.configure(setup)?;
        self.revive()?;
        self.ready()?;
        Ok(self)
    }

    fn configure(&self, setup: &Setup) -> anyhow::Result<()> {
        let secret_file = self.scratch().join("secret");
        fs::write(&secret_file, format!("{:032x}", rand::random::<u128>()))?;
        let seeds = Vec::from_iter(self.members.iter().map(|member| member.peer));
        for (number, member) in (1..).zip(&self.members) {
            let mut file = setup.file(number);
            file["seeds"] = json!(seeds);
            file["secretFile"] = json!(secret_file);
            file["dataDir"] = json!(self.data(number));
            file["advertise"] = json!(member.peer);
            file["admin"] = json!({"listen": member.admin, "advertise": member.admin});
            file["service"]["listen"] = json!(self.client_address()?);
            if self.service == ServiceKind::Kv {
                file["service"]["memberListen"] = json!(self.member_address(number)?);
            }
            fs::write(self.data(number).with_extension("json"), file.to_string())?;
        }
        Ok(())
    }

    /// Starts the members that do not run, without waiting for them.
    pub(crate) fn revive(&mut self) -> anyhow::Result<()> {
        for number in 1..=self.size() {
            let data = self.data(number);
            let member = &mut self.members[number - 1];
            if member.process.is_some() {
                continue;
            }
            let log = File::options()
                .create(true)
                .append(true)
                .open(data.with_extension("log"))?;
            let shell = member
                .cgroup
                .as_ref()
                .map(|cgroup| cgroup.command(Path::new("sh")));
            // The shell moves the socket to descriptor 3, where sd_listen_fds(3) expects it.
            let process = shell
                .unwrap_or_else(|| Command::new("sh"))
                .args(["-c", r#"exec "$@" 3<&0 </dev/null"#, "sh"])
                .arg(agent()?)
                .args(["run", "--config"])
                .arg(data.with_extension("json"))
                .env("LISTEN_FDS", "1")
                .envs(self.time_outs.iter().map(|asked| ("QUORATE_TIME_OUTS", asked)))
                .stdin(member.socket.try_clone()?)
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn();
            member.process = Some(process.context("starting a member")?);
        }
        Ok(())
    }

    /// Kills a member with SIGKILL, and waits until it has ended. It stays away until [`Self::revive`].
    pub(crate) fn kill(&mut self, number: usize) {
        if let Some(mut process) = self.members[number - 1].process.take() {
            // These fail only when it has ended already.
            process.kill().ok();
            process.wait().ok();
        }
    }

    /// Kills all members.
    pub(crate) fn kill_all(&mut self) {
        (1..=self.size()).for_each(|number| self.kill(number));
    }

    /// Waits until all members are ready and the leader serves clients, and returns the leader's number.
    ///
    /// # Errors
    /// After [`DEADLINE`], with the end of each member's log.
    pub(crate) fn ready(&self) -> anyhow::Result<usize> {
        let all = Vec::from_iter(1..=self.size());
        let leader = eventually("all members are ready and one serves", DEADLINE, || {
            let leader = self.leader_among(&all, all.len())?;
            ensure!(
                detail(&self.member_status(leader)?)?.serving,
                "the leader does not serve"
            );
            Ok(leader)
        });
        leader.with_context(|| String::from_iter(all.iter().map(|number| self.log_end(*number))))
    }

    fn log_end(&self, number: usize) -> String {
        let log = fs::read_to_string(self.data(number).with_extension("log")).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        let end = &lines[lines.len().saturating_sub(LOG_LINES_QUOTED_MAX)..];
        format!("\nmember {number}:\n{}", end.join("\n"))
    }

    /// Transfers leadership to another member.
    pub(crate) fn transfer(&self) -> anyhow::Result<()> {
        self.succeed(&["members", "--service", self.service.name(), "transfer"])
    }

    /// Runs an administrator's command, which must succeed.
    pub(crate) fn succeed(&self, words: &[&str]) -> anyhow::Result<()> {
        run(self.admin_command(words)?, None).map(drop)
    }

    /// Stores a file in a boot server.
    pub(crate) fn put(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let source = NamedTempFile::new_in(self.scratch())?;
        fs::write(&source, bytes).context("writing the file to put")?;
        self.succeed(&["files", "put", &source.path().to_string_lossy(), name])
    }

    /// The port of 127.0.0.1 at which clients reach the group.
    pub(crate) fn port(&self) -> u16 {
        self.members[0].client_port
    }

    /// The port of 127.0.0.1 of each member of a key-value store or a hub.
    pub(crate) fn member_ports(&self) -> Vec<u16> {
        self.members.iter().map(|member| member.own_port).collect()
    }

    /// The process IDs of the members that are not killed, in order.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let processes = self.members.iter().filter_map(|member| member.process.as_ref());
        processes.map(Child::id).collect()
    }

    /// A member's data directory.
    pub(crate) fn data(&self, number: usize) -> PathBuf {
        self.scratch().join(format!("member-{number}"))
    }

    /// A directory for the benchmark's own files, on the members' disk.
    pub(crate) fn scratch(&self) -> &Path {
        self.directory.path()
    }
}

impl Site for Members {
    fn service(&self) -> ServiceKind {
        self.service
    }

    fn size(&self) -> usize {
        self.members.len()
    }

    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        Ok(self.members[member - 1].admin)
    }

    fn client_address(&self) -> anyhow::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, self.port()).into())
    }

    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, self.members[member - 1].own_port).into())
    }

    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command> {
        let mut command = Command::new(agent()?);
        command.args(words).arg("--dir").arg(self.data(1));
        Ok(command)
    }

    /// Reuses one HTTP client, because a new one for each poll would take CPU time from the members.
    fn member_status(&self, member: usize) -> anyhow::Result<MemberStatus> {
        self.admin.status_at(&self.admin_address(member)?.to_string())
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Chooses the members' addresses, and binds their client sockets.
fn lay_out(service: ServiceKind, size: u16) -> anyhow::Result<Vec<Member>> {
    // The shared port is followed by the members' own client ports, their peer ports and their admin ports.
    let first = free_run(1 + 3 * size)?;
    let shared = bind(service, first)?;
    let member = |number: u16| {
        // A hub's member also listens on a fixed port, so each member needs an IP address that no other has.
        let [high, low] = first.to_be_bytes();
        let host = Ipv4Addr::new(127, high, low, u8::try_from(number)?);
        let own_port = first + number;
        let (client_port, socket) = match service {
            ServiceKind::Adc => (own_port, bind(service, own_port)?),
            _ => (first, shared.try_clone()?),
        };
        Ok(Member {
            peer: (host, own_port + size).into(),
            admin: (host, own_port + 2 * size).into(),
            client_port,
            own_port,
            socket,
            process: None,
            cgroup: None,
        })
    };
    (1..=size).map(member).collect()
}

fn bind(service: ServiceKind, port: u16) -> anyhow::Result<OwnedFd> {
    let is_udp = service == ServiceKind::Tftp;
    let socket = Socket::new(
        Domain::IPV4,
        if is_udp { Type::DGRAM } else { Type::STREAM },
        None,
    )?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(!is_udp)?;
    socket
        .bind(&address.into())
        .with_context(|| format!("binding {address}"))?;
    if is_udp {
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    } else {
        socket.listen(BACKLOG)?;
    }
    Ok(socket.into())
}
