//! Reloads files such as tokens and certificates when they change.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::time::Instant;

use crate::{Settled, TextInput, blocking};

/// How often the files are checked for changes. A kubelet takes up to a minute to update a mounted Secret.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Largest size of each file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Parses the files' contents, which are passed in the order of the paths.
type Parse<T> = dyn Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync;

/// A value parsed from one or more files, and reloaded while [`Reloadable::watch`] runs. If changed files are invalid,
/// the previous value stays in effect. Clones share the value.
pub struct Reloadable<T>(Arc<Files<T>>);

struct Files<T> {
    /// What the files hold, for messages.
    what: &'static str,
    inputs: Vec<TextInput>,
    parse: Box<Parse<T>>,
    loaded: RwLock<Loaded<T>>,
}

struct Loaded<T> {
    value: T,
    /// The contents from which `value` was parsed.
    contents: Vec<Vec<u8>>,
    /// Why the last reload failed.
    alarm: Option<String>,
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reloadable({})", self.0.names())
    }
}

impl<T: Send + Sync + 'static> Reloadable<T> {
    /// Reads and parses the files. `what` names their contents in messages, such as `certificate`. Each file may have
    /// up to 1 MiB. Byte-order marks and UTF-16 are accepted; see [`read_text`](crate::read_text).
    ///
    /// # Errors
    /// When a file cannot be read, or `parse` rejects the contents. The message names the files.
    pub fn open(
        what: &'static str,
        paths: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        Self::load(what, paths.into_iter().map(TextInput::File).collect(), parse)
    }

    /// Like [`Reloadable::open`], for texts that may be in memory instead of in files.
    ///
    /// # Errors
    /// As [`Reloadable::open`].
    pub fn load(
        what: &'static str,
        inputs: Vec<TextInput>,
        parse: impl Fn(&[Vec<u8>]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let parsed = read_all(&inputs).and_then(|contents| Ok((parse(&contents)?, contents)));
        let (value, contents) =
            parsed.map_err(|error| format!("the {what} in {}: {error}", names_of(&inputs)))?;
        Ok(Self(Arc::new(Files {
            what,
            inputs,
            parse: Box::new(parse),
            loaded: RwLock::new(Loaded {
                value,
                contents,
                alarm: None,
            }),
        })))
    }

    /// Calls `read` with the current value. A lock is held meanwhile, so `read` must be short.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.0.loaded(|loaded| read(&loaded.value))
    }

    /// Why the last reload failed; `None` if the current files are in use.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.0.loaded(|loaded| loaded.alarm.clone())
    }

    /// Checks the files once a second, and reloads them when a change has [`Settled`]. Calls `report` with
    /// [`Reloadable::alarm`] whenever the value or the alarm changes. The future ends when all clones have been dropped;
    /// one call covers all of them.
    pub fn watch<R: Fn(Option<&str>) + Send>(
        &self,
        report: R,
    ) -> impl Future<Output = ()> + Send + use<T, R> {
        let loaded = self.0.loaded(|loaded| loaded.contents.clone());
        poll(Arc::downgrade(&self.0), loaded, report)
    }
}

async fn poll<T>(files: Weak<Files<T>>, loaded: Vec<Vec<u8>>, report: impl Fn(Option<&str>)) {
    let mut settled = Settled::new(Ok(loaded));
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(files) = files.upgrade() else {
            return;
        };
        let inputs = files.inputs.clone();
        let contents = blocking(move || read_all(&inputs)).await;
        let contents = contents.unwrap_or_else(|error| Err(error.to_string()));
        if files.reload(settled.after(contents, Instant::now()).clone()) {
            let alarm = files.loaded(|loaded| loaded.alarm.clone());
            report(alarm.as_deref());
        }
    }
}

impl<T> Files<T> {
    fn names(&self) -> String {
        names_of(&self.inputs)
    }

    fn loaded<R>(&self, read: impl FnOnce(&Loaded<T>) -> R) -> R {
        read(&self.loaded.read())
    }

    /// Parses the contents if they have changed. Returns whether the value or the alarm changed.
    fn reload(&self, contents: Result<Vec<Vec<u8>>, String>) -> bool {
        let parsed = match contents {
            Ok(same) if self.loaded(|loaded| loaded.contents == same) => Ok(None),
            Ok(new) => (self.parse)(&new).map(|value| Some((value, new))),
            Err(error) => Err(error),
        };
        let mut loaded = self.loaded.write();
        let alarm = match parsed {
            Ok(None) => None,
            Ok(Some((value, contents))) => {
                *loaded = Loaded {
                    value,
                    contents,
                    alarm: None,
                };
                return true;
            }
            Err(error) => Some(format!(
                "the {} in {} cannot be reloaded, so the previous version stays in use: {error}",
                self.what,
                self.names()
            )),
        };
        let is_new = loaded.alarm != alarm;
        loaded.alarm = alarm;
        is_new
    }
}

fn names_of(inputs: &[TextInput]) -> String {
    let names: Vec<_> = inputs.iter().map(TextInput::to_string).collect();
    names.join(", ")
}

fn read_all(inputs: &[TextInput]) -> Result<Vec<Vec<u8>>, String> {
    let read = |input: &TextInput| {
        input.read(FILE_BYTES_MAX).map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => error.to_string(),
            _ => format!("cannot read {input}: {error}"),
        })
    };
    inputs.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn changed_file_is_reloaded_and_an_invalid_one_keeps_the_old_value() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let open = || {
            Reloadable::open("number", vec![path.clone()], |contents| {
                let text = String::from_utf8_lossy(&contents[0]);
                text.parse::<u32>().map_err(|error| error.to_string())
            })
        };
        let missing = open().unwrap_err();
        assert!(
            missing.starts_with("the number in ") && missing.contains("cannot read"),
            "{missing}"
        );
        fs::write(&path, "1").unwrap();
        let number = open().unwrap();
        let (sender, mut reports) = mpsc::unbounded_channel();
        let watching = number.watch(move |alarm| sender.send(alarm.map(str::to_owned)).unwrap());
        let checks = async {
            for (text, value, is_used) in [("2", 2, true), ("x", 2, false), ("3", 3, true)] {
                let new = path.with_extension("new");
                fs::write(&new, text).unwrap();
                fs::rename(new, &path).unwrap();
                let report = reports.recv().await.unwrap();
                assert_eq!(
                    (number.read(|value| *value), report.is_none()),
                    (value, is_used),
                    "{text}"
                );
                assert_eq!(report, number.alarm());
            }
            drop(number);
        };
        tokio::join!(watching, checks);
    }
}
