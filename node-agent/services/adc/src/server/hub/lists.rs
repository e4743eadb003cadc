//! Formats the lists that operators request in the chat: bans, mutes, accounts and logins.

use adc_core::date::utc;
use adc_core::session::bot::{List, ban_target};
use adc_core::state::{Account, AdcState, Ban, BanTarget, Limits, folded};

/// Maximum number of entries in one response.
const LIST_LINES_MAX: usize = 100;

/// The entries of a list that contain `text`, in any case.
pub(super) fn find(state: &AdcState, list: List, text: &str, limits: &Limits) -> String {
    let wanted = text.to_lowercase();
    let containing = |lines: &mut dyn Iterator<Item = String>, what| {
        shorten(
            lines.filter(|line| line.to_lowercase().contains(&wanted)),
            |line| line,
            what,
            text,
        )
    };
    match list {
        List::Bans => containing(
            &mut state.bans().rev().map(|(id, ban)| describe_ban(state, id, ban)),
            "bans",
        ),
        List::Accounts => containing(&mut state.accounts().map(describe_account), "accounts"),
        List::Mutes => {
            let mut lines = state
                .mutes()
                .map(|(nick, mute)| format!("{nick}, {}, by {}", until(state, mute.until_unix_ms), mute.by));
            containing(&mut lines, "mutes")
        }
        List::Logins => logins(state, text, limits),
    }
}

/// The sessions of a CID, of an address or network, or of the nicks that contain a text: first the running ones, then
/// the latest.
fn logins(state: &AdcState, text: &str, limits: &Limits) -> String {
    let target = match ban_target(text) {
        BanTarget::Nick(nick) => BanTarget::Nick(folded(nick.trim_matches('"'), limits)),
        target => target,
    };
    let users = state.users().map(|user| {
        let who = (&user.nick, &user.folded_nick, user.cid, user.address);
        (who, user.since_unix_ms, None)
    });
    let visits = state.visits().rev().map(|visit| {
        let who = (&visit.nick, &visit.folded_nick, visit.cid, visit.address);
        (
            who,
            visit.since_unix_ms,
            Some((visit.until_unix_ms, &visit.ending)),
        )
    });
    let found = users
        .chain(visits)
        .filter(|((_, nick, cid, address), ..)| match &target {
            BanTarget::Nick(part) => nick.contains(part.as_str()),
            target => target.hits(nick, cid, &[*address]),
        });
    shorten(
        found,
        |((nick, _, cid, address), since, end)| {
            let end = end.map_or("still here".to_owned(), |(until, ending)| {
                format!("to {}, {ending}", utc(state.wall_ms(until) / 1000))
            });
            format!(
                "{nick}: cid:{cid}, {address}, from {}, {end}",
                utc(state.wall_ms(since) / 1000)
            )
        },
        "logins",
        text,
    )
}

/// Describes the first entries, and says how many more there are.
fn shorten<T>(
    mut entries: impl Iterator<Item = T>,
    describe: impl Fn(T) -> String,
    what: &str,
    text: &str,
) -> String {
    let mut lines: Vec<String> = entries.by_ref().take(LIST_LINES_MAX).map(describe).collect();
    match entries.count() {
        _ if lines.is_empty() && text.is_empty() => lines.push(format!("There are no {what}.")),
        _ if lines.is_empty() => lines.push(format!("There are no {what} that match {text}.")),
        0 => {}
        more => lines.push(format!(
            "There are {more} more {what}: add a text to the command to search them."
        )),
    }
    lines.join("\n")
}

fn until(state: &AdcState, until_unix_ms: Option<u64>) -> String {
    until_unix_ms.map_or_else(
        || "for ever".to_owned(),
        |until| format!("until {}", utc(state.wall_ms(until) / 1000)),
    )
}

fn describe_ban(state: &AdcState, id: u64, ban: &Ban) -> String {
    let until = until(state, ban.until_unix_ms);
    format!("{id}: {}, {until}, by {}: {}", ban.target, ban.by, ban.reason)
}

fn describe_account(account: &Account) -> String {
    format!("{}: {}", account.nick, account.class.name())
}
