//! The services, each described once.
//!
//! Each submodule declares a service's name and ports, its options with their defaults and limits, and its custom
//! resource. The members' configuration, the CRDs, the chart's rules and the manual's option tables are generated from
//! it.

pub mod adc;
pub mod kv;
pub(crate) mod options;
pub mod tftp;

use serde::{Deserialize, Serialize};

use adc::AdcSettings;
use kv::KvSettings;
use tftp::TftpSettings;

pub use options::Unknown;

/// Generates every item that enumerates the services. Each line gives a service's name, its configuration type, and the
/// module that describes it.
macro_rules! services {
    ($($(#[$about:meta])* $kind:ident($config:ty) in $file:ident;)+) => {
        /// The services Quorate runs. One group (one custom resource) runs one of them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "lowercase")]
        pub enum ServiceKind {
            $($(#[$about])* $kind,)+
        }

        impl ServiceKind {
            /// Every service, in display order.
            pub const ALL: [Self; [$(ServiceKind::$kind),+].len()] = [$(Self::$kind),+];

            /// The options in `service`, by their names there.
            pub(crate) fn declarations(self) -> Vec<crate::config::Declaration> {
                match self {
                    $(Self::$kind => <$config as options::Declared>::declarations(),)+
                }
            }

            const fn description(self) -> &'static Description {
                match self {
                    $(Self::$kind => &$file::DESCRIPTION,)+
                }
            }
        }

        /// The service of a group and its options: a union with the discriminator `kind`.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "kind", rename_all = "lowercase")]
        pub enum ServiceSettings {
            $($(#[$about])* $kind($config),)+
        }

        impl ServiceSettings {
            /// Which service this configures.
            #[must_use]
            pub const fn kind(&self) -> ServiceKind {
                match self {
                    $(Self::$kind(_) => ServiceKind::$kind,)+
                }
            }

            /// Validates the options. The error names the option and its allowed values.
            pub fn validate(&self) -> Result<(), String> {
                match self {
                    $(Self::$kind(options) => options.validate(),)+
                }
            }

            /// The address that the leader serves.
            #[must_use]
            pub const fn listen(&self) -> std::net::SocketAddr {
                match self {
                    $(Self::$kind(options) => options.listen,)+
                }
            }

            /// The server certificate of the client port; `None` without TLS.
            #[must_use]
            pub fn client_tls(&self) -> Option<&$crate::config::ServerTls> {
                match self {
                    $(Self::$kind(options) => options.client_tls(),)+
                }
            }
        }

        /// The kinds of custom resources, in the order of [`ServiceKind::ALL`].
        #[cfg(feature = "resources")]
        pub const KINDS: [crate::resources::Kind; ServiceKind::ALL.len()] = [$($file::resource::KIND),+];
    };
}

// Add new services at the end: `quorate-agent local` derives each service's ports from its position in this list.
services! {
    /// A TFTP server (RFC 1350 and its extensions).
    Tftp(TftpSettings) in tftp;
    /// A key-value store over HTTP.
    Kv(KvSettings) in kv;
    /// A hub for clients of the ADC protocol.
    Adc(Box<AdcSettings>) in adc;
}

/// A service's static properties, such as its name and ports.
struct Description {
    name: &'static str,
    title: &'static str,
    protocol: Protocol,
    client_port: u16,
    service_port: u16,
    local_member_port_offset: Option<u16>,
    state_is_everything: bool,
    answers_alone: bool,
    has_web: bool,
}

/// The transport protocol of a service's client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

impl ServiceSettings {
    /// Like [`Self::validate`], but accepts the mistakes with which earlier versions ran. A member starts with them, and
    /// raises an alarm.
    pub fn validate_runnable(&self) -> Result<(), String> {
        match self {
            Self::Tftp(options) => options.validate_runnable(),
            Self::Kv(_) | Self::Adc(_) => self.validate(),
        }
    }
}

impl ServiceKind {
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
        9401 + LOCAL_PORTS * self as u16
    }

    /// The first member's peer port under `quorate-agent local`. The other members use the following ports.
    #[must_use]
    pub const fn local_peer_port(self) -> u16 {
        7401 + LOCAL_PORTS * self as u16
    }

    /// Offset from the leader's client port to the first member's own client port, under `quorate-agent local`. The
    /// other members use the following ports. `None` if members have no client port of their own.
    #[must_use]
    pub const fn local_member_port_offset(self) -> Option<u16> {
        self.description().local_member_port_offset
    }

    /// Whether the replicated state contains all of the service's data, so that a backup of the state is complete.
    /// False for TFTP, which stores file content separately.
    #[must_use]
    pub const fn state_is_everything(self) -> bool {
        self.description().state_is_everything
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
