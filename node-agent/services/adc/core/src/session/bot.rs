//! Parses hub commands in the main chat, such as `+help` and `+kick NICK reason`. Other users never see them.

mod foreign;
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
    /// Give an account another nick.
    Rename {
        /// The registered nick.
        nick: String,
        /// The new nick.
        new_nick: String,
    },
    /// Lift all bans that belong to a nick.
    Unban {
        /// The nick whose bans are lifted.
        nick: String,
    },
    /// A moderation order that can be proposed to the Raft log without further processing.
    Order(Order),
    /// The entries of a list that contain a text; all if it is empty.
    Find(List, String),
    /// Show or change options of the hub.
    Set {
        /// The option; empty to list all that are set.
        option: String,
        /// The new value; `None` to show the current one.
        value: Option<String>,
    },
}

/// A list that operators can search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum List {
    /// The bans.
    Bans,
    /// The mutes.
    Mutes,
    /// The registered users.
    Accounts,
    /// The connected users and the login history.
    Logins,
}

/// The commands, who may give them, and what they do.
const COMMANDS: [(&str, Class, &str); 27] = [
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
    ("+passwd PASSWORD", Class::Registered, "changes your password"),
    (
        "+topic TEXT",
        Class::Operator,
        "sets the topic; +topic - clears it",
    ),
    (
        "+kick NICK [REASON]",
        Class::Operator,
        "removes a user; NICK may also be \"a nick with spaces\", sid:SID or cid:CID",
    ),
    (
        "+ban NICK|cid:CID|ADDRESS[/BITS]|FIRST-LAST [30m|2h|7d|1w] [REASON]",
        Class::Operator,
        "bans a nick, a client or an address",
    ),
    ("+bans [TEXT]", Class::Operator, "the newest bans, with numbers"),
    (
        "+seen [NICK|CID|ADDRESS]",
        Class::Operator,
        "who is or was here, with CID and address",
    ),
    (
        "+unban NUMBER|NICK",
        Class::Operator,
        "lifts a ban, and what was banned with it",
    ),
    (
        "+mute NICK [30m]",
        Class::Operator,
        "silences a user in the main chat",
    ),
    ("+unmute NICK", Class::Operator, "lets a nick speak again"),
    ("+mutes [TEXT]", Class::Operator, "who is muted"),
    (
        "+announce TEXT",
        Class::Operator,
        "sends all users a message from the hub",
    ),
    (
        "+tell NICK TEXT",
        Class::Operator,
        "sends one user a message from the hub",
    ),
    ("+op TEXT", Class::Operator, "writes in the operators' chat"),
    ("+clearhistory", Class::Operator, "deletes the chat history"),
    (
        "+redirect NICK [permanent] ADDRESS[,ADDRESS] [REASON]",
        Class::Operator,
        "sends a user to another hub",
    ),
    (
        "+reg NICK registered|operator|owner PASSWORD",
        Class::Owner,
        "registers a nick",
    ),
    ("+unreg NICK", Class::Owner, "removes an account"),
    (
        "+rename NICK NEW_NICK",
        Class::Owner,
        "gives an account another nick",
    ),
    ("+accounts [TEXT]", Class::Owner, "who is registered"),
    (
        "+set [OPTION [VALUE]]",
        Class::Owner,
        "shows or changes options, such as motd; the value - resets one",
    ),
];

/// Context menu entries for operators' clients (ADC-EXT, UCMD): the label, and the command with the client's
/// placeholders. They name the user by an id, because a nick may contain quotes. A ban uses the SID, since `cid:` would
/// ban the client without its nick.
const MENUS: [(&str, &str); 6] = [
    ("Hub/Kick", "+kick cid:%[userCID] %[line:Reason]"),
    (
        "Hub/Ban",
        "+ban sid:%[userSID] %[line:Time, such as 30m] %[line:Reason]",
    ),
    ("Hub/Mute", "+mute cid:%[userCID] %[line:Time, such as 30m]"),
    ("Hub/Let speak", "+unmute cid:%[userCID]"),
    (
        "Hub/Redirect",
        "+redirect cid:%[userCID] %[line:Address] %[line:Reason]",
    ),
    ("Hub/Logins", "+seen cid:%[userCID]"),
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
        Some("+passwd" | "+reg" | "+unreg" | "+rename" | "+accounts") => offers.accounts,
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

/// Whether the hub itself responds to a command of this name, which is in lower case and has no prefix.
pub fn is_builtin(name: &str) -> bool {
    foreign::takes_password(name)
        || COMMANDS
            .iter()
            .any(|(usage, ..)| usage[1..].split(' ').next() == Some(name))
}

/// The name and the arguments of a command that a bot may have. The name is in lower case and has no prefix.
pub fn for_bot(text: &str) -> Option<(String, &str)> {
    let (command, arguments) = take(typo::visible(text)).ok()?;
    let name = typo::corrected(&command).strip_prefix('+')?.to_owned();
    (!is_builtin(&name) && !gives_password(text)).then_some((name, arguments))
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
        "+bans" if rest.is_empty() => Ok(Request::Bans),
        "+bans" => Ok(Request::Find(List::Bans, rest.to_owned())),
        "+accounts" if rest.is_empty() => Ok(Request::Accounts),
        "+accounts" => Ok(Request::Find(List::Accounts, rest.to_owned())),
        "+mutes" => Ok(Request::Find(List::Mutes, rest.to_owned())),
        "+seen" => Ok(Request::Find(List::Logins, rest.to_owned())),
        "+announce" => some(rest).map(|text| Request::Order(Order::Announce { text })).ok_or_else(usage),
        "+op" => some(rest).map(|text| Request::Order(Order::TellOperators { text })).ok_or_else(usage),
        "+clearhistory" => Ok(Request::Order(Order::ClearHistory)),
        "+set" => take(rest).map(|(option, value)| Request::Set { option, value: some(value) }),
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
            foreign::check(&command, rest)?;
            let (who, _) = take(rest)?;
            Ok(match who.parse() {
                Ok(id) => Request::Order(Order::Unban { id }),
                Err(_) => Request::Unban {
                    nick: some(&who).ok_or_else(usage)?,
                },
            })
        }
        "+kick" | "+ban" | "+mute" | "+unmute" | "+redirect" | "+tell" | "+reg" | "+unreg" | "+rename" => {
            foreign::check(&command, rest)?;
            let (who, rest) = take(rest)?;
            let who = some(&who).ok_or_else(usage)?;
            about(&command, who, rest)?.ok_or_else(usage)
        }
        _ if command.starts_with('+') => {
            let hint = foreign::counterpart(&command).map(|usage| format!("use {usage}"));
            let hint = hint.as_deref().unwrap_or("+help lists them");
            Err(format!("There is no command {command}; {hint}. Other users did not see what you wrote."))
        }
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
        "+tell" if rest.is_empty() => return Ok(None),
        "+tell" => Order::Tell {
            nick: who,
            text: rest.to_owned(),
        },
        "+unreg" => {
            check_end(rest)?;
            Order::RemoveAccount { nick: who }
        }
        "+rename" => {
            let (new_nick, rest) = take(rest)?;
            check_end(rest)?;
            return Ok((!new_nick.is_empty()).then_some(Request::Rename { nick: who, new_nick }));
        }
        "+redirect" => return Ok(redirect(who, rest)?.map(Request::Order)),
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

/// Parses the arguments of `+redirect` after the user; `None` if the address is missing.
fn redirect(nick: String, rest: &str) -> Result<Option<Order>, String> {
    let (is_for_good, rest) = match take(rest)? {
        (word, rest) if word == "permanent" => (true, rest),
        _ => (false, rest),
    };
    let (address, rest) = take(rest)?;
    let reason = reason(rest);
    Ok(if address.is_empty() {
        None
    } else if is_for_good {
        Some(Order::RedirectForGood {
            nick,
            address,
            reason,
        })
    } else {
        Some(Order::Redirect {
            nick,
            address,
            reason,
        })
    })
}

/// Refuses further words. They may be the rest of a nick, whose first word names another user.
fn check_end(rest: &str) -> Result<(), String> {
    if rest.is_empty() {
        return Ok(());
    }
    Err("The command has too many words, so nothing was done. Write a nick with spaces in quotes.".to_owned())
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
        assert!(parse("+passwd").unwrap_err().ends_with("+passwd PASSWORD"));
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
