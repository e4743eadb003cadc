//! Reads Luadch's tables of users (`cfg/user.tbl`) and of bans (`scripts/data/cmd_ban_bans.tbl`).

use std::collections::BTreeMap;

use adc_core::message::unescape;
use adc_core::state::Class;
use anyhow::ensure;

use super::found::Found;
use super::lua::{self, Table};

/// The owner that Luadch is installed with. Its password is public.
const SAMPLE_ACCOUNT: (&str, &str) = ("dummy", "test");

/// Which of Luadch's levels become which class. The defaults are those of its own configuration.
#[derive(Debug, Clone, Copy, clap::Args)]
#[group(skip)]
pub(super) struct Levels {
    /// The lowest level of Luadch that becomes an operator.
    #[arg(long, value_name = "LEVEL", default_value_t = 60)]
    pub(super) operator_level: i64,
    /// The lowest level of Luadch that becomes an owner.
    #[arg(long, value_name = "LEVEL", default_value_t = 100)]
    pub(super) owner_level: i64,
}

/// Adds the entries of a table.
pub(super) fn read(found: &mut Found, name: &str, text: &[u8], levels: Levels) -> anyhow::Result<()> {
    let table = lua::parse(text)?;
    ensure!(
        !table.has_fields(),
        "it is not a list of users or bans, such as user.tbl"
    );
    found.is_of_luadch = true;
    // Luadch uses the last entry of a nick.
    let entries = || (1..).zip(table.tables());
    let last: BTreeMap<_, u64> = entries()
        .filter_map(|(number, entry)| Some((entry.text("nick").ok()??, number)))
        .collect();
    for (number, entry) in entries() {
        let added = match entry.text("nick") {
            Err(reason) => Err(reason),
            Ok(_) if entry.number("start").is_some() => read_ban(found, entry),
            // Luadch's own scripts register these for themselves.
            Ok(_) if entry.is_set("is_bot") => Ok(()),
            Ok(None) => Err(match entry.text("user_nick") {
                Ok(Some(nick)) => format!(
                    "the mute of {}: use +mute once this hub has seen the user",
                    unescape(nick)
                ),
                _ => "the entry has no nick".to_owned(),
            }),
            Ok(Some(nick)) if last[nick] != number => Err(format!("Luadch uses a later entry for {nick}")),
            // Luadch stores a nick as the client has sent it.
            Ok(Some(nick)) => read_user(found, &unescape(nick), entry, levels),
        };
        found.note(|| format!("{name}, entry {number}"), added);
    }
    Ok(())
}

fn read_user(found: &mut Found, nick: &str, entry: &Table, levels: Levels) -> Result<(), String> {
    let password = entry
        .text("password")?
        .ok_or_else(|| format!("{nick} has no password"))?;
    if (nick, password) == SAMPLE_ACCOUNT {
        return Err(format!(
            "{nick} is Luadch's sample account, whose password is public"
        ));
    }
    let class = match entry.number("level") {
        Some(level) if level >= levels.owner_level => Class::Owner,
        Some(level) if level >= levels.operator_level => Class::Operator,
        Some(1..) => Class::Registered,
        _ => return Err(format!("{nick} has no level above that of unregistered users")),
    };
    found.add_account(nick, class, password);
    Ok(())
}

/// A ban lasts `time` seconds from `start`, or for ever if it is marked `permanent` or `time` is negative.
fn read_ban(found: &mut Found, entry: &Table) -> Result<(), String> {
    let (start, time) = entry
        .number("start")
        .zip(entry.number("time"))
        .ok_or("the ban has no time")?;
    let until = (time >= 0 && !entry.is_set("permanent")).then(|| start.saturating_add(time));
    let part = |name| entry.text(name).map(|text| text.filter(|text| !text.is_empty()));
    if let Some(nick) = part("nick")? {
        found.add_ban(format!("nick:{}", unescape(nick)), until);
    }
    if let Some(cid) = part("cid")? {
        found.add_ban(format!("cid:{cid}"), until);
    }
    part("ip")?.map_or(Ok(()), |address| found.add_address_ban(address, until))
}
