//! `quorate-agent adc`: lists a hub's users and moderates it. The hub records every change in its audit log.

mod bot;
mod import;

use std::io::{BufRead as _, Write as _};
use std::process::ExitCode;

use adc_core::date::utc;
use adc_core::message::fold_nick;
use adc_core::session::bot::parse_duration;
use admin_client::leader::Leader;
use admin_client::{AdminClient, ClientError};
use anyhow::{Context, anyhow};
use cli::change::Changes;
use cli::target::Target;
use cli::{listing, output, table};
use member::service::{Invocation, Job};
use operator_api::admin::Difference;
use operator_api::admin::hub::{
    HubAccount, HubAudit, HubBan, HubLogin, HubMute, HubOrder, HubRename, HubUser,
};
use operator_api::config::ServiceKind;
use serde::Serialize;

/// The service's commands of `quorate-agent`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum TopCommand {
    /// List a chat hub's users and bans, and moderate it.
    Adc(Args),
}

impl Invocation for TopCommand {
    fn job(self: Box<Self>) -> Job {
        let Self::Adc(args) = *self;
        Job::with_code(run(args))
    }
}

/// The arguments of `quorate-agent adc`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Print a listing as JSON, or `changed` and `changes`.
    #[arg(long, global = true)]
    json: bool,
    /// Print what would change, and change nothing. Exit status: 0 if nothing, and otherwise 3.
    #[arg(long, global = true)]
    check: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Command {
    /// List the users.
    Users,
    /// List the bans.
    Bans,
    /// List the mutes.
    Mutes,
    /// List the users who have left, with their CIDs and addresses.
    Logins,
    /// Send all users a message from the hub.
    Announce {
        /// The message.
        text: String,
    },
    /// Send one user a message from the hub.
    Tell {
        /// The user's nick.
        nick: String,
        /// The message.
        text: String,
    },
    /// Delete the chat history.
    ClearHistory,
    /// Add the users and bans of uhub or Luadch. Existing accounts stay as they are, and conflicts are listed.
    Import(import::Args),
    /// Print the audit log of moderation actions.
    Audit,
    /// Disconnect a user, who may reconnect.
    Kick {
        /// The user's nick.
        nick: String,
        /// The reason, which the user sees.
        #[arg(default_value = "no reason was given")]
        reason: String,
    },
    /// Ban a nick, a client, an address or a network.
    Ban {
        /// A nick, `cid:CID`, an address, a network such as 10.0.0.0/8, or a range such as 10.0.0.7-10.0.0.9. Banning a
        /// nick also bans the client that used it last.
        target: String,
        /// The reason, which banned users see.
        #[arg(default_value = "no reason was given")]
        reason: String,
        /// How long the ban lasts: 90s, 30m, 2h, 7d, 1w. By default it lasts until it is lifted.
        #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
        seconds: Option<u64>,
    },
    /// Lift a ban, and all other bans of the same nick.
    Unban {
        /// The ID of the ban, as `adc bans` lists it.
        id: u64,
    },
    /// Mute a nick in the main chat.
    Mute {
        /// The nick.
        nick: String,
        /// How long the mute lasts: 90s, 30m, 2h, 7d, 1w. By default it lasts until it is lifted.
        #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
        seconds: Option<u64>,
    },
    /// Lift the mute of a nick.
    Unmute {
        /// The nick.
        nick: String,
    },
    /// Send a user to another hub.
    Redirect {
        /// The user's nick.
        nick: String,
        /// The address of the other hub, such as `adc://host:port`. With several, separated by commas, the user
        /// chooses.
        address: String,
        /// The reason, which the user sees.
        #[arg(default_value = "you are expected elsewhere")]
        reason: String,
        /// Mark the redirect as permanent, so that the user's client may forget this hub's address.
        #[arg(long)]
        permanent: bool,
    },
    /// Set the topic, or clear it.
    Topic {
        /// The new topic; without it the topic is cleared.
        topic: Option<String>,
    },
    /// List, register, rename and remove registered users.
    Account {
        #[command(subcommand)]
        command: Account,
    },
    /// List, add, change and remove bots.
    Bot {
        #[command(subcommand)]
        command: bot::Command,
    },
}

#[derive(Debug, Clone, clap::Subcommand)]
enum Account {
    /// List the registered users.
    Ls,
    /// Register a nick, or change its class and password.
    ///
    /// The password is read from standard input, so that it does not appear in the process list.
    Put {
        /// The nick.
        nick: String,
        /// The user's class, which determines their rights.
        #[arg(value_parser = ["registered", "operator", "owner"])]
        class: String,
    },
    /// Give an account another nick. It keeps its class and password.
    Rename {
        /// The account's nick.
        nick: String,
        /// Its new nick.
        new_nick: String,
    },
    /// Remove a registered user.
    Rm {
        /// The user's nick.
        nick: String,
    },
}

fn seconds(text: &str) -> Result<u64, String> {
    let ms = parse_duration(text).ok_or("expected a number with the unit s, m, h, d or w, such as 30m")?;
    Ok(ms / 1000)
}

/// Runs the command against the leader.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (leader, changes) = (
        args.target.leader(ServiceKind::Adc)?,
        Changes::new(args.check, args.json),
    );
    let text = match args.command {
        Command::Users => list(&leader, AdminClient::hub_users, args.json, render_users).await?,
        Command::Bans => list(&leader, AdminClient::hub_bans, args.json, render_bans).await?,
        Command::Mutes => list(&leader, AdminClient::hub_mutes, args.json, render_mutes).await?,
        Command::Logins => list(&leader, AdminClient::hub_logins, args.json, render_logins).await?,
        Command::Import(import) => return import::run(&leader, &import, &changes).await,
        Command::Bot {
            command: bot::Command::Ls,
        } => list(&leader, AdminClient::hub_bots, args.json, bot::render).await?,
        Command::Bot { command } => return bot::change(&leader, command, &changes).await,
        Command::Account {
            command: Account::Rename { nick, new_nick },
        } => return rename(&leader, &HubRename::new(nick, new_nick), &changes).await,
        Command::Audit => list(&leader, AdminClient::hub_audit, args.json, render_audit).await?,
        Command::Account { command: Account::Ls } => {
            list(&leader, AdminClient::hub_accounts, args.json, render_accounts).await?
        }
        command => return give(&leader, &order(command)?, &changes).await,
    };
    output::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Gives an order, unless it would change nothing.
async fn give(leader: &Leader, order: &HubOrder, changes: &Changes) -> anyhow::Result<ExitCode> {
    let is_due = match leader
        .ask(|client, _| async move { client.check_hub_order(order).await })
        .await
    {
        Ok(differences) => changes.are_due(differences),
        // The order reports the error itself, unless the leader only runs the previous release.
        Err(error)
            if !changes.are_wanted() && matches!(error.downcast_ref(), Some(ClientError::Refused { .. })) =>
        {
            true
        }
        Err(error) => return Err(error),
    };
    let done = match is_due {
        true => {
            leader
                .ask(|client, _| async move { client.hub_order(order).await })
                .await?
                .done
        }
        false => "the hub is like that already, so nothing has changed".to_owned(),
    };
    changes.say(base::printable(&done))?;
    changes.finish()
}

async fn rename(leader: &Leader, rename: &HubRename, changes: &Changes) -> anyhow::Result<ExitCode> {
    let accounts = leader
        .read(|client| async move { client.hub_accounts().await })
        .await?;
    let find = |nick: &str| {
        accounts
            .iter()
            .find(|account| fold_nick(&account.nick, false) == fold_nick(nick, false))
    };
    let is_new = |account: &HubAccount| account.nick == rename.new_nick;
    let is_done = accounts.iter().any(is_new)
        && !accounts
            .iter()
            .any(|account| account.nick == rename.nick && !is_new(account))
        && find(&rename.nick).is_none_or(is_new);
    let (from, to) = (Some(rename.nick.clone()), Some(rename.new_nick.clone()));
    let done = match changes.are_due((!is_done).then(|| Difference::new("account", "nick", from, to))) {
        true => {
            leader
                .ask(|client, _| async move { client.rename_hub_account(rename).await })
                .await?
                .done
        }
        false => format!("the account is named {} already", rename.new_nick),
    };
    changes.say(base::printable(&done))?;
    changes.finish()
}

async fn list<T: Serialize>(
    leader: &Leader,
    request: impl AsyncFn(&AdminClient) -> Result<Vec<T>, ClientError>,
    json: bool,
    render: fn(&[T]) -> String,
) -> anyhow::Result<String> {
    let source = listing::source(leader, ServiceKind::Adc).await?;
    let request = &request;
    let rows = source
        .ask(|client, _| async move { request(&client).await })
        .await?;
    Ok(if json {
        listing::json(&rows, source.is_stale())?
    } else {
        render(&rows)
    })
}

fn order(command: Command) -> anyhow::Result<HubOrder> {
    Ok(match command {
        Command::Kick { nick, reason } => HubOrder::Kick { nick, reason },
        Command::Ban {
            target,
            reason,
            seconds,
        } => HubOrder::Ban {
            target,
            seconds,
            reason,
        },
        Command::Unban { id } => HubOrder::Unban { id },
        Command::Mute { nick, seconds } => HubOrder::Mute { nick, seconds },
        Command::Unmute { nick } => HubOrder::Unmute { nick },
        Command::Redirect {
            nick,
            address,
            reason,
            permanent,
        } => HubOrder::Redirect {
            nick,
            address,
            reason,
            permanent,
        },
        Command::Topic { topic } => HubOrder::Topic { topic },
        Command::Announce { text } => HubOrder::Announce { text },
        Command::Tell { nick, text } => HubOrder::Tell { nick, text },
        Command::ClearHistory => HubOrder::ClearHistory,
        Command::Account {
            command: Account::Put { nick, class },
        } => HubOrder::PutAccount {
            nick,
            class,
            password: read_password()?,
        },
        Command::Account {
            command: Account::Rm { nick },
        } => HubOrder::RemoveAccount { nick },
        Command::Users
        | Command::Bans
        | Command::Mutes
        | Command::Logins
        | Command::Import(_)
        | Command::Bot { .. }
        | Command::Audit
        | Command::Account { .. } => {
            return Err(anyhow!("internal error: this command is not a moderation order"));
        }
    })
}

fn read_password() -> anyhow::Result<String> {
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut line)
        .context("reading the password from standard input")?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn render_users(users: &[HubUser]) -> String {
    let rows: Vec<_> = users
        .iter()
        .map(|user| {
            let member = user.member.map_or("away".to_owned(), |member| member.to_string());
            let addresses = [Some(user.address.as_str()), user.second_address.as_deref()];
            [
                user.sid.clone(),
                user.nick.clone(),
                user.class.clone(),
                addresses.into_iter().flatten().collect::<Vec<_>>().join(","),
                member,
                user.cid.clone(),
            ]
        })
        .collect();
    table::render(["SID", "NICK", "CLASS", "ADDRESS", "MEMBER", "CID"], &rows)
}

fn render_bans(bans: &[HubBan]) -> String {
    let rows: Vec<_> = bans
        .iter()
        .map(|ban| {
            let until = ban.until_unix_seconds;
            [
                ban.id.to_string(),
                ban.target.clone(),
                until.map_or("for ever".to_owned(), utc),
                ban.by.clone(),
                ban.reason.clone(),
            ]
        })
        .collect();
    table::render(["ID", "TARGET", "UNTIL", "BY", "REASON"], &rows)
}

fn render_mutes(mutes: &[HubMute]) -> String {
    let row = |mute: &HubMute| {
        let until = mute.until_unix_seconds.map_or("for ever".to_owned(), utc);
        [mute.nick.clone(), until, mute.by.clone()]
    };
    table::render(["NICK", "UNTIL", "BY"], &Vec::from_iter(mutes.iter().map(row)))
}

fn render_logins(logins: &[HubLogin]) -> String {
    let row = |login: &HubLogin| {
        [
            utc(login.since_unix_seconds),
            utc(login.until_unix_seconds),
            login.nick.clone(),
            login.address.clone(),
            login.cid.clone(),
            login.ending.clone(),
        ]
    };
    let header = ["FROM", "TO", "NICK", "ADDRESS", "CID", "ENDING"];
    table::render(header, &Vec::from_iter(logins.iter().map(row)))
}

fn render_accounts(accounts: &[HubAccount]) -> String {
    let rows: Vec<_> = accounts
        .iter()
        .map(|account| [account.nick.clone(), account.class.clone()])
        .collect();
    table::render(["NICK", "CLASS"], &rows)
}

fn render_audit(audit: &[HubAudit]) -> String {
    let rows: Vec<_> = audit
        .iter()
        .map(|entry| [utc(entry.unix_seconds), entry.by.clone(), entry.what.clone()])
        .collect();
    table::render(["TIME", "BY", "WHAT"], &rows)
}
