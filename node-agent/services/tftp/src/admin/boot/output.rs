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
        let mut stages = Self::default();
        for device in history.devices() {
            let (Some(stage), Some(last)) = (stage::of(&device.requests), device.requests.last()) else {
                continue;
            };
            let (word, reason) = match &stage {
                Stage::Offered => ("offered", ""),
                Stage::Loading => ("loading", ""),
                Stage::Started => ("started", ""),
                Stage::Local => {
                    let names = device.requests.iter().rev().map(|own| own.name.as_str());
                    stages.local.extend(names.filter_map(identity_in).take(1));
                    ("local", "")
                }
                Stage::Failed(reason) => ("failed", reason.as_str()),
            };
            let stage = shown(word, reason, last.unix_ms);
            stages.by_mac.extend(device.mac.map(|mac| (mac, stage)));
        }
        stages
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
        let with = |origin| record.identifiers_of(origin).map(Device::to_string).collect();
        let stages = record.identifiers.keys().filter_map(|device| match device {
            Device::Mac(mac) => self.by_mac.get(mac),
            _ => None,
        });
        let stages = stages.chain(self.conflicts.get(name));
        let mut stage = stages.max_by_key(|stage| stage.unix_ms).cloned();
        let seen_ms = stage.as_ref().map_or(0, |stage| stage.unix_ms);
        let own = record.assignment.as_ref();
        let mut assigned = own.map(|own| assignment(own, inventory.hold(record)));
        if let Some(order) = assigned.as_mut().filter(|_| record.has_expired()) {
            let reason = format!("the deadline of {} (once) has passed", order.profile);
            stage = Some(shown("expired", &reason, seen_ms));
            (order.profile, order.once) = (Target::Local.to_string(), false);
        }
        let has_started = own.is_some_and(|own| own.started.is_some());
        if let Some(end) = record.installation.end.filter(|_| has_started) {
            let (word, reason) = match end.is_done {
                true => ("installed", ""),
                false => ("failed", "the installer has reported a failure"),
            };
            stage = Some(shown(word, reason, seen_ms.max(end.unix_ms)));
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

fn shown(stage: &str, reason: &str, unix_ms: u64) -> BootStage {
    BootStage {
        stage: stage.to_owned(),
        reason: reason.to_owned(),
        unix_ms,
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
    let loader = match &profile.loader {
        Loader::Ipxe => "ipxe",
        Loader::Shim => "shim",
        Loader::File(file) => file,
    };
    let mut shown = BootProfile {
        loader: Some(loader.to_owned()),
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
        } => (shown.kernel, shown.initrds, shown.cmdline) = (Some(kernel), initrds, cmdline),
        Start::Script(script) => shown.script = Some(script),
        Start::Nothing => {}
    }
    shown
}
