//! Reads a member's credentials: the secret or the admin token, and a hub's password key. Blocks.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow};
use operator_api::MemberConfig;

use super::cipher::{self, Key};
use super::keyring::Fingerprint;
use super::secret::{Derived, FORMER_PASSWORD_KEY_FILE, FORMER_TOKEN_FILE, Files, Secret};

/// The file, beside the admin token's, with the token to rotate to. Both are accepted while it exists.
const NEXT_TOKEN_FILE: &str = "next-token";

/// One generation of a member's credentials.
pub(super) struct Credentials {
    pub(super) token: Option<String>,
    pub(super) password_key: Option<Key>,
    /// `None` unless the member has seeds and a secret.
    pub(super) derived: Option<Derived>,
    pub(super) gossip_key: Vec<u8>,
    pub(super) fingerprint: Fingerprint,
}

impl Credentials {
    pub(super) fn config_key(&self) -> Option<Key> {
        self.token.as_deref().map(cipher::key_of)
    }
}

/// What a member's files hold at one moment.
#[derive(Clone)]
pub(super) struct InFiles {
    /// The credentials that the administrator wants in force.
    pub(super) wanted: Arc<Credentials>,
    /// The same, unless there is a [`NEXT_TOKEN_FILE`].
    pub(super) present: Arc<Credentials>,
    pub(super) former_config_key: Option<Key>,
    pub(super) former_password_key: Option<Key>,
}

impl InFiles {
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.wanted.fingerprint == other.wanted.fingerprint
            && self.present.fingerprint == other.present.fingerprint
            && self.former_config_key == other.former_config_key
            && self.former_password_key == other.former_password_key
    }
}

/// Where a member's credentials come from.
pub struct CredentialFiles {
    pub(super) data_dir: PathBuf,
    /// The secret as it was at the start.
    pub(super) secret: Option<Secret>,
    token: Option<PathBuf>,
    password_key: Option<PathBuf>,
    /// The files of the keys that are derived from the secret.
    pub(super) derived: Files,
    /// Whether the peer port uses the certificates among those.
    pub(super) has_derived_certificates: bool,
}

impl CredentialFiles {
    /// The files of a member. `secret` is set on a machine that has seeds.
    pub fn of(config: &MemberConfig, secret: Option<Secret>) -> Self {
        let derived = Files::in_dir(&config.data_dir);
        Self {
            data_dir: config.data_dir.clone(),
            token: config.token_file.clone(),
            password_key: config.service.password_key_file().map(Into::into),
            has_derived_certificates: secret.is_some() && config.peer_tls == Some(derived.peer_tls()),
            secret,
            derived,
        }
    }

    /// Whether the admin token comes from a file that the administrator maintains.
    pub(super) fn has_own_token(&self) -> bool {
        self.secret.is_none() || self.token.as_ref() != Some(&self.derived.token)
    }

    /// Reads the files again. One that was there only for the start, such as a pipe, keeps its value from `last`.
    pub(super) fn reread(&self, last: &Credentials) -> anyhow::Result<InFiles> {
        let file = self.secret.as_ref().filter(|secret| secret.file.is_file());
        let secret = file.map(|secret| Secret::read(&secret.file)).transpose()?;
        let derived = match secret.zip(last.derived.as_ref()) {
            Some((secret, last)) if secret.token() != last.token => Some(secret.derive()?),
            _ => last.derived.clone(),
        };
        self.read(derived, Some(last))
    }

    /// Reads the files other than the secret, whose keys are `derived`.
    pub(super) fn read(
        &self,
        derived: Option<Derived>,
        last: Option<&Credentials>,
    ) -> anyhow::Result<InFiles> {
        let beside = |file: &Option<PathBuf>, name| {
            Some(file.as_ref()?.with_file_name(name)).filter(|file| file.exists())
        };
        let next = beside(&self.token, NEXT_TOKEN_FILE).filter(|_| self.has_own_token());
        let former_token =
            beside(&self.token, FORMER_TOKEN_FILE).and_then(|file| base::read_token(&file).ok());
        let present = self.complete(derived.clone(), None, last)?;
        Ok(InFiles {
            wanted: next.map_or_else(
                || Ok(present.clone()),
                |next| self.complete(derived, Some(&next), last),
            )?,
            present,
            former_config_key: former_token.as_deref().map(cipher::key_of),
            former_password_key: beside(&self.password_key, FORMER_PASSWORD_KEY_FILE)
                .and_then(|file| read_key(&file).ok()),
        })
    }

    /// Combines the keys of a secret with those that the configuration names instead.
    pub(super) fn complete(
        &self,
        derived: Option<Derived>,
        token_file: Option<&Path>,
        last: Option<&Credentials>,
    ) -> anyhow::Result<Arc<Credentials>> {
        let token_file = token_file.or(self.token.as_deref());
        let last_if_gone = |file: Option<&Path>| last.filter(|_| !file.is_some_and(Path::is_file));
        let token = match (&derived, last_if_gone(token_file)) {
            (Some(derived), _) if !self.has_own_token() => Some(derived.token.clone()),
            (_, Some(last)) => last.token.clone(),
            (_, None) => token_file
                .map(base::read_token)
                .transpose()
                .context("field tokenFile")?,
        };
        let password_key = match (
            &self.password_key,
            &derived,
            last_if_gone(self.password_key.as_deref()),
        ) {
            (Some(file), Some(derived), _) if *file == self.derived.password_key => {
                parse_key(derived.password_key.as_bytes())
            }
            (.., Some(last)) => last.password_key,
            (file, ..) => file
                .as_deref()
                .map(read_key)
                .transpose()
                .context("adc option passwordKeyFile")?,
        };
        let token_bytes = token.as_deref().unwrap_or_default().as_bytes();
        Ok(Arc::new(Credentials {
            fingerprint: Fingerprint {
                access: cipher::digest(token_bytes, derived.as_ref().map_or("", |derived| &derived.token)),
                password_key: password_key.map(|key| cipher::digest(&key, "")),
            },
            gossip_key: match &derived {
                Some(derived) => hex::decode(&derived.gossip_key).unwrap_or_default(),
                None => token_bytes.to_vec(),
            },
            token,
            password_key,
            derived,
        }))
    }
}

fn parse_key(text: &[u8]) -> Option<Key> {
    hex::decode(text.trim_ascii()).ok()?.try_into().ok()
}

fn read_key(file: &Path) -> anyhow::Result<Key> {
    let text = base::read_text(file).with_context(|| format!("reading {}", file.display()))?;
    parse_key(&text).ok_or_else(|| {
        anyhow!(
            "{} does not hold 64 hexadecimal digits, as `openssl rand -hex 32` prints them",
            file.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_file_keeps_its_value_while_the_others_are_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [token, key, moved] = ["token", "key", "moved"].map(|name| dir.path().join(name));
        std::fs::write(&token, "old".repeat(16)).unwrap();
        std::fs::write(&key, "07".repeat(32)).unwrap();
        let files = CredentialFiles {
            data_dir: dir.path().to_owned(),
            secret: None,
            token: Some(token.clone()),
            password_key: Some(key.clone()),
            derived: Files::in_dir(dir.path()),
            has_derived_certificates: false,
        };
        let first = files.read(None, None).unwrap();
        std::fs::rename(key, moved).unwrap();
        std::fs::write(token, "new".repeat(16)).unwrap();
        let next = files.reread(&first.present).unwrap().wanted;
        assert_eq!(
            (&next.token, next.password_key),
            (&Some("new".repeat(16)), Some([7; 32]))
        );
    }
}
