//! Services that a binary adds to those that Quorate ships.

use std::net::SocketAddr;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ServiceKind;
use crate::config::Declaration;

/// The names in files and responses are parsed without a context, so the list belongs to the process.
static ADDED: OnceLock<Vec<ServiceKind>> = OnceLock::new();

impl ServiceKind {
    /// Makes the names of these services known to this process. Only the first call counts.
    pub fn introduce(kinds: impl Iterator<Item = Self>) {
        ADDED.get_or_init(|| kinds.filter(|kind| matches!(kind, Self::Other(_))).collect());
    }

    /// The shipped services, and then those of [`Self::introduce`].
    pub fn known() -> impl Iterator<Item = Self> {
        Self::ALL
            .into_iter()
            .chain(ADDED.get().into_iter().flatten().copied())
    }
}

/// The options of a [`ServiceKind::Other`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherSettings {
    /// The service.
    pub kind: ServiceKind,
    /// The address where the leader serves clients.
    pub listen: SocketAddr,
    /// All further options, which the service parses and checks. The group decides them, and a change applies at once.
    #[serde(flatten)]
    pub options: Map<String, Value>,
}

impl OtherSettings {
    pub(super) fn at(kind: ServiceKind, listen: SocketAddr) -> Self {
        let options = Map::new();
        Self {
            kind,
            listen,
            options,
        }
    }

    pub(super) fn declarations() -> Vec<Declaration> {
        vec![Declaration::machine("listen")]
    }
}
