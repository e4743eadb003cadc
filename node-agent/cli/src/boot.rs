//! The part of `quorate-agent boot` that stores a boot profile in a group, and assigns it to devices.

mod input;
mod loaders;

use std::io::Write;
use std::path::PathBuf;

use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use sha2::{Digest as _, Sha256};
use tftp::boot::script::{self, Cmdline};
use tftp::boot::{Assignment, Device, ProfileName};

use crate::files;
use crate::output;
use crate::profiles::{self, BootFiles};
use input::Input;
use loaders::Loaders;

/// What to boot, and on which devices.
#[derive(Debug, clap::Args)]
pub struct ProfileArgs {
    /// The kernel: a file, or an http:// or https:// URL, which is downloaded once.
    #[arg(required_unless_present = "script")]
    kernel: Option<String>,
    /// The initrds, as files or URLs.
    #[arg(value_name = "INITRD")]
    initrds: Vec<String>,
    /// The kernel's command line. iPXE expands its settings in it, such as `${net0/mac}`.
    #[arg(long, value_name = "ARGUMENTS", allow_hyphen_values = true)]
    cmdline: Option<Cmdline>,
    /// Run this iPXE script, a file or URL, instead of a kernel.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["kernel", "cmdline"])]
    script: Option<String>,
    /// A machine to boot: a MAC address, a UUID, `serial:TEXT`, or `default` for all others. May be repeated.
    #[arg(long = "device", value_name = "DEVICE", required_unless_present = "profile")]
    devices: Vec<Device>,
    /// Return each machine to its local disk once it has loaded the profile, as an installation needs.
    #[arg(long, requires = "devices")]
    once: bool,
    /// The profile's name. It replaces a profile of that name, for all its devices. Default: derived from the content.
    #[arg(long, value_name = "NAME")]
    profile: Option<ProfileName>,
    /// A directory with iPXE's builds, which replace those in the group. Default: the system's package `ipxe`, for the
    /// builds that the group lacks.
    #[arg(long, value_name = "DIR")]
    loaders: Option<PathBuf>,
}

/// A profile whose files have been read or downloaded.
#[derive(Debug)]
pub struct Profile {
    name: ProfileName,
    inputs: Vec<Input>,
    script: String,
    loaders: Loaders,
    devices: Vec<Device>,
    once: bool,
}

impl ProfileArgs {
    /// Whether any device is named.
    #[must_use]
    pub const fn has_devices(&self) -> bool {
        !self.devices.is_empty()
    }

    /// Whether ProxyDHCP must answer all devices for the named ones to boot.
    #[must_use]
    pub fn needs_answer_all(&self) -> bool {
        self.devices.iter().any(profiles::needs_answer_all)
    }

    /// Reads or downloads all files. Changes nothing in a group.
    ///
    /// # Errors
    /// When a file cannot be read or is empty, or the script is no iPXE script.
    pub async fn prepare(self) -> anyhow::Result<Profile> {
        profiles::check_once(&self.devices, self.once)?;
        let loaders = Loaders::find(self.loaders.as_deref())?;
        let first = match (&self.script, &self.kernel) {
            (Some(script), _) => Input::open(script).await?.into_script()?,
            (None, kernel) => Input::open(kernel.as_deref().context("name a kernel, or --script")?).await?,
        };
        let mut inputs = vec![first];
        for initrd in &self.initrds {
            inputs.push(Input::open(initrd).await?);
        }
        let names: Vec<_> = inputs.iter().map(Input::stored_name).collect();
        let script = match self.script {
            Some(_) => script::script_profile(&names[0]),
            None => script::kernel_profile(&names[0], &names[1..], &self.cmdline.unwrap_or_default()),
        };
        // The script names each file by its hash. So a command without --profile never changes what other machines boot.
        let derived = || format!("boot-{}", hex::encode(&Sha256::digest(&script)[..4])).parse();
        Ok(Profile {
            name: self.profile.map_or_else(derived, Ok)?,
            inputs,
            script,
            loaders,
            devices: self.devices,
            once: self.once,
        })
    }
}

impl Profile {
    /// Stores the profile and iPXE in the group, and assigns the devices. A machine that boots meanwhile gets either
    /// the former profile or the new one.
    ///
    /// # Errors
    /// When neither this machine nor the group has iPXE, or the group refuses a file.
    pub async fn store(self, leader: Leader) -> anyhow::Result<()> {
        let stored = BootFiles::read(leader).await?;
        self.loaders.store(&stored).await?;
        let (directory, script) = (self.name.directory(), self.name.script_path());
        let mut kept = vec![script.clone()];
        for input in &self.inputs {
            let name = format!("{directory}{}", input.stored_name());
            if !stored.has(&name) {
                let file = files::put(&stored.leader, input.path(), &name, None).await?;
                if file.sha256 != input.sha256() {
                    files::remove(&stored.leader, &name, None).await?;
                }
                ensure!(
                    file.sha256 == input.sha256(),
                    "{} changed while it was stored",
                    input.path().display()
                );
            }
            kept.push(name);
        }
        stored.update(&script, self.script.as_bytes()).await?;
        for (_, former) in stored
            .below(&directory)
            .filter(|(_, file)| !kept.contains(&file.path))
        {
            files::remove(&stored.leader, &former.path, None).await?;
        }
        writeln!(output::stdout(), "stored the profile {}", self.name)?;
        let assignment = match self.once {
            true => Assignment::Once(self.name),
            false => Assignment::Always(self.name),
        };
        stored.assign(&assignment, &self.devices).await
    }
}
