//! `quorate-agent devices export`: prints the devices as a sheet that `devices import` reads.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use operator_api::admin::boot::BootDevice;
use tftp_server::boot::Device;

use super::import;
use crate::commands::sheet::Sheet;

/// The sheet as CSV (RFC 4180). Fails unless an import of it gives the same variables.
pub(super) fn sheet(devices: &[BootDevice]) -> anyhow::Result<String> {
    ensure!(!devices.is_empty(), "the group has no devices");
    let variables = devices.iter().map(|device| device.variables.as_ref());
    let variables: Vec<_> = variables
        .collect::<Option<_>>()
        .context("reading the devices' variables needs a token")?;
    let names = BTreeSet::from_iter(variables.iter().flat_map(|own| own.keys()).map(String::as_str));
    let header = ["name", "mac", "uuid", "serial"].into_iter();
    let mut text = line(header.chain(names.iter().copied()));
    for (device, own) in devices.iter().zip(&variables) {
        let values = names.iter().map(|name| own.get(*name).map_or("", String::as_str));
        text += &line(cells(device).iter().map(String::as_str).chain(values));
    }
    let read = Sheet::parse(text.clone().into()).and_then(|sheet| import::edits(&sheet));
    for (row, own) in read.context(NO_SHEET)?.iter().zip(variables) {
        for (name, value) in own {
            ensure!(
                row.variables.get(name).and_then(Option::as_ref) == Some(value),
                "{NO_SHEET}: an import would change the variable `{name}` of {}",
                base::printable(&row.device)
            );
        }
    }
    Ok(text)
}

/// The cells before the variables.
fn cells(device: &BootDevice) -> [String; 4] {
    let (mut macs, mut uuid, mut serial) = (Vec::new(), "", "");
    for identifier in &device.identifiers {
        match identifier.parse() {
            Ok(Device::Mac(_)) => macs.push(identifier.as_str()),
            Ok(Device::Uuid(_)) => uuid = identifier,
            _ => serial = identifier.strip_prefix("serial:").unwrap_or(serial),
        }
    }
    [device.name.as_str(), &macs.join(" "), uuid, serial].map(str::to_owned)
}

fn line<'a>(cells: impl Iterator<Item = &'a str>) -> String {
    let quoted = cells.map(
        |cell| match cell.contains([',', ';', '|', '\t', '"', '\r', '\n']) {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.to_owned(),
        },
    );
    Vec::from_iter(quoted).join(",") + "\r\n"
}

const NO_SHEET: &str = "no sheet can hold these devices, so use `devices ls --json`";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn exported(variables: &serde_json::Value) -> anyhow::Result<String> {
        let assignment = |once| json!({"profile": "debian", "once": once, "generation": 1});
        sheet(&serde_json::from_value::<Vec<_>>(json!([
            {"name": "default", "variables": {}, "assignment": assignment(false)},
            {"name": "web1", "identifiers": ["52:54:00:00:00:01", "52:54:00:00:00:02", "serial:CZ1234"],
                "variables": variables, "assignment": assignment(true)},
        ]))?)
    }

    #[test]
    fn export_keeps_text_and_orders_no_installation() {
        assert_eq!(
            exported(&json!({"motd": "a,\"b\"\nc"})).unwrap(),
            "name,mac,uuid,serial,motd\r\ndefault,,,,\r\n\
             web1,52:54:00:00:00:01 52:54:00:00:00:02,,CZ1234,\"a,\"\"b\"\"\nc\"\r\n"
        );
    }

    #[test]
    fn variable_that_an_import_would_change_stops_the_export() {
        let error = exported(&json!({"Disk": "sda"})).unwrap_err();
        assert!(
            error.to_string().contains("the variable `Disk` of web1"),
            "{error}"
        );
    }
}
