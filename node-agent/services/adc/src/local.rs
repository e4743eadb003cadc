//! The ADC hub's options in `quorate-agent local`, and its member configuration.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::Context;
use clap::{ArgMatches, Args as _, Command, FromArgMatches as _};
use member::service::local::{Local, LocalMember, ServiceOptions, make_absolute, read_options};
use operator_api::config::{Listeners, ServiceKind, ServiceSettings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Debug, clap::Args)]
#[group(skip)]
struct LocalArgs {
    /// The TCP port for ADC clients. By default the value saved in --dir, or 1511.
    ///
    /// It is bound on 127.0.0.1, or on the address of `listen` in --adc-options. The members' own ports start 10
    /// higher: 1521, 1522, 1523.
    #[arg(long, value_name = "PORT")]
    adc_port: Option<u16>,
    /// A JSON or YAML file with options of the hub, such as `{"name": "My hub"}`; docs/reference/adc-options.md lists them.
    ///
    /// With `"listen": "0.0.0.0:1511"`, users can connect from other machines.
    #[arg(long, value_name = "FILE")]
    adc_options: Option<PathBuf>,
}

/// The hub-specific options that are saved in the directory.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedOptions {
    /// The hub's options from `--adc-options`, with absolute paths and without the listen address.
    #[serde(skip_serializing_if = "Option::is_none")]
    adc: Option<Map<String, Value>>,
}

pub(crate) struct Flags;

impl Local for Flags {
    fn add_flags(&self, command: Command) -> Command {
        LocalArgs::augment_args(command)
    }

    fn choose(&self, flags: &ArgMatches) -> anyhow::Result<ServiceOptions> {
        let given = LocalArgs::from_arg_matches(flags)?;
        let file = given.adc_options.as_deref();
        let read = file.map(|file| read_options(file, checked).context("--adc-options"));
        let (listen, adc) = read.transpose()?.unzip();
        let chosen = ServiceOptions {
            // A file without `listen` resets a saved address to loopback.
            ip: listen.map(|listen| listen.map_or(LOOPBACK, |listen| listen.ip())),
            port: given.adc_port.or(listen.flatten().map(|listen| listen.port())),
            ..ServiceOptions::default()
        };
        chosen.with(&SavedOptions { adc })
    }

    fn port_option(&self, _address: SocketAddr) -> &'static str {
        "--adc-port"
    }

    fn config(&self, _: ServiceKind, member: &LocalMember<'_>) -> anyhow::Result<ServiceSettings> {
        let own: SavedOptions = member.chosen()?;
        member::config::service::configure(ServiceKind::Adc, &member.listeners(), own.adc.unwrap_or_default())
    }

    fn try_it(&self, address: SocketAddr, details: &[&Value]) -> String {
        // A hub makes its own certificate at about this time, so only a configured one is certain to be known.
        let mut configured = details
            .iter()
            .filter(|detail| detail["hasOwnCertificate"] != true);
        let keyprint = configured.find_map(|detail| detail.get("keyprint")?.as_str());
        match keyprint {
            Some(keyprint) => format!("connect to adcs://{address}/?kp={keyprint}"),
            None => format!("connect to adc://{address}"),
        }
    }
}

/// Validates a file's options, and makes their paths absolute. Returns `listen` separately from the others.
fn checked(mut options: Value) -> anyhow::Result<(Option<SocketAddr>, Map<String, Value>)> {
    let fields = options
        .as_object_mut()
        .context("the file must hold a JSON object")?;
    let listen = fields.remove("listen").map(serde_json::from_value);
    let listen: Option<SocketAddr> = listen.transpose().context("field listen")?;
    make_absolute(
        &mut options,
        &["/usersFile", "/passwordKeyFile", "/tls/certFile", "/tls/keyFile"],
    )?;
    let options: Map<String, Value> = serde_json::from_value(options)?;
    let listeners = Listeners {
        leader: listen.unwrap_or(SocketAddr::new(LOOPBACK, 1)),
        own: None,
        password_key_file: "unused".as_ref(),
    };
    member::config::service::configure(ServiceKind::Adc, &listeners, options.clone())?;
    Ok((listen, options))
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
