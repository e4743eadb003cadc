//! Connects the hub to the admin API (`/v1/adc`), and synchronizes its accounts with the users file.

use std::collections::BTreeMap;
use std::time::Duration;

use adc::message::fold_nick;
use adc::server::{HubAdmin, HubAdminError, Registration};
use adc::session::bot::read_ban_target;
use adc::state::{BotMessage, BotProfile, Class, Order};
use admin_server::hub::{BY_ADMIN, HubControl, HubError};
use anyhow::{Context as _, anyhow};
use base::TextInput;
use futures::future::BoxFuture;
use operator_api::admin::hub::{
    HubAccount, HubAudit, HubBan, HubBot, HubBotMessage, HubEvent, HubEvents, HubImport, HubImportReport,
    HubImported, HubLogin, HubMute, HubOrder, HubRename, HubUser,
};
use replication::Health;
use serde::Deserialize;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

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

/// Exposes the hub to the admin API.
pub(super) struct Adapter(pub(super) watch::Receiver<HubAdmin>);

impl HubControl for Adapter {
    fn users(&self) -> Vec<HubUser> {
        self.hub().read(|state| {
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
        })
    }

    fn bans(&self) -> Vec<HubBan> {
        self.hub().read(|state| {
            let bans = state.bans().map(|(id, ban)| HubBan {
                id,
                target: ban.target.to_string(),
                until_unix_seconds: ban.until_unix_ms.map(|until| state.wall_ms(until) / 1000),
                by: ban.by.clone(),
                reason: ban.reason.clone(),
            });
            bans.collect()
        })
    }

    fn mutes(&self) -> Vec<HubMute> {
        self.hub().read(|state| {
            let mutes = state.mutes().map(|(nick, mute)| HubMute {
                nick: nick.to_owned(),
                until_unix_seconds: mute.until_unix_ms.map(|until| state.wall_ms(until) / 1000),
                by: mute.by.clone(),
            });
            mutes.collect()
        })
    }

    fn logins(&self) -> Vec<HubLogin> {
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
        logins.collect()
    }

    fn events(
        &self,
        token: Option<String>,
        from: Option<u64>,
        wait: Duration,
    ) -> BoxFuture<'_, Result<HubEvents, HubError>> {
        Box::pin(async move {
            let read = self.hub().activities(from, wait).await.map_err(failed)?;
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
        })
    }

    fn import(&self, import: HubImport) -> BoxFuture<'_, Result<HubImportReport, HubError>> {
        Box::pin(async move {
            let users = import.accounts.into_iter().map(|account| {
                let class = class_of(&account.class);
                Ok(Registration {
                    class: class.ok_or_else(|| HubError::Refused(format!("{}: {CLASSES}", account.nick)))?,
                    nick: account.nick,
                    password: account.password,
                })
            });
            let (users, hub) = (users.collect::<Result<Vec<_>, _>>()?, self.hub());
            let imported = hub.import(BY_ADMIN, (&users, &import.bans), import.dry_run).await;
            let imported = imported.map_err(failed)?;
            let privileged = imported.privileged.into_iter().map(|(nick, class)| HubAccount {
                nick,
                class: class.name().to_owned(),
            });
            let mut report = HubImportReport::default();
            report.privileged = Some(privileged.collect());
            report.imported = HubImported {
                accounts: imported.accounts,
                bans: imported.bans,
                unchanged: imported.unchanged,
                conflicts: imported.conflicts,
            };
            Ok(report)
        })
    }

    fn accounts(&self) -> Vec<HubAccount> {
        self.hub().read(|state| {
            let accounts = state.accounts().map(|account| HubAccount {
                nick: account.nick.clone(),
                class: account.class.name().to_owned(),
            });
            accounts.collect()
        })
    }

    fn audit(&self) -> Vec<HubAudit> {
        self.hub().read(|state| {
            let entries = state.audit().map(|entry| HubAudit {
                unix_seconds: entry.unix_ms / 1000,
                by: entry.by.clone(),
                what: entry.what.clone(),
            });
            entries.collect()
        })
    }

    fn order(&self, token: Option<String>, order: HubOrder) -> BoxFuture<'_, Result<String, HubError>> {
        Box::pin(async move {
            let (order, hub) = (self.order_of(order)?, self.hub());
            let bot =
                hub.read(|state| Some(format!("the bot {}", state.bot_by_token(&token?)?.profile.nick)));
            hub.order(bot.as_deref().unwrap_or(BY_ADMIN), order)
                .await
                .map_err(failed)
        })
    }

    fn rename(&self, rename: HubRename) -> BoxFuture<'_, Result<String, HubError>> {
        Box::pin(async move {
            self.hub()
                .rename(BY_ADMIN, rename.nick, rename.new_nick)
                .await
                .map_err(failed)
        })
    }

    fn bots(&self) -> Vec<HubBot> {
        self.hub().read(|state| {
            let bots = state.bots().map(|bot| {
                let profile = bot.profile.clone();
                let mut bot = HubBot::new(profile.nick, profile.token);
                (bot.description, bot.commands) = (profile.description, profile.commands);
                bot
            });
            bots.collect()
        })
    }

    fn put_bot(&self, bot: HubBot) -> BoxFuture<'_, Result<String, HubError>> {
        let profile = BotProfile {
            nick: bot.nick,
            token: bot.token,
            description: bot.description,
            commands: bot.commands,
        };
        Box::pin(async move { self.hub().put_bot(BY_ADMIN, profile).await.map_err(failed) })
    }

    fn token_of_bot(&self, nick: String) -> BoxFuture<'_, Result<Option<String>, HubError>> {
        Box::pin(async move { self.hub().token_of_bot(&nick).await.map_err(failed) })
    }

    fn remove_bot(&self, nick: String) -> BoxFuture<'_, Result<String, HubError>> {
        Box::pin(async move {
            self.hub()
                .order(BY_ADMIN, Order::RemoveBot { nick })
                .await
                .map_err(failed)
        })
    }

    fn say(&self, token: String, message: HubBotMessage) -> BoxFuture<'_, Result<String, HubError>> {
        let message = BotMessage {
            text: message.text,
            to: message.to,
            is_private: message.private,
            event: message.event,
        };
        Box::pin(async move { self.hub().say_as_bot(token, message).await.map_err(failed) })
    }
}

impl Adapter {
    fn hub(&self) -> HubAdmin {
        self.0.borrow().clone()
    }

    fn order_of(&self, order: HubOrder) -> Result<Order, HubError> {
        let ms = |seconds: Option<u64>| seconds.map(|seconds| seconds.saturating_mul(1000));
        Ok(match order {
            HubOrder::Kick { nick, reason } => Order::Kick { nick, reason },
            HubOrder::Ban {
                target,
                seconds,
                reason,
            } => Order::Ban {
                target: read_ban_target(&target).map_err(HubError::Refused)?,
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
                let class = class_of(&class).ok_or_else(|| HubError::Refused(CLASSES.to_owned()))?;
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

fn failed(error: HubAdminError) -> HubError {
    match error {
        HubAdminError::NotLeader { leader } => HubError::NotLeader { leader },
        HubAdminError::Refused(_) | HubAdminError::Invalid(_) => HubError::Refused(error.to_string()),
        HubAdminError::Unavailable(_) => HubError::Unavailable(error.to_string()),
    }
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
pub(super) struct UsersFile {
    /// The last entry of each nick.
    users: Vec<Registration>,
    /// Describes the first nick that has several entries.
    pub(super) flaw: Option<String>,
}

/// Synchronizes the hub's accounts with `file` while this member leads. Never returns. Signals `may_open` once the
/// accounts exist, because a hub that opened earlier could give an owner's nick to a guest.
pub(super) async fn follow_users_file(
    hub: watch::Receiver<HubAdmin>,
    health: Health,
    mut file: watch::Receiver<Option<TextInput>>,
    may_open: oneshot::Sender<()>,
) -> std::convert::Infallible {
    let mut may_open = Some(may_open);
    let mut open = move || {
        // Fails when the service has ended.
        may_open.take().map(|may_open| may_open.send(()).ok());
    };
    let mut read_at = None;
    loop {
        if file.has_changed().unwrap_or(false) {
            read_at = None;
        }
        let (hub, current) = (hub.borrow().clone(), file.borrow_and_update().clone());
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
                    if let Ok(alarm) = register(&hub, users).await {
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

/// Applies the file to the hub's accounts, and returns the alarm, if any. A flawed file changes and removes no account.
/// It still adds the missing ones, or guests could take those nicks.
async fn register(hub: &HubAdmin, file: UsersFile) -> Result<Option<String>, HubAdminError> {
    let mut problems = Vec::new();
    let refused = match file.flaw {
        None => hub.follow_file(BY_FILE, &file.users).await?,
        Some(flaw) => {
            problems.push(format!(
                "{flaw}; until then, the file changes and removes no account"
            ));
            hub.add_from_file(BY_FILE, &file.users).await?
        }
    };
    if !refused.is_empty() {
        problems.push(format!("not registered: {}", refused.join("; ")));
    }
    Ok((!problems.is_empty()).then(|| problems.join("; ")))
}

/// Reads the file of registered users.
///
/// # Errors
/// When anything in the file is invalid. Users missing from it are removed, so a partial read would lose accounts.
pub(super) fn read_users(file: &TextInput, exact_nicks: bool) -> anyhow::Result<UsersFile> {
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
    let (mut users, mut positions, mut flaw) = (Vec::<Registration>::new(), BTreeMap::new(), None);
    for listed in listed {
        let user = registration(listed)?;
        let position = *positions
            .entry(fold_nick(&user.nick, exact_nicks))
            .or_insert(users.len());
        let Some(earlier) = users.get_mut(position) else {
            users.push(user);
            continue;
        };
        let (first, nick) = (&earlier.nick, &user.nick);
        flaw.get_or_insert_with(|| {
            format!("usersFile: the hub takes {first} and {nick} for the same nick: remove one of them")
        });
        *earlier = user;
    }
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
        assert_eq!(
            read(&format!("[{},{}]", user("ann", "owner"), user("Ann", "owner"))),
            Ok(1)
        );
    }
}
