//! The ADC hub.

#[cfg(feature = "resources")]
pub mod resource;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::options::{options, settings};
use super::{Description, Protocol, Unknown};
use crate::Bytes;
use crate::config::ServerTls;

pub(super) const DESCRIPTION: Description = Description {
    name: "adc",
    title: "ADC hub",
    position: 2,
    protocol: Protocol::Tcp,
    client_port: 1511,
    service_port: 1511,
    local_member_port_offset: Some(10),
    has_files: false,
    has_caches: false,
    has_client_ca: false,
    reencrypts_backups: true,
    answers_alone: false,
    has_web: false,
};

/// Maximum characters of `motd` and `rules`, and of the hub's other texts.
const LONG_TEXT_CHARS_MAX: usize = 4096;
const TEXT_CHARS_MAX: usize = 256;

options! {
    /// The hub's name and description, its addresses, and its chat history.
    pub struct AdcGeneralOptions {
        /// The hub's name, 1 to 64 bytes.
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = 64)))]
        [live, hub_owners, text]
        name: String = "Quorate hub".to_owned();

        /// The hub's description, shown while it has no topic; at most 256 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = TEXT_CHARS_MAX)))]
        [live, hub_owners, text]
        description: String = String::new();

        /// The message of the day, sent line by line to each user at login. At most 4096 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = LONG_TEXT_CHARS_MAX)))]
        [live, hub_owners, text]
        motd: String = String::new();

        /// The reply to the command `+rules`, sent line by line. At most 4096 characters.
        #[serde(skip_serializing_if = "String::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = LONG_TEXT_CHARS_MAX)))]
        [live, hub_owners, text]
        rules: String = String::new();

        /// The hub's public address, `adc://host:port`. Reported to hub list pingers.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            length(min = 1, max = TEXT_CHARS_MAX),
            extend("x-kubernetes-validations" = [{
                "rule": "self.startsWith('adc://') || self.startsWith('adcs://')",
                "message": "`hub.publicAddress` must begin with 'adc://' or 'adcs://'",
            }])
        ))]
        [live, hub_owners]
        public_address: Option<String> = None;

        /// The hub's owner. Reported to hub list pingers.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = TEXT_CHARS_MAX)))]
        [live, hub_owners, text]
        owner: Option<String> = None;

        /// The hub's website. Reported to hub list pingers.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = TEXT_CHARS_MAX)))]
        [live, hub_owners]
        website: Option<String> = None;

        /// Name of the network that the hub belongs to. Reported to hub list pingers.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(min = 1, max = TEXT_CHARS_MAX)))]
        [live, hub_owners, text]
        network: Option<String> = None;

        /// The hub's public IPv4 and IPv6 addresses. A dual-stack client connects to one of them to verify its own
        /// address in the other IP family (the ADC extension HBRI). If unset, HBRI is disabled.
        #[serde(skip_serializing_if = "Option::is_none")]
        [live, hub_owners]
        hybrid: Option<AdcHybrid> = None;

        /// Lines of chat history that the hub keeps.
        [live, hub_owners]
        history_lines_max: u16 = 200, 0..=1000, "every member has them in memory";

        /// Lines of chat history sent to each user at login.
        [live, hub_owners]
        history_lines_on_join: u16 = 5, 0..=1000;

        /// Hours for which the login history keeps a departed user's nick, CID and address; 0 keeps none. Default: 168,
        /// which is a week.
        #[serde(skip_serializing_if = "Option::is_none")]
        [live, hub_owners]
        login_history_hours: Option<u16> = None;
    }
}

impl AdcGeneralOptions {
    /// Checks the documented lengths of the texts. [`AdcSettings::validate`] does not, because members have always run
    /// with longer ones in their files. The error names the option.
    pub fn check_lengths(&self) -> Result<(), String> {
        let texts = [
            ("description", Some(&self.description), TEXT_CHARS_MAX),
            ("motd", Some(&self.motd), LONG_TEXT_CHARS_MAX),
            ("rules", Some(&self.rules), LONG_TEXT_CHARS_MAX),
            ("publicAddress", self.public_address.as_ref(), TEXT_CHARS_MAX),
            ("owner", self.owner.as_ref(), TEXT_CHARS_MAX),
            ("website", self.website.as_ref(), TEXT_CHARS_MAX),
            ("network", self.network.as_ref(), TEXT_CHARS_MAX),
        ];
        for (option, text, chars_max) in texts {
            let chars = text.map_or(0, |text| text.chars().count());
            if chars > chars_max {
                return Err(format!(
                    "{option} may have at most {chars_max} characters, and this text has {chars}"
                ));
            }
        }
        Ok(())
    }
}

options! {
    /// Who may log in, and the requirements for users.
    #[cfg_attr(feature = "resources", schemars(extend("x-kubernetes-validations" = [{
        "rule": "self.usersMax + self.reservedPlaces <= 100000",
        "message": "`admission.usersMax` and `admission.reservedPlaces` may be at most 100000 together",
    }])))]
    pub struct AdcAdmissionOptions {
        /// Maximum concurrent users, at most 100000 together with `reservedPlaces`.
        [live, hub_owners]
        users_max: u32 = 20_000, 1..=100_000;

        /// Extra slots reserved for registered users and operators, at most 100000 together with `usersMax`.
        [live, hub_owners]
        reserved_places: u32 = 50, 0..=100_000;

        /// Where a client is redirected when the hub is full: `adc://host:port`, or several, separated by commas.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            length(min = 1, max = 256),
            extend("x-kubernetes-validations" = [{
                "rule": "self.matches('^adcs?://[^, ]+(,adcs?://[^, ]+)*$')",
                "message": "`admission.redirectWhenFull` must be addresses that begin with 'adc://' or 'adcs://', separated by commas",
            }])
        ))]
        [live, hub_owners]
        redirect_when_full: Option<String> = None;

        /// Whether only registered users may log in.
        [live, witnesses, hub_owners]
        registered_only: bool = false;

        /// Whether users may register their own nick, with `+regme PASSWORD`.
        [live, hub_owners]
        self_registration: bool = false;

        /// Whether nicks are case-sensitive.
        [restart]
        exact_nicks: bool = false;

        /// Seconds that a client may take to log in.
        // The default is generous: a client that shares many files has been seen to take over 15 s to send its first
        // INF (user information) message.
        [live, hub_owners]
        setup_seconds_max: u32 = 30, 1..=3600;

        /// Seconds for which the users of a failed member keep their slots and nicks.
        // The default covers the AirDC++ client, which reconnects 120 to 180 s after it loses its connection.
        [live, hub_owners]
        grace_seconds: u32 = 200, 0..=86_400, "the log holds this time as a 32-bit number of milliseconds";

        /// Minimum share size of a user, at login and at each change. Registered users are exempt.
        [live, hub_owners]
        share_bytes_min: Bytes = Bytes(0);

        /// Minimum number of upload slots of a user, at login and at each change. Registered users are exempt.
        [live, hub_owners]
        slots_min: u32 = 0, 0..=10_000;

        /// Maximum number of hubs in which a user may be unregistered, this one included. Registered users of this hub
        /// are exempt.
        [live, hub_owners]
        hubs_max: u32 = 1000, 1..=100_000;

        /// Minimum length of a search in characters, except searches by hash. Chinese characters and Korean syllables
        /// count twice.
        [live, hub_owners]
        search_chars_min: u32 = 3, 0..=100;

        // The options below are omitted at their defaults, because members of older versions reject unknown options.

        /// Lowest class that may write in the main chat: `guest`, `registered`, `operator` or `owner`.
        #[serde(skip_serializing_if = "is_default")]
        [live, hub_owners]
        chat_class_min: AdcClass = AdcClass::Guest;

        /// Lowest class that may send private messages, as in `chatClassMin`. Every user may write to operators.
        #[serde(skip_serializing_if = "is_default")]
        [live, hub_owners]
        private_class_min: AdcClass = AdcClass::Guest;

        /// Lowest class that may search, as in `chatClassMin`.
        #[serde(skip_serializing_if = "is_default")]
        [live, hub_owners]
        search_class_min: AdcClass = AdcClass::Guest;

        /// Lowest class that may ask another user for a connection, as in `chatClassMin`. Every user may upload.
        #[serde(skip_serializing_if = "is_default")]
        [live, hub_owners]
        download_class_min: AdcClass = AdcClass::Guest;

        /// Nicks that guests may not use, in any case; `*` stands for any text. At most 256, of 1 to 64 characters.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(
            length(max = 256),
            inner(length(min = 1, max = 64)),
            extend("x-kubernetes-list-type" = "set")
        ))]
        [live, hub_owners]
        forbidden_nicks: Vec<String> = Vec::new();

        /// Texts that users may not show to others, in any case. A space before or after an entry stands for the edge of a
        /// word. Operators are exempt. At most 256, of 1 to 64 characters.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(
            length(max = 256),
            inner(length(min = 1, max = 64)),
            extend("x-kubernetes-list-type" = "set")
        ))]
        [live, hub_owners]
        forbidden_words: Vec<String> = Vec::new();

        /// Maximum lines of one message in the main chat; 0 for no limit. Operators are exempt. Default: 30.
        #[serde(skip_serializing_if = "Option::is_none")]
        [live, hub_owners]
        chat_lines_max: Option<u16> = None;

        /// Lowest class that must connect with TLS: `guest` for all users, `registered` for all who have a password.
        /// Such a user is redirected from `adc://` to `adcs://`, and its password cannot be set over `adc://`. If unset,
        /// TLS is optional.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            with = "Option<String>",
            length(max = 10),
            regex(pattern = "^(guest|registered|operator|owner)$")
        ))]
        [live, hub_owners]
        tls_class_min: Option<AdcClass> = None;

        /// IPv4 CIDRs behind the hub's own NAT, such as `192.168.0.0/16`, at most 32. Their users may name the address
        /// at which other users reach them.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(
            length(max = 32),
            inner(length(min = 1, max = 64)),
            extend("x-kubernetes-list-type" = "set")
        ))]
        [live]
        nat_networks: Vec<String> = Vec::new();

        /// The public IPv4 address that is shown for a user of `natNetworks` who names none.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(
            with = "Option<String>",
            length(min = 7, max = 15),
            regex(pattern = r"^((25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])\.){3}(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])$")
        ))]
        [live, hub_owners]
        nat_address: Option<Ipv4Addr> = None;
    }
}

options! {
    /// A hub's limits on connections, messages and stored data.
    pub struct AdcLimitOptions {
        /// Maximum concurrent connections per member. Further clients get an error that asks them to retry later.
        [live, hub_owners]
        connections_max: u32 = 25_000, 1..=1_000_000;

        /// Maximum connections from one IP address to each member; 0 for no limit. Must be 0 behind a load balancer
        /// that hides the clients' addresses.
        // The default allows for a household or an office behind one NAT address.
        [live, hub_owners]
        connections_per_address_max: u32 = 32, 0..=1_000_000;

        /// Length of the longest line that a client may send. Longer lines are dropped.
        // The default matches that of the ADCH++ hub software.
        [live, hub_owners]
        line_bytes_max: Bytes = Bytes::kibi(16), Bytes::kibi(1)..=Bytes::mebi(1), "each connection may hold a line in memory";

        /// Maximum size of one user's send queue, or 4Ki per user of the hub if that is more. A user who reads too
        /// slowly is disconnected.
        [live, hub_owners]
        send_queue_bytes_max: Bytes = Bytes::mebi(4), Bytes(1)..=Bytes::gibi(1);

        /// Seconds after which a user that reads nothing at all is disconnected.
        [live, hub_owners]
        slow_reader_seconds_max: u32 = 60, 1..=86_400;

        /// Idle seconds after which the hub sends a user an empty line as a keepalive. Must be less than the idle
        /// timeout of any load balancer. A dead connection is closed after about as long.
        // The default is below 60 s, the shortest idle timeout that is common among load balancers.
        [live, hub_owners]
        keep_alive_seconds: u32 = 45, 1..=86_400;

        /// Rate limits per user, for each kind of message. Operators are exempt.
        [live, hub_owners]
        flood_limits: AdcFloodLimits = AdcFloodLimits::default();

        /// Maximum number of registered users.
        // Unlike the custom resource, a member's configuration file also accepts 0, which disables registration.
        #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 10_000_000)))]
        [live, hub_owners]
        accounts_max: u32 = 100_000;

        /// Maximum number of bans.
        #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 10_000_000)))]
        [live, hub_owners]
        bans_max: u32 = 10_000;

        /// CIDRs of load balancers, such as `10.0.0.0/8`, at most 32. Their connections must start with a PROXY
        /// protocol header (version 1 or 2) that gives the client's real address.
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
        [live]
        proxy_networks: Vec<String> = Vec::new();

        /// Threads that serve connections; 0 for one per CPU, but at most 8.
        [restart]
        threads: u16 = 0, 0..=64;
    }
}

impl AdcLimitOptions {
    /// `keepAliveSeconds` as a duration.
    #[must_use]
    pub fn keep_alive(&self) -> Duration {
        Duration::from_secs(self.keep_alive_seconds.into())
    }

    /// `slowReaderSecondsMax` as a duration.
    #[must_use]
    pub fn slow_reader_max(&self) -> Duration {
        Duration::from_secs(self.slow_reader_seconds_max.into())
    }
}

settings! {
    /// The options of a member of an ADC hub.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct AdcSettings {
        /// The TCP address for clients, plain and TLS. A socket passed by the parent (`LISTEN_FDS`) overrides it.
        [machine]
        pub listen: SocketAddr,
        /// An additional TCP address that this member serves whether or not it is the leader. Not allowed if only the
        /// leader accepts users.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub member_listen: Option<SocketAddr>,
        /// Which members accept users.
        #[serde(default)]
        [restart]
        pub frontends: AdcFrontends,
        /// The hub's name and description. Flattened into this struct, like `admission` and `limits`.
        #[serde(flatten)]
        [flattened]
        pub hub: AdcGeneralOptions,
        /// Who may log in, and the requirements for users.
        #[serde(flatten)]
        [flattened]
        pub admission: AdcAdmissionOptions,
        /// Limits on connections, messages and stored data.
        #[serde(flatten)]
        [flattened]
        pub limits: AdcLimitOptions,
        /// File with the 32-byte key, in hex, that encrypts passwords in logs and snapshots; the same on every member.
        /// Without it, registration is disabled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub password_key_file: Option<PathBuf>,
        /// A JSON file of registered users, `[{"nick": ..., "password": ..., "class": "operator"}]`, which the leader
        /// imports.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live]
        pub users_file: Option<PathBuf>,
        /// The certificate for `adcs://`, the same on every member, because clients pin it. Without it the hub
        /// makes its own, if it has a `passwordKeyFile`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live]
        pub tls: Option<ServerTls>,
    }
}

/// A class of users. Each has the rights of those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum AdcClass {
    /// A user without an account.
    #[default]
    #[serde(alias = "Guest")]
    Guest,
    /// A user with an account.
    #[serde(alias = "Registered")]
    Registered,
    /// A user who may moderate.
    #[serde(alias = "Operator")]
    Operator,
    /// A user who may also manage accounts and options.
    #[serde(alias = "Owner")]
    Owner,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Which members accept users.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
pub enum AdcFrontends {
    /// Only the leader. After a leader change, users stay connected to the former leader as long as it runs, unless they
    /// connected to a virtual IP.
    Leader,
    /// Every member. A leader change disconnects only the users of a virtual IP, and a member's failure only its own.
    #[default]
    EveryMember,
}

/// Rate limits per user, for each kind of message.
// The default search rate stays well below 60 a minute, because the AirDC++ client leaves a hub in which any user
// searches more often. The default bursts are large enough for the messages that clients send automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct AdcFloodLimits {
    /// Main chat messages.
    pub chat: AdcRate,
    /// Private messages.
    pub private: AdcRate,
    /// Searches. A passive client (one that accepts no incoming connections) sends each search twice, to different
    /// recipients, so `burst` must be at least 3.
    #[cfg_attr(
        feature = "resources",
        schemars(extend("x-kubernetes-validations" = [{
            "rule": "self.burst >= 3",
            "message": "`limits.floodLimits.search.burst` must be at least 3: a passive client searches twice",
        }]))
    )]
    pub search: AdcRate,
    /// Updates of a user's own information (INF).
    pub info: AdcRate,
    /// Everything else: results, requests to connect.
    pub other: AdcRate,
    /// Unknown fields, collected so that validation can reject them.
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

/// A token-bucket rate limit: a burst size and a refill interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct AdcRate {
    /// Messages allowed in one burst, 1 to 1000000.
    #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 1_000_000)))]
    pub burst: u32,
    /// Milliseconds until one more message is allowed, at most 3600000; 0 for no limit.
    #[cfg_attr(feature = "resources", schemars(range(min = 0, max = 3_600_000)))]
    pub interval_milliseconds: u32,
}

/// The hub's public IPv4 and IPv6 addresses. Any member can handle connections to them.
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
    /// The IPv4 address, for clients that connected over IPv6.
    #[cfg_attr(feature = "resources", schemars(with = "String", length(min = 7, max = 15)))]
    pub ipv4: Ipv4Addr,
    /// The IPv6 address, for clients that connected over IPv4.
    #[cfg_attr(feature = "resources", schemars(with = "String", length(min = 2, max = 45)))]
    pub ipv6: Ipv6Addr,
    /// The port at both addresses, 1 to 65535. Default: the port that clients use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "resources", schemars(range(min = 1, max = 65_535)))]
    pub port: Option<u16>,
    /// Unknown fields, collected so that validation can reject them.
    #[serde(flatten)]
    #[cfg_attr(feature = "resources", schemars(skip))]
    pub unknown: Unknown,
}

impl AdcSettings {
    /// Maximum of `usersMax` plus `reservedPlaces`. ADC has 2^20 session ids (SIDs), and most must stay free so that
    /// none is reused soon.
    const PLACES_MAX: u32 = 100_000;
    /// Maximum entries of a filter, and characters of each. Every message is searched for every word.
    const FILTER_ENTRIES_MAX: usize = 256;
    const FILTER_CHARS_MAX: usize = 64;
    /// Maximum entries of `natNetworks`.
    const NAT_NETWORKS_MAX: usize = 32;

    /// The defaults, listening on `listen`, and on `member_listen` if there is one.
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: Option<SocketAddr>) -> Self {
        Self {
            listen,
            member_listen,
            frontends: AdcFrontends::default(),
            hub: AdcGeneralOptions::default(),
            admission: AdcAdmissionOptions::default(),
            limits: AdcLimitOptions::default(),
            password_key_file: None,
            users_file: None,
            tls: None,
        }
    }

    /// The defaults outside Kubernetes.
    pub(super) fn on_machine(listen: SocketAddr) -> Self {
        let mut hub = Self::at(listen, None);
        if listen.ip().is_loopback() {
            // All users connect from loopback, so disable the per-address limit by default.
            hub.limits.connections_per_address_max = 0;
        }
        hub
    }

    pub(super) fn complete(&mut self, member: &super::Listeners<'_>) -> Result<(), String> {
        self.listen = member.leader;
        self.validate()?;
        self.member_listen = member.own.filter(|_| self.frontends == AdcFrontends::EveryMember);
        self.password_key_file
            .get_or_insert_with(|| member.password_key_file.to_owned());
        Ok(())
    }

    /// The server certificate of the client port; `None` without TLS.
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// Validates the options. The error names the field and its allowed values.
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
            return Err("adc option memberListen cannot be used with frontends Leader".to_owned());
        }
        if let Some(hybrid) = &self.hub.hybrid {
            hybrid.unknown.refuse("adc option hybrid")?;
        }
        self.validate_rights()?;
        self.limits.flood_limits.validate()
    }

    fn validate_rights(&self) -> Result<(), String> {
        let admission = &self.admission;
        let (entries_max, chars_max) = (Self::FILTER_ENTRIES_MAX, Self::FILTER_CHARS_MAX);
        let is_invalid = |entry: &String| entry.trim().is_empty() || entry.chars().count() > chars_max;
        for (option, entries) in [
            ("forbiddenNicks", &admission.forbidden_nicks),
            ("forbiddenWords", &admission.forbidden_words),
        ] {
            if entries.len() > entries_max || entries.iter().any(is_invalid) {
                return Err(format!(
                    "adc option {option} may have at most {entries_max} entries, each of 1 to {chars_max} characters"
                ));
            }
        }
        if admission.nat_networks.len() > Self::NAT_NETWORKS_MAX {
            return Err(format!(
                "adc option natNetworks may have at most {} entries",
                Self::NAT_NETWORKS_MAX
            ));
        }
        Ok(())
    }
}

impl AdcFloodLimits {
    fn validate(&self) -> Result<(), String> {
        self.unknown.refuse("adc option floodLimits")?;
        let rates = [
            ("chat", self.chat),
            ("private", self.private),
            // The minimum burst is 3: two messages for one search by a passive client, plus one more search.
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
    use crate::config::ServiceSettings;

    #[test]
    fn minimal_adc_service_reads_with_defaults() {
        let service: ServiceSettings =
            serde_json::from_str(r#"{"kind":"adc","listen":"127.0.0.1:1511"}"#).unwrap();
        let config = AdcSettings::at("127.0.0.1:1511".parse().unwrap(), None);
        config.validate().unwrap();
        assert_eq!(service, ServiceSettings::Adc(Box::new(config)));
    }

    #[test]
    fn options_out_of_range_are_named() {
        let refused = |change: fn(&mut AdcSettings), field: &str| {
            let mut config = AdcSettings::at("127.0.0.1:1511".parse().unwrap(), None);
            change(&mut config);
            let error = config.validate().unwrap_err();
            assert!(error.contains(field), "{error}");
        };
        refused(|config| config.admission.users_max = 0, "usersMax");
        refused(|config| config.admission.users_max = 99_999, "reservedPlaces");
        refused(|config| config.limits.line_bytes_max = Bytes(80), "lineBytesMax");
        refused(|config| config.hub.name = String::new(), "name");
        refused(
            |config| config.admission.forbidden_words = vec![" ".to_owned()],
            "forbiddenWords",
        );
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
            let config: ServiceSettings = serde_json::from_str(&text).unwrap();
            let error = config.validate().unwrap_err();
            assert!(error.contains(field), "{error}");
        }
    }
}
