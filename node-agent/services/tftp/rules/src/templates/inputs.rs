//! Opens the files of one rendering: the template, its tables, and what it includes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::error_chain;
use tftp_files::files::{Files, GetError, OpenFile};
use tftp_files::path::FilePath;

use super::faults::Versions;
use crate::Naming;

/// Maximum size of a template or table in bytes: enough for a table of ten thousand phones.
const SOURCE_BYTES_MAX: u64 = 4 << 20;

/// Files by their paths, with `None` for a path that had no file. Their content stays on the disk meanwhile.
#[derive(Clone, Default)]
pub(super) struct Opened(BTreeMap<FilePath, Option<Arc<OpenFile>>>);

/// Opens each file once, so that a rendering that is retried sees the same versions.
pub(super) struct Inputs<'a> {
    naming: &'a Naming,
    files: &'a Files,
    pub(super) opened: Opened,
}

impl<'a> Inputs<'a> {
    /// Uses the files in `opened` instead of the current ones.
    pub(super) const fn new(naming: &'a Naming, files: &'a Files, opened: Opened) -> Self {
        Self {
            naming,
            files,
            opened,
        }
    }

    /// Opens a template or table that must exist.
    pub(super) async fn require(&mut self, path: &FilePath) -> Result<Arc<OpenFile>, String> {
        let file = self.open(path).await?;
        file.ok_or_else(|| format!("there is no file {path}"))
    }

    /// Opens the file that `template` includes as `name`, if there is one.
    pub(super) async fn include(
        &mut self,
        template: &FilePath,
        name: &str,
    ) -> Result<Option<Arc<OpenFile>>, String> {
        for path in include_paths(template, name) {
            if let Some(file) = self.open(&path).await? {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    async fn open(&mut self, path: &FilePath) -> Result<Option<Arc<OpenFile>>, String> {
        if self.naming.is_write_only(path) {
            // The reason becomes an alarm, which anyone can read, so it must not name the file.
            return Err("a template cannot use a write-only file".to_owned());
        }
        if !self.opened.0.contains_key(path) {
            let file = match self.files.open(path).await {
                Ok(file) => Some(Arc::new(file)),
                Err(GetError::NotFound(_)) => None,
                Err(error @ GetError::Fetch(_)) => return Err(format!("{path}: {}", error_chain(&error))),
            };
            self.opened.0.insert(path.clone(), file);
        }
        let file = self.opened.0[path].clone();
        match file.as_ref().and_then(|file| oversize(file.version.size)) {
            Some(reason) => Err(format!("{path}: {reason}")),
            None => Ok(file),
        }
    }
}

impl Opened {
    /// The paths that had a file.
    pub(super) fn paths(&self) -> impl Iterator<Item = &FilePath> {
        self.0
            .iter()
            .filter_map(|(path, file)| file.as_ref().map(|_| path))
    }

    /// Whether `path` was looked up and had no file.
    pub(super) fn lacks(&self, path: &FilePath) -> bool {
        self.0.get(path).is_some_and(Option::is_none)
    }

    pub(super) fn versions(&self) -> Versions {
        let version = |file: &Option<Arc<OpenFile>>| file.as_ref().map(|file| file.version.version);
        self.0
            .iter()
            .map(|(path, file)| (path.clone(), version(file)))
            .collect()
    }

    /// Whether a path that both have looked up differs in its content.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        let content = |file: &Option<Arc<OpenFile>>| file.as_ref().map(|file| file.version.content);
        let mut files = self.0.iter();
        files.any(|(path, file)| {
            other
                .0
                .get(path)
                .is_some_and(|other| content(other) != content(file))
        })
    }
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.versions().fmt(f)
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
pub(super) fn oversize(size: u64) -> Option<String> {
    (size > SOURCE_BYTES_MAX)
        .then(|| format!("it has {size} bytes, but templates and tables are limited to {SOURCE_BYTES_MAX}"))
}
