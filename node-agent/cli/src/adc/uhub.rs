//! Reads the users and bans of uhub: its SQLite database, and its access list (`file_acl`).

use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};

use adc::session::bot::read_ban_target;
use adc::state::BanTarget;
use anyhow::{Context, ensure};
use operator_api::admin::hub::{HubImport, HubNewAccount};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The first bytes of every SQLite database.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";

/// What uhub's files hold.
#[derive(Default)]
pub(super) struct Found {
    pub(super) import: HubImport,
    /// The entries that have no counterpart here, each with the reason. They never show a password.
    pub(super) skipped: Vec<String>,
}

impl Found {
    /// Adds the entries of a database or an access list.
    pub(super) fn read(&mut self, file: &Path) -> anyhow::Result<()> {
        let mut start = Vec::new();
        std::fs::File::open(file)?
            .take(SQLITE_MAGIC.len() as u64)
            .read_to_end(&mut start)?;
        if start == SQLITE_MAGIC {
            return self.read_database(file);
        }
        for (index, line) in base::read_text(file)?.split(|byte| *byte == b'\n').enumerate() {
            let line = line.split(|byte| *byte == b'#').next().unwrap_or_default();
            let read = str::from_utf8(line).map_err(|_| "it is not UTF-8".to_owned());
            if let Err(reason) = read.and_then(|line| self.read_line(line.trim())) {
                self.skipped
                    .push(format!("{}, line {}: {reason}", file.display(), index + 1));
            }
        }
        Ok(())
    }

    fn read_database(&mut self, file: &Path) -> anyhow::Result<()> {
        // The columns are read in hexadecimal, because uhub does not enforce UTF-8.
        let users: Vec<Map<String, Value>> = query(
            file,
            "SELECT hex(nickname) AS nick, hex(password) AS password, hex(credentials) AS class FROM users",
        )?;
        for (index, user) in users.iter().enumerate() {
            let column = |name| String::from_utf8(hex::decode(user.get(name)?.as_str()?).ok()?).ok();
            let added = match (column("nick"), column("password"), column("class")) {
                (Some(nick), Some(password), Some(class)) => self.add_account(&nick, &password, &class),
                _ => Err("it is not UTF-8".to_owned()),
            };
            if let Err(reason) = added {
                self.skipped
                    .push(format!("{}, user {}: {reason}", file.display(), index + 1));
            }
        }
        let others: Vec<Map<String, Value>> = query(
            file,
            "SELECT name FROM sqlite_master WHERE type = 'table' AND name LIKE '%ban%'",
        )?;
        for table in others {
            let name = &table["name"];
            self.skipped.push(format!(
                "{}: the table {name} is not read: repeat its bans with `adc ban`",
                file.display()
            ));
        }
        Ok(())
    }

    fn read_line(&mut self, line: &str) -> Result<(), String> {
        let (keyword, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let value = value.trim();
        let ban = match keyword {
            "" => return Ok(()),
            "ban_nick" | "deny_nick" => format!("nick:{value}"),
            "ban_cid" => format!("cid:{}", value.to_ascii_uppercase()),
            "deny_ip" => match read_ban_target(value) {
                Ok(BanTarget::Network { .. } | BanTarget::Range { .. }) => value.to_owned(),
                _ => return Err(format!("{value} is not an address, a network or a range")),
            },
            "nat_ip" => return Err(format!("add {value} to the option natNetworks instead")),
            _ => {
                let class = keyword
                    .strip_prefix("user_")
                    .ok_or("this kind of entry has no counterpart")?;
                let (nick, password) = value.rsplit_once(':').ok_or("the user has no password")?;
                return self.add_account(nick, password, class);
            }
        };
        self.import.bans.push(ban);
        Ok(())
    }

    fn add_account(&mut self, nick: &str, password: &str, credentials: &str) -> Result<(), String> {
        let class = match credentials {
            "admin" => "owner",
            "super" | "op" | "operator" => "operator",
            "user" | "reg" => "registered",
            other => {
                return Err(format!(
                    "{nick} has the credentials `{other}`, which have no counterpart"
                ));
            }
        };
        self.import.accounts.push(HubNewAccount {
            nick: nick.to_owned(),
            class: class.to_owned(),
            password: password.to_owned(),
        });
        Ok(())
    }
}

/// Runs a query with SQLite's own program, which also reads a database that uhub has open.
fn query<T: DeserializeOwned>(file: &Path, sql: &str) -> anyhow::Result<Vec<T>> {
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
    serde_json::from_slice(&output.stdout).context("parsing the output of sqlite3")
}
