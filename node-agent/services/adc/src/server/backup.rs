//! Stores the password key in backups. A hub that is restored from a backup re-encrypts the passwords with its own key.
//!
//! The key must be in the backup because a disaster may also destroy the Secret that holds it. Since the new hub has a
//! different key, an old backup cannot decrypt what is on the new hub's disks.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use replication::State as _;

use super::PasswordKey;
use crate::state::AdcState;
use crate::vault::Vault;

/// Adds this hub's password key to backups, and re-encrypts passwords on restore.
pub struct BackupKey(Option<PasswordKey>);

impl BackupKey {
    /// Takes the key of the configuration.
    #[must_use]
    pub const fn new(key: Option<PasswordKey>) -> Self {
        Self(key)
    }
}

impl replication::BackupHook for BackupKey {
    fn secret(&self) -> Option<String> {
        self.0.as_ref().map(|key| HEXLOWER.encode(&key.0))
    }

    fn adopt(&self, bytes: bytes::Bytes, secret: Option<&str>) -> Result<bytes::Bytes, String> {
        let mut state = AdcState::restore(&bytes).map_err(|error| error.to_string())?;
        let accounts = state.accounts().len();
        // Without accounts, a hub that has no key loses only its own certificate.
        if accounts == 0 && (self.0.is_none() || state.own_certificates().is_empty()) {
            return Ok(bytes);
        }
        let Some(own) = &self.0 else {
            return Err(format!(
                "it has {accounts} accounts, and this hub has no key for their passwords: set passwordKeyFile in \
                 the hub's configuration"
            ));
        };
        let old = match secret {
            None => own.0,
            Some(text) => HEXLOWER_PERMISSIVE
                .decode(text.as_bytes())
                .ok()
                .and_then(|bytes| bytes.try_into().ok())
                .ok_or("the key of its passwords does not have 64 hexadecimal digits")?,
        };
        let (old, new) = (Vault::new(&old), Vault::new(&own.0));
        let resealed = state.reseal(|nick, sealed| {
            let password = old.open(nick, sealed)?;
            Ok::<_, crate::vault::SealBroken>(new.seal(nick, &password, rand::random()))
        });
        resealed.map_err(|_| match secret {
            None => {
                "the key of its passwords is not in it, and this hub has another one: give it the old hub's \
                 passwordKeyFile"
            }
            Some(_) => "its passwords cannot be decrypted with the key that it contains",
        })?;
        Ok(state.snapshot().into())
    }
}

#[cfg(test)]
mod tests {
    use replication::{BackupHook as _, LogTime};

    use super::*;
    use crate::state::{Class, Command, Limits, Order};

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
        BackupKey::new(key.map(|byte| PasswordKey([byte; 32])))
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
