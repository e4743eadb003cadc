//! Parses hub commands in the main chat, such as `+help` and `+kick NICK reason`. Other users never see them.

mod target;
mod time;
mod typo;

use crate::message::{LineBuilder, escape};
use crate::state::{Class, Order};

pub use target::{ban_target, read_ban_target};
pub use time::parse_duration;
pub use typo::{gives_password, is_command};

/// A parsed hub command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// The list of commands.
    Help,
    /// The hub's rules.
    Rules,
    /// The message of the day.
    Motd,
    /// The topic.
    Topic,
    /// The last lines of chat.
    History,
    /// The user's own address, as the hub sees it.
    MyAddress,
    /// The list of bans.
    Bans,
    /// The list of registered users.
    Accounts,
    /// Register the user's own nick, or change its password.
    Register {
        /// The new password.
        password: String,
    },
    /// Register another nick.
    RegisterOther {
        /// The nick to register.
        nick: String,
        /// The rights of the account.
        class: Class,
        /// The password of the account.
        password: String,
    },
    /// Lift all bans that belong to a nick.
    Unban {
        /// The nick whose bans are lifted.
        nick: String,
    },
    /// A moderation order that can be proposed to the Raft log without further processing.
    Order(Order),
}

/// The commands, who may give them, and what they do.
const COMMANDS: [(&str, Class, &str); 17] = [
    ("+help", Class::Guest, "this list"),
    ("+rules", Class::Guest, "the rules of the hub"),
    ("+motd", Class::Guest, "the message of the day"),
    ("+topic", Class::Guest, "the topic"),
    ("+history", Class::Guest, "the last lines of chat"),
    ("+myip", Class::Guest, "your address, as the hub sees it"),
    (
        "+regme PASSWORD",
        Class::Guest,
        "registers your nick, or changes your password",
    ),
    (
        "+topic TEXT",
        Class::Operator,
        "sets the topic; +topic - clears it",
    ),
    (
        "+kick NICK [REASON]",
        Class::Operator,
        "removes a user; \"nicks with spaces\" in quotes",
    ),
    (
        "+ban NICK|cid:CID|ADDRESS[/BITS] [30m|2h|7d|1w] [REASON]",
        Class::Operator,
        "bans a nick, a client or an address",
    ),
    ("+bans", Class::Operator, "who is banned, with numbers"),
    (
        "+unban NUMBER|NICK",
        Class::Operator,
        "lifts a ban, and what was banned with it",
    ),
    (
        "+mute NICK [30m]",
        Class::Operator,
        "silences a nick in the main chat",
    ),
    ("+unmute NICK", Class::Operator, "lets a nick speak again"),
    (
        "+redirect NICK [permanent] ADDRESS[,ADDRESS] [REASON]",
        Class::Operator,
        "sends a user to another hub",
    ),
    (
        "+reg NICK registered|operator|owner PASSWORD",
        Class::Owner,
        "registers a nick; +unreg NICK removes it",
    ),
    ("+accounts", Class::Owner, "who is registered"),
];

/// Context menu entries for operators' clients (ADC-EXT, UCMD): the label, and the command with the client's
/// placeholders.
const MENUS: [(&str, &str); 5] = [
    ("Hub/Kick", "+kick \"%[userNI]\" %[line:Reason]"),
    (
        "Hub/Ban",
        "+ban \"%[userNI]\" %[line:Time, such as 30m] %[line:Reason]",
    ),
    ("Hub/Mute", "+mute \"%[userNI]\" %[line:Time, such as 30m]"),
    ("Hub/Let speak", "+unmute \"%[userNI]\""),
    (
        "Hub/Redirect",
        "+redirect \"%[userNI]\" %[line:Address] %[line:Reason]",
    ),
];
/// Menu context "user list" (ADC-EXT, UCMD, `CT`).
const MENU_ON_USERS: u8 = 2;

/// The lines that add the menus to a client.
pub(super) fn menus() -> Vec<LineBuilder> {
    let line = |(name, command): &(&str, &str)| {
        let sent = format!("BMSG %[mySID] {}\n", escape(command));
        LineBuilder::new("ICMD")
            .arg(name)
            .named("CT", MENU_ON_USERS)
            .named("TT", sent)
    };
    MENUS.iter().map(line).collect()
}

/// Which optional commands the hub's configuration enables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offers {
    /// Users can be registered, since there is a key for their passwords.
    pub accounts: bool,
    /// Guests may register their own nicks.
    pub self_registration: bool,
}

/// The help text that lists all commands of a user class, regardless of the hub's configuration.
#[must_use]
pub fn help(class: Class) -> String {
    help_with(
        class,
        Offers {
            accounts: true,
            self_registration: true,
        },
    )
}

/// The help text that lists the commands of a user class that this hub's configuration enables.
#[must_use]
pub fn help_with(class: Class, offers: Offers) -> String {
    let works = |command: &str| match command.split(' ').next() {
        Some("+regme") => offers.accounts && (offers.self_registration || class > Class::Guest),
        Some("+reg" | "+accounts") => offers.accounts,
        _ => true,
    };
    let allowed = COMMANDS
        .iter()
        .filter(|(command, needed, _)| *needed <= class && works(command));
    let lines: Vec<String> = allowed
        .map(|(command, _, what)| format!("{command}: {what}"))
        .collect();
    lines.join("\n")
}

/// Parses a command.
///
/// # Errors
/// A message for the user, when the command is unknown or incomplete.
pub fn parse(text: &str) -> Result<Request, String> {
    let (command, rest) = take(typo::visible(text))?;
    let command = typo::corrected(&command);
    let usage = || format!("The command is not complete: {}", usage(&command));
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    match command.as_str() {
        "+help" => Ok(Request::Help),
        "+rules" => Ok(Request::Rules),
        "+motd" => Ok(Request::Motd),
        "+history" => Ok(Request::History),
        "+myip" => Ok(Request::MyAddress),
        "+bans" => Ok(Request::Bans),
        "+accounts" => Ok(Request::Accounts),
        "+topic" => Ok(match rest {
            "" => Request::Topic,
            "-" => Request::Order(Order::Topic { topic: None }),
            topic => Request::Order(Order::Topic {
                topic: Some(topic.to_owned()),
            }),
        }),
        "+regme" | "+passwd" => {
            let password = some(rest).ok_or_else(usage)?;
            Ok(Request::Register { password })
        }
        "+unban" => {
            let (who, _) = take(rest)?;
            Ok(match who.parse() {
                Ok(id) => Request::Order(Order::Unban { id }),
                Err(_) => Request::Unban {
                    nick: some(&who).ok_or_else(usage)?,
                },
            })
        }
        "+kick" | "+ban" | "+mute" | "+unmute" | "+redirect" | "+reg" | "+unreg" => {
            let (who, rest) = take(rest)?;
            let who = some(&who).ok_or_else(usage)?;
            about(&command, who, rest)?.ok_or_else(usage)
        }
        _ if command.starts_with('+') => Err(format!(
            "There is no command {command}; +help lists them. Other users did not see what you wrote."
        )),
        _ => Err(
            "That looks like a command with a password, so it was not sent to other users. Commands begin with +."
                .to_owned(),
        ),
    }
}

/// Parses a command that targets a user; `None` if an argument is missing.
fn about(command: &str, who: String, rest: &str) -> Result<Option<Request>, String> {
    let order = match command {
        "+kick" => Order::Kick {
            nick: who,
            reason: reason(rest),
        },
        "+ban" => {
            let (for_ms, rest) = time::take_duration(rest)?;
            Order::Ban {
                target: read_ban_target(&who)?,
                for_ms,
                reason: reason(rest),
            }
        }
        "+mute" => Order::Mute {
            nick: who,
            for_ms: time::take_duration(rest)?.0,
        },
        "+unmute" => Order::Unmute { nick: who },
        "+unreg" => Order::RemoveAccount { nick: who },
        "+redirect" => {
            let (is_for_good, rest) = match take(rest)? {
                (word, rest) if word == "permanent" => (true, rest),
                _ => (false, rest),
            };
            let (address, rest) = take(rest)?;
            if address.is_empty() {
                return Ok(None);
            }
            let (nick, reason) = (who, reason(rest));
            if is_for_good {
                Order::RedirectForGood {
                    nick,
                    address,
                    reason,
                }
            } else {
                Order::Redirect {
                    nick,
                    address,
                    reason,
                }
            }
        }
        _ => {
            let (class, password) = take(rest)?;
            let Some(class) = typo::class_named(&class).filter(|_| !password.is_empty()) else {
                return Ok(None);
            };
            return Ok(Some(Request::RegisterOther {
                nick: who,
                class,
                password: password.to_owned(),
            }));
        }
    };
    Ok(Some(Request::Order(order)))
}

fn usage(command: &str) -> &'static str {
    let is_it = |line: &&(&'static str, Class, &str)| {
        line.0.starts_with(command) && line.0[command.len()..].starts_with(' ')
    };
    COMMANDS.iter().find(is_it).map_or("+help", |(usage, ..)| usage)
}

/// The first word, or the text in quotes, and the rest.
fn take(text: &str) -> Result<(String, &str), String> {
    let text = text.trim_start();
    if let Some(quoted) = text.strip_prefix('"') {
        let (word, rest) = quoted.split_once('"').ok_or("A quote is not closed")?;
        return Ok((word.to_owned(), rest.trim()));
    }
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    Ok((word.to_owned(), rest.trim()))
}

fn reason(text: &str) -> String {
    if text.is_empty() {
        "no reason was given".to_owned()
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::BanTarget;

    #[test]
    fn commands_are_read() {
        let kick = |nick: &str, reason: &str| {
            Ok(Request::Order(Order::Kick {
                nick: nick.to_owned(),
                reason: reason.to_owned(),
            }))
        };
        assert_eq!(parse("+kick bob be nice"), kick("bob", "be nice"));
        assert_eq!(parse("+kick \"bob b\"  "), kick("bob b", "no reason was given"));
        let ban = |target, for_ms, reason: &str| {
            Ok(Request::Order(Order::Ban {
                target,
                for_ms,
                reason: reason.to_owned(),
            }))
        };
        let nick = BanTarget::Nick("bob".to_owned());
        assert_eq!(
            parse("+ban bob 30m spam it"),
            ban(nick.clone(), Some(1_800_000), "spam it")
        );
        assert_eq!(parse("+ban bob spam"), ban(nick, None, "spam"));
        let network = BanTarget::Network {
            address: "10.1.0.0".parse().unwrap(),
            prefix: 16,
        };
        assert_eq!(
            parse("+ban 10.1.0.0/16 1d x"),
            ban(network, Some(86_400_000), "x")
        );
        let (nick, address) = ("bob b".to_owned(), "adc://x,adcs://y".to_owned());
        assert_eq!(
            parse("+redirect \"bob b\" adc://x,adcs://y we moved"),
            Ok(Request::Order(Order::Redirect {
                nick: nick.clone(),
                address: address.clone(),
                reason: "we moved".to_owned()
            }))
        );
        assert_eq!(
            parse("+redirect \"bob b\" permanent adc://x,adcs://y"),
            Ok(Request::Order(Order::RedirectForGood {
                nick,
                address,
                reason: "no reason was given".to_owned()
            }))
        );
        assert!(parse("+redirect bob permanent").is_err());
        assert_eq!(parse("+topic"), Ok(Request::Topic));
        assert_eq!(
            parse("+topic a b"),
            Ok(Request::Order(Order::Topic {
                topic: Some("a b".to_owned())
            }))
        );
        assert_eq!(
            parse("+reg ann operator pass word"),
            Ok(Request::RegisterOther {
                nick: "ann".to_owned(),
                class: Class::Operator,
                password: "pass word".to_owned()
            })
        );
    }

    #[test]
    fn commands_that_are_none_are_explained() {
        assert_eq!(
            parse("+kick").unwrap_err(),
            "The command is not complete: +kick NICK [REASON]"
        );
        assert!(parse("+reg ann king x").unwrap_err().contains("+reg NICK"));
        assert!(parse("+fly").unwrap_err().contains("+help"));
        assert!(parse("+kick \"bob").is_err());
        assert!(!help(Class::Guest).contains("+kick") && help(Class::Owner).contains("+reg "));
        let offers = |accounts, self_registration| Offers {
            accounts,
            self_registration,
        };
        let has_regme = |class, offers| help_with(class, offers).contains("+regme");
        assert!(has_regme(Class::Guest, offers(true, true)) && !has_regme(Class::Guest, offers(true, false)));
        assert!(has_regme(Class::Registered, offers(true, false)));
        assert!(!help_with(Class::Owner, offers(false, true)).contains("+reg"));
        assert!(parse("+ban 10.0.0.0/33").is_err() && parse("+ban bob 10 spam").is_err());
    }
}
