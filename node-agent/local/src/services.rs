//! Each service's command-line options, and the configuration that they produce for a member.
//!
//! These use only the types of the API crate, so they are compiled for all services, whatever the cargo features are.

mod adc;
mod kv;
mod tftp;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context, anyhow};
use operator_api::config::{ServiceConfig, ServiceKind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Generates the items that dispatch on the service.
macro_rules! services {
    ($($service:ident in $file:ident;)+) => {
        /// The options of `quorate-agent local` that belong to single services.
        #[derive(Debug, clap::Args)]
        // A group would have the name of the type, which those of the services have, too.
        #[group(skip)]
        pub(crate) struct LocalArgs {
            $(
                #[command(flatten)]
                $file: $file::LocalArgs,
            )+
        }

        impl LocalArgs {
            /// The options of one service.
            pub(crate) fn of(&self, service: ServiceKind) -> &dyn LocalOptions {
                match service {
                    $(ServiceKind::$service => &self.$file,)+
                }
            }
        }

        /// The service's part of the configuration of a member of a local group.
        pub(crate) fn local_config(
            service: ServiceKind,
            member: &LocalMember<'_>,
        ) -> anyhow::Result<ServiceConfig> {
            match service {
                $(ServiceKind::$service => $file::local_config(member),)+
            }
        }

        /// The configuration of a member on a machine of its own: that of a local group, with these options in the
        /// place of its own.
        pub fn machine_config(
            service: ServiceKind,
            member: &LocalMember<'_>,
            options: Map<String, Value>,
        ) -> anyhow::Result<ServiceConfig> {
            match service {
                $(ServiceKind::$service => $file::machine_config(member, options),)+
            }
        }

        /// What a person can do to see that the service at `address` works. `keyprint` is the fingerprint of the
        /// server's certificate, if clients recognize the server by it.
        pub(crate) fn try_it(service: ServiceKind, address: SocketAddr, keyprint: Option<&str>) -> String {
            match service {
                $(ServiceKind::$service => $file::try_it(address, keyprint),)+
            }
        }
    };
}

services! {
    Tftp in tftp;
    Kv in kv;
    Adc in adc;
}

/// What `quorate-agent local` asks of a service's options.
pub(crate) trait LocalOptions {
    /// What they choose for the group. The directory of the group remembers it.
    fn choose(&self) -> anyhow::Result<Chosen>;

    /// The option that chooses another port than that of `address`, for error messages.
    fn port_option(&self, address: SocketAddr) -> &'static str;

    /// A directory whose files are brought into the group at this start, if any.
    fn root(&self) -> Option<&Path> {
        None
    }
}

/// What the options of a service choose; `None` stands for the default.
#[derive(Debug, Default)]
pub(crate) struct Chosen {
    /// The address where the leader serves clients.
    pub ip: Option<IpAddr>,
    /// The port where the leader serves clients.
    pub port: Option<u16>,
    /// What only this service can choose, as it is remembered.
    pub own: Map<String, Value>,
}

impl Chosen {
    /// Adds what only this service can choose.
    fn with<T: Serialize>(self, own: &T) -> anyhow::Result<Self> {
        match serde_json::to_value(own)? {
            Value::Object(own) => Ok(Self { own, ..self }),
            other => Err(anyhow!("`{other}` is no object")),
        }
    }
}

/// A member of a local group, for the service's part of its configuration.
#[derive(Debug)]
pub struct LocalMember<'a> {
    /// Where the leader serves clients.
    pub leader: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own: Option<SocketAddr>,
    /// Where all members answer HTTP clients; `None` if they do not.
    pub web: Option<SocketAddr>,
    /// [`Chosen::own`], of this start or an earlier one.
    pub chosen: &'a Map<String, Value>,
    /// A directory whose files the group has while it runs, if any.
    pub root: Option<&'a Path>,
    /// The file with the key for passwords, the same for all members.
    pub password_key_file: &'a Path,
}

impl LocalMember<'_> {
    /// Reads what [`Chosen::with`] was given.
    fn chosen<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_value(Value::Object(self.chosen.clone()))
            .context("in the options that are remembered")
    }
}

/// Puts options in the place of those of `config`.
fn with_options(config: &ServiceConfig, options: Map<String, Value>) -> anyhow::Result<ServiceConfig> {
    let mut config = serde_json::to_value(config)?;
    if let Some(fields) = config.as_object_mut() {
        fields.extend(options);
    }
    Ok(serde_json::from_value(config)?)
}

/// Makes the paths in these fields absolute, because the next start may have another working directory.
fn make_absolute(options: &mut Value, fields: &[&str]) -> std::io::Result<()> {
    for field in fields {
        if let Some(Value::String(path)) = options.pointer_mut(field) {
            *path = std::path::absolute(&*path)?.to_string_lossy().into_owned();
        }
    }
    Ok(())
}
