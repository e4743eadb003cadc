//! `quorate-agent devices import`: creates and updates a device for each row of a sheet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;

use admin_client::leader::Leader;
use anyhow::{Context, bail, ensure};
use cli::change::Changes;
use operator_api::admin::boot::{DeviceEdit, Selection};
use tftp_server::boot::inventory::DeviceName;
use tftp_server::boot::{Device, Mac};

use crate::commands::sheet::{Row, Sheet};

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Name,
    Macs,
    Uuid,
    Serial,
    /// What a device boots, which only a command or a resource says.
    Assignment,
    Variable,
}

pub(super) async fn run(leader: &Leader, path: &Path, changes: &Changes) -> anyhow::Result<ExitCode> {
    let sheet = Sheet::read(path)?;
    let edits = edits(&sheet).with_context(|| format!("reading {}", path.display()))?;
    let known = super::list(leader, Selection::All).await?;
    let known = BTreeSet::from_iter(known.into_iter().map(|device| device.name));
    for (row, edit) in sheet.rows.iter().zip(&edits) {
        let is_name = matches!(edit.device.parse(), Ok(DeviceName::Given(_)));
        let has_identifier = edit.macs.is_some() || edit.uuid.is_some() || edit.serial.is_some();
        ensure!(
            !is_name || has_identifier || known.contains(&edit.device),
            "{}, line {}: `{}` is a new device, and has no MAC address, UUID or serial number",
            path.display(),
            row.line,
            edit.device
        );
    }
    let edits = Vec::from_iter(edits.into_iter().map(Into::into));
    let edited = super::apply(leader, &edits, changes).await?;
    let (all, known) = (edited.len(), edited.iter().filter(|edited| edited.existed));
    let new = all - known.clone().count();
    let changed = known.filter(|edited| !edited.changes.is_empty()).count();
    changes.say(format_args!("{all} devices: {new} new, {changed} changed"))?;
    changes.finish()
}

impl Column {
    fn of(name: &str) -> Self {
        match name.replace('_', "").as_str() {
            "name" => Self::Name,
            "uuid" => Self::Uuid,
            "serial" | "serialnumber" => Self::Serial,
            "profile" | "once" => Self::Assignment,
            other if other.starts_with("installbefore") => Self::Assignment,
            other => match other.trim_end_matches(|last: char| last.is_ascii_digit()) {
                "mac" | "macs" | "macaddress" | "macaddresses" => Self::Macs,
                _ => Self::Variable,
            },
        }
    }
}

pub(super) fn edits(sheet: &Sheet) -> anyhow::Result<Vec<DeviceEdit>> {
    let identifies = |name| !matches!(Column::of(name), Column::Assignment | Column::Variable);
    ensure!(
        sheet.columns().any(identifies),
        "no column identifies the devices: call one `mac`, `uuid`, `serial` or `name`. The columns are: {}",
        Vec::from_iter(sheet.columns()).join(", ")
    );
    let mut variables = BTreeMap::new();
    for column in sheet
        .columns()
        .filter(|name| Column::of(name) == Column::Variable)
    {
        if let Some(other) = variables.insert(variable(column), column) {
            bail!("the columns `{other}` and `{column}` would be the same variable");
        }
    }
    let (mut edits, mut lines) = (Vec::new(), BTreeMap::new());
    for row in &sheet.rows {
        let (edit, keys) = edit(sheet, row).with_context(|| format!("line {}", row.line))?;
        for key in keys {
            let (line, earlier) = (row.line, *lines.entry(key.clone()).or_insert(row.line));
            let key = base::printable(&key.to_string());
            ensure!(earlier == line, "lines {earlier} and {line} both have {key}");
        }
        edits.push(edit);
    }
    Ok(edits)
}

/// Also returns the name and the identifiers, which no other row may have.
fn edit(sheet: &Sheet, row: &Row) -> anyhow::Result<(DeviceEdit, Vec<DeviceName>)> {
    let (mut edit, mut keys) = (DeviceEdit::default(), Vec::new());
    for (name, cell) in sheet.cells(row) {
        let wrong = |what| format!("`{}` in the column `{name}` is not {what}", cell.escape_debug());
        match Column::of(name) {
            Column::Variable => drop(edit.variables.insert(variable(name), Some(cell.to_owned()))),
            _ if cell.is_empty() => {}
            Column::Name => {
                let name = cell.parse().ok();
                keys.push(name.with_context(|| wrong("a name of letters, digits, `-`, `_` or `.`"))?);
            }
            Column::Macs => {
                for mac in cell.split([',', ';', ' ', '\n']).filter(|mac| !mac.is_empty()) {
                    let parsed =
                        Mac::parse(mac).with_context(|| wrong("a MAC address; format the column as text"))?;
                    keys.push(DeviceName::Identifier(Device::Mac(parsed)));
                    edit.macs.get_or_insert_default().push(mac.to_owned());
                }
            }
            Column::Uuid => {
                let uuid = cell.parse().ok().filter(|own| matches!(own, Device::Uuid(_)));
                let uuid = uuid.with_context(|| wrong("a UUID"))?;
                edit.uuid = (!uuid.is_placeholder()).then(|| cell.to_owned());
                keys.push(DeviceName::Identifier(uuid));
            }
            Column::Serial => {
                let serial = format!("serial:{cell}").parse::<Device>().ok();
                let serial = serial.with_context(|| wrong("a serial number"))?;
                edit.serial = (!serial.is_placeholder()).then(|| cell.to_owned());
                keys.push(DeviceName::Identifier(serial));
            }
            Column::Assignment => bail!(
                "a sheet orders nothing: remove the column `{name}`, and run `quorate-agent profiles assign PROFILE DEVICE... [--once]`"
            ),
        }
    }
    keys.retain(|key| !matches!(key, DeviceName::Identifier(device) if device.is_placeholder()));
    // A name sorts before any identifier.
    let first = keys.iter().min().map(DeviceName::to_string);
    edit.device = first.context("the row has no name, MAC address, UUID or serial number")?;
    Ok((edit, keys))
}

/// The variable for a column, whose name a template may be unable to use, or the server may set itself.
fn variable(column: &str) -> String {
    let name = column.replace(|character: char| !character.is_ascii(), "_");
    match tftp_server::boot::variables::check_name(&name) {
        Ok(()) => name,
        Err(_) => format!("_{name}"),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn read(text: &str) -> Result<Vec<DeviceEdit>, String> {
        let edits = Sheet::parse(text.into()).and_then(|sheet| edits(&sheet));
        edits.map_err(|error| format!("{error:#}\n"))
    }

    #[test]
    fn sheet_from_a_spreadsheet_gives_the_edits_of_the_clean_one() {
        let clean = read("name,mac,bmc_mac\na,525400000001 525400000002,x\n").unwrap();
        assert_eq!(clean[0].macs.as_ref().unwrap().len(), 2);
        let saved = "\u{feff}sep=;\r\nName;MAC 1;MAC 2;Serial number;BMC MAC;\r\n\
                     a;525400000001;\"525400000002\";Default string;x;\r\n;;;\r\n";
        assert_eq!(read(saved).unwrap(), clean);
    }

    #[test]
    fn any_column_becomes_a_variable() {
        let edits = read("mac,Address,Größe,2nd disk\n525400000001,a,b,c\n").unwrap();
        assert_eq!(
            Vec::from_iter(edits[0].variables.keys()),
            ["_2nd_disk", "_address", "gr__e"]
        );
    }

    #[test]
    fn faulty_sheet_is_refused_with_its_cause() {
        let sheets = [
            "mac,profile,once\n",
            "PXE MAC,BMC MAC\n1,2\n",
            "mac,profile,once\n525400000001,debian,yes\n",
            "mac,x\n5.254E+11,1\n",
            "mac,disk\n525400000001,#N/A\n",
            "mac,x\n525400000001,1\n52-54-00-00-00-01,2\n",
            "mac,x\n525400000001,1,2\n",
        ];
        expect![[r#"
            the sheet has a header, but no rows
            no column identifies the devices: call one `mac`, `uuid`, `serial` or `name`. The columns are: pxe_mac, bmc_mac
            line 2: a sheet orders nothing: remove the column `profile`, and run `quorate-agent profiles assign PROFILE DEVICE... [--once]`
            line 2: the column `mac` has a number with an exponent: format the column as text
            line 2: the column `disk` has a formula's error
            lines 2 and 3 both have 52:54:00:00:00:01
            line 2 has a value in column 3, which has no name in line 1: the first row must name all columns, and a cell with `,` needs quotes
        "#]].assert_eq(&String::from_iter(sheets.map(|sheet| read(sheet).unwrap_err())));
    }
}
