//! Shows the inventory's devices and profiles in the admin API's types. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use operator_api::admin::boot::{
    AttachedFile, BootAssignment, BootDevice, BootProfile, BootStage, Declaration, InstallationEnd,
};
use tftp_core::state::TftpState;
use tftp_server::boot::history::History;
use tftp_server::boot::inventory::{
    Assignment, Choice, DeviceName, DeviceRecord, Hold, Inventory, Loader, Origin, Profile, Start, Target,
};
use tftp_server::boot::stage::{self, Stage};
use tftp_server::boot::{Device, Identity, Mac, identity_in};

/// The stage of the latest boot through each network card.
#[derive(Default)]
pub(super) struct Stages {
    by_mac: BTreeMap<Mac, BootStage>,
    /// The machines that were sent to their local disks, as they have presented themselves.
    local: Vec<Identity>,
    /// The conflict that each device is part of.
    conflicts: BTreeMap<DeviceName, BootStage>,
}

impl Stages {
    pub(super) fn of(history: &History) -> Self {
        let mut local = Vec::new();
        let by_mac = history.devices().into_iter().filter_map(|device| {
            let (stage, reason) = match stage::of(&device.requests)? {
                Stage::Offered => ("offered", String::new()),
                Stage::Loading => ("loading", String::new()),
                Stage::Started => ("started", String::new()),
                Stage::Local => {
                    local.extend(
                        device
                            .requests
                            .iter()
                            .rev()
                            .find_map(|request| identity_in(&request.name)),
                    );
                    ("local", String::new())
                }
                Stage::Failed(reason) => ("failed", reason),
            };
            let stage = BootStage {
                stage: stage.to_owned(),
                reason,
                unix_ms: device.requests.last()?.unix_ms,
            };
            Some((device.mac?, stage))
        });
        Self {
            by_mac: by_mac.collect(),
            local,
            ..Self::default()
        }
    }

    /// Marks the machines whose identifiers disagree with the records. A correction of these thus clears the mark.
    pub(super) fn with_conflicts(mut self, state: &TftpState) -> Self {
        for identity in &self.local {
            if let Choice::Conflict(conflict) = state.boot_choice(identity)
                && let Some(stage) = self.by_mac.get_mut(&identity.mac)
            {
                (stage.stage, stage.reason) = ("conflict".to_owned(), conflict.to_string());
                let devices = conflict.devices().into_iter();
                self.conflicts
                    .extend(devices.map(|name| (name.clone(), stage.clone())));
            }
        }
        self
    }

    pub(super) fn device(
        &self,
        inventory: &Inventory,
        (name, record): (&DeviceName, &DeviceRecord),
    ) -> BootDevice {
        let with = |wanted: Origin| {
            let identifiers = record.identifiers.iter().filter(|(_, origin)| **origin == wanted);
            identifiers.map(|(device, _)| device.to_string()).collect()
        };
        let stages = record.identifiers.keys().filter_map(|device| match device {
            Device::Mac(mac) => self.by_mac.get(mac),
            _ => None,
        });
        let mut stage = stages
            .chain(self.conflicts.get(name))
            .max_by_key(|stage| stage.unix_ms)
            .cloned();
        let mut assigned = record
            .assignment
            .as_ref()
            .map(|own| assignment(own, inventory.hold(record)));
        if let Some(order) = assigned.as_mut().filter(|_| record.has_expired()) {
            stage = Some(BootStage {
                stage: "expired".to_owned(),
                reason: format!("the deadline of {} (once) has passed", order.profile),
                unix_ms: stage.map_or(0, |stage| stage.unix_ms),
            });
            (order.profile, order.once) = (Target::Local.to_string(), false);
        }
        let has_started = record
            .assignment
            .as_ref()
            .is_some_and(|own| own.started.is_some());
        if let Some(end) = record.installation.end.filter(|_| has_started) {
            let (word, reason) = match end.is_done {
                true => ("installed", ""),
                false => ("failed", "the installer has reported a failure"),
            };
            stage = Some(BootStage {
                stage: word.to_owned(),
                reason: reason.to_owned(),
                unix_ms: stage.map_or(0, |stage| stage.unix_ms).max(end.unix_ms),
            });
        }
        let declaration = inventory.declarations().device(name);
        BootDevice {
            name: name.to_string(),
            installation: match declaration.filter(|known| known.digest.is_some()) {
                Some(known) => known.installation,
                None => record.installation_number(),
            },
            end: record.installation.end.map(|end| InstallationEnd {
                done: end.is_done,
                unix_ms: end.unix_ms,
            }),
            identifiers: with(Origin::Declared),
            learned: with(Origin::Learned),
            variables: Some(record.variables.clone()),
            assignment: assigned,
            stage,
            declaration: declaration.map(|known| Declaration {
                digest: known.digest.clone(),
                installation: known.installation,
            }),
            problem: None,
        }
    }

    /// The devices that need an administrator or are about to be installed, and then those that have booted last.
    pub(super) fn overview(&self, inventory: &Inventory, limit: usize) -> Vec<BootDevice> {
        let pending = |is_held: bool| {
            let devices = inventory.devices_after(None).filter(move |(_, own)| {
                !own.has_expired()
                    && own.assignment.as_ref().is_some_and(Assignment::is_pending)
                    && inventory.hold(own).is_some() == is_held
            });
            devices.take(limit).map(|entry| self.device(inventory, entry))
        };
        let failed = self.latest(inventory, limit, is_failure);
        let all = failed.into_iter().chain(pending(true)).chain(pending(false));
        let mut seen = BTreeSet::new();
        let all = all.chain(self.recent(inventory, limit));
        let mut all = Vec::from_iter(all.filter(|device| seen.insert(device.name.clone())));
        // A conflict also marks the device whose machine has not booted.
        all.sort_by_key(|device| !device.stage.as_ref().is_some_and(is_failure));
        all.truncate(limit);
        all
    }

    /// The devices with a stage, the latest first. A machine without a record goes by its MAC address.
    pub(super) fn recent(&self, inventory: &Inventory, limit: usize) -> Vec<BootDevice> {
        self.latest(inventory, limit, |_| true)
    }

    fn latest(
        &self,
        inventory: &Inventory,
        limit: usize,
        is_wanted: fn(&BootStage) -> bool,
    ) -> Vec<BootDevice> {
        let macs = self.by_mac.iter().filter(|(_, stage)| is_wanted(stage));
        let (mut macs, mut seen) = (Vec::from_iter(macs), BTreeSet::new());
        macs.sort_by_key(|(_, stage)| Reverse(stage.unix_ms));
        let devices = macs.into_iter().map(|(mac, stage)| {
            let known = inventory.device(&DeviceName::Identifier(Device::Mac(*mac)));
            known
                .map(|entry| self.device(inventory, entry))
                .unwrap_or_else(|| BootDevice {
                    name: mac.to_string(),
                    stage: Some(stage.clone()),
                    ..BootDevice::default()
                })
        });
        devices
            // A device's stage is that of the port which booted last.
            .filter(|device| device.stage.as_ref().is_some_and(is_wanted) && seen.insert(device.name.clone()))
            .take(limit)
            .collect()
    }
}

fn is_failure(stage: &BootStage) -> bool {
    matches!(stage.stage.as_str(), "failed" | "conflict")
}

pub(super) fn assignment(assignment: &Assignment, hold: Option<Hold>) -> BootAssignment {
    let target = &assignment.target;
    BootAssignment {
        profile: target
            .profile()
            .map_or_else(|| target.to_string(), ToString::to_string),
        once: matches!(target, Target::Once(_)),
        generation: assignment.generation,
        started_unix_ms: assignment.started.map(|started| started.unix_ms),
        waiting: hold.map(|hold| hold.to_string()),
    }
}

pub(super) fn profile(profile: &Profile) -> BootProfile {
    let files = profile.files.iter().map(|(name, file)| {
        let attached = AttachedFile {
            stored: file.stored.clone(),
            template: file.is_template,
        };
        (name.clone(), attached)
    });
    let shown = BootProfile {
        loader: Some(match &profile.loader {
            Loader::Ipxe => "ipxe".to_owned(),
            Loader::Shim => "shim".to_owned(),
            Loader::File(file) => file.clone(),
        }),
        files: files.collect(),
        unnamed: profile.is_unnamed,
        ..BootProfile::default()
    };
    match profile.start.clone() {
        Start::Kernel {
            kernel,
            initrds,
            cmdline,
            ..
        } => BootProfile {
            kernel: Some(kernel),
            initrds,
            cmdline,
            ..shown
        },
        Start::Script(script) => BootProfile {
            script: Some(script),
            ..shown
        },
        Start::Nothing => shown,
    }
}
