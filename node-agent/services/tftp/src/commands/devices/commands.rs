//! The subcommands of `quorate-agent devices`, which list, show and change the records of devices.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::bail;
use cli::change::Changes;
use cli::{listing, output, table};
use operator_api::admin::boot::{BootDevice, DeviceAction, DeviceEdit, Selection};
use operator_api::config::ServiceKind;
use tftp_server::boot::inventory::DeviceName;

use super::{apply, edits, import, list, note_unchanged, records, time, warn_of_waiting};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List the devices, with what each boots and how far its latest boot has come.
    Ls {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Show a device's identifiers, variables, assignment and stage.
    Show {
        /// A device's name, a MAC address, a UUID, `serial:TEXT`, or `default`.
        device: DeviceName,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Create or change a device. `profiles assign` chooses what it boots.
    Set(SetArgs),
    /// Create or change a device for each row of a CSV file. It changes no assignment.
    ///
    /// The columns are name, mac, uuid and serial. Any other column is a variable.
    Import {
        /// The CSV file.
        sheet: PathBuf,
        #[command(flatten)]
        changes: Changes,
    },
    /// Print all devices and their variables as CSV, which `import` reads.
    Export,
    /// Let one-time boots run that wait, as they do after a restore.
    Resume {
        /// The devices. Check first that they are not installed yet.
        #[arg(value_name = "DEVICE", required_unless_present = "all")]
        devices: Vec<DeviceName>,
        /// Resume all that wait.
        #[arg(long, conflicts_with = "devices")]
        all: bool,
        #[command(flatten)]
        changes: Changes,
    },
    /// Ignore a UUID or serial number that several boards have, so that it causes no conflict.
    Ignore {
        /// A UUID, or `serial:TEXT`.
        identifier: tftp_server::boot::Device,
        #[command(flatten)]
        changes: Changes,
    },
    /// Remove devices with their variables and assignments. The default profile then applies to them.
    Rm {
        /// The devices.
        #[arg(value_name = "DEVICE", required = true)]
        devices: Vec<DeviceName>,
        #[command(flatten)]
        changes: Changes,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct SetArgs {
    /// A device's name or any of its identifiers. The variables of `default` apply to all devices.
    device: DeviceName,
    /// The variables to set for templates.
    #[arg(value_name = "VARIABLE=VALUE", value_parser = variable)]
    variables: Vec<(String, String)>,
    /// Remove a variable. May be repeated.
    #[arg(long, value_name = "VARIABLE")]
    unset: Vec<String>,
    /// Its new name.
    #[arg(long)]
    name: Option<String>,
    /// A MAC address. Repeat it for all of the device's ports; they replace the former ones.
    #[arg(long = "mac", value_name = "MAC")]
    macs: Vec<String>,
    /// Its SMBIOS UUID. An empty value removes it.
    #[arg(long)]
    uuid: Option<String>,
    /// Its SMBIOS serial number. An empty value removes it.
    #[arg(long, value_name = "TEXT")]
    serial: Option<String>,
    #[command(flatten)]
    changes: Changes,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected VARIABLE=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl Command {
    pub(super) async fn run(self, mut leader: Leader) -> anyhow::Result<ExitCode> {
        if let Self::Ls { .. } | Self::Show { .. } = self {
            leader = listing::source(&leader, ServiceKind::Tftp).await?;
        }
        let text = match self {
            Self::Ls { json: true } => {
                listing::json(&list(&leader, Selection::All).await?, leader.is_stale())?
            }
            Self::Ls { json: false } => {
                let devices = list(&leader, Selection::All).await?;
                warn_of_waiting(&devices)?;
                stages(&devices)
            }
            Self::Show { device, json } => {
                let name = &device.to_string();
                let shown = leader
                    .ask(|client, _| async move { client.boot_device(name).await })
                    .await?;
                if json {
                    listing::json(&shown, leader.is_stale())?
                } else {
                    render(&shown)
                }
            }
            Self::Set(args) => return args.run(&leader).await,
            Self::Import { sheet, changes } => return import::run(&leader, &sheet, &changes).await,
            Self::Export => super::export::sheet(&list(&leader, Selection::All).await?)?,
            Self::Resume {
                devices,
                all,
                changes,
            } => return resume(&leader, devices, all, &changes).await,
            Self::Ignore { identifier, changes } => {
                return ignore(&leader, &identifier.to_string(), &changes).await;
            }
            Self::Rm { devices, changes } => return remove(&leader, devices, &changes).await,
        };
        output::stdout().write_all(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

async fn ignore(leader: &Leader, shared: &str, changes: &Changes) -> anyhow::Result<ExitCode> {
    let ignored = leader.ask(|client, _| async move { client.is_boot_identifier_ignored(shared).await });
    let is_new = !changes.are_wanted() || !ignored.await?;
    let difference = operator_api::admin::Difference::new(shared, "ignored", None, Some("yes".to_owned()));
    if changes.are_due(is_new.then_some(difference)) {
        leader
            .ask(|client, _| async move { client.ignore_boot_identifier(shared).await })
            .await?;
    }
    changes.finish()
}

async fn remove(leader: &Leader, devices: Vec<DeviceName>, changes: &Changes) -> anyhow::Result<ExitCode> {
    let mut known = Vec::new();
    for device in devices {
        let name = &device.to_string();
        // An identifier without a record may have a stored script.
        match matches!(device, DeviceName::Identifier(_)) || records::find(leader, name).await?.is_some() {
            true => known.push(device),
            false => writeln!(output::stderr(), "note: {name} is no device")?,
        }
    }
    let edited = apply(leader, &edits(&known, DeviceAction::Remove), changes).await?;
    note_unchanged(&edited, "is no device")?;
    changes.finish()
}

async fn resume(
    leader: &Leader,
    mut devices: Vec<DeviceName>,
    all: bool,
    changes: &Changes,
) -> anyhow::Result<ExitCode> {
    if all {
        let waiting = list(leader, Selection::Waiting).await?;
        let names = waiting.iter().map(|device| device.name.parse());
        devices = names.collect::<Result<_, _>>()?;
    }
    let edits = edits(&devices, DeviceAction::Resume);
    let tried = records::send(leader, &edits, true).await?;
    if let Some(unknown) = tried.iter().find(|edited| !edited.existed) {
        let name = base::printable(&unknown.name);
        bail!("there is no device {name}, so nothing was changed");
    }
    let edited = apply(leader, &edits, changes).await?;
    note_unchanged(&edited, "has no one-time boot that waits")?;
    changes.finish()
}

impl SetArgs {
    async fn run(self, leader: &Leader) -> anyhow::Result<ExitCode> {
        let unset = self.unset.into_iter().map(|name| (name, None));
        let set = self.variables.into_iter().map(|(name, text)| (name, Some(text)));
        let edit = DeviceEdit {
            device: self.device.to_string(),
            name: self.name,
            macs: (!self.macs.is_empty()).then_some(self.macs),
            uuid: self.uuid,
            serial: self.serial,
            variables: unset.chain(set).collect(),
            ..DeviceEdit::default()
        };
        apply(leader, &[edit.into()], &self.changes).await?;
        self.changes.finish()
    }
}

/// A table of what each device boots, and its stage.
pub(super) fn stages(devices: &[BootDevice]) -> String {
    let rows = devices.iter().map(|device| {
        let seen = device.seen_unix_ms().map_or_else(|| "-".to_owned(), time);
        [device.name.clone(), device.boots(), seen, progress(device)]
    });
    table::render(["DEVICE", "BOOTS", "SEEN (UTC)", "STAGE"], &Vec::from_iter(rows))
}

fn progress(device: &BootDevice) -> String {
    match device.progress() {
        ("", _) => "-".to_owned(),
        (stage, "") => stage.to_owned(),
        (stage, reason) => format!("{stage}: {reason}"),
    }
}

fn render(device: &BootDevice) -> String {
    let row = |field: &str, value: String| [field.to_owned(), value];
    let mut rows = vec![row("identifiers", device.identifiers.join(", "))];
    rows.extend((!device.learned.is_empty()).then(|| row("learned", device.learned.join(", "))));
    rows.push(row("boots", device.boots()));
    if let Some(assignment) = &device.assignment {
        rows.push(row("generation", assignment.generation.to_string()));
        let started = assignment.started_unix_ms;
        rows.extend(started.map(|started| row("started (UTC)", time(started))));
    }
    rows.extend((device.installation > 0).then(|| row("installation", device.installation.to_string())));
    if let Some(end) = device.end {
        let field = if end.done { "done (UTC)" } else { "failed (UTC)" };
        rows.push(row(field, time(end.unix_ms)));
    }
    rows.push(row("stage", progress(device)));
    rows.extend(device.problem.clone().map(|problem| row("problem", problem)));
    let variables = device.variables.iter().flatten();
    rows.extend(variables.map(|(name, value)| row("variable", format!("{name}={value}"))));
    table::render(["device", &base::printable(&device.name)], &rows)
}
