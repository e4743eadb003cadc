//! Emulated machines: network namespaces on a bridge, each with one agent that finds the others through seed addresses.
//! The test must run in its own network, mount and PID namespaces ([`crate::namespace::isolated`]).

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, ensure};
use operator_api::{MemberStatus, ServiceKind};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::clock::{DEADLINE, now};
use crate::data::ensure_same_bytes;
use crate::firmware::{Firmware, Switch};
use crate::namespace::{ip, run};
use crate::process::{self, Process};
use crate::program::agent;
use crate::scenario::DOWNLOAD_WITHIN;
use crate::wan::{LinkQuality, WanLink};
use crate::{Client, Link, Proxy, Site, curl, eventually};

/// The initial address of a machine. Machines are numbered from 1.
#[must_use]
pub fn address(number: usize) -> String {
    format!("10.0.0.{number}")
}

/// The address of the clients, in the test's own namespace.
const CLIENTS: &str = "10.0.0.254/24";

/// Where a machine finds the file that [`Machines::configure`] writes.
pub const CONFIG_FILE: &str = "/var/lib/quorate/member.json";

/// The arguments that start an agent from its [`CONFIG_FILE`].
pub const RUN: [&str; 3] = ["run", "--config", CONFIG_FILE];

/// Machines that can all reach each other.
pub struct Machines {
    agents: Vec<Option<Process>>,
    addresses: Vec<String>,
    place: PathBuf,
    service: ServiceKind,
    /// The number of the group's members, which are on the first machines.
    members: usize,
    virtual_ip: Option<&'static str>,
    /// Removes `place`, unless the caller owns it.
    _temp: Option<TempDir>,
}

/// The ways in which a machine can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineFault {
    /// Its agent is killed.
    Killed,
    /// It is disconnected from the network.
    CutOff,
    /// Its agent is paused.
    Paused,
    /// Its agent is shut down gracefully.
    Drained,
    /// Its cable to the network of [`Machines::add_client_network`] is pulled.
    ClientCablePulled,
}

impl MachineFault {
    /// All kinds of failure that need no second network.
    pub const ALL: [Self; 4] = [Self::Killed, Self::CutOff, Self::Paused, Self::Drained];
}

/// Runs a command on a machine to completion.
fn on(number: usize, program: &str, words: &[&str]) -> anyhow::Result<Output> {
    let mut command = Command::new("ip");
    command
        .args(["netns", "exec", &format!("m{number}"), program])
        .args(words);
    let output = command.output();
    output.with_context(|| format!("running {program} on machine {number}"))
}

impl Machines {
    /// Connects this many machines, on which nothing runs yet. Their files are in `place`.
    pub fn connect(count: usize, place: &Path) -> anyhow::Result<Self> {
        // These mounts disappear with the test. They give the machines a private `/var/lib`.
        for dir in ["/run/netns", "/var/lib"] {
            std::fs::create_dir_all(dir).with_context(|| format!("creating {dir}"))?;
            run("mount", &["-t", "tmpfs", "none", dir])?;
        }
        std::fs::create_dir_all("/var/lib/quorate").context("creating a directory for the machines")?;
        ip("link add lan type bridge")?;
        ip(&format!("addr add {CLIENTS} dev lan"))?;
        ip("link set lan up")?;
        for number in 1..=count {
            ip(&format!("netns add m{number}"))?;
            ip(&format!(
                "link add port{number} type veth peer name eth0 netns m{number}"
            ))?;
            ip(&format!("link set port{number} master lan up"))?;
            ip(&format!("-n m{number} link set lo up"))?;
            ip(&format!("-n m{number} addr add {}/24 dev eth0", address(number)))?;
            ip(&format!("-n m{number} link set eth0 up"))?;
            std::fs::create_dir_all(place.join(format!("m{number}"))).context("creating a machine's disk")?;
        }
        Ok(Self {
            agents: (0..count).map(|_| None).collect(),
            addresses: (1..=count).map(address).collect(),
            place: place.to_owned(),
            service: ServiceKind::Tftp,
            members: count,
            virtual_ip: None,
            _temp: None,
        })
    }

    /// Connects `count` machines, of which the first `members` are for a group.
    pub(crate) fn of_group(
        service: ServiceKind,
        (members, count): (usize, usize),
        virtual_ip: Option<&'static str>,
    ) -> anyhow::Result<Self> {
        let temp = tempfile::tempdir().context("creating a directory")?;
        let machines = Self::connect(count, temp.path())?;
        Ok(Self {
            service,
            members,
            virtual_ip,
            _temp: Some(temp),
            ..machines
        })
    }

    /// A directory for the test's own files, which all machines see.
    #[must_use]
    pub fn scratch(&self) -> &Path {
        &self.place
    }

    /// Sets the service that the machines run; by default TFTP.
    #[must_use]
    pub const fn running(mut self, service: ServiceKind) -> Self {
        self.service = service;
        self
    }

    /// Writes a machine's [`CONFIG_FILE`] with these fields and the group's secret.
    pub fn configure(&self, number: usize, fields: &serde_json::Value) -> anyhow::Result<()> {
        let mut fields = fields.clone();
        fields["secretFile"] = self.secret_file()?.display().to_string().into();
        std::fs::write(self.disk(number).join("member.json"), format!("{fields:#}\n"))
            .context("writing a configuration")
    }

    /// Changes a machine's [`CONFIG_FILE`]. A running agent does not notice before [`Self::reload`].
    pub fn edit(&self, number: usize, change: impl FnOnce(&mut serde_json::Value)) -> anyhow::Result<()> {
        let mut fields = serde_json::from_slice(&std::fs::read(self.disk(number).join("member.json"))?)?;
        change(&mut fields);
        self.write_file(number, "member.json", format!("{fields:#}\n"))
            .map(drop)
    }

    /// Makes a machine's agent read its files again.
    pub fn reload(&self, number: usize) -> anyhow::Result<()> {
        self.agent(number)?.signal(Signal::HUP)
    }

    /// Writes a file on a machine's disk, with its directories. Returns its path on that machine.
    pub fn write_file(&self, number: usize, name: &str, content: impl AsRef<[u8]>) -> anyhow::Result<String> {
        let path = self.disk(number).join(name);
        std::fs::create_dir_all(path.parent().context("no directory")?)?;
        std::fs::write(&path, content).with_context(|| format!("writing {}", path.display()))?;
        Ok(format!("/var/lib/quorate/{name}"))
    }

    /// The data directory of a machine's agent.
    #[must_use]
    pub fn data(&self, number: usize) -> PathBuf {
        self.disk(number).join(self.service.name())
    }

    /// Starts the agent of a machine from its [`CONFIG_FILE`].
    pub fn start_configured(&mut self, number: usize) -> anyhow::Result<()> {
        self.start_with(number, &[])
    }

    /// Like [`Self::start_configured`], with further flags.
    pub fn start_with(&mut self, number: usize, flags: &[&str]) -> anyhow::Result<()> {
        self.start(number, &[&RUN, flags].concat())
    }

    /// Runs `restore --into` with these words on a machine whose agent has ended. Returns as [`Self::outcome`].
    pub fn restore_into(&self, number: usize, words: &[&str]) -> anyhow::Result<(i32, String)> {
        let into = format!("--into=/var/lib/quorate/{}", self.service.name());
        self.outcome(
            number,
            &[&["restore", &into, "--config", CONFIG_FILE], words].concat(),
        )
    }

    /// Replaces a machine's data with the backup that these words of `restore` select, and starts its agent.
    pub fn start_restored(&mut self, number: usize, words: &[&str]) -> anyhow::Result<()> {
        self.wipe(number)?;
        let (code, said) = self.restore_into(number, words)?;
        anyhow::ensure!(code == 0, "the restore exits with {code}: {said}");
        self.start_configured(number)
    }

    /// Kills a machine's agent, and removes its data directory.
    pub fn wipe(&mut self, number: usize) -> anyhow::Result<()> {
        self.kill(number);
        if self.data(number).exists() {
            std::fs::remove_dir_all(self.data(number))?;
        }
        Ok(())
    }

    /// Like [`Self::start_configured`], with a disk that takes this long for each flush.
    pub fn start_with_slow_disk(&mut self, number: usize, flush: Duration) -> anyhow::Result<()> {
        self.start_program(number, &crate::slow::with_slow_disk(agent()?, flush), &RUN)
    }

    /// Starts the agents of these machines from their [`CONFIG_FILE`].
    pub fn start_all(&mut self, numbers: impl IntoIterator<Item = usize>) -> anyhow::Result<()> {
        numbers
            .into_iter()
            .try_for_each(|number| self.start_configured(number))
    }

    /// The same group for an administrator who works on another machine than the first.
    #[must_use]
    pub const fn at(&self, number: usize) -> AtMachine<'_> {
        AtMachine(self, number)
    }

    /// Makes a machine drop the incoming packets that match this nftables expression, such as `udp dport 69`.
    pub fn block(&self, number: usize, matching: &str) -> anyhow::Result<()> {
        let rules = format!(
            "add table inet test; add chain inet test input {{ type filter hook input priority 0; }}; add rule inet test input {matching} drop"
        );
        run("ip", &["netns", "exec", &format!("m{number}"), "nft", &rules])
    }

    /// Makes a machine drop the packets of its open TCP connections to this port, as a firewall does that has lost its
    /// state. New connections work. Fails if there is no such connection.
    pub fn block_open_connections(&self, number: usize, port: u16) -> anyhow::Result<()> {
        let filter = format!("dport = :{port}");
        let sockets = on(number, "ss", &["-Htn", "state", "established", &filter])?.stdout;
        let sockets = String::from_utf8(sockets)?;
        let local_addresses = sockets.lines().filter_map(|line| line.split_whitespace().nth(2));
        let ports = Vec::from_iter(local_addresses.filter_map(|address| address.rsplit(':').next()));
        self.block(number, &format!("tcp dport {{ {} }}", ports.join(", ")))
    }

    /// Removes the rules of [`Machines::block`].
    pub fn unblock(&self, number: usize) -> anyhow::Result<()> {
        run(
            "ip",
            &["netns", "exec", &format!("m{number}"), "nft", "flush ruleset"],
        )
    }

    /// The machines that have this IPv4 address on an interface.
    pub fn holders(&self, address: &str) -> anyhow::Result<Vec<usize>> {
        let mut holders = Vec::new();
        for number in 1..=self.agents.len() {
            if !on(number, "ip", &["-o", "addr", "show", "to", address])?
                .stdout
                .is_empty()
            {
                holders.push(number);
            }
        }
        Ok(holders)
    }

    /// Kills all agents, and empties all disks.
    pub fn reset(&mut self) -> anyhow::Result<()> {
        for number in 1..=self.agents.len() {
            self.kill(number);
            std::fs::remove_dir_all(self.disk(number)).context("emptying a machine's disk")?;
            std::fs::create_dir(self.disk(number)).context("emptying a machine's disk")?;
        }
        Ok(())
    }

    /// The file with the group's secret, shared by all machines.
    pub fn secret_file(&self) -> anyhow::Result<PathBuf> {
        let file = self.place.join("secret");
        if !file.exists() {
            std::fs::write(&file, "0f1e2d3c4b5a69788796a5b4c3d2e1f0\n").context("writing the secret")?;
        }
        Ok(file)
    }

    /// Prepares a request to a machine's admin port, with the group's token.
    pub fn admin_request(&self, number: usize, path: &str) -> anyhow::Result<curl::Curl> {
        let token = std::fs::read_to_string(self.data(number).join("keys/token"))?;
        let url = format!("https://{}{path}", self.admin_address(number)?);
        Ok(curl(url).args(["--insecure"]).token(&token))
    }

    /// Builds a `quorate-agent` command with these arguments for a machine, which has a private `/var/lib/quorate`.
    pub fn command(&self, number: usize, words: &[&str]) -> anyhow::Result<Command> {
        Ok(self.program(number, &[agent()?.into()], words))
    }

    /// Like [`Self::command`], for another program.
    #[must_use]
    pub fn program(&self, number: usize, program: &[OsString], words: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &format!("m{number}"), "sh", "-c"])
            .arg(r#"mount --rbind "$1" /var/lib/quorate && shift && exec "$@""#)
            .arg("sh")
            .arg(self.disk(number))
            .args(program)
            .args(words);
        command
    }

    /// Starts the agent of a machine, after killing one that runs there.
    pub fn start(&mut self, number: usize, words: &[&str]) -> anyhow::Result<()> {
        self.start_program(number, &[agent()?.into()], words)
    }

    /// Like [`Self::start`], with another binary, or a command that executes the agent.
    pub fn start_program(
        &mut self,
        number: usize,
        program: &[OsString],
        words: &[&str],
    ) -> anyhow::Result<()> {
        // Otherwise the new agent may find the data directory still locked, and exit.
        self.kill(number);
        let command = self.program(number, program, words);
        let name = format!("the agent of machine {number}");
        let log = self.place.join(format!("m{number}.log"));
        self.agents[number - 1] = Some(Process::start(&name, command, log)?);
        Ok(())
    }

    /// Runs an agent command on a machine, which must succeed, and returns its output.
    pub fn run(&self, number: usize, words: &[&str]) -> anyhow::Result<String> {
        process::run(self.command(number, words)?, None)
    }

    /// Runs an agent command on a machine. Returns its exit code, and its output followed by its errors.
    pub fn outcome(&self, number: usize, words: &[&str]) -> anyhow::Result<(i32, String)> {
        process::outcome(self.command(number, words)?)
    }

    /// Stores a file in the group, by a command on a machine.
    pub fn put(&self, number: usize, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let file = self.write_file(number, name, content)?;
        self.run(number, &["files", "put", &file, name]).map(drop)
    }

    /// The directory that is `/var/lib/quorate` on a machine.
    #[must_use]
    pub fn disk(&self, number: usize) -> PathBuf {
        self.place.join(format!("m{number}"))
    }

    /// The agent that runs on a machine.
    pub fn agent(&self, number: usize) -> anyhow::Result<&Process> {
        let agent = self.agents[number - 1].as_ref();
        agent.with_context(|| format!("nothing runs on machine {number}"))
    }

    /// The end of each machine's log.
    #[must_use]
    pub fn logs(&self) -> String {
        const LOG_LINES_SHOWN: usize = 25;
        let log = |number| {
            let text = std::fs::read_to_string(self.place.join(format!("m{number}.log"))).unwrap_or_default();
            let lines = Vec::from_iter(text.lines());
            format!(
                "\nmachine {number}:\n{}",
                lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
            )
        };
        (1..=self.agents.len()).map(log).collect()
    }

    /// Makes every `fsync` of a machine's agent hang, until the returned process is dropped.
    pub fn stall_disk(&self, number: usize) -> anyhow::Result<Process> {
        let mut command = Command::new("strace");
        command
            .args([
                "-f",
                "-o",
                "/dev/null",
                "-e",
                "trace=fsync,fdatasync",
                "-e",
                "inject=fsync,fdatasync:delay_enter=1000s",
            ])
            .args(["-p", &self.agent(number)?.pid().to_string()]);
        let output = self.place.join(format!("strace{number}.log"));
        std::fs::write(&output, "")?;
        let strace = Process::start("strace", command, output)?;
        eventually("strace has attached", DEADLINE, || {
            ensure!(strace.output().contains("attached") || !strace.is_alive());
            Ok(())
        })?;
        // An agent that another fault has just ended needs no stall.
        let is_stalled = strace.output().contains("attached") || !self.agent(number)?.is_alive();
        ensure!(is_stalled, "strace cannot stall the disk: {}", strace.output());
        Ok(strace)
    }

    /// Kills a machine's agent.
    pub fn kill(&mut self, number: usize) {
        self.agents[number - 1] = None;
    }

    /// Kills the agents of these machines.
    pub fn kill_all(&mut self, numbers: impl IntoIterator<Item = usize>) {
        numbers.into_iter().for_each(|number| self.kill(number));
    }

    /// Waits until a machine's agent has logged `part` since its start.
    pub fn await_log(&self, number: usize, part: &str) -> anyhow::Result<()> {
        eventually(&format!("machine {number} logs `{part}`"), DEADLINE, || {
            ensure!(self.agent(number)?.output().contains(part), "it has not");
            Ok(())
        })
    }

    /// Takes a machine off the network, or connects it again.
    pub fn plug(&self, number: usize, is_connected: bool) -> anyhow::Result<()> {
        let state = if is_connected { "up" } else { "down" };
        ip(&format!("link set port{number} {state}"))
    }

    /// Limits what a machine sends to this rate of tc(8), such as `800kbit`. Packets below 1,024 bytes bypass the queue,
    /// because a heartbeat that it drops or delays would rightly start an election.
    pub fn limit_rate(&self, number: usize, rate: &str) -> anyhow::Result<()> {
        crate::admin::expect_slow_members();
        for line in [
            "qdisc add dev eth0 root handle 1: htb default 1",
            "class add dev eth0 parent 1: classid 1:1 htb rate 1gbit quantum 1514",
            &format!("qdisc add dev eth0 parent 1:1 tbf rate {rate} burst 16k latency 100ms"),
            "filter add dev eth0 parent 1: protocol ip u32 match u16 0 0xfc00 at 2 flowid 1:0",
        ] {
            let line = format!("-n m{number} {line}");
            run("tc", &Vec::from_iter(line.split(' ')))?;
        }
        Ok(())
    }

    /// Connects every machine to a second network, 10.9.0.0/24, by the interface `eth1`. Clients are in both networks.
    pub fn add_client_network(&self) -> anyhow::Result<()> {
        ip("link add clients type bridge")?;
        ip("addr add 10.9.0.254/24 dev clients")?;
        ip("link set clients up")?;
        for number in 1..=self.agents.len() {
            ip(&format!(
                "link add client{number} type veth peer name eth1 netns m{number}"
            ))?;
            ip(&format!("link set client{number} master clients up"))?;
            ip(&format!("-n m{number} addr add 10.9.0.{number}/24 dev eth1"))?;
            ip(&format!("-n m{number} link set eth1 up"))?;
        }
        Ok(())
    }

    /// The current address of a machine.
    #[must_use]
    pub fn address(&self, number: usize) -> &str {
        &self.addresses[number - 1]
    }

    /// Gives a machine another address in the same network.
    pub fn renumber(&mut self, number: usize, address: String) -> anyhow::Result<()> {
        ip(&format!("-n m{number} addr flush dev eth0 scope global"))?;
        ip(&format!("-n m{number} addr add {address}/24 dev eth0"))?;
        self.addresses[number - 1] = address;
        Ok(())
    }

    /// Permanently puts an emulated WAN link between a machine and all others.
    pub fn add_wan_link(&self, number: usize, quality: LinkQuality) -> anyhow::Result<WanLink> {
        crate::admin::expect_slow_members();
        ip(&format!("link set port{number} nomaster"))?;
        ip(&format!("link add far{number} type veth peer name near{number}"))?;
        ip(&format!("link set near{number} master lan"))?;
        ip(&format!("link set near{number} up"))?;
        ip(&format!("link set far{number} up"))?;
        // Disable offloads, so that packets are segmented and checksummed as on a real cable.
        let plain = ["-K", "lan", "tx", "off", "gso", "off", "tso", "off", "gro", "off"];
        run("ethtool", &plain)?;
        for machine in 1..=self.agents.len() {
            let (machine, of_machine) = (format!("m{machine}"), [&["-K", "eth0"], &plain[2..]].concat());
            run(
                "ip",
                &[&["netns", "exec", &machine, "ethtool"], &of_machine[..]].concat(),
            )?;
        }
        WanLink::start(&format!("port{number}"), &format!("far{number}"), quality)
    }

    /// Checks that the TFTP server on a machine serves `expected` to a local client.
    pub fn serves(&self, number: usize, name: &str, expected: &[u8]) -> anyhow::Result<()> {
        let request = curl(format!("tftp://{}/{name}", self.address(number)));
        ensure_same_bytes(
            &request.args(["--tftp-blksize", "1428"]).on(number).bytes()?,
            expected,
        )
    }

    /// Waits until [`Self::serves`] succeeds.
    pub fn await_served(&self, number: usize, name: &str, expected: &[u8]) -> anyhow::Result<()> {
        eventually(&format!("machine {number} serves {name}"), DEADLINE, || {
            self.serves(number, name, expected)
        })
    }

    /// Tries to upload a file to the TFTP server on a machine from a local client. Returns the client's output.
    pub fn upload(&self, number: usize, name: &str) -> anyhow::Result<String> {
        let file = self.secret_file()?.display().to_string();
        let words = ["-m", "binary", self.address(number), "-c", "put", &file, name];
        let output = on(number, "tftp", &words)?;
        let said = [output.stdout, output.stderr].concat();
        Ok(String::from_utf8_lossy(&said).into_owned())
    }

    /// The status of the member on a machine.
    pub fn status(&self, number: usize) -> anyhow::Result<MemberStatus> {
        self.member_status(number)
    }

    /// Waits until these machines are ready members of one group with that many voters, and returns the leader's
    /// number.
    pub fn leader(&self, numbers: &[usize], voters: usize) -> anyhow::Result<usize> {
        eventually("one group", DEADLINE, || self.leader_among(numbers, voters))
    }

    /// Makes a machine fail in the given way.
    pub fn lose(&mut self, number: usize, how: MachineFault) -> anyhow::Result<()> {
        match how {
            MachineFault::Killed => {
                self.kill(number);
                Ok(())
            }
            MachineFault::CutOff => self.plug(number, false),
            MachineFault::ClientCablePulled => ip(&format!("link set client{number} down")),
            MachineFault::Paused => self.agent(number)?.signal(Signal::STOP),
            MachineFault::Drained => self.agent(number)?.signal(Signal::TERM),
        }
    }

    /// Recovers a machine from the given failure. `line` holds the arguments for restarting its agent.
    pub fn bring_back(&mut self, number: usize, how: MachineFault, line: &[&str]) -> anyhow::Result<()> {
        match how {
            MachineFault::CutOff => self.plug(number, true),
            MachineFault::ClientCablePulled => ip(&format!("link set client{number} up")),
            MachineFault::Paused => self.agent(number)?.signal(Signal::CONT),
            MachineFault::Killed | MachineFault::Drained => {
                if let Some(agent) = &mut self.agents[number - 1] {
                    agent.wait(DEADLINE)?;
                }
                self.start(number, line)
            }
        }
    }

    /// Boots a machine from `server`, the virtual IP of three machines, and makes the leader fail halfway. Returns the
    /// longest stall.
    pub fn boot(
        &mut self,
        how: MachineFault,
        line: &[&str],
        firmware: Firmware,
        server: &str,
    ) -> anyhow::Result<Duration> {
        let all = [1, 2, 3];
        let leader = self.leader(&all, all.len())?;
        let root = self.disk(leader).join(format!("{firmware:?}"));
        firmware.fill(&root, "")?;
        let files = format!("/var/lib/quorate/{firmware:?}");
        self.run(leader, &["files", "import", &files])?;
        let scratch = tempfile::tempdir_in(&self.place).context("creating a directory")?;
        let switch = Switch::of_machines(server, scratch.path())?;
        let mut machine = switch.boot(firmware, &root, scratch.path())?;
        let file = firmware.large_files()[0];
        machine.has_half(file)?;
        // Leadership may have moved by now.
        let leader = self.leader(&all, all.len())?;
        self.lose(leader, how)?;
        let ended = machine.has_all(file);
        self.bring_back(leader, how, line)?;
        ended.with_context(|| format!("{firmware:?} boots while the leader is {how:?}"))
    }

    /// Downloads `name` from `server`, the virtual IP of three machines, and makes the leader fail halfway. `line`
    /// holds the arguments for restarting its agent. Returns the longest stall after the failure.
    pub fn lose_leader(
        &mut self,
        how: MachineFault,
        line: &[&str],
        client: Client,
        (server, name, content): (&str, &str, &[u8]),
    ) -> anyhow::Result<Duration> {
        let all = [1, 2, 3];
        let leader = self.leader(&all, all.len())?;
        let proxy = Proxy::to(format!("{server}:69").parse()?, Link::default())?;
        let half = proxy.at_block((content.len() / client.block_size() / 2) as u64);
        let local = self.place.join("download");
        let mut download = client.start(proxy.port(), name, &local)?;
        half.recv_timeout(DEADLINE)
            .context("half of the file never came")?;
        let since = now();
        self.lose(leader, how)?;
        ensure!(
            download.process().ended()?.is_none(),
            "the download was over before"
        );
        let ended = download.ends_identical(content, DOWNLOAD_WITHIN);
        self.bring_back(leader, how, line)?;
        ended.with_context(|| format!("{} while the leader is {how:?}", client.name()))?;
        Ok(proxy.conversation()?.longest_silence_since(since))
    }
}

/// The group of some [`Machines`], whose commands run on this machine.
#[derive(Clone, Copy)]
pub struct AtMachine<'a>(&'a Machines, usize);

/// Commands run on the first machine; see [`Machines::at`].
impl Site for Machines {
    fn service(&self) -> ServiceKind {
        self.service
    }

    fn size(&self) -> usize {
        self.members
    }

    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        Ok(SocketAddr::new(
            self.address(member).parse()?,
            self.service.local_admin_port(),
        ))
    }

    /// The virtual IP, or else the present leader.
    fn client_address(&self) -> anyhow::Result<SocketAddr> {
        let host = match self.virtual_ip {
            Some(virtual_ip) => virtual_ip,
            None => self.address(self.await_leader()?),
        };
        Ok(SocketAddr::new(host.parse()?, self.service.service_port()))
    }

    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        let port = self.service.service_port() + u16::from(self.service == ServiceKind::Kv);
        Ok(SocketAddr::new(self.address(member).parse()?, port))
    }

    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command> {
        self.command(1, words)
    }
}

impl Site for AtMachine<'_> {
    fn service(&self) -> ServiceKind {
        self.0.service
    }

    fn size(&self) -> usize {
        self.0.members
    }

    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        self.0.admin_address(member)
    }

    fn client_address(&self) -> anyhow::Result<SocketAddr> {
        self.0.client_address()
    }

    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr> {
        self.0.member_address(member)
    }

    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command> {
        self.0.command(self.1, words)
    }
}
