//! `quorate-agent profiles`: lists, shows, assigns and removes the boot profiles of a TFTP group. [`crate::commands::boot`] stores
//! them.

mod import;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::{bail, ensure};
use cli::change::Changes;
use cli::target::Target;
use cli::{listing, output, table};
use operator_api::admin::Difference;
use operator_api::admin::boot::{BootAssignment, BootDevice, BootProfile, DeviceAction, Marked, Selection};
use operator_api::admin::devices::DevicesQuery;
use operator_api::config::ServiceKind;
use serde_json::{Value, json};
use tftp_server::boot::inventory::{DeviceName, Refusal};
use tftp_server::boot::{self, Device, ProfileName};

use crate::commands::order::Order;
use crate::commands::{devices, files};

/// The arguments of `quorate-agent profiles`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
    /// Show a profile's loader, kernel, command line and attached files.
    Show {
        /// The profile's name.
        profile: ProfileName,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Choose what devices boot.
    Assign {
        /// A profile's name; `local` for the local disk; `raspberry-pi` for the files that a Pi requests by itself.
        profile: String,
        /// A MAC address, a UUID, `serial:TEXT`, a device's name, or `default` for all devices without an assignment.
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<DeviceName>,
        #[command(flatten)]
        order: Order,
        #[command(flatten)]
        changes: Changes,
    },
    /// Remove the assignments of devices. The default profile then applies to them.
    Unassign {
        /// A MAC address, a UUID, `serial:TEXT`, a device's name, or `default`.
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<DeviceName>,
        #[command(flatten)]
        changes: Changes,
    },
    /// Store a profile for each row of a CSV file with the columns name, kernel, initrd, cmdline, script, attach, loader
    /// and installs.
    Import {
        /// The CSV file. Paths in it are relative to its directory.
        sheet: PathBuf,
        #[command(flatten)]
        changes: Changes,
    },
    /// Remove a profile that is assigned to no device.
    Rm {
        /// The profile's name.
        profile: ProfileName,
        #[command(flatten)]
        changes: Changes,
    },
}

/// Runs the command against the leader.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let mut leader = args.target.leader(ServiceKind::Tftp)?;
    if let Command::Ls { .. } | Command::Show { .. } = args.command {
        leader = listing::source(&leader, ServiceKind::Tftp).await?;
    }
    let text = match args.command {
        Command::Ls { json } => list(&leader, json).await?,
        Command::Show { profile, json } => {
            let name = &profile.to_string();
            let shown = leader
                .ask(|client, _| async move { client.boot_profile(name).await })
                .await?;
            if json {
                listing::json(&shown, leader.is_stale())?
            } else {
                render(name, &shown)
            }
        }
        Command::Assign {
            profile,
            devices,
            order,
            changes,
        } => {
            assign(&leader, (&profile, order), &devices, &changes).await?;
            return order.finish(&leader, &devices, &changes).await;
        }
        Command::Unassign { devices, changes } => {
            let edits = devices::edits(&devices, DeviceAction::Unassign);
            let edited = devices::apply(&leader, &edits, &changes).await?;
            devices::note_unchanged(&edited, "has no assignment")?;
            return changes.finish();
        }
        Command::Import { sheet, changes } => {
            cli::progress::shown(import::run(&leader, &sheet, &changes)).await?;
            return changes.finish();
        }
        Command::Rm { profile, changes } => return remove(&leader, &profile.to_string(), &changes).await,
    };
    output::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

async fn remove(leader: &Leader, name: &str, changes: &Changes) -> anyhow::Result<ExitCode> {
    let directory = format!("{}{name}/", boot::PROFILES);
    // A profile that was refused has left files, but no record.
    if files::with_prefix(leader, &directory).await?.is_empty() {
        let stored = leader
            .ask(|client, _| async move { client.boot_profiles().await })
            .await?;
        if stored.profiles.iter().all(|profile| profile.name != name) {
            writeln!(output::stderr(), "note: there is no profile `{name}`")?;
            return changes.finish();
        }
    }
    if changes.check {
        for device in devices::list(leader, Selection::All).await? {
            if next_boot(&device).is_some_and(|next| next.profile == name) {
                bail!(Refusal::InUse(device.name.parse()?, name.parse()?));
            }
        }
    }
    let removal = Difference::new(&format!("profile {name}"), "name", Some(name.to_owned()), None);
    if changes.are_due([removal]) {
        leader
            .ask(|client, _| async move { client.remove_boot_profile(name).await })
            .await?;
    }
    changes.finish()
}

/// Assigns devices, and warns of those that ProxyDHCP will not answer.
pub(crate) async fn assign(
    leader: &Leader,
    (profile, order): (&str, Order),
    devices: &[DeviceName],
    changes: &Changes,
) -> anyhow::Result<()> {
    order.check(devices)?;
    if !order.once && !devices.is_empty() {
        confirm_every_boot(leader, profile, !changes.check && output::is_interactive()).await?;
    }
    let edits = Vec::from_iter(devices.iter().map(|device| order.edit(profile, device)));
    let edited = devices::apply(leader, &edits, changes).await?;
    for repeated in edited.iter().filter(|edited| edited.assigned.is_none()) {
        let (name, last) = (base::printable(&repeated.name), repeated.installation);
        writeln!(
            output::stderr(),
            "note: installation {last} of {name} was ordered before, so this orders none: to install it again, add --again or a \
             higher --installation"
        )?;
    }
    // A mistyped address would otherwise look like a cancellation.
    for new in edited
        .iter()
        .filter(|edited| profile == "local" && !edited.existed)
    {
        let name = base::printable(&new.name);
        writeln!(
            output::stderr(),
            "note: the group did not know {name}, so this cancels nothing"
        )?;
    }
    if devices.is_empty() || profile == "local" {
        return Ok(());
    }
    warn_of_proxy_dhcp(leader, devices.iter().any(needs_answer_all)).await
}

/// Asks before a profile that installs is assigned permanently, which is what a forgotten `--once` does. If it
/// cannot ask, it warns.
async fn confirm_every_boot(leader: &Leader, name: &str, can_ask: bool) -> anyhow::Result<()> {
    // `local` and stored scripts have no record, and the assignment reports any other error.
    let shown = leader
        .ask(|client, _| async move { client.boot_profile(name).await })
        .await;
    if shown.is_ok_and(|profile| profile.installs) {
        let question = format!("The profile `{name}` installs a system. Install at every boot?");
        let warning = format!("the profile `{name}` installs a system at every boot, unless you add --once");
        match can_ask {
            true => ensure!(output::agrees(&question)?, "nothing was assigned: add --once"),
            false => writeln!(output::stderr(), "warning: {warning}")?,
        }
    }
    Ok(())
}

/// Warns if ProxyDHCP will not answer the devices that were just assigned.
async fn warn_of_proxy_dhcp(leader: &Leader, needs_answer_all: bool) -> anyhow::Result<()> {
    let query = DevicesQuery {
        limit: Some(0),
        ..DevicesQuery::default()
    };
    let warning = match devices::fetch(leader, &query).await.map(|group| group.proxy_dhcp) {
        Ok(Some(dhcp)) if dhcp.answer_all || !needs_answer_all => return Ok(()),
        Ok(Some(_)) => format!("{WHY_ANSWER_ALL}: set `proxyDhcp.answerAll`"),
        Ok(None) => format!(
            "ProxyDHCP is off: set the option `proxyDhcp`, or let your DHCP server send iPXE to {}",
            boot::START
        ),
        Err(error) => format!("cannot check that ProxyDHCP is on: {error:#}"),
    };
    Ok(writeln!(output::stderr(), "warning: {warning}")?)
}

async fn list(leader: &Leader, is_json: bool) -> anyhow::Result<String> {
    let stored = leader
        .ask(|client, _| async move { client.boot_profiles().await })
        .await?;
    let mut records = devices::list(leader, Selection::All).await?;
    records.retain(|device| device.assignment.is_some());
    if is_json {
        let script = |device| json!({"device": device, "profile": null, "once": false});
        let scripts = stored.scripts.keys().map(script);
        let devices = Vec::from_iter(records.iter().flat_map(device_json).chain(scripts));
        let listed = json!({"profiles": stored.profiles, "devices": devices});
        return Ok(listing::json(&listed, leader.is_stale())?);
    }
    devices::warn_of_waiting(&records)?;
    let profiles = stored.profiles.into_iter();
    let profiles = Vec::from_iter(profiles.map(|own| [own.name, own.bytes.to_string()]));
    let mut devices = Vec::from_iter(records.iter().map(|own| [own.name.clone(), own.boots()]));
    let scripts = stored.scripts.into_iter();
    devices.extend(scripts.map(|(device, path)| [device, format!("the script {path}")]));
    Ok(table::render(["PROFILE", "BYTES"], &profiles) + "\n" + &table::render(["DEVICE", "BOOTS"], &devices))
}

/// The assignment that the device's next boot follows.
fn next_boot(device: &BootDevice) -> Option<&BootAssignment> {
    let assignment = device.assignment.as_ref();
    assignment.filter(|own| own.started_unix_ms.is_none() && own.waiting.is_none())
}

/// One object for each identifier. `profile` is what the next boot gets, as `profiles assign` takes it.
fn device_json(device: &BootDevice) -> impl Iterator<Item = Value> {
    let (profile, once) = next_boot(device).map_or(("local", false), |own| (own.profile.as_str(), own.once));
    let identifiers = device.identifiers.iter();
    identifiers.map(move |identifier| json!({"device": identifier, "profile": profile, "once": once}))
}

fn render(name: &str, marked: &Marked<BootProfile>) -> String {
    let profile = &marked.profile;
    let row = |field: &str, value: &str| [field.to_owned(), value.to_owned()];
    let mut rows = vec![row("loader", profile.loader.as_deref().unwrap_or("ipxe"))];
    rows.extend(marked.installs.then(|| row("installs", "yes")));
    rows.extend(profile.script.iter().map(|script| row("script", script)));
    rows.extend(profile.kernel.iter().map(|kernel| row("kernel", kernel)));
    rows.extend(profile.initrds.iter().map(|initrd| row("initrd", initrd)));
    rows.extend((!profile.cmdline.is_empty()).then(|| row("cmdline", &profile.cmdline)));
    let files = profile.files.iter();
    rows.extend(files.map(|(name, file)| row(if file.template { "template" } else { "file" }, name)));
    table::render(["profile", name], &rows)
}

/// Why some assignments take effect only if ProxyDHCP answers all devices.
pub(crate) const WHY_ANSWER_ALL: &str = "ProxyDHCP recognises devices only by MAC address or UUID, so a serial number or \
                                  `default` takes effect only if it answers all devices";

/// Whether ProxyDHCP cannot tell from a request that it comes from this device.
pub(crate) const fn needs_answer_all(device: &DeviceName) -> bool {
    matches!(
        device,
        DeviceName::Identifier(Device::Serial(_) | Device::Default)
    )
}
