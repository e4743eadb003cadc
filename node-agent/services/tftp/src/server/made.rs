//! Makes files for single clients: reads a template and its tables from the group, and fills the template in.

use std::collections::VecDeque;
use std::net::IpAddr;

use bytes::Bytes;
use minijinja::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;

use crate::files::{Files, GetError, OpenFile, with_causes};
use crate::names::Terms;
use crate::path::FilePath;
use crate::state::FileVersion;
use crate::template::{Variables, fill_in, table};

/// The largest template or table, in bytes: a table of ten thousand phones.
const SOURCE_BYTES_MAX: u64 = 4 << 20;
/// Parsed tables that are kept: as many as one rule may have.
const TABLES_MAX: usize = 8;
/// Templates that are filled in at the same time; further ones wait.
const FILLS_MAX: usize = 4;

/// Makes the files. After a power failure all phones ask at once, so they share the parsed tables and take turns.
#[derive(Debug)]
pub(crate) struct Maker {
    /// The one that was used last is at the back.
    tables: Mutex<VecDeque<(FilePath, FileVersion, Value)>>,
    fills: Semaphore,
}

impl Default for Maker {
    fn default() -> Self {
        Self {
            tables: Mutex::default(),
            fills: Semaphore::new(FILLS_MAX),
        }
    }
}

impl Maker {
    /// The file for a client whose name led to the template `path` on these terms.
    ///
    /// # Errors
    /// In words for whoever wrote the template.
    pub(crate) async fn make(
        &self,
        files: &Files,
        path: &FilePath,
        terms: &Terms,
        client: IpAddr,
    ) -> Result<Bytes, String> {
        // Before the turn, because opening may wait for another member.
        let template = open(files, path).await?;
        let mut opened = Vec::new();
        for path in terms.tables.iter().flatten() {
            opened.push((path, open(files, path).await?));
        }
        let _turn = self.fills.acquire().await.map_err(|error| error.to_string())?;
        let mut tables = Vec::new();
        for (path, file) in opened {
            tables.push((path.clone(), self.table(path, &file).await?));
        }
        let (path, template, groups) = (path.clone(), read(&template).await?, terms.groups.clone());
        // A loop over a large table takes a while, and running downloads must not wait for it.
        let made = spawn_blocking(move || {
            let template =
                str::from_utf8(&template).map_err(|_| format!("the template {path} is not UTF-8"))?;
            let variables = Variables {
                client,
                groups: &groups,
                tables: tables.iter().map(|(path, rows)| (path, rows.clone())).collect(),
            };
            fill_in(template, &variables).map_err(|error| format!("the template {path}: {error}"))
        });
        made.await.map_err(|error| error.to_string())?.map(Bytes::from)
    }

    async fn table(&self, path: &FilePath, file: &OpenFile) -> Result<Value, String> {
        let mut tables = self.tables.lock().await;
        let place = tables.iter().position(|(known, ..)| known == path);
        let rows = match place.and_then(|place| tables.remove(place)) {
            Some((_, version, rows)) if version.content == file.version.content => rows,
            _ => {
                let bytes = read(file).await?;
                let parsed = spawn_blocking(move || table(&bytes)).await;
                let parsed = parsed.map_err(|error| error.to_string())?;
                parsed.map_err(|error| format!("the table {path}: {error}"))?
            }
        };
        if tables.len() == TABLES_MAX {
            tables.pop_front();
        }
        tables.push_back((path.clone(), file.version, rows.clone()));
        Ok(rows)
    }
}

async fn open(files: &Files, path: &FilePath) -> Result<OpenFile, String> {
    let file = files.open(path).await.map_err(|error| match error {
        GetError::NotFound(path) => format!("there is no file {path}"),
        error @ GetError::Fetch(_) => with_causes(&error),
    })?;
    let size = file.version.size;
    if size > SOURCE_BYTES_MAX {
        return Err(format!("{path} has {size} bytes: it may have {SOURCE_BYTES_MAX}"));
    }
    Ok(file)
}

async fn read(file: &OpenFile) -> Result<Vec<u8>, String> {
    let (mut bytes, size) = (Vec::new(), file.version.size);
    while (bytes.len() as u64) < size {
        let piece = file.piece(bytes.len() as u64..size).await;
        bytes.extend_from_slice(&piece.map_err(|error| with_causes(&error))?);
    }
    Ok(bytes)
}
