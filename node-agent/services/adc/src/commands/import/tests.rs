//! What each text format yields. `e2e/tests/members/adc_import.rs` compares uhub's formats with a running uhub.

use expect_test::{Expect, expect};

use super::*;

const LEVELS: luadch::Levels = luadch::Levels {
    operator_level: 60,
    owner_level: 100,
};

fn read_all(files: &[&[u8]]) -> String {
    let mut found = Found::at(1000);
    for text in files {
        if let Err(error) = read_text(&mut found, "FILE", text.to_vec(), LEVELS) {
            return format!("{error}\n");
        }
    }
    found.drop_barred_accounts();
    let accounts = found
        .accounts
        .iter()
        .map(|one| format!("{} {:?} {:?}\n", one.class, one.nick, one.password));
    let bans = found.bans.iter().map(|target| format!("ban {target}\n"));
    let timed = found
        .timed_bans
        .iter()
        .map(|(target, seconds)| format!("ban {target} for {seconds} s\n"));
    let denied = found.denied.iter().map(|nick| format!("forbid {nick}\n"));
    let skipped = found.skipped.iter().map(|reason| format!("left out: {reason}\n"));
    accounts
        .chain(bans)
        .chain(timed)
        .chain(denied)
        .chain(skipped)
        .collect()
}

/// Also checks the files as Windows editors and old Macs save them.
fn check(files: &[&str], expected: Expect) {
    let savers: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.into(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
        |text| text.replace('\n', "\r").into(),
    ];
    for save in savers {
        let saved = Vec::from_iter(files.iter().map(|text| save(text)));
        expected.assert_eq(&read_all(&Vec::from_iter(saved.iter().map(Vec::as_slice))));
    }
}

#[test]
fn an_access_list_makes_no_account() {
    let list = "# rules\nuser_admin test:test\nadmin ann secret\nban_nick spammer\\#1 # loud\ndeny_nick guest\ndeny_nick a*\n";
    check(
        &[list],
        expect![[r#"
            ban nick:spammer#1
            forbid guest
            left out: FILE, line 2: uhub 0.4 and later ignore accounts in the access list: if you need this one, use `adc account put`
            left out: FILE, line 3: this kind of entry has no counterpart
            left out: FILE, line 6: in forbiddenNicks, the * of a* would stand for any text
        "#]],
    );
}

#[test]
fn mod_auth_simple_gives_only_the_accounts_that_uhub_admits() {
    let users = "bot ann x\nadmin Ann y\nOP \"bob b\" p\\#w # note\nadmin pest z\nreg root r\nreg noisy n\nking cy c\nadmin dee d\n";
    check(
        &[users, "ban_nick PEST\nban_nick noisy\ndeny_nick root\n"],
        expect![[r#"
            operator "bob b" "p#w"
            registered "noisy" "n"
            ban nick:PEST
            ban nick:noisy
            forbid root
            left out: FILE, line 1: ann has the credentials `bot`, which have no counterpart
            left out: FILE, line 2: uhub uses an earlier entry for Ann
            left out: FILE, line 7: the line must have credentials, a nick and a password
            left out: FILE, line 8: uhub reads nothing after an invalid line
            left out: account pest: the former hub refuses this nick, but here the account could log in
            left out: account root: the former hub refuses this nick, but here the account could log in
        "#]],
    );
}

#[test]
fn luadchs_tables_give_accounts_by_level_and_bans_with_their_times() {
    let users = r#"-- edited by hand
        return {
            { level = 100, nick = "dummy", password = "test", },
            { level = 100, nick = "ann", password = "old" },
            { is_bot = 1, level = 100, nick = "[BOT]Security", password = "x" },
            { ["level"] = 100; ["nick"] = 'boss'; ["password"] = [[a"b]] },
            --[[ { level = 100, nick = "gone", password = "x" },
            ]] { level = 80, nick = "b\\sb", password = "\195\164\"\x41", extra = { 1, -2.5, true } },
            { level = 55, nick = "ann", password = 1234 }, -- demoted
            { level = 0, nick = "cy", password = "x" },
        }"#;
    let bans = r#"local bans
        bans = {
            [ 1 ] = { nick = "pest", cid = "", ip = "192.0.2.7", start = 900, time = -60 },
            [ 2 ] = { nick = "noisy", start = 900, time = 160.0 },
            [ 3 ] = { nick = "forgiven", start = 900, time = 60 },
            [ 4 ] = { nick = "lasting", start = 900, time = 0, permanent = true },
        }
        return bans"#;
    check(
        &[users, bans],
        expect![[r#"
            owner "boss" "a\"b"
            operator "b b" "ä\"A"
            registered "ann" "1234"
            ban nick:pest
            ban 192.0.2.7
            ban nick:lasting
            ban nick:noisy for 60 s
            left out: FILE, entry 1: dummy is Luadch's sample account, whose password is public
            left out: FILE, entry 2: Luadch uses a later entry for ann
            left out: FILE, entry 7: cy has no level above that of unregistered users
        "#]],
    );
}

#[test]
fn a_damaged_table_is_refused_whole_with_its_line_and_without_its_passwords() {
    let table = "return {\n{ level = 20, nick = \"ann\", password = \"secret\" },\n}";
    for length in "return".len()..table.len() {
        let error = read_all(&[&table.as_bytes()[..length]]);
        assert!(error.starts_with("line ") && !error.contains("secret"), "{error}");
    }
    for (text, expected) in [
        (table.replace("secret\"", "secret"), "line 2: "),
        (table.replace("20", "os.exit()"), "line 2: "),
        (format!("return {}", "{".repeat(100_000)), "line 1: "),
        (
            "return { hub_name = \"x\" }".to_owned(),
            "it is not a list of users",
        ),
        ("LDC1\u{0}\u{1}".to_owned(), "it is neither"),
    ] {
        let error = read_all(&[text.as_bytes()]);
        assert!(error.starts_with(expected), "{error}");
    }
}
