//! `quorate-agent devices`: shows which device requested which file from a TFTP group. Its subcommands manage the
//! records of the devices that boot from the group.

mod commands;
mod export;
mod import;
mod records;

use std::io::Write;
use std::process::ExitCode;

use admin_client::leader::Leader;
use base::printable;
use cli::target::Target;
use cli::{listing, output, table};
use operator_api::admin::boot::Selection;
use operator_api::admin::devices::{
    DEVICES_MAX, DeviceRequest, DeviceRequests, Devices, DevicesQuery, MissedName,
};
use operator_api::config::ServiceKind;
pub(crate) use records::{apply, check_known, edits, list, note_unchanged, warn_of_problem, warn_of_waiting};
use tftp_server::boot::Mac;
use tftp_server::boot::inventory::DeviceName;

/// The arguments of `quorate-agent devices`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Show only the device with this name, MAC address or IP address, or those that requested a name with this text.
    #[arg(value_name = "NAME|MAC|ADDRESS|TEXT")]
    matching: Option<String>,
    /// Show this many devices, the most recently active first; at most 200.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    command: Option<commands::Command>,
}

/// Runs the command against any member.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    if let Some(command) = args.command {
        return command.run(args.target.leader(ServiceKind::Tftp)?).await;
    }
    let query = DevicesQuery {
        matching: args.matching.unwrap_or_default(),
        limit: Some(args.limit),
    };
    let source = listing::source(&args.target.leader(ServiceKind::Tftp)?, ServiceKind::Tftp).await?;
    let mut devices = fetch(&source, &query).await?;
    if devices.devices.is_empty() {
        devices.devices = of_record(&source, &query).await?;
    }
    let text = match args.json {
        true => listing::json(&devices, source.is_stale())?,
        false => render(&devices, query.matching.is_empty()) + &stages(&source, &devices).await?,
    };
    output::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// The history of each port of the device that has the query's text as its name.
async fn of_record(source: &Leader, query: &DevicesQuery) -> anyhow::Result<Vec<DeviceRequests>> {
    let (name, mut found) = (&query.matching, Vec::new());
    if !matches!(name.parse(), Ok(DeviceName::Given(_))) {
        return Ok(found);
    }
    let record = records::find(source, name).await?.unwrap_or_default();
    let identifiers = record.identifiers.into_iter().chain(record.learned);
    for matching in identifiers.filter(|own| Mac::parse(own).is_some()) {
        let limit = query.limit;
        found.extend(fetch(source, &DevicesQuery { matching, limit }).await?.devices);
    }
    Ok(found)
}

/// Reads the history from the first member that responds.
pub(crate) async fn fetch(leader: &Leader, query: &DevicesQuery) -> anyhow::Result<Devices> {
    leader
        .ask(|client, _| async move { client.devices(query).await })
        .await
}

/// The stages of the shown devices that boot from the group.
async fn stages(source: &Leader, shown: &Devices) -> anyhow::Result<String> {
    warn_of_waiting(&list(source, Selection::Waiting).await?)?;
    let macs = Vec::from_iter(shown.devices.iter().filter_map(|device| device.mac.as_ref()));
    let mut recent = list(source, Selection::Recent).await?;
    recent.retain(|device| {
        let identifiers = device.identifiers.iter().chain(&device.learned);
        identifiers.chain([&device.name]).any(|own| macs.contains(&own))
    });
    match recent.is_empty() {
        true => Ok(String::new()),
        false => Ok(format!("\n{}", commands::stages(&recent))),
    }
}

fn time(unix_ms: u64) -> String {
    super::timestamp(unix_ms).strftime("%m-%d %H:%M:%S").to_string()
}

fn render(devices: &Devices, shows_missed: bool) -> String {
    let mut parts = Vec::new();
    for device in &devices.devices {
        let rows: Vec<_> = device.requests.iter().map(row).collect();
        let head = ["TIME (UTC)", "BY", "REQUEST", "FILE", "BYTES", "RESULT"];
        parts.push(format!("{}\n{}", device.label(), table::render(head, &rows)));
    }
    if parts.is_empty() {
        parts.push("no recent requests\n".to_owned());
    }
    if devices.omitted > 0 {
        let more = devices.omitted;
        parts.push(format!(
            "{more} more devices: name one, or raise --limit (at most {DEVICES_MAX})\n"
        ));
    }
    if shows_missed && !devices.missed.is_empty() {
        let row = |own: &MissedName| {
            [
                own.name.clone(),
                own.requests.to_string(),
                own.devices.to_string(),
            ]
        };
        let rows = Vec::from_iter(devices.missed.iter().map(row));
        parts.push(table::render(["MISSED NAME", "REQUESTS", "DEVICES"], &rows));
    }
    parts.join("\n")
}

/// A request's time, protocol, name, file, progress and result, safe for a terminal.
#[must_use]
pub(crate) fn row(request: &DeviceRequest) -> [String; 6] {
    let file = match request.file.as_str() {
        "" => "-",
        same if same == request.name.trim_start_matches('/') => "same",
        other => other,
    };
    let bytes = match (request.bytes, request.size) {
        (_, 0) => "-".to_owned(),
        (bytes, size) if bytes == size => size.to_string(),
        (bytes, size) => format!("{bytes} of {size}"),
    };
    let result = match request.reason.as_str() {
        "" => request.end.clone(),
        reason => format!("{}: {reason}", request.end),
    };
    let time = time(request.unix_ms);
    [&time, &request.protocol, &request.name, file, &bytes, &result].map(|text| printable(text).to_string())
}
