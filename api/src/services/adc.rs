//! The ADC hub.

#[cfg(feature = "resources")]
pub mod resource;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::options::options;
use super::{Description, Protocol, Unknown};
use crate::Bytes;
use crate::config::ServerTls;

pub(super) const DESCRIPTION: Description = Description {
    name: "adc",
    title: "ADC hub",
    protocol: Protocol::Tcp,
    client_port: 1511,
    service_port: 1511,
    local_member_port_offset: Some(10),
    state_is_everything: true,
    answers_alone: false,
    has_web: false,
};

options! {
    /// What the hub says of itself, its addresses, and its chat history.
    pub struct AdcHubOptions {
        /// The hub's name, 1 to 64 bytes.
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = 64)))]
        name: String = "Quorate hub".to_owned();

        /// What the hub says of itself while it has no topic, at most 256 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = 256)))]
        description: String = String::new();

        /// The message of the day: sent to each user who comes in, line by line. At most 4096 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = 4096)))]
        motd: String = String::new();

        /// What the command `+rules` answers, line by line. At most 4096 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = 4096)))]
        rules: String = String::new();

        /// Where clients find the hub, `adc://host:port`. It is told to pingers, the programs of hub lists.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            length(min = 1, max = 256),
            extend("x-kubernetes-validations" = [{
                "rule": "self.startsWith('adc://') || self.startsWith('adcs://')",
                "message": "`hub.publicAddress` must begin with 'adc://' or 'adcs://'",
            }])
        ))]
        public_address: Option<String> = None;

        /// Who owns the hub. It is told to pingers, the programs of hub lists.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = 256)))]
        owner: Option<String> = None;

        /// The hub's website. It is told to pingers, the programs of hub lists.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = 256)))]
        website: Option<String> = None;

        /// Name of the network that the hub belongs to. It is told to pingers, the programs of hub lists.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = 256)))]
        network: Option<String> = None;

        /// The hub's IPv4 and IPv6 addresses as clients reach them. Clients with addresses of both families prove
        /// their second one there (HBRI). Without it nobody can.
        #[serde(skip_serializing_if = "Option::is_none")]
        hybrid: Option<AdcHybrid> = None;

        /// Lines of chat that the hub remembers.
        history_lines_max: u16 = 200, 0..=1000, "every member has them in memory";

        /// How many of the remembered lines each user who comes in is sent.
        history_lines_on_join: u16 = 5, 0..=1000;
    }
}

options! {
    /// Who may come in, and what a user needs.
    #[cfg_attr(feature = "resources", schemars(extend("x-kubernetes-validations" = [{
        "rule": "self.usersMax + self.reservedPlaces <= 100000",
        "message": "`admission.usersMax` and `admission.reservedPlaces` may be at most 100000 together",
    }])))]
    pub struct AdcAdmission {
        /// Users at the same time, at most 100000 together with `reservedPlaces`.
        users_max: u32 = 20_000, 1..=100_000;

        /// Further places for registered users and operators, at most 100000 together with `usersMax`.
        reserved_places: u32 = 50, 0..=100_000;

        /// Where a client is sent when the hub is full: `adc://host:port`, or several, separated by commas.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            length(min = 1, max = 256),
            extend("x-kubernetes-validations" = [{
                "rule": "self.matches('^adcs?://[^, ]+(,adcs?://[^, ]+)*$')",
                "message": "`admission.redirectWhenFull` must be addresses that begin with 'adc://' or 'adcs://', separated by commas",
            }])
        ))]
        redirect_when_full: Option<String> = None;

        /// Whether only registered users may come in.
        registered_only: bool = false;

        /// Whether users may register their own nick, with `+regme PASSWORD`.
        self_registration: bool = false;

        /// Whether nicks that differ only in case are different.
        exact_nicks: bool = false;

        /// Seconds that a client may take until it is let in.
        // A client with a large share has taken more than 15 s for its first INF.
        setup_seconds_max: u32 = 30, 1..=3600;

        /// Seconds for which the users of a lost member keep their places.
        // AirDC++ comes back 120 to 180 s after it lost its hub.
        grace_seconds: u32 = 200, 0..=86_400, "the log holds this time as a 32-bit number of milliseconds";

        /// Size of the files that a user must share; registered users need not.
        share_bytes_min: Bytes = Bytes(0);

        /// Upload slots that a user must offer; registered users need not.
        slots_min: u32 = 0, 0..=10_000;

        /// How many hubs a user may be in without being registered there, this one included. Registered users of
        /// this hub are not asked.
        hubs_max: u32 = 1000, 1..=100_000;

        /// Characters that a search must have, unless it is for a hash. Chinese characters and Korean syllables
        /// count twice.
        search_chars_min: u32 = 3, 0..=100;
    }
}

options! {
    /// Limits of a hub for connections, messages and what it keeps.
    pub struct AdcLimits {
        /// Connections of each member at the same time. Further ones are told to come back later.
        connections_max: u32 = 25_000, 1..=1_000_000;

        /// Connections of one address to each member; 0 for no limit. Behind a load balancer that hides the
        /// clients' addresses it must be 0.
        // A household or an office behind one address.
        connections_per_address_max: u32 = 32, 0..=1_000_000;

        /// Length of the longest line that a client may send. Longer lines are dropped.
        // The default is that of ADCH++.
        line_bytes_max: Bytes = Bytes::kibi(16), Bytes::kibi(1)..=Bytes::mebi(1), "each connection may hold a line in memory";

        /// How much may wait to be sent to one user, or 4Ki for each user of the hub if that is more. Who reads
        /// too slowly for that is disconnected.
        send_queue_bytes_max: Bytes = Bytes::mebi(4), Bytes(1)..=Bytes::gibi(1);

        /// Seconds after which a user that reads nothing at all is disconnected.
        slow_reader_seconds_max: u32 = 60, 1..=86_400;

        /// Seconds of silence after which a user is sent an empty line. It must be less than load balancers keep
        /// an idle connection. A connection whose other end is gone is given up after about as long.
        // The shortest usual limit of load balancers is 60 s.
        keep_alive_seconds: u32 = 45, 1..=86_400;

        /// How much a user may send, for each kind of message. Operators are not limited.
        flood_limits: AdcFloodLimits = AdcFloodLimits::default();

        /// Registered users that the hub may have.
        // A member can be configured with 0: nobody can be registered.
        #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 10_000_000)))]
        accounts_max: u32 = 100_000;

        /// Bans that the hub may have.
        #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 10_000_000)))]
        bans_max: u32 = 10_000;

        /// Networks of load balancers, such as `10.0.0.0/8`, at most 32. They must begin each connection with a
        /// PROXY header (version 1 or 2), which says where the client really connects from.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(
            length(max = 32),
            inner(length(min = 1, max = 64)),
            extend(
                "x-kubernetes-list-type" = "set",
                "x-kubernetes-validations" = [{
                    "rule": "self.all(range, isCIDR(range))",
                    "message": "each of `limits.proxyNetworks` must be an address range like '10.0.0.0/8'",
                }]
            )
        ))]
        proxy_networks: Vec<String> = Vec::new();

        /// Threads that serve connections; 0 for one for each processor, but at most 8.
        threads: u16 = 0, 0..=64;
    }
}

/// The options of a member of an ADC hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdcConfig {
    /// The TCP address for clients, plain and TLS. A socket passed by the parent (`LISTEN_FDS`) takes its
    /// place.
    pub listen: SocketAddr,
    /// A further TCP address that only this member serves, whoever leads. Not allowed if only the leader
    /// takes users in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<SocketAddr>,
    /// Which members take users in.
    #[serde(default)]
    pub frontends: AdcFrontends,
    /// What the hub says of itself. Like the two groups of options below, these stand directly beside the
    /// others.
    #[serde(flatten)]
    pub hub: AdcHubOptions,
    /// Who may come in, and what a user needs.
    #[serde(flatten)]
    pub admission: AdcAdmission,
    /// Limits for connections, messages and what the hub keeps.
    #[serde(flatten)]
    pub limits: AdcLimits,
    /// A file with the 32 bytes, in hexadecimal digits, with which passwords are encrypted in logs and
    /// snapshots; the same on every member. Without it nobody can be registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_key_file: Option<PathBuf>,
    /// A JSON file of registered users, `[{"nick": ..., "password": ..., "class": "operator"}]`, which the
    /// leader brings into the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users_file: Option<PathBuf>,
    /// The certificate for `adcs://`, the same on every member, because clients pin it. Without it there are
    /// only plain connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
}

/// Which members take users in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
pub enum AdcFrontends {
    /// The leader alone. When another member leads, users stay with the former leader as long as it runs.
    Leader,
    /// Each member: a change of leader disconnects nobody, and the loss of a member its own users only.
    #[default]
    EveryMember,
}

/// How much a user may send, for each kind of message.
// AirDC++ leaves a hub in which one user makes more than 60 searches a minute, so the defaults stay well below;
// the bursts never hit what a client does by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct AdcFloodLimits {
    /// Lines to all users.
    pub chat: AdcRate,
    /// Private messages.
    pub private: AdcRate,
    /// Searches. A passive client sends each of them twice, to different audiences, so `burst` must be at
    /// least 3.
    #[cfg_attr(
        feature = "resources",
        schemars(extend("x-kubernetes-validations" = [{
            "rule": "self.burst >= 3",
            "message": "`limits.floodLimits.search.burst` must be at least 3: a passive client searches twice",
        }]))
    )]
    pub search: AdcRate,
    /// Changes of what a user says of itself.
    pub info: AdcRate,
    /// Everything else: results, requests to connect.
    pub other: AdcRate,
    /// Fields that are no kind of message.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

impl Default for AdcFloodLimits {
    fn default() -> Self {
        let rate = |burst, interval_milliseconds| AdcRate {
            burst,
            interval_milliseconds,
        };
        Self {
            chat: rate(10, 500),
            private: rate(20, 250),
            search: rate(6, 2500),
            info: rate(20, 1000),
            other: rate(100, 50),
            unknown: Unknown::default(),
        }
    }
}

/// How many messages may come at once, and how soon one more is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct AdcRate {
    /// Messages that may come at once, 1 to 1000000.
    #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 1_000_000)))]
    pub burst: u32,
    /// Milliseconds until one more message is allowed, at most 3600000; 0 for no limit.
    #[cfg_attr(feature = "resources", schemars(range(min = 0, max = 3_600_000)))]
    pub interval_milliseconds: u32,
}

/// The hub's IPv4 and IPv6 addresses as clients reach them. Any member takes what comes there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "resources",
    derive(schemars::JsonSchema),
    schemars(extend("x-kubernetes-validations" = [{
        "rule": "isIP(self.ipv4) && ip(self.ipv4).family() == 4 && isIP(self.ipv6) && ip(self.ipv6).family() == 6",
        "message": "`hub.hybrid` must hold an IPv4 and an IPv6 address",
    }]))
)]
#[serde(rename_all = "camelCase")]
pub struct AdcHybrid {
    /// The IPv4 address, for clients that came in over IPv6.
    #[cfg_attr(feature = "resources", schemars(with = "String", length(min = 7, max = 15)))]
    pub ipv4: Ipv4Addr,
    /// The IPv6 address, for clients that came in over IPv4.
    #[cfg_attr(feature = "resources", schemars(with = "String", length(min = 2, max = 45)))]
    pub ipv6: Ipv6Addr,
    /// The port at both addresses, 1 to 65535. Default: the port that clients use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 65_535)))]
    pub port: Option<u16>,
    /// Fields that are neither an address nor the port.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

impl AdcConfig {
    /// The most that `usersMax` and `reservedPlaces` may be together: there are 2^20 SIDs, and most are to be
    /// unused, so that none is used again soon.
    const PLACES_MAX: u32 = 100_000;

    /// The defaults, listening on `listen`, and on `member_listen` if there is one.
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: Option<SocketAddr>) -> Self {
        Self {
            listen,
            member_listen,
            frontends: AdcFrontends::default(),
            hub: AdcHubOptions::default(),
            admission: AdcAdmission::default(),
            limits: AdcLimits::default(),
            password_key_file: None,
            users_file: None,
            tls: None,
        }
    }

    /// The certificate of its client port, if that is encrypted.
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// Checks what the types cannot say; the error names the field and what is allowed.
    pub fn validate(&self) -> Result<(), String> {
        self.hub.validate(DESCRIPTION.name)?;
        self.admission.validate(DESCRIPTION.name)?;
        self.limits.validate(DESCRIPTION.name)?;
        let places = self
            .admission
            .users_max
            .saturating_add(self.admission.reserved_places);
        if places > Self::PLACES_MAX {
            return Err(format!(
                "adc options usersMax and reservedPlaces are {places} together: they must be at most {}",
                Self::PLACES_MAX
            ));
        }
        if self.hub.name.is_empty() || self.hub.name.len() > 64 {
            return Err("adc option name must have 1 to 64 bytes".to_owned());
        }
        if self.frontends == AdcFrontends::Leader && self.member_listen.is_some() {
            return Err("adc option memberListen makes no sense with frontends Leader".to_owned());
        }
        if let Some(hybrid) = &self.hub.hybrid {
            hybrid.unknown.refuse("adc option hybrid")?;
        }
        self.limits.flood_limits.validate()
    }
}

impl AdcFloodLimits {
    fn validate(&self) -> Result<(), String> {
        self.unknown.refuse("adc option floodLimits")?;
        let rates = [
            ("chat", self.chat),
            ("private", self.private),
            // Room for a passive client, which sends each search twice, and for one more search.
            ("search", self.search),
            ("info", self.info),
            ("other", self.other),
        ];
        for (name, rate) in rates {
            let least = if name == "search" { 3 } else { 1 };
            if rate.burst < least {
                return Err(format!(
                    "adc option floodLimits.{name}.burst is {}: it must be at least {least}",
                    rate.burst
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServiceConfig;

    #[test]
    fn minimal_adc_service_reads_with_defaults() {
        let service: ServiceConfig =
            serde_json::from_str(r#"{"kind":"adc","listen":"127.0.0.1:1511"}"#).unwrap();
        let config = AdcConfig::at("127.0.0.1:1511".parse().unwrap(), None);
        config.validate().unwrap();
        assert_eq!(service, ServiceConfig::Adc(Box::new(config)));
    }

    #[test]
    fn options_out_of_range_are_named() {
        let refused = |change: fn(&mut AdcConfig), field: &str| {
            let mut config = AdcConfig::at("127.0.0.1:1511".parse().unwrap(), None);
            change(&mut config);
            let error = config.validate().unwrap_err();
            assert!(error.contains(field), "{error}");
        };
        refused(|config| config.admission.users_max = 0, "usersMax");
        refused(|config| config.admission.users_max = 99_999, "reservedPlaces");
        refused(|config| config.limits.line_bytes_max = Bytes(80), "lineBytesMax");
        refused(|config| config.hub.name = String::new(), "name");
        refused(|config| config.hub.history_lines_max = 1001, "historyLinesMax");
        refused(
            |config| config.limits.flood_limits.search.burst = 2,
            "search.burst",
        );
        refused(
            |config| {
                config.frontends = AdcFrontends::Leader;
                config.member_listen = Some(config.listen);
            },
            "memberListen",
        );
    }

    #[test]
    fn typing_errors_inside_an_option_are_named() {
        for (options, field) in [
            (
                r#""floodLimits":{"chats":{"burst":1,"intervalMilliseconds":1}}"#,
                "`chats`",
            ),
            (
                r#""hybrid":{"ipv4":"192.0.2.1","ipv6":"2001:db8::1","prot":1511}"#,
                "`prot`",
            ),
        ] {
            let text = format!(r#"{{"kind":"adc","listen":"127.0.0.1:1511",{options}}}"#);
            let config: ServiceConfig = serde_json::from_str(&text).unwrap();
            let error = config.validate().unwrap_err();
            assert!(error.contains(field), "{error}");
        }
    }
}
