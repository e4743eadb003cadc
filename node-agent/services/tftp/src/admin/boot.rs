//! Connects the inventory of devices and profiles to the admin API (`/v1/boot`).

mod declared;
mod edits;
mod input;
mod output;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::Ipv4Addr;

use admin_client::endpoints;
use bytes::Bytes;
use member::admin::{Call, ErrorResponse, Handlers, Outcome, StatusCode};
use operator_api::admin::boot::{
    BootDevice, BootDevicesQuery, BootProfile, BootProfiles, DeclaredDevice, Marked, OnTerms,
    PAGE_DEVICES_MAX, ProfileStored, ProfileSummary, Selection,
};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, TftpState};
use tftp_server::boot::inventory::{Change, Declared, DeviceName, Edited, Loader, Profile, Refusal, Start};
use tftp_server::boot::{Boot, DEVICES, Device, Identity, Mac, PROFILES, ProfileName, answers};
use tftp_server::files::BootError;
use tftp_server::rules::boot::{BootFault, ProfileBoot};
use tftp_server::rules::template::TemplateRequest;
use tftp_server::rules::templates::TRIAL_TIME_MAX;
use tokio::time::Instant;

use super::{Adapter, checked, propose_error, put_error};
use crate::routes::error::{conflict, full, invalid, unavailable};
pub(crate) use declared::Fetches;
use output::Stages;

/// Maximum number of devices for which one request renders their profile, to report a missing variable early.
const CHECKED_DEVICES_MAX: usize = 20;

impl Adapter {
    pub(super) async fn change(&self, change: Change) -> Outcome<Vec<Edited>> {
        self.check_own()?;
        self.files.change_boot(change).await.map_err(boot_error)
    }

    /// Call it before the profile is committed, so that no device gets that without the mark.
    async fn mark(&self, name: &ProfileName, new: &Profile, installs: bool) -> Outcome<()> {
        if !installs || self.read(false, |state| state.inventory().installs(name)).await? {
            return Ok(());
        }
        let permanent = |state: &TftpState| state.inventory().permanent_device(name, new).cloned();
        if let Some(device) = self.read(false, permanent).await? {
            return Err(conflict(format!(
                "{device} boots the profile `{name}` every time, and would then install every time: give the installer \
                 another name, or change that device's assignment first"
            )));
        }
        self.change(Change::MarkInstaller(name.clone())).await.map(drop)
    }

    fn has_file(&self, path: &FilePath, content: ContentHash) -> bool {
        let has_it = |state: &TftpState| state.lookup(path).is_some_and(|file| file.content == content);
        self.replica.local(has_it)
    }

    async fn stages(&self) -> Outcome<Stages> {
        let metrics = self.metrics.clone();
        let stages = base::blocking(move || Stages::of(&metrics.history())).await;
        let stages = stages.map_err(unavailable)?;
        Ok(self.replica.local(|state| stages.with_conflicts(state)))
    }

    /// Checks a profile's stored templates, and protects what they include. Its command line is stored first, if that is one.
    async fn check_templates(&self, name: &ProfileName, profile: &mut Profile) -> Outcome<()> {
        let path_of = |file: &str| checked(&format!("{}{file}", name.directory()));
        let attached = profile.files.iter().filter(|(_, file)| file.is_template);
        let mut templates = Vec::from_iter(attached.map(|(name, file)| (name.as_str(), &file.stored)));
        if let Start::Kernel {
            cmdline,
            cmdline_template: Some(file),
            ..
        } = &profile.start
        {
            let (path, text) = (path_of(file)?, Bytes::from(cmdline.clone()));
            if !self.has_file(&path, ContentHash::of(&text)) {
                let body = futures::stream::iter([Ok::<_, Infallible>(text)]);
                self.files.put(path, body, None).await.map_err(put_error)?;
            }
            templates.push(("the command line", file));
        }
        let naming = self.controls.settings().naming.clone();
        for (what, file) in templates {
            let fault = naming.template_fault(&self.files, &path_of(file)?).await;
            fault.map_or(Ok(()), |fault| Err(invalid(format!("{what}: {fault}"))))?;
        }
        naming
            .protect_includes(&self.files, name, profile)
            .await
            .map_err(invalid)
    }

    /// Refuses a new version of a profile that a device could not boot although it can boot the stored one. Returns the
    /// problems that devices have with both.
    async fn try_profile(&self, name: &ProfileName, new: &Profile) -> Outcome<BTreeMap<String, String>> {
        let now_ms = self.files.wall_ms();
        let (devices, is_stored) = self.replica.local(|state| {
            let devices = state.inventory().devices_after(None);
            let devices = devices.filter(|(_, own)| answers::are_needed(own, name, now_ms));
            let devices = Vec::from_iter(devices.map(|(name, _)| name.clone()));
            (devices, state.inventory().profile(name).is_some())
        });
        let (mut problems, deadline) = (BTreeMap::new(), Instant::now() + TRIAL_TIME_MAX);
        for device in devices.iter().take_while(|_| Instant::now() < deadline) {
            // A profile without templates is checked without any wait.
            tokio::task::yield_now().await;
            let Some(problem) = self.problem(device, Some(new)).await else {
                continue;
            };
            if is_stored && self.problem(device, None).await.is_none() {
                return Err(invalid(format!(
                    "{device} could no longer boot: {problem}; the change is refused, and the stored version stays"
                )));
            }
            if problems.len() < CHECKED_DEVICES_MAX {
                problems.insert(device.to_string(), problem);
            }
        }
        Ok(problems)
    }

    /// Why the device cannot boot its profile, or the `new` version of that.
    async fn problem(&self, name: &DeviceName, new: Option<&Profile>) -> Option<String> {
        let (name, profile, identity) = self.replica.local(|state| {
            let (_, record) = state.inventory().device(name)?;
            let name = record.profile()?;
            let profile = new.or(state.inventory().profile(name))?;
            // The machine states what the record lacks when it boots.
            let (mut mac, mut uuid, mut serial) = (Mac([0; 6]), uuid::Uuid::nil(), "unknown".to_owned());
            for device in record.identifiers.keys().chain(record.declared()) {
                match device {
                    Device::Mac(own) => mac = *own,
                    Device::Uuid(own) => uuid = *own,
                    Device::Serial(own) => serial.clone_from(own),
                    Device::Default => {}
                }
            }
            let identity = Identity {
                mac,
                uuid: Some(uuid),
                serial: Some(serial),
            };
            Some((name.clone(), profile.clone(), identity))
        })?;
        let here = Ipv4Addr::LOCALHOST.into();
        let ticket = None;
        let asked = ProfileBoot {
            naming: &self.controls.settings().naming,
            files: &self.files,
            name: &name,
            profile: &profile,
            boot: Some(&Boot { identity, ticket }),
            request: &TemplateRequest::new(&name.script_path(), here, Some(here)),
        };
        match asked.cmdline().await {
            Err(BootFault::Faulty(why)) => Some(why),
            Ok(cmdline) if profile.loader == Loader::Shim => {
                let words = tftp_server::boot::grub::words(&cmdline.to_string());
                words.err().map(|unfit| unfit.to_string())
            }
            _ => None,
        }
    }
}

impl Adapter {
    pub(super) fn register_boot(&self, handlers: &mut Handlers) {
        handlers.add_method(endpoints::BOOT_DEVICES, self, Self::devices);
        handlers.add_method(endpoints::BOOT_DEVICE, self, Self::device);
        handlers.add_method(endpoints::EDIT_BOOT_DEVICES, self, Self::edit);
        handlers.add_method(endpoints::IGNORE_BOOT_IDENTIFIER, self, Self::ignore);
        handlers.add_method(endpoints::IS_BOOT_IDENTIFIER_IGNORED, self, Self::ignores);
        handlers.add_method(endpoints::BOOT_PROFILES, self, Self::profiles);
        handlers.add_method(endpoints::BOOT_PROFILE, self, Self::profile);
        handlers.add_method(endpoints::PUT_BOOT_PROFILE, self, Self::put_profile);
        handlers.add_method(endpoints::REMOVE_BOOT_PROFILE, self, Self::remove_profile);
        handlers.add_method(endpoints::DECLARE_DEVICE, self, Self::declare_device);
        handlers.add_method(endpoints::RELEASE_DEVICE, self, Self::release_device);
        handlers.add_method(endpoints::DECLARE_PROFILE, self, Self::declare_profile);
        handlers.add_method(endpoints::RELEASE_PROFILE, self, Self::release_profile);
    }

    async fn devices(self, call: Call, query: BootDevicesQuery) -> Outcome<Vec<BootDevice>> {
        let after = Some(query.after.as_str()).filter(|after| !after.is_empty());
        let after: Option<DeviceName> = after.map(input::parsed).transpose()?;
        let stages = self.stages().await?;
        let page = |state: &TftpState| {
            let inventory = state.inventory();
            if query.only == Selection::Recent {
                return stages.recent(inventory, PAGE_DEVICES_MAX);
            }
            let devices = inventory.devices_after(after.as_ref());
            let devices = devices.filter(|(name, own)| match query.only {
                Selection::All | Selection::Recent => true,
                Selection::Waiting => inventory.hold(own).is_some(),
                Selection::Declared => inventory.declarations().device(name).is_some(),
            });
            devices
                .take(PAGE_DEVICES_MAX)
                .map(|entry| stages.device(inventory, entry))
                .collect()
        };
        self.read(call.accepts_stale(), page).await
    }

    /// At most `limit` boot devices from this member's state, for the status page: failed ones, pending installations, and
    /// then the latest boots.
    pub(crate) async fn overview(&self, limit: usize) -> Outcome<Vec<BootDevice>> {
        let stages = self.stages().await?;
        self.read(true, |state| stages.overview(state.inventory(), limit))
            .await
    }

    async fn device(self, call: Call, (): ()) -> Outcome<BootDevice> {
        let (name, stages) = (input::parsed(call.name())?, self.stages().await?);
        let find =
            |state: &TftpState| Some(stages.device(state.inventory(), state.inventory().device(&name)?));
        let found = self.read(call.accepts_stale(), find).await?;
        let device = found.ok_or_else(|| missing("device", call.name()))?;
        let problem = self.problem(&name, None).await;
        Ok(BootDevice { problem, ..device })
    }

    async fn ignores(self, call: Call, (): ()) -> Outcome<bool> {
        let shared = input::parsed(call.name())?;
        self.read(false, |state| state.inventory().is_ignored(&shared))
            .await
    }

    async fn ignore(self, call: Call, (): ()) -> Outcome<()> {
        let shared = input::parsed(call.name())?;
        if matches!(shared, Device::Mac(_) | Device::Default) {
            return Err(invalid("only a UUID or `serial:TEXT` can be ignored"));
        }
        if !self.clone().ignores(call, ()).await? {
            self.change(Change::Ignore(shared)).await?;
        }
        Ok(())
    }

    async fn profiles(self, call: Call, (): ()) -> Outcome<BootProfiles> {
        self.read(call.accepts_stale(), profiles).await
    }

    async fn profile(self, call: Call, (): ()) -> Outcome<Marked<BootProfile>> {
        let name: ProfileName = input::parsed(call.name())?;
        let script = checked(&name.script_path())?;
        let find = |state: &TftpState| {
            let profile = match state.lookup(&script) {
                Some(_) => BootProfile {
                    script: Some(tftp_server::boot::inventory::PROFILE_SCRIPT.to_owned()),
                    ..BootProfile::default()
                },
                None => output::profile(state.inventory().profile(&name)?),
            };
            Some(Marked::new(profile, state.inventory().installs(&name)))
        };
        let found = self.read(call.accepts_stale(), find).await?;
        found.ok_or_else(|| missing("profile", call.name()))
    }

    async fn put_profile(self, call: Call, marked: Marked<BootProfile>) -> Outcome<ProfileStored> {
        self.check_own()?;
        let (name, mut profile): (ProfileName, _) =
            (input::parsed(call.name())?, input::profile(marked.profile)?);
        self.check_no_resource(&name).await?;
        self.check_templates(&name, &mut profile).await?;
        let problems = self.try_profile(&name, &profile).await?;
        self.mark(&name, &profile, marked.installs).await?;
        let script = checked(&name.script_path())?;
        let is_stored = |state: &TftpState| {
            state.inventory().profile(&name) == Some(&profile) && state.lookup(&script).is_none()
        };
        if !self.read(false, is_stored).await? {
            self.change(Change::PutProfile(name, profile)).await?;
        }
        Ok(ProfileStored { problems })
    }

    async fn remove_profile(self, call: Call, (): ()) -> Outcome<()> {
        let name = input::parsed(call.name())?;
        self.check_no_resource(&name).await?;
        self.change(Change::RemoveProfile(name)).await.map(drop)
    }

    async fn check_no_resource(&self, name: &ProfileName) -> Outcome<()> {
        let is_declared = |state: &TftpState| state.inventory().declarations().profile(name).is_some();
        match self.is_pod && self.read(false, is_declared).await? {
            true => Err(of_resource("BootProfile", &name.to_string())),
            false => Ok(()),
        }
    }

    async fn declare_device(self, call: Call, declared: OnTerms<DeclaredDevice>) -> Outcome<()> {
        let terms = input::terms(&declared, declared.device.installation.is_some())?;
        let device = input::declared_device(call.name().to_owned(), declared.device)?;
        self.change(Change::DeclareOnTerms(device, terms)).await.map(drop)
    }

    async fn release_device(self, call: Call, (): ()) -> Outcome<()> {
        let release = Declared::ReleaseDevice(input::parsed(call.name())?);
        self.change(Change::Declare(release)).await.map(drop)
    }

    async fn release_profile(self, call: Call, (): ()) -> Outcome<()> {
        let name = input::parsed(call.name())?;
        self.fetches.cancel(&name);
        let release = Declared::ReleaseProfile(name);
        self.change(Change::Declare(release)).await.map(drop)
    }
}

/// The profiles that have a record or a stored script, and the devices that have a stored script.
fn profiles(state: &TftpState) -> BootProfiles {
    let scripted = state.files_with(PROFILES).filter_map(|(path, _)| {
        let name = path.as_str().strip_prefix(PROFILES)?.strip_suffix("/boot.ipxe")?;
        name.parse::<ProfileName>().ok()
    });
    let recorded = state.inventory().profiles().map(|(name, ..)| name.clone());
    let names = BTreeSet::from_iter(recorded.chain(scripted));
    let profiles = names.into_iter().map(|name| ProfileSummary {
        bytes: state
            .files_with(&name.directory())
            .map(|(_, file)| file.size)
            .sum(),
        declared: declared::stored_digest(state, &name),
        name: name.to_string(),
    });
    let scripts = state.files_with(DEVICES).filter_map(|(path, _)| {
        let device = Device::from_file_name(path.as_str().strip_prefix(DEVICES)?)?;
        Some((device.to_string(), path.to_string()))
    });
    BootProfiles {
        profiles: profiles.collect(),
        scripts: scripts.collect(),
    }
}

/// Status 404 for a `device` or a `profile`.
fn missing(kind: &str, name: &str) -> ErrorResponse {
    let error = format!("there is no {kind} `{name}`: see `quorate-agent {kind}s ls`");
    ErrorResponse::new(StatusCode::NOT_FOUND, error)
}

fn of_resource(kind: &str, name: &str) -> ErrorResponse {
    conflict(format!(
        "`{name}` belongs to a {kind}: change or delete that resource. If it is absent, as after a restore, apply it first"
    ))
}

fn boot_error(error: BootError) -> ErrorResponse {
    match error {
        BootError::Propose(error) => propose_error(error),
        BootError::Refused(Refusal::Full) => full(error),
        BootError::Refused(_) => conflict(error),
        BootError::NotRelayed(why) => unavailable(why),
    }
}
