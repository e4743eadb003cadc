//! A new hub is restored from another hub's backup. It has the same registered users, encrypted under another key.

use std::fs;

use e2e::adc_user::AdcIdentity;
use e2e::{Group, GroupOptions, Setup, Site};
use serde_json::json;

use crate::adc_owner::{has_seen, is_refused, log_in, register};

#[test]
fn hub_is_restored_with_the_users_bans_and_chat_history_of_another_one() {
    // Without a grace period, the new hub reserves no sessions for the old hub's users.
    let setup = Setup::adc().options(json!({ "graceSeconds": 0 }));
    let old = setup.local().unwrap();
    register(&old, "op", "owner");
    let op = AdcIdentity::new("op").with_password("secret");
    let bob = AdcIdentity::new("bob");
    let mut owner = log_in(old.adc_member_ports()[0], &op);
    let mut alice = log_in(old.adc_member_ports()[1], &AdcIdentity::new("alice"));
    drop(log_in(old.adc_member_ports()[2], &bob));
    owner.say("+topic news").unwrap();
    alice.expect_line("IINF DEnews").unwrap();
    alice.say("remember me").unwrap();
    owner.expect_part("remember\\sme").unwrap();
    old.cli("adc ban bob spam").unwrap();
    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("adc.backup");
    let said = old
        .cli(&format!("backup --service adc {}", file.display()))
        .unwrap();
    assert!(said.starts_with("adc group "), "{said}");
    let old_key = fs::read_to_string(old.dir().join("adc-password-key")).unwrap();
    drop((owner, alice, old));

    let options = GroupOptions {
        restore: Some(file),
        ..setup.group_options()
    };
    let new = Group::start_with(options).unwrap();
    let new_key = fs::read_to_string(new.dir().join("adc-password-key")).unwrap();
    assert_ne!(old_key, new_key);
    let ports = new.adc_member_ports();
    let mut owner = log_in(ports[0], &op);
    assert!(owner.users[&owner.sid].contains(" CT16"));
    let wrong = AdcIdentity::new("op").with_password("guess");
    is_refused(ports[1], &wrong, "ISTA 223");
    is_refused(ports[2], &bob, "ISTA 231");
    // Another client takes a nick that was in use in the old hub.
    let other = AdcIdentity {
        nick: "alice".to_owned(),
        ..AdcIdentity::new("another alice")
    };
    let mut alice = log_in(ports[1], &other);
    alice.lines_until_quiet(std::time::Duration::from_millis(300));
    let heard = |what: &str| has_seen(&alice, what);
    assert!(heard("DEnews") && heard("remember\\sme"), "{:?}", alice.seen);
    // The restored hub survives a failover like any other, for registered users too.
    new.kill_leader().unwrap();
    new.all_ready().unwrap();
    owner.lines_until_quiet(std::time::Duration::from_millis(10));
    drop(owner);
    log_in(ports[2], &op);
}
