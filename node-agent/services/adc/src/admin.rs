//! Connects the hub to the admin API (`/v1/adc`), and synchronizes its accounts with the users file.

use std::collections::BTreeMap;
use std::time::Duration;

use adc_core::message::fold_nick;
use adc_core::session::bot::read_ban_target;
use adc_core::state::{BotMessage, BotProfile, Class, Order};
use admin_client::endpoints::{self, EventsQuery};
use anyhow::{Context as _, anyhow};
use base::TextInput;
use member::admin::{Call, ErrorResponse, Handlers, Outcome, StatusCode, out_of_scope, wrong_token};
use operator_api::admin::Difference;
use operator_api::admin::hub::{
    HubAccount, HubAudit, HubBan, HubBot, HubBotMessage, HubDone, HubEvent, HubEvents, HubImport,
    HubImportReport, HubImported, HubLogin, HubMute, HubOrder, HubRename, HubUser,
};
use operator_api::admin::tokens::TokenScope;
use serde::Deserialize;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::server::{HubAdmin, HubAdminError, Registration};

/// How often the leader re-reads the users file, so that it notices updates of a mounted Secret.
const USERS_FILE_EVERY: Duration = Duration::from_secs(5);
/// Size limit of the users file: enough for the greatest `accountsMax`.
const USERS_FILE_BYTES_MAX: u64 = 1 << 30;
/// How often a member checks whether it leads, because only the leader reads the file.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The key under which problems with the users file are reported in the member's health.
const USERS_FILE: &str = "users file";
/// Example shown in the error about a malformed users file.
const EXAMPLE: &str = r#"[{"nick": "ada", "password": "...", "class": "operator"}]"#;
/// The error about an unknown class.
const CLASSES: &str = "a user's class must be `registered`, `operator` or `owner`";
/// The author that the hub's audit log records for account changes that come from the users file.
const BY_FILE: &str = "the file of registered users";
/// The author that the hub's audit log records for moderation commands from the admin API.
const BY_ADMIN: &str = "the admin port";
/// The default and the longest wait for an event, in seconds.
const WAIT_SECONDS_MAX: u64 = 20;

/// Exposes the hub to the admin API.
#[derive(Clone)]
pub(crate) struct Adapter(pub(crate) watch::Receiver<HubAdmin>);

impl Adapter {
    pub(crate) fn handlers(&self) -> Handlers {
        let mut handlers = Handlers::default();
        handlers.add_method(endpoints::HUB_USERS, self, Self::users);
        handlers.add_method(endpoints::HUB_BANS, self, Self::bans);
        handlers.add_method(endpoints::HUB_MUTES, self, Self::mutes);
        handlers.add_method(endpoints::HUB_LOGINS, self, Self::logins);
        handlers.add_method(endpoints::HUB_ACCOUNTS, self, Self::accounts);
        handlers.add_method(endpoints::HUB_AUDIT, self, Self::audit);
        handlers.add_method(endpoints::HUB_BOTS, self, Self::bots);
        handlers.add_method(endpoints::HUB_EVENTS, self, Self::events);
        handlers.add_method(endpoints::HUB_ORDER, self, Self::order);
        handlers.add_method(endpoints::CHECK_HUB_ORDER, self, Self::check_order);
        handlers.add_method(endpoints::HUB_SAY, self, Self::say);
        handlers.add_method(endpoints::HUB_IMPORT, self, Self::import);
        handlers.add_method(endpoints::RENAME_HUB_ACCOUNT, self, Self::rename);
        handlers.add_method(endpoints::PUT_HUB_BOT, self, Self::put_bot);
        handlers.add_method(endpoints::REMOVE_HUB_BOT, self, Self::remove_bot);
        handlers
    }

    async fn users(self, _: Call, (): ()) -> Outcome<Vec<HubUser>> {
        Ok(self.hub().read(|state| {
            let users = state.users().map(|user| HubUser {
                sid: user.sid.to_string(),
                nick: user.nick.to_string(),
                class: user.class.name().to_owned(),
                address: user.address.to_string(),
                second_address: user.second_address().map(|second| second.to_string()),
                cid: user.cid.to_string(),
                member: user.home.front(),
                since_unix_seconds: state.wall_ms(user.since_unix_ms) / 1000,
            });
            users.collect()
        }))
    }

    async fn bans(self, _: Call, (): ()) -> Outcome<Vec<HubBan>> {
        Ok(self.hub().read(|state| {
            let bans = state.bans().map(|(id, ban)| HubBan {
                id,
                target: ban.target.to_string(),
                until_unix_seconds: ban.until_unix_ms.map(|until| state.wall_ms(until) / 1000),
                by: ban.by.clone(),
                reason: ban.reason.clone(),
            });
            bans.collect()
        }))
    }

    async fn mutes(self, _: Call, (): ()) -> Outcome<Vec<HubMute>> {
        Ok(self.hub().read(|state| {
            let mutes = state.mutes().map(|(nick, mute)| HubMute {
                nick: nick.to_owned(),
                until_unix_seconds: mute.until_unix_ms.map(|until| state.wall_ms(until) / 1000),
                by: mute.by.clone(),
            });
            mutes.collect()
        }))
    }

    async fn logins(self, _: Call, (): ()) -> Outcome<Vec<HubLogin>> {
        // Format the entries after the directory is unlocked.
        let visits: Vec<_> = self.hub().read(|state| {
            let dated = state.visits().map(|visit| {
                let times = [visit.since_unix_ms, visit.until_unix_ms];
                (visit.clone(), times.map(|ms| state.wall_ms(ms) / 1000))
            });
            dated.collect()
        });
        let logins = visits.into_iter().map(|(visit, [since, until])| HubLogin {
            nick: visit.nick.to_string(),
            cid: visit.cid.to_string(),
            address: visit.address.to_string(),
            class: visit.class.name().to_owned(),
            since_unix_seconds: since,
            until_unix_seconds: until,
            ending: visit.ending.to_string(),
        });
        Ok(logins.collect())
    }

    async fn events(self, call: Call, query: EventsQuery) -> Outcome<HubEvents> {
        let seconds = query
            .wait_seconds
            .unwrap_or(WAIT_SECONDS_MAX)
            .min(WAIT_SECONDS_MAX);
        let read = self
            .hub()
            .activities(query.from, Duration::from_secs(seconds))
            .await;
        // The token may have been revoked during the wait.
        if let Some(token) = &call.token
            && !call.admin.live()?.tokens().contains(token)
        {
            return Err(wrong_token());
        }
        let read = read.map_err(failed)?;
        // A token of another scope may have taken the name of a bot's revoked one.
        let of_bot = call.token.filter(|token| token.scope == TokenScope::Bot);
        let token = of_bot.map(|token| token.name);
        let visible = read
            .activities
            .iter()
            .filter(|activity| activity.is_for(token.as_deref()));
        let events = visible.map(|activity| HubEvent {
            number: activity.number,
            unix_seconds: activity.unix_ms / 1000,
            kind: activity.kind.name().to_owned(),
            nick: activity.nick.to_string(),
            cid: activity.client.map(|(cid, ..)| cid.to_string()),
            address: activity.client.map(|(_, address, _)| address.to_string()),
            class: activity.client.map(|(.., class)| class.name().to_owned()),
            text: activity.text(),
        });
        Ok(HubEvents {
            events: events.collect(),
            next: read.next,
            missed: read.missed,
        })
    }

    async fn import(self, _: Call, import: HubImport) -> Outcome<HubImportReport> {
        let users = import.accounts.into_iter().map(|account| {
            let class = class_of(&account.class);
            Ok(Registration {
                class: class.ok_or_else(|| refused(format!("{}: {CLASSES}", account.nick)))?,
                nick: account.nick,
                password: account.password,
            })
        });
        let (users, hub) = (users.collect::<Outcome<Vec<_>>>()?, self.hub());
        let imported = hub.import(BY_ADMIN, (&users, &import.bans), import.dry_run).await;
        let imported = imported.map_err(failed)?;
        let privileged = imported.privileged.into_iter().map(|(nick, class)| HubAccount {
            nick,
            class: class.name().to_owned(),
        });
        let mut report = HubImportReport::default();
        report.privileged = privileged.collect();
        report.imported = HubImported {
            accounts: imported.accounts,
            bans: imported.bans,
            unchanged: imported.unchanged,
            conflicts: imported.conflicts,
        };
        Ok(report)
    }

    async fn accounts(self, _: Call, (): ()) -> Outcome<Vec<HubAccount>> {
        Ok(self.hub().read(|state| {
            let accounts = state.accounts().map(|account| HubAccount {
                nick: account.nick.clone(),
                class: account.class.name().to_owned(),
            });
            accounts.collect()
        }))
    }

    async fn audit(self, _: Call, (): ()) -> Outcome<Vec<HubAudit>> {
        Ok(self.hub().read(|state| {
            let entries = state.audit().map(|entry| HubAudit {
                unix_seconds: entry.unix_ms / 1000,
                by: entry.by.clone(),
                what: entry.what.clone(),
            });
            entries.collect()
        }))
    }

    async fn check_order(self, call: Call, order: HubOrder) -> Outcome<Vec<Difference>> {
        self.hub()
            .differences(self.order_of(&call, order)?)
            .await
            .map_err(failed)
    }

    async fn order(self, call: Call, order: HubOrder) -> Outcome<HubDone> {
        let (order, hub, token) = (self.order_of(&call, order)?, self.hub(), call.token);
        let bot = hub.read(|state| {
            Some(format!(
                "the bot {}",
                state.bot_by_token(&token?.name)?.profile.nick
            ))
        });
        done(hub.order(bot.as_deref().unwrap_or(BY_ADMIN), order).await)
    }

    async fn rename(self, _: Call, rename: HubRename) -> Outcome<HubDone> {
        done(self.hub().rename(BY_ADMIN, rename.nick, rename.new_nick).await)
    }

    async fn bots(self, _: Call, (): ()) -> Outcome<Vec<HubBot>> {
        Ok(self.hub().read(|state| {
            let bots = state.bots().map(|bot| {
                let profile = bot.profile.clone();
                let mut bot = HubBot::new(profile.nick, profile.token);
                (bot.description, bot.commands) = (profile.description, profile.commands);
                bot
            });
            bots.collect()
        }))
    }

    async fn put_bot(self, _: Call, bot: HubBot) -> Outcome<HubDone> {
        let profile = BotProfile {
            nick: bot.nick,
            token: bot.token,
            description: bot.description,
            commands: bot.commands,
        };
        done(self.hub().put_bot(BY_ADMIN, profile).await)
    }

    /// Revokes the token first. If the request ends halfway, the bot is still listed, so a retry finds it.
    async fn remove_bot(self, Call { admin, .. }: Call, nick: String) -> Outcome<HubDone> {
        let name = self.hub().token_of_bot(&nick).await.map_err(failed)?;
        let live = admin.live()?;
        let is_of_bot = |name: &String| {
            live.tokens()
                .iter()
                .any(|token| token.name == *name && token.scope == TokenScope::Bot)
        };
        if let Some(name) = name.filter(is_of_bot) {
            admin.changed(live.revoke_token(name).await)?;
        }
        done(self.hub().order(BY_ADMIN, Order::RemoveBot { nick }).await)
    }

    async fn say(self, call: Call, message: HubBotMessage) -> Outcome<HubDone> {
        // No bot has a token without a name, so the hub refuses the group's token.
        let token = call.token.map(|token| token.name).unwrap_or_default();
        let message = BotMessage {
            text: message.text,
            to: message.to,
            is_private: message.private,
            event: message.event,
        };
        done(self.hub().say_as_bot(token, message).await)
    }

    fn hub(&self) -> HubAdmin {
        self.0.borrow().clone()
    }

    fn order_of(&self, call: &Call, order: HubOrder) -> Outcome<Order> {
        // A bot could otherwise make itself an owner, or try passwords.
        if let (Some(token), HubOrder::PutAccount { .. } | HubOrder::RemoveAccount { .. }) =
            (&call.token, &order)
        {
            return Err(out_of_scope(token));
        }
        let ms = |seconds: Option<u64>| seconds.map(|seconds| seconds.saturating_mul(1000));
        Ok(match order {
            HubOrder::Kick { nick, reason } => Order::Kick { nick, reason },
            HubOrder::Ban {
                target,
                seconds,
                reason,
            } => Order::Ban {
                target: read_ban_target(&target).map_err(refused)?,
                for_ms: ms(seconds),
                reason,
            },
            HubOrder::Unban { id } => Order::Unban { id },
            HubOrder::Mute { nick, seconds } => Order::Mute {
                nick,
                for_ms: ms(seconds),
            },
            HubOrder::Unmute { nick } => Order::Unmute { nick },
            HubOrder::Redirect {
                nick,
                address,
                reason,
                permanent: false,
            } => Order::Redirect {
                nick,
                address,
                reason,
            },
            HubOrder::Redirect {
                nick,
                address,
                reason,
                permanent: true,
            } => Order::RedirectForGood {
                nick,
                address,
                reason,
            },
            HubOrder::Topic { topic } => Order::Topic { topic },
            HubOrder::PutAccount {
                nick,
                class,
                password,
            } => {
                let class = class_of(&class).ok_or_else(|| refused(CLASSES.to_owned()))?;
                let registration = Registration {
                    nick,
                    class,
                    password,
                };
                self.hub().registration(&registration).map_err(failed)?
            }
            HubOrder::RemoveAccount { nick } => Order::RemoveAccount { nick },
            HubOrder::Announce { text } => Order::Announce { text },
            HubOrder::Tell { nick, text } => Order::Tell { nick, text },
            HubOrder::TellOperators { text } => Order::TellOperators { text },
            HubOrder::ClearHistory => Order::ClearHistory,
        })
    }
}

fn class_of(name: &str) -> Option<Class> {
    let class = Class::ALL.into_iter().find(|class| class.name() == name);
    class.filter(|class| *class > Class::Guest)
}

fn done(result: Result<String, HubAdminError>) -> Outcome<HubDone> {
    result.map(|done| HubDone { done }).map_err(failed)
}

fn failed(error: HubAdminError) -> ErrorResponse {
    match error {
        HubAdminError::NotLeader { leader } => ErrorResponse::NotLeader(leader),
        HubAdminError::Refused(_) | HubAdminError::Invalid(_) => refused(error.to_string()),
        HubAdminError::Unavailable(_) => {
            ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
    }
}

/// The command is invalid, or its target does not exist.
fn refused(why: String) -> ErrorResponse {
    ErrorResponse::new(StatusCode::CONFLICT, why)
}

/// One entry of the file of registered users.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Listed {
    nick: String,
    password: String,
    class: String,
}

/// The content of the file of registered users.
pub(crate) struct UsersFile {
    users: Vec<Registration>,
    /// Describes the first nick that has several entries.
    pub(crate) flaw: Option<String>,
}

/// Synchronizes the hub's accounts with `file` while this member leads. Never returns. Signals `may_open` once the
/// accounts exist, because a hub that opened earlier could give an owner's nick to a guest.
pub(crate) async fn follow_users_file(
    hub: watch::Receiver<HubAdmin>,
    config: member::config::LiveConfig,
    mut file: watch::Receiver<Option<TextInput>>,
    may_open: oneshot::Sender<()>,
) -> std::convert::Infallible {
    let (mut may_open, health) = (Some(may_open), config.node().health());
    let mut open = move || {
        // Fails when the service has ended.
        may_open.take().map(|may_open| may_open.send(()).ok());
    };
    let mut read_at = None;
    loop {
        if file.has_changed().unwrap_or(false) {
            read_at = None;
        }
        let hub = hub.borrow().clone();
        let current = file.borrow_and_update().clone();
        let Some(current) = current else {
            open();
            health.well(USERS_FILE);
            read_at = None;
            if file.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        if !hub.leads() {
            if hub.has_leader() {
                // Let a follower open at once. Only the leader must register the users first, and no member opens its
                // listener before the leader's service runs.
                open();
                // Only the leader reads the file, so a former leader would never see it corrected.
                health.well(USERS_FILE);
            }
            // A member that becomes leader reads the file at once.
            read_at = None;
        } else if read_at.is_none_or(|at: Instant| at.elapsed() >= USERS_FILE_EVERY) {
            match read_users(&current, hub.limits().exact_nicks) {
                Err(problem) => {
                    health.trouble(
                        USERS_FILE,
                        format!("{problem:#}; the previously registered users are kept"),
                    );
                    read_at = Some(Instant::now());
                }
                Ok(users) => {
                    if let Ok(alarm) = register(&hub, users, config.is_tried("service.usersFile")).await {
                        match alarm {
                            None => health.well(USERS_FILE),
                            Some(alarm) => health.trouble(USERS_FILE, alarm),
                        }
                        read_at = Some(Instant::now());
                        open();
                    }
                }
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Applies the file to the hub's accounts, and returns the alarm, if any.
async fn register(hub: &HubAdmin, file: UsersFile, is_tried: bool) -> Result<Option<String>, HubAdminError> {
    let refused = match is_tried {
        true => hub.try_file(BY_FILE, &file.users).await?,
        false => hub.follow_file(BY_FILE, &file.users).await?,
    };
    let mut problems = Vec::from_iter(file.flaw);
    if !refused.is_empty() {
        problems.push(format!("not registered: {}", refused.join("; ")));
    }
    Ok((!problems.is_empty()).then(|| problems.join("; ")))
}

/// Reads the file of registered users.
///
/// # Errors
/// When anything in the file is invalid. Users missing from it are removed, so a partial read would lose accounts.
pub(crate) fn read_users(file: &TextInput, exact_nicks: bool) -> anyhow::Result<UsersFile> {
    let bytes = file
        .read(USERS_FILE_BYTES_MAX)
        .with_context(|| format!("usersFile {file}: reading it"))?;
    // The error names a line, and never shows a password.
    let listed: Vec<Listed> = serde_json::from_slice(&bytes).map_err(|error| {
        let line = error.line();
        anyhow!("usersFile {file}, line {line}: the file must be a JSON list of users such as {EXAMPLE}")
    })?;
    let registration = |listed: Listed| {
        let wrong = |reason: String| anyhow!("usersFile {file}: {}: {reason}", listed.nick);
        let class = class_of(&listed.class).ok_or_else(|| wrong(CLASSES.to_owned()))?;
        let registration = Registration {
            nick: listed.nick.clone(),
            class,
            password: listed.password.clone(),
        };
        registration.check().map_err(|error| wrong(error.to_string()))?;
        anyhow::Ok(registration)
    };
    let users: Vec<_> = listed.into_iter().map(registration).collect::<Result<_, _>>()?;
    let mut seen = BTreeMap::new();
    let flaw = users.iter().find_map(|Registration { nick, .. }| {
        let first = seen.insert(fold_nick(nick, exact_nicks), nick)?;
        Some(format!(
            "usersFile: the hub takes {first} and {nick} for the same nick: remove one of them"
        ))
    });
    Ok(UsersFile { users, flaw })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_error_in_the_users_file_is_named_without_passwords() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("users.json");
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            let users = read_users(&file.as_path().into(), false).map(|file| file.users.len());
            users.map_err(|error| format!("{error:#}").replace(&file.display().to_string(), "FILE"))
        };
        let user = |nick: &str, class: &str| {
            format!(r#"{{"nick": "{nick}", "password": "secret", "class": "{class}"}}"#)
        };
        assert_eq!(read(&format!("[{}]", user("ada", "owner"))), Ok(1));
        let error = read(&format!("[{},]", user("ada", "owner"))).unwrap_err();
        assert!(
            error.starts_with("usersFile FILE, line 1: ") && !error.contains("secret"),
            "{error}"
        );
        let error = read(&format!("[{}]", user("ada", "king"))).unwrap_err();
        assert_eq!(error, format!("usersFile FILE: ada: {CLASSES}"));
        assert!(read(&format!("[{}]", user(" ada", "owner"))).is_err());
        read(&format!("[{},{}]", user("ann", "owner"), user("Ann", "owner"))).unwrap();
        let flaw = read_users(&file.as_path().into(), false).unwrap().flaw.unwrap();
        assert!(flaw.contains("ann and Ann"), "{flaw}");
    }
}
