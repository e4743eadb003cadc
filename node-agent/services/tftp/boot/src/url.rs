//! The parts of the names that machines request. Pure.

use tftp_inventory::Identity;

use crate::ROOT;

/// The identity that a machine states in a requested name.
#[must_use]
pub fn identity_in(name: &str) -> Option<Identity> {
    let (identity, rest) = split(name)?;
    identity.or_else(|| Identity::parse(rest.strip_prefix("select/")?))
}

/// Whether a request for this name confirms a one-time boot, which needs a quorum.
#[must_use]
pub fn is_confirmation(name: &str) -> bool {
    split(name).is_some_and(|(_, rest)| rest.starts_with("booted/"))
}

/// The last part of the URL that confirms a one-time boot. Its length is fixed, because firmware asks for a file's size
/// before the file.
#[must_use]
pub fn ticket(generation: u64, nonce: u64) -> String {
    format!("{generation:016x}{nonce:016x}")
}

/// Whether a device requests this name before it can state its identity: iPXE itself, and the first script.
pub(crate) fn precedes_identity(name: &str) -> bool {
    split(name).is_some_and(|(_, rest)| rest.starts_with("loaders/") || rest == "start.ipxe")
}

/// Splits a name into the identity of `for/IDENTITY/`, and the rest below the root.
pub(crate) fn split(name: &str) -> Option<(Option<Identity>, &str)> {
    let rest = name.trim_start_matches('/').strip_prefix(ROOT)?;
    let viewed = rest.strip_prefix("for/").and_then(|rest| rest.split_once('/'));
    let viewed = viewed.and_then(|(identity, rest)| Some((Some(Identity::parse(identity)?), rest)));
    Some(viewed.unwrap_or((None, rest)))
}
