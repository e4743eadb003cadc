//! The two documents of a group's configuration, each of which has one owner. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::group::KIND;

/// A hub's certificate and key, after the object that holds them. They are in no document.
pub const CERTIFICATE: [&str; 3] = ["service.tls", "service.tls.certFile", "service.tls.keyFile"];

/// Options that one owner supplies together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Document {
    /// `addresses`, `virtualMac`, `timing` and `continuousBackup`.
    Group,
    /// The options in `service`.
    Service,
}

impl Document {
    /// Both documents.
    pub const ALL: [Self; 2] = [Self::Group, Self::Service];

    /// The document of an option that the group stores; `None` for `service.kind` and the [`CERTIFICATE`].
    #[must_use]
    pub fn of(option: &str) -> Option<Self> {
        match option {
            _ if option == KIND || CERTIFICATE.contains(&option) => None,
            _ if option.starts_with("service.") => Some(Self::Service),
            _ => Some(Self::Group),
        }
    }

    /// Whether `option` belongs to this document.
    #[must_use]
    pub fn has(self, option: &str) -> bool {
        Self::of(option) == Some(self)
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Group => "the group's options",
            Self::Service => "the service's options",
        })
    }
}
