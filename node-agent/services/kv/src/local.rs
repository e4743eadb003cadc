//! The key-value store's options in `quorate-agent local`, and its member configuration.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, anyhow, ensure};
use clap::{ArgMatches, Args as _, Command, FromArgMatches as _};
use member::config::service::with_options;
use member::service::local::{Local, LocalMember, ServiceOptions, make_absolute, read_options};
use operator_api::ServiceKind;
use operator_api::config::{KvSettings, ServiceSettings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Debug, clap::Args)]
#[group(skip)]
struct LocalArgs {
    /// The TCP port for key-value clients, on 127.0.0.1. By default the value saved in --dir, or 2390.
    ///
    /// The members' own ports follow it: 2391, 2392, 2393.
    #[arg(long, value_name = "PORT")]
    kv_port: Option<u16>,
    /// A JSON or YAML file with options of the store, such as `{"tokensFile": "tokens.json"}`; docs/reference/configuration.md
    /// lists them.
    #[arg(long, value_name = "FILE")]
    kv_options: Option<PathBuf>,
}

/// The store's options that are saved in the directory.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedOptions {
    /// The options of `--kv-options`, with absolute paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    kv: Option<Map<String, Value>>,
}

pub(crate) struct Flags;

impl Local for Flags {
    fn add_flags(&self, command: Command) -> Command {
        LocalArgs::augment_args(command)
    }

    fn choose(&self, flags: &ArgMatches) -> anyhow::Result<ServiceOptions> {
        let given = LocalArgs::from_arg_matches(flags)?;
        let file = given.kv_options.as_deref();
        let options = file.map(|file| read_options(file, checked).context("--kv-options"));
        let chosen = ServiceOptions {
            port: given.kv_port,
            ..ServiceOptions::default()
        };
        chosen.with(&SavedOptions {
            kv: options.transpose()?,
        })
    }

    fn port_option(&self, _address: SocketAddr) -> &'static str {
        "--kv-port"
    }

    fn config(&self, _: ServiceKind, member: &LocalMember<'_>) -> anyhow::Result<ServiceSettings> {
        let own = member.own.unwrap_or(member.leader);
        let saved: SavedOptions = member.chosen()?;
        let mut config = with_options(
            &ServiceSettings::Kv(KvSettings::at(member.leader, own)),
            saved.kv.unwrap_or_default(),
        )?;
        // The members share one machine, so the option names the first of consecutive ports.
        if let ServiceSettings::Kv(kv) = &mut config
            && let Some(address) = &mut kv.metrics_listen
        {
            let step = own.port().saturating_sub(member.leader.port()).saturating_sub(1);
            let port = address.port().checked_add(step);
            address.set_port(port.context("the port of metricsListen is too high for all members")?);
        }
        Ok(config)
    }

    fn try_it(&self, address: SocketAddr, _: &[&Value]) -> String {
        format!("curl http://{address}/v1/kv/NAME")
    }
}

/// Validates a file's options, and makes their paths absolute.
fn checked(mut options: Value) -> anyhow::Result<Map<String, Value>> {
    make_absolute(
        &mut options,
        &[
            "/tokensFile",
            "/clientCaFile",
            "/clientCrlFile",
            "/tls/certFile",
            "/tls/keyFile",
        ],
    )?;
    let options: Map<String, Value> = serde_json::from_value(options)?;
    ensure!(
        !options.contains_key("listen") && !options.contains_key("memberListen"),
        "`listen` and `memberListen` cannot be set here: use --kv-port"
    );
    let anywhere = SocketAddr::from(([127, 0, 0, 1], 1));
    let config = with_options(
        &ServiceSettings::Kv(KvSettings::at(anywhere, anywhere)),
        options.clone(),
    )?;
    config.validate().map_err(|reason| anyhow!(reason))?;
    Ok(options)
}
