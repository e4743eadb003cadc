//! The query of a request that changes files: who makes the change, and whether it is forced.

use std::net::IpAddr;

use operator_api::config::LOCAL_ROOT;
use serde::Deserialize;

/// The query of a put or a delete.
#[derive(Debug, Deserialize)]
pub(crate) struct Author {
    source: Option<Source>,
    /// Whether to store an administrator's template or table that the group would refuse.
    #[serde(default)]
    pub(crate) force: bool,
    /// The address that once uploaded an administrator's file, and that stays its only reader.
    pub(crate) sender: Option<IpAddr>,
}

/// The sync sources (directories that files are imported from) that upload through this API. Sources in the member's
/// configuration do not use the API: the leader synchronizes them itself.
#[derive(Debug, Clone, Copy, Deserialize)]
enum Source {
    #[serde(rename = "local --tftp-root")]
    LocalRoot,
}

impl Author {
    /// The sync source that makes the change; `None` for an administrator.
    pub(crate) fn source(&self) -> Option<&'static str> {
        self.source.map(|Source::LocalRoot| LOCAL_ROOT)
    }
}
