//! Tells from a machine's requests why it has stopped after an offer. Firmware and boot loaders report nothing. Pure.

use crate::boot::history::{Protocol, RequestRecord, STARTED};
use crate::boot::{ROOT, START, grub};

/// The result of a boot that has stopped.
pub(crate) const STALLED: &str = "stalled";
/// How long a machine may be quiet between two steps. Starting iPXE takes about 5 s.
const QUIET_MS_MAX: u64 = 20_000;

const NOT_FOLLOWED: &str = "the machine has not followed the offer: check that the DHCP server gives it an address and \
                            does not set iPXE's `no-pxedhcp`, and that it reaches UDP ports 69 and 4011";
const IPXE_REFUSED: &str =
    "the firmware has not started iPXE: if Secure Boot is on, use `quorate-agent boot --loader shim`";
const NO_GRUB: &str = "shim has not loaded GRUB from here: the DHCP server must name no boot file for this machine, \
                       and the firmware must trust this shim";
const NO_CONFIG: &str = "GRUB has not asked for its configuration here: let the DHCP server name this server as \
                         next-server (dnsmasq: dhcp-boot=,,ADDRESS)";

/// The likely cause and its remedy, if a machine with these requests, oldest first, has stalled and that is not yet among
/// them. Nothing is known of what a Raspberry Pi or a profile's own loader should request.
pub(crate) fn cause(requests: &[RequestRecord], now_ms: u64) -> Option<String> {
    let is_offer = |request: &RequestRecord| request.protocol == Protocol::Dhcp && !request.file.is_empty();
    let (offer, later) = requests[requests.iter().rposition(is_offer)?..].split_first()?;
    let downloads = Vec::from_iter(later.iter().filter(|request| request.protocol != Protocol::Dhcp));
    let last = downloads.last().map_or(offer.unix_ms, |request| request.unix_ms);
    let is_open = later
        .iter()
        .all(|request| request.end != STARTED && request.end != STALLED);
    if !is_open || now_ms.saturating_sub(last) < QUIET_MS_MAX {
        return None;
    }
    let asked = |part: &str| downloads.iter().any(|request| request.name.contains(part));
    let got = |part: &str| {
        downloads
            .iter()
            .any(|request| request.name.contains(part) && request.end == "complete")
    };
    if offer.file.ends_with(&format!("/{}", grub::SHIM)) {
        let config = downloads
            .iter()
            .rfind(|request| request.name.ends_with(grub::CONFIG));
        return match config {
            _ if asked(&format!("{ROOT}for/")) => None,
            Some(config) => Some(format!("add the line `{}` to {}", grub::ENTRY_LINE, config.name)),
            None if got("/grub") => Some(NO_CONFIG.to_owned()),
            None if got(grub::SHIM) => Some(NO_GRUB.to_owned()),
            None => (!asked(grub::SHIM)).then(|| NOT_FOLLOWED.to_owned()),
        };
    }
    // A machine that is assigned to its local disk gets there anyway.
    let is_ipxe = offer.file == START || offer.file.starts_with(&format!("{ROOT}loaders/"));
    let cause = match downloads[..] {
        _ if !is_ipxe || offer.end != "answered" || asked(&format!("{ROOT}select/")) => None,
        // An HTTP client's download cannot be attributed, because it states its MAC address only before it has an IP.
        [] if offer.name == "UEFI HTTP" => Some(IPXE_REFUSED),
        [] => Some(NOT_FOLLOWED),
        _ => (offer.file.ends_with(".efi") && got(&offer.file)).then_some(IPXE_REFUSED),
    };
    cause.map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cause at `now_ms`, after an offer of `file` and these downloads at time 0.
    fn after(file: &str, downloads: &[(&str, &str)], now_ms: u64) -> Option<String> {
        let record = |protocol, name: &str, end: &str| RequestRecord {
            id: 0,
            unix_ms: 0,
            protocol,
            address: None,
            mac: None,
            name: format!("{ROOT}{name}"),
            file: format!("{ROOT}{name}"),
            bytes: 0,
            size: 0,
            end: end.to_owned(),
            reason: String::new(),
        };
        let mut requests = vec![record(Protocol::Dhcp, file, "answered")];
        requests.extend(
            downloads
                .iter()
                .map(|(name, end)| record(Protocol::Tftp, name, end)),
        );
        cause(&requests, now_ms)
    }

    #[test]
    fn a_quiet_machine_gets_the_cause_for_the_step_that_it_has_not_taken() {
        let late = |file, names: &[&str]| {
            let downloads = Vec::from_iter(names.iter().map(|name| (*name, "complete")));
            after(file, &downloads, QUIET_MS_MAX).unwrap_or_default()
        };
        let (ipxe, shim, grub) = (
            "loaders/x86_64.efi",
            "profiles/p/shim.efi",
            "profiles/p/grubx64.efi",
        );
        assert_eq!(late(ipxe, &[]), NOT_FOLLOWED);
        assert_eq!(late(ipxe, &[ipxe]), IPXE_REFUSED);
        assert_eq!(late("start.ipxe", &["start.ipxe", "select/1"]), "");
        assert_eq!(late(shim, &[shim]), NO_GRUB);
        assert_eq!(late(shim, &[shim, grub]), NO_CONFIG);
        assert!(late(shim, &[shim, grub, "grub.cfg"]).starts_with("add the line `source "));
        assert_eq!(late(shim, &[shim, grub, "grub.cfg", "for/1/grub.cfg"]), "");
        assert_eq!(late("profiles/p/pxelinux.0", &[]), "");
    }

    #[test]
    fn a_machine_that_is_busy_or_already_reported_has_no_cause() {
        let ipxe = "loaders/x86_64.efi";
        assert_eq!(after(ipxe, &[(ipxe, "complete")], QUIET_MS_MAX - 1), None);
        for end in [STARTED, STALLED] {
            assert_eq!(
                after(ipxe, &[(ipxe, "complete"), (ipxe, end)], QUIET_MS_MAX),
                None
            );
        }
    }
}
