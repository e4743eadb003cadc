//! Case-insensitive lookup of files. Pure.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use super::TftpState;
use crate::path::FilePath;

/// Index of the names that are not all lower case, as (lower-case form, name) pairs. It is built on the first lookup,
/// so only groups with `ignoreCase` pay for it, and is updated on every change from then on.
#[derive(Debug, Default)]
pub(super) struct Folded(OnceLock<BTreeSet<(String, String)>>);

impl Folded {
    pub(super) fn insert(&mut self, path: &FilePath) {
        if let Some(names) = self.0.get_mut() {
            names.extend(entry(path));
        }
    }

    pub(super) fn remove(&mut self, path: &FilePath) {
        if let Some(names) = self.0.get_mut()
            && let Some(entry) = entry(path)
        {
            names.remove(&entry);
        }
    }
}

fn entry(path: &FilePath) -> Option<(String, String)> {
    let (name, lower) = (path.as_str(), path.as_str().to_lowercase());
    (lower != name).then(|| (lower, name.to_owned()))
}

impl TftpState {
    /// The alphabetically first file whose name equals `path`, ignoring case.
    pub fn find_ignoring_case(&self, path: &FilePath) -> Option<&FilePath> {
        let names = self
            .folded
            .0
            .get_or_init(|| self.files.keys().filter_map(entry).collect());
        let lower = path.as_str().to_lowercase();
        let next = names.range((lower.clone(), String::new())..).next();
        let mixed = next.filter(|(folded, _)| *folded == lower).map(|(_, name)| name);
        let files = mixed
            .into_iter()
            .chain([&lower])
            .filter_map(|name| self.files.get_key_value(name.as_str()));
        files.map(|(path, _)| path).min()
    }
}

#[cfg(test)]
mod tests {
    use replication::{LogTime, State as _};

    use super::*;
    use crate::state::{Command, ContentHash, NewFile};

    #[test]
    fn index_follows_each_change() {
        let (mut state, at) = (TftpState::default(), LogTime { unix_ms: 1, index: 1 });
        let path = |name| FilePath::try_new(name).unwrap();
        let put = |name| Command::PutNew {
            file: NewFile {
                path: path(name),
                content: ContentHash([1; 32]),
                size: 1,
            },
            limits: crate::state::FileLimits {
                files_max: 9,
                content_bytes_max: 9,
            },
        };
        let remove = |name| Command::Remove { path: path(name) };
        for (command, found) in [
            (put("Bce"), None),
            (put("bcd"), Some("bcd")),
            (put("Bcd"), Some("Bcd")),
            (put("BCd"), Some("BCd")),
            (remove("BCd"), Some("Bcd")),
            (remove("Bcd"), Some("bcd")),
            (remove("bcd"), None),
        ] {
            state.apply(at, command);
            assert_eq!(
                state.find_ignoring_case(&path("bCD")).map(FilePath::as_str),
                found
            );
        }
    }
}
