//! The files that `--attach` adds to a profile.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use super::input::Input;

/// The extension that makes an attached file a template. Machines request the file without it.
const TEMPLATE_EXTENSION: &str = ".j2";
/// Maximum number of files and directories that one `--attach` may have. The group has the exact limits.
const ENTRIES_MAX: usize = 2048;

/// A profile's attached files, by the names under which machines request them.
#[derive(Debug, Default)]
pub(super) struct Attached(pub(super) BTreeMap<String, Input>);

impl Attached {
    /// Adds a file or URL under its own name, or all files in a directory under their paths in it.
    pub(super) async fn add(&mut self, given: &str) -> anyhow::Result<()> {
        if !Path::new(given).is_dir() {
            let input = Input::open_maybe_empty(given).await?;
            return self.insert(&input.name.clone(), input);
        }
        let (mut pending, mut count) = (vec![String::new()], 0);
        while let Some(prefix) = pending.pop() {
            let directory = format!("{given}/{prefix}");
            for entry in fs::read_dir(&directory).with_context(|| format!("reading {directory}"))? {
                let entry = entry.with_context(|| format!("reading {directory}"))?;
                let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
                count += 1;
                ensure!(count <= ENTRIES_MAX, "{given} has more than {ENTRIES_MAX} files");
                // Hidden files, such as `.git`, are not meant for machines.
                if entry.file_name().as_encoded_bytes().starts_with(b".") {
                } else if entry.path().is_dir() {
                    pending.push(format!("{name}/"));
                } else {
                    self.insert(&name, Input::open_maybe_empty(&format!("{given}/{name}")).await?)?;
                }
            }
        }
        Ok(())
    }

    /// Adds a file. The same content may be added twice.
    pub(super) fn insert(&mut self, name: &str, input: Input) -> anyhow::Result<()> {
        let name = requested_name(name);
        let is_free = self.0.get(name).is_none_or(|known| known.sha256 == input.sha256);
        ensure!(is_free, "two different attached files are named {name}");
        self.0.insert(name.to_owned(), input);
        Ok(())
    }
}

pub(super) fn is_template(input: &Input) -> bool {
    input.name.ends_with(TEMPLATE_EXTENSION)
}

pub(super) fn requested_name(name: &str) -> &str {
    name.strip_suffix(TEMPLATE_EXTENSION).unwrap_or(name)
}
