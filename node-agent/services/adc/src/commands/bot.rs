//! `quorate-agent adc bot`: manages a hub's bots, each with an admin token of its own.

use std::collections::BTreeMap;

use adc_core::message::fold_nick;
use admin_client::AdminClient;
use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use cli::{table, tokens};
use operator_api::admin::hub::{HubBot, HubDone};
use operator_api::admin::tokens::TokenScope;
use sha2::{Digest as _, Sha256};

/// Maximum characters of a nick in a token's name, which may have 63.
const NAME_PART_CHARS_MAX: usize = 40;

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Command {
    /// List the bots.
    Ls,
    /// Add a bot, and print its token. The token cannot be shown again.
    ///
    /// If the token of an existing bot was revoked, this prints a new one. Without options, the bot keeps its commands.
    Add(Profile),
    /// Replace a bot's description and commands. Its token stays.
    Set(Profile),
    /// Remove a bot, and revoke its token.
    Rm {
        /// The bot's nick.
        nick: String,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Profile {
    /// The bot's nick.
    nick: String,
    /// A command of the bot, such as `weather` or `weather=the forecast`. `+help` shows the text. May be repeated.
    #[arg(long = "command", value_name = "NAME[=HELP]")]
    commands: Vec<String>,
    /// The description in the user list.
    #[arg(long, default_value = "")]
    description: String,
}

impl Profile {
    fn with_token(self, token: String) -> HubBot {
        let mut bot = HubBot::new(self.nick, token);
        let commands = self.commands.iter().map(|command| {
            let (name, help) = command.split_once('=').unwrap_or((command, ""));
            (
                name.trim_start_matches(['!', '+']).to_lowercase(),
                help.to_owned(),
            )
        });
        (bot.description, bot.commands) = (self.description, BTreeMap::from_iter(commands));
        bot
    }
}

/// Runs the command, and returns its output.
pub(super) async fn run(leader: &Leader, command: Command, json: bool) -> anyhow::Result<String> {
    let printed = |done: HubDone| format!("{}\n", base::printable(&done.done));
    match command {
        Command::Ls => super::list(leader, AdminClient::hub_bots, json, render).await,
        Command::Add(profile) => add(leader, profile).await,
        Command::Set(profile) => set(leader, profile).await.map(printed),
        Command::Rm { nick } => {
            let nick = &nick;
            leader
                .ask(|client, _| async move { client.remove_hub_bot(nick).await })
                .await
                .map(printed)
        }
    }
}

/// Creates the token last, so that a failure leaves no valid one behind, and the command can be repeated.
async fn add(leader: &Leader, profile: Profile) -> anyhow::Result<String> {
    let known = find(leader, &profile.nick).await?;
    let name = known
        .as_ref()
        .map_or_else(|| token_name(&profile.nick), |bot| bot.token.clone());
    let listed = leader
        .ask(|client, _| async move { client.tokens().await })
        .await?;
    ensure!(
        listed.iter().all(|token| token.name != name),
        "the token {name} exists: change the bot with `adc bot set`, or run `tokens revoke {name}` first to get a new token"
    );
    if known.is_none() || !profile.commands.is_empty() || !profile.description.is_empty() {
        put(leader, &profile.with_token(name.clone())).await?;
    }
    Ok(format!(
        "{}\n",
        tokens::create(leader, name, TokenScope::Bot).await?
    ))
}

async fn set(leader: &Leader, profile: Profile) -> anyhow::Result<HubDone> {
    let known = find(leader, &profile.nick).await?;
    let known = known.with_context(|| format!("there is no bot {}", profile.nick))?;
    put(leader, &profile.with_token(known.token)).await
}

async fn put(leader: &Leader, bot: &HubBot) -> anyhow::Result<HubDone> {
    leader
        .ask(|client, _| async move { client.put_hub_bot(bot).await })
        .await
}

async fn find(leader: &Leader, nick: &str) -> anyhow::Result<Option<HubBot>> {
    let bots: Vec<HubBot> = leader
        .ask(|client, _| async move { client.hub_bots().await })
        .await?;
    let mut bots = bots.into_iter();
    Ok(bots.find(|bot| fold_nick(&bot.nick, false) == fold_nick(nick, false)))
}

/// The name for a new bot's token. A digest tells nicks apart whose other characters a name cannot have.
fn token_name(nick: &str) -> String {
    let nick = fold_nick(nick, false);
    let part: String = nick
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(NAME_PART_CHARS_MAX)
        .collect();
    if part == nick {
        return format!("bot-{part}");
    }
    format!("bot-{part}-{}", hex::encode(&Sha256::digest(nick)[..4]))
}

fn render(bots: &[HubBot]) -> String {
    let row = |bot: &HubBot| {
        let commands = Vec::from_iter(bot.commands.keys().map(|name| format!("!{name}")));
        [
            bot.nick.clone(),
            bot.token.clone(),
            commands.join(","),
            bot.description.clone(),
        ]
    };
    table::render(
        ["NICK", "TOKEN", "COMMANDS", "DESCRIPTION"],
        &Vec::from_iter(bots.iter().map(row)),
    )
}
