//! A member's credentials, the group's data keys, and the rotation of both.
//!
//! The log says which credentials are in force. A member's files say only which ones it wants: they open no port and
//! change no stored key until the group agrees.
//!
//! | file | job |
//! |---|---|
//! | `secret.rs` | derives certificates and keys from the machines' secret |
//! | `credentials.rs` | reads the member's files |
//! | `cipher.rs`, `keyring.rs` | encrypt, and wrap the data keys |
//! | `authority.rs` | the CA of a closed store |
//! | `label.rs` | the access rules that a backup names |
//! | `agreement.rs` | decides when the group rotates |
//! | `rotation.rs` | the task that carries it out |

mod agreement;
mod authority;
mod cipher;
mod credentials;
mod keyring;
mod label;
mod legacy;
pub mod rotation;
pub mod secret;

use std::sync::Arc;

use operator_api::config::GroupKeys;
use parking_lot::{Mutex, MutexGuard};
use replication::{ConfigHistory, KeyChange, Node};
use tokio::sync::watch;

pub use agreement::{KeyReport, PeerKeys};
pub use authority::Authority;
use cipher::Key;
pub use cipher::{Unreadable, backup_key_of, has_config, label_of, with_label};
pub use credentials::CredentialFiles;
use credentials::{Credentials, InFiles};
pub use keyring::DataKeys;
use keyring::Stored;
pub use label::Label;

/// How many credentials a member remembers. The group may rotate to some that have just left this member's files.
const RECENT_MAX: usize = 6;

/// The keys of one member. Clones share them.
#[derive(Clone)]
pub struct Keys(Arc<Shared>);

struct Shared {
    files: CredentialFiles,
    gossip: net::gossip::Secret,
    known: Mutex<Known>,
}

struct Known {
    /// `None` until the node has started.
    history: Option<watch::Receiver<ConfigHistory>>,
    stored_bytes: Vec<u8>,
    stored: Stored,
    in_files: InFiles,
    /// The credentials in force on this member.
    active: Arc<Credentials>,
    /// The ones before, which are accepted until the other members have switched too.
    retiring: Option<Arc<Credentials>>,
    /// Credentials that were in force or in the files, newest first.
    recent: Vec<Arc<Credentials>>,
    /// A witness uses no password, so its password key need not be the group's.
    is_witness: bool,
    config: Option<DataKeys>,
    passwords: Option<DataKeys>,
    /// What this member tells the others; `None` until it has put its credentials into force.
    report: Option<KeyReport>,
}

impl Keys {
    /// Reads the credentials. On a machine, it writes the keys that the secret gives, unless the data directory belongs
    /// to a group with another secret. That directory must already be locked.
    pub fn open(files: CredentialFiles, is_witness: bool) -> anyhow::Result<Self> {
        let wanted = files.secret.as_ref().map(secret::Secret::derive).transpose()?;
        let has_group = replication::has_trace_of_group(&files.data_dir);
        let stored = wanted
            .as_ref()
            .filter(|_| has_group)
            .and_then(|wanted| files.derived.read_other_than(wanted));
        if let (Some(wanted), None) = (&wanted, &stored) {
            files.derived.write(wanted)?;
        }
        let in_files = files.read(wanted, None)?;
        let active = match stored {
            Some(_) => files.complete(stored, None, None)?,
            None => in_files.present.clone(),
        };
        let gossip = net::gossip::Secret::new(&active.gossip_key);
        let mut known = Known {
            history: None,
            stored_bytes: Vec::new(),
            stored: Stored::default(),
            in_files,
            active,
            retiring: None,
            recent: Vec::new(),
            is_witness,
            config: None,
            passwords: None,
            report: None,
        };
        known.update();
        Ok(Self(Arc::new(Shared {
            files,
            gossip,
            known: Mutex::new(known),
        })))
    }

    /// Follows the data keys in the log of `node`.
    pub fn attach(&self, node: &Node) {
        self.known().history = Some(node.config());
    }

    /// Encrypts a version of the configuration for a reader that has the admin token, but not the data keys.
    pub fn export(&self, version: &[u8]) -> Option<Vec<u8>> {
        let key = self.known().active.config_key()?;
        Some(cipher::seal(&key, self.of_config()?.open(version).ok()?))
    }

    /// Locks the state, and brings it up to date with the log. A task that did that could lag behind the first entry
    /// that needs a new data key.
    fn known(&self) -> MutexGuard<'_, Known> {
        let mut known = self.0.known.lock();
        let history = known.history.as_ref().map(|history| history.borrow().clone());
        if let Some(history) = history.filter(|history| history.keys() != known.stored_bytes) {
            known.stored_bytes = history.keys().to_vec();
            known.stored = Stored::parse(history.keys());
            known.update();
        }
        known
    }

    /// The keys of the configuration; `None` if the member has no admin token.
    pub fn of_config(&self) -> Option<DataKeys> {
        self.known().config.clone()
    }

    /// The keys of the group's backups: that of the admin token in force, and then the candidates for former ones.
    pub fn of_backups(&self) -> GroupKeys {
        let known = self.known();
        let former = known.config.iter().flat_map(|keys| keys.all.iter().copied());
        let masters = known.active.config_key().into_iter().chain(former);
        GroupKeys(masters.map(|master| cipher::backup_key(&master)).collect())
    }

    /// The keys of a hub's passwords; `None` if the member has no password key.
    pub fn of_passwords(&self) -> Option<DataKeys> {
        self.known().passwords.clone()
    }

    /// The secret of gossip; `None` if the member has neither a secret nor an admin token.
    pub fn of_gossip(&self) -> Option<net::gossip::Secret> {
        (!self.known().active.gossip_key.is_empty()).then(|| self.0.gossip.clone())
    }

    /// The admin token in force.
    pub fn token(&self) -> Option<String> {
        self.known().active.token.clone()
    }

    /// The tokens that the admin port accepts now.
    pub fn tokens(&self) -> Vec<String> {
        let known = self.known();
        let in_files = [&known.in_files.present, &known.in_files.wanted].into_iter();
        let accepted = in_files
            .filter(|_| self.0.files.has_own_token())
            .chain([&known.active])
            .chain(&known.retiring);
        accepted
            .filter_map(|credentials| credentials.token.clone())
            .collect()
    }

    /// A digest of an option's value that members can compare, and that reveals nothing without the token.
    pub fn digest(&self, value: &str) -> String {
        cipher::digest(
            self.known()
                .active
                .token
                .as_deref()
                .unwrap_or_default()
                .as_bytes(),
            value,
        )
    }

    /// What the other members learn about this member's credentials.
    pub fn report(&self) -> Option<KeyReport> {
        self.known().report.clone()
    }

    /// Whether other credentials than those in the files are in force, or are still accepted.
    pub fn is_rotating(&self) -> bool {
        let known = self.known();
        known.is_pending() || known.retiring.is_some()
    }

    /// On the leader: creates the group's data keys if it has none.
    pub async fn create_data_keys(&self, node: &Node) {
        let change = {
            let known = self.known();
            (known.stored_bytes.is_empty() && !known.is_pending()).then(|| known.rotation())
        };
        if let Some(change) = change
            && let Err(error) = node.change_keys(&change).await
        {
            tracing::debug!(%error, "the group has no data keys yet");
        }
    }

    /// On the leader: puts the credentials in the members' files into force, even if they do not unwrap the data keys.
    pub async fn accept(&self, node: &Node, peers: &[PeerKeys]) -> anyhow::Result<()> {
        let change = {
            let known = self.known();
            let agreed = agreement::agreement(&known.in_files.wanted.fingerprint, peers);
            agreed.map_err(|names| {
                anyhow::anyhow!("this would lock out {names}: give all members the same secret first")
            })?;
            known.rotation()
        };
        anyhow::ensure!(
            node.change_keys(&change).await?,
            "the keys have just changed: try again"
        );
        Ok(())
    }
}

impl Known {
    fn fingerprint(&self, credentials: &Credentials) -> keyring::Fingerprint {
        let mut fingerprint = credentials.fingerprint.clone();
        fingerprint.password_key.take_if(|_| self.is_witness);
        fingerprint
    }

    /// Whether the files hold other credentials than those in force.
    fn is_pending(&self) -> bool {
        self.fingerprint(&self.active) != self.fingerprint(&self.in_files.wanted)
    }

    /// Puts into force the credentials that the log names, if this member knows them, and unwraps the data keys.
    fn update(&mut self) {
        for seen in [&self.active, &self.in_files.present, &self.in_files.wanted] {
            self.recent
                .retain(|recent| recent.fingerprint != seen.fingerprint);
            self.recent.insert(0, seen.clone());
        }
        self.recent.truncate(RECENT_MAX);
        let named = self
            .recent
            .iter()
            .find(|recent| self.fingerprint(recent).matches(&self.stored.credentials));
        if let Some(named) = named.filter(|named| named.fingerprint != self.active.fingerprint) {
            self.retiring = Some(std::mem::replace(&mut self.active, named.clone()));
        }
        let (config, passwords) = self.master_keys();
        self.config = self.stored.configuration.unwrap_with(&config);
        self.passwords = self.stored.passwords.unwrap_with(&passwords);
    }

    /// All known master keys of the configuration and of the passwords, each starting with the one in force.
    fn master_keys(&self) -> (Vec<Key>, Vec<Key>) {
        let all = || [&self.active].into_iter().chain(&self.recent);
        (
            all()
                .filter_map(|one| one.config_key())
                .chain(self.in_files.former_config_key)
                .collect(),
            all()
                .filter_map(|one| one.password_key)
                .chain(self.in_files.former_password_key)
                .collect(),
        )
    }

    /// The log entry that puts the wanted credentials into force, with new data keys.
    fn rotation(&self) -> KeyChange {
        let ((config, passwords), wanted) = (self.master_keys(), &self.in_files.wanted);
        let next = Stored {
            credentials: wanted.fingerprint.clone(),
            configuration: self.stored.configuration.rotated(&config, wanted.config_key()),
            passwords: self.stored.passwords.rotated(&passwords, wanted.password_key),
        };
        KeyChange::Keys {
            former: self.stored_bytes.clone().into(),
            next: serde_json::to_vec(&next).expect("strings are JSON").into(),
        }
    }
}
