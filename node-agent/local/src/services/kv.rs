//! The key-value store's options in `quorate-agent local`, and its member configuration.

use std::net::SocketAddr;

use operator_api::config::{KvConfig, ServiceConfig};
use serde_json::{Map, Value};

use crate::services::{LocalMember, LocalOptions, ServiceOptions, with_options};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct LocalArgs {
    /// The TCP port for key-value clients, on 127.0.0.1. By default the value saved in --dir, or 2390.
    ///
    /// The members' own ports follow it: 2391, 2392, 2393.
    #[arg(long, value_name = "PORT")]
    kv_port: Option<u16>,
}

impl LocalOptions for LocalArgs {
    fn choose(&self) -> anyhow::Result<ServiceOptions> {
        Ok(ServiceOptions {
            port: self.kv_port,
            ..ServiceOptions::default()
        })
    }

    fn port_option(&self, _address: SocketAddr) -> &'static str {
        "--kv-port"
    }
}

pub(crate) fn local_config(member: &LocalMember<'_>) -> anyhow::Result<ServiceConfig> {
    let own = member.own.unwrap_or(member.leader);
    Ok(ServiceConfig::Kv(KvConfig::at(member.leader, own)))
}

pub(crate) fn machine_config(
    member: &LocalMember<'_>,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceConfig> {
    with_options(&local_config(member)?, options)
}

pub(crate) fn try_it(address: SocketAddr, _keyprint: Option<&str>) -> String {
    format!("curl http://{address}/v1/kv/NAME")
}
