//! Adds and removes bots, and sends their messages. All of it works only on the leader.
//!
//! Each call confirms the leadership first. A follower's copy of the directory may lack the bot, and the caller must be
//! sent to the leader instead of being refused.

use super::{HubAdmin, HubAdminError};
use crate::session::bot::is_builtin;
use crate::state::{BotMessage, BotProfile, Order};

impl HubAdmin {
    /// Adds a bot, or replaces its profile.
    ///
    /// # Errors
    /// When the profile is invalid or clashes with another bot, a user or a command of the hub; when not all members are
    /// upgraded; or when the outcome is unknown.
    pub async fn put_bot(&self, by: &str, profile: BotProfile) -> Result<String, HubAdminError> {
        self.confirm_leadership().await?;
        if profile.commands.keys().any(|name| is_builtin(name)) {
            return Err(HubAdminError::Invalid("the hub itself has one of these commands"));
        }
        self.order(by, Order::PutBot(profile)).await
    }

    /// The name of the token of the bot with this nick.
    ///
    /// # Errors
    /// When this member does not lead.
    pub async fn token_of_bot(&self, nick: &str) -> Result<Option<String>, HubAdminError> {
        self.confirm_leadership().await?;
        Ok(self.read(|state| Some(state.bot(nick)?.profile.token.clone())))
    }

    /// Sends a message of the bot whose token has this name. Safe to retry if the message names an event.
    ///
    /// # Errors
    /// When no bot has this token, the recipient is not connected, or the outcome is unknown.
    pub async fn say_as_bot(&self, token: String, message: BotMessage) -> Result<String, HubAdminError> {
        self.confirm_leadership().await?;
        self.order("", Order::BotSays { token, message }).await
    }
}
