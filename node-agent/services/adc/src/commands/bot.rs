//! `quorate-agent adc bot`: manages a hub's bots, each with an admin token of its own.

use std::collections::BTreeMap;
use std::process::ExitCode;

use adc_core::message::fold_nick;
use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use cli::change::Changes;
use cli::{table, tokens};
use operator_api::admin::Difference;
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

/// Runs a command that changes a bot.
pub(super) async fn change(leader: &Leader, command: Command, changes: &Changes) -> anyhow::Result<ExitCode> {
    let done = match command {
        Command::Ls => None,
        Command::Add(profile) => return add(leader, profile, changes).await,
        Command::Set(profile) => {
            let known = find(leader, &profile.nick).await?;
            let known = known.with_context(|| format!("there is no bot {}", profile.nick))?;
            put(
                leader,
                Some(&known),
                &profile.with_token(known.token.clone()),
                changes,
            )
            .await?
        }
        Command::Rm { nick } => {
            let (exists, nick) = (find(leader, &nick).await?.is_some(), &nick);
            match changes.is_removal_due(&format!("bot {nick}"), exists)? {
                true => Some(
                    leader
                        .ask(|client, _| async move { client.remove_hub_bot(nick).await })
                        .await?,
                ),
                false => None,
            }
        }
    };
    done.map_or(Ok(()), |done| changes.say(base::printable(&done.done)))?;
    changes.finish()
}

/// Creates the token last, so that a failure leaves no valid one behind, and the command can be repeated.
async fn add(leader: &Leader, profile: Profile, changes: &Changes) -> anyhow::Result<ExitCode> {
    let known = find(leader, &profile.nick).await?;
    let name = known
        .as_ref()
        .map_or_else(|| token_name(&profile.nick), |bot| bot.token.clone());
    let token = tokens::find(leader, &name).await?;
    ensure!(
        token.is_none_or(|token| token.scope == TokenScope::Bot && known.is_some() && changes.are_wanted()),
        "the token {name} exists: change the bot with `adc bot set`, or run `tokens revoke {name}` first to get a new token"
    );
    if known.is_none() || !profile.commands.is_empty() || !profile.description.is_empty() {
        put(leader, known.as_ref(), &profile.with_token(name.clone()), changes).await?;
    }
    tokens::ensure(leader, &name, TokenScope::Bot, changes).await
}

/// Replaces the `known` bot, unless it is equal.
async fn put(
    leader: &Leader,
    known: Option<&HubBot>,
    bot: &HubBot,
    changes: &Changes,
) -> anyhow::Result<Option<HubDone>> {
    let fields = |bot: &HubBot| {
        let commands = bot
            .commands
            .iter()
            .map(|(name, help)| (format!("command {name}"), help.clone()));
        let own = [("nick", &bot.nick), ("description", &bot.description)];
        BTreeMap::from_iter(commands.chain(own.map(|(field, value)| (field.to_owned(), value.clone()))))
    };
    let (of, before) = (format!("bot {}", bot.nick), known.map(fields).unwrap_or_default());
    if !changes.are_due(Difference::between(&of, &before, &fields(bot))) {
        return Ok(None);
    }
    leader
        .ask(|client, _| async move { client.put_hub_bot(bot).await })
        .await
        .map(Some)
}

async fn find(leader: &Leader, nick: &str) -> anyhow::Result<Option<HubBot>> {
    let bots: Vec<HubBot> = leader
        .read(|client| async move { client.hub_bots().await })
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

pub(super) fn render(bots: &[HubBot]) -> String {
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
