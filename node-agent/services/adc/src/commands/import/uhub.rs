//! Reads the users and bans of uhub as its version 0.4 and later do: the database of `mod_auth_sqlite`, the text file of
//! `mod_auth_simple`, and the access list (`file_acl`).

use std::path::Path;
use std::process::{Command, Stdio};

use adc_core::state::Class;
use anyhow::{Context, ensure};
use serde_json::{Map, Value};

use super::found::Found;

/// uhub ignores the rest of a longer password.
const PASSWORD_BYTES_MAX: usize = 64;
/// The keywords of an access list that are in force.
const ACL_KEYWORDS: [&str; 5] = ["ban_nick", "deny_nick", "ban_cid", "deny_ip", "nat_ip"];
/// The credentials that uhub knows but that have no counterpart. An access list may name its bots and links too.
const OTHER_CREDENTIALS: [&str; 6] = ["guest", "bot", "ubot", "opbot", "opubot", "link"];

type Row = Map<String, Value>;

/// Adds the entries of a database.
pub(super) fn read_database(found: &mut Found, file: &Path) -> anyhow::Result<()> {
    // The columns are read in hexadecimal, because uhub does not enforce UTF-8.
    let users = query(
        file,
        "SELECT hex(nickname) AS nick, hex(password) AS password, hex(credentials) AS class FROM users",
    )?;
    for (index, user) in users.iter().enumerate() {
        let added = columns(user, ["class", "nick", "password"])
            .and_then(|[class, nick, password]| add_account(found, &class, &nick, &password));
        found.note(|| format!("{}, user {}", file.display(), index + 1), added);
    }
    for table in query(
        file,
        "SELECT name FROM sqlite_master WHERE type = 'table' AND name LIKE '%ban%'",
    )? {
        read_bans(found, file, table["name"].as_str().unwrap_or_default())?;
    }
    Ok(())
}

/// Adds the bans that uhub 0.8 keeps in the table `bans`. Any other table with rows is listed as left out.
fn read_bans(found: &mut Found, file: &Path, table: &str) -> anyhow::Result<()> {
    let first = query(
        file,
        &format!("SELECT * FROM \"{}\" LIMIT 1", table.replace('"', "\"\"")),
    )?;
    let Some(first) = first.first() else {
        return Ok(());
    };
    if table != "bans" || !first.contains_key("cid") || !first.contains_key("nickname") {
        let file = file.display();
        found.skipped.push(format!(
            "{file}: the table {table} is not read: repeat its bans with `adc ban`"
        ));
        return Ok(());
    }
    let expiry = if first.contains_key("expiry") {
        "expiry"
    } else {
        "0"
    };
    let bans = query(
        file,
        &format!("SELECT hex(nickname) AS nick, hex(cid) AS cid, {expiry} AS expiry FROM bans"),
    )?;
    for (index, ban) in bans.iter().enumerate() {
        let until = ban["expiry"].as_i64().filter(|until| *until != 0);
        let added = columns(ban, ["nick", "cid"]).map(|[nick, cid]| {
            for (kind, value) in [("nick", nick), ("cid", cid.to_ascii_uppercase())] {
                if !value.is_empty() {
                    found.add_ban(format!("{kind}:{value}"), until);
                }
            }
        });
        found.note(|| format!("{}, ban {}", file.display(), index + 1), added);
    }
    Ok(())
}

/// Adds the entries of an access list or of a file of `mod_auth_simple`. The first line that only one of them can have
/// decides which it is, so that no line of an access list ever makes an account.
pub(super) fn read_text(found: &mut Found, name: &str, text: &[u8]) {
    let lines = || (1..).zip(text.split(|byte| *byte == b'\n'));
    let has_accounts = lines().find_map(|(_, line)| {
        let first = String::from_utf8_lossy(words(line).first()?).into_owned();
        let is_acl =
            first.starts_with("user_") || ACL_KEYWORDS.iter().any(|keyword| first.starts_with(keyword));
        (is_acl || class_of(&first).is_some()).then_some(!is_acl)
    });
    let mut has_stopped = false;
    for (number, line) in lines() {
        let added = match has_accounts {
            Some(true) => read_account(found, &words(line), &mut has_stopped),
            _ => utf8(&without_comment(line)).and_then(|line| read_rule(found, line.trim_ascii())),
        };
        found.note(|| format!("{name}, line {number}"), added);
    }
}

/// Reads a line of `mod_auth_simple`: credentials, nick and password.
fn read_account(found: &mut Found, words: &[Vec<u8>], has_stopped: &mut bool) -> Result<(), String> {
    let Some(credentials) = words
        .first()
        .map(|word| String::from_utf8_lossy(word).to_lowercase())
    else {
        return Ok(());
    };
    if *has_stopped {
        return Err("uhub reads nothing after an invalid line".to_owned());
    }
    let is_known = class_of(&credentials).is_some() || OTHER_CREDENTIALS.contains(&credentials.as_str());
    let ([_, nick, password, ..], true) = (words, is_known) else {
        *has_stopped = true;
        return Err("the line must have credentials, a nick and a password".to_owned());
    };
    let nick = utf8(nick)?;
    let added = utf8(password).and_then(|password| add_account(found, &credentials, nick, password));
    found.shadowing.insert(nick.to_ascii_lowercase());
    added
}

/// Reads a line of an access list. uhub takes any one character after a keyword as its separator.
fn read_rule(found: &mut Found, line: &str) -> Result<(), String> {
    let rule = ACL_KEYWORDS.into_iter().find_map(|keyword| {
        let value = line.strip_prefix(keyword)?.get(1..).unwrap_or_default();
        Some((keyword, value.trim_ascii()))
    });
    match rule {
        None if line.is_empty() => {}
        None if line.starts_with("user_") => {
            let reason = "uhub 0.4 and later ignore accounts in the access list: if you need this one, use `adc account put`";
            return Err(reason.to_owned());
        }
        None => return Err("this kind of entry has no counterpart".to_owned()),
        Some(("ban_nick", nick)) => found.add_ban(format!("nick:{nick}"), None),
        Some(("ban_cid", cid)) => found.add_ban(format!("cid:{}", cid.to_ascii_uppercase()), None),
        Some(("deny_nick", nick)) => found.deny(nick)?,
        Some(("deny_ip", address)) => found.add_address_ban(address, None)?,
        Some((_, network)) => return Err(format!("add {network} to the option natNetworks instead")),
    }
    Ok(())
}

fn add_account(found: &mut Found, credentials: &str, nick: &str, password: &str) -> Result<(), String> {
    if found.shadowing.contains(&nick.to_ascii_lowercase()) {
        return Err(format!("uhub uses an earlier entry for {nick}"));
    }
    let class = class_of(credentials)
        .ok_or_else(|| format!("{nick} has the credentials `{credentials}`, which have no counterpart"))?;
    let password = utf8(&password.as_bytes()[..password.len().min(PASSWORD_BYTES_MAX)])?;
    found.add_account(nick, class, password);
    Ok(())
}

fn class_of(credentials: &str) -> Option<Class> {
    match credentials.to_ascii_lowercase().as_str() {
        "admin" => Some(Class::Owner),
        "super" | "op" | "operator" => Some(Class::Operator),
        "user" | "reg" => Some(Class::Registered),
        _ => None,
    }
}

/// A line of an access list up to its `#`. A backslash makes the next byte literal.
fn without_comment(line: &[u8]) -> Vec<u8> {
    let (mut kept, mut bytes) = (Vec::new(), line.iter().copied());
    while let Some(byte) = bytes.next().filter(|byte| *byte != b'#') {
        kept.extend(if byte == b'\\' { bytes.next() } else { Some(byte) });
    }
    kept
}

/// The words of a line of `mod_auth_simple`, up to its `#`. Double quotes join words. A backslash makes the next special
/// byte literal, even if ordinary ones come between.
fn words(line: &[u8]) -> Vec<Vec<u8>> {
    let (mut words, mut word, mut is_quoted, mut is_escaped) = (Vec::new(), Vec::new(), false, false);
    for &byte in line.trim_ascii() {
        match byte {
            b'\r' => {}
            b' ' | b'\t' if is_quoted => word.push(byte),
            b'\\' | b'#' | b'"' | b' ' | b'\t' if is_escaped => {
                is_escaped = false;
                word.push(byte);
            }
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b'#' if !is_quoted => break,
            b' ' | b'\t' => words.push(std::mem::take(&mut word)),
            _ => word.push(byte),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned())
}

/// Decodes these hexadecimal columns of a row.
fn columns<const N: usize>(row: &Row, names: [&str; N]) -> Result<[String; N], String> {
    let mut texts = names.map(|_| String::new());
    for (text, name) in texts.iter_mut().zip(names) {
        let bytes = hex::decode(row[name].as_str().unwrap_or_default()).map_err(|error| error.to_string())?;
        utf8(&bytes)?.clone_into(text);
    }
    Ok(texts)
}

/// Runs a query with SQLite's own program, which also reads a database that uhub has open.
fn query(file: &Path, sql: &str) -> anyhow::Result<Vec<Row>> {
    let output = Command::new("sqlite3")
        .args(["-init", "/dev/null", "-readonly", "-json"])
        .arg(std::path::absolute(file)?)
        .arg(sql)
        .stdin(Stdio::null())
        .output()
        .context("a database needs the program sqlite3: install it")?;
    ensure!(
        output.status.success(),
        "sqlite3: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    // For no rows, it prints nothing.
    if output.stdout.trim_ascii().is_empty() {
        return Ok(Vec::new());
    }
    // Only the columns that are read in hexadecimal must be exact.
    serde_json::from_str(&String::from_utf8_lossy(&output.stdout)).context("parsing the output of sqlite3")
}
