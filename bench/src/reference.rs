//! The reference TFTP servers that Quorate is compared with, from Debian's packages.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::ports::free_run;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::cgroup::Cgroup;

/// A running tftpd-hpa, atftpd or dnsmasq that serves one directory. Dropping it stops the server.
#[derive(Debug)]
pub(crate) struct Reference {
    program: PathBuf,
    root: TempDir,
    address: SocketAddr,
    child: Option<Child>,
    cgroup: Option<Cgroup>,
}

impl Reference {
    /// Starts `in.tftpd`, `atftpd` or `dnsmasq` on loopback. Needs root, because they chroot or switch users.
    pub(crate) fn start(program: &Path) -> anyhow::Result<Self> {
        ensure!(
            program.is_file(),
            "{} is missing: start the benchmark with `bench/run`",
            program.display()
        );
        ensure!(
            rustix::process::geteuid().is_root(),
            "the reference TFTP servers call chroot: run this as root"
        );
        let root = TempDir::new().context("creating a directory to serve")?;
        // The servers run as an unprivileged user, which must be able to read the directory.
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755))
            .context("opening the directory")?;
        let address = match program.ends_with("dnsmasq") {
            // dnsmasq serves TFTP on port 69 only.
            true => SocketAddr::from(([127, 0, 0, 69], 69)),
            false => SocketAddr::from((Ipv4Addr::LOCALHOST, free_run(1)?)),
        };
        let mut server = Self {
            program: program.to_owned(),
            root,
            address,
            child: None,
            cgroup: None,
        };
        server.launch()?;
        Ok(server)
    }

    /// Starts or restarts the server, and waits until it has bound its port.
    pub(crate) fn launch(&mut self) -> anyhow::Result<()> {
        self.kill()?;
        let log =
            File::create(self.root.path().with_extension("log")).context("creating the server's log")?;
        let cgroup = Cgroup::open()?;
        let child = cgroup
            .command(&self.program)
            .args(self.arguments())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting {}", self.name()))?;
        self.cgroup = Some(cgroup);
        self.child = Some(child);
        eventually("the server binds its port", DEADLINE, || {
            let bound = UdpSocket::bind(self.address).is_err();
            ensure!(bound, "{} is still free", self.address);
            Ok(())
        })
    }

    fn arguments(&self) -> Vec<String> {
        let (host, port, root) = (self.address.ip(), self.address.port(), self.root.path().display());
        let arguments = match self.name().as_str() {
            "atftpd" => format!(
                "--daemon --no-fork --bind-address {host} --port {port} --maxthread 2000 --user nobody.nogroup {root}"
            ),
            "dnsmasq" => format!(
                "--keep-in-foreground --conf-file=/dev/null --port=0 --bind-interfaces --listen-address={host} \
                 --enable-tftp --tftp-max=2000 --tftp-root={root} --user=nobody --log-facility=/dev/null --pid-file="
            ),
            _ => format!("-L -a {host}:{port} -u nobody -s {root}"),
        };
        arguments.split_whitespace().map(str::to_owned).collect()
    }

    /// The name of the server in tables.
    #[must_use]
    pub(crate) fn name(&self) -> String {
        match self.program.file_name().and_then(|name| name.to_str()) {
            Some("in.tftpd") | None => "tftpd-hpa".to_owned(),
            Some(name) => name.to_owned(),
        }
    }

    /// The CPU time that the server and its child processes have used so far.
    pub(crate) fn cpu_time(&self) -> anyhow::Result<Duration> {
        self.cgroup
            .as_ref()
            .context("the server does not run")?
            .cpu_time()
    }

    /// Kills the server and its per-transfer child processes, as a machine failure would.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        let group = i32::try_from(child.id())
            .ok()
            .and_then(Pid::from_raw)
            .context("the server's process id")?;
        kill_process_group(group, Signal::KILL).context("killing the server")?;
        child.wait().context("waiting for the server's end")?;
        self.cgroup = None;
        Ok(())
    }

    /// The address that the server listens on.
    #[must_use]
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Puts a file into the served directory.
    pub(crate) fn put(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.root.path().join(name);
        fs::write(&path, bytes).with_context(|| format!("writing {}", path.display()))
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        self.kill().ok();
        fs::remove_file(self.root.path().with_extension("log")).ok();
    }
}
