//! How each fault is caused on machines, and how an administrator undoes it.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use operator_api::ServiceKind;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rustix::process::Signal;
use serde_json::json;

use super::Fault::{self, *};
use super::{Hit, Rack, Throttle};
use crate::Site as _;
use crate::clock::DEADLINE;
use crate::data::files_below;
use crate::machines::{CONFIG_FILE, MachineFault, address};
use crate::namespace::{ip, run};
use crate::program::{agent, agent_with_clock};
use crate::slow::with_slow_disk;
use crate::wan::LinkQuality;

const SLOW_LINK: LinkQuality = LinkQuality {
    loss: 0.0,
    delay: Duration::from_millis(150),
    seed: 0,
};

const SLOW_FLUSH: Duration = Duration::from_millis(450);

impl Rack<'_> {
    pub(super) fn inflict(&mut self, Hit { fault, victim }: Hit, random: &mut StdRng) -> anyhow::Result<()> {
        let others = Vec::from_iter(self.voters().filter(|other| *other != victim));
        let other = others[random.random_range(0..others.len())];
        let peer_port = self.campaign.service.local_peer_port();
        match fault {
            Power | Gone => self.kill(victim),
            Stop => self.stop(victim)?,
            Pause => self.signal(victim, Signal::STOP)?,
            Transfer => self.try_command(&format!(
                "members --wait 3 --service {} transfer",
                self.campaign.service
            ))?,
            RestartAll => self.restart_all()?,
            Alone => others.into_iter().for_each(|number| self.kill(number)),
            Blackout => {
                others.into_iter().for_each(|number| self.kill(number));
                self.restart(victim, &[])?;
            }
            StarvedCpu => drop(self.throttles.insert(victim, Throttle::start(self.pid(victim)))),
            WrongClock => self.set_clock(victim, if random.random() { "+2h" } else { "-2h" })?,

            PeerCable => self.machines.lose(victim, MachineFault::CutOff)?,
            ClientCable => self.machines.lose(victim, MachineFault::ClientCablePulled)?,
            PeerPortBlocked => self.machines.block(victim, &format!("tcp dport {peer_port}"))?,
            LinkBlocked => self
                .machines
                .block(victim, &format!("ip saddr {}", address(other)))?,
            ClientPortBlocked => {
                self.blocked_leader = Some(self.machines.await_leader()?);
                self.machines.block(victim, "udp dport 69")?;
            }
            SlowLink => drop(
                self.links
                    .insert(victim, self.machines.add_wan_link(victim, SLOW_LINK)?),
            ),
            // The machine keeps its own MTU, and no router tells it of the smaller one. A bridge forwards a sender's
            // unsegmented packets whatever their size, so only the senders that segment lose any.
            SmallMtu => {
                let is_mutual = random.random();
                for sender in self.voters() {
                    let offload = if is_mutual || sender == victim {
                        "off"
                    } else {
                        "on"
                    };
                    ip(&format!(
                        "netns exec m{sender} ethtool -K eth0 tso {offload} gso {offload}"
                    ))?;
                }
                ip(&format!("link set port{victim} mtu 1400"))?;
            }

            FullDisk => self.disks[victim - 1].fill()?,
            SlowDisk => self.run_as(victim, with_slow_disk(agent()?, SLOW_FLUSH))?,
            StalledDisk => self.stall(&[victim])?,
            StalledQuorum => self.stall(&others)?,
            LostDisk => self.restart_from(victim, None)?,
            OldDisk => self.restart_from(victim, Some(&self.image(victim)))?,
            Clone => {
                self.cloned.insert(other);
                self.take_image(other)?;
                self.restart_from(victim, Some(&self.image(other)))?;
            }
            RollbackAll => {
                self.voters().for_each(|number| self.kill(number));
                self.voters()
                    .try_for_each(|number| self.restart_from(number, Some(&self.image(number))))?;
            }
            Reinstall | FlippedBit | TruncatedFile | DeletedFile | UnreadableFile | MissingFile
            | OmittedOptions | WrongSecret => self.spoil(fault, victim, random)?,
            _ => self.administer(fault, victim)?,
        }
        Ok(())
    }

    /// Causes the faults that are an administrator's actions.
    fn administer(&mut self, fault: Fault, victim: usize) -> anyhow::Result<()> {
        let (admin, service) = (self.admin(), self.campaign.service);
        let option = match service {
            ServiceKind::Tftp => "idleSecondsMax",
            ServiceKind::Kv => "progressNotifySeconds",
            ServiceKind::Adc => "keepAliveSeconds",
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        };
        match fault {
            EditedFile => {
                self.machines.edit(victim, |file| {
                    match file["service"].pointer_mut("/names/0/to/0") {
                        Some(target) => *target = "missing".into(),
                        None => file["service"][option] = 78.into(),
                    }
                })?;
                self.signal(victim, Signal::HUP)
            }
            EditFiles => {
                self.edits += 1;
                let mut intact = self.voters().filter(|number| !self.spoiled.contains(number));
                intact.try_for_each(|number| self.reload(number))
            }
            ApplyOneOption => {
                let file = json!({"service": {"kind": service, option: 77}}).to_string();
                let file = self.machines.write_file(admin, "one.json", file)?;
                self.try_command(&format!("config --wait 3 apply {file}"))
            }
            // A member's whole file without the rules would be an order to remove them.
            ApplyAndRollBack => {
                self.install(admin)?;
                self.try_command(&format!("config --wait 3 apply {CONFIG_FILE}"))?;
                self.try_command("config --wait 3 rollback")
            }
            // An earlier release need not read what a later one has stored.
            OlderCache => {
                let cache = self.cache().context("the group has no edge cache")?;
                let older = self
                    .campaign
                    .older_agent
                    .clone()
                    .context("no older agent was named")?;
                self.programs.insert(cache, vec![older.into()]);
                self.restart_from(cache, None)
            }
            Restore => self.restore(admin),
            Replay => {
                self.archive.set_mounted(true)?;
                self.rebuild(&self.archive.flags().join(" "))
            }
            ArchiveAway => Ok(self.archive.set_mounted(false)?),
            Drill => self.drill(),
            _ => bail!("it does not apply to machines"),
        }
    }

    /// Undoes a fault. The caller then reinstalls the spoiled files, and starts the machines that are off.
    pub(super) fn undo(&mut self, Hit { fault, victim }: Hit) -> anyhow::Result<()> {
        match fault {
            Pause => self.signal(victim, Signal::CONT)?,
            // The administrator replaces the machine. The group repairs all other damage by itself.
            Gone | UnreadableFile => self.restart_from(victim, None)?,
            StarvedCpu => drop(self.throttles.remove(&victim)),
            WrongClock | SlowDisk => {
                self.programs.remove(&victim);
                self.kill(victim);
            }
            OlderCache => {
                let cache = self.cache().context("the group has no edge cache")?;
                self.programs.remove(&cache);
                self.kill(cache);
            }
            PeerCable => self.machines.bring_back(victim, MachineFault::CutOff, &[])?,
            ClientCable => self
                .machines
                .bring_back(victim, MachineFault::ClientCablePulled, &[])?,
            PeerPortBlocked | LinkBlocked => self.machines.unblock(victim)?,
            ClientPortBlocked => self.machines.unblock(victim).and_then(|()| self.reload(victim))?,
            SlowLink if self.links.remove(&victim).is_some() => {
                ip(&format!("link del far{victim}"))?;
                ip(&format!("link set port{victim} master lan"))?;
            }
            SmallMtu => ip(&format!("link set port{victim} mtu 1500"))?,
            FullDisk => self.disks[victim - 1].free().unwrap_or_default(),
            StalledDisk | StalledQuorum => self.stalls.clear(),
            EditedFile => self.reload(victim)?,
            ArchiveAway => self.archive.set_mounted(true)?,
            Drill => self.kill(self.campaign.members + 2),
            _ => {}
        }
        Ok(())
    }

    fn pid(&self, number: usize) -> Option<u32> {
        let agent = self.machines.agent(number).ok();
        agent
            .filter(|agent| agent.is_alive())
            .map(crate::process::Process::pid)
    }

    /// Does nothing if another fault has stopped the agent.
    fn signal(&self, number: usize, signal: Signal) -> anyhow::Result<()> {
        self.pid(number)
            .map_or(Ok(()), |pid| crate::process::signal(pid, signal))
    }

    /// Runs an administrator's command, which may fail because another fault has stopped the group.
    fn try_command(&self, line: &str) -> anyhow::Result<()> {
        self.machines.at(self.admin()).cli_outcome(line).map(drop)
    }

    fn reload(&self, number: usize) -> anyhow::Result<()> {
        self.machines.configure(number, &self.file(number, true))?;
        self.signal(number, Signal::HUP)
    }

    pub(super) fn stop(&mut self, number: usize) -> anyhow::Result<()> {
        self.history.restarts(number);
        self.signal(number, Signal::TERM)?;
        crate::eventually("the agent exits", DEADLINE, || {
            ensure!(self.pid(number).is_none(), "it runs");
            Ok(())
        })?;
        self.restart(number, &[])
    }

    pub(super) fn restart_all(&mut self) -> anyhow::Result<()> {
        self.voters().for_each(|number| self.kill(number));
        self.voters().try_for_each(|number| self.restart(number, &[]))
    }

    fn run_as(&mut self, number: usize, program: Vec<OsString>) -> anyhow::Result<()> {
        self.programs.insert(number, program);
        self.restart(number, &[])
    }

    fn set_clock(&mut self, number: usize, offset: &str) -> anyhow::Result<()> {
        self.run_as(number, agent_with_clock(offset)?)?;
        if self.servers().contains(&number)
            && self.campaign.quorum(&self.active).sound().len() == self.campaign.members
        {
            self.machines.at(self.admin()).make_leader(number)?;
        }
        Ok(())
    }

    fn stall(&mut self, numbers: &[usize]) -> anyhow::Result<()> {
        for &number in numbers {
            // A process has one tracer at most. The repair restarts it on its slow disk, if that lasts.
            let slow = Hit {
                fault: SlowDisk,
                victim: number,
            };
            if self.active.contains(&slow) && self.pid(number).is_some() && !self.stalls.contains_key(&number)
            {
                let program = self.programs.remove(&number);
                self.restart(number, &[])?;
                self.programs.extend(program.map(|program| (number, program)));
                self.spoiled.insert(number);
                crate::eventually("the agent runs", DEADLINE, || self.machines.status(number))?;
            }
            if self.pid(number).is_some() && !self.stalls.contains_key(&number) {
                self.stalls.insert(number, self.machines.stall_disk(number)?);
            }
        }
        Ok(())
    }

    /// Restarts a machine with one of its files spoiled.
    fn spoil(&mut self, fault: Fault, number: usize, random: &mut StdRng) -> anyhow::Result<()> {
        let (disk, data) = (self.machines.disk(number), self.machines.data(number));
        self.kill(number);
        self.spoiled.insert(number);
        match fault {
            MissingFile => fs::remove_file(disk.join("users"))?,
            OmittedOptions => self.machines.configure(number, &self.file(number, false))?,
            WrongSecret => fs::write(disk.join("secret"), "wrong".repeat(8))?,
            Reinstall => {
                fs::remove_dir_all(disk.join("srv"))?;
                fs::create_dir_all(disk.join("srv/lost+found"))?;
                return self.restart_from(number, None);
            }
            _ => {
                self.history.loses_disk(number);
                // The stored content has a file for each probe, which would crowd out the others.
                let files = files_below(&data)?
                    .into_iter()
                    .filter(|file| !file.starts_with("content/"));
                files
                    .choose(random)
                    .map(|file| fault.damage(&data.join(file)))
                    .transpose()?;
            }
        }
        self.restart(number, &[])
    }

    pub(super) fn take_images(&self) -> anyhow::Result<()> {
        self.voters().try_for_each(|number| self.take_image(number))
    }

    /// Copies a data directory while its agent is paused, as a snapshot of a virtual machine would.
    fn take_image(&self, number: usize) -> anyhow::Result<()> {
        let (image, throttle) = (self.image(number), self.throttles.get(&number));
        fs::remove_dir_all(&image).ok();
        throttle.inspect(|throttle| throttle.follow(None));
        self.signal(number, Signal::STOP)?;
        let copied = copy(&self.machines.data(number), &image);
        if !self.active.contains(&Hit {
            fault: Pause,
            victim: number,
        }) {
            self.signal(number, Signal::CONT)?;
        }
        throttle.inspect(|throttle| throttle.follow(self.pid(number)));
        fs::remove_file(image.join("balloon")).ok();
        copied
    }

    /// Kills an agent and empties its data directory, which may be a mount point.
    fn wipe(&mut self, number: usize) -> anyhow::Result<()> {
        self.history.loses_disk(number);
        self.kill(number);
        // Writes that it accepted between the first call and the kill are lost too.
        self.history.loses_disk(number);
        let data = self.machines.data(number);
        fs::create_dir_all(&data)?;
        run("find", &[&data.to_string_lossy(), "-mindepth", "1", "-delete"])
    }

    fn restart_from(&mut self, number: usize, image: Option<&Path>) -> anyhow::Result<()> {
        self.wipe(number)?;
        image
            .map(|image| copy(image, &self.machines.data(number)))
            .transpose()?;
        self.restart(number, &[])
    }

    /// Does nothing if another fault prevents the backup.
    fn restore(&mut self, admin: usize) -> anyhow::Result<()> {
        let archive = self.machines.scratch().join("archive");
        fs::remove_dir_all(&archive).ok();
        let (service, archive) = (self.campaign.service, archive.display());
        let backup = format!("backup --wait 3 --service {service} --archive {archive}");
        match self.machines.at(admin).cli_outcome(&backup)? {
            (0, _) => self.rebuild(&format!("--archive {archive}")),
            _ if self.campaign.quorum(&self.active).sound().len() < self.campaign.members => Ok(()),
            (_, said) => bail!("{said}"),
        }
    }

    /// Empties the data directories of all voters, and restores the backup that these flags select on the last.
    fn rebuild(&mut self, flags: &str) -> anyhow::Result<()> {
        self.voters().try_for_each(|number| self.wipe(number))?;
        for number in self.voters() {
            self.install(number)?;
            self.machines.configure(number, &self.file(number, false))?;
            if self.voters().last() == Some(number) {
                self.stage(number, &Vec::from_iter(flags.split(' ')))?;
            }
            self.restart(number, &[])?;
        }
        self.spoiled.extend(self.voters().chain(self.cache()));
        self.machines.await_whole()?;
        // The former images belong to a group that no longer exists.
        self.take_images()
    }

    /// Runs `restore --into`. That is refused while a killed machine still has the virtual IP, which its new member drops.
    fn stage(&self, number: usize, flags: &[&str]) -> anyhow::Result<()> {
        crate::eventually("the backup is restored", DEADLINE, || {
            match self.machines.restore_into(number, flags)? {
                (0, _) => Ok(()),
                (_, said) => bail!("{said}"),
            }
        })
    }

    /// Follows the manual: the spare machine is its own seed, and knows only the group's secret.
    fn drill(&mut self) -> anyhow::Result<()> {
        let (spare, copied) = (self.campaign.members + 2, self.machines.scratch().join("drill"));
        self.archive.set_mounted(true)?;
        self.wipe(spare)?;
        self.install(spare)?;
        let file = json!({"seeds": [address(spare)], "service": {"kind": self.campaign.service}});
        self.machines.configure(spare, &file)?;
        let flags = [
            format!("--archive={}", copied.display()),
            self.archive.flags().remove(1),
        ];
        // A copy of a busy archive may lack files, and its restore is then refused.
        crate::eventually("an intact copy of the archive", DEADLINE, || {
            fs::remove_dir_all(&copied).ok();
            copy(&self.archive.files(), &copied)?;
            run(
                &agent()?.to_string_lossy(),
                &["restore", "--check", &flags[0], &flags[1]],
            )
        })?;
        // The spare machine does not mount the share, to which the restored `adoptArchive` would let it write.
        let hide = format!(
            r#"mount -t tmpfs none {} && exec "$0" "$@""#,
            self.archive.files().display()
        );
        self.programs.insert(
            spare,
            vec!["sh".into(), "-c".into(), hide.into(), agent()?.into()],
        );
        match self.machines.restore_into(spare, &[&flags[0], &flags[1]])? {
            (0, _) => {}
            // The command ends the drill if the original holds the virtual IP.
            (_, said) if said.contains("the original group may be alive") => return Ok(()),
            (_, said) => bail!("{said}"),
        }
        self.restart(spare, &[])?;
        crate::eventually("the drill's member runs", DEADLINE, || {
            self.machines.status(spare)
        })
        .map(drop)
    }
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    run(
        "cp",
        &[
            "-aT",
            "--sparse=always",
            &from.to_string_lossy(),
            &to.to_string_lossy(),
        ],
    )
}
