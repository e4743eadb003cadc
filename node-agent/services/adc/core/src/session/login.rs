//! Validates the `INF` of a client that logs in, and removes or replaces fields that only the hub may set.

use std::net::IpAddr;

use super::{AdcSettings, Origin, hybrid};
use crate::message::{
    Cid, Header, LineBuilder, Message, NickError, Pid, Sid, Tag, check_nick, feature_list, fields,
    is_hubs_to_say, tag, unescape, without_tags,
};
use crate::state::INF_BYTES_MAX;

/// A client that has identified itself and proved its CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The SID that the client was given.
    pub sid: Sid,
    /// The client's id, proved by its PID.
    pub cid: Cid,
    /// The nick, unescaped.
    pub nick: String,
    /// The client's `INF` fields, escaped: without `PD` and `CT`, with the address that the hub sees.
    pub inf: String,
    /// The address that the client connects from.
    pub address: IpAddr,
    /// The features that the client offered in `SUP`, separated by spaces.
    pub offer: String,
    /// Whether the client proved the password of the nick's account.
    pub knows_password: bool,
    /// The `SU` features of the client's second IP address (of the other IP family); `None` if it has no such address
    /// to validate.
    pub second: Option<String>,
}

/// Why an `INF` is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginError {
    NotOwnSid,
    Missing(&'static str),
    Malformed(&'static str),
    Twice(&'static str),
    WrongPid,
    Nick(NickError),
    TooLong,
}

impl LoginError {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::NotOwnSid => "That is not your SID",
            Self::Missing("NI") => "You have no nick: enter one in your client's settings",
            Self::Missing(_) => "A field is missing in your INF",
            Self::Malformed(_) => "A field of your INF is malformed",
            Self::Twice(_) => "A field of your INF is there twice",
            Self::WrongPid => "Your PID does not belong to your CID",
            Self::Nick(NickError::Length) => {
                "Your nick is too long: enter one of at most 64 bytes in your client's settings (a letter of English has 1, \
                 others 2 to 4)"
            }
            Self::Nick(NickError::Characters) => {
                "Your nick begins or ends with a space, or has a control character: change it in your client's settings"
            }
            Self::TooLong => "Your INF is too long",
        }
    }

    pub(super) fn status(self) -> LineBuilder {
        let status = |code: u16| LineBuilder::new(&format!("ISTA {code}")).arg(self.text());
        match self {
            Self::NotOwnSid | Self::TooLong => status(240),
            Self::Missing(field) => status(243).named("FM", field),
            Self::Malformed(field) | Self::Twice(field) => status(243).named("FB", field),
            Self::WrongPid => status(227),
            Self::Nick(_) => status(221),
        }
    }
}

pub(super) fn read(
    message: &Message<'_>,
    sid: Sid,
    origin: Origin,
    offer: &str,
) -> Result<Login, LoginError> {
    if message.header != Header::Broadcast(sid) {
        return Err(LoginError::NotOwnSid);
    }
    let params = message.params_raw();
    let pid: Pid = only(params, "PD")?
        .parse()
        .map_err(|_| LoginError::Malformed("PD"))?;
    let cid: Cid = only(params, "ID")?
        .parse()
        .map_err(|_| LoginError::Malformed("ID"))?;
    if pid.cid() != cid {
        return Err(LoginError::WrongPid);
    }
    let nick = unescape(only(params, "NI")?).into_owned();
    check_nick(&nick).map_err(LoginError::Nick)?;
    let mut inf = stamped(params, origin);
    let (family, address) = match origin.address {
        IpAddr::V4(address) => ("I4", address.to_string()),
        IpAddr::V6(address) => ("I6", address.to_string()),
    };
    inf.push_str(&format!(" {family}{address}"));
    if inf.len() > INF_BYTES_MAX {
        return Err(LoginError::TooLong);
    }
    Ok(Login {
        sid,
        cid,
        nick,
        inf,
        address: origin.address,
        offer: offer.to_owned(),
        knows_password: false,
        second: hybrid::second(params, origin, offer),
    })
}

/// The value of a field that has to be there exactly once.
fn only<'a>(params: &'a str, name: &'static str) -> Result<&'a str, LoginError> {
    let mut found = fields(params).filter_map(|field| field.strip_prefix(name));
    let value = found
        .next()
        .filter(|value| !value.is_empty())
        .ok_or(LoginError::Missing(name))?;
    if found.next().is_some() {
        return Err(LoginError::Twice(name));
    }
    Ok(value)
}

/// Sanitizes a login's `INF` fields for storage and broadcast. If a field occurs twice, the last value is used.
fn stamped(params: &str, origin: Origin) -> String {
    let clean = relayable(params, origin, false, |tag| tag == b"PD");
    let mut kept: Vec<&str> = Vec::new();
    for field in fields(&clean).filter(|field| field.len() > 2) {
        kept.retain(|old| tag(old) != tag(field));
        kept.push(field);
    }
    kept.join(" ")
}

/// Sanitizes the fields of an `INF` update for storage and broadcast. Only the hub may set identity, class and address.
/// They are dropped without an error, because clients send them when their network changes. `RP` is dropped because it
/// is only valid at login (ADC-EXT, RDEX).
pub(super) fn update(params: &str, origin: Origin, is_hybrid: bool) -> String {
    relayable(params, origin, is_hybrid, |tag| {
        matches!(tag, b"ID" | b"PD" | b"NI" | b"RP")
    })
}

fn relayable(params: &str, origin: Origin, is_hybrid: bool, secret: impl Fn(&Tag) -> bool) -> String {
    // Omit the other IP family's port and features until that address is validated. Otherwise users could be made to
    // connect to an arbitrary host.
    let (other_port, other_tcp, other_udp) = match origin.address {
        IpAddr::V4(_) => (b"U6", "TCP6", "UDP6"),
        IpAddr::V6(_) => (b"U4", "TCP4", "UDP4"),
    };
    let kept = without_tags(params, |tag| {
        secret(tag)
            || is_hubs_to_say(tag)
            || matches!(tag, b"I4" | b"I6")
            || (tag == other_port && !is_hybrid)
    });
    let known: Vec<String> = fields(&kept)
        .map(|field| match field.strip_prefix("SU") {
            None => field.to_owned(),
            Some(features) => {
                let features: Vec<&str> = feature_list(features)
                    .filter(|feature| is_hybrid || (*feature != other_tcp && *feature != other_udp))
                    .collect();
                format!("SU{}", features.join(","))
            }
        })
        .collect();
    known.join(" ")
}

impl Login {
    /// Checks the client against the hub's entry requirements. The error is the message for the client.
    pub(super) fn within(&self, settings: &AdcSettings) -> Result<(), String> {
        let value = |name: &str| fields(&self.inf).find_map(|field| field.strip_prefix(name));
        ["SS", "SL", "HN"]
            .into_iter()
            .try_for_each(|name| check_requirement(name, value(name).unwrap_or_default(), settings))
            .map_err(|requirement| format!("{requirement} to come in"))
    }
}

/// Checks the fields of an `INF` update against the hub's requirements. The error is the message for the client.
pub(super) fn update_within(changes: &str, settings: &AdcSettings) -> Result<(), String> {
    fields(changes)
        .filter_map(|field| field.split_at_checked(2))
        .try_for_each(|(name, value)| check_requirement(name, value, settings))
        .map_err(|requirement| format!("{requirement} to stay"))
}

/// Checks one `INF` field of a guest. The error names the requirement.
fn check_requirement(name: &str, value: &str, settings: &AdcSettings) -> Result<(), String> {
    // A value that is not a 64-bit number counts as 0.
    let number = value.parse::<u64>().unwrap_or(0);
    match name {
        "SS" if number < settings.admission.share_bytes_min.0 => Err(format!(
            "Share at least {}",
            in_bytes(settings.admission.share_bytes_min.0)
        )),
        "SL" if number < settings.admission.slots_min.into() => {
            Err(format!("Open at least {} slots", settings.admission.slots_min))
        }
        // `HN` counts the hubs in which the client is an unregistered user. Hub list pingers see this limit as `XU`
        // (ADC-EXT, PING).
        "HN" if number > settings.admission.hubs_max.into() => Err(format!(
            "You may be an unregistered user of at most {} hubs",
            settings.admission.hubs_max
        )),
        _ => Ok(()),
    }
}

/// A size in the largest unit in which it is a whole number: `10 GiB`.
fn in_bytes(bytes: u64) -> String {
    let units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let unit = usize::try_from(bytes.trailing_zeros() / 10).unwrap_or_default();
    let unit = if bytes == 0 { 0 } else { unit.min(units.len() - 1) };
    format!("{} {}", bytes >> (10 * unit), units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_as_people_write_them() {
        for (bytes, expected) in [
            (0, "0 bytes"),
            (1000, "1000 bytes"),
            (1 << 10, "1 KiB"),
            (10 << 30, "10 GiB"),
            ((1 << 30) + (1 << 29), "1536 MiB"),
            (1 << 63, "8 EiB"),
        ] {
            assert_eq!(in_bytes(bytes), expected);
        }
    }
}
