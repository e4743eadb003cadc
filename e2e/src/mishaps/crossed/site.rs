//! Two members, a witness and an edge cache, whose files protect the group's data.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use operator_api::ServiceKind;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::Oracle;
use super::clients::{self, FIRST, PASSWORD, PROTECTED, VIRTUAL_IP};
use crate::archive::TestArchive;
use crate::clock::{DEADLINE, eventually_slowly};
use crate::machines::{CONFIG_FILE, Machines, address};
use crate::mishaps::site::copy;
use crate::process::Process;

pub(super) const VOTERS: RangeInclusive<usize> = 1..=3;
const WITNESS: usize = 3;
pub(super) const CACHE: usize = 4;

pub(super) struct Site {
    /// Dropped first, because an agent cannot exit while its disk hangs.
    pub(super) stalls: Vec<(usize, Process)>,
    pub(super) machines: Machines,
    pub(super) archive: TestArchive,
    pub(super) service: ServiceKind,
    /// The machines whose files a step has spoiled.
    pub(super) spoiled: BTreeSet<usize>,
    /// Counts the edits of the members' files.
    pub(super) edits: u32,
    acknowledged: Vec<String>,
}

impl Site {
    pub(super) fn start(service: ServiceKind, place: &Path) -> anyhow::Result<Self> {
        let mut site = Self {
            machines: Machines::connect(CACHE, place)?.running(service),
            archive: TestArchive::directory()?,
            service,
            spoiled: VOTERS
                .chain((service != ServiceKind::Adc).then_some(CACHE))
                .collect(),
            stalls: Vec::new(),
            edits: 0,
            acknowledged: vec![FIRST.to_owned()],
        };
        site.repair()?;
        if service == ServiceKind::Tftp {
            site.machines
                .put(1, PROTECTED, clients::content(PROTECTED).as_bytes())?;
        } else {
            site.store(FIRST)?;
            site.store(PROTECTED)?;
        }
        eventually_slowly("the first data is served", DEADLINE, || site.check_data())?;
        site.await_archived()?;
        Ok(site)
    }

    /// A machine's configuration. Without `is_whole`, it lacks the access rules and the source.
    pub(super) fn file(&self, number: usize, is_whole: bool) -> Value {
        let edited = 1000 + self.edits;
        let (mut service, protection) = match self.service {
            ServiceKind::Tftp => (
                json!({"sessionsMax": edited, "http": {"listen": "0.0.0.0:8080"}, "uploads": [{"prefix": "data/", "overwrite": true}]}),
                json!({
                    "usersFile": "/var/lib/quorate/users",
                    "names": [{"pattern": PROTECTED, "users": ["phone"]}],
                    "sources": [{"type": "directory", "name": "srv", "directory": "/var/lib/quorate/srv", "member": address(1)}],
                }),
            ),
            ServiceKind::Kv => (
                json!({"connectionsMax": edited}),
                json!({"tokensFile": "/var/lib/quorate/users"}),
            ),
            ServiceKind::Adc => (
                json!({"usersMax": edited, "connectionsPerAddressMax": 0}),
                json!({"registeredOnly": true}),
            ),
        };
        for (option, value) in protection.as_object().into_iter().flatten().filter(|_| is_whole) {
            service[option] = value.clone();
        }
        let mut file = match number {
            CACHE => json!({"role": "cache"}),
            WITNESS => json!({"role": "witness", "service": service}),
            _ => json!({"addresses": [format!("{VIRTUAL_IP}/24")], "service": service}),
        };
        if number != CACHE {
            file["continuousBackup"] = self.archive.continuous_backup();
            // `Step::Restore` uses another archive.
            file["continuousBackup"]["adoptArchive"] = true.into();
        }
        file["service"]["kind"] = json!(self.service);
        file["seeds"] = json!(Vec::from_iter(VOTERS.map(address)));
        (file["timing"], file["logLevel"]) = ("edge".into(), "info,tftp=warn".into());
        file
    }

    pub(super) fn restart(&mut self, number: usize, flags: &[&str]) -> anyhow::Result<()> {
        let line = [
            "run",
            "--config",
            CONFIG_FILE,
            "--secret-file",
            "/var/lib/quorate/secret",
        ];
        self.machines.start(number, &[&line, flags].concat())
    }

    /// Gives a machine all the files that it should have.
    pub(super) fn install(&self, number: usize) -> anyhow::Result<()> {
        let disk = self.machines.disk(number);
        let users = match self.service {
            ServiceKind::Kv => {
                json!({"tokens": [{"name": "app", "token": PASSWORD, "access": "write"}]}).to_string()
            }
            _ => format!("phone:{PASSWORD}\n"),
        };
        fs::write(disk.join("users"), users)?;
        fs::write(disk.join("password"), PASSWORD)?;
        fs::copy(self.machines.secret_file()?, disk.join("secret"))?;
        fs::create_dir_all(disk.join("srv"))?;
        fs::write(disk.join(FIRST), clients::content(FIRST))?;
        fs::rename(disk.join(FIRST), disk.join("srv").join(FIRST))?;
        self.machines.configure(number, &self.file(number, true))
    }

    /// Undoes all steps, and waits until the group is whole.
    pub(super) fn repair(&mut self) -> anyhow::Result<()> {
        self.stalls.clear();
        self.archive.set_mounted(true)?;
        for number in std::mem::take(&mut self.spoiled) {
            self.machines.kill(number);
            self.install(number)?;
            self.restart(number, &[])?;
        }
        self.machines
            .leader(&Vec::from_iter(VOTERS), VOTERS.count())
            .map(drop)
    }

    pub(super) fn data(&self, number: usize) -> PathBuf {
        self.machines.disk(number).join(self.service.name())
    }

    /// Copies a machine's data to `image` on its disk, as a snapshot of a virtual machine would.
    pub(super) fn take_image(&self, number: usize) -> anyhow::Result<()> {
        let (agent, image) = (
            self.machines.agent(number)?,
            self.machines.disk(number).join("image"),
        );
        fs::remove_dir_all(&image).ok();
        agent.signal(Signal::STOP)?;
        let copied = copy(&self.data(number), &image);
        agent.signal(Signal::CONT).and(copied)
    }

    /// Stores one more file, key or account.
    pub(super) fn write(&mut self) -> anyhow::Result<()> {
        let prefix = if self.service == ServiceKind::Adc {
            "user"
        } else {
            "data/"
        };
        let name = format!("{prefix}{}", self.acknowledged.len());
        self.store(&name)?;
        self.acknowledged.push(name);
        // A disaster may lose what is not archived yet.
        self.await_archived().map(drop)
    }

    fn store(&self, name: &str) -> anyhow::Result<()> {
        eventually_slowly("a write is acknowledged", DEADLINE, || {
            if self.service != ServiceKind::Adc {
                return clients::put(self.service, name);
            }
            let mut put = self
                .machines
                .command(1, &["adc", "account", "put", name, "registered"])?;
            let output = put
                .stdin(fs::File::open(self.machines.disk(1).join("password"))?)
                .output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        })
    }

    pub(super) fn check_data(&self) -> anyhow::Result<()> {
        for name in &self.acknowledged {
            let is_there = eventually_slowly("a read", DEADLINE, || clients::has(self.service, name))?;
            ensure!(is_there, "failed oracles: {:?}: `{name}` is gone", Oracle::Data);
        }
        Ok(())
    }
}
