//! Executes moderation orders from outside the hub: from the admin API and from the file of registered users.

mod activities;
mod bots;
mod differences;
mod import;
mod users_file;

use std::sync::Arc;

use replication::{Leadership, NodeId, ProposeError, Replica};

pub use activities::Activities;
pub use import::Imported;

use super::{orders_for, renaming};
use adc_core::state::{
    Account, AdcState, Class, Command, Limits, Order, OrderError, Outcome, SealedPassword, folded,
};
use adc_core::vault::Vault;

const PASSWORD_BYTES_MAX: usize = 256;
/// Maximum number of accounts in one log entry, which then has at most 400 KiB.
const BULK_ACCOUNTS_MAX: usize = 1000;

/// Handle for administering the hub. Cheap to clone.
#[derive(Clone)]
pub struct HubAdmin {
    replica: Replica<AdcState>,
    limits: Limits,
    vault: Option<Arc<Vault>>,
    /// The bots' messages that wait for their users.
    waiting: tokio_util::task::TaskTracker,
}

/// Why an order was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HubAdminError {
    /// Another member leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The replicated state rejected the order, for this reason.
    #[error(transparent)]
    Refused(OrderError),
    /// The nick or the password is not valid, or the hub has no key for passwords.
    #[error("{0}")]
    Invalid(&'static str),
    /// The member cannot propose the order, or its outcome is unknown.
    #[error(transparent)]
    Unavailable(ProposeError),
}

/// A nick that is to be registered.
pub struct Registration {
    /// The nick, as lists of registered users will show it.
    pub nick: String,
    /// The rights of the account; not [`Class::Guest`].
    pub class: Class,
    /// The password, unencrypted: 1 to 256 bytes.
    pub password: String,
}

impl Registration {
    /// Validates nick and password, without looking at existing accounts.
    ///
    /// # Errors
    /// When the nick is invalid, or the password does not have 1 to 256 bytes.
    pub fn check(&self) -> Result<(), HubAdminError> {
        if adc_core::message::check_nick(&self.nick).is_err() {
            return Err(HubAdminError::Invalid("this nick is invalid"));
        }
        check_password(&self.password)
    }
}

fn check_password(password: &str) -> Result<(), HubAdminError> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(HubAdminError::Invalid("a password must have 1 to 256 bytes"));
    }
    Ok(())
}

impl HubAdmin {
    /// A handle for the hub that this member belongs to.
    #[must_use]
    pub fn new(replica: Replica<AdcState>, limits: Limits, vault: Option<Arc<Vault>>) -> Self {
        Self {
            replica,
            waiting: tokio_util::task::TaskTracker::new(),
            limits,
            vault,
        }
    }

    /// Encrypts with the vault's current key what is stored under its other keys. Leader only.
    ///
    /// # Errors
    /// When a log entry was not committed. A retry continues from there.
    pub async fn reseal(&self) -> Result<(), ProposeError> {
        let Some(vault) = self.vault.as_ref().filter(|vault| !vault.keys().is_locked) else {
            return Ok(());
        };
        let current = Vault::new(&vault.keys().current);
        let stored: Vec<_> = self.read(|state| {
            state
                .sealed()
                .map(|(name, sealed)| (name.to_owned(), sealed.clone()))
                .collect()
        });
        for part in stored.chunks(BULK_ACCOUNTS_MAX) {
            let outdated = part
                .iter()
                .filter(|(name, sealed)| current.open(name, sealed).is_err());
            let pairs = Vec::from_iter(outdated.filter_map(|(name, sealed)| {
                Some((
                    sealed.clone(),
                    current.seal(name, &vault.open(name, sealed).ok()?, rand::random()),
                ))
            }));
            if !pairs.is_empty() {
                self.replica.propose(Command::Reseal(pairs)).await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The folded nicks of the accounts whose passwords this member cannot decrypt.
    pub async fn unreadable_accounts(&self) -> Vec<String> {
        let stored: Vec<_> = self.read(|state| {
            let accounts = state.sealed().take(state.accounts().len());
            accounts
                .map(|(nick, sealed)| (nick.to_owned(), sealed.clone()))
                .collect()
        });
        let mut nicks = Vec::new();
        for (nick, sealed) in stored {
            if self
                .vault
                .as_ref()
                .is_none_or(|vault| vault.open(&nick, &sealed).is_err())
            {
                nicks.push(nick);
            }
            tokio::task::consume_budget().await;
        }
        nicks
    }

    /// A handle for the same hub that enforces other limits.
    #[must_use]
    pub fn with_limits(&self, limits: Limits) -> Self {
        Self {
            limits,
            ..self.clone()
        }
    }

    /// The limits that this handle enforces.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// Reads this member's copy of the directory, which may be older than the leader's.
    pub fn read<T>(&self, read: impl FnOnce(&AdcState) -> T) -> T {
        self.replica.local(read)
    }

    /// Executes an order with the rights of an owner, and returns a description of the result. Only works on the
    /// leader.
    ///
    /// # Errors
    /// When the order was refused, or its outcome is unknown.
    pub async fn order(&self, by: &str, order: Order) -> Result<String, HubAdminError> {
        let doubt = self.read(|state| state.doubt_about(&order, &self.limits));
        let orders =
            orders_for(&self.replica, Class::Owner, order, &self.limits).map_err(HubAdminError::Refused)?;
        let mut done = Vec::new();
        for order in orders {
            done.push(self.order_one(by, order).await?);
        }
        done.extend(doubt);
        Ok(done.join("; "))
    }

    /// Gives an account another nick. It keeps its class and password. Only works on the leader.
    ///
    /// # Errors
    /// When the order was refused, or its outcome is unknown.
    pub async fn rename(&self, by: &str, nick: String, new_nick: String) -> Result<String, HubAdminError> {
        self.confirm_leadership().await?;
        let order = renaming(
            &self.replica,
            self.vault.as_deref(),
            (nick, new_nick),
            &self.limits,
        );
        self.order(by, order.map_err(HubAdminError::Refused)?).await
    }

    async fn order_one(&self, by: &str, order: Order) -> Result<String, HubAdminError> {
        let command = Command::Order {
            by: by.to_owned(),
            order,
            limits: self.limits,
        };
        match self.replica.propose(command).await {
            Ok(Outcome::Ordered(ordered)) => ordered.map_err(HubAdminError::Refused),
            Ok(Outcome::Applied) => Ok("done".to_owned()),
            Err(ProposeError::NotLeader { leader }) => Err(HubAdminError::NotLeader { leader }),
            Err(error) => Err(HubAdminError::Unavailable(error)),
        }
    }

    /// Builds the order that registers a nick manually.
    ///
    /// # Errors
    /// When there is no key for passwords, or the password does not have 1 to 256 bytes.
    pub fn registration(&self, registration: &Registration) -> Result<Order, HubAdminError> {
        let Registration {
            nick,
            class,
            password,
        } = registration;
        Ok(Order::PutAccount {
            nick: nick.clone(),
            class: *class,
            password: self.seal(nick, password)?,
        })
    }

    fn seal(&self, nick: &str, password: &str) -> Result<SealedPassword, HubAdminError> {
        check_password(password)?;
        let vault = self.vault.as_ref().ok_or(HubAdminError::Invalid(
            "accounts are disabled: the configuration names no passwordKeyFile",
        ))?;
        if vault.keys().is_locked {
            return Err(HubAdminError::Invalid(
                "this member cannot unwrap the key of the passwords: see `status`",
            ));
        }
        Ok(vault.seal(&folded(nick, &self.limits), password, rand::random()))
    }

    /// Whether the nick is registered with this class and this password.
    #[must_use]
    pub fn is_registered(&self, registration: &Registration) -> bool {
        let key = folded(&registration.nick, &self.limits);
        let account = self.read(|state| state.account(&key).cloned());
        account.is_some_and(|account| {
            account.class == registration.class && self.has_password(&account, registration)
        })
    }

    fn has_password(&self, account: &Account, registration: &Registration) -> bool {
        let key = folded(&account.nick, &self.limits);
        let opened = self
            .vault
            .as_ref()
            .and_then(|vault| vault.open(&key, &account.password).ok());
        opened.is_some_and(|password| password == registration.password)
    }

    fn account(&self, registration: &Registration) -> Result<Account, HubAdminError> {
        Ok(Account {
            nick: registration.nick.clone(),
            class: registration.class,
            password: self.seal(&registration.nick, &registration.password)?,
        })
    }

    /// How many more accounts the hub may have.
    fn room_for_accounts(&self) -> usize {
        let accounts_max = usize::try_from(self.limits.accounts_max).unwrap_or(usize::MAX);
        accounts_max.saturating_sub(self.read(|state| state.accounts().len()))
    }

    /// Fails unless this member leads, and has applied every acknowledged change.
    async fn confirm_leadership(&self) -> Result<(), HubAdminError> {
        self.replica.read(|_| ()).await.map_err(|_| {
            let leader = match *self.replica.leadership().borrow() {
                Leadership::Follower { leader } => leader,
                Leadership::Leader { .. } => None,
            };
            HubAdminError::NotLeader { leader }
        })
    }

    /// Whether this member leads, and its lease is valid.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.replica.lease().is_valid()
    }

    /// Whether another member leads, as far as this one knows.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let leadership = self.replica.leadership();
        matches!(*leadership.borrow(), Leadership::Follower { leader: Some(_) })
    }
}
