//! The mishaps. None of them is an order to remove data or to open access.

use std::fs;

use operator_api::ServiceKind;
use rustix::process::Signal;
use serde_json::json;

use super::site::{CACHE, Site, VOTERS};
use crate::machines::CONFIG_FILE;
use crate::mishaps::site::copy;

/// What happens to one machine, or to the whole group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The machine loses power.
    Power,
    /// All voters restart.
    RestartAll,
    /// The machine restarts without the file of users or tokens.
    MissingFile,
    /// It restarts with a configuration that lacks the access rules and the source.
    OmittedOptions,
    /// It restarts with another secret.
    WrongSecret,
    /// An administrator applies a file with one unrelated option.
    ApplyOneOption,
    /// An administrator applies a member's whole file, and rolls that back.
    ApplyAndRollBack,
    /// An option is edited in all files, and the members reload.
    EditFiles,
    /// The machine is reinstalled: it has no data, and its source's directory holds only `lost+found`.
    Reinstall,
    /// It restarts from an earlier image of its disk.
    OldDisk,
    /// Its disk hangs.
    StalledDisk,
    /// The disks of both other voters hang.
    StalledQuorum,
    /// The group is restored from a new backup, on machines whose files lack the access rules and the source.
    Restore,
    /// All disks are lost, and machines whose files lack the rules restore the group from its continuous backup.
    Replay,
    /// The archive of the continuous backup is unmounted.
    ArchiveAway,
}

impl Step {
    /// All steps.
    pub const ALL: [Self; 15] = [
        Self::Power,
        Self::RestartAll,
        Self::MissingFile,
        Self::OmittedOptions,
        Self::WrongSecret,
        Self::ApplyOneOption,
        Self::ApplyAndRollBack,
        Self::EditFiles,
        Self::Reinstall,
        Self::OldDisk,
        Self::StalledDisk,
        Self::StalledQuorum,
        Self::Restore,
        Self::Replay,
        Self::ArchiveAway,
    ];

    pub(super) fn cause(self, site: &mut Site, victim: usize) -> anyhow::Result<()> {
        // The administrator works on a member that no step has hit.
        let admin = if victim == 1 { 2 } else { 1 };
        // A command may fail, because the other step may have stopped the group.
        let config = |words: &[&str]| {
            site.machines
                .outcome(admin, &[&["config", "--wait", "3"], words].concat())
                .map(drop)
        };
        match self {
            Self::ApplyOneOption => {
                let option = match site.service {
                    ServiceKind::Tftp => "idleSecondsMax",
                    ServiceKind::Kv => "progressNotifySeconds",
                    ServiceKind::Adc => "keepAliveSeconds",
                };
                let file = json!({"service": {"kind": site.service, option: 77}});
                fs::write(site.machines.disk(admin).join("one.json"), file.to_string())?;
                config(&["apply", "/var/lib/quorate/one.json"])
            }
            // A member's whole file without the rules would be an order to remove them.
            Self::ApplyAndRollBack => site
                .install(admin)
                .and_then(|()| config(&["apply", CONFIG_FILE]))
                .and_then(|()| config(&["rollback"])),
            Self::EditFiles => edit_files(site),
            Self::RestartAll => {
                site.stalls.clear();
                VOTERS.for_each(|number| site.machines.kill(number));
                VOTERS
                    .into_iter()
                    .try_for_each(|number| site.restart(number, &[]))
            }
            Self::StalledDisk | Self::StalledQuorum => {
                let hit = VOTERS.filter(|number| (*number == victim) == (self == Self::StalledDisk));
                for number in hit.filter(|number| site.machines.agent(*number).is_ok()) {
                    site.stalls.push((number, site.machines.stall_disk(number)?));
                }
                Ok(())
            }
            Self::Restore => restore(site, admin),
            Self::Replay => {
                site.archive.set_mounted(true)?;
                let flags = site.archive.flags();
                rebuild(site, &Vec::from_iter(flags.iter().map(String::as_str)))
            }
            Self::ArchiveAway => Ok(site.archive.set_mounted(false)?),
            _ => self.spoil(site, victim),
        }
    }

    fn spoil(self, site: &mut Site, victim: usize) -> anyhow::Result<()> {
        let disk = site.machines.disk(victim);
        site.stalls.retain(|(number, _)| *number != victim);
        site.machines.kill(victim);
        site.spoiled.insert(victim);
        match self {
            Self::MissingFile => fs::remove_file(disk.join("users"))?,
            Self::OmittedOptions => site.machines.configure(victim, &site.file(victim, false))?,
            Self::WrongSecret => fs::write(disk.join("secret"), "wrong".repeat(8))?,
            Self::Reinstall => {
                fs::remove_dir_all(site.data(victim))?;
                fs::remove_dir_all(disk.join("srv"))?;
                fs::create_dir_all(disk.join("srv/lost+found"))?;
            }
            Self::OldDisk => {
                fs::remove_dir_all(site.data(victim))?;
                copy(&disk.join("image"), &site.data(victim))?;
            }
            _ => return Ok(()),
        }
        site.restart(victim, &[])
    }
}

fn edit_files(site: &mut Site) -> anyhow::Result<()> {
    site.edits += 1;
    for number in VOTERS.filter(|number| !site.spoiled.contains(number)) {
        site.machines.configure(number, &site.file(number, true))?;
        site.machines.agent(number)?.signal(Signal::HUP)?;
    }
    Ok(())
}

/// Does nothing if the group cannot be backed up.
fn restore(site: &mut Site, admin: usize) -> anyhow::Result<()> {
    const ARCHIVE: &str = "/var/lib/quorate/archive";
    let archive = site.machines.disk(admin).join("archive");
    VOTERS.for_each(|number| drop(fs::remove_dir_all(site.machines.disk(number).join("archive"))));
    let backup = [
        "backup",
        "--wait",
        "3",
        "--service",
        site.service.name(),
        "--archive",
        ARCHIVE,
    ];
    if let (1.., said) = site.machines.outcome(admin, &backup)? {
        anyhow::ensure!(!site.stalls.is_empty() || !site.spoiled.is_empty(), "{said}");
        return Ok(());
    }
    for number in VOTERS.filter(|number| *number != admin) {
        copy(&archive, &site.machines.disk(number).join("archive"))?;
    }
    rebuild(site, &["--restore-archive", ARCHIVE])
}

/// Empties the data directories of all voters, and starts them with these restore options.
fn rebuild(site: &mut Site, flags: &[&str]) -> anyhow::Result<()> {
    site.stalls.clear();
    VOTERS.for_each(|number| site.machines.kill(number));
    for number in VOTERS {
        fs::remove_dir_all(site.data(number))?;
        site.install(number)?;
        site.machines.configure(number, &site.file(number, false))?;
        site.restart(number, flags)?;
    }
    site.spoiled
        .extend(VOTERS.chain((site.service != ServiceKind::Adc).then_some(CACHE)));
    site.machines.leader(&Vec::from_iter(VOTERS), VOTERS.count())?;
    // The former images belong to a group that no longer exists.
    VOTERS.into_iter().try_for_each(|number| site.take_image(number))
}
