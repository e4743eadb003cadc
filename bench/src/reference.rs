//! The TFTP servers that Quorate is measured against: Debian's, as people run them today.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::{PATIENCE, eventually};
use e2e::ports::free_run;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::account::Account;

/// A running server of one directory: tftpd-hpa, atftpd or dnsmasq. Dropping it stops it.
#[derive(Debug)]
pub(crate) struct Reference {
    program: PathBuf,
    root: TempDir,
    address: SocketAddr,
    child: Option<Child>,
    account: Option<Account>,
}

impl Reference {
    /// Starts `in.tftpd`, `atftpd` or `dnsmasq` on loopback. They change their root directory or user, so only root can do
    /// this.
    pub(crate) fn start(program: &Path) -> anyhow::Result<Self> {
        ensure!(
            program.is_file(),
            "{} is missing: start the benchmark by its script in bench",
            program.display()
        );
        ensure!(
            rustix::process::geteuid().is_root(),
            "other TFTP servers change their root directory: run this as root"
        );
        let root = TempDir::new().context("making a directory to serve")?;
        // They serve as the user `nobody`, who must be able to read the directory.
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755))
            .context("opening the directory")?;
        let address = match program.ends_with("dnsmasq") {
            // It knows no other port.
            true => SocketAddr::from(([127, 0, 0, 69], 69)),
            false => SocketAddr::from((Ipv4Addr::LOCALHOST, free_run(1)?)),
        };
        let mut server = Self {
            program: program.to_owned(),
            root,
            address,
            child: None,
            account: None,
        };
        server.launch()?;
        Ok(server)
    }

    /// Starts the server (again) on its port and waits until it has bound it.
    pub(crate) fn launch(&mut self) -> anyhow::Result<()> {
        self.kill()?;
        let log =
            File::create(self.root.path().with_extension("log")).context("creating the server's log")?;
        let account = Account::open()?;
        let child = account
            .command(&self.program)
            .args(self.arguments())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting {}", self.name()))?;
        self.account = Some(account);
        self.child = Some(child);
        eventually("the server binds its port", PATIENCE, || {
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

    /// What people call it.
    #[must_use]
    pub(crate) fn name(&self) -> String {
        match self.program.file_name().and_then(|name| name.to_str()) {
            Some("in.tftpd") | None => "tftpd-hpa".to_owned(),
            Some(name) => name.to_owned(),
        }
    }

    /// The processor time that it has used so far, with all processes that it started.
    pub(crate) fn processor_time(&self) -> anyhow::Result<Duration> {
        self.account
            .as_ref()
            .context("the server does not run")?
            .processor_time()
    }

    /// Kills the server and all the processes it forked, one for
    /// each transfer, as the loss of its machine would.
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
        self.account = None;
        Ok(())
    }

    /// The address that it serves.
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
