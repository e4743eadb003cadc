//! `quorate-agent devices import`: creates and updates a device for each row of a sheet.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;

use admin_client::leader::Leader;
use anyhow::{Context, anyhow, bail, ensure};
use cli::output;
use operator_api::admin::boot::{DeviceAction, DeviceEdit, OnTerms};
use tftp_server::boot::inventory::DeviceName;
use tftp_server::boot::{Device, Mac};

use super::Editor;
use crate::commands::sheet::{Row, Sheet, yes_or_no};

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Name,
    Macs,
    Uuid,
    Serial,
    Profile,
    Once,
    InstallBefore,
    Variable,
}

pub(super) async fn run(leader: &Leader, path: &Path, is_dry_run: bool) -> anyhow::Result<()> {
    let edits = edits(&Sheet::read(path)?).with_context(|| format!("reading {}", path.display()))?;
    let editor = Editor::new(leader);
    let edited = if is_dry_run {
        editor.try_out(&edits).await?
    } else {
        editor.apply(&edits).await?
    };
    super::report(&edited)?;
    let new = edited.iter().filter(|edited| !edited.existed).count();
    let assigned = edited.iter().filter(|edited| edited.assigned.is_some()).count();
    let ending = if is_dry_run {
        "; this was a dry run, and nothing was changed"
    } else {
        ""
    };
    writeln!(
        output::stdout(),
        "{} devices: {new} new, {assigned} with a new assignment{ending}",
        edited.len()
    )?;
    let undated = edits
        .iter()
        .filter(|row| row.device.once && row.install_before_unix_ms.is_none())
        .count();
    if undated > 0 {
        writeln!(
            output::stderr(),
            "warning: installations without a deadline: {undated}. A new group would run them again: add the column `install_before`"
        )?;
    }
    if assigned > 0 {
        let is_unrecognisable =
            |row: &OnTerms<DeviceEdit>| row.device.macs.is_none() && row.device.uuid.is_none();
        crate::commands::profiles::warn_of_proxy_dhcp(leader, edits.iter().any(is_unrecognisable)).await?;
    }
    Ok(())
}

impl Column {
    fn of(name: &str) -> Self {
        match name.replace('_', "").as_str() {
            "name" => Self::Name,
            "uuid" => Self::Uuid,
            "serial" | "serialnumber" => Self::Serial,
            "profile" => Self::Profile,
            "once" => Self::Once,
            other if other.starts_with("installbefore") => Self::InstallBefore,
            other => match other.trim_end_matches(|last: char| last.is_ascii_digit()) {
                "mac" | "macs" | "macaddress" | "macaddresses" => Self::Macs,
                _ => Self::Variable,
            },
        }
    }
}

pub(super) fn edits(sheet: &Sheet) -> anyhow::Result<Vec<OnTerms<DeviceEdit>>> {
    let has = |wanted| sheet.columns().any(|name| Column::of(name) == wanted);
    ensure!(
        [Column::Name, Column::Macs, Column::Uuid, Column::Serial]
            .into_iter()
            .any(has),
        "no column identifies the devices: call one `mac`, `uuid`, `serial` or `name`. The columns are: {}",
        Vec::from_iter(sheet.columns()).join(", ")
    );
    // Otherwise a renamed column would turn each installation into one at every boot.
    ensure!(
        has(Column::Profile) == has(Column::Once),
        "the columns `profile` and `once` need each other: write `yes` in `once` for an installation, and else `no`"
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
        let read = edit(sheet, row).and_then(|(edit, keys)| Ok((assignment(sheet, row, edit)?, keys)));
        let (edit, keys) = read.with_context(|| format!("line {}", row.line))?;
        for key in keys {
            if let Some(earlier) = lines
                .insert(key.clone(), row.line)
                .filter(|line| *line != row.line)
            {
                bail!(
                    "lines {earlier} and {} both have {}",
                    row.line,
                    base::printable(&key.to_string())
                );
            }
        }
        edits.push(edit);
    }
    expect_no_permanent_installer(sheet, &edits).map(|()| edits)
}

/// The group checks this too, but sees only one request's rows at a time.
fn expect_no_permanent_installer(sheet: &Sheet, edits: &[OnTerms<DeviceEdit>]) -> anyhow::Result<()> {
    let ordered = edits.iter().filter(|edit| edit.device.once);
    let installers = BTreeSet::from_iter(ordered.map(|edit| &edit.device.profile));
    for (row, edit) in sheet.rows.iter().zip(edits) {
        ensure!(
            edit.device.once || edit.every_boot || !installers.contains(&edit.device.profile),
            "line {} would install at every boot, because another row assigns its profile once: write `local` in `profile`, or `always` in `once`",
            row.line
        );
    }
    Ok(())
}

/// Also returns the name and the identifiers, which no other row may have.
fn edit(sheet: &Sheet, row: &Row) -> anyhow::Result<(DeviceEdit, Vec<DeviceName>)> {
    let (mut edit, mut keys) = (DeviceEdit::default(), Vec::new());
    for (name, cell) in sheet.cells(row) {
        let wrong = |what| format!("`{}` in the column `{name}` is not {what}", cell.escape_debug());
        match Column::of(name) {
            Column::Variable => drop(edit.variables.insert(variable(name), Some(cell.to_owned()))),
            _ if cell.is_empty() => {}
            Column::Name => keys.push(
                cell.parse()
                    .ok()
                    .with_context(|| wrong("a name of letters, digits, `-`, `_` or `.`"))?,
            ),
            Column::Macs => {
                for mac in cell.split([',', ';', ' ', '\n']).filter(|mac| !mac.is_empty()) {
                    let parsed =
                        Mac::parse(mac).with_context(|| wrong("a MAC address; format the column as text"))?;
                    keys.push(DeviceName::Identifier(Device::Mac(parsed)));
                    edit.macs.get_or_insert_default().push(mac.to_owned());
                }
            }
            Column::Uuid => {
                let uuid = cell
                    .parse()
                    .ok()
                    .filter(|device| matches!(device, Device::Uuid(_)));
                keys.push(DeviceName::Identifier(uuid.with_context(|| wrong("a UUID"))?));
                edit.uuid = Some(cell.to_owned());
            }
            Column::Serial => {
                keys.push(
                    format!("serial:{cell}")
                        .parse()
                        .ok()
                        .with_context(|| wrong("a serial number"))?,
                );
                edit.serial = Some(cell.to_owned());
            }
            Column::Profile | Column::Once | Column::InstallBefore => {}
        }
    }
    let is_placeholder =
        |key: &DeviceName| matches!(key, DeviceName::Identifier(device) if device.is_placeholder());
    keys.retain(|key| !is_placeholder(key));
    edit.uuid
        .take_if(|uuid| uuid.parse().is_ok_and(|key| is_placeholder(&key)));
    edit.serial.take_if(|serial| {
        format!("serial:{serial}")
            .parse()
            .is_ok_and(|key| is_placeholder(&key))
    });
    // A name sorts before any identifier.
    edit.device = keys
        .iter()
        .min()
        .context("the row has no name, MAC address, UUID or serial number")?
        .to_string();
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

/// Adds what the row's device is to boot.
fn assignment(sheet: &Sheet, row: &Row, edit: DeviceEdit) -> anyhow::Result<OnTerms<DeviceEdit>> {
    let cell = |column| {
        sheet
            .cells(row)
            .find(|(name, _)| Column::of(name) == column)
            .map_or("", |(_, cell)| cell)
    };
    let (profile, once, deadline) = (
        cell(Column::Profile),
        cell(Column::Once),
        cell(Column::InstallBefore),
    );
    let mut row = OnTerms::from(edit);
    if profile.is_empty() {
        ensure!(
            once.is_empty(),
            "the column `profile` is empty: write `local` for the local disk, or empty `once` too to keep the assignment"
        );
        return Ok(row);
    }
    (row.device.profile, row.device.action) = (Some(profile.to_owned()), DeviceAction::Import);
    if matches!(profile, "local" | "raspberry-pi") {
        return Ok(row);
    }
    ensure!(
        !once.is_empty(),
        "the column `once` is empty: write `yes` for an installation, and else `no`"
    );
    row.every_boot = once.eq_ignore_ascii_case("always");
    let wrong = || {
        format!(
            "`{}` in the column `once` is not `yes`, `no` or `always`",
            once.escape_debug()
        )
    };
    row.device.once = !row.every_boot && yes_or_no(once).with_context(wrong)?;
    if !deadline.is_empty() {
        ensure!(
            row.device.once,
            "a deadline is for an installation: write `yes` in `once`, or `local` in `profile`"
        );
        let time =
            base::parse::time(deadline, None).map_err(|why| anyhow!("the column `install_before`: {why}"))?;
        row.install_before_unix_ms = Some(u64::try_from(time.as_millisecond()).unwrap_or(0));
    }
    Ok(row)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn read(text: &str) -> Result<Vec<OnTerms<DeviceEdit>>, String> {
        let edits = Sheet::parse(text.into()).and_then(|sheet| edits(&sheet));
        edits.map_err(|error| format!("{error:#}\n"))
    }

    #[test]
    fn sheet_from_a_spreadsheet_gives_the_edits_of_the_clean_one() {
        let clean =
            read("name,mac,profile,once,bmc_mac\na,525400000001 525400000002,debian,yes,x\n").unwrap();
        assert_eq!(
            (clean[0].device.macs.as_ref().unwrap().len(), clean[0].device.once),
            (2, true)
        );
        let saved = "\u{feff}sep=;\r\nName;MAC 1;MAC 2;Serial number;Profile;Once;BMC MAC;\r\n\
                     a;525400000001;\"525400000002\";Default string;debian;TRUE;x;\r\n;;;\r\n";
        assert_eq!(read(saved).unwrap(), clean);
    }

    #[test]
    fn any_column_becomes_a_variable() {
        let edits = read("mac,Address,Größe,2nd disk\n525400000001,a,b,c\n").unwrap();
        assert_eq!(
            Vec::from_iter(edits[0].device.variables.keys()),
            ["_2nd_disk", "_address", "gr__e"]
        );
    }

    #[test]
    fn faulty_sheet_is_refused_with_its_cause() {
        let sheets = [
            "mac,profile,once\n",
            "PXE MAC,BMC MAC\n1,2\n",
            "mac,profile,one time\n525400000001,debian,yes\n",
            "mac,profile,once\n525400000001,debian,\n",
            "mac,profile,once\n525400000001,,no\n",
            "mac,profile,once,install_before\n525400000001,debian,no,2027-01-31T18:00:00Z\n",
            "mac,profile,once,Install before\n525400000001,debian,yes,1/2/27\n",
            "mac,profile,once,Install before (UTC)\n525400000001,debian,yes,1/2/27\n",
            "mac,profile,once\n525400000001,debian,no\n525400000002,debian,yes\n",
            "mac,x\n5.254E+11,1\n",
            "mac,disk\n525400000001,#N/A\n",
            "mac,x\n525400000001,1\n52-54-00-00-00-01,2\n",
            "mac,x\n525400000001,1,2\n",
        ];
        expect![[r#"
            the sheet has a header, but no rows
            no column identifies the devices: call one `mac`, `uuid`, `serial` or `name`. The columns are: pxe_mac, bmc_mac
            the columns `profile` and `once` need each other: write `yes` in `once` for an installation, and else `no`
            line 2: the column `once` is empty: write `yes` for an installation, and else `no`
            line 2: the column `profile` is empty: write `local` for the local disk, or empty `once` too to keep the assignment
            line 2: a deadline is for an installation: write `yes` in `once`, or `local` in `profile`
            line 2: the column `install_before`: `1/2/27` is not a time such as 2026-12-21T09:36:15Z
            line 2: the column `install_before`: `1/2/27` is not a time such as 2026-12-21T09:36:15Z
            line 2 would install at every boot, because another row assigns its profile once: write `local` in `profile`, or `always` in `once`
            line 2: the column `mac` has a number with an exponent: format the column as text
            line 2: the column `disk` has a formula's error
            lines 2 and 3 both have 52:54:00:00:00:01
            line 2 has a value in column 3, which has no name in line 1: the first row must name all columns, and a cell with `,` needs quotes
        "#]].assert_eq(&String::from_iter(sheets.map(|sheet| read(sheet).unwrap_err())));
    }
}
