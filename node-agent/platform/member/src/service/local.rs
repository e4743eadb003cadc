//! Each service's command-line options, and the configuration that they produce for a member.
//!
//! These use only the types of the API crate, so they are compiled for all services, whatever the cargo features are.

mod adc;
mod kv;
mod tftp;

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context, anyhow};
use operator_api::config::{ServiceKind, ServiceSettings};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::config::service::Listeners;

/// Generates the items that dispatch on the service.
macro_rules! services {
    ($($service:ident in $file:ident;)+) => {
        /// The service-specific options of `quorate-agent local`.
        #[derive(Debug, clap::Args)]
        // clap names an argument group after its type, and each service also has a type `LocalArgs`.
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

        /// Builds the service configuration of a member of a local group.
        pub(crate) fn local_config(
            service: ServiceKind,
            member: &LocalMember<'_>,
        ) -> anyhow::Result<ServiceSettings> {
            match service {
                $(ServiceKind::$service => $file::local_config(member),)+
            }
        }


        /// A hint on how to try the service at `address`. `keyprint` is the fingerprint of the server's certificate, if
        /// clients pin it.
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

/// The interface between `quorate-agent local` and one service's command-line options.
pub(crate) trait LocalOptions {
    /// Returns the options that were given, in the form in which the group's directory saves them.
    fn choose(&self) -> anyhow::Result<ServiceOptions>;

    /// The flag that changes the port of `address`, for error messages.
    fn port_option(&self, address: SocketAddr) -> &'static str;

    /// The directory to import into the group at this start, if any.
    fn root(&self) -> Option<&Path> {
        None
    }
}

/// The values of a service's command-line options. `None` means the default.
#[derive(Debug, Default)]
pub(crate) struct ServiceOptions {
    /// The address where the leader serves clients.
    pub ip: Option<IpAddr>,
    /// The port where the leader serves clients.
    pub port: Option<u16>,
    /// The service-specific options, as they are saved.
    pub own: Map<String, Value>,
}

impl ServiceOptions {
    /// Sets the service-specific options.
    fn with<T: Serialize>(self, own: &T) -> anyhow::Result<Self> {
        match serde_json::to_value(own)? {
            Value::Object(own) => Ok(Self { own, ..self }),
            other => Err(anyhow!(
                "internal error: the service's options `{other}` are not a JSON object"
            )),
        }
    }
}

/// The inputs for building one member's service configuration.
#[derive(Debug)]
pub struct LocalMember<'a> {
    /// The address where the leader serves clients.
    pub leader: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own: Option<SocketAddr>,
    /// The address where all members serve HTTP; `None` if they do not.
    pub web: Option<SocketAddr>,
    /// The service-specific options, from this start or saved by an earlier one.
    pub chosen: &'a Map<String, Value>,
    /// A directory to serve as a file source, if any.
    pub root: Option<&'a Path>,
    /// The file with the key that encrypts the hub's passwords. All members use the same key.
    pub password_key_file: &'a Path,
}

impl LocalMember<'_> {
    pub(crate) const fn listeners(&self) -> Listeners<'_> {
        Listeners {
            leader: self.leader,
            own: self.own,
            password_key_file: self.password_key_file,
        }
    }

    /// Deserializes the service-specific options.
    fn chosen<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_value(Value::Object(self.chosen.clone())).context("in the options saved in --dir")
    }
}

/// Reads a file of options. A repeated key is only a warning, because the group may have run from this file before.
fn read_options<T>(file: &Path, check: fn(Value) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let parsed = crate::config::file::open(file)?;
    if let Some(repeated) = &parsed.repeated {
        writeln!(
            cli::output::stderr(),
            "warning: {repeated}, so only its last value is in force"
        )?;
    }
    parsed.validated(file, check)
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
