//! An encrypted archive for continuous backup: a directory, or a bucket of a real S3 server on loopback.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use operator_api::verdict::ContinuousStatus;
use operator_api::{MemberStatus, ServiceKind};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clock::{DEADLINE, eventually};
use crate::process::{Process, outcome};
use crate::program::{agent, stock};
use crate::{Admin, Group, GroupOptions, Site};

/// An archive that is removed on drop.
pub struct TestArchive {
    server: Option<Process>,
    s3_port: Option<u16>,
    dir: TempDir,
}

impl TestArchive {
    /// An archive in a directory.
    pub fn directory() -> anyhow::Result<Self> {
        let archive = Self {
            server: None,
            s3_port: None,
            dir: tempfile::tempdir()?,
        };
        fs::create_dir_all(archive.files())?;
        for file in ["key", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            fs::write(archive.path(file), "k".repeat(32))?;
        }
        Ok(archive)
    }

    /// An archive on versitygw.
    pub fn bucket() -> anyhow::Result<Self> {
        let mut archive = Self {
            s3_port: Some(crate::ports::free_run(1)?),
            ..Self::directory()?
        };
        archive.start_server()?;
        Ok(archive)
    }

    /// Starts the S3 server, and waits for its port.
    pub fn start_server(&mut self) -> anyhow::Result<()> {
        let address = format!("127.0.0.1:{}", self.s3_port.context("a directory has no server")?);
        let mut command = Command::new(stock("versitygw", "versitygw")?);
        command.args(["--quiet", "--port", &address, "posix", &self.path("buckets")]);
        command.envs(["ROOT_ACCESS_KEY", "ROOT_SECRET_KEY"].map(|name| (name, "k".repeat(32))));
        self.server = Some(Process::start("versitygw", command, self.path("s3.log").into())?);
        eventually("the S3 server listens", DEADLINE, || {
            Ok(TcpStream::connect(&address).map(drop)?)
        })
    }

    /// Kills the S3 server.
    pub fn kill_server(&mut self) {
        self.server = None;
    }

    /// Takes the directory away like a share that is unmounted, or brings it back.
    pub fn set_mounted(&self, is_mounted: bool) -> std::io::Result<()> {
        let (mount, away) = (self.dir.path().join("buckets"), self.dir.path().join("away"));
        // A file blocks the mount point, so that no upload under way creates the directory again.
        if !away.exists() {
            fs::write(&away, "")?;
        }
        if mount.is_dir() != is_mounted {
            renameat_with(CWD, mount, CWD, away, RenameFlags::EXCHANGE)?;
        }
        Ok(())
    }

    /// Replaces the key file with one that has 32 times this letter. The first key has `k`.
    pub fn set_key(&self, letter: &str) -> std::io::Result<()> {
        fs::write(self.path("key"), letter.repeat(32))
    }

    /// The directory that has the archive's files.
    pub fn files(&self) -> PathBuf {
        self.path("buckets/backups").into()
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Each option's flag, field and value. The first two are the place and the key.
    fn options(&self) -> Vec<(&str, &str, String)> {
        let mut options = vec![
            ("archive", "place", self.path("buckets/backups")),
            ("archive-key", "keyFile", self.path("key")),
        ];
        if let Some(port) = self.s3_port {
            options[0].2 = "s3://backups".to_owned();
            options.extend([
                ("s3-endpoint", "endpoint", format!("http://127.0.0.1:{port}")),
                ("s3-credentials", "credentialsDir", self.path("")),
            ]);
        }
        options
    }

    /// The command-line options that select the archive.
    pub fn flags(&self) -> Vec<String> {
        self.options()
            .iter()
            .map(|(flag, _, value)| format!("--{flag}={value}"))
            .collect()
    }

    /// The value of the option `continuousBackup`.
    pub fn continuous_backup(&self) -> Value {
        json!({"archive": Value::from_iter(self.options().into_iter().map(|(_, field, value)| (field, value)))})
    }

    /// Turns on the continuous backup of a group, and waits for its base backup.
    pub fn attach(&self, group: &Group) -> anyhow::Result<ContinuousStatus> {
        let config =
            json!({"continuousBackup": self.continuous_backup(), "service": {"kind": group.service()}});
        group.cli_with_file("config apply", &config)?;
        await_archived(group)
    }

    /// Runs the agent with these words and the archive's options. Returns its standard output and error.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(agent()?);
        command.args(line.split(' ')).args(self.flags());
        let (code, text) = outcome(command)?;
        ensure!(code == 0, "{line}: {text}");
        Ok(text)
    }

    /// Restores a group of one member to a moment.
    pub fn restore(&self, service: ServiceKind, to: &str) -> anyhow::Result<Group> {
        self.restore_with(service, &[format!("--to={to}")], None)
    }

    /// Like [`Self::restore`], for the items of a [`crate::ServiceClient`]. A hub's are accounts, which go back only on request.
    /// A store or hub that was closed needs the `closing` options.
    pub fn restore_items(
        &self,
        service: ServiceKind,
        to: &str,
        closing: Option<Value>,
    ) -> anyhow::Result<Group> {
        let mut options = vec![format!("--to={to}")];
        options.extend((service == ServiceKind::Adc).then(|| "--credentials-of-moment".to_owned()));
        self.restore_with(service, &options, closing)
    }

    fn restore_with(
        &self,
        service: ServiceKind,
        options: &[String],
        closing: Option<Value>,
    ) -> anyhow::Result<Group> {
        Group::start_with(GroupOptions {
            service,
            replicas: 1,
            restore_encrypted: Some((self.options()[0].2.clone().into(), self.path("key").into())),
            restore_options: [&self.flags()[2..], options].concat(),
            kv_options: closing.clone().filter(|_| service == ServiceKind::Kv),
            adc_options: closing.filter(|_| service == ServiceKind::Adc),
            ..GroupOptions::default()
        })
    }
}

/// Waits until the archive has everything that the group has committed so far.
pub fn await_archived(group: &Group) -> anyhow::Result<ContinuousStatus> {
    await_archived_by(group.admin(), || group.leader())
}

/// Like [`await_archived`], for any group whose current leader `leader` returns.
pub fn await_archived_by(
    admin: &Admin,
    leader: impl Fn() -> anyhow::Result<MemberStatus>,
) -> anyhow::Result<ContinuousStatus> {
    let committed = eventually("the leader's status", DEADLINE, &leader)?.commit_index;
    eventually("the archive has caught up", DEADLINE, || {
        let reply = admin.get_as(&leader()?.admin_address, "/v1/backup/continuous", "")?;
        let status: ContinuousStatus = serde_json::from_str(&reply.body).context(reply.body)?;
        ensure!(
            status.from_unix_ms.is_some() && status.covered_index >= committed,
            "{status:?}"
        );
        Ok(status)
    })
}
