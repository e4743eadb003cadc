//! Names of the backups in an archive. No I/O.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The name of a backup: its creation time, and optionally a name given by the user, as in
/// `20261221T093615.250Z_before-upgrade`. Names sort by time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct BackupName {
    /// The creation time, truncated to milliseconds.
    taken: Timestamp,
    given: Option<String>,
}

impl BackupName {
    /// The name of a backup that is taken now.
    pub(super) fn new(now: Timestamp, given: Option<String>) -> Self {
        let taken = Timestamp::from_millisecond(now.as_millisecond()).unwrap_or(now);
        Self { taken, given }
    }

    /// The creation time.
    pub(super) fn taken(&self) -> Timestamp {
        self.taken
    }

    /// Whether the user gave it a name, which protects it from retention.
    pub(super) const fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Whether continuous backup took it, as the start of a replay.
    pub(super) fn is_base(&self) -> bool {
        self.given.as_deref() == Some(BASE)
    }

    /// Whether `text` selects this backup: it is either the full name or the user's name for it.
    pub(super) fn matches(&self, text: &str) -> bool {
        self.given.as_deref() == Some(text)
            || self.to_string() == text
            || (self.given.is_none() && self.time() == text)
    }

    fn time(&self) -> String {
        self.taken.strftime(TIME).to_string()
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.time())?;
        match &self.given {
            Some(given) => write!(f, "_{given}"),
            None => Ok(()),
        }
    }
}

impl FromStr for BackupName {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (time, given) = match text.split_once('_') {
            Some((time, given)) => (time, Some(checked(given)?)),
            None => (text, None),
        };
        let taken = jiff::fmt::strtime::parse(TIME, time).and_then(|time| time.to_datetime());
        let taken = taken.and_then(|time| jiff::tz::Offset::UTC.to_timestamp(time));
        let taken = taken.with_context(|| format!("`{}` is not a valid backup name", text.escape_debug()))?;
        let name = Self { taken, given };
        // Only the canonical spelling is valid, because the file is looked up by the formatted name.
        ensure!(
            name.to_string() == text,
            "`{}` is not a valid backup name",
            text.escape_debug()
        );
        Ok(name)
    }
}

impl From<BackupName> for String {
    fn from(name: BackupName) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for BackupName {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        text.parse()
    }
}

/// Validates a backup name given by the user.
pub(super) fn checked(given: &str) -> anyhow::Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    ensure!(
        (1..=GIVEN_BYTES_MAX).contains(&given.len()) && given.bytes().all(is_allowed),
        "`{}` cannot be the name of a backup: use 1 to {GIVEN_BYTES_MAX} letters, digits, `-` or `.`",
        given.escape_debug()
    );
    Ok(given.to_owned())
}

/// The name of base backups. As named backups they neither count towards `--keep-last` nor are removed by it, in any
/// version. No Kubernetes resource has capitals in its name.
pub(super) const BASE: &str = "PITR-base";

/// The time format in names. It has no colons, which some file systems forbid (ISO 8601-1:2019 §5.4.2.1).
const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";

/// The maximum length of a Kubernetes object name. In Kubernetes, a backup is named after its resource.
const GIVEN_BYTES_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for text in ["20261221T093615.000Z", "20261221T093615.000Z_before-upgrade.2"] {
            assert_eq!(text.parse::<BackupName>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "20261221",
            "20261321T093615.000Z",
            "20261221T093615Z",
            "20261221T093615.000Z_",
            "20261221T093615.000Z_a/b",
        ] {
            assert!(text.parse::<BackupName>().is_err(), "{text}");
        }
    }

    #[test]
    fn backup_matches_its_full_name_or_the_given_one() {
        let name: BackupName = "20261221T093615.000Z_before".parse().unwrap();
        assert!(name.matches("before") && name.matches("20261221T093615.000Z_before"));
        assert!(!name.matches("20261221T093615.000Z") && !name.matches("bef"));
    }
}
