//! Decides whether a client gets an offer, and of which file. Pure.

use tftp_core::state::TftpState;

use crate::boot::inventory::{Loader, Start, StoredFiles as _};
use crate::boot::route::route;
use crate::boot::{Identity, Offer, Platform, ROOT, Standing, grub};
use crate::dhcp::message::Client;

/// Why a boot client gets no usable answer: a value of the label `result`, and details for the administrator.
pub(crate) type Unanswered = (&'static str, String);

/// What a client is offered.
#[derive(Debug)]
pub(crate) struct Decision {
    /// The kind of client, as far as its assignment tells.
    pub(crate) client: Client,
    /// The group's file that it is to load; empty if it picks its own.
    pub(crate) file: String,
    /// Whether the file leads to its local disk.
    pub(crate) is_local: bool,
}

/// Decides on a request. Only with `answers_all` does a device without an assignment get an offer.
pub(crate) fn decide(
    state: &TftpState,
    (client, identity): (Client, &Identity),
    answers_all: bool,
) -> Result<Decision, Unanswered> {
    let offer = Offer::of(state, identity);
    let is_local = offer.standing == Standing::Local;
    let client = match (offer.standing, client) {
        (Standing::Unknown, _) if !answers_all => {
            return Err(("unknown", "no profile is assigned to the device".to_owned()));
        }
        (Standing::Local, Client::RaspberryPi | Client::UBoot(_) | Client::Unsupported(_)) => {
            return Err(("local", "the device is assigned to its local disk".to_owned()));
        }
        // Only its MAC address could tell a Pi from a BIOS, and each model brings new prefixes.
        (Standing::RaspberryPi, Client::Pxe(Platform::Bios)) => Client::RaspberryPi,
        _ => client,
    };
    let record = state.inventory().record_of(identity);
    let used_shim = record.is_some_and(|(_, record)| record.uses_shim);
    // Some firmware waits for a key when Secure Boot has refused iPXE.
    if is_local && client.platform().and_then(grub::program).is_some() && used_shim {
        let why =
            "the device's last profile used shim, so the firmware follows its boot order without an offer";
        return Err(("local", why.to_owned()));
    }
    let file = first_file(state, (client, identity), &offer).and_then(|file| {
        match file.is_empty() || exists(state, &file) {
            true => Ok(file),
            false => Err((
                "no_loader",
                format!("{file} is missing: see `quorate-agent boot --loaders`"),
            )),
        }
    });
    // Without an offer, the firmware reaches the disk too.
    let file = file.map_err(|(result, why)| (if is_local { "local" } else { result }, why))?;
    Ok(Decision {
        client,
        file,
        is_local,
    })
}

fn first_file(
    state: &TftpState,
    (client, identity): (Client, &Identity),
    offer: &Offer,
) -> Result<String, Unanswered> {
    let ipxe = match client {
        Client::Ipxe { .. } => crate::boot::START,
        Client::RaspberryPi | Client::Unsupported(_) => return Ok(String::new()),
        _ => client.platform().map_or("", Platform::loader),
    };
    let Some((name, loader)) = &offer.loader else {
        return Ok(ipxe.to_owned());
    };
    let attached = |file: &str| format!("{}{file}", name.directory());
    let profile = state.inventory().profile(name);
    let has_start = profile.is_some_and(|profile| profile.start != Start::Nothing);
    let has_templates = profile.is_some_and(|profile| profile.templates().next().is_some());
    match (loader, client, client.platform().and_then(grub::program)) {
        // The profile's loader may be a build of iPXE, which would loop if it got itself again.
        (Loader::File(_), Client::Ipxe { .. }, _) if has_start => Ok(ipxe.to_owned()),
        // Such a loader requests its files beside itself, and only a name with the machine's identity gets a template.
        (Loader::File(file), ..) if has_templates => {
            Ok(format!("{ROOT}for/{identity}/profiles/{name}/{file}"))
        }
        (Loader::File(file), ..) => Ok(attached(file)),
        (Loader::Ipxe, ..) | (Loader::Shim, _, None) => Ok(ipxe.to_owned()),
        (Loader::Shim, Client::Http(_), _) => Err((
            "unsupported",
            "shim and GRUB boot over TFTP: let the firmware use PXE instead of HTTP".to_owned(),
        )),
        (Loader::Shim, _, Some(program)) if exists(state, &attached(program)) => Ok(attached(grub::SHIM)),
        (Loader::Shim, _, Some(program)) => Err((
            "no_loader",
            format!("the profile `{name}` has no {program}: it is for another CPU"),
        )),
    }
}

/// Whether the group stores or generates this file.
fn exists(state: &TftpState, name: &str) -> bool {
    match route(state, name) {
        Some(route) => route.generated.is_some() || state.version(&route.name).is_some(),
        None => state.version(name).is_some(),
    }
}

#[cfg(test)]
mod tests;
