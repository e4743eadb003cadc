//! What a group began from. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a group began from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GroupOrigin {
    /// `Empty`, `Backup`, or `Recovery` from a surviving member. Later versions may add others.
    #[cfg_attr(feature = "resources", schemars(length(max = 32)))]
    pub kind: String,
    /// The backup and the selected moment, in words. Unset if a version before log format 13 restored the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(length(max = 1024)))]
    pub backup: Option<String>,
    /// The last restored log index of the former group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_index: Option<i64>,
    /// The time of the last restored change, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(length(max = 40)))]
    pub last_change: Option<String>,
}

impl GroupOrigin {
    /// The kind of a group that was bootstrapped without data.
    pub const EMPTY: &str = "Empty";
    /// The kind of a restored group.
    pub const BACKUP: &str = "Backup";
    /// The kind of a group that `recover` has made.
    pub const RECOVERY: &str = "Recovery";
    /// Maximum number of characters in [`GroupOrigin::backup`].
    pub const BACKUP_CHARS_MAX: usize = 1024;

    /// An origin of this kind, without details.
    #[must_use]
    pub fn new(kind: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            ..Self::default()
        }
    }
}

impl fmt::Display for GroupOrigin {
    /// Continues the words "the group".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind.as_str() {
            Self::EMPTY => f.write_str("began empty"),
            Self::RECOVERY => f.write_str("was recovered from a surviving member"),
            _ => write!(
                f,
                "was restored from {}",
                self.backup.as_deref().unwrap_or("a backup")
            ),
        }?;
        match self.last_change.as_ref().zip(self.last_index) {
            Some((time, index)) => write!(f, "; the last restored change is of {time} (index:{index})"),
            None => Ok(()),
        }
    }
}
