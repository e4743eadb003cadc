//! A service's flags under `quorate-agent local`, and the configuration that they produce for a member.

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use admin_client::leader::Leader;
use anyhow::{Context, anyhow};
use clap::{ArgMatches, Command};
use futures::future::BoxFuture;
use operator_api::config::{Listeners, ServiceKind, ServiceSettings};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::config::service::configure;

/// How a service runs under `quorate-agent local`. The defaults suit one without flags.
pub trait Local: Sync {
    /// Adds its flags.
    fn add_flags(&self, command: Command) -> Command {
        command
    }

    /// Returns the flags that were given, in the form in which the group's directory saves them.
    fn choose(&self, _flags: &ArgMatches) -> anyhow::Result<ServiceOptions> {
        Ok(ServiceOptions::default())
    }

    /// The flag that changes the port of `address`, for error messages.
    fn port_option(&self, _address: SocketAddr) -> &'static str {
        "the service's flags"
    }

    /// Builds the service's part of one member's configuration.
    fn config(&self, kind: ServiceKind, member: &LocalMember<'_>) -> anyhow::Result<ServiceSettings> {
        configure(kind, &member.listeners(), Map::new())
    }

    /// A hint on how to try the service at `address`. `details` are the service's parts of the members' statuses.
    fn try_it(&self, address: SocketAddr, _details: &[&Value]) -> String {
        format!("connect to {address}")
    }

    /// The directory to import into the group at this start, if any.
    fn root(&self, _flags: &ArgMatches) -> Option<PathBuf> {
        None
    }

    /// Imports that directory. Returns a summary for the user.
    fn import(&self, _leader: Leader, _root: PathBuf) -> BoxFuture<'static, anyhow::Result<String>> {
        Box::pin(async { Err(anyhow!("the service has no files")) })
    }
}

/// A service without flags.
pub(super) struct Plain;

impl Local for Plain {}

/// The values of a service's command-line options. `None` means the default.
#[derive(Debug, Default)]
pub struct ServiceOptions {
    /// The address where the leader serves clients.
    pub ip: Option<IpAddr>,
    /// The port where the leader serves clients.
    pub port: Option<u16>,
    /// The service-specific options, as they are saved.
    pub own: Map<String, Value>,
}

impl ServiceOptions {
    /// Sets the service-specific options.
    pub fn with<T: Serialize>(self, own: &T) -> anyhow::Result<Self> {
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
    /// The file with the key that encrypts users' passwords. All members use the same key.
    pub password_key_file: &'a Path,
}

impl LocalMember<'_> {
    /// The addresses and files of its machine.
    pub const fn listeners(&self) -> Listeners<'_> {
        Listeners {
            leader: self.leader,
            own: self.own,
            password_key_file: self.password_key_file,
        }
    }

    /// Deserializes the service-specific options.
    pub fn chosen<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_value(Value::Object(self.chosen.clone())).context("in the options saved in --dir")
    }
}

/// Reads a file of options. A repeated key is only a warning, because the group may have run from this file before.
pub fn read_options<T>(file: &Path, check: fn(Value) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let parsed = crate::config::file::open(file)?;
    if let Some(repeated) = &parsed.repeated {
        writeln!(
            std::io::stderr(),
            "warning: {repeated}, so only its last value is in force"
        )?;
    }
    parsed.validated(file, check)
}

/// Makes the paths in these fields absolute, because the next start may have another working directory.
pub fn make_absolute(options: &mut Value, fields: &[&str]) -> std::io::Result<()> {
    for field in fields {
        if let Some(Value::String(path)) = options.pointer_mut(field) {
            *path = std::path::absolute(&*path)?.to_string_lossy().into_owned();
        }
    }
    Ok(())
}
