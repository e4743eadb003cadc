//! File sources: directories and URLs that a TFTP group syncs its files from.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Bytes;

/// A file source: a directory or URL from which the leader syncs files into the group. A synced file is removed when it
/// disappears from its source. A name that a source has belongs to it, also if a command or client stored it first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "type",
    rename_all = "lowercase",
    rename_all_fields = "camelCase",
    deny_unknown_fields
)]
pub enum FileSource {
    /// The files below a directory, such as a mounted ConfigMap. Symbolic links never lead
    /// outside the directory. Names that begin with `..` are skipped.
    Directory {
        /// The source's name. It must be unique and stable, because each file records its source by name.
        name: String,
        /// Absolute path of the directory.
        directory: PathBuf,
        /// Directory prefix for the file names, without a slash at either end: `pxe` gives `pxe/NAME`. May be empty.
        #[serde(default)]
        prefix: String,
        /// The name of the only member that reads the directory. Default: the leader, whichever member that is.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        member: Option<String>,
        /// Whether uploads below the prefix are written back to the directory. It needs `member`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        writable: bool,
    },
    /// One file, over HTTP or HTTPS.
    Http {
        /// The source's name. It must be unique and stable, because each file records its source by name.
        name: String,
        /// URL of the file, `http://` or `https://`.
        url: String,
        /// Expected hex SHA-256 of the file. A download that does not match is rejected.
        sha256: String,
        /// The name that clients request.
        path: String,
        /// Maximum size of the download.
        #[serde(default = "default_bytes_max")]
        bytes_max: Bytes,
        /// PEM bundle of the CAs to trust for the server's certificate. Default: the system's CAs.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca_file: Option<PathBuf>,
    },
}

impl FileSource {
    /// The source's name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Directory { name, .. } | Self::Http { name, .. } => name,
        }
    }

    fn validate(&self) -> Result<(), String> {
        let name = self.name();
        let is_label = |name: &str| {
            (1..=NAME_BYTES_MAX).contains(&name.len())
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        };
        if !is_label(name) && name != LOCAL_ROOT {
            return Err(format!(
                "sources: the name `{}` must be 1 to {NAME_BYTES_MAX} lowercase letters, digits or `-`",
                name.escape_debug()
            ));
        }
        let wrong = match self {
            Self::Directory { directory, .. } if !directory.is_absolute() => {
                format!("directory is `{}`: it must be absolute", directory.display())
            }
            Self::Directory { prefix, .. } if prefix.len() > PATH_BYTES_MAX => {
                format!(
                    "prefix has {} bytes: it must have at most {PATH_BYTES_MAX}",
                    prefix.len()
                )
            }
            Self::Directory {
                writable: true,
                member: None,
                ..
            } => "writable needs `member`, the machine whose directory gets the uploads".to_owned(),
            Self::Http { url, .. } if !url.starts_with("http://") && !url.starts_with("https://") => {
                // The URL is not shown: it may hold a password.
                "url must begin with http:// or https://".to_owned()
            }
            Self::Http { sha256, .. } if !is_sha256(sha256) => {
                format!("sha256 is `{sha256}`: it must be 64 hexadecimal digits")
            }
            Self::Http { path, .. } if path.is_empty() || path.len() > PATH_BYTES_MAX => {
                format!(
                    "path has {} bytes: it must have 1 to {PATH_BYTES_MAX}",
                    path.len()
                )
            }
            Self::Http {
                bytes_max: Bytes(0), ..
            } => "bytesMax is 0: it must be at least 1".to_owned(),
            Self::Directory { .. } | Self::Http { .. } => return Ok(()),
        };
        Err(format!("sources: {name}: {wrong}"))
    }
}

/// Checks the sources of a group; the error names the source and the field.
pub(super) fn validate(sources: &[FileSource]) -> Result<(), String> {
    if sources.len() > SOURCES_MAX {
        return Err(format!(
            "{} sources are given: at most {SOURCES_MAX} are allowed",
            sources.len()
        ));
    }
    for (index, source) in sources.iter().enumerate() {
        source.validate()?;
        if sources[..index].iter().any(|other| other.name() == source.name()) {
            return Err(format!("sources: two have the name `{}`", source.name()));
        }
    }
    let mut writable = Vec::from_iter(sources.iter().filter_map(|source| match source {
        FileSource::Directory {
            prefix,
            writable: true,
            ..
        } => Some(format!("/{}/", prefix.trim_matches('/')).replace("//", "/")),
        _ => None,
    }));
    writable.sort();
    match writable.windows(2).any(|pair| pair[1].starts_with(&pair[0])) {
        true => Err(
            "sources: the prefixes of two writable ones overlap, so an upload would belong to both"
                .to_owned(),
        ),
        false => Ok(()),
    }
}

fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(super) const fn default_bytes_max() -> Bytes {
    Bytes::gibi(1)
}

/// Name of the source that `quorate-agent local --tftp-root` adds. It contains a space, so it cannot collide with a
/// user's source.
pub const LOCAL_ROOT: &str = "local --tftp-root";

/// Maximum number of sources, because the leader polls each of them.
const SOURCES_MAX: usize = 64;

/// Maximum length of a file source's name. Pod volumes are named after their sources, so the limit is that of a DNS
/// label (RFC 1035 §2.3.4).
const NAME_BYTES_MAX: usize = 63;

/// Maximum length of a file name in a TFTP request.
const PATH_BYTES_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<(), String> {
        let sources: Vec<FileSource> =
            serde_json::from_str(&format!("[{json}]")).map_err(|error| error.to_string())?;
        validate(&sources)
    }

    const HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[test]
    fn sources_are_read_with_defaults() {
        read(r#"{"type":"directory","name":"boot","directory":"/sources/boot"}"#).unwrap();
        let http =
            format!(r#"{{"type":"http","name":"k","url":"https://h/k","sha256":"{HASH}","path":"k"}}"#);
        read(&http).unwrap();
        let FileSource::Http {
            bytes_max, ca_file, ..
        } = serde_json::from_str(&http).unwrap()
        else {
            panic!("{http}");
        };
        assert_eq!((bytes_max, ca_file), (Bytes(1 << 30), None));
    }

    #[test]
    fn wrong_sources_are_named() {
        let http = |from: &str, to: &str| {
            let good =
                format!(r#"{{"type":"http","name":"k","url":"http://h/k","sha256":"{HASH}","path":"k"}}"#);
            assert!(good.contains(from), "{from}");
            good.replace(from, to)
        };
        for (json, part) in [
            (r#"{"type":"directory","name":"Boot","directory":"/b"}"#.to_owned(), "`Boot`"),
            (r#"{"type":"directory","name":"b","directory":"b"}"#.to_owned(), "must be absolute"),
            (r#"{"type":"directory","name":"b","directory":"/b","url":"x"}"#.to_owned(), "`url`"),
            (r#"{"type":"directory","name":"b","directory":"/b"},{"type":"directory","name":"b","directory":"/c"}"#.to_owned(), "two have the name `b`"),
            (http("http://", "ftp://"), "must begin with http"),
            (http("ba78", "ba7"), "64 hexadecimal digits"),
            (http(r#""path":"k""#, r#""path":"""#), "path has 0 bytes"),
            (http(r#""path":"k""#, r#""path":"k","bytesMax":0"#), "bytesMax is 0"),
        ] {
            let error = read(&json).unwrap_err();
            assert!(error.contains(part), "{error}, expected {part}");
        }
    }
}
