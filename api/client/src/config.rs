//! Requests about the group's configuration, its keys and its backups' age.

use hyper::Method;
use operator_api::admin::RecordBackup;
use operator_api::admin::config::{
    ApplyConfig, ConfigApplied, ConfigEdited, ConfigRevision, ConfigShown, EditConfig, KeysStatus, Origins,
};
use operator_api::admin::tokens::AdminToken;
use operator_api::config::read_rules::ReadRules;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{AdminClient, Body, ClientError, MESSAGE_BYTES_MAX};

/// Size limit for a configuration in a response. The group stores at most 4 MiB, but a member's own files may have more.
const CONFIG_BYTES_MAX: usize = 64 << 20;

impl AdminClient {
    /// `GET /v1/config`, to any member: the configuration in force there, or an earlier `version`.
    pub async fn config(&self, version: Option<u64>) -> Result<ConfigShown, ClientError> {
        let query = version.map_or_else(String::new, |version| format!("?version={version}"));
        let request = self.request_with(Method::GET, &["v1", "config"], &query)?;
        self.json(self.send(request, Body::new("")).await?, CONFIG_BYTES_MAX)
            .await
    }

    /// `GET /v1/config/history`, to any member.
    pub async fn config_history(&self) -> Result<Vec<ConfigRevision>, ClientError> {
        self.get(&["v1", "config", "history"], MESSAGE_BYTES_MAX).await
    }

    /// `POST /v1/config`, to the leader. Repeating a request makes no further version.
    pub async fn apply_config(&self, body: &ApplyConfig) -> Result<ConfigApplied, ClientError> {
        self.change(&["v1", "config"], body).await
    }

    /// `POST /v1/config/edit`, to the leader. Members of commit 693aa96 respond with status 404.
    pub async fn edit_config(&self, body: &EditConfig) -> Result<ConfigEdited, ClientError> {
        self.change(&["v1", "config", "edit"], body).await
    }

    /// `POST /v1/config/confirm`, to the leader: keeps the change that is being tried. Returns the group's version.
    pub async fn confirm_config(&self) -> Result<u64, ClientError> {
        self.change(&["v1", "config", "confirm"], &()).await
    }

    /// `GET /v1/config/former-rules`, to any member: the rules that the group enforces besides its own.
    pub async fn former_rules(&self) -> Result<Vec<ReadRules>, ClientError> {
        self.get(&["v1", "config", "former-rules"], MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/config/former-rules`, to the leader: enforces these rules too. Returns the group's version.
    pub async fn add_former_rules(&self, sets: &[ReadRules]) -> Result<u64, ClientError> {
        self.change(&["v1", "config", "former-rules"], &sets).await
    }

    /// `POST /v1/config/former-rules/drop`, to the leader. Returns the group's version.
    pub async fn drop_former_rules(&self) -> Result<u64, ClientError> {
        self.change(&["v1", "config", "former-rules", "drop"], &()).await
    }

    /// `GET /v1/config/origins`, to any member.
    pub async fn config_origins(&self, version: u64) -> Result<Origins, ClientError> {
        let request = self.request_with(
            Method::GET,
            &["v1", "config", "origins"],
            &format!("?version={version}"),
        )?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `GET /v1/tokens`, to any member.
    pub async fn tokens(&self) -> Result<Vec<AdminToken>, ClientError> {
        self.get(&["v1", "tokens"], MESSAGE_BYTES_MAX).await
    }

    /// `POST /v1/tokens`, to the leader. Safe to retry.
    pub async fn create_token(&self, token: &AdminToken) -> Result<(), ClientError> {
        self.change(&["v1", "tokens"], token).await
    }

    /// `POST /v1/tokens/revoke`, to the leader. Returns whether a token had this name.
    pub async fn revoke_token(&self, name: &str) -> Result<bool, ClientError> {
        self.change(&["v1", "tokens", "revoke"], &name).await
    }

    /// `POST /v1/membership/forget-cache`, to every member. Returns whether this member knew the edge cache.
    pub async fn forget_cache(&self, name: &str) -> Result<bool, ClientError> {
        self.change(&["v1", "membership", "forget-cache"], &name).await
    }

    async fn change<T: DeserializeOwned>(
        &self,
        path: &[&str],
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let changed = async { self.json(self.post(path, body).await?, CONFIG_BYTES_MAX).await };
        self.within(self.timeouts.membership, changed).await
    }

    /// `GET /v1/keys`, to any member.
    pub async fn keys(&self) -> Result<KeysStatus, ClientError> {
        self.get(&["v1", "keys"], MESSAGE_BYTES_MAX).await
    }

    /// `POST /v1/keys/accept`, to the leader: puts the secret or admin token in the members' files into force.
    pub async fn accept_secret(&self) -> Result<(), ClientError> {
        self.within(
            self.timeouts.membership,
            self.post(&["v1", "keys", "accept"], &()),
        )
        .await
        .map(drop)
    }

    /// `POST /v1/backup/record`, to any member.
    pub async fn record_backup(&self, body: &RecordBackup) -> Result<(), ClientError> {
        let response = self.post(&["v1", "backup", "record"], body);
        self.within(self.timeouts.membership, response).await.map(drop)
    }
}
