//! Encrypts the passwords in each backup with a key of that backup, and with the new hub's key on restore.
//!
//! The key must be in the backup because a disaster may also destroy the Secret that holds the hub's. It opens nothing
//! on the disks of either hub. Continuous backup must replay the log unchanged, so it stores the hub's data keys instead.

use std::sync::Arc;

use adc_core::state::AdcState;
use adc_core::vault::Vault;
use data_encoding::HEXLOWER;
use replication::{Frozen, State as _};

/// Re-encrypts a hub's passwords for a backup, and on restore.
pub struct BackupKey {
    vault: Option<Arc<Vault>>,
}

impl BackupKey {
    /// Takes the hub's vault, if it has one.
    #[must_use]
    pub const fn new(vault: Option<Arc<Vault>>) -> Self {
        Self { vault }
    }
}

const UNDECRYPTABLE: &str = "this member cannot decrypt the passwords: give it the secret or passwordKeyFile that they were stored with";

/// Moves what `from` can decrypt to the key of `to`. Returns the number of accounts whose passwords it cannot.
fn reseal(state: &mut AdcState, from: &Vault, to: &Vault) -> usize {
    let accounts = state.sealed().take(state.accounts().len());
    let unreadable = accounts
        .filter(|(nick, sealed)| from.open(nick, sealed).is_err())
        .count();
    state.reseal_some(|name, sealed| Some(to.seal(name, &from.open(name, sealed).ok()?, rand::random())));
    unreadable
}

impl replication::BackupHook for BackupKey {
    fn secret(&self) -> Option<String> {
        self.vault
            .as_ref()
            .map(|vault| HEXLOWER.encode(&vault.keys().current))
    }

    fn export(&self, state: Frozen) -> Result<(Frozen, Option<String>), String> {
        let Some(own) = &self.vault else {
            return Ok((state, None));
        };
        let (mut bytes, key) = (Vec::new(), rand::random());
        state(&mut bytes).map_err(|error| error.to_string())?;
        let mut state = AdcState::restore(&bytes).map_err(|error| error.to_string())?;
        let unreadable = reseal(&mut state, own, &Vault::new(&key));
        if own.keys().is_locked || (unreadable > 0 && unreadable == state.accounts().len()) {
            return Err(UNDECRYPTABLE.to_owned());
        }
        Ok((state.freeze(), Some(HEXLOWER.encode(&key))))
    }

    fn secrets_of(&self, state: &Frozen) -> Result<Option<String>, String> {
        let keys = match self.vault.as_ref().map(|vault| vault.keys()) {
            None => return Ok(None),
            Some(keys) if keys.is_locked => return Err(UNDECRYPTABLE.to_owned()),
            Some(keys) => keys,
        };
        let mut bytes = Vec::new();
        state(&mut bytes).map_err(|error| error.to_string())?;
        let state = AdcState::restore(&bytes).map_err(|error| error.to_string())?;
        let in_use = keys.others.iter().filter(|key| {
            let vault = Vault::new(key);
            **key != keys.current
                && state
                    .sealed()
                    .any(|(name, sealed)| vault.open(name, sealed).is_ok())
        });
        let all = [&keys.current]
            .into_iter()
            .chain(in_use)
            .map(|key| HEXLOWER.encode(key));
        Ok(Some(Vec::from_iter(all).join(",")))
    }

    fn adopt(&self, bytes: bytes::Bytes, secret: Option<&str>) -> Result<bytes::Bytes, String> {
        let mut state = AdcState::restore(&bytes).map_err(|error| error.to_string())?;
        let accounts = state.accounts().len();
        // Without accounts, a hub that has no key loses only its own certificate.
        if accounts == 0 && (self.vault.is_none() || state.own_certificates().is_empty()) {
            return Ok(bytes);
        }
        let Some(own) = &self.vault else {
            return Err(format!(
                "it has {accounts} accounts, and this hub has no key for their passwords: set passwordKeyFile in \
                 the hub's configuration"
            ));
        };
        let old = match secret {
            None => Vault::new(&own.keys().current),
            Some(secrets) => Vault::of_backup(secrets)?,
        };
        match (reseal(&mut state, &old, own), secret) {
            (0, _) => {}
            // Earlier versions lost passwords when the secret changed. That must not keep the rest from being restored.
            (unreadable, _) if unreadable < accounts => {
                tracing::warn!(
                    unreadable,
                    "some passwords in the backup cannot be decrypted: their accounts need new ones"
                );
            }
            (_, None) => {
                return Err("the key of its passwords is not in it, and this hub has another one: give it the old hub's \
                    passwordKeyFile".to_owned());
            }
            (_, Some(_)) => {
                return Err("its passwords cannot be decrypted with the key that it contains".to_owned());
            }
        }
        Ok(state.snapshot().into())
    }
}

#[cfg(test)]
mod tests {
    use replication::{BackupHook as _, LogTime};

    use super::*;
    use adc_core::state::{Class, Command, Limits, Order};

    const LIMITS: Limits = Limits {
        users_max: 10,
        reserved_places: 0,
        grace_ms: 0,
        history_lines_max: 0,
        registered_only: false,
        exact_nicks: false,
        accounts_max: 10,
        bans_max: 10,
    };

    fn keeper(key: Option<u8>) -> BackupKey {
        BackupKey::new(key.map(|byte| Arc::new(Vault::new(&[byte; 32]))))
    }

    /// The state in a backup of a hub with that key, where `op` is registered.
    fn state(key: u8) -> bytes::Bytes {
        let mut state = AdcState::default();
        let order = Order::PutAccount {
            nick: "Op".to_owned(),
            class: Class::Operator,
            password: Vault::new(&[key; 32]).seal("op", "geheim", [7; 12]),
        };
        let at = LogTime { index: 1, unix_ms: 1 };
        let by = "test".to_owned();
        state.apply(
            at,
            Command::Order {
                by,
                order,
                limits: LIMITS,
            },
        );
        state.snapshot().into()
    }

    fn password(state: &bytes::Bytes, key: u8) -> Option<String> {
        let state = AdcState::restore(state).unwrap();
        let account = state.account("op").unwrap();
        Vault::new(&[key; 32]).open("op", &account.password).ok()
    }

    #[test]
    fn passwords_of_another_hub_are_sealed_with_the_own_key() {
        let secret = keeper(Some(1)).secret();
        let adopted = keeper(Some(2)).adopt(state(1), secret.as_deref()).unwrap();
        assert_eq!(password(&adopted, 2).as_deref(), Some("geheim"));
        assert_eq!(password(&adopted, 1), None);
        // A backup without a key can be restored by a hub that has the same key.
        let adopted = keeper(Some(1)).adopt(state(1), None).unwrap();
        assert_eq!(password(&adopted, 1).as_deref(), Some("geheim"));
    }

    #[test]
    fn backup_has_a_key_of_its_own_and_is_refused_if_it_could_not_be_restored() {
        let export = |key| keeper(Some(key)).export(AdcState::restore(&state(1)).unwrap().freeze());
        assert!(export(2).err().unwrap().contains("cannot decrypt"));
        let ((frozen, secret), mut bytes) = (export(1).unwrap(), Vec::new());
        assert_ne!(secret, keeper(Some(1)).secret());
        frozen(&mut bytes).unwrap();
        let adopted = keeper(Some(2)).adopt(bytes.into(), secret.as_deref()).unwrap();
        assert_eq!(password(&adopted, 2).as_deref(), Some("geheim"));
    }

    #[test]
    fn resealing_does_not_undo_a_password_change() {
        let sealed = |key, text| Vault::new(&[key; 32]).seal("op", text, [7; 12]);
        for (read, key) in [("former", 1), ("geheim", 2)] {
            let mut hub = AdcState::restore(&state(1)).unwrap();
            hub.apply(
                LogTime::default(),
                Command::Reseal(vec![(sealed(1, read), sealed(2, read))]),
            );
            assert_eq!(password(&hub.snapshot().into(), key).as_deref(), Some("geheim"));
        }
    }

    #[test]
    fn a_restored_hub_keeps_the_keyprint_of_its_own_certificate() {
        use crate::server::Tls;
        let keyprint = |state: &AdcState, key| {
            Tls::open(&state.own_certificates()[0], &Vault::new(&[key; 32])).map(|tls| tls.keyprint())
        };
        let mut old = AdcState::default();
        let made = Tls::make(&Vault::new(&[1; 32])).unwrap();
        old.apply(LogTime::default(), Command::AddCertificate(made));
        let adopted = keeper(Some(2)).adopt(old.snapshot().into(), keeper(Some(1)).secret().as_deref());
        let new = AdcState::restore(&adopted.unwrap()).unwrap();
        assert_eq!(keyprint(&new, 2).unwrap(), keyprint(&old, 1).unwrap());
        assert_eq!(keyprint(&new, 1), None);
    }

    #[test]
    fn passwords_that_cannot_be_read_are_refused_with_what_is_missing() {
        let key_of = |byte| keeper(Some(byte)).secret();
        for (own, secret, why) in [
            (Some(2), None, "give it the old hub's passwordKeyFile"),
            (
                Some(2),
                key_of(3),
                "cannot be decrypted with the key that it contains",
            ),
            (Some(2), Some("oops".to_owned()), "64 hexadecimal digits"),
            (None, key_of(1), "set passwordKeyFile"),
        ] {
            let refused = keeper(own).adopt(state(1), secret.as_deref()).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        // Without registered users no key is needed.
        let empty: bytes::Bytes = AdcState::default().snapshot().into();
        assert_eq!(keeper(None).adopt(empty.clone(), None), Ok(empty));
    }
}
