//! After an import, the hub admits each visitor with no more rights than a running uhub with the same files does.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use e2e::AdcUser;
use e2e::Site as _;
use e2e::adc::uhub::Uhub;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::program::stock;
use serde_json::json;

use crate::adc_owner::{is_refused, run, start};

const SIMPLE: &str = r#"# credentials, nick, password
ADMIN chief p\#w # the owner
op "two words" "a b"
reg slash a\b\#c
reg ann first
admin Ann second
admin pest secret
admin root secret
king cy secret
admin late secret
"#;

const ACCESS_LIST: &str = r"user_admin test:test
ban_nick spammer\#1 # loud
ban_nick pest
deny_nick root
deny_nick guest
";

/// What a hub does with a visitor, who gives the password if the hub asks for one.
fn outcome(port: u16, nick: &str, password: &str) -> &'static str {
    let who = AdcIdentity::new(nick);
    let mut user = AdcUser::connect(port, Ipv4Addr::LOCALHOST).unwrap();
    user.greet().unwrap();
    user.identify(&who).unwrap();
    let own = format!("BINF {} ", user.sid);
    let is_result = |line: &str| line.starts_with(&own) || line.starts_with("ISTA 2");
    let mut line = user
        .expect("a response", |line| is_result(line) || line.starts_with("IGPA "))
        .unwrap();
    if line.starts_with("IGPA ") {
        user.answer_challenge(&line, password).unwrap();
        line = user.expect("a response", is_result).unwrap();
    }
    let client_type = line
        .split(' ')
        .find_map(|field| field.strip_prefix("CT")?.parse::<u8>().ok());
    match client_type {
        _ if line.starts_with("ISTA") => "refused",
        Some(16..) => "owner",
        Some(4..) => "operator",
        Some(_) => "registered",
        None => "guest",
    }
}

#[test]
fn each_visitor_has_the_rights_that_uhub_gives() {
    let place = tempfile::tempdir().unwrap();
    let path = |name: &str| place.path().join(name).display().to_string();
    let long = "x".repeat(64);
    fs::write(path("users.txt"), format!("reg long {long}tail\n{SIMPLE}")).unwrap();
    fs::write(path("users.conf"), ACCESS_LIST).unwrap();
    for line in [
        "create",
        "add boss secret admin",
        "add deputy secret super",
        "add ann third admin",
    ] {
        run(place.path(), "uhub", &format!("uhub-passwd users.db {line}"));
    }
    let mut uhub = Uhub::start().unwrap();
    let plugin = |name: &str, file: &str| {
        format!(
            "plugin /usr/lib/uhub/mod_auth_{name}.so \"file={}\"\n",
            path(file)
        )
    };
    uhub.restart_with(
        &(plugin("simple", "users.txt") + &plugin("sqlite", "users.db")),
        ACCESS_LIST,
    )
    .unwrap();
    let group = start(json!({}));
    let files = ["users.txt", "users.db", "users.conf"].map(path);
    let report = eventually("an import", DEADLINE, || {
        let output = group.command(&["adc", "import", &files[0], &files[1], &files[2]])?;
        anyhow::ensure!(!output.stdout.is_empty(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    })
    .unwrap();
    let port = group.adc_port();
    group.await_applied().unwrap();
    for (nick, password, expected) in [
        ("chief", "p#w", "owner"),
        ("two words", "a b", "operator"),
        ("slash", "ab\\", "registered"),
        ("long", long.as_str(), "registered"),
        ("Ann", "second", "refused"),
        ("ann", "first", "registered"),
        ("boss", "secret", "owner"),
        ("deputy", "secret", "operator"),
        ("late", "secret", "guest"),
        ("test", "test", "guest"),
        ("pest", "secret", "refused"),
        ("root", "secret", "refused"),
        ("spammer#1", "", "refused"),
        ("spammer", "", "guest"),
        ("Guest", "", "refused"),
    ] {
        let outcomes = [uhub.port(), port].map(|port| outcome(port, nick, password));
        assert_eq!(outcomes, [expected; 2], "{nick} at uhub and here, after {report}");
    }
    is_refused(port, &AdcIdentity::new("guest"), "choose\\\\sanother");
}

#[test]
fn bans_in_uhubs_database_are_imported_once_and_an_empty_table_is_no_error() {
    let group = start(json!({}));
    let database = group.scratch().join("users.db").display().to_string();
    let import_after = |sql: &str| {
        let done = Command::new(stock("sqlite3", "sqlite3").unwrap())
            .args([&database, sql])
            .status();
        assert!(done.unwrap().success());
        eventually("an import", DEADLINE, || {
            group.succeed(&["adc", "import", &database])
        })
        .unwrap()
    };
    import_after(
        "CREATE TABLE users (nickname, password, credentials); CREATE TABLE bans (cid, nickname, expiry)",
    );
    let rows =
        "INSERT INTO bans VALUES ('', 'pest', 0), ('', 'Noisy', unixepoch() + 3600), ('', 'forgiven', 1)";
    assert!(import_after(rows).contains("added 0 accounts and 2 bans"));
    assert!(import_after("SELECT 1 WHERE 0").contains("0 bans; the hub already had 2"));
    for (nick, status) in [("pest", "ISTA 231"), ("noisy", "ISTA 232")] {
        is_refused(group.adc_port(), &AdcIdentity::new(nick), status);
    }
}

#[test]
fn import_in_two_commands_makes_no_banned_nick_an_owner() {
    let group = start(json!({}));
    let import = |line: &str| {
        let file = group.scratch().join("users.conf");
        fs::write(&file, line).unwrap();
        group.succeed(&["adc", "import", &file.to_string_lossy()])
    };
    eventually("an import", DEADLINE, || import("ban_nick evil")).unwrap();
    import("admin evil secret").unwrap_err();
    is_refused(group.adc_port(), &AdcIdentity::new("evil"), "ISTA 231");
    import("admin boss secret").unwrap();
    import("ban_nick boss").unwrap_err();
}
