//! `quorate-agent profiles`: lists, assigns and removes the boot profiles of a TFTP group. [`crate::boot`] stores them.

use std::collections::BTreeMap;
use std::io::Write;

use admin_client::leader::Leader;
use anyhow::{Context, anyhow, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use operator_api::admin::FileInfo;
use operator_api::admin::devices::DevicesQuery;
use operator_api::config::ServiceKind;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tftp::boot::{self, Assignment, Device, ProfileName, script};

use crate::listing;
use crate::output;
use crate::target::Target;
use crate::{devices, files, table};

/// Maximum number of assignments that are read concurrently.
const READS_MAX: usize = 16;
/// An assignment with more bytes is an administrator's own script, and is not read.
const ASSIGNMENT_BYTES_MAX: u64 = 1024;

/// The arguments of `quorate-agent profiles`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the profiles, and what each device boots.
    Ls {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Choose what devices boot.
    Assign {
        /// A profile's name; `local` for the local disk; `raspberry-pi` for the files that a Pi requests by itself.
        profile: String,
        /// A MAC address, a UUID, `serial:TEXT`, or `default` for all devices without an assignment.
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<Device>,
        /// Return each device to its local disk once it has loaded the profile.
        #[arg(long)]
        once: bool,
    },
    /// Remove the assignments of devices. The default profile then applies to them.
    Unassign {
        /// A MAC address, a UUID, `serial:TEXT`, or `default`.
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<Device>,
    },
    /// Remove a profile that is assigned to no device.
    Rm {
        /// The profile's name.
        profile: ProfileName,
    },
}

/// Runs the command against the leader.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let mut leader = args.target.leader(ServiceKind::Tftp)?;
    if let Command::Ls { .. } = args.command {
        leader = listing::source(&leader, ServiceKind::Tftp).await?;
    }
    let stored = BootFiles::read(leader).await?;
    match args.command {
        Command::Ls { json } => Ok(output::stdout().write_all(stored.listing(json).await?.as_bytes())?),
        Command::Assign {
            profile,
            devices,
            once,
        } => {
            check_once(&devices, once)?;
            let assignment = match (profile.as_str(), once) {
                ("local", false) => Assignment::Local,
                ("raspberry-pi", false) => Assignment::RaspberryPi,
                ("local" | "raspberry-pi", true) => bail!("--once needs a stored profile, not `{profile}`"),
                (_, false) => Assignment::Always(profile.parse()?),
                (_, true) => Assignment::Once(profile.parse()?),
            };
            assignment
                .profile()
                .map_or(Ok(()), |profile| stored.require(profile))?;
            stored.assign(&assignment, &devices).await
        }
        Command::Unassign { devices } => {
            if let Some(device) = devices.iter().find(|device| !stored.has(device.path().as_str())) {
                bail!("{device} has no assignment, so nothing was changed: see `quorate-agent profiles ls`");
            }
            for device in devices {
                files::remove(&stored.leader, device.path().as_str(), None).await?;
            }
            Ok(())
        }
        Command::Rm { profile } => stored.remove(&profile).await,
    }
}

/// Refuses a one-time default, which the first machine would use up.
pub(crate) fn check_once(devices: &[Device], once: bool) -> anyhow::Result<()> {
    ensure!(
        !(once && devices.contains(&Device::Default)),
        "--once cannot apply to `default`: name each machine"
    );
    Ok(())
}

/// A group's boot files, as they were when the command started.
pub(crate) struct BootFiles {
    pub(crate) leader: Leader,
    files: BTreeMap<String, FileInfo>,
}

impl BootFiles {
    pub(crate) async fn read(leader: Leader) -> anyhow::Result<Self> {
        let (files, is_filtered) = leader
            .ask(|client, _| async move { client.files().await })
            .await?;
        ensure!(
            !is_filtered,
            "boot profiles need the group's token: pass it with --token-file"
        );
        let files = files.into_iter().filter(|file| file.path.starts_with(boot::ROOT));
        let files = files.map(|file| (file.path.clone(), file)).collect();
        Ok(Self { leader, files })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// The files with this prefix, each with the rest of its name.
    pub(crate) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a FileInfo)> {
        let files = self.files.values();
        files.filter_map(move |file| Some((file.path.strip_prefix(prefix)?, file)))
    }

    /// Stores a small file.
    pub(crate) async fn put(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        let stored = self.leader.ask(|client, _| async move {
            let body = stream::iter([Ok(content.to_vec().into())]);
            client.put_file(name, None, content.len() as u64, body).await
        });
        stored.await.map(drop).with_context(|| format!("storing {name}"))
    }

    /// Stores a small file, unless the group had it already.
    pub(crate) async fn update(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        match self.files.get(name) {
            Some(file) if file.sha256 == hex::encode(Sha256::digest(content)) => Ok(()),
            _ => self.put(name, content).await,
        }
    }

    /// Assigns devices, and warns of those that ProxyDHCP will not answer.
    pub(crate) async fn assign(&self, assignment: &Assignment, devices: &[Device]) -> anyhow::Result<()> {
        self.update(boot::START, script::START.as_bytes()).await?;
        self.update(boot::LOCAL, Assignment::Local.script(&Device::Default).as_bytes())
            .await?;
        for device in devices {
            self.put(device.path().as_str(), assignment.script(device).as_bytes())
                .await?;
            writeln!(
                output::stdout(),
                "{} boots {assignment}",
                base::printable(&device.to_string())
            )?;
        }
        let query = DevicesQuery {
            limit: Some(0),
            ..DevicesQuery::default()
        };
        let warning = match devices::fetch(&self.leader, &query)
            .await
            .map(|group| group.proxy_dhcp)
        {
            _ if devices.is_empty() || *assignment == Assignment::Local => return Ok(()),
            Ok(Some(dhcp)) if dhcp.answer_all || !devices.iter().any(needs_answer_all) => return Ok(()),
            Ok(Some(_)) => format!("{WHY_ANSWER_ALL}: set `proxyDhcp.answerAll`"),
            Ok(None) => format!(
                "ProxyDHCP is off: set the option `proxyDhcp`, or let your DHCP server send iPXE to {}",
                boot::START
            ),
            Err(error) => format!("cannot check that ProxyDHCP is on: {error:#}"),
        };
        Ok(writeln!(output::stderr(), "warning: {warning}")?)
    }

    fn require(&self, profile: &ProfileName) -> anyhow::Result<()> {
        ensure!(
            self.has(&profile.script_path()),
            "there is no profile `{profile}`: `quorate-agent boot --profile {profile}` stores one"
        );
        Ok(())
    }

    /// Each device's assignment; `None` for an administrator's own script.
    async fn assignments(&self) -> anyhow::Result<Vec<(Device, Option<Assignment>)>> {
        let files = self.below(boot::DEVICES);
        let files = files.filter_map(|(name, file)| Some((Device::from_file_name(name)?, file)));
        let reads = stream::iter(files).map(|(device, file)| async move {
            let mut script = Vec::new();
            if file.size <= ASSIGNMENT_BYTES_MAX {
                let response = self.leader.ask(|client, _| async move {
                    // A read by name waits for a leader.
                    match self.leader.is_stale() {
                        true => client.content(&file.sha256).await,
                        false => client.get_file(&file.path).await,
                    }
                });
                let mut chunks = response.await?.chunks();
                while let Some(chunk) = chunks.next().await {
                    script.extend(chunk.map_err(|error| anyhow!("reading {}: {error}", file.path))?);
                }
            }
            let assignment = Assignment::parse(&script, &device);
            Ok((device, assignment))
        });
        reads.buffered(READS_MAX).try_collect().await
    }

    async fn listing(&self, is_json: bool) -> anyhow::Result<String> {
        let names = self
            .below(boot::PROFILES)
            .filter_map(|(name, _)| name.strip_suffix("/boot.ipxe"));
        let profiles = names.map(|name| {
            let directory = format!("{}{name}/", boot::PROFILES);
            let bytes: u64 = self.below(&directory).map(|(_, file)| file.size).sum();
            (name, bytes)
        });
        let assignments = self.assignments().await?.into_iter();
        if is_json {
            let profiles =
                Vec::from_iter(profiles.map(|(name, bytes)| json!({"name": name, "bytes": bytes})));
            let devices = Vec::from_iter(
                assignments.map(|(device, assignment)| device_json(&device, assignment.as_ref())),
            );
            return Ok(listing::json(
                &json!({"profiles": profiles, "devices": devices}),
                self.leader.is_stale(),
            )?);
        }
        let profiles = profiles.map(|(name, bytes)| [name.to_owned(), bytes.to_string()]);
        let devices = assignments.map(|(device, assignment)| {
            let boots = assignment.map_or_else(
                || format!("the script {}", device.path()),
                |boots| boots.to_string(),
            );
            [device.to_string(), boots]
        });
        Ok(format!(
            "{}\n{}",
            table::render(["PROFILE", "BYTES"], &Vec::from_iter(profiles)),
            table::render(["DEVICE", "BOOTS"], &Vec::from_iter(devices))
        ))
    }

    async fn remove(&self, profile: &ProfileName) -> anyhow::Result<()> {
        let directory = profile.directory();
        ensure!(
            self.below(&directory).next().is_some(),
            "there is no profile `{profile}`"
        );
        for (device, assignment) in self.assignments().await? {
            ensure!(
                assignment.as_ref().and_then(Assignment::profile) != Some(profile),
                "{device} boots the profile `{profile}`: assign it another one first"
            );
        }
        for (_, file) in self.below(&directory) {
            files::remove(&self.leader, &file.path, None).await?;
        }
        Ok(())
    }
}

/// `profile` is as `profiles assign` takes it, and null for an administrator's own script.
fn device_json(device: &Device, assignment: Option<&Assignment>) -> Value {
    let profile = assignment.map(|assignment| match assignment {
        Assignment::Always(profile) | Assignment::Once(profile) => profile.to_string(),
        Assignment::Local => "local".to_owned(),
        Assignment::RaspberryPi => "raspberry-pi".to_owned(),
    });
    let once = matches!(assignment, Some(Assignment::Once(_)));
    json!({"device": device.to_string(), "profile": profile, "once": once})
}

/// Why some assignments take effect only if ProxyDHCP answers all devices.
pub const WHY_ANSWER_ALL: &str = "ProxyDHCP recognises devices only by MAC address or UUID, so a serial number or \
                                  `default` takes effect only if it answers all devices";

/// Whether ProxyDHCP cannot tell from a request that it comes from this device.
pub(crate) const fn needs_answer_all(device: &Device) -> bool {
    matches!(device, Device::Serial(_) | Device::Default)
}
