//! The part of `quorate-agent boot` that stores a boot profile in a group, and assigns it to devices.

mod attached;
mod input;
mod loaders;
mod program;
mod shim;
mod stored;

use std::net::Ipv4Addr;
use std::path::PathBuf;

use admin_client::leader::Leader;
use anyhow::{bail, ensure};
use cli::change::Changes;
use operator_api::admin::Difference;
use operator_api::admin::boot::{AttachedFile, BootProfile, Marked};
use sha2::{Digest as _, Sha256};
use tftp_server::boot::ProfileName;
use tftp_server::boot::inventory::{DeviceName, PROFILE_SCRIPT};
use tftp_server::boot::script::{self, Cmdline, InvalidCmdline};

use crate::commands::order::Order;
use crate::commands::profiles;
use attached::{Attached, requested_name};
use input::Input;
use loaders::Loaders;
use shim::SecureBoot;
pub(crate) use stored::BootFiles;

/// What to boot, and on which devices.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ProfileArgs {
    /// The kernel: a file, or an http:// or https:// URL, which is downloaded once.
    #[arg(required_unless_present_any = ["script", "loader"])]
    pub(crate) kernel: Option<String>,
    /// The initrds, as files or URLs.
    #[arg(value_name = "INITRD")]
    pub(crate) initrds: Vec<String>,
    /// The kernel's command line. It may be a template, such as `ks={{ profile_url }}/ks.cfg`. iPXE expands its
    /// settings in it, such as `${net0/mac}`.
    #[arg(long, value_name = "ARGUMENTS", allow_hyphen_values = true, value_parser = cmdline)]
    pub(crate) cmdline: Option<String>,
    /// Run this iPXE script, a file or URL, instead of a kernel.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["kernel", "cmdline"])]
    pub(crate) script: Option<String>,
    /// Attach a file, a URL, or all files in a directory. NAME.j2 is a template, which each device gets as NAME. May be
    /// repeated.
    #[arg(long, value_name = "PATH")]
    pub(crate) attach: Vec<String>,
    /// What the firmware loads first: `ipxe`, `shim` for Secure Boot, or the file of another loader. Default: ipxe.
    #[arg(long, value_name = "LOADER")]
    pub(crate) loader: Option<String>,
    /// A machine to boot: a MAC address, a UUID, `serial:TEXT`, a device's name, or `default` for all others. May be
    /// repeated.
    #[arg(long = "device", value_name = "DEVICE", required_unless_present = "profile")]
    pub(crate) devices: Vec<DeviceName>,
    #[command(flatten)]
    pub(crate) order: Order,
    /// Mark the profile as one that installs a system, so that no resource assigns it for every boot by mistake.
    #[arg(long)]
    pub(crate) installs: bool,
    /// The profile's name. It replaces a profile of that name, for all its devices. Default: derived from the content.
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Option<ProfileName>,
    /// A directory with iPXE's builds, which replace those in the group. Default: the system's package `ipxe`, for the
    /// builds that the group lacks. With `--loader shim`: a directory with the signed shim and GRUB.
    #[arg(long, value_name = "DIR")]
    pub(crate) loaders: Option<PathBuf>,
}

/// A profile whose files have been read or downloaded.
#[derive(Debug)]
pub(crate) struct Profile {
    name: ProfileName,
    inputs: Vec<Input>,
    record: Marked<BootProfile>,
    /// iPXE's builds, unless the profile has a loader of its own. A BIOS gets iPXE instead of shim.
    loaders: Option<Loaders>,
    secure_boot: Option<SecureBoot>,
    devices: Vec<DeviceName>,
    order: Order,
}

/// This machine's IPv4 addresses that other machines may reach.
#[must_use]
pub(crate) fn own_addresses() -> Vec<Ipv4Addr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let addresses = interfaces.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip()));
    addresses.filter(|address| !address.is_loopback()).collect()
}

/// Checks a command line, unless it is a template.
pub(crate) fn cmdline(text: &str) -> Result<String, InvalidCmdline> {
    match script::is_template(text) {
        true => Ok(text.to_owned()),
        false => text.parse::<Cmdline>().map(|cmdline| cmdline.to_string()),
    }
}

impl ProfileArgs {
    /// Reads or downloads all files. Changes nothing in a group.
    ///
    /// # Errors
    /// When a file cannot be read, is empty, or is not what it is given as.
    pub(crate) async fn prepare(self) -> anyhow::Result<Profile> {
        self.order.check(&self.devices)?;
        let (mut attached, mut record) = (Attached::default(), BootProfile::default());
        for given in &self.attach {
            attached.add(given).await?;
        }
        let mut loaders = None;
        match self.loader.as_deref() {
            None | Some("ipxe") => loaders = Some(Loaders::find(self.loaders.as_deref())?),
            Some("shim") => (record.loader, loaders) = (Some("shim".to_owned()), Some(Loaders::find(None)?)),
            Some(file) => {
                ensure!(
                    !self.order.once,
                    "--once needs the loader `ipxe` or `shim`, which can confirm a boot"
                );
                let loader = Input::open(file).await?;
                let name = record.loader.insert(loader.name.clone());
                attached.insert(name, loader)?;
            }
        }
        let mut inputs = self.open_started(&mut record, &mut attached).await?;
        let mut secure_boot = None;
        if self.loader.as_deref() == Some("shim") {
            let started = (inputs.first(), record.cmdline.as_str());
            secure_boot = Some(SecureBoot::prepare(started, self.loaders.as_deref(), &mut attached).await?);
        }
        for (name, input) in attached.0 {
            let file = AttachedFile {
                stored: input.stored_name(),
                template: attached::is_template(&input),
            };
            record.files.insert(name, file);
            inputs.push(input);
        }
        // The record names each file by its hash. So a command without --profile never changes what other machines boot.
        record.unnamed = self.profile.is_none();
        let digest = Sha256::digest(serde_json::to_vec(&record)?);
        Ok(Profile {
            name: self
                .profile
                .map_or_else(|| format!("boot-{}", hex::encode(&digest[..4])).parse(), Ok)?,
            inputs,
            record: Marked::new(record, self.installs),
            loaders,
            secure_boot,
            devices: self.devices,
            order: self.order,
        })
    }

    /// Opens the kernel and the initrds, or attaches the script, and names them in `record`.
    async fn open_started(
        &self,
        record: &mut BootProfile,
        attached: &mut Attached,
    ) -> anyhow::Result<Vec<Input>> {
        if let Some(script) = &self.script {
            let script = Input::open(script).await?.into_script()?;
            let (own, stored) = (requested_name(&script.name), script.stored_name());
            // Other scripts may chain it by its own name. The server generates the profile's `boot.ipxe`.
            attached.0.remove(own);
            let is_usable = own != PROFILE_SCRIPT && stored.ends_with(&format!("-{}", script.name));
            let name = if is_usable { own } else { requested_name(&stored) }.to_owned();
            attached.insert(&name, script)?;
            record.script = Some(name);
            return Ok(Vec::new());
        }
        let mut inputs = Vec::new();
        for given in self.kernel.iter().chain(&self.initrds) {
            inputs.push(Input::open(given).await?);
        }
        let Some((kernel, initrds)) = inputs.split_first() else {
            ensure!(
                !matches!(self.loader.as_deref(), None | Some("ipxe" | "shim")),
                "name a kernel, or --script"
            );
            return Ok(inputs);
        };
        let contents = Vec::from_iter(initrds.iter().map(Input::content));
        let faults = [kernel.content().kernel_fault(&contents)].into_iter();
        let faults = faults.chain(contents.iter().map(|initrd| initrd.initrd_fault()));
        if let Some((input, Some(fault))) = inputs.iter().zip(faults).find(|(_, fault)| fault.is_some()) {
            bail!("{} {fault}", base::printable(&input.name));
        }
        record.kernel = Some(kernel.stored_name());
        record.initrds = initrds.iter().map(Input::stored_name).collect();
        record.cmdline = self.cmdline.clone().unwrap_or_default();
        Ok(inputs)
    }
}

impl Profile {
    /// Stores the profile and its loader in the group, and assigns the devices. A machine that boots meanwhile gets
    /// either the former profile or the new one.
    ///
    /// # Errors
    /// When neither this machine nor the group has iPXE, or the group refuses a file or the profile.
    pub(crate) async fn store(mut self, leader: Leader, changes: &Changes) -> anyhow::Result<()> {
        // A mistyped name must show before any upload.
        crate::commands::devices::check_known(&leader, &self.devices).await?;
        // The assignment marks the profile too, but only after it has replaced the one that devices boot, and it may fail.
        self.record.installs |= self.order.once;
        let stored = BootFiles::read(leader, changes).await?;
        if let Some(loaders) = &self.loaders {
            if self.secure_boot.is_none() {
                loaders.require(&stored)?;
            }
            loaders.store(&stored).await?;
        }
        for input in &self.inputs {
            stored.upload(&self.name.directory(), input).await?;
        }
        let name = &self.name.to_string();
        let existed = stored.put_profile(name, &self.record).await?;
        if let Some(secure_boot) = &self.secure_boot {
            secure_boot.store(&stored).await?;
        }
        if changes.check && !existed {
            // The group can try no assignment of a profile that it lacks.
            let boots =
                |device| Difference::new(&format!("device {device}"), "boots", None, Some(name.clone()));
            changes.note(self.devices.iter().map(boots));
            return Ok(());
        }
        profiles::assign(&stored.leader, (name, self.order), &self.devices, changes).await
    }
}
