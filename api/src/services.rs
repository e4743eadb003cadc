//! The services, each described once.
//!
//! Each submodule declares a service's name and ports, its options with their defaults and limits, and its custom
//! resource. The members' configuration, the CRDs, the chart's rules and the manual's option tables are generated from
//! it.

pub mod adc;
pub mod kv;
pub(crate) mod options;
mod other;
pub mod tftp;

use std::net::SocketAddr;
use std::path::Path;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use adc::AdcSettings;
use kv::KvSettings;
use tftp::TftpSettings;

pub use options::Unknown;
pub use other::OtherSettings;

/// Generates every item that enumerates the services. Each line gives a service's name, its configuration type, and the
/// module that describes it.
macro_rules! services {
    ($($(#[$about:meta])* $kind:ident($config:ty) in $file:ident;)+) => {
        /// The services Quorate runs. One group (one custom resource) runs one of them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ServiceKind {
            $($(#[$about])* $kind,)+
            /// A service that one binary adds, and that has no custom resource.
            Other(&'static Description),
        }

        impl ServiceKind {
            /// Every service that Quorate ships, in display order.
            pub const ALL: [Self; [$(ServiceKind::$kind),+].len()] = [$(Self::$kind),+];

            /// The options in `service`, by their names there.
            pub(crate) fn declarations(self) -> Vec<crate::config::Declaration> {
                match self {
                    $(Self::$kind => <$config as options::Declared>::declarations(),)+
                    Self::Other(_) => OtherSettings::declarations(),
                }
            }

            const fn description(self) -> &'static Description {
                match self {
                    $(Self::$kind => &$file::DESCRIPTION,)+
                    Self::Other(description) => description,
                }
            }
        }

        /// The service of a group and its options: a union with the discriminator `kind`.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(remote = "Self", tag = "kind", rename_all = "lowercase")]
        pub enum ServiceSettings {
            $($(#[$about])* $kind($config),)+
            /// The options of a [`ServiceKind::Other`].
            #[serde(skip)]
            Other(OtherSettings),
        }

        impl ServiceSettings {
            /// Which service this configures.
            #[must_use]
            pub const fn kind(&self) -> ServiceKind {
                match self {
                    $(Self::$kind(_) => ServiceKind::$kind,)+
                    Self::Other(options) => options.kind,
                }
            }

            /// Validates the options. The error names the option and its allowed values.
            pub fn validate(&self) -> Result<(), String> {
                match self {
                    $(Self::$kind(options) => options.validate(),)+
                    Self::Other(_) => Ok(()),
                }
            }

            /// The address that the leader serves.
            #[must_use]
            pub const fn listen(&self) -> SocketAddr {
                match self {
                    $(Self::$kind(options) => options.listen,)+
                    Self::Other(options) => options.listen,
                }
            }

            /// The server certificate of the client port; `None` without TLS.
            #[must_use]
            pub fn client_tls(&self) -> Option<&$crate::config::ServerTls> {
                match self {
                    $(Self::$kind(options) => options.client_tls(),)+
                    Self::Other(_) => None,
                }
            }
        }

        /// The kinds of custom resources, in the order of [`ServiceKind::ALL`].
        #[cfg(feature = "resources")]
        pub const KINDS: [crate::resources::Kind; ServiceKind::ALL.len()] = [$($file::resource::KIND),+];
    };
}

services! {
    /// A TFTP server (RFC 1350 and its extensions).
    Tftp(TftpSettings) in tftp;
    /// A key-value store over HTTP.
    Kv(KvSettings) in kv;
    /// A hub for clients of the ADC protocol.
    Adc(Box<AdcSettings>) in adc;
}

/// A service's static properties. [`ServiceKind`] has a method for each, which says what it means.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the methods of `ServiceKind` document the fields")]
pub struct Description {
    pub name: &'static str,
    pub title: &'static str,
    /// Its number among the services, from which its admin and peer ports follow.
    pub position: u16,
    pub protocol: Protocol,
    pub client_port: u16,
    pub service_port: u16,
    pub local_member_port_offset: Option<u16>,
    pub has_files: bool,
    pub has_caches: bool,
    pub has_client_ca: bool,
    pub reencrypts_backups: bool,
    pub answers_alone: bool,
    pub has_web: bool,
}

/// The settings of a service that follow from a member's machine.
#[derive(Debug, Clone, Copy)]
pub struct Listeners<'a> {
    /// The address where the leader serves clients.
    pub leader: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own: Option<SocketAddr>,
    /// The file with the key that encrypts users' passwords, for a service that stores any.
    pub password_key_file: &'a Path,
}

/// The transport protocol of a service's client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

impl Serialize for ServiceKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ServiceKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

impl std::str::FromStr for ServiceKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::known().find(|kind| kind.name() == name).ok_or_else(|| {
            let known = Vec::from_iter(Self::known().map(Self::name)).join(", ");
            format!("unknown service `{name}`; the services are {known}")
        })
    }
}

impl Serialize for ServiceSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Other(options) => options.serialize(serializer),
            shipped => Self::serialize(shipped, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ServiceSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = serde_json::Value::deserialize(deserializer)?;
        match fields["kind"].as_str().map(str::parse) {
            Some(Ok(ServiceKind::Other(_))) => OtherSettings::deserialize(fields).map(Self::Other),
            _ => Self::deserialize(fields),
        }
        .map_err(D::Error::custom)
    }
}

impl ServiceSettings {
    /// The default options of a service outside Kubernetes. Apply the user's options, and then call [`Self::complete`].
    #[must_use]
    pub fn at(kind: ServiceKind, member: &Listeners<'_>) -> Self {
        let listen = member.leader;
        match kind {
            ServiceKind::Tftp => Self::Tftp(TftpSettings::at(listen)),
            ServiceKind::Kv => Self::Kv(KvSettings::at(listen, member.own.unwrap_or(listen))),
            ServiceKind::Adc => Self::Adc(Box::new(AdcSettings::on_machine(listen))),
            ServiceKind::Other(_) => Self::Other(OtherSettings::at(kind, listen)),
        }
    }

    /// Fills in what follows from both the machine and the user's options.
    pub fn complete(&mut self, member: &Listeners<'_>) -> Result<(), String> {
        match self {
            Self::Adc(hub) => hub.complete(member),
            _ => Ok(()),
        }
    }

    /// Whether this is a store whose other options require TLS and a credential, whatever `access` says.
    #[must_use]
    pub fn is_closed_by_files(&self) -> bool {
        self.store().is_some_and(|store| {
            store.tls.is_some() && (store.tokens_file.is_some() || store.client_ca_file.is_some())
        })
    }

    /// The options of a store; `None` for any other service.
    #[must_use]
    pub const fn store(&self) -> Option<&KvSettings> {
        match self {
            Self::Kv(store) => Some(store),
            _ => None,
        }
    }

    /// The file with the key that encrypts users' passwords, if the service stores any.
    #[must_use]
    pub fn password_key_file(&self) -> Option<&Path> {
        match self {
            Self::Adc(hub) => hub.password_key_file.as_deref(),
            _ => None,
        }
    }

    /// Whether the last running member takes the virtual IP, and serves from its own disk.
    #[must_use]
    pub const fn serves_without_quorum(&self) -> bool {
        matches!(self, Self::Tftp(tftp) if tftp.limits.serve_without_quorum)
    }

    /// Like [`Self::validate`], but accepts the mistakes with which earlier versions ran. A member starts with them, and
    /// raises an alarm.
    pub fn validate_runnable(&self) -> Result<(), String> {
        match self {
            Self::Tftp(options) => options.validate_runnable(),
            _ => self.validate(),
        }
    }
}

impl ServiceKind {
    /// The service that `quorate-agent backup` selects where several run.
    pub const USUAL_FOR_BACKUP: Self = Self::Kv;
    /// The service that `quorate-agent members` selects where several run.
    pub const USUAL_FOR_MEMBERS: Self = Self::Tftp;

    /// The error message of an agent binary that was built without this service.
    #[must_use]
    pub fn missing_feature(self) -> String {
        format!(
            "this quorate-agent was built without the {self} service: use a build with the cargo feature `{self}`"
        )
    }

    /// The lowercase name that commands, metrics, logs and file names use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.description().name
    }

    /// The service's display name, such as `TFTP server`.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.description().title
    }

    /// The transport protocol of the client port.
    #[must_use]
    pub const fn protocol(self) -> Protocol {
        self.description().protocol
    }

    /// The default client port in pods and under `quorate-agent local`. Binding it needs no privileges.
    #[must_use]
    pub const fn client_port(self) -> u16 {
        self.description().client_port
    }

    /// Default port of the Kubernetes Service for clients.
    #[must_use]
    pub const fn service_port(self) -> u16 {
        self.description().service_port
    }

    /// The first member's admin port under `quorate-agent local`. The other members use the following ports.
    #[must_use]
    pub const fn local_admin_port(self) -> u16 {
        9401 + LOCAL_PORTS * self.description().position
    }

    /// The first member's peer port under `quorate-agent local`. The other members use the following ports.
    #[must_use]
    pub const fn local_peer_port(self) -> u16 {
        7401 + LOCAL_PORTS * self.description().position
    }

    /// Offset from the leader's client port to the first member's own client port, under `quorate-agent local`. The
    /// other members use the following ports. `None` if members have no client port of their own.
    #[must_use]
    pub const fn local_member_port_offset(self) -> Option<u16> {
        self.description().local_member_port_offset
    }

    /// Whether the service has files, whose content is stored outside the log and the replicated state.
    #[must_use]
    pub const fn has_files(self) -> bool {
        self.description().has_files
    }

    /// Whether the service can run as an edge cache.
    #[must_use]
    pub const fn has_caches(self) -> bool {
        self.description().has_caches
    }

    /// Whether the service can require certificates of its clients.
    #[must_use]
    pub const fn has_client_ca(self) -> bool {
        self.description().has_client_ca
    }

    /// Whether a full backup encrypts the state's passwords with a key of its own. Commands compare encrypted
    /// passwords, so the log cannot be replayed on such a backup.
    #[must_use]
    pub const fn reencrypts_backups(self) -> bool {
        self.description().reencrypts_backups
    }

    /// Whether members also serve HTTP on a separate port.
    #[must_use]
    pub const fn has_web(self) -> bool {
        self.description().has_web
    }

    /// Whether a member still serves clients while it is partitioned from the others.
    #[must_use]
    pub const fn answers_alone(self) -> bool {
        self.description().answers_alone
    }
}

impl std::fmt::Display for ServiceKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Size of each port range (admin, peer) that `local` reserves for one service.
const LOCAL_PORTS: u16 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_the_services_are_apart() {
        let mut taken = std::collections::BTreeSet::new();
        for kind in ServiceKind::ALL {
            let members = 0..7;
            let own = kind
                .local_member_port_offset()
                .map(|offset| kind.client_port() + offset);
            let firsts = [Some(kind.local_admin_port()), Some(kind.local_peer_port()), own];
            let runs = firsts
                .into_iter()
                .flatten()
                .flat_map(|first| members.clone().map(move |member| first + member));
            for port in runs.chain([kind.client_port()]) {
                assert!(taken.insert(port), "port {port} of {kind} is used twice");
            }
        }
    }

    #[test]
    fn names_are_those_of_the_configuration() {
        for kind in ServiceKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.name());
        }
    }
}
