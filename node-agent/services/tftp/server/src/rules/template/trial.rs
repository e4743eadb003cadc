//! Renders a template for its devices before and after a change of its files, and judges the change. Pure.
//!
//! The devices are the rows of the tables. Their requests are made up, so a rendering may fail where a real one works.
//! Only a difference between the two versions therefore counts against a change.

mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;

use super::error::shorten;
use super::table::{Row, fold, has_same_cells, parse_mac};
use super::{Rendering, Table, Template, TemplateError, Variables};
pub(crate) use requests::Route;
use requests::{Request, Requests, address};

/// Maximum number of devices that a message names.
const NAMED_MAX: usize = 20;
/// Maximum number of query parameters in a made-up request.
const PARAMETERS_MAX: usize = 16;

/// A template with its tables, before or after a change.
pub(crate) struct Version<'a> {
    pub(crate) template: Template,
    pub(crate) tables: Vec<(&'a FilePath, Table)>,
}

/// What a change does to the devices of one template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// Why the change must be refused unless it is forced.
    pub(crate) objection: Option<Objection>,
    /// What the author should know if the change is made.
    pub(crate) warnings: Vec<String>,
}

/// A reason to refuse a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Objection {
    /// Names no device, so it may become an alarm, which anyone can read.
    pub(crate) reason: String,
    /// The requests of the devices that would lose their file; empty if they are not known.
    pub(crate) devices: String,
}

impl From<String> for Objection {
    fn from(reason: String) -> Self {
        let devices = String::new();
        Self { reason, devices }
    }
}

/// A row of either version.
struct Device {
    row: Row,
    change: Change,
}

/// What happens to a row. Devices are tried in this order, since time may run out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Edited,
    Removed,
    None,
}

/// Devices with the same fate.
#[derive(Default)]
struct Tally {
    count: usize,
    names: Vec<String>,
    /// The error of the first one.
    reason: String,
}

struct Trial<'a> {
    before: Version<'a>,
    after: Version<'a>,
    /// The columns that the change removes, by their [`fold`]ed names, each with its table and its own name.
    lost_columns: BTreeMap<String, (&'a FilePath, String)>,
    /// One of them whose loss changes a device's file.
    missed_column: Option<String>,
    /// Number of devices that get a file after the change.
    served: usize,
    /// They got a file, and the template now fails for them.
    failing: Tally,
    /// They got a file, and now have no row or are declined.
    dropped: Tally,
    /// Their row is new or edited, and the template fails for them in both versions.
    unserved: Tally,
    /// The first error of a device that gets a file from neither version.
    obstacle: Option<String>,
}

/// Judges the change from `before` to `after`. If `only` has MAC addresses, other devices are not affected.
/// `has_time` is called between two devices.
pub(crate) fn judge<'a>(
    (before, after): (Version<'a>, Version<'a>),
    (route, only): (&Route, &[String]),
    has_time: &mut dyn FnMut() -> bool,
) -> Verdict {
    let mut trial = Trial::new(before, after);
    let Some(mut requests) = Requests::new(route) else {
        trial.obstacle = Some("no name was found that matches its rule".to_owned());
        return trial.verdict(false, 0);
    };
    let devices = trial.devices(only);
    trial.find_parameters(&mut requests, &devices);
    let mut devices = devices.into_iter();
    for Device { row, change } in devices.by_ref() {
        let (request, is_named) = requests.of(&row.key, row.alias.as_deref());
        let has_address = address(&row.key, row.alias.as_deref()).is_some();
        if is_named || has_address || !requests.parameters.is_empty() {
            trial.compare(&request, change, has_address && !is_named);
            if !has_time() {
                break;
            }
        }
    }
    let has_devices = trial.served + trial.failing.count + trial.dropped.count > 0;
    if !has_devices {
        trial.compare(&requests.of_stranger(), Change::None, false);
        // Declining a made-up name takes no real device's file away.
        if !requests.has_one_name() || !requests.parameters.is_empty() {
            trial.dropped = Tally::default();
        }
    }
    trial.verdict(has_devices, devices.len())
}

/// The MAC address that a file is named after, as in `hosts/805ec0123456.inc`.
pub(crate) fn device_of(path: &FilePath) -> Option<String> {
    let name = path.as_str().rsplit('/').next()?;
    parse_mac(name.split('.').next()?).map(|mac| mac.to_string())
}

impl Version<'_> {
    fn render(&mut self, made: &Request) -> Rendering {
        self.template.render(&Variables {
            request: &made.request,
            groups: &made.groups,
            tables: self.tables.clone(),
        })
    }

    /// The rows of all tables, by their keys in one spelling.
    fn rows(&self) -> BTreeMap<String, Vec<Row>> {
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for row in self.tables.iter().flat_map(|(_, table)| table.rows()) {
            let key = parse_mac(&row.key).map_or_else(|| row.key.clone(), |mac| mac.to_string());
            rows.entry(key).or_default().push(row);
        }
        rows
    }

    /// The [`fold`]ed fields of the template, and of the files that it has included.
    fn fields(&self) -> BTreeSet<String> {
        let included = self.template.included.sources.lock();
        let sources = included.values().flatten().chain([&self.template.source]);
        let fields = sources.flat_map(|source| &source.lowered.fields);
        fields.filter_map(|field| fold(field)).collect()
    }
}

impl<'a> Trial<'a> {
    fn new(mut before: Version<'a>, mut after: Version<'a>) -> Self {
        (before.template.is_on_trial, after.template.is_on_trial) = (true, true);
        Self {
            lost_columns: columns_missing(&before, &after),
            before,
            after,
            missed_column: None,
            served: 0,
            failing: Tally::default(),
            dropped: Tally::default(),
            unserved: Tally::default(),
            obstacle: None,
        }
    }

    fn devices(&self, only: &[String]) -> Vec<Device> {
        let (mut before, mut devices) = (self.before.rows(), Vec::new());
        let is_wanted = |key: &String| only.is_empty() || only.contains(key);
        for (key, rows) in self.after.rows().into_iter().filter(|(key, _)| is_wanted(key)) {
            let old = before.remove(&key).unwrap_or_default();
            let is_same = |(old, new): (&Row, &Row)| has_same_cells(&old.value, &new.value);
            let change = match old.len() {
                length if length > rows.len() => Change::Removed,
                length if length == rows.len() && old.iter().zip(&rows).all(is_same) => Change::None,
                _ => Change::Edited,
            };
            devices.extend(rows.into_iter().take(1).map(|row| Device { row, change }));
        }
        let removed = before.into_iter().filter(|(key, _)| is_wanted(key));
        devices.extend(
            removed
                .flat_map(|(_, rows)| rows.into_iter().take(1))
                .map(|row| Device {
                    row,
                    change: Change::Removed,
                }),
        );
        devices.sort_by_key(|device| device.change);
        devices
    }

    /// Adds the query parameters that the template needs, or by which it may tell devices apart.
    fn find_parameters(&mut self, requests: &mut Requests, devices: &[Device]) {
        let rows = || devices.iter().map(|device| &device.row);
        let row = rows().find(|row| parse_mac(&row.key).is_some()).or(rows().next());
        for _ in 0..PARAMETERS_MAX {
            let (request, is_named) = match row {
                Some(row) => requests.of(&row.key, row.alias.as_deref()),
                None => (requests.of_stranger(), !requests.has_one_name()),
            };
            let (before, after) = (self.before.render(&request), self.after.render(&request));
            // A device that needed no query so far may use TFTP, which has none.
            let may_be_new = !is_named || !requests.parameters.is_empty();
            let missing = [(before, true), (after, may_be_new)].into_iter();
            let missing =
                missing.filter(|(rendering, counts)| *counts && (!is_named || rendering.file.is_err()));
            let mut missing = missing.flat_map(|(rendering, _)| rendering.missing_parameters);
            match missing.find(|name| !requests.parameters.contains(name)) {
                Some(name) => requests.parameters.push(name),
                None => return,
            }
        }
    }

    /// Renders one request. The former version is only needed if something is amiss with the new one.
    fn compare(&mut self, made: &Request, change: Change, is_known_by_address: bool) {
        let after = self.after.render(made);
        // An upload that was cut short leaves an empty template, which fails for no device.
        let is_blank = |file: &Vec<u8>| file.trim_ascii().is_empty();
        let error = match after.file {
            Ok(file)
                if is_blank(&file)
                    && self
                        .before
                        .render(made)
                        .file
                        .is_ok_and(|before| !is_blank(&before)) =>
            {
                TemplateError::Declined("its output is empty".to_owned())
            }
            Ok(file) => {
                self.served += 1;
                let mut missed = after.misses.iter().filter_map(|key| fold(key));
                if self.missed_column.is_none()
                    && let Some(column) = missed.find(|key| self.lost_columns.contains_key(key))
                    && self.before.render(made).file.is_ok_and(|before| before != *file)
                {
                    self.missed_column = Some(column);
                }
                return;
            }
            Err(error) => error,
        };
        let has_failed = matches!(error, TemplateError::Failed(_)) && change != Change::Removed;
        let (TemplateError::Failed(reason) | TemplateError::Declined(reason)) = error;
        let tally = match (self.before.render(made).file.is_ok(), has_failed) {
            (true, true) => &mut self.failing,
            (true, false) => &mut self.dropped,
            (false, _) => {
                self.obstacle.get_or_insert_with(|| reason.clone());
                if !has_failed || change != Change::Edited {
                    return;
                }
                &mut self.unserved
            }
        };
        let request = &made.request;
        let name = match request.query.as_str() {
            "" if is_known_by_address => format!("{} from {}", request.name, request.client),
            "" => request.name.clone(),
            query => format!("{}?{query}", request.name),
        };
        tally.add(&name, reason);
    }

    fn verdict(self, has_devices: bool, untried: usize) -> Verdict {
        let path = &self.after.template.path;
        let (failing, dropped, unserved) = (&self.failing, &self.dropped, &self.unserved);
        let object = |reason, devices: &Tally| Objection {
            reason,
            devices: devices.list(),
        };
        let objection = if let Some((table, column)) = self.used_lost_column() {
            let column = shorten(column);
            let reason =
                format!("the table {table} would lack the column `{column}`, which the template {path} uses");
            Some(object(reason, failing))
        } else if failing.count > 0 {
            let reason = format!(
                "the template {path} would fail for {}: {}",
                devices(failing.count),
                failing.reason
            );
            Some(object(reason, failing))
        } else {
            let reason = format!(
                "the template {path} would give no device a file: {}",
                dropped.reason
            );
            (has_devices && self.served == 0).then(|| object(reason, dropped))
        };
        let mut warnings = Vec::new();
        if dropped.count > 0 && !(has_devices && self.served == 0) {
            let (count, names) = (devices(dropped.count), dropped.list());
            warnings.push(format!(
                "the template {path} no longer gives {count} a file: {names}"
            ));
        }
        if unserved.count > 0 && self.served > 0 {
            let (count, names) = (devices(unserved.count), unserved.list());
            warnings.push(format!(
                "the template {path} fails for {count} ({names}): {}",
                unserved.reason
            ));
        }
        if let Some(obstacle) = self
            .obstacle
            .as_ref()
            .filter(|_| !has_devices && self.served + failing.count == 0)
        {
            warnings.push(format!(
                "the template {path} could not be tried, so check it with `files explain`: {obstacle}"
            ));
        }
        if untried > 0 {
            warnings.push(format!(
                "the template {path} was not tried for {}, for lack of time",
                devices(untried)
            ));
        }
        Verdict { objection, warnings }
    }

    /// A removed column that the template still needs. Made-up requests do not reach every branch, so it also counts if
    /// the template names it, and none of the columns that may replace it.
    fn used_lost_column(&self) -> Option<&(&'a FilePath, String)> {
        if self.lost_columns.is_empty() {
            return None;
        }
        let (fields, gained) = (self.after.fields(), columns_missing(&self.after, &self.before));
        let is_adapted = gained.keys().any(|column| fields.contains(column));
        let named = self
            .lost_columns
            .keys()
            .find(|column| !is_adapted && fields.contains(*column));
        self.lost_columns.get(self.missed_column.as_ref().or(named)?)
    }
}

impl Tally {
    fn add(&mut self, name: &str, reason: String) {
        if self.count == 0 {
            self.reason = reason;
        }
        self.count += 1;
        if self.names.len() < NAMED_MAX {
            self.names.push(shorten(name));
        }
    }

    fn list(&self) -> String {
        match self.count - self.names.len() {
            0 => self.names.join(", "),
            more => format!("{} and {more} more", self.names.join(", ")),
        }
    }
}

/// The columns of `from` that `to` lacks, by their [`fold`]ed names.
fn columns_missing<'a>(from: &Version<'a>, to: &Version<'a>) -> BTreeMap<String, (&'a FilePath, String)> {
    let mut missing = BTreeMap::new();
    for ((path, from), (_, to)) in from.tables.iter().zip(&to.tables) {
        for column in from.columns_missing_in(to) {
            missing.extend(fold(&column).map(|folded| (folded, (*path, column))));
        }
    }
    missing
}

fn devices(count: usize) -> String {
    format!("{count} device{}", if count == 1 { "" } else { "s" })
}
