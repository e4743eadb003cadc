//! Reads the tables of templates: JSON, or CSV as spreadsheets save it. Pure.

mod csv;
mod json;
mod mac;
mod map;
mod sheet;

use minijinja::Value;
use tftp_files::path::FilePath;

pub(super) use mac::parse_mac;
pub(super) use map::{Misses, mapping};

/// A parsed table. Clones share the data.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(super) value: Value,
    /// The first fault that affects only some rows, such as a duplicate.
    pub(super) flaw: Option<String>,
    misses: Misses,
}

impl Table {
    /// Parses the file `path`. The error is meant for the table's author.
    pub(crate) fn parse(path: &FilePath, bytes: Vec<u8>) -> Result<Self, String> {
        let text = decode(bytes)?;
        let name = path.as_str().to_ascii_lowercase();
        let is_sheet = name.ends_with(".csv") || name.ends_with(".tsv");
        let is_json = name.ends_with(".json") || text.trim_start().starts_with(['{', '[']);
        let misses = Misses::default();
        let (value, flaw) = match (is_sheet, is_json) {
            (true, _) => sheet::parse(&text, &misses),
            (_, true) => json::parse(&text, &misses),
            // A single string or number is JSON too.
            _ => json::parse(&text, &misses).or_else(|_| sheet::parse(&text, &misses)),
        }?;
        Ok(Self { value, flaw, misses })
    }

    /// The keys that were looked up in vain since the last call.
    pub(super) fn take_misses(&self) -> impl Iterator<Item = String> + use<> {
        self.misses.take().into_iter()
    }
}

/// Decodes UTF-8 or UTF-16. Nothing in a file says which code page it has, and a wrong guess would garble names.
fn decode(mut bytes: Vec<u8>) -> Result<String, String> {
    let byte_order_mark: &[u8] = match bytes[..] {
        // The signatures of ZIP (xlsx, ods) and of a compound file (xls).
        [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] => {
            return Err("it is a spreadsheet's own file: save it as \"CSV UTF-8\"".to_owned());
        }
        [1..=0x7F, 0, ..] => &[0xFF, 0xFE],
        [0, 1..=0x7F, ..] => &[0xFE, 0xFF],
        _ => &[],
    };
    bytes.splice(..0, byte_order_mark.iter().copied());
    let line = |before: &[u8]| 1 + before.iter().filter(|byte| **byte == b'\n').count();
    let text = String::from_utf8(base::strip_bom(bytes)).map_err(|error| {
        let line = line(&error.as_bytes()[..error.utf8_error().valid_up_to()]);
        format!("line {line} is not UTF-8: save the file as UTF-8, in Excel as \"CSV UTF-8\"")
    })?;
    if let Some(offset) = text.find('\0') {
        let line = line(&text.as_bytes()[..offset]);
        return Err(format!(
            "line {line} has a NUL character: save the file as UTF-8 text"
        ));
    }
    if text.trim().is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(text)
}
