//! Adds and removes bots, and sends their messages. All of it works only on the leader.
//!
//! Each call confirms the leadership first. A follower's copy of the directory may lack the bot, and the caller must be
//! sent to the leader instead of being refused.

use std::time::Duration;

use adc_core::session::bot::is_builtin;
use adc_core::state::{BotMessage, BotProfile, Order, OrderError};

use super::{HubAdmin, HubAdminError};

/// Maximum number of messages that wait for their users.
const WAITING_MAX: usize = 1024;
/// How often such a message looks for its user.
const RETURN_CHECK_EVERY: Duration = Duration::from_millis(250);

impl HubAdmin {
    /// Adds a bot, or replaces its profile.
    ///
    /// # Errors
    /// When the profile is invalid or clashes with another bot, a user or a command of the hub;
    /// or when the outcome is unknown.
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

    /// Sends a message of the bot whose token has this name. Safe to retry if the message names an event. A message for
    /// a user whom a failover has disconnected waits for as long as the hub keeps the session.
    ///
    /// # Errors
    /// When no bot has this token, the recipient is not connected, or the outcome is unknown.
    pub async fn say_as_bot(&self, token: String, message: BotMessage) -> Result<String, HubAdminError> {
        self.confirm_leadership().await?;
        let (to, order) = (
            message.to.clone().unwrap_or_default(),
            Order::BotSays { token, message },
        );
        let (outcome, admin) = (self.order("", order.clone()).await, self.clone());
        let is_awaited = move |admin: &Self| admin.read(|state| state.is_awaited(&to, &admin.limits));
        if matches!(outcome, Err(HubAdminError::Refused(OrderError::NoSuchUser(_))))
            && is_awaited(self)
            && self.waiting.len() < WAITING_MAX
        {
            self.waiting.spawn(async move {
                while is_awaited(&admin) {
                    tokio::time::sleep(RETURN_CHECK_EVERY).await;
                }
                if let Err(error) = admin.order("", order).await {
                    tracing::info!(%error, "a bot's message has not reached its user");
                }
            });
            return Ok("it is sent when the user has reconnected".to_owned());
        }
        outcome
    }
}
