//! Opens the files of one rendering: the template, its tables, and what it includes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_chain;
use tftp_core::path::FilePath;

use super::render::Role;
use crate::boot::ProfileName;
use crate::boot::inventory::Profile;
use crate::files::{Files, GetError, OpenFile};
use crate::rules::Naming;

/// Maximum size of a template in bytes.
const TEMPLATE_BYTES_MAX: u64 = 4 << 20;
/// Maximum size of a table in bytes: enough for 50,000 devices with 35 columns, also as JSON.
const TABLE_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of files that stay open. One rendering needs fewer, but a trial may include a file for each device.
const OPENED_MAX: usize = 256;

/// Files by their paths, with `None` for a path that had no file. Their content stays on the disk meanwhile.
pub(super) type Opened = BTreeMap<FilePath, Option<Arc<OpenFile>>>;

/// Opens each file once, so that a rendering that is retried sees the same versions.
pub(super) struct Inputs<'a> {
    naming: &'a Naming,
    files: &'a Files,
    /// The files that a change puts, and `None` for those that it removes. They hide the stored ones.
    pub(super) changes: Option<&'a Opened>,
    /// The profile whose template is rendered. Its files are stored under other names than those that templates use.
    pub(super) profile: Option<(&'a ProfileName, &'a Profile)>,
    pub(super) opened: Opened,
}

impl<'a> Inputs<'a> {
    pub(super) fn new(naming: &'a Naming, files: &'a Files) -> Self {
        Self {
            naming,
            files,
            changes: None,
            profile: None,
            opened: Opened::default(),
        }
    }

    /// Opens a template and its tables, which must exist.
    pub(super) async fn require(
        &mut self,
        template: &FilePath,
        tables: &[FilePath],
    ) -> Result<(Arc<OpenFile>, Vec<Arc<OpenFile>>), String> {
        let missing = |path| format!("there is no file {path}");
        let file = self.open(Role::Template, template).await?;
        let (file, mut opened) = (file.ok_or_else(|| missing(template))?, Vec::new());
        for path in tables {
            opened.push(self.open(Role::Table, path).await?.ok_or_else(|| missing(path))?);
        }
        Ok((file, opened))
    }

    /// Opens the file that `template` includes as `name`, if there is one.
    pub(super) async fn include(
        &mut self,
        template: &FilePath,
        name: &str,
    ) -> Result<Option<Arc<OpenFile>>, String> {
        let template = self.attached_name(template).unwrap_or_else(|| template.clone());
        for path in include_paths(&template, name) {
            let path = self.stored_name(&path).transpose()?.unwrap_or(path);
            if let Some(file) = self.open(Role::Template, &path).await? {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    fn attached_name(&self, stored: &FilePath) -> Option<FilePath> {
        let (directory, profile) = self.profile.map(|(name, profile)| (name.directory(), profile))?;
        let stored = stored.as_str().strip_prefix(&directory)?;
        let (name, _) = profile.files.iter().find(|(_, file)| file.stored == stored)?;
        FilePath::try_new(&format!("{directory}{name}")).ok()
    }

    /// The stored file of an attached source. Its author may name it with or without `.j2`. Any client reads the other
    /// attached files, so a template must not depend on them.
    fn stored_name(&self, attached: &FilePath) -> Option<Result<FilePath, String>> {
        let (directory, profile) = self.profile.map(|(name, profile)| (name.directory(), profile))?;
        let name = attached.as_str().strip_prefix(&directory)?;
        let spellings = [name, name.trim_end_matches(".j2"), &format!("{name}.j2")];
        let file = spellings.into_iter().find_map(|name| profile.files.get(name))?;
        Some(match profile.sources().any(|source| *source == file.stored) {
            true => Ok(FilePath::try_new(&format!("{directory}{}", file.stored)).ok()?),
            false => Err(format!(
                "`{name}` is included by a computed name: attach it as {name}.j2"
            )),
        })
    }

    async fn open(&mut self, role: Role, path: &FilePath) -> Result<Option<Arc<OpenFile>>, String> {
        if self.naming.is_write_only(path) {
            // The reason becomes an alarm, which anyone can read, so it must not name the file.
            return Err("a template cannot use a write-only file".to_owned());
        }
        // A rule names each table, but a request may choose what a template includes.
        let only_reader = || self.files.local(|state| self.naming.only_reader(state, path));
        if matches!(role, Role::Template) && only_reader().is_some() {
            return Err("a template must not be an upload, unless its upload rule is `public`".to_owned());
        }
        let changed = self.changes.and_then(|changes| changes.get(path));
        let file = match changed.or(self.opened.get(path)) {
            Some(known) => known.clone(),
            None => match self.files.open(path).await {
                Ok(file) => Some(Arc::new(file)),
                Err(GetError::NotFound(_)) if self.files.is_upstream(path) => {
                    return Err("this edge cache lacks a file that the template needs".to_owned());
                }
                Err(GetError::NotFound(_)) => None,
                Err(error @ GetError::Fetch(_)) => return Err(format!("{path}: {}", error_chain(&error))),
            },
        };
        if self.opened.len() < OPENED_MAX {
            self.opened.insert(path.clone(), file.clone());
        }
        match file.as_ref().and_then(|file| oversize(role, file.version.size)) {
            Some(reason) => Err(format!("{path}: {reason}")),
            None => Ok(file),
        }
    }
}

/// Where the file is looked for that the rendering of `template` includes as `name`: in the template's directory, and
/// then at the top. A name with a leading slash is only looked for at the top.
pub(super) fn include_paths(template: &FilePath, name: &str) -> Vec<FilePath> {
    let directory = template
        .as_str()
        .rsplit_once('/')
        .filter(|_| !name.starts_with('/'));
    let beside = directory.map(|(directory, _)| format!("{directory}/{name}"));
    let names = beside.iter().map(String::as_str).chain([name]);
    names.filter_map(|name| FilePath::try_new(name).ok()).collect()
}

/// Why a file of `size` bytes cannot be a template or table, if it is too large.
pub(super) fn oversize(role: Role, size: u64) -> Option<String> {
    let (kind, limit) = match role {
        Role::Template => ("templates", TEMPLATE_BYTES_MAX),
        Role::Table => ("tables", TABLE_BYTES_MAX),
    };
    (size > limit).then(|| format!("it has {size} bytes, but {kind} are limited to {limit}"))
}
