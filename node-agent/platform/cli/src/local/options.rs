//! The options of one group: those on the command line, merged with those that an earlier start saved.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use member::service::local::ServiceOptions;
use operator_api::config::{Durability, ServiceKind, Timing};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Args;

/// The options of a group, as saved in the directory. `None` means the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Options {
    /// The address where the leader serves clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<IpAddr>,
    /// The port where the leader serves clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The service-specific options.
    #[serde(flatten)]
    pub own: Map<String, Value>,
    /// Whether a write is fsynced before it is acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// Election timers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timing: Option<Timing>,
    /// The log filter, such as `info,tftp=debug`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_level: Option<String>,
}

impl Options {
    /// Extracts the options for one service's group from the command line.
    pub(crate) fn chosen(kind: ServiceKind, args: &Args) -> anyhow::Result<Self> {
        let ServiceOptions { ip, port, own } = super::flags::local(kind)?.choose(&args.of_services.0)?;
        Ok(Self {
            ip,
            port,
            own,
            durability: args.durability,
            timing: args.timing,
            log_level: args.log_level.clone(),
        })
    }

    /// Fills unset options from `others`.
    pub(crate) fn or(self, others: Self) -> Self {
        let mut own = others.own;
        own.extend(self.own);
        Self {
            ip: self.ip.or(others.ip),
            port: self.port.or(others.port),
            own,
            durability: self.durability.or(others.durability),
            timing: self.timing.or(others.timing),
            log_level: self.log_level.or(others.log_level),
        }
    }

    /// The address where the leader serves clients.
    pub(crate) fn listen(&self, kind: ServiceKind) -> SocketAddr {
        SocketAddr::new(
            self.ip.unwrap_or(LOOPBACK),
            self.port.unwrap_or(kind.client_port()),
        )
    }
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[cfg(test)]
mod tests {
    use clap::Parser;
    use operator_api::config::{AdcSettings, ServiceSettings};
    use serde_json::json;

    use super::*;
    use member::service::local::LocalMember;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn chosen(kind: ServiceKind, line: &str) -> anyhow::Result<Options> {
        super::super::tests::install_services();
        let words = std::iter::once("local").chain(line.split_whitespace());
        Options::chosen(kind, &Cli::try_parse_from(words).unwrap().args)
    }

    #[test]
    fn later_start_has_the_options_of_the_first_one_and_a_new_flag_overrules() {
        let first = "--tftp-listen 0.0.0.0:69 --tftp-uploads backup/ --timing edge --log-level warn";
        let first = chosen(ServiceKind::Tftp, first).unwrap();
        let stored = serde_json::to_string(&first).unwrap();
        let saved: Options = serde_json::from_str(&stored).unwrap();
        let again = chosen(ServiceKind::Tftp, "").unwrap().or(saved.clone());
        assert_eq!(again, first);
        assert_eq!(again.listen(ServiceKind::Tftp), "0.0.0.0:69".parse().unwrap());
        let other = chosen(ServiceKind::Tftp, "--tftp-port 6970 --timing lan")
            .unwrap()
            .or(saved);
        assert_eq!(other.listen(ServiceKind::Tftp), "127.0.0.1:6970".parse().unwrap());
        assert_eq!((other.timing, &other.own), (Some(Timing::Lan), &first.own));
        assert_eq!(other.own["uploads"], json!(["backup/"]));
    }

    fn hub_config(options: &Options, listen: SocketAddr) -> Box<AdcSettings> {
        let member = LocalMember {
            leader: listen,
            own: None,
            web: None,
            root: None,
            chosen: &options.own,
            password_key_file: "password-key".as_ref(),
        };
        match super::super::flags::local(ServiceKind::Adc)
            .unwrap()
            .config(ServiceKind::Adc, &member)
            .unwrap()
        {
            ServiceSettings::Adc(config) => config,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn hub_listens_where_its_options_say() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hub.json");
        let options = |text: &str, line: &str| {
            std::fs::write(&file, text).unwrap();
            chosen(
                ServiceKind::Adc,
                &format!("--adc-options {} {line}", file.display()),
            )
        };
        let marked =
            "\u{feff}{\"listen\": \"0.0.0.0:2000\", \"registeredOnly\": true, \"usersFile\": \"users.json\"}";
        let hub = options(marked, "").unwrap();
        let listen = hub.listen(ServiceKind::Adc);
        assert_eq!(listen, "0.0.0.0:2000".parse().unwrap());
        let config = hub_config(&hub, listen);
        assert!(config.admission.registered_only && config.users_file.unwrap().is_absolute());
        assert_ne!(config.limits.connections_per_address_max, 0);
        let port = options(marked, "--adc-port 1600").unwrap();
        assert_eq!(port.listen(ServiceKind::Adc), "0.0.0.0:1600".parse().unwrap());
        let local = options("{}", "").unwrap().or(hub);
        assert!(local.listen(ServiceKind::Adc).ip().is_loopback());
        assert!(!hub_config(&local, listen).admission.registered_only);
        let error = format!("{:#}", options("{\"registered\": true}", "").unwrap_err());
        assert!(
            error.contains("hub.json") && error.contains("registered"),
            "{error}"
        );
    }
}
