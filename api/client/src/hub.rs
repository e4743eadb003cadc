//! Requests to a chat hub. All changes go to the leader.

use operator_api::admin::hub::{HubBot, HubDone, HubImport, HubImportReport, HubOrder, HubRename};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{AdminClient, ClientError, LIST_BYTES_MAX, MESSAGE_BYTES_MAX};

impl AdminClient {
    /// `GET /v1/adc/{what}`: users, bans, mutes, logins, accounts, bots or audit.
    pub async fn hub_list<T: DeserializeOwned>(&self, what: &str) -> Result<Vec<T>, ClientError> {
        self.get(&["v1", "adc", what], LIST_BYTES_MAX).await
    }

    /// `POST /v1/adc/orders`: runs a moderation command. Safe to retry: at worst the command has already taken effect.
    pub async fn hub_order(&self, order: &HubOrder) -> Result<HubDone, ClientError> {
        self.change_hub(&["v1", "adc", "orders"], order).await
    }

    /// `POST /v1/adc/import`: adds another hub's accounts and bans. Safe to retry.
    pub async fn hub_import(&self, import: &HubImport) -> Result<HubImportReport, ClientError> {
        self.json(self.post(&["v1", "adc", "import"], import).await?, LIST_BYTES_MAX)
            .await
    }

    /// `POST /v1/adc/accounts/rename`: gives an account another nick.
    pub async fn rename_hub_account(&self, rename: &HubRename) -> Result<HubDone, ClientError> {
        self.change_hub(&["v1", "adc", "accounts", "rename"], rename)
            .await
    }

    /// `POST /v1/adc/bots`: adds or replaces a bot. Safe to retry.
    pub async fn put_hub_bot(&self, bot: &HubBot) -> Result<HubDone, ClientError> {
        self.change_hub(&["v1", "adc", "bots"], bot).await
    }

    /// `POST /v1/adc/bots/remove`: revokes the token of the bot with this nick, and removes the bot.
    pub async fn remove_hub_bot(&self, nick: &str) -> Result<HubDone, ClientError> {
        self.change_hub(&["v1", "adc", "bots", "remove"], &nick).await
    }

    async fn change_hub(&self, path: &[&str], body: &impl Serialize) -> Result<HubDone, ClientError> {
        self.json(self.post(path, body).await?, MESSAGE_BYTES_MAX).await
    }
}
