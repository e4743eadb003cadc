//! An owner polices and configures a running hub from the chat, at any member, and moves in from uhub.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::adc::tls::{client_config, key_print};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::program::stock;
use e2e::{AdcUser, Group, Setup, Site};
use operator_api::admin::hub::HubEvents;
use serde_json::{Value, json};

pub(crate) fn start(options: Value) -> Group {
    Setup::adc().options(options).local().unwrap()
}

fn token(group: &Group) -> String {
    fs::read_to_string(group.dir().join("token"))
        .unwrap()
        .trim()
        .to_owned()
}

fn order(group: &Group, order: &Value) {
    eventually("the leader takes the order", DEADLINE, || {
        let (leader, body) = (group.leader()?.admin_address, order.to_string());
        let reply = group
            .admin()
            .change(&leader, "/v1/adc/orders", &token(group), &body)?;
        ensure!(reply.status == 200, "{reply:?}");
        Ok(())
    })
    .unwrap();
}

pub(crate) fn log_in(port: u16, who: &AdcIdentity) -> AdcUser {
    eventually("a login", DEADLINE, || AdcUser::log_in(port, who)).unwrap()
}

/// Logs a guest in, which must succeed at the first attempt.
#[track_caller]
pub(crate) fn join(port: u16, nick: &str) -> AdcUser {
    AdcUser::log_in(port, &AdcIdentity::new(nick)).unwrap()
}

/// Registers a user from the command line.
pub(crate) fn register(group: &Group, nick: &str, class: &str) {
    let put = group.admin_command(&["adc", "account", "put", nick, class]);
    e2e::process::run(put.unwrap(), Some("secret\n")).unwrap();
}

pub(crate) fn registered(group: &Group, port: u16, nick: &str, class: &str) -> AdcUser {
    register(group, nick, class);
    log_in(port, &AdcIdentity::new(nick).with_password("secret"))
}

/// Checks that the hub refuses a login with a line that contains `part`.
#[track_caller]
pub(crate) fn is_refused(port: u16, who: &AdcIdentity, part: &str) {
    let refusal = format!("{:#}", AdcUser::log_in(port, who).unwrap_err());
    assert!(refusal.contains(part), "{refusal}");
}

/// Waits for a line that contains the text, and returns it with plain spaces.
pub(crate) fn hears(user: &mut AdcUser, text: &str) -> String {
    let plain = |line: &str| line.replace("\\s", " ");
    plain(&user.expect(text, |line| plain(line).contains(text)).unwrap())
}

pub(crate) fn ask(user: &mut AdcUser, command: &str, response: &str) -> String {
    user.say(command).unwrap();
    hears(user, response)
}

pub(crate) fn has_seen(user: &AdcUser, text: &str) -> bool {
    user.seen.iter().any(|line| line.contains(text))
}

/// Waits until the change of the options that sets this message of the day is in force.
fn await_motd(user: &mut AdcUser, text: &str) {
    eventually("the change is in force", DEADLINE, || {
        ensure!(ask(user, "+motd", "IMSG") == format!("IMSG {text}"));
        Ok(())
    })
    .unwrap();
}

/// The keyprint of the certificate that a member presents.
fn keyprint_at(port: u16) -> String {
    let shake = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut tls = rustls::ClientConnection::new(client_config(None)?, "hub.test".try_into()?)?;
        tls.complete_io(&mut stream)?;
        let chain = tls.peer_certificates().context("no certificate")?;
        Ok(key_print(&chain[0]))
    };
    eventually("a TLS handshake", DEADLINE, shake).unwrap()
}

#[test]
fn operators_find_and_hold_users_and_talk_among_themselves() {
    let group = start(json!({}));
    let ports = group.adc_member_ports();
    let mut op = registered(&group, ports[0], "op", "operator");
    let mut other = registered(&group, ports[1], "other", "operator");
    let mut ann = log_in(ports[1], &AdcIdentity::new("ann"));
    let first = AdcIdentity::new("pest").at(7);
    let mut pest = log_in(ports[2], &first);
    ask(&mut pest, "spam", "spam");
    ask(&mut pest, &"x\\n".repeat(30), "at most 30 lines");
    drop(pest);
    hears(&mut op, "IQUI");
    let seen = ask(&mut op, "+seen 127.0.0.7", "pest:");
    assert!(seen.contains(&first.cid) && seen.ends_with("left"), "{seen}");
    ask(&mut ann, "+seen pest", "You may not do this");
    assert!(group.cli("adc logins").unwrap().contains(&first.cid));
    let log = fs::read_to_string(group.member_dir("adc-2").join("log")).unwrap();
    assert!(log.contains(&first.cid), "{log}");

    ask(&mut op, "+mute pest 1h", "muted pest");
    ask(&mut op, "+mutes", "pest, until");
    ask(&mut op, "+clearhistory", "cleared the chat history");
    let again = AdcIdentity {
        nick: "pest2".to_owned(),
        ..first
    };
    let mut pest = log_in(ports[2], &again);
    ask(&mut pest, "loud", "You are muted");
    assert!(!has_seen(&pest, "spam"), "{:?}", pest.seen);
    pest.send(&format!("DMSG {} {} loud", pest.sid, ann.sid)).unwrap();
    hears(&mut pest, "You are muted");
    op.say("+op between us").unwrap();
    hears(&mut other, "[operators] <op> between us");
    op.say("+announce all is well").unwrap();
    hears(&mut ann, "Announcement: all is well");
    assert!(
        !has_seen(&ann, "between") && !has_seen(&ann, "loud"),
        "{:?}",
        ann.seen
    );

    for host in 0..=100 {
        op.say(&format!("+ban 192.0.2.{host} 1h")).unwrap();
    }
    hears(&mut op, "banned address 192.0.2.100/32");
    ask(&mut op, "+bans", "101: address 192.0.2.100/32");
    hears(&mut op, "There are 1 more bans");
    let impostor = AdcIdentity::new(&format!("sid:{}", ann.sid));
    is_refused(ports[0], &impostor, "ISTA 221");
}

#[test]
fn an_owner_changes_options_and_rights_from_the_chat_of_a_follower() {
    let group = start(json!({"natNetworks": ["127.0.0.9/32"], "natAddress": "203.0.113.1"}));
    let port = group.adc_member_ports()[group.await_leader().unwrap() % 3];
    let mut boss = registered(&group, port, "boss", "owner");
    let mut member = registered(&group, port, "member", "registered");
    let mut guest = log_in(port, &AdcIdentity::new("guest").at(9));
    assert!(
        guest.users[&guest.sid].contains("I4203.0.113.1") && guest.users[&boss.sid].contains("I4127.0.0.1")
    );
    ask(&mut member, "+set motd mine", "You may not do this");
    ask(
        &mut boss,
        "+set usersMax 0",
        "failed: usersMax is 0: it must be at least 1",
    );
    ask(&mut boss, "+set usersMux 5", "usersMux");
    ask(&mut boss, "+set usersFile x", "cannot be shown or changed");
    for right in ["chat", "private", "search", "download"] {
        ask(&mut boss, &format!("+set {right}ClassMin registered"), "Changed");
    }
    ask(&mut boss, r#"+set forbiddenWords ["casino"]"#, "Changed");
    ask(&mut boss, r#"+set forbiddenNicks ["admin*"]"#, "Changed");
    ask(&mut boss, "+set tlsClassMin operator", "Changed");
    ask(&mut boss, "+set motd 42", "Changed");
    ask(&mut boss, "+set motd", "motd: \"42\"");
    await_motd(&mut boss, "42");
    group.cli_says("config history", 0, "+set by boss").unwrap();

    let (from, to) = (guest.sid.clone(), member.sid.clone());
    for (line, refused) in [
        (format!("BMSG {from} denied"), "to write in the main chat"),
        (
            format!("DMSG {from} {to} denied PM{from}"),
            "to send private messages",
        ),
        (format!("BSCH {from} ANdenied"), "to search"),
        (format!("DCTM {from} {to} ADC/1.0 1412 denied"), "to download"),
    ] {
        guest.send(&line).unwrap();
        hears(&mut guest, refused);
    }
    guest
        .send(&format!("DMSG {from} {} please PM{from}", boss.sid))
        .unwrap();
    hears(&mut boss, "please");
    // A passive user can still download from the guest.
    member.send(&format!("DRCM {to} {from} ADC/1.0 upload")).unwrap();
    hears(&mut guest, "DRCM");
    guest
        .send(&format!("DCTM {from} {to} ADC/1.0 1412 upload"))
        .unwrap();
    hears(&mut member, "1412 upload");
    assert!(!has_seen(&member, "denied"), "{:?}", member.seen);
    ask(&mut member, "my CASINO", "a word that this hub forbids");
    is_refused(port, &AdcIdentity::new("Admin2"), "ISTA 221");
    redirects_the_owner_to_tls(&group, port);
}

/// Checks that `boss` is sent to `adcs://` before any password, with the keyprint that all members and `status` have.
fn redirects_the_owner_to_tls(group: &Group, port: u16) {
    let mut plain = AdcUser::connect(port, [127, 0, 0, 1].into()).unwrap();
    plain.greet().unwrap();
    plain.identify(&AdcIdentity::new("boss")).unwrap();
    let keyprint = keyprint_at(port);
    hears(&mut plain, &format!(" RDadcs://127.0.0.1:{port}/?kp={keyprint} "));
    assert!(!has_seen(&plain, "IGPA"));
    assert!(
        group
            .adc_member_ports()
            .into_iter()
            .all(|port| keyprint_at(port) == keyprint)
    );
    assert!(group.cli("status").unwrap().contains(&keyprint));
}

#[test]
fn the_rules_hold_for_statuses_descriptions_disguises_and_passwords() {
    let group =
        start(json!({"forbiddenWords": [" casino "], "tlsClassMin": "owner", "selfRegistration": true}));
    let ports = group.adc_member_ports();
    let mut op = registered(&group, ports[0], "op", "operator");
    let mut pest = log_in(ports[1], &AdcIdentity::new("pest"));
    let sid = pest.sid.clone();
    pest.send(&format!("BINF {sid} DEmy\\scasino SS7")).unwrap();
    hears(&mut pest, "Your description is not shown");
    assert_eq!(hears(&mut op, "SS7"), format!("BINF {sid} SS7"));
    ask(&mut op, "+mute pest", "muted pest");
    // A message that is on its way to the log when the mute is committed gets no response.
    group.await_applied().unwrap();
    ask(&mut pest, "early", "You are muted");
    pest.send(&format!("BSTA {sid} 100 loud")).unwrap();
    hears(&mut pest, "You are muted");
    pest.send(&format!("DSTA {sid} {} 141 loud TO7", op.sid)).unwrap();
    hears(&mut op, "141 (withheld) TO7");
    assert!(!has_seen(&op, "loud"), "{:?}", op.seen);

    let mut disguised = log_in(ports[2], &AdcIdentity::new("e\u{200b}ve"));
    ask(&mut op, "+ban eve 1h", "check its spelling");
    hears(&mut disguised, "Please log in again");
    is_refused(ports[2], &AdcIdentity::new("Ev\u{200c}e"), "ISTA 221");

    let mut guest = log_in(ports[2], &AdcIdentity::new("guest"));
    ask(&mut guest, "+regme first", "you are registered");
    let options = json!({"service": {"kind": "adc", "tlsClassMin": "registered", "motd": "TLS only"}});
    group.cli_with_file("config apply --yes", &options).unwrap();
    await_motd(&mut guest, "TLS only");
    ask(&mut guest, "+regme second", "only over TLS");
    let audit = group.cli("adc audit").unwrap();
    assert_eq!(audit.matches("registered guest").count(), 1);
}

#[test]
fn promotion_with_a_new_password_disconnects_the_user() {
    let group = start(json!({}));
    let port = group.adc_port();
    let mut owner = registered(&group, port, "own", "owner");
    let mut bob = registered(&group, port, "bob", "registered");
    ask(
        &mut owner,
        "+reg bob operator another",
        "registered bob as operator",
    );
    hears(&mut bob, "Your account was changed");
}

#[test]
fn password_that_is_replaced_after_the_challenge_admits_no_client() -> anyhow::Result<()> {
    let group = start(json!({}));
    let port = group.adc_port();
    let mut owner = registered(&group, port, "own", "owner");
    ask(&mut owner, "+reg bob operator former", "registered bob");
    // A member that has yet to apply the registration tells the client to log in again.
    let (mut bob, challenge) = eventually("a challenge", DEADLINE, || {
        let mut bob = AdcUser::connect(port, std::net::Ipv4Addr::LOCALHOST)?;
        bob.greet()?;
        bob.identify(&AdcIdentity::new("bob"))?;
        let challenge = bob.expect_prefix("IGPA ")?;
        Ok((bob, challenge))
    })?;
    ask(&mut owner, "+unreg bob", "bob");
    ask(&mut owner, "+reg bob operator another", "registered bob");
    bob.answer_challenge(&challenge, "former")?;
    ensure!(bob.wait_until_in().is_err());
    Ok(())
}

#[test]
fn a_renamed_account_keeps_its_class_and_password() {
    let group = start(json!({}));
    let port = group.adc_port();
    let mut boss = registered(&group, port, "boss", "owner");
    let mut ann = registered(&group, port, "ann", "operator");
    ask(&mut ann, "+rename boss fool", "You may not do this");
    ask(&mut boss, "+rename ann Anna", "renamed the account ann to Anna");
    hears(&mut ann, "Your account is called Anna now");
    hears(&mut ann, "Please log in again");
    let mut guest = log_in(port, &AdcIdentity::new("Anne"));
    group.cli("adc account rename anna Anne").unwrap();
    hears(&mut guest, "This nick is registered now");
    let anne = log_in(port, &AdcIdentity::new("Anne").with_password("secret"));
    assert!(anne.users[&anne.sid].contains(" CT4"));
    let former = log_in(port, &AdcIdentity::new("ann"));
    assert!(!former.users[&former.sid].contains(" CT"));
}

#[test]
fn the_users_file_undoes_neither_a_new_password_nor_a_dismissal() {
    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("users.json");
    let write = |users: &[(&str, &str, &str)]| {
        let many = (0..1500)
            .map(|number| json!({"nick": format!("u{number}"), "password": "x", "class": "registered"}));
        let users = users
            .iter()
            .map(|(nick, password, class)| json!({"nick": nick, "password": password, "class": class}));
        fs::write(
            place.path().join("new"),
            Value::from_iter(users.chain(many)).to_string(),
        )
        .unwrap();
        fs::rename(place.path().join("new"), &file).unwrap();
    };
    write(&[
        ("ann", "leaked", "operator"),
        ("bob", "b", "operator"),
        ("cy", "c", "operator"),
        ("eve", "e", "operator"),
        ("dee", "d", "owner"),
    ]);
    let group = start(json!({ "usersFile": file }));
    let port = group.adc_port();
    for (nick, password) in [("ann", "leaked"), ("cy", "c")] {
        let mut user = log_in(port, &AdcIdentity::new(nick).with_password(password));
        ask(&mut user, "+passwd fresh", "you are registered");
    }
    group.cli("adc account rm bob").unwrap();
    let mut owner = log_in(port, &AdcIdentity::new("dee").with_password("d"));
    ask(&mut owner, "+reg eve operator reset", "registered eve");
    write(&[
        ("fay", "f", "registered"),
        ("ann", "leaked", "registered"),
        ("bob", "b", "operator"),
        ("dee", "d", "owner"),
    ]);
    // A new leader reads the file at once.
    group.transfer().unwrap();
    let accounts = group.await_cli("adc account ls", 0, "fay").unwrap();
    assert!(!accounts.contains("operator"), "{accounts}");
    log_in(port, &AdcIdentity::new("ann").with_password("fresh"));
    assert!(group.cli("adc audit").unwrap().lines().count() < 12);
}

#[test]
fn a_bot_continues_its_events_at_the_next_leader() {
    let group = start(json!({}));
    let events = |query: &str| {
        let read = || {
            let path = format!("/v1/adc/events?{query}");
            let reply = group
                .admin()
                .get_as(&group.leader()?.admin_address, &path, &token(&group))?;
            serde_json::from_str::<HubEvents>(&reply.body).context(reply.body)
        };
        eventually("the leader responds", DEADLINE, read).unwrap()
    };
    let anonymous = group.admin().get(group.admin_port(0), "/v1/adc/events", "*/*");
    assert_eq!(anonymous.unwrap().status, 401);
    // An order that needs the newest format, so that the events begin.
    order(&group, &json!({"order": "clearHistory"}));
    let from = events("waitSeconds=0").next;
    let mut ann = log_in(group.adc_member_ports()[0], &AdcIdentity::new("ann"));
    let login = events(&format!("from={from}"));
    assert_eq!((login.events[0].kind.as_str(), login.events.len()), ("login", 1));
    ask(&mut ann, "hello bot", "hello bot");
    group.transfer().unwrap();
    let chat = events(&format!("from={}", login.next));
    assert_eq!((chat.events[0].text.as_str(), chat.missed), ("hello bot", false));
    let nick = format!("cid:{}", chat.events[0].cid.as_ref().unwrap());
    order(
        &group,
        &json!({"order": "tell", "nick": nick, "text": "hello ann"}),
    );
    hears(&mut ann, "IMSG hello ann");
    let foreign = events("from=1000000");
    assert_eq!((foreign.missed, foreign.next), (true, chat.next));
}

pub(crate) fn run(directory: &Path, package: &str, line: &str) -> Vec<u8> {
    let (program, arguments) = line.split_once(' ').unwrap();
    let mut command = Command::new(stock(program, package).unwrap());
    command.args(arguments.split(' ')).current_dir(directory);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    output.stdout
}

#[test]
fn a_hub_moves_in_with_its_users_bans_and_old_certificate() {
    let place = tempfile::tempdir().unwrap();
    let (place, path) = (place.path(), |name: &str| {
        place.path().join(name).display().to_string()
    });
    let openssl = |line: &str| run(place, "openssl", &format!("openssl {line}"));
    openssl("ecparam -name prime256v1 -genkey -out key.pem");
    openssl("req -new -key key.pem -subj /CN=hub -out request.pem");
    openssl("x509 -req -in request.pem -days 30 -signkey key.pem -out cert.pem");
    let group = start(json!({"tls": {"certFile": path("cert.pem"), "keyFile": path("key.pem")}}));
    let keyprint = key_print(&openssl("x509 -in cert.pem -outform DER"));
    assert!(group.cli("status").unwrap().contains(&keyprint));

    for line in [
        "create",
        "add boss p|w admin",
        "add ann one user",
        "add Ann two op",
        "add taken x op",
    ] {
        run(place, "uhub", &format!("uhub-passwd users.db {line}"));
    }
    let mut list = fs::File::create(path("users.conf")).unwrap();
    writeln!(
        list,
        "# bans\nban_nick pest\ndeny_ip 127.0.0.7-127.0.0.9\ndeny_ip nonsense\nuser_op old:timer"
    )
    .unwrap();
    let port = group.adc_port();
    registered(&group, port, "taken", "registered");
    let import = |flags: &[&str]| {
        let output =
            group.command(&[&["adc", "import", &path("users.db"), &path("users.conf")], flags].concat());
        let output = output.unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stdout).unwrap()
    };
    let plan = import(&["--dry-run"]);
    let named = Vec::from_iter(plan.lines().filter(|line| line.starts_with("would add the ")));
    assert_eq!(named, ["would add the owner boss"]);
    assert!(plan.contains("would add 2 accounts and 2 bans"), "{plan}");
    let report = import(&[]);
    for part in [
        "added 2 accounts and 2 bans",
        "line 5: uhub 0.4 and later ignore",
        "line 4: nonsense",
        "account Ann: ",
        "account taken: ",
    ] {
        assert!(report.contains(part), "{report}");
    }
    assert!(import(&[]).contains("added 0 accounts and 0 bans; the hub already had 4"));
    let boss = log_in(port, &AdcIdentity::new("boss").with_password("p|w"));
    assert!(boss.users[&boss.sid].contains(" CT16"));
    log_in(port, &AdcIdentity::new("taken").with_password("secret"));
    for banned in [AdcIdentity::new("Pest"), AdcIdentity::new("neighbour").at(8)] {
        is_refused(port, &banned, "ISTA 231");
    }
}

#[test]
fn plain_login_that_began_before_the_tls_rule_is_sent_to_tls() {
    let group = start(json!({}));
    let (port, who) = (group.adc_member_ports()[0], AdcIdentity::new("ann"));
    order(
        &group,
        &json!({"order": "putAccount", "nick": "ann", "class": "registered", "password": "secret"}),
    );
    let mut boss = registered(&group, port, "boss", "owner");
    let mut ann = AdcUser::connect(port, who.address).unwrap();
    ann.greet().unwrap();
    ann.identify(&who).unwrap();
    let challenge = hears(&mut ann, "IGPA ");
    ask(&mut boss, "+set tlsClassMin registered", "Changed");
    ask(&mut boss, "+set motd 42", "Changed");
    await_motd(&mut boss, "42");
    ann.answer_challenge(&challenge, "secret").unwrap();
    let refusal = ann.wait_until_in().unwrap_err().to_string();
    assert!(refusal.contains("ISTA 262"), "{refusal}");
}

#[test]
fn users_file_that_is_tried_and_rolled_back_revives_no_removed_account() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let file_of = |nick: &str| {
        let file = dir.path().join(nick);
        fs::write(&file, json!([{"nick": nick, "password": "secret", "class": "registered"}, {"nick": format!("{nick}2"), "password": "secret", "class": "registered"}]).to_string()).unwrap();
        file
    };
    let group = start(json!({"usersFile": file_of("bob")}));
    group.await_cli("adc account ls", 0, "bob2")?;
    group.cli("adc account rm bob")?;
    let tried = json!({"service": {"kind": "adc", "usersFile": file_of("ann")}});
    group.cli_with_file("config apply --try 8s", &tried)?;
    group.await_cli("adc account ls", 0, "ann2")?;
    let accounts = group.await_cli("adc account ls", 0, "bob2")?;
    ensure!(accounts.matches("bob").count() == 1, "{accounts}");
    Ok(())
}
