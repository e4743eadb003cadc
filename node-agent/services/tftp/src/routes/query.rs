//! The query of a request that changes files: who makes the change, and whether it is forced.

use std::net::IpAddr;

use member::admin::{Call, Outcome};
use operator_api::config::LOCAL_ROOT;
use serde::Deserialize;

/// On whose behalf a file is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    /// An administrator.
    Admin {
        /// Whether to store a template or table that the group would refuse.
        is_forced: bool,
        /// The address that once uploaded the file, and that stays its only reader.
        sender: Option<IpAddr>,
    },
    /// The sync source with this name.
    Source(&'static str),
}

/// The query of a put or a delete: `?source=` names the file source that makes the change.
#[derive(Debug, Default, Deserialize)]
struct Parameters {
    /// The sync source that makes the change; `None` for an administrator's manual request.
    source: Option<Source>,
    /// See [`Author::Admin`].
    #[serde(default)]
    force: bool,
    sender: Option<IpAddr>,
}

/// The sync sources (directories that files are imported from) that upload through this API. Sources in the member's
/// configuration do not use the API: the leader synchronizes them itself.
#[derive(Debug, Clone, Copy, Deserialize)]
enum Source {
    #[serde(rename = "local --tftp-root")]
    LocalRoot,
}

pub(super) fn author(call: &Call) -> Outcome<Author> {
    let Parameters {
        source,
        force,
        sender,
    } = call.query()?;
    Ok(match source {
        Some(Source::LocalRoot) => Author::Source(LOCAL_ROOT),
        None => Author::Admin {
            is_forced: force,
            sender,
        },
    })
}

pub(super) fn source(call: &Call) -> Outcome<Option<&'static str>> {
    Ok(match author(call)? {
        Author::Source(source) => Some(source),
        Author::Admin { .. } => None,
    })
}
