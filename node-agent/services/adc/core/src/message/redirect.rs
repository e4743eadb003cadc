//! Redirects to other hubs (ADC-EXT, RDEX).

use super::{LineBuilder, feature_list, fields};

/// The protocols that this hub redirects to, as bits of `RP`: ADC, ADC over TLS, NMDC.
pub const PROTOCOLS: u8 = 7;

/// URL schemes, each with its protocol's bit in `RP`.
const SCHEMES: [(&str, u8); 3] = [("adc://", 1), ("adcs://", 2), ("dchub://", 4)];
/// Separates addresses, as in the field `FO`.
const BETWEEN: char = ',';

/// The redirects that a client supports, according to its `INF`. They do not change during a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redirects {
    /// The protocols that the client follows, as bits of `RP`.
    protocols: u8,
    /// Whether the client sent `RP`. If so, it also supports alternative addresses (`RX`) and permanent redirects
    /// (`PT`).
    is_extended: bool,
}

impl Redirects {
    /// Reads from a client's `INF` which redirects it supports. If the `RP` field is missing or malformed, plain ADC is
    /// assumed, plus ADC over TLS if the client announces TLS for transfers.
    #[must_use]
    pub fn of(inf: &str) -> Self {
        let value = |name: &str| fields(inf).find_map(|field| field.strip_prefix(name));
        if let Some(protocols) = value("RP").and_then(|mask| mask.parse::<u64>().ok()) {
            return Self {
                protocols: u8::try_from(protocols & u64::from(PROTOCOLS)).unwrap_or_default(),
                is_extended: true,
            };
        }
        let has_tls =
            feature_list(value("SU").unwrap_or_default()).any(|feature| matches!(feature, "ADCS" | "ADC0"));
        Self {
            protocols: if has_tls { 3 } else { 1 },
            is_extended: false,
        }
    }

    /// Filters a comma-separated address list, in order, to the addresses that the client can be redirected to.
    fn followed(self, list: &str) -> impl Iterator<Item = &str> + use<'_> {
        addresses(list).filter(move |address| {
            protocol_of(address).is_some_and(|protocol| self.protocols & protocol != 0)
        })
    }

    /// Whether the client can be redirected to any address of a comma-separated list.
    #[must_use]
    pub fn follows(self, list: &str) -> bool {
        self.followed(list).next().is_some()
    }

    /// Adds to a `QUI` those addresses of a comma-separated list that the client supports. Every client gets the first
    /// one in `RD`. Clients with `RP` also get the others in `RX`, and `PT1` if the redirect is permanent.
    #[must_use]
    pub fn name(self, quit: LineBuilder, list: &str, is_for_good: bool) -> LineBuilder {
        let mut followed = self.followed(list);
        let Some(first) = followed.next() else {
            return quit;
        };
        let others: Vec<&str> = followed.collect();
        let mut quit = quit.named("RD", first);
        if self.is_extended && !others.is_empty() {
            quit = quit.named("RX", others.join(","));
        }
        if self.is_extended && is_for_good {
            quit = quit.named("PT", 1);
        }
        quit
    }
}

/// Whether a comma-separated list is non-empty and contains only valid redirect addresses.
#[must_use]
pub fn are_addresses(list: &str) -> bool {
    addresses(list).all(|address| {
        let is_plain = !address.contains(|letter: char| letter.is_whitespace() || letter.is_control());
        is_plain && protocol_of(address).is_some()
    })
}

fn addresses(list: &str) -> impl Iterator<Item = &str> + use<'_> {
    list.split(BETWEEN).map(str::trim)
}

/// The bit of an address's protocol; `None` if the text is not a hub address.
fn protocol_of(address: &str) -> Option<u8> {
    let is_it = |scheme: &str| {
        address
            .split_at_checked(scheme.len())
            .is_some_and(|(start, host)| start.eq_ignore_ascii_case(scheme) && !host.is_empty())
    };
    SCHEMES
        .iter()
        .find(|(scheme, _)| is_it(scheme))
        .map(|(_, protocol)| *protocol)
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "adcs://a.example:1,adc://b.example:2,dchub://c.example";

    fn quit(inf: &str, list: &str, is_for_good: bool) -> String {
        Redirects::of(inf)
            .name(LineBuilder::new("IQUI AAAB"), list, is_for_good)
            .end()
    }

    #[test]
    fn a_client_is_sent_where_it_can_follow() {
        for (inf, expected) in [
            ("NIx", "IQUI AAAB RDadc://b.example:2\n"),
            ("NIx SUTCP4,ADC0", "IQUI AAAB RDadcs://a.example:1\n"),
            ("NIx SUADCS", "IQUI AAAB RDadcs://a.example:1\n"),
            ("NIx RP1", "IQUI AAAB RDadc://b.example:2 PT1\n"),
            ("RP2 SUADC0", "IQUI AAAB RDadcs://a.example:1 PT1\n"),
            ("RP3", "IQUI AAAB RDadcs://a.example:1 RXadc://b.example:2 PT1\n"),
            (
                "RP7",
                "IQUI AAAB RDadcs://a.example:1 RXadc://b.example:2,dchub://c.example PT1\n",
            ),
            // Protocols that are not known yet, and none at all.
            ("RP12", "IQUI AAAB RDdchub://c.example PT1\n"),
            ("RP0", "IQUI AAAB\n"),
            ("RP8", "IQUI AAAB\n"),
            // A malformed `RP` is treated as absent.
            ("RPx", "IQUI AAAB RDadc://b.example:2\n"),
            ("RP-1", "IQUI AAAB RDadc://b.example:2\n"),
        ] {
            assert_eq!(quit(inf, THREE, true), expected, "{inf}");
        }
        assert_eq!(quit("RP1", "adc://x", false), "IQUI AAAB RDadc://x\n");
        assert!(Redirects::of("RP4").follows(THREE) && !Redirects::of("RP4").follows("adc://x"));
    }

    #[test]
    fn a_list_of_addresses_holds_nothing_else() {
        for list in [
            "adc://x",
            "ADCS://x:1",
            "adc://x, dchub://y",
            "adcs://x:1/?kp=SHA256/A",
        ] {
            assert!(are_addresses(list), "{list}");
        }
        for list in [
            "",
            "x",
            "adc://",
            "adc://x,",
            "adc://x,http://y",
            "adc://x y",
            "ädc://x",
        ] {
            assert!(!are_addresses(list), "{list}");
        }
    }
}
