//! The variables of a profile's templates. Pure.

use tftp_core::inventory::{Device, DeviceName, Identity, Inventory, ProfileName};

use crate::boot::{Boot, ROOT};

/// The variables that the server sets.
const RESERVED: [&str; 9] = [
    "name",
    "mac",
    "uuid",
    "serial",
    "profile",
    "server_url",
    "profile_url",
    "request",
    "address",
];
/// Maximum length of a variable's name in bytes.
const NAME_BYTES_MAX: usize = 64;

/// Why text cannot name a device's variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidVariable {
    /// A template could not refer to it.
    #[error(
        "the variable `{0}` must have 1 to {NAME_BYTES_MAX} letters, digits or `_`, and must not start with a digit"
    )]
    Name(String),
    /// The server sets it.
    #[error("the server sets the variable `{0}` itself: choose another name")]
    Reserved(String),
}

/// Checks the name of a device's variable.
///
/// # Errors
/// See [`InvalidVariable`].
pub fn check_name(name: &str) -> Result<(), InvalidVariable> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || character == '_');
    match (is_valid, RESERVED.contains(&name)) {
        (false, _) => Err(InvalidVariable::Name(name.escape_debug().to_string())),
        (true, true) => Err(InvalidVariable::Reserved(name.to_owned())),
        (true, false) => Ok(()),
    }
}

/// The variables for a machine, or without `boot` those that all machines have. `server_url` has no final slash.
#[must_use]
pub fn of(
    inventory: &Inventory,
    profile: &ProfileName,
    boot: Option<&Boot>,
    server_url: &str,
) -> Vec<(String, String)> {
    let identity = boot.map(|boot| &boot.identity);
    let (name, record) = identity
        .and_then(|identity| inventory.record_of(identity))
        .unzip();
    let mut variables = inventory.variables(record);
    let mut set = |name: &str, value: String| variables.insert(name.to_owned(), value);
    let known = record
        .iter()
        .flat_map(|record| record.identifiers.keys().cloned());
    for device in known.chain(identity.into_iter().flat_map(Identity::devices)) {
        match device {
            Device::Mac(mac) => set("mac", mac.to_string()),
            Device::Uuid(uuid) => set("uuid", uuid.to_string()),
            Device::Serial(serial) => set("serial", serial),
            Device::Default => None,
        };
    }
    if let Some(DeviceName::Given(name)) = name {
        set("name", name.clone());
    }
    set("profile", profile.to_string());
    set("profile_url", profile_url(profile, boot, server_url));
    set("server_url", server_url.to_owned());
    // Devices could store variables of these names before the server had them, so a device's own value stays.
    for end in ["done", "failed"] {
        let url = || format!("{}ended/{end}", root_url(boot, server_url));
        variables.entry(format!("{end}_url")).or_insert_with(url);
    }
    variables.into_iter().collect()
}

/// The URL of the profile's directory for this boot, without a final slash.
#[must_use]
pub fn profile_url(profile: &ProfileName, boot: Option<&Boot>, server_url: &str) -> String {
    format!("{}profiles/{profile}", root_url(boot, server_url))
}

fn root_url(boot: Option<&Boot>, server_url: &str) -> String {
    let view = boot.map(|boot| format!("for/{boot}/")).unwrap_or_default();
    format!("{server_url}/{ROOT}{view}")
}
