//! The files of a boot profile, which come from the local disk or from URLs.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use cli::output;
use futures::TryStreamExt as _;
use sha2::{Digest as _, Sha256};
use tempfile::{NamedTempFile, TempPath};
use tftp_server::boot::content::{Content, HEAD_BYTES};
use tftp_server::boot::inventory::is_name_character;
use tftp_server::boot::route::DIGEST_CHARS;

/// Size limit for a download. The largest initrds, which hold a whole live system, have about 2 GiB.
const DOWNLOAD_BYTES_MAX: u64 = 8 << 30;
/// Maximum characters of a file's own name that its stored name keeps.
const NAME_CHARS_MAX: usize = 40;

/// A file that has been read once.
#[derive(Debug)]
pub(super) struct Input {
    /// The last part of the path or URL.
    name: String,
    place: Place,
    sha256: String,
    /// `None` for an empty file.
    content: Option<Content>,
}

#[derive(Debug)]
enum Place {
    Given(PathBuf),
    /// The file is removed on drop.
    Temporary(TempPath),
}

impl Input {
    /// Reads a file, or downloads a URL. An empty file is an error.
    pub(super) async fn open(given: &str) -> anyhow::Result<Self> {
        let input = Self::open_maybe_empty(given).await?;
        ensure!(
            input.content.is_some(),
            "reading {}: the file is empty",
            input.name
        );
        Ok(input)
    }

    /// Like [`Input::open`], for files such as cloud-init's `meta-data`, which may be empty.
    pub(super) async fn open_maybe_empty(given: &str) -> anyhow::Result<Self> {
        if !given.starts_with("http://") && !given.starts_with("https://") {
            let name = given.rsplit('/').next().unwrap_or_default();
            return Self::hashed(name, Place::Given(given.into()))
                .with_context(|| format!("reading {given}"));
        }
        // Messages name only the last part, because the rest of a URL may hold a password.
        let name = given
            .split(['?', '#'])
            .next()
            .and_then(|path| path.rsplit(['/', '@']).next());
        let name = name.unwrap_or_default();
        writeln!(output::stderr(), "downloading {name}")?;
        let mut chunks = Box::pin(crate::sources::download(given, DOWNLOAD_BYTES_MAX).await?);
        let mut file = temporary_file()?;
        while let Some(chunk) = chunks.try_next().await? {
            file.write_all(&chunk)
                .context("writing a temporary file; TMPDIR names another directory")?;
        }
        Self::hashed(name, Place::Temporary(file.into_temp_path()))
            .with_context(|| format!("downloading {name}"))
    }

    /// Converts an iPXE script to UTF-8 without a byte-order mark, which iPXE would not recognise.
    pub(super) fn into_script(self) -> anyhow::Result<Self> {
        let text = base::read_text(self.path())?;
        ensure!(
            text.starts_with(b"#!ipxe") || text.starts_with(b"#!gpxe"),
            "{} is no iPXE script: its first line must be `#!ipxe`",
            self.name
        );
        let mut file = temporary_file()?;
        file.write_all(&text).context("writing a temporary file")?;
        Self::hashed(&self.name, Place::Temporary(file.into_temp_path()))
    }

    fn hashed(name: &str, place: Place) -> anyhow::Result<Self> {
        let (mut file, mut hash, mut buffer) = (File::open(place.path())?, Sha256::new(), vec![0; 256 << 10]);
        let metadata = file.metadata()?;
        ensure!(metadata.is_file(), "it is not a regular file");
        let mut head = Vec::new();
        (&mut file).take(HEAD_BYTES as u64).read_to_end(&mut head)?;
        hash.update(&head);
        while let read @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..read]);
        }
        Ok(Self {
            name: name.to_owned(),
            place,
            sha256: hex::encode(hash.finalize()),
            content: (!head.is_empty()).then(|| Content::of(&head)),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn content(&self) -> Content {
        self.content.unwrap_or(Content::Other)
    }

    pub(super) fn path(&self) -> &Path {
        self.place.path()
    }

    pub(super) fn sha256(&self) -> &str {
        &self.sha256
    }

    /// The name in the profile's directory. It changes with the content, so that a new version replaces no file that a
    /// booting machine still needs.
    pub(super) fn stored_name(&self) -> String {
        let name = self
            .name
            .chars()
            .filter(|character| is_name_character(*character));
        format!(
            "{}-{}",
            &self.sha256[..DIGEST_CHARS],
            String::from_iter(name.take(NAME_CHARS_MAX))
        )
    }
}

impl Place {
    fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Temporary(path) => path,
        }
    }
}

fn temporary_file() -> anyhow::Result<NamedTempFile> {
    let file = NamedTempFile::new()
        .or_else(|error| NamedTempFile::new_in(member::group::POD_VOLUME).map_err(|_| error));
    file.context("creating a temporary file")
}
