//! The TFTP service's options in `quorate-agent local`, and its member configuration.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use admin_client::leader::Leader;
use anyhow::{Context, anyhow, bail};
use clap::{ArgMatches, Args as _, Command, FromArgMatches as _};
use futures::future::BoxFuture;
use member::config::service::with_options;
use member::service::local::{Local, LocalMember, ServiceOptions, make_absolute, read_options};
use operator_api::Bytes;
use operator_api::ServiceKind;
use operator_api::config::{FileSource, HttpSettings, LOCAL_ROOT, ServiceSettings, TftpSettings, UploadRule};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::commands::files::import::import;

#[derive(Debug, clap::Args)]
#[group(skip)]
struct LocalArgs {
    /// A directory to serve over TFTP. It is watched for changes.
    #[arg(long, value_name = "DIR")]
    tftp_root: Option<PathBuf>,
    /// Let TFTP clients upload and replace files whose names have this prefix. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    tftp_uploads: Vec<String>,
    /// The largest TFTP block size to grant, 8 to 65464 bytes. By default the value saved in --dir, or 65464.
    ///
    /// Blocks larger than the network's MTU travel as IP fragments; 1428 avoids them on Ethernet (MTU 1500).
    #[arg(long, value_name = "BYTES", value_parser = block_size)]
    tftp_block_size_max: Option<u16>,
    /// A JSON or YAML file with options of the server, such as `{"ignoreCase": true}`; docs/reference/configuration.md lists them.
    #[arg(long, value_name = "FILE")]
    tftp_options: Option<PathBuf>,
    /// The UDP port for TFTP clients, on 127.0.0.1. By default the value saved in --dir, or 6969.
    ///
    /// The TCP port of the same number serves the same files over HTTP.
    #[arg(long, value_name = "PORT")]
    tftp_port: Option<u16>,
    /// The UDP address for TFTP clients, instead of a port on 127.0.0.1: `0.0.0.0:6969`, `[::1]:6969`.
    #[arg(long, value_name = "ADDRESS:PORT", conflicts_with = "tftp_port")]
    tftp_listen: Option<SocketAddr>,
}

/// The TFTP-specific options that are saved in the directory. `None` means the default.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SavedOptions {
    /// Prefixes of the names that clients may upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    uploads: Option<Vec<String>>,
    /// The largest block that is granted, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    block_size_max: Option<u16>,
    /// The options of `--tftp-options`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tftp: Option<Map<String, Value>>,
}

pub(crate) struct Flags;

impl Local for Flags {
    fn add_flags(&self, command: Command) -> Command {
        LocalArgs::augment_args(command)
    }

    fn choose(&self, flags: &ArgMatches) -> anyhow::Result<ServiceOptions> {
        let given = LocalArgs::from_arg_matches(flags)?;
        // `--tftp-port` alone means a port on 127.0.0.1.
        let loopback = given.tftp_port.map(|_| IpAddr::V4(Ipv4Addr::LOCALHOST));
        let chosen = ServiceOptions {
            ip: given.tftp_listen.map(|listen| listen.ip()).or(loopback),
            port: given.tftp_listen.map(|listen| listen.port()).or(given.tftp_port),
            ..ServiceOptions::default()
        };
        let file = given.tftp_options.as_deref();
        let options = file.map(|file| read_options(file, checked).context("--tftp-options"));
        chosen.with(&SavedOptions {
            tftp: options.transpose()?,
            uploads: (!given.tftp_uploads.is_empty()).then(|| given.tftp_uploads.clone()),
            block_size_max: given.tftp_block_size_max,
        })
    }

    fn port_option(&self, address: SocketAddr) -> &'static str {
        if address.ip().is_loopback() {
            "--tftp-port"
        } else {
            "--tftp-listen"
        }
    }

    fn root(&self, flags: &ArgMatches) -> Option<PathBuf> {
        LocalArgs::from_arg_matches(flags).ok()?.tftp_root
    }

    fn config(&self, _: ServiceKind, member: &LocalMember<'_>) -> anyhow::Result<ServiceSettings> {
        let own: SavedOptions = member.chosen()?;
        let usual = ServiceSettings::Tftp(TftpSettings::at(member.leader));
        let ServiceSettings::Tftp(mut config) = with_options(&usual, own.tftp.unwrap_or_default())? else {
            bail!("the `tftp` options describe a service other than TFTP");
        };
        if let Some(block_size_max) = own.block_size_max {
            config.limits.block_size_max = block_size_max;
        }
        if let Some(listen) = member.web {
            let http = config.http.get_or_insert_with(|| {
                let mut http = HttpSettings::at(listen);
                http.limits.list_directories = true;
                http
            });
            http.listen = listen;
        }
        config
            .sources
            .extend(member.root.map(|root| FileSource::Directory {
                name: LOCAL_ROOT.to_owned(),
                directory: root.to_owned(),
                prefix: String::new(),
                member: None,
                writable: false,
            }));
        let uploads = own.uploads.unwrap_or_default().into_iter();
        config.uploads.extend(uploads.map(|prefix| UploadRule {
            prefix,
            overwrite: true,
            ..UploadRule::default()
        }));
        Ok(ServiceSettings::Tftp(config))
    }

    fn try_it(&self, address: SocketAddr, _: &[&Value]) -> String {
        format!("curl tftp://{address}/NAME")
    }

    /// The members also have the directory as a sync source in their configuration, so they watch it from then on. The
    /// import changes only files that came from the directory. So a restart does not undo a manual upload, but does remove
    /// files that were deleted from the directory.
    fn import(&self, leader: Leader, root: PathBuf) -> BoxFuture<'static, anyhow::Result<String>> {
        Box::pin(async move {
            let imported = import(&leader, &root, "", (Some(LOCAL_ROOT), false)).await?;
            Ok(imported.summary(&root))
        })
    }
}

/// Validates a file's options, and makes their paths absolute.
fn checked(mut options: Value) -> anyhow::Result<Map<String, Value>> {
    make_absolute(
        &mut options,
        &[
            "/mapFile",
            "/usersFile",
            "/http/tls/certFile",
            "/http/tls/keyFile",
        ],
    )?;
    let options: Map<String, Value> = serde_json::from_value(options)?;
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let config = with_options(
        &ServiceSettings::Tftp(TftpSettings::at(anywhere)),
        options.clone(),
    )?;
    config.validate_runnable().map_err(|reason| anyhow!(reason))?;
    Ok(options)
}

/// Parses a block size (RFC 2348): `1428`, `8Ki`.
fn block_size(text: &str) -> Result<u16, String> {
    let bytes: Bytes = text.parse()?;
    let size = u16::try_from(bytes.0).ok();
    size.filter(|size| (8..=65_464).contains(size))
        .ok_or_else(|| format!("the block size must be 8 to 65464 bytes, not {bytes}"))
}
