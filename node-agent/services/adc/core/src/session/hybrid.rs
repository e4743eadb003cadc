//! Dual-stack clients (HBRI, an extension of AirDC++ and uhub that has no specification). A client validates its second
//! IP address with an extra connection from it. Until then, the hub does not announce that address.
//!
//! ```text
//! HSUP ... ADHBRI     BINF ... I6::  ->     (logs in with one address)
//!                <- ITCP I6<hub> P6<port> TO<token>
//! on an extra connection, over the other IP family, to any member:
//! HTCP I6:: U6<port> TO<token>  ->
//!     valid:  <- ISTA 000, closed     to all users: BINF <sid> I6<address> U6<port> SU...
//!     banned: <- ISTA 231, closed     to the user: ISTA 231, IQUI <sid> ... TL-1, closed
//! ```

use std::net::IpAddr;

use operator_api::config::AdcSettings;

use super::refusal::Banned;
use super::{Origin, Output, Phase, Session};
use crate::message::{LineBuilder, Message, feature_list, fields};
use crate::state::Departure;

/// Builds the line that asks a client to validate its second address; `None` if the hub has no such addresses. `first` is
/// the address that it connected from. Clients expect the token as the third parameter.
#[must_use]
pub fn request_second_address(settings: &AdcSettings, first: IpAddr, token: &str) -> Option<String> {
    let hybrid = settings.hub.hybrid.as_ref()?;
    let (family, address): (_, IpAddr) = match first {
        IpAddr::V4(_) => ('6', hybrid.ipv6.into()),
        IpAddr::V6(_) => ('4', hybrid.ipv4.into()),
    };
    let line = LineBuilder::new("ITCP")
        .named(&format!("I{family}"), address)
        .named(
            &format!("P{family}"),
            hybrid.port.unwrap_or(settings.listen.port()),
        )
        .named("TO", token);
    Some(line.end())
}

/// Why the validation of a second address failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unproved {
    /// No user expects this token from this address, or the user's member did not respond.
    Unknown,
    /// The address is banned, so the user is removed.
    Banned {
        /// The reason of the ban.
        reason: String,
        /// Seconds that the ban still lasts; `None` if it never ends.
        left_s: Option<u64>,
    },
}

/// The `SU` features that a dual-stack client announces for its second IP address; `None` if it has no second address
/// to validate.
pub(super) fn second(params: &str, origin: Origin, offer: &str) -> Option<String> {
    let (address, tcp, udp) = match origin.address {
        IpAddr::V4(_) => ("I6", "TCP6", "UDP6"),
        IpAddr::V6(_) => ("I4", "TCP4", "UDP4"),
    };
    let value = |name: &str| fields(params).find_map(|field| field.strip_prefix(name));
    let knows_it = offer.split(' ').any(|feature| feature == "HBRI");
    if !knows_it || value(address).is_none_or(str::is_empty) {
        return None;
    }
    let features = feature_list(value("SU").unwrap_or_default());
    let of_it: Vec<&str> = features
        .filter(|feature| *feature == tcp || *feature == udp)
        .collect();
    Some(of_it.join(","))
}

impl Session {
    /// Handles a connection that begins with `HTCP`, whose only purpose is to validate a second IP address. The hub
    /// uses the connection's source address, not the address that the client states.
    pub(super) fn proves(&mut self, message: &Message<'_>) {
        let port = match self.origin.address {
            IpAddr::V4(_) => "U4",
            IpAddr::V6(_) => "U6",
        };
        let token = message.named(0, "TO").unwrap_or_default().into_owned();
        let udp_port = message.named(0, port).and_then(|port| port.parse().ok());
        self.phase = Phase::AwaitProof;
        self.out.push(Output::Prove { token, udp_port });
    }

    pub(super) fn proved(&mut self, result: Result<(), Unproved>) {
        if !matches!(self.phase, Phase::AwaitProof) {
            return;
        }
        self.send(match result {
            Ok(()) => LineBuilder::new("ISTA 000").arg("Your address is proved"),
            Err(Unproved::Unknown) => {
                LineBuilder::new("ISTA 240").arg("This token is not valid for this address")
            }
            Err(Unproved::Banned { reason, left_s }) => Banned::new(&reason, left_s).status,
        });
        self.close(Departure::Left);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn a_client_is_asked_for_its_other_address() {
        let hub = crate::session::tests::hybrid_hub();
        let from = |address: &str| request_second_address(&hub, address.parse().unwrap(), "T").unwrap();
        assert_eq!(from("192.0.2.7"), "ITCP I62001:db8::1 P61511 TOT\n");
        assert_eq!(from("2001:db8::7"), "ITCP I4192.0.2.1 P41511 TOT\n");
    }

    #[test]
    fn who_has_no_other_address_is_not_asked() {
        let v4 = Origin {
            address: IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7)),
        };
        let v6 = Origin {
            address: IpAddr::V6(Ipv6Addr::LOCALHOST),
        };
        for (params, origin, offer, expected) in [
            (
                "I40.0.0.0 I6:: SUTCP4,TCP6,UDP6,SEGA",
                v4,
                "BASE HBRI",
                Some("TCP6,UDP6"),
            ),
            ("I6::1", v4, "HBRI", Some("")),
            ("I4192.0.2.9 SUTCP4,TCP6", v6, "HBRI", Some("TCP4")),
            ("I6:: SUTCP6", v4, "BASE", None),
            ("I6 SUTCP6", v4, "HBRI", None),
            ("I40.0.0.0 SUTCP6", v4, "HBRI", None),
        ] {
            assert_eq!(second(params, origin, offer).as_deref(), expected, "{params}");
        }
    }
}
