//! Validates and normalises file names into keys of the replicated map. Pure.
//!
//! A name is never passed to the operating system. It is only looked up in [`crate::state`], by exact, case-sensitive
//! comparison. Any spelling of `/etc/passwd` is either rejected or becomes the key `etc/passwd`, which exists only if a
//! client has stored a file under that name.

use std::borrow::Borrow;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Maximum length of a name in bytes: what fits into a 512-octet request with the mode `netascii` (RFC 2347, Packet
/// Formats: opcode 2, name, NUL, mode 8, NUL).
pub const PATH_BYTES_MAX: usize = 500;

/// A normalised file name: segments joined by single slashes, none of them empty, `.` or `..`.
///
/// The log stores it as a plain string, and it is not validated again on decoding. Replicas must agree on the meaning
/// of every entry, even if a later version rejects more names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FilePath(Box<str>);

/// Why a file name is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// Nothing is left of the name once it is normalised.
    #[error("file name is empty")]
    Empty,
    /// Longer than [`PATH_BYTES_MAX`].
    #[error("file name has {bytes} bytes, at most {PATH_BYTES_MAX} are allowed")]
    TooLong {
        /// The length of the normalised name in bytes.
        bytes: usize,
    },
    /// The name has a `..` segment. Only a client's request may have one, if it stays inside the tree.
    #[error("file name contains a \"..\" segment")]
    Climbs,
    /// The name has a control character or NUL, which could corrupt logs and terminals.
    #[error("file name contains the control character U+{code:04X}")]
    Control {
        /// The character's code point.
        code: u32,
    },
}

impl FilePath {
    /// Normalises a name from a client. Removes leading and doubled slashes (GRUB, curl) and `.` segments, and turns
    /// backslashes into slashes (Windows boot manager).
    ///
    /// # Errors
    /// When the name is empty, too long, or contains `..` or control characters.
    pub fn try_new(name: &str) -> Result<Self, PathError> {
        if let Some(control) = name.chars().find(|character| character.is_control()) {
            return Err(PathError::Control {
                code: u32::from(control),
            });
        }
        let mut normal = String::with_capacity(name.len());
        for segment in name.split(['/', '\\']) {
            match segment {
                "" | "." => {}
                ".." => return Err(PathError::Climbs),
                segment => {
                    if !normal.is_empty() {
                        normal.push('/');
                    }
                    normal.push_str(segment);
                }
            }
        }
        match normal.len() {
            0 => Err(PathError::Empty),
            bytes if bytes > PATH_BYTES_MAX => Err(PathError::TooLong { bytes }),
            _ => Ok(Self(normal.into_boxed_str())),
        }
    }

    /// The normalised name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether `name` has a `..` segment.
pub fn has_parent_segment(name: &str) -> bool {
    name.split(['/', '\\']).any(|segment| segment == "..")
}

/// Removes each `..` segment together with the directory before it, and leaves the rest as the client spelled it.
/// Returns `None` if the name leads above the top directory.
pub fn resolve_parents(name: &str) -> Option<String> {
    let segment = |part: &'_ str| part.trim_end_matches(['/', '\\']).to_owned();
    let mut parts = Vec::new();
    for part in name.split_inclusive(['/', '\\']) {
        if segment(part) == ".." {
            while matches!(segment(parts.pop()?).as_str(), "" | ".") {}
        } else {
            parts.push(part);
        }
    }
    Some(parts.concat())
}

/// Why no file can have the name that a client has requested; `None` if one can.
pub fn why_invalid(name: &str) -> Option<String> {
    match resolve_parents(name) {
        Some(inside) => FilePath::try_new(&inside).err().map(|error| error.to_string()),
        None => Some("file name leads above the top directory with \"..\"".to_owned()),
    }
}

/// Removes the 0xFF bytes that old boot ROMs append to a name: the DHCP end option (RFC 2132 §3.2).
pub fn without_end_option(name: &str) -> &str {
    name.trim_end_matches(|character| base::bytes::escaped_byte(character) == Some(0xff))
}

/// Paths sort like their strings, so a map keyed by path can be searched with a `&str`.
impl Borrow<str> for FilePath {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_spelling_of_a_name_is_one_key() {
        for name in [
            "etc/passwd",
            "/etc/passwd",
            "//etc///passwd",
            "\\etc\\passwd",
            "./etc/./passwd/",
            "/./etc/passwd",
        ] {
            assert_eq!(
                FilePath::try_new(name).unwrap().as_str(),
                "etc/passwd",
                "{name:?}"
            );
        }
        assert_eq!(FilePath::try_new("Etc/passwd").unwrap().as_str(), "Etc/passwd");
        assert_eq!(FilePath::try_new("...").unwrap().as_str(), "...");
        assert_eq!(FilePath::try_new("\\Boot\\BCD").unwrap().as_str(), "Boot/BCD");
        assert_eq!(FilePath::try_new("Größe.bin").unwrap().as_str(), "Größe.bin");
    }

    #[test]
    fn names_that_could_mean_something_else_are_refused() {
        for name in [
            "../etc/passwd",
            "a/../../etc/passwd",
            "..",
            "a\\..\\b",
            "/..//etc/passwd",
        ] {
            assert_eq!(FilePath::try_new(name), Err(PathError::Climbs), "{name:?}");
        }
        for name in ["", "/", "//", ".", "./", "\\"] {
            assert_eq!(FilePath::try_new(name), Err(PathError::Empty), "{name:?}");
        }
        assert_eq!(FilePath::try_new("a\0b"), Err(PathError::Control { code: 0 }));
        assert_eq!(
            FilePath::try_new("a\x1b[2J"),
            Err(PathError::Control { code: 0x1b })
        );
    }

    #[test]
    fn parent_segments_are_resolved_only_inside_the_tree() {
        for (name, resolved) in [
            ("bios/../images/vmlinuz", Some("images/vmlinuz")),
            ("/a/b/.//../../c/", Some("/c/")),
            ("\\a\\b\\..\\c", Some("\\a\\c")),
            ("a/..", Some("")),
            ("a/.../..b", Some("a/.../..b")),
            ("/./../a", None),
            ("a/../../a/b", None),
        ] {
            assert_eq!(resolve_parents(name).as_deref(), resolved, "{name}");
        }
    }

    #[test]
    fn longest_name_fits_a_request() {
        let longest = "x".repeat(PATH_BYTES_MAX);
        assert_eq!(
            FilePath::try_new(&format!("/{longest}")).unwrap().as_str(),
            longest
        );
        let bytes = PATH_BYTES_MAX + 1;
        assert_eq!(
            FilePath::try_new(&"x".repeat(bytes)),
            Err(PathError::TooLong { bytes })
        );
    }

    proptest! {
        #[test]
        fn accepted_names_are_normal_and_stay_so(name in "[a-c./\\\\\u{0}-\u{ff}]{0,24}") {
            if let Ok(path) = FilePath::try_new(&name) {
                let text = path.as_str();
                prop_assert!(!text.starts_with('/') && !text.ends_with('/') && !text.contains("//"));
                prop_assert!(!text.contains('\\'));
                prop_assert!(text.split('/').all(|segment| segment != ".." && segment != "."));
                prop_assert_eq!(FilePath::try_new(text), Ok(path.clone()));
            }
        }
    }
}
