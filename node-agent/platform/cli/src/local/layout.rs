//! The files of one group in the directory, and the settings that are saved for the next start.
//!
//! ```text
//! DIR/lock              held while `local` runs
//! DIR/group.json        for `status`, `files` and `members`
//! DIR/token             the admin token
//! DIR/tftp.json         ports, number of members and options of the group that runs `tftp`, as chosen
//! DIR/tftp.initialized  whether that group exists: written before its first member bootstraps it
//! DIR/tftp-0/           config.json, data/, log, log.1
//! ```

use std::fs::{self, OpenOptions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use member::group::MemberAddress;
use operator_api::MemberStatus;
use operator_api::config::{MemberConfig, ServiceKind};
use operator_api::membership::{Initialization, WantedMember};
use serde::{Deserialize, Serialize};

use super::directory::{Directory, read_if_present, remove_dir, write_durably};
use super::options::Options;

/// The settings that are saved in the directory. The ports cannot change, because the group's membership records them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Settings {
    /// How many members the group has.
    replicas: u16,
    /// The admin port of the first member; each further member has the next one.
    admin_port: u16,
    /// The peer port of the first member; each further member has the next one.
    peer_port: u16,
    /// The group's options, from this start or an earlier one.
    #[serde(default)]
    options: Options,
}

/// The settings from the command line. Missing ones come from the saved settings, and then from the defaults.
#[derive(Debug, Clone, Default)]
pub(crate) struct Choices {
    /// `--replicas`.
    pub replicas: Option<u16>,
    /// `--admin-port`: the admin port of the first service. The other services' ports are at fixed offsets from it.
    pub admin_port: Option<u16>,
    /// `--peer-port`: the port for the first service, as with `admin_port`.
    pub peer_port: Option<u16>,
    /// The group's options from the command line, merged with the saved ones.
    pub options: Options,
}

/// The files and settings of one group in the directory.
#[derive(Debug)]
pub(crate) struct Layout {
    directory: Arc<Directory>,
    service: ServiceKind,
    /// The address where the leader serves clients. The members' own client ports are offsets from its port.
    client: SocketAddr,
    settings: Settings,
}

/// The addresses and the directory of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberLayout {
    pub name: String,
    pub admin: SocketAddr,
    pub peer: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own_client: Option<SocketAddr>,
    /// `DIR/<name>`.
    pub dir: PathBuf,
}

impl MemberLayout {
    /// The member as the group's membership records it.
    pub(crate) fn wanted(&self) -> WantedMember {
        WantedMember {
            name: self.name.clone(),
            peer_address: self.peer.to_string(),
            admin_address: self.admin.to_string(),
        }
    }

    /// The path of the member's configuration file, which `quorate-agent run` reads.
    pub(crate) fn config_file(&self) -> PathBuf {
        self.dir.join("config.json")
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The file that receives the member's standard error.
    pub(crate) fn log_file(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Removes the member's data, but not its configuration and log. The member must not run.
    pub(crate) fn empty(&self) -> anyhow::Result<()> {
        remove_dir(&self.data_dir())
    }

    /// Removes all files of the member. The member must not run.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        remove_dir(&self.dir)
    }

    pub(crate) fn write_config(&self, config: &MemberConfig) -> anyhow::Result<()> {
        fs::create_dir_all(&self.dir).with_context(|| format!("creating {}", self.dir.display()))?;
        write_durably(&self.config_file(), config)
    }

    /// Copies an oversized log to `log.1` and truncates it. The member writes in append mode, so it continues at the
    /// start of the file.
    pub(crate) fn rotate_log(&self) -> std::io::Result<()> {
        let log = self.log_file();
        if fs::metadata(&log).map_or(0, |metadata| metadata.len()) > LOG_BYTES_MAX {
            fs::copy(&log, self.dir.join("log.1"))?;
            OpenOptions::new().write(true).open(&log)?.set_len(0)?;
        }
        Ok(())
    }
}

impl Layout {
    /// Reads the group's saved settings, and applies `choices`. `client` is the address where the leader serves
    /// clients.
    pub(crate) fn open(
        directory: &Arc<Directory>,
        service: ServiceKind,
        client: SocketAddr,
        choices: Choices,
    ) -> anyhow::Result<Self> {
        let directory = Arc::clone(directory);
        let known: Option<Settings> = read_if_present(&settings_file(&directory, service))?;
        let settings = settle(&directory, known, service, choices)?;
        let offset = service.local_member_port_offset().unwrap_or_default();
        if client.port().checked_add(offset + REPLICAS_MAX).is_none() {
            bail!(
                "the port {} leaves no room for the members' ports, which follow it: choose a lower one",
                client.port()
            );
        }
        Ok(Self {
            directory,
            service,
            client,
            settings,
        })
    }

    /// Saves the settings. Call it only once the ports are known to be free, so that a taken port is never saved.
    pub(crate) fn save(&self) -> anyhow::Result<()> {
        write_durably(&settings_file(&self.directory, self.service), &self.settings)
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(crate) const fn service(&self) -> ServiceKind {
        self.service
    }

    pub(crate) fn wanted(&self) -> Vec<MemberLayout> {
        (0..self.settings.replicas)
            .map(|number| self.slot(number))
            .collect()
    }

    /// The members beyond `replicas` that remain from an earlier start with a larger group.
    pub(crate) fn surplus(&self) -> Vec<MemberLayout> {
        (self.settings.replicas..REPLICAS_MAX)
            .map(|number| self.slot(number))
            .filter(|slot| slot.dir.exists())
            .collect()
    }

    fn slot(&self, number: u16) -> MemberLayout {
        let name = format!("{}-{number}", self.service);
        let at = |port: u16| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port + number);
        MemberLayout {
            admin: at(self.settings.admin_port),
            peer: at(self.settings.peer_port),
            own_client: self
                .service
                .local_member_port_offset()
                .map(|offset| SocketAddr::new(self.client.ip(), self.client.port() + offset + number)),
            dir: self.directory.path().join(&name),
            name,
        }
    }

    /// The table row of a member. `pid` is its process, if it runs, and `known` is its last reported status.
    pub(crate) fn row(
        &self,
        slot: &MemberLayout,
        known: Option<&MemberStatus>,
        pid: Option<u32>,
    ) -> MemberStatus {
        match known {
            // A running member that does not respond at the moment is shown with its last status.
            Some(status) if pid.is_some() && status.pid == pid => MemberStatus {
                detail: None,
                ..status.clone()
            },
            _ => MemberStatus {
                service: self.service,
                name: slot.name.clone(),
                node_id: known.and_then(|status| status.node_id),
                pid,
                role: operator_api::Role::default(),
                term: 0,
                commit_index: 0,
                applied_index: 0,
                client_address: self.client.to_string(),
                admin_address: slot.admin.to_string(),
                detail: None,
            },
        }
    }

    /// Writes the members into `group.json`, where other commands find them.
    pub(crate) fn describe(&self, members: &[MemberLayout]) -> anyhow::Result<()> {
        let members = members.iter().map(|slot| MemberAddress {
            service: self.service,
            name: slot.name.clone(),
            admin_address: slot.admin.to_string(),
            client_address: self.client.to_string(),
        });
        self.directory.describe(self.service, members.collect())
    }

    /// Whether the group has been bootstrapped.
    pub(crate) fn initialization(&self) -> anyhow::Result<Initialization> {
        Ok(read_if_present(&mark_file(&self.directory, self.service))?.unwrap_or(Initialization::Never))
    }

    /// Records durably whether the group has been bootstrapped.
    pub(crate) fn record_initialization(&self, mark: &Initialization) -> anyhow::Result<()> {
        write_durably(&mark_file(&self.directory, self.service), mark)
    }
}

/// The options that earlier starts saved for a service's group.
pub(crate) fn saved_options(directory: &Directory, service: ServiceKind) -> anyhow::Result<Options> {
    let known: Option<Settings> = read_if_present(&settings_file(directory, service))?;
    Ok(known.map(|known| known.options).unwrap_or_default())
}

fn settings_file(directory: &Directory, service: ServiceKind) -> PathBuf {
    directory.path().join(format!("{service}.json"))
}

fn mark_file(directory: &Directory, service: ServiceKind) -> PathBuf {
    directory.path().join(format!("{service}.initialized"))
}

/// Merges `choices` with the saved settings and the defaults. Fails if a chosen port differs from the saved one.
fn settle(
    directory: &Directory,
    known: Option<Settings>,
    service: ServiceKind,
    choices: Choices,
) -> anyhow::Result<Settings> {
    let fixed = |option: &str, chosen: Option<u16>, known: Option<u16>, default: u16| match (chosen, known) {
        (Some(chosen), Some(known)) if chosen != known => bail!(
            "the group in {} has --{option} {}, which cannot change after its creation: leave the option out, or use \
             another --dir",
            directory.path().display(),
            known - port_offset(service)
        ),
        _ => Ok(chosen.or(known).unwrap_or(default)),
    };
    let settings = Settings {
        replicas: choices
            .replicas
            .or(known.as_ref().map(|known| known.replicas))
            .unwrap_or(REPLICAS_DEFAULT),
        admin_port: fixed(
            "admin-port",
            shifted("admin-port", choices.admin_port, service)?,
            known.as_ref().map(|known| known.admin_port),
            service.local_admin_port(),
        )?,
        peer_port: fixed(
            "peer-port",
            shifted("peer-port", choices.peer_port, service)?,
            known.as_ref().map(|known| known.peer_port),
            service.local_peer_port(),
        )?,
        options: choices.options,
    };
    for (option, port) in [
        ("admin-port", settings.admin_port),
        ("peer-port", settings.peer_port),
    ] {
        if port == 0 || port.checked_add(REPLICAS_MAX - 1).is_none() {
            bail!(
                "--{option} {port}: choose a port from 1 to {}; the members use consecutive ports from that one",
                u16::MAX - REPLICAS_MAX + 1
            );
        }
    }
    if settings.admin_port.abs_diff(settings.peer_port) < settings.replicas {
        bail!(
            "--admin-port {} and --peer-port {} are too close: each option needs {} consecutive ports, one per member",
            settings.admin_port,
            settings.peer_port,
            settings.replicas
        );
    }
    Ok(settings)
}

/// The offset of a service's ports from those of the first service.
const fn port_offset(service: ServiceKind) -> u16 {
    service.local_admin_port() - ServiceKind::ALL[0].local_admin_port()
}

/// Converts `chosen`, a port of the first service, into the corresponding port of `service`.
fn shifted(option: &str, chosen: Option<u16>, service: ServiceKind) -> anyhow::Result<Option<u16>> {
    chosen
        .map(|port| {
            port.checked_add(port_offset(service))
                .with_context(|| format!("--{option} {port} leaves no ports for the {service} service"))
        })
        .transpose()
}

/// The default group size: three members survive the loss of one.
const REPLICAS_DEFAULT: u16 = 3;

/// More than seven voters cost more in replication than they add in fault tolerance.
pub(crate) const REPLICAS_MAX: u16 = 7;

/// The size at which a log is rotated. At the level `info`, an agent needs several days to write that much.
const LOG_BYTES_MAX: u64 = 10 << 20;

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use super::*;

    fn open_unsaved(dir: &Path, service: ServiceKind, choices: Choices) -> anyhow::Result<Layout> {
        let directory = Arc::new(Directory::open(Some(dir))?);
        let client = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), service.client_port());
        Layout::open(&directory, service, client, choices)
    }

    fn open(dir: &Path, choices: Choices) -> anyhow::Result<Layout> {
        let layout = open_unsaved(dir, ServiceKind::Tftp, choices)?;
        layout.save()?;
        layout.directory().make_secrets()?;
        Ok(layout)
    }

    #[test]
    fn services_beside_each_other_have_ports_and_names_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let choices = Choices {
            admin_port: Some(9_501),
            ..Choices::default()
        };
        let kv = open_unsaved(dir.path(), ServiceKind::Kv, choices.clone())
            .unwrap()
            .wanted();
        assert_eq!(kv[0].name, "kv-0");
        assert_eq!(kv[0].admin, "127.0.0.1:9511".parse().unwrap());
        assert_eq!(kv[2].peer, "127.0.0.1:7413".parse().unwrap());
        assert_eq!(kv[2].own_client, Some("127.0.0.1:2393".parse().unwrap()));
        let tftp = open_unsaved(dir.path(), ServiceKind::Tftp, choices)
            .unwrap()
            .wanted();
        assert_eq!((tftp[0].admin.port(), tftp[0].own_client), (9_501, None));
    }

    #[test]
    fn settings_without_options_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let settings = r#"{"replicas":5,"adminPort":9601,"peerPort":7601}"#;
        fs::write(dir.path().join("tftp.json"), settings).unwrap();
        let layout = open(dir.path(), Choices::default()).unwrap();
        assert_eq!((layout.wanted().len(), layout.settings.admin_port), (5, 9_601));
        assert_eq!(layout.settings.options, Options::default());
    }

    #[test]
    fn second_start_finds_what_the_first_one_chose() {
        let dir = tempfile::tempdir().unwrap();
        let choices = Choices {
            replicas: Some(5),
            admin_port: Some(9_501),
            peer_port: Some(7_501),
            ..Choices::default()
        };
        let first = open(dir.path(), choices).unwrap();
        let (settings, wanted) = (first.settings.clone(), first.wanted());
        let token = fs::read_to_string(first.directory().token_file()).unwrap();
        assert_eq!(token.trim().len(), 64);
        drop(first);
        let second = open(dir.path(), Choices::default()).unwrap();
        assert_eq!(second.settings, settings);
        assert_eq!(second.wanted(), wanted);
        assert_eq!(wanted[4].peer, "127.0.0.1:7505".parse().unwrap());
        assert_eq!(
            fs::read_to_string(second.directory().token_file()).unwrap(),
            token
        );
        let mode = fs::metadata(second.directory().token_file())
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn fewer_members_leave_the_others_as_surplus() {
        let dir = tempfile::tempdir().unwrap();
        let five = Choices {
            replicas: Some(5),
            ..Choices::default()
        };
        let layout = open(dir.path(), five).unwrap();
        for slot in layout.wanted() {
            fs::create_dir(&slot.dir).unwrap();
        }
        drop(layout);
        let three = Choices {
            replicas: Some(3),
            ..Choices::default()
        };
        let layout = open(dir.path(), three).unwrap();
        let names: Vec<_> = layout.surplus().into_iter().map(|slot| slot.name).collect();
        assert_eq!(names, ["tftp-3", "tftp-4"]);
    }

    #[test]
    fn directory_has_one_owner_and_keeps_its_ports() {
        let dir = tempfile::tempdir().unwrap();
        let layout = open(dir.path(), Choices::default()).unwrap();
        let error = open(dir.path(), Choices::default()).unwrap_err();
        assert!(
            error.to_string().contains("another `quorate-agent local` runs"),
            "{error}"
        );
        drop(layout);
        let other = Choices {
            peer_port: Some(8_000),
            ..Choices::default()
        };
        let error = open(dir.path(), other).unwrap_err();
        assert!(error.to_string().contains("--peer-port 7401"), "{error}");
    }

    #[test]
    fn ports_that_overlap_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let choices = Choices {
            admin_port: Some(7_402),
            ..Choices::default()
        };
        let error = open(dir.path(), choices).unwrap_err();
        assert!(error.to_string().contains("too close"), "{error}");
    }

    #[test]
    fn ports_that_were_not_free_are_not_saved() {
        let dir = tempfile::tempdir().unwrap();
        let other = |port| Choices {
            admin_port: Some(port),
            ..Choices::default()
        };
        drop(open_unsaved(dir.path(), ServiceKind::Tftp, other(9_601)).unwrap());
        assert_eq!(open(dir.path(), other(9_701)).unwrap().settings.admin_port, 9_701);
    }

    #[test]
    fn mark_is_read_back() {
        let dir = tempfile::tempdir().unwrap();
        let layout = open(dir.path(), Choices::default()).unwrap();
        assert_eq!(layout.initialization().unwrap(), Initialization::Never);
        for mark in [
            Initialization::Asked {
                group_id: "g".to_owned(),
                member: "tftp-0".to_owned(),
            },
            Initialization::Done {
                group_id: "g".to_owned(),
            },
        ] {
            layout.record_initialization(&mark).unwrap();
            assert_eq!(layout.initialization().unwrap(), mark);
        }
        fs::write(dir.path().join("tftp.initialized"), "?").unwrap();
        assert!(layout.initialization().is_err());
    }

    #[test]
    fn log_is_cut_and_one_older_part_kept() {
        let dir = tempfile::tempdir().unwrap();
        let layout = open(dir.path(), Choices::default()).unwrap();
        let slot = layout.wanted().remove(0);
        fs::create_dir(&slot.dir).unwrap();
        let log = File::create(slot.log_file()).unwrap();
        log.set_len(LOG_BYTES_MAX + 1).unwrap();
        slot.rotate_log().unwrap();
        assert_eq!(fs::metadata(slot.log_file()).unwrap().len(), 0);
        assert_eq!(
            fs::metadata(slot.dir.join("log.1")).unwrap().len(),
            LOG_BYTES_MAX + 1
        );
    }
}
