//! The admin tokens with a scope. Each version inherits them from the one before, so that no rollback revives one.

use anyhow::ensure;
use operator_api::admin::tokens::AdminToken;

use crate::config::change::ChangeError;
use crate::config::live::LiveConfig;
use crate::config::version::Tokens;

/// Each TLS handshake at the admin port tries all tokens.
const TOKENS_MAX: usize = 100;

impl LiveConfig {
    /// The tokens of the version in force, with their digests. Accept one only while the member has its group's rules.
    pub fn tokens(&self) -> Vec<AdminToken> {
        let tokens = &self.in_force().1.tokens;
        let is_valid = !tokens.listed.is_empty() && tokens.group == self.group();
        if is_valid {
            tokens.listed.clone()
        } else {
            Vec::new()
        }
    }

    /// On the leader: adds a token, unless another one has its name.
    pub async fn create_token(&self, token: AdminToken) -> Result<(), ChangeError> {
        crate::config::file::validate_name(&token.name).map_err(ChangeError::Invalid)?;
        let created = self.change_tokens(format!("created the token {}", token.name), move |listed| {
            let is_digest = hex::decode(&token.sha256)
                .is_ok_and(|bytes| bytes.len() == 32 && hex::encode(bytes) == token.sha256);
            ensure!(
                is_digest,
                "field sha256: it must have 64 lowercase hexadecimal digits"
            );
            if !listed.contains(&token) {
                ensure!(
                    listed.iter().all(|other| other.name != token.name),
                    "the token {} exists: revoke it first",
                    token.name
                );
                ensure!(
                    listed.len() < TOKENS_MAX,
                    "a group may have at most {TOKENS_MAX} tokens"
                );
                listed.push(token);
            }
            Ok(())
        });
        created.await.map(drop)
    }

    /// On the leader: removes a token. Returns whether one had this name.
    pub async fn revoke_token(&self, name: String) -> Result<bool, ChangeError> {
        self.change_tokens(format!("revoked the token {name}"), move |listed| {
            listed.retain(|token| token.name != name);
            Ok(())
        })
        .await
    }

    async fn change_tokens(
        &self,
        comment: String,
        change: impl FnOnce(&mut Vec<AdminToken>) -> anyhow::Result<()> + Send + 'static,
    ) -> Result<bool, ChangeError> {
        let committed = self.amend(comment, move |live, next| {
            let group = live.group();
            let before = if next.tokens.group == group {
                next.tokens.listed.clone()
            } else {
                Vec::new()
            };
            let mut listed = before.clone();
            change(&mut listed)?;
            if listed != before {
                next.tokens = Tokens { group, listed };
            }
            Ok(())
        });
        Ok(committed.await?.is_new)
    }

    fn group(&self) -> Option<String> {
        self.node().status().group_id.map(|group| group.to_string())
    }
}
