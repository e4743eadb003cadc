//! The state PROTOCOL: the feature negotiation between client and hub (ADC 1.0.3, SUP, SID; ADC-EXT, PING, RDEX).

use super::{AdcSettings, Census, Output, Phase, Session};
use crate::message::{Header, LineBuilder, Message, PROTOCOLS, Sid};

/// Maximum size of a client's `SUP` features, in bytes. A longer list is treated as empty.
const OFFER_BYTES_MAX: usize = 256;
impl Session {
    /// Handles the first line of a connection.
    pub(super) fn greeted(&mut self, message: &Message<'_>) {
        if self.settings.hub.hybrid.is_some() && message.header == Header::Hub && &message.command == b"TCP" {
            self.proves(message);
            return;
        }
        if message.header != Header::Hub || &message.command != b"SUP" {
            self.refuse_code(244, "A session must begin with HSUP", None);
            return;
        }
        let offer: Vec<&str> = message
            .params()
            .filter_map(|param| param.strip_prefix("AD"))
            .collect();
        let has = |names: &[&str]| offer.iter().any(|feature| names.contains(feature));
        if !has(&["BASE", "BAS0"]) {
            let text = "This hub needs BASE";
            let status = LineBuilder::new("ISTA 245").arg(text).named("FC", "BASE");
            self.refuse(status, text, Some(-1));
        } else if !has(&["TIGR"]) {
            self.refuse_code(
                247,
                "This hub needs TIGR: there is no other hash in common",
                Some(-1),
            );
        } else {
            let mut offer = offer.join(" ");
            if offer.len() > OFFER_BYTES_MAX {
                offer.clear();
            }
            self.phase = Phase::AwaitSid { offer: offer.clone() };
            self.out.push(Output::NeedSid { offer });
        }
    }

    pub(super) fn identify(&mut self, sid: Sid, census: Option<Census>) {
        let Phase::AwaitSid { offer } = &mut self.phase else {
            return;
        };
        let offer = std::mem::take(offer);
        self.has_menus = offer.split(' ').any(|feature| matches!(feature, "UCM0" | "UCMD"));
        self.sid = sid;
        self.phase = Phase::Identify { offer };
        // The hub does not announce compression (ZLIF), because it would then have to accept compressed input. It still
        // sends compressed lines to clients that announce ZLIF.
        let hybrid = self.settings.hub.hybrid.as_ref().map_or("", |_| "ADHBRI");
        self.send(LineBuilder::new("ISUP ADBASE ADTIGR ADUCM0 ADUCMD ADPING").raw(hybrid));
        self.send(LineBuilder::new("ISID").arg(&sid.to_string()));
        let settings = self.settings.clone();
        let info = LineBuilder::new("IINF CT32")
            .named("NI", &settings.hub.name)
            .named("DE", &settings.hub.description)
            .named("AP", "Quorate")
            .named("VE", env!("CARGO_PKG_VERSION"))
            .named("RP", PROTOCOLS);
        self.send(match census {
            Some(census) => for_pinger(info, &settings, census),
            None => info,
        });
    }
}

/// Adds to the hub's `INF` the statistics that hub list crawlers (pingers) ask for.
fn for_pinger(info: LineBuilder, settings: &AdcSettings, census: Census) -> LineBuilder {
    let about = &settings.hub;
    let texts = [
        ("HH", &about.public_address),
        ("WS", &about.website),
        ("NE", &about.network),
        ("OW", &about.owner),
    ];
    let numbers = [
        ("UC", census.users),
        ("SS", census.share_bytes),
        ("SF", census.files),
        ("UP", census.uptime_s),
        ("MS", settings.admission.share_bytes_min.0),
        ("ML", settings.admission.slots_min.into()),
        ("XU", settings.admission.hubs_max.into()),
        ("MC", settings.admission.users_max.into()),
    ];
    let told = texts
        .into_iter()
        .filter_map(|(name, text)| Some((name, text.as_ref().filter(|text| !text.is_empty())?)));
    let info = told.fold(info, |info, (name, text)| info.named(name, text));
    numbers
        .into_iter()
        .fold(info, |info, (name, number)| info.named(name, number))
}
