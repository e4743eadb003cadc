//! The machines of the campaign, the mishaps that befall them, and how an administrator repairs each.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use operator_api::verdict::Verdict;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rustix::process::Signal;
use serde_json::json;

use crate::disk::Disk;
use crate::machines::{MachineFault, Machines, address};
use crate::namespace::run;

/// The virtual IP, in the clients' network.
pub(super) const VIRTUAL_IP: &str = "10.9.0.100";
/// The name that the client requests. A rule rewrites it.
pub(super) const ALIAS: &str = "default";
/// The content that the client expects.
pub(super) const MENU: &[u8] = b"the menu";
/// The file that tests whether the group stores changes.
pub(super) const NEW_FILE: &str = "new";

/// What can happen to a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// Its cable to the other members is pulled.
    PeerCable,
    /// Its cable to the clients is pulled.
    ClientCable,
    /// Its firewall drops TCP to the peer port.
    PeerPortBlocked,
    /// Its firewall drops everything from one other member.
    LinkBlocked,
    /// Its firewall drops requests of clients.
    ClientPortBlocked,
    /// Its disk is full.
    FullDisk,
    /// It restarts from an earlier image of its disk.
    RolledBackDisk,
    /// It restarts with an empty disk.
    LostDisk,
    /// It restarts with a copy of another member's disk.
    Clone,
    /// A rule is changed in its configuration file only.
    EditedFile,
    /// It loses power.
    Power,
    /// All machines lose power, and only this one returns.
    Blackout,
}

impl Mishap {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::PeerCable,
        Self::ClientCable,
        Self::PeerPortBlocked,
        Self::LinkBlocked,
        Self::ClientPortBlocked,
        Self::FullDisk,
        Self::RolledBackDisk,
        Self::LostDisk,
        Self::Clone,
        Self::EditedFile,
        Self::Power,
        Self::Blackout,
    ];
}

pub(super) struct Site {
    pub(super) machines: Machines,
    disks: Vec<Disk>,
    place: PathBuf,
    /// The number of files that were stored, which makes each one's content new.
    stored: u64,
}

impl Site {
    /// Starts a group that serves [`MENU`].
    pub(super) fn start(count: usize, place: &Path) -> anyhow::Result<Self> {
        let machines = Machines::connect(count, place)?;
        machines.add_client_network()?;
        let disks = (1..=count).map(|number| Disk::small(&machines.disk(number).join("tftp")));
        let disks = disks.collect::<anyhow::Result<_>>()?;
        let mut site = Self {
            machines,
            disks,
            place: place.to_owned(),
            stored: 0,
        };
        site.all().try_for_each(|number| site.configure(number, "menu"))?;
        site.start_all()?;
        let leader = site.machines.leader(&site.running(), count)?;
        site.machines.put(leader, "menu", MENU)?;
        Ok(site)
    }

    fn all(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.disks.len()
    }

    /// The machines that have not been killed.
    pub(super) fn running(&self) -> Vec<usize> {
        self.all()
            .filter(|number| self.machines.agent(*number).is_ok())
            .collect()
    }

    /// The machine that leads according to `verdict`.
    pub(super) fn leader(&self, verdict: &Verdict) -> Option<usize> {
        self.running()
            .into_iter()
            .find(|number| verdict.leader == Some(address(*number)))
    }

    /// Starts the machines that were killed.
    pub(super) fn start_all(&mut self) -> anyhow::Result<()> {
        let running = self.running();
        self.all()
            .filter(|number| !running.contains(number))
            .try_for_each(|number| self.machines.start_configured(number))
    }

    /// Restarts the agents that have exited, as systemd would.
    pub(super) fn restart_exited(&mut self) -> anyhow::Result<()> {
        for number in self.running() {
            if !self.machines.agent(number)?.is_alive() {
                self.machines.start_configured(number)?;
            }
        }
        Ok(())
    }

    /// Stores [`NEW_FILE`] by a command on a machine, and returns its content.
    pub(super) fn store_new(&mut self, number: usize) -> anyhow::Result<Vec<u8>> {
        self.stored += 1;
        let content = self.stored.to_string().into_bytes();
        fs::write(self.machines.disk(number).join(NEW_FILE), &content)?;
        let file = format!("/var/lib/quorate/{NEW_FILE}");
        self.machines
            .run(number, &["files", "--wait", "3", "put", &file, NEW_FILE])?;
        Ok(content)
    }

    /// Takes the disk images that these mishaps need, and lets the group move on from them.
    pub(super) fn prepare(&mut self, mishaps: &[(Mishap, usize)]) -> anyhow::Result<()> {
        for (_, number) in mishaps
            .iter()
            .filter(|(mishap, _)| *mishap == Mishap::RolledBackDisk)
        {
            self.take_image(*number, "earlier")?;
            let leader = self.machines.leader(&self.running(), self.disks.len())?;
            self.machines.put(leader, NEW_FILE, b"after the image")?;
        }
        Ok(())
    }

    pub(super) fn cause(&mut self, mishap: Mishap, number: usize, random: &mut StdRng) -> anyhow::Result<()> {
        let other = self
            .all()
            .filter(|other| *other != number)
            .choose(random)
            .context("a single machine")?;
        match mishap {
            Mishap::PeerCable => self.machines.lose(number, MachineFault::CutOff),
            Mishap::ClientCable => self.machines.lose(number, MachineFault::ClientCablePulled),
            Mishap::PeerPortBlocked => self.machines.block(number, "tcp dport 7401"),
            Mishap::LinkBlocked => self
                .machines
                .block(number, &format!("ip saddr {}", address(other))),
            Mishap::ClientPortBlocked => self.machines.block(number, "udp dport 69"),
            Mishap::FullDisk => self.disks[number - 1].fill(),
            Mishap::RolledBackDisk => self.restart_from(number, Some("earlier")),
            Mishap::LostDisk => self.restart_from(number, None),
            Mishap::Clone => {
                self.take_image(other, "clone")?;
                self.restart_from(number, Some("clone"))
            }
            Mishap::EditedFile => self
                .configure(number, "missing")
                .and_then(|()| self.reload(number)),
            Mishap::Power => self.machines.lose(number, MachineFault::Killed),
            Mishap::Blackout => {
                self.all().for_each(|number| self.machines.kill(number));
                self.machines.start_configured(number)
            }
        }
    }

    /// Undoes a mishap as an administrator would. Machines that are off stay off.
    pub(super) fn repair(&mut self, mishap: Mishap, number: usize) -> anyhow::Result<()> {
        match mishap {
            Mishap::PeerCable => self.machines.bring_back(number, MachineFault::CutOff, &[]),
            Mishap::ClientCable => self
                .machines
                .bring_back(number, MachineFault::ClientCablePulled, &[]),
            Mishap::PeerPortBlocked | Mishap::LinkBlocked => self.machines.unblock(number),
            Mishap::ClientPortBlocked => self.machines.unblock(number).and_then(|()| self.reload(number)),
            Mishap::FullDisk => self.disks[number - 1].free(),
            Mishap::EditedFile => self.configure(number, "menu").and_then(|()| self.reload(number)),
            // The group repairs these by itself.
            Mishap::Clone | Mishap::RolledBackDisk | Mishap::LostDisk | Mishap::Power | Mishap::Blackout => {
                Ok(())
            }
        }
    }

    fn configure(&self, number: usize, target: &str) -> anyhow::Result<()> {
        let fields = json!({
            "seeds": Vec::from_iter(self.all().map(address)),
            "addresses": [format!("{VIRTUAL_IP}/24")],
            "logLevel": "info,tftp=warn",
            "service": {"kind": "tftp", "names": [{"pattern": ALIAS, "to": [target]}]},
        });
        self.machines.configure(number, &fields)
    }

    fn reload(&self, number: usize) -> anyhow::Result<()> {
        // An agent that has only just started reads its file anyway, and may not catch the signal yet.
        match self.machines.agent(number) {
            Ok(agent) if agent.is_alive() => agent.signal(Signal::HUP),
            _ => Ok(()),
        }
    }

    /// Copies a data directory while its agent is paused, as a snapshot of a virtual machine would.
    fn take_image(&self, number: usize, name: &str) -> anyhow::Result<()> {
        let (agent, image) = (self.machines.agent(number).ok(), self.place.join(name));
        fs::remove_dir_all(&image).ok();
        agent.map(|agent| agent.signal(Signal::STOP)).transpose()?;
        let copied = copy(&self.machines.disk(number).join("tftp"), &image);
        agent.map(|agent| agent.signal(Signal::CONT)).transpose()?;
        fs::remove_file(image.join("balloon")).ok();
        copied
    }

    fn restart_from(&mut self, number: usize, image: Option<&str>) -> anyhow::Result<()> {
        self.machines.kill(number);
        let data = self.machines.disk(number).join("tftp");
        run("find", &[&data.to_string_lossy(), "-mindepth", "1", "-delete"])?;
        image
            .map(|image| copy(&self.place.join(image), &data))
            .transpose()?;
        self.machines.start_configured(number)
    }
}

pub(super) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    run("cp", &["-aT", &from.to_string_lossy(), &to.to_string_lossy()])
}
