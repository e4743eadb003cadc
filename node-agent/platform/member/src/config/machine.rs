//! A member on a plain machine, which finds its group through seed addresses:
//! `quorate-agent run tftp --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --secret-file FILE`.
//!
//! The command line is the same on each machine. The rest of the member's configuration is derived from the machine's
//! addresses and the secret.

mod advertise;
mod cache;
pub mod known_hosts;
mod leadership;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use keys::secret::{self, Secret};
use operator_api::Bytes;
use operator_api::config::{Deployment, Listeners, MemberConfig, ServiceKind};
use replication::{Candidacy, Seeds};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::config::service;
use advertise::AdvertiseAddress;
pub use advertise::seen_by_others;
use cache::Role;
pub use cache::{Cache, news};
pub use leadership::{Hooks, LeadershipSettings};

/// The default data directory of members on dedicated machines, with a subdirectory for each service (Filesystem
/// Hierarchy Standard 3.0 §5.8).
pub const MACHINE_DIR: &str = "/var/lib/quorate";

/// Options of `quorate-agent run` for a member that finds its group through seeds. A `--config` file has the same
/// fields, in camel case.
#[derive(Debug, Default, clap::Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Options {
    /// The machines that bootstrap the group: addresses or host names, separated by commas, the same on each machine.
    ///
    /// The group is bootstrapped when all of them run. Further machines join with the same command line.
    #[arg(long, value_name = "HOST[:PORT],...", value_delimiter = ',')]
    seeds: Vec<String>,
    /// The role of this machine in the group. Default: member.
    #[arg(long, value_name = "ROLE")]
    role: Option<Role>,
    /// Edge caches of files at the same site, the same list on each. They share downloads, so each file crosses the WAN
    /// link once.
    #[arg(
        long,
        value_name = "HOST[:PORT],...",
        value_delimiter = ',',
        help_heading = "Edge cache"
    )]
    near: Vec<String>,
    /// Prefixes of the files or keys that an edge cache holds, the most important first. Default: all.
    #[arg(
        long,
        value_name = "PREFIX,...",
        value_delimiter = ',',
        help_heading = "Edge cache"
    )]
    prefixes: Vec<String>,
    /// Maximum total size of an edge cache's files or keys, such as 20Gi. Default: no limit.
    #[arg(long, value_name = "BYTES", help_heading = "Edge cache")]
    budget: Option<Bytes>,
    /// Maximum download rate of an edge cache in bytes per second, such as 256Ki. Default: no limit.
    #[arg(long, value_name = "BYTES", help_heading = "Edge cache")]
    rate: Option<Bytes>,
    /// A file with the group's secret, the same on each machine: at least 32 characters.
    ///
    /// The secret gives full read and write access. Generate one with `openssl rand -hex 32`.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Whether a store's clients need TLS and a credential. Default: closed.
    #[arg(long, value_parser = ["closed", "open"])]
    #[serde(skip)]
    access: Option<String>,
    /// Virtual IPs for clients, each with its prefix length, such as 10.0.0.100/24.
    ///
    /// The leader's machine holds them, and they move on a failover. Needs the capabilities CAP_NET_ADMIN and
    /// CAP_NET_RAW.
    #[arg(long = "address", value_name = "ADDRESS/PREFIX,...", value_delimiter = ',')]
    #[arg(help_heading = "Virtual IPs")]
    addresses: Vec<String>,
    /// The interface for the virtual IPs. Default: the one that has another address in their subnet.
    #[arg(long, value_name = "NAME", help_heading = "Virtual IPs")]
    interface: Option<String>,
    /// Gives each IPv4 virtual IP a virtual MAC address, which moves with it.
    ///
    /// GRUB needs this to survive a failover. Many wireless networks and hypervisors block such MAC addresses.
    #[arg(long, help_heading = "Virtual IPs")]
    virtual_mac: bool,
    /// This machine's priority as the leader, from 1 to 255. Default: 100.
    ///
    /// Among the members that can serve clients, the one with the highest priority leads.
    #[arg(long, value_name = "NUMBER", help_heading = "Leadership and membership")]
    priority: Option<u8>,
    /// A shell command that runs every second. While it fails, this member leads only if no other can.
    #[arg(long, value_name = "COMMAND", help_heading = "Leadership and membership")]
    check_command: Option<String>,
    /// A shell command that runs after this machine has gained the virtual IPs.
    #[arg(long, value_name = "COMMAND", help_heading = "Virtual IPs")]
    on_address_gained: Option<String>,
    /// A shell command that runs after this machine has lost the virtual IPs.
    #[arg(long, value_name = "COMMAND", help_heading = "Virtual IPs")]
    on_address_lost: Option<String>,
    /// Removes a member automatically after it has been unreachable for this many seconds, at least 10. Default: never.
    ///
    /// The group keeps at least three voters.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(REMOVE_AFTER_SECONDS_MIN..))]
    #[arg(help_heading = "Leadership and membership")]
    remove_after_seconds: Option<u32>,
    /// The address at which the other members reach this machine. Default: the seed that resolves to this machine.
    #[arg(long, value_name = "HOST[:PORT]")]
    advertise: Option<String>,
    /// The member's name, unique in the group. Default: its address.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// The member's data directory. Default: /var/lib/quorate/SERVICE.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl Options {
    /// Only another data directory.
    #[must_use]
    pub fn in_dir(data_dir: &Path) -> Self {
        Self {
            data_dir: Some(data_dir.to_owned()),
            ..Self::default()
        }
    }
}

/// The seed addresses and related settings with which a member outside Kubernetes finds its group.
pub struct Machine {
    /// The machines that bootstrap the group.
    pub seeds: Seeds,
    secret: Secret,
    /// How long a member may be unreachable before it is removed; `None`: for ever.
    pub remove_after: Option<Duration>,
    /// Whether this machine may lead, and what it runs then.
    pub leadership: LeadershipSettings,
}

/// Reads a member's configuration from a file, from options, or from both; options take precedence. The second return
/// value is `None` if no seeds are configured. Such a member waits until it is added to a group through the admin API.
pub fn read(
    service: Option<ServiceKind>,
    file: Option<&Path>,
    options: &Options,
) -> anyhow::Result<(MemberConfig, Option<Machine>)> {
    let Value::Object(mut chosen) = serde_json::to_value(options)? else {
        bail!("internal error: the command-line options are not a JSON object");
    };
    // A flag that is not given must leave the file's value alone.
    chosen.retain(|_, value| ![Value::Null, false.into(), json!([])].contains(value));
    let mut fields = match file {
        Some(file) => {
            let fields = crate::config::file::fields(file)?;
            if !fields.contains_key("seeds")
                && chosen.is_empty()
                && service.is_none()
                && options.access.is_none()
            {
                return Ok((crate::config::file::read(file)?, None));
            }
            fields
        }
        None => Map::new(),
    };
    fields.extend(chosen);
    if let Some(service) = service {
        let given = fields.entry("service").or_insert_with(|| json!({}));
        let given = given
            .as_object_mut()
            .context("field service: it must be an object")?;
        let kind = given.entry("kind").or_insert_with(|| service.name().into());
        ensure!(
            *kind == service.name(),
            "the command line names a different service than the configuration file, which has the service {kind}"
        );
    }
    if let (Some(access), Some(Value::Object(service))) = (&options.access, fields.get_mut("service")) {
        service.insert("access".to_owned(), access.as_str().into());
    }
    let (fields, machine) = complete(fields)?;
    let mut config = crate::config::file::checked(Value::Object(fields))?;
    if config.client_address.is_none() {
        config.client_address = config.virtual_client_address();
    }
    Ok((config, Some(machine)))
}

/// Why a member with seeds takes no restore options.
pub(crate) const RESTORE_IS_A_COMMAND: &str = "a restore is a command now: remove the restore options, and run `quorate-agent restore --into DATA_DIR` on one member";

/// Fills in the configuration fields that are derived from the seeds, the secret and this machine's addresses. Fields
/// that are already set stay.
fn complete(mut fields: Map<String, Value>) -> anyhow::Result<(Map<String, Value>, Machine)> {
    let (options, mut service, leadership) = take_options(&mut fields)?;
    let kind: ServiceKind = serde_json::from_value(service.get("kind").cloned().unwrap_or_default())
        .context("field service.kind")?;
    let peer_port = kind.local_peer_port();
    let seeds: Vec<String> = options
        .seeds
        .iter()
        .map(|seed| advertise::with_port(seed, peer_port))
        .collect();
    let known = Seeds::try_new(seeds.clone()).map_err(|why| anyhow!("--seeds: {why}"))?;
    let secret = group_secret(&options)?;
    let data_dir = match fields.get("dataDir") {
        Some(dir) => PathBuf::from(dir.as_str().context("field dataDir: it must be text")?),
        None => Path::new(MACHINE_DIR).join(kind.name()),
    };
    let place = match &options.advertise {
        Some(address) => AdvertiseAddress::new(&advertise::with_port(address, peer_port))?,
        None => AdvertiseAddress::find(
            &seeds,
            peer_port,
            &known_hosts::read(&data_dir),
            known_hosts::own(&data_dir).as_deref(),
        )?,
    };
    ensure!(
        !fields.contains_key("cache"),
        "field cache: it cannot be combined with seeds; set `\"role\": \"cache\"` instead"
    );
    let cache = cache::chosen(&options, kind, &known, &place.at(place.port()))?;
    let keys = secret::Files::in_dir(&data_dir);
    let member = Listeners {
        leader: place.listen(kind.service_port()),
        own: kind.local_member_port_offset().map(|offset| {
            let stated = service
                .get("memberListen")
                .and_then(|address| address.as_str()?.parse().ok());
            stated.unwrap_or_else(|| place.listen(kind.client_port() + offset))
        }),
        password_key_file: &keys.password_key,
    };
    service.remove("kind");
    let service = service::configure(kind, &member, service).context("field service")?;
    let admin = kind.local_admin_port() + (place.port() - peer_port.min(place.port())).min(ADMIN_PORTS);
    let endpoint = |port| json!({"listen": place.listen(port), "advertise": place.at(port)});
    let defaults = json!({
        "name": place.name(),
        "dataDir": data_dir,
        "peer": endpoint(place.port()),
        "admin": endpoint(admin),
        "tokenFile": keys.token,
        "peerTls": keys.peer_tls(),
        "logFormat": "text",
        "runsOn": Deployment::Machine,
        "clientAddress": cache.as_ref().map(|_| place.at(service.listen().port())),
        "cache": cache,
        "addresses": options.addresses,
        "interface": options.interface,
        "virtualMac": options.virtual_mac,
        "service": service,
    });
    for (name, value) in defaults.as_object().into_iter().flatten() {
        fields.entry(name).or_insert_with(|| value.clone());
    }
    let machine = Machine {
        seeds: known,
        secret,
        remove_after: remove_after(&options)?,
        leadership,
    };
    Ok((fields, machine))
}

/// Takes the fields of [`Options`] and the service's options out of a configuration.
fn take_options(
    fields: &mut Map<String, Value>,
) -> anyhow::Result<(Options, Map<String, Value>, LeadershipSettings)> {
    if let Some(field) = fields
        .keys()
        .find(|name| name.starts_with("restore") || *name == "acceptsBackup")
    {
        bail!("field {}: {RESTORE_IS_A_COMMAND}", base::printable(field));
    }
    let own = OWN_FIELDS.into_iter();
    let own = own.filter_map(|name| Some((name.to_owned(), fields.remove(name)?)));
    let mut options: Options = crate::config::file::typed(Value::Object(own.collect()))?;
    let Some(Value::Object(mut service)) = fields.remove("service") else {
        bail!("field service is missing: set it to the service that the group runs");
    };
    let settings = LeadershipSettings::chosen(&options)?;
    if settings.candidacy == Candidacy::Witness {
        leadership::strip_for_witness(&mut options, &mut service);
    }
    Ok((options, service, settings))
}

/// Reads the group's secret from the file that `--secret-file` names.
fn group_secret(options: &Options) -> anyhow::Result<Secret> {
    let secret_file = options.secret_file.as_deref().context(
        "--secret-file is missing: name a file that holds the same secret on each machine (`openssl rand -hex 32` makes \
         one)",
    )?;
    Secret::read(secret_file)
}

/// The time after which an unreachable member is removed automatically, if that is enabled.
fn remove_after(options: &Options) -> anyhow::Result<Option<Duration>> {
    let seconds = options.remove_after_seconds;
    ensure!(
        seconds.is_none_or(|seconds| i64::from(seconds) >= REMOVE_AFTER_SECONDS_MIN),
        "field removeAfterSeconds: it must be at least {REMOVE_AFTER_SECONDS_MIN}, since a machine may take \
         that long to reboot"
    );
    Ok(seconds.map(|seconds| Duration::from_secs(seconds.into())))
}

impl Machine {
    /// Whether this member is willing to lead, and its priority.
    pub const fn candidacy(&self) -> Candidacy {
        self.leadership.candidacy
    }

    /// Equal for machines whose settings differ at most in their priority and their seeds.
    pub fn fixed_settings(&self) -> String {
        let LeadershipSettings {
            candidacy,
            check_command,
            hooks,
        } = &self.leadership;
        format!(
            "{:?}",
            (
                &self.secret.file,
                self.remove_after,
                *candidacy == Candidacy::Witness,
                check_command,
                hooks
            )
        )
    }

    /// The commands to run when this machine gains or loses the virtual IPs.
    pub fn hooks(&self) -> Hooks {
        self.leadership.hooks.clone()
    }

    /// The secret as it was at the start.
    pub fn secret(&self) -> Secret {
        self.secret.clone()
    }

    /// The peer addresses of the seeds, as `host:port`.
    pub fn seeds(&self) -> Vec<String> {
        self.seeds.addresses().to_vec()
    }
}

/// The fields of [`Options`] that exist only for seed-based setup, and are not part of a member's configuration.
pub(crate) const OWN_FIELDS: [&str; 16] = [
    "seeds",
    "secretFile",
    "advertise",
    "addresses",
    "interface",
    "virtualMac",
    "role",
    "near",
    "prefixes",
    "budget",
    "rate",
    "removeAfterSeconds",
    "priority",
    "checkCommand",
    "onAddressGained",
    "onAddressLost",
];

/// Maximum distance between the admin ports of several members on one machine.
const ADMIN_PORTS: u16 = 9;

/// Minimum of `--remove-after-seconds`. A shorter time would remove machines that are only rebooting.
const REMOVE_AFTER_SECONDS_MIN: i64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn read_options(options: Value) -> anyhow::Result<(MemberConfig, Option<Machine>)> {
        read(
            Some(ServiceKind::Tftp),
            None,
            &serde_json::from_value(options).unwrap(),
        )
    }

    fn secret(dir: &Path) -> PathBuf {
        let file = dir.join("secret");
        std::fs::write(&file, "0123456789abcdef0123456789abcdef\n").unwrap();
        file
    }

    #[test]
    fn one_line_is_enough() {
        let dir = tempfile::tempdir().unwrap();
        let seeds = ["127.0.0.1:7402", "boot-2.example", "boot-3.example:7"];
        let options =
            json!({"seeds": seeds, "secretFile": secret(dir.path()), "advertise": "127.0.0.1:7402"});
        let (config, machine) = read_options(options).unwrap();
        assert_eq!(config.name, "127.0.0.1");
        assert_eq!(config.peer.advertise, "127.0.0.1:7402");
        assert_eq!(config.admin.advertise, "127.0.0.1:9402");
        assert_eq!(config.data_dir, Path::new("/var/lib/quorate/tftp"));
        let operator_api::config::ServiceSettings::Tftp(tftp) = &config.service else {
            panic!("{config:?}");
        };
        assert_eq!(tftp.listen.port(), 69);
        let seeds = machine.unwrap().seeds;
        assert_eq!(
            seeds.addresses(),
            ["127.0.0.1:7402", "boot-2.example:7401", "boot-3.example:7"]
        );
    }

    #[test]
    fn hub_listens_on_the_member_address_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hub.json");
        let fields = json!({
            "seeds": ["127.0.0.1:7422"], "secretFile": secret(dir.path()),
            "service": {"kind": "adc", "memberListen": "127.0.0.1:2222"},
        });
        std::fs::write(&file, fields.to_string()).unwrap();
        let (config, _) = read(None, Some(&file), &serde_json::from_value(json!({})).unwrap()).unwrap();
        assert_eq!(json!(config.service)["memberListen"], "127.0.0.1:2222");
    }

    #[test]
    fn cache_says_what_it_holds_and_a_member_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let read = |service, more: Value| {
            let mut options = json!({
                "seeds": ["127.0.0.1:7402"],
                "secretFile": secret(dir.path()),
                "advertise": "127.0.0.1:7409",
            });
            options
                .as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            read(Some(service), None, &serde_json::from_value(options).unwrap())
        };
        let cache = json!({"role": "cache", "prefixes": ["/boot/"], "budget": "20Gi", "rate": "100k"});
        let (config, _) = read(ServiceKind::Tftp, cache).unwrap();
        assert_eq!(config.client_address.as_deref(), Some("127.0.0.1:69"));
        let cache = Cache::of(&config).unwrap().unwrap();
        assert_eq!(
            (cache.prefixes.as_slice(), cache.budget),
            (&["boot/".to_owned()][..], 20 << 30)
        );
        assert_eq!((cache.rate, cache.window()), (Some(100_000), 100_000));
        let (config, _) = read(ServiceKind::Kv, json!({"role": "cache", "prefixes": ["/app/"]})).unwrap();
        assert_eq!(Cache::of(&config).unwrap().unwrap().prefixes, ["/app/"]);
        for (service, more, why) in [
            (ServiceKind::Tftp, json!({"budget": 1}), "add `--role cache`"),
            (
                ServiceKind::Tftp,
                json!({"role": "cache", "rate": 0}),
                "--rate is 0",
            ),
            (
                ServiceKind::Adc,
                json!({"role": "cache"}),
                "the service adc has no edge caches",
            ),
            (
                ServiceKind::Kv,
                json!({"role": "cache", "near": ["10.7.0.2"]}),
                "`near` is only for edge caches of files",
            ),
            (
                ServiceKind::Tftp,
                json!({"role": "cache", "addresses": ["10.0.0.9/24"]}),
                "never leads",
            ),
            (
                ServiceKind::Tftp,
                json!({"role": "cache", "advertise": "127.0.0.1:7402"}),
                "127.0.0.1:7402 is this machine",
            ),
        ] {
            let error = format!("{:#}", read(service, more).err().unwrap());
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn options_count_before_the_file_and_the_file_before_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tftp.json");
        let text = json!({
            "seeds": ["127.0.0.1"],
            "secretFile": secret(dir.path()),
            "name": "in-file",
            "timing": "edge",
            "service": {"kind": "tftp", "listen": "127.0.0.1:6969", "blockSizeMax": 1428},
        });
        std::fs::write(&file, text.to_string()).unwrap();
        let options = Options {
            name: Some("in-line".to_owned()),
            ..Options::default()
        };
        let (config, machine) = read(None, Some(&file), &options).unwrap();
        assert!(machine.is_some());
        assert_eq!(
            (config.name.as_str(), config.timing),
            ("in-line", operator_api::config::Timing::Edge)
        );
        let operator_api::config::ServiceSettings::Tftp(tftp) = &config.service else {
            panic!("{config:?}");
        };
        assert_eq!((tftp.listen.port(), tftp.limits.block_size_max), (6969, 1428));
        let error = read(Some(ServiceKind::Kv), Some(&file), &options).err().unwrap();
        assert!(error.to_string().contains("service \"tftp\""), "{error}");
    }

    #[test]
    fn member_with_seeds_that_exits_with_stdin_still_runs_on_a_machine() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("kv.json");
        let fields = json!({"seeds": ["127.0.0.1"], "secretFile": secret(dir.path()), "exitWithStdin": true});
        std::fs::write(&file, fields.to_string()).unwrap();
        let (config, _) = read(Some(ServiceKind::Kv), Some(&file), &Options::default()).unwrap();
        assert_eq!(config.deployment(), Deployment::Machine);
    }

    #[test]
    fn what_is_missing_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let refused = |options: Value, part: &str| {
            let error = format!("{:#}", read_options(options).err().unwrap());
            assert!(error.contains(part), "{error}");
        };
        refused(json!({"seeds": ["127.0.0.1"]}), "--secret-file is missing");
        let secret = secret(dir.path());
        refused(json!({"secretFile": secret}), "--seeds: 0 seeds");
        refused(json!({"name": "m"}), "--seeds: 0 seeds");
        let two = json!({"seeds": ["127.0.0.1:7401", "127.0.0.1:7402"], "secretFile": secret});
        refused(two, "--advertise");
        let file = dir.path().join("tftp.json");
        std::fs::write(&file, r#"{"seeds": "127.0.0.1", "service": {"kind": "tftp"}}"#).unwrap();
        let error = read(None, Some(&file), &Options::default()).err().unwrap();
        assert!(error.to_string().starts_with("field seeds: "), "{error}");
        let both =
            json!({"seeds": ["127.0.0.1"], "secretFile": secret, "cache": {}, "service": {"kind": "tftp"}});
        std::fs::write(&file, both.to_string()).unwrap();
        let error = read(None, Some(&file), &Options::default()).err().unwrap();
        assert!(error.to_string().contains("set `\"role\": \"cache\"`"), "{error}");
    }
}
