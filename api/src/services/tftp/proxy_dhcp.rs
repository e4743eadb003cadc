//! Options of the ProxyDHCP server.

use serde::{Deserialize, Serialize};

/// Options of ProxyDHCP, which tells network boot clients where to boot from. It hands out no IP addresses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ProxyDhcp {
    /// Whether to answer devices that have no boot profile of their own. They boot the default profile, which may
    /// reinstall every machine that tries network boot first. Default: false.
    #[serde(default)]
    pub answer_all: bool,
}
