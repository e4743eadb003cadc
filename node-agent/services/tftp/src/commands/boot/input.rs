//! The files of a boot profile, which come from the local disk or from URLs.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use cli::output;
use futures::TryStreamExt as _;
use tempfile::{NamedTempFile, TempPath};
use tftp_core::state::ContentHash;
use tftp_server::boot::content::{Content, HEAD_BYTES};

use crate::content::{hash_of, stored_name};

/// A file that has been read once.
#[derive(Debug)]
pub(super) struct Input {
    /// The last part of the path or URL.
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) sha256: ContentHash,
    /// `None` for an empty file.
    content: Option<Content>,
    /// Removes a temporary file on drop.
    _temporary: Option<TempPath>,
}

impl Input {
    /// Reads a file, or downloads a URL. An empty file is an error.
    pub(super) async fn open(given: &str) -> anyhow::Result<Self> {
        let input = Self::open_maybe_empty(given).await?;
        let name = &input.name;
        ensure!(input.content.is_some(), "reading {name}: the file is empty");
        Ok(input)
    }

    /// Like [`Input::open`], for files such as cloud-init's `meta-data`, which may be empty.
    pub(super) async fn open_maybe_empty(given: &str) -> anyhow::Result<Self> {
        if !given.starts_with("http://") && !given.starts_with("https://") {
            let name = given.rsplit('/').next().unwrap_or_default();
            return Self::hashed(name, given.into(), None).with_context(|| format!("reading {given}"));
        }
        // Messages name only the last part, because the rest of a URL may hold a password.
        let path = given.split(['?', '#']).next().unwrap_or_default();
        let name = path.rsplit(['/', '@']).next().unwrap_or_default();
        writeln!(output::stderr(), "downloading {name}")?;
        let mut chunks = crate::sources::download(given).await?;
        let mut file = temporary_file()?;
        while let Some(chunk) = chunks.try_next().await? {
            file.write_all(&chunk)
                .context("writing a temporary file; TMPDIR names another directory")?;
        }
        Self::hashed(name, file.path().to_owned(), Some(file.into_temp_path()))
            .with_context(|| format!("downloading {name}"))
    }

    /// Converts an iPXE script to UTF-8 without a byte-order mark, which iPXE would not recognise.
    pub(super) fn into_script(self) -> anyhow::Result<Self> {
        let text = base::read_text(&self.path)?;
        ensure!(
            text.starts_with(b"#!ipxe") || text.starts_with(b"#!gpxe"),
            "{} is no iPXE script: its first line must be `#!ipxe`",
            self.name
        );
        let mut file = temporary_file()?;
        file.write_all(&text).context("writing a temporary file")?;
        Self::hashed(&self.name, file.path().to_owned(), Some(file.into_temp_path()))
    }

    fn hashed(name: &str, path: PathBuf, temporary: Option<TempPath>) -> anyhow::Result<Self> {
        let (mut file, mut head) = (File::open(&path)?, Vec::new());
        ensure!(file.metadata()?.is_file(), "it is not a regular file");
        (&mut file).take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        Ok(Self {
            name: name.to_owned(),
            path,
            sha256: hash_of(head.as_slice().chain(file))?,
            content: (!head.is_empty()).then(|| Content::of(&head)),
            _temporary: temporary,
        })
    }

    pub(super) fn content(&self) -> Content {
        self.content.unwrap_or(Content::Other)
    }

    /// The name in the profile's directory.
    pub(super) fn stored_name(&self) -> String {
        stored_name(self.sha256, &self.name)
    }
}

fn temporary_file() -> anyhow::Result<NamedTempFile> {
    let file = NamedTempFile::new()
        .or_else(|error| NamedTempFile::new_in(member::group::POD_VOLUME).map_err(|_| error));
    file.context("creating a temporary file")
}
