//! How each service stores the model's data and users.

use adc_core::state::{AdcState, Class, Limits, Order, SealedPassword};
use kv_core::auth::AuthChange;
use operator_api::config::read_rules::ReadRules;
use replication::Frozen;
use sha2::{Digest, Sha256};
use tftp_core::state::{ContentHash, NewFile, TftpState};

use super::*;

/// What a state has: keys, files or the topics in a hub's audit log; and users, accounts or the names in a configuration.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    pub(super) data: BTreeSet<String>,
    pub(super) users: BTreeSet<String>,
    /// The patterns of all of a boot server's sets of rules.
    pub(super) rules: BTreeSet<String>,
}

pub(super) enum Write {
    Data(String),
    Grant(String),
    Revoke(String),
}

impl Facts {
    /// Makes the change here, and returns the log entry that makes it in the service.
    pub(super) fn after(&mut self, service: ServiceKind, write: Write, unix_ms: u64) -> ArchivedChange {
        match &write {
            Write::Data(name) => self.data.insert(name.clone()),
            Write::Grant(user) => self.users.insert(user.clone()),
            Write::Revoke(user) => self.users.remove(user),
        };
        let command = match (service, write) {
            (ServiceKind::Kv, write) => postcard::to_allocvec(&of_store(write)),
            (ServiceKind::Adc, write) => postcard::to_allocvec(&of_hub(write)),
            (ServiceKind::Tftp, Write::Data(name)) => postcard::to_allocvec(&put(&name)),
            _ => {
                // The change replaces all rules by one that refuses other files.
                let pattern = format!("^data{unix_ms}");
                let config =
                    serde_json::json!({"options": {"service.names": [{"pattern": pattern, "refuse": true}]}});
                let label = keys::Label {
                    rules: ReadRules::of(&serde_json::from_value(config).unwrap()),
                    ..keys::Label::default()
                };
                self.rules = [pattern].into();
                return ArchivedChange::Config(ConfigVersion {
                    version: unix_ms,
                    unix_ms,
                    bytes: keys::with_label(&serde_json::to_vec(&self.users).unwrap(), &label).into(),
                });
            }
        };
        ArchivedChange::Command(command.unwrap().into())
    }

    pub(super) fn of(replay: &Replay) -> Self {
        let (data, users) = if let Some(store) = replay.state::<KvState>() {
            let keys = store.scan(&Span::of_prefix(b""));
            (
                keys.map(|pair| pair.key().text().unwrap().to_owned()).collect(),
                store.auth().users.keys().map(ToString::to_string).collect(),
            )
        } else if let Some(hub) = replay.state::<AdcState>() {
            (
                hub.audit()
                    .filter(|entry| entry.by != "admin")
                    .map(|entry| entry.by.clone())
                    .collect(),
                hub.accounts().map(|account| account.nick.clone()).collect(),
            )
        } else {
            let (files, config) = (
                replay.state::<TftpState>().unwrap().files(),
                replay.config().newest(),
            );
            (
                files.map(|(path, _)| path.to_string()).collect(),
                config.map_or_else(BTreeSet::new, |newest| {
                    serde_json::from_slice(newest.bytes.rsplit(|byte| *byte == 0).next().unwrap()).unwrap()
                }),
            )
        };
        let label = crate::continuous::access::label_of(replay.config()).unwrap_or_default();
        let pattern = |set: ReadRules| {
            set.config.options["service.names"][0]["pattern"]
                .as_str()
                .unwrap()
                .to_owned()
        };
        let rules = label.all_rules().map(pattern).collect();
        Self { data, users, rules }
    }
}

fn of_store(write: Write) -> Command {
    let change = match write {
        Write::Data(key) => set(&key, Lifetime::Forever),
        Write::Grant(user) => Change::Auth(Box::new(AuthChange::AddUser(user.into(), None))),
        Write::Revoke(user) => Change::Auth(Box::new(AuthChange::DeleteUser(user.into()))),
    };
    Command::Batch(vec![Request {
        session: 0,
        seq: 0,
        floor: 0,
        change,
    }])
}

fn of_hub(write: Write) -> adc_core::state::Command {
    let (admin, password) = ("admin".to_owned(), SealedPassword(vec![1]));
    let class = Class::Registered;
    let (by, order) = match write {
        Write::Data(name) => (name.clone(), Order::Topic { topic: Some(name) }),
        Write::Grant(nick) => (
            admin,
            Order::PutAccount {
                nick,
                class,
                password,
            },
        ),
        Write::Revoke(nick) => (admin, Order::RemoveAccount { nick }),
    };
    let limits = Limits {
        users_max: 10,
        reserved_places: 0,
        grace_ms: 0,
        history_lines_max: 0,
        registered_only: false,
        exact_nicks: false,
        accounts_max: 10,
        bans_max: 10,
    };
    adc_core::state::Command::Order { by, order, limits }
}

/// Stores a file whose content is its name.
fn put(name: &str) -> tftp_core::state::Command {
    tftp_core::state::Command::PutNew {
        file: NewFile {
            path: tftp_core::path::FilePath::try_new(name).unwrap(),
            content: ContentHash(Sha256::digest(name).into()),
            size: name.len() as u64,
        },
        limits: tftp_core::state::FileLimits {
            files_max: 1000,
            content_bytes_max: 1 << 20,
        },
    }
}

/// The SHA-256 and the content of these files; nothing for a service without files.
pub(super) fn contents(service: ServiceKind, names: &BTreeSet<String>) -> Vec<([u8; 32], String)> {
    let files = names.iter().filter(|_| service == ServiceKind::Tftp);
    files
        .map(|name| (Sha256::digest(name).into(), name.clone()))
        .collect()
}

pub(super) fn backup_of(header: &BackupHeader, state: Frozen) -> Backup {
    let mut bytes = Vec::new();
    TakenBackup::new(header, state)
        .unwrap()
        .write(&mut bytes)
        .unwrap();
    Backup::decode(&bytes.into()).unwrap()
}

pub(super) fn empty(service: ServiceKind) -> Replay {
    let header = BackupHeader {
        format: BackupHeader::FORMAT,
        service: service.name().into(),
        group_id: Uuid::from_u128(7),
        member: "m".into(),
        index: 0,
        unix_ms: 0,
        secret: None,
    };
    let state = match service {
        ServiceKind::Kv => KvState::default().freeze(),
        ServiceKind::Adc => AdcState::default().freeze(),
        _ => TftpState::default().freeze(),
    };
    crate::replay_of(&backup_of(&header, state)).unwrap()
}
