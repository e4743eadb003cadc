//! Checks the admin API's devices and profiles, and turns them into the inventory's types. Pure.

use std::fmt::Display;
use std::str::FromStr;

use member::admin::Outcome;
use operator_api::admin::boot::{
    self as api, BootProfile, DIGEST_BYTES_MAX, DeviceAction, DeviceEdit, OnTerms,
};
use tftp_core::state::ContentHash;
use tftp_server::boot::inventory::{
    Action, Attachment, DeclaredDevice, DeviceName, Edit, Loader, PROFILE_SCRIPT, Profile, Start, Target,
    Terms, is_name_character,
};
use tftp_server::boot::script::{self, Cmdline, ONCE_SCRIPT};
use tftp_server::boot::{Device, Mac, variables};

use crate::content::stored_name;
use crate::routes::error::invalid;

/// Maximum number of a profile's attached files.
const FILES_MAX: usize = 1024;
/// Maximum number of its templates. All are rendered before each boot.
const TEMPLATES_MAX: usize = 16;
/// Maximum number of its initrds.
const INITRDS_MAX: usize = 16;
/// Maximum length of a file's name in a profile, in bytes. With a machine's identity, it must fit into a TFTP request.
const FILE_NAME_BYTES_MAX: usize = 160;
/// Maximum length of a command line's template in bytes.
const CMDLINE_TEMPLATE_BYTES_MAX: usize = 16 << 10;

pub(super) fn parsed<T: FromStr<Err: Display>>(text: &str) -> Outcome<T> {
    text.parse()
        .map_err(|error| invalid(format!("`{}`: {error}", text.escape_debug())))
}

pub(super) fn edit(edit: DeviceEdit) -> Outcome<Edit> {
    let device: DeviceName = parsed(&edit.device)?;
    let wrong =
        |what: &str, text: &str| invalid(format!("{device}: `{}` is not {what}", text.escape_debug()));
    let name = edit.name.as_deref().map(|name| match name.parse() {
        Ok(DeviceName::Given(name)) => Ok(name),
        _ => Err(wrong(
            "a name of letters, digits, `-`, `_` or `.` that differs from any identifier",
            name,
        )),
    });
    let mac = |mac: &String| Mac::parse(mac).ok_or_else(|| wrong("a MAC address", mac));
    let macs: Option<Outcome<_>> = edit.macs.as_ref().map(|macs| macs.iter().map(mac).collect());
    let uuid = edit.uuid.as_deref().map(|uuid| match uuid.parse() {
        _ if uuid.is_empty() => Ok(None),
        Ok(Device::Uuid(uuid)) => Ok(Some(uuid)),
        _ => Err(wrong("a UUID", uuid)),
    });
    let serial = edit
        .serial
        .as_deref()
        .map(|text| match format!("serial:{text}").parse() {
            _ if text.is_empty() => Ok(None),
            Ok(Device::Serial(serial)) => Ok(Some(serial)),
            _ => Err(wrong("a serial number of 1 to 64 bytes", text)),
        });
    for name in edit.variables.keys() {
        variables::check_name(name).map_err(invalid)?;
    }
    Ok(Edit {
        name: name.transpose()?,
        macs: macs.transpose()?,
        uuid: uuid.transpose()?,
        serial: serial.transpose()?,
        action: action(&edit)?,
        variables: edit.variables,
        device,
    })
}

pub(super) fn terms<T>(stated: &OnTerms<T>, is_once: bool) -> Outcome<Terms> {
    match (is_once, stated.install_before_unix_ms, stated.every_boot) {
        (false, Some(_), _) => Err(invalid("a deadline is for an installation, so it needs `once`")),
        (true, _, true) => Err(invalid("`everyBoot` contradicts `once`")),
        (_, deadline_ms, is_every_boot) => Ok(Terms {
            deadline_ms,
            is_every_boot,
        }),
    }
}

pub(super) fn digest(digest: String) -> Outcome<String> {
    match digest.len() <= DIGEST_BYTES_MAX {
        true => Ok(digest),
        false => Err(invalid(format!("a digest has at most {DIGEST_BYTES_MAX} bytes"))),
    }
}

pub(super) fn declared_device(name: String, device: api::DeclaredDevice) -> Outcome<DeclaredDevice> {
    let is_default = name == Device::Default.to_string();
    let checked = edit(DeviceEdit {
        name: (!is_default).then(|| name.clone()),
        device: name,
        macs: Some(device.macs),
        uuid: device.uuid,
        serial: device.serial,
        variables: device.variables.keys().map(|name| (name.clone(), None)).collect(),
        action: DeviceAction::Assign,
        profile: Some(device.profile),
        once: device.installation.is_some(),
        installation: None,
    })?;
    let Action::Assign(target) = checked.action else {
        return Err(invalid("a declared device needs a profile"));
    };
    Ok(DeclaredDevice {
        name: checked.device,
        digest: digest(device.digest)?,
        macs: checked.macs.unwrap_or_default(),
        uuid: checked.uuid.flatten(),
        serial: checked.serial.flatten(),
        variables: device.variables,
        target,
        installation: device.installation.unwrap_or_default(),
        may_have_run: device.may_have_run,
    })
}

fn action(edit: &DeviceEdit) -> Outcome<Action> {
    let target = edit.profile.as_deref().map(|profile| match (profile, edit.once) {
        ("local", false) => Ok(Target::Local),
        ("raspberry-pi", false) => Ok(Target::RaspberryPi),
        ("local" | "raspberry-pi", true) => {
            Err(invalid(format!("--once needs a stored profile, not `{profile}`")))
        }
        (_, false) => parsed(profile).map(Target::Always),
        (_, true) => parsed(profile).map(Target::Once),
    });
    if edit.installation.is_some_and(|number| number == 0 || !edit.once) {
        return Err(invalid("`installation` is a number from 1, and needs `once`"));
    }
    match (edit.action, target.transpose()?, edit.once) {
        (DeviceAction::Assign, Some(target), _) => Ok(Action::Assign(target)),
        (DeviceAction::Keep, None, false) => Ok(Action::Keep),
        (DeviceAction::Resume, None, false) => Ok(Action::Resume),
        (DeviceAction::Unassign, None, false) => Ok(Action::Unassign),
        (DeviceAction::Remove, None, false) => Ok(Action::Remove),
        _ => Err(invalid(
            "the action `assign` needs `profile`, and no other takes `profile` or `once`",
        )),
    }
}

pub(super) fn profile(profile: BootProfile) -> Outcome<Profile> {
    check_files(&profile)?;
    let loader = match profile.loader.as_deref() {
        None | Some("ipxe") => Loader::Ipxe,
        Some("shim") if profile.kernel.is_some() && profile.files.contains_key("shim.efi") => Loader::Shim,
        Some("shim") => {
            return Err(invalid(
                "the loader `shim` needs a kernel, and the attached file shim.efi",
            ));
        }
        Some(file) if profile.files.contains_key(file) => Loader::File(file.to_owned()),
        Some(_) => {
            return Err(invalid(
                "the loader must be `ipxe`, `shim`, or the name of an attached file",
            ));
        }
    };
    let BootProfile { initrds, cmdline, .. } = profile;
    let start = match (profile.kernel, profile.script) {
        (Some(kernel), None) => Start::Kernel {
            kernel,
            initrds,
            cmdline_template: cmdline_template(&cmdline)?,
            cmdline,
        },
        (None, _) if !initrds.is_empty() || !cmdline.is_empty() => {
            return Err(invalid("initrds and a command line need a kernel"));
        }
        (None, Some(script)) => Start::Script(script),
        (None, None) if matches!(loader, Loader::File(_)) => Start::Nothing,
        _ => return Err(invalid("a profile needs either a kernel or a script")),
    };
    let files = profile.files.into_iter().map(|(name, file)| {
        let attachment = Attachment {
            stored: file.stored,
            is_template: file.template,
        };
        (name, attachment)
    });
    Ok(Profile {
        loader,
        start,
        files: files.collect(),
        is_unnamed: profile.unnamed,
    })
}

/// The names appear in scripts, so they may contain nothing that a loader would interpret.
fn check_files(profile: &BootProfile) -> Outcome<()> {
    let templates = profile.files.values().filter(|file| file.template).count();
    if profile.files.len() > FILES_MAX || templates > TEMPLATES_MAX || profile.initrds.len() > INITRDS_MAX {
        return Err(invalid(format!(
            "a profile has at most {FILES_MAX} attached files, {TEMPLATES_MAX} templates and {INITRDS_MAX} initrds"
        )));
    }
    let is_part = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(is_name_character);
    let attached = profile.files.iter().flat_map(|(name, file)| [name, &file.stored]);
    let started = profile.kernel.iter().chain(&profile.initrds);
    for name in attached.chain(started).chain(&profile.script) {
        if [PROFILE_SCRIPT, ONCE_SCRIPT].contains(&name.as_str()) {
            return Err(invalid(format!(
                "the server generates the profile's `{name}`: rename that file"
            )));
        }
        if name.len() > FILE_NAME_BYTES_MAX || name.starts_with('-') || !name.split('/').all(is_part) {
            return Err(invalid(format!(
                "the file name `{}` must have at most {FILE_NAME_BYTES_MAX} letters, digits, `-`, `_`, `.` or `/`, and \
                 must not start with `-`",
                name.escape_debug()
            )));
        }
    }
    Ok(())
}

/// The file for a command line that is a template. Any other is checked here.
fn cmdline_template(cmdline: &str) -> Outcome<Option<String>> {
    if cmdline.len() > CMDLINE_TEMPLATE_BYTES_MAX {
        return Err(invalid(format!(
            "the command line has more than {CMDLINE_TEMPLATE_BYTES_MAX} bytes"
        )));
    }
    if !script::is_template(cmdline) {
        return cmdline.parse::<Cmdline>().map(|_| None).map_err(invalid);
    }
    let content = ContentHash::of(cmdline.as_bytes());
    Ok(Some(stored_name(content, "cmdline.j2")))
}
