//! Says what a name below `quorate-boot/` means; `boot.rs` lists the names. Pure.

use tftp_core::inventory::{
    Choice, Confirmation, Device, Identity, Loader, PROFILE_SCRIPT, Profile, ProfileName, StoredFiles as _,
    is_name_character, is_source_name,
};
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;

use crate::boot::offer::effective_choice;
use crate::boot::script::{self, Cmdline, ONCE_SCRIPT};
use crate::boot::url::{split, without_ticket};
use crate::boot::{Boot, LOCAL, PROFILES, ROOT, START, Ticket, grub};

/// The response to a report. iPXE refuses an empty file.
pub const RECEIPT: &str = "#!ipxe\n";

/// Number of hexadecimal digits of its SHA-256 with which the name of a profile's uploaded file starts.
pub const DIGEST_CHARS: usize = 12;

/// What a request gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The name to which the rules apply. Unless the response is generated, this file is served.
    pub name: String,
    /// The response, if the server generates it.
    pub generated: Option<Generated>,
}

/// A response that the server generates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Generated {
    /// This text.
    Text(String),
    /// The script with this machine's assignment.
    Selection(Identity),
    /// The same for GRUB. It holds the profile's script too, so it keeps the choice that the rules were checked for.
    GrubSelection(Identity, Choice),
    /// The script that runs a profile, for a machine if the URL names one.
    Profile(ProfileName, Option<Boot>),
    /// The routed file, which is a template of this profile.
    Template(ProfileName, Option<Boot>),
    /// [`RECEIPT`], once the group has recorded the one-time boot. `None` for a malformed ticket.
    Receipt(Option<Confirmation>),
    /// [`RECEIPT`] if the ticket will never be confirmed, and otherwise an error.
    Void(Option<Confirmation>),
    /// [`RECEIPT`], once the group has recorded whether the installer has succeeded.
    Ended(Confirmation, bool),
}

impl Route {
    const fn to(name: String, generated: Option<Generated>) -> Self {
        Self { name, generated }
    }
}

impl Generated {
    /// Whether success tells the machine something, so that no other file may be served instead.
    #[must_use]
    pub const fn is_verdict(&self) -> bool {
        matches!(self, Self::Receipt(_) | Self::Void(_) | Self::Ended(..))
    }
}

/// The meaning of a requested name; `None` if it is an ordinary file's.
#[must_use]
pub fn route(state: &TftpState, name: &str) -> Option<Route> {
    let (boot, rest) = split(name)?;
    let identity = boot.as_ref().map(|boot| boot.identity.clone());
    let name = without_ticket(&format!("{ROOT}{rest}"));
    let (first, last) = rest.split_once('/').unwrap_or((rest, ""));
    let text = |text: &str| Some(Generated::Text(text.to_owned()));
    let generated = match first {
        "select" => return Some(select(state, Identity::parse(last)?)),
        "booted" => Some(Generated::Receipt(confirmation(identity.as_ref(), last))),
        "void" => Some(Generated::Void(confirmation(identity.as_ref(), last))),
        "started" | "failed" => text(RECEIPT),
        "ended" if matches!(last, "done" | "failed") => match &boot {
            Some(Boot {
                identity,
                ticket: Some(ticket),
            }) => Some(Generated::Ended(ticket.of(identity), last == "done")),
            // A profile that is assigned for every boot has no installation to end.
            _ => text(RECEIPT),
        },
        grub::CONFIG => return Some(select_for_grub(state, identity?)),
        "profiles" => match profile_file(state, &format!("{ROOT}{rest}"), boot) {
            Some(route) => return Some(route),
            None => None,
        },
        _ if state.version(&name).is_some() => None,
        _ if name == START => text(script::START),
        grub::START => text(&grub::start()),
        _ if name == LOCAL => text(script::LOCAL),
        "devices" => Device::from_file_name(last)
            .and_then(|device| script::assignment(&device, &state.inventory().choice_of(&device, state)))
            .map(Generated::Text),
        _ => None,
    };
    // An ordinary file has a route only if it was requested below `for/IDENTITY/`.
    (generated.is_some() || identity.is_some()).then_some(Route { name, generated })
}

/// The names under which machines request this stored file, if it is attached to a profile.
#[must_use]
pub fn attached_names(state: &TftpState, path: &str) -> Vec<String> {
    let Some((name, Some(profile), stored)) = in_profile(state, path) else {
        return Vec::new();
    };
    let files = profile.files.iter().filter(|(_, file)| file.stored == stored);
    Vec::from_iter(files.map(|(requested, _)| format!("{}{requested}", name.directory())))
}

/// Whether this stored file may be the source of a profile's template, which only an administrator may read. Any file that
/// was uploaded for a profile may be one, until the profile's record or its stored script uses it.
#[must_use]
pub(crate) fn is_template_source(state: &TftpState, path: &str) -> bool {
    in_profile(state, path).is_some_and(|(name, profile, file)| {
        match profile.filter(|profile| profile.stored_files().any(|own| own == file)) {
            Some(profile) => profile.sources().any(|own| own == file),
            None if is_source_name(file) => true,
            None => state.version(&name.script_path()).is_none() && is_named_by_content(state, path, file),
        }
    })
}

/// Whether the name `file` of the stored `path` starts with the hash of its content, as all do that `boot` uploads.
fn is_named_by_content(state: &TftpState, path: &str, file: &str) -> bool {
    let stored = FilePath::try_new(path).ok().and_then(|path| state.lookup(&path));
    stored.is_some_and(|stored| file.starts_with(&stored.content.to_string()[..DIGEST_CHARS]))
}

/// A name below `profile_url` in the command line that leads to no file of the profile. A prefix is enough where the machine
/// completes it: a directory, a variable of the boot loader, or cloud-init, which appends `user-data`.
#[must_use]
pub fn missing_file(
    state: &TftpState,
    (name, profile): (&ProfileName, &Profile),
    profile_url: &str,
    cmdline: &Cmdline,
) -> Option<String> {
    let (cmdline, directory) = (cmdline.to_string(), format!("{profile_url}/"));
    let own = name.directory();
    let stored = state
        .files_with(&own)
        .filter_map(|(path, _)| path.as_str().strip_prefix(&own));
    let names = Vec::from_iter(profile.files.keys().map(String::as_str).chain(stored));
    cmdline.split(&directory).skip(1).find_map(|rest| {
        let after = rest.trim_start_matches(|character| character == '/' || is_name_character(character));
        let file = &rest[..rest.len() - after.len()];
        let is_open = file.is_empty() || file.ends_with('/') || after.starts_with(['$', '%']);
        let mut endings = names.iter().filter_map(|name| name.strip_prefix(file));
        let is_found = endings
            .any(|ending| is_open || ending.is_empty() || ending.starts_with('/') || ending == "user-data");
        (!is_found).then(|| file.to_owned())
    })
}

/// Splits a path in a profile's directory into the profile's name, its record, and the rest.
fn in_profile<'a>(
    state: &'a TftpState,
    path: &'a str,
) -> Option<(ProfileName, Option<&'a Profile>, &'a str)> {
    let (name, file) = path.strip_prefix(PROFILES)?.split_once('/')?;
    let name: ProfileName = name.parse().ok()?;
    let profile = state.inventory().profile(&name);
    Some((name, profile, file))
}

fn select(state: &TftpState, identity: Identity) -> Route {
    let name = match effective_choice(state, &identity) {
        Choice::Script(device) => return Route::to(device.script_path(), None),
        Choice::Unknown if state.version(LOCAL).is_some() => return Route::to(LOCAL.to_owned(), None),
        Choice::Unknown | Choice::Local | Choice::RaspberryPi | Choice::Held(_) | Choice::Conflict(_) => {
            LOCAL.to_owned()
        }
        _ if state.boot_choice(&identity) == Choice::Unknown => Device::Default.script_path(),
        Choice::Always(_) | Choice::Once(..) => Device::Mac(identity.mac).script_path(),
    };
    Route::to(name, Some(Generated::Selection(identity)))
}

fn select_for_grub(state: &TftpState, identity: Identity) -> Route {
    let choice = effective_choice(state, &identity);
    let name = match &choice {
        Choice::Always(profile) | Choice::Once(profile, _) => profile.script_path(),
        _ => LOCAL.to_owned(),
    };
    Route::to(name, Some(Generated::GrubSelection(identity, choice)))
}

fn profile_file(state: &TftpState, path: &str, boot: Option<Boot>) -> Option<Route> {
    let (name, profile, file) = in_profile(state, path)?;
    let is_stored = state.version(&name.script_path()).is_some();
    let script = |generated| Some(Route::to(name.script_path(), Some(generated)));
    match file {
        ONCE_SCRIPT if is_stored => script(Generated::Text(script::script_profile(PROFILE_SCRIPT))),
        PROFILE_SCRIPT if is_stored => None,
        // Fedora's GRUB looks for its configuration beside itself.
        grub::CONFIG if profile?.loader == Loader::Shim && !profile?.files.contains_key(file) => {
            script(Generated::Text(grub::entry()))
        }
        ONCE_SCRIPT | PROFILE_SCRIPT => profile.and(script(Generated::Profile(name.clone(), boot))),
        _ => profile?.files.get(file).map(|attached| Route {
            name: format!("{}{}", name.directory(), attached.stored),
            generated: attached
                .is_template
                .then(|| Generated::Template(name.clone(), boot)),
        }),
    }
}

fn confirmation(identity: Option<&Identity>, ticket: &str) -> Option<Confirmation> {
    // A machine may have loaded its script just before that became a record.
    if let Some(device) = Device::from_file_name(ticket) {
        return Some(Confirmation::Script(device));
    }
    Some(Ticket::parse(ticket)?.of(identity?))
}

/// Whether this member knows that the group will never confirm the ticket. A member that lags may not know.
#[must_use]
pub fn is_void(state: &TftpState, confirmation: &Confirmation) -> bool {
    let inventory = state.inventory();
    let is_known = match confirmation {
        Confirmation::Ticket { generation, .. } => *generation <= inventory.changed(),
        // A script that is still stored may yet be migrated.
        Confirmation::Script(device) => state.version(&device.script_path()).is_none(),
    };
    is_known && !inventory.accepts(confirmation, state)
}
