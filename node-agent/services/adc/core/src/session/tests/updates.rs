//! What a user may change after the login.

use super::*;

#[test]
fn requirements_hold_for_guests_after_the_login() {
    let strict = strict_hub();
    let stays = |class, changes: &str| {
        let mut client = Client::with(strict.clone(), "192.0.2.7");
        client.sid().inf("NIme SS100 SL2").input(Input::Account(None));
        client
            .input(Input::Admitted(class))
            .line(&format!("BINF AAAB {changes}"));
        assert_eq!(
            client.said.contains("to\\sstay"),
            !client.said.contains("! Update")
        );
        !client.session.is_closed()
    };
    for changes in ["SS99", "SS", "SL1", "HN4", "SS100 SS0", "DEx SSmuch"] {
        assert!(
            !stays(Class::Guest, changes) && stays(Class::Registered, changes),
            "{changes}"
        );
    }
    assert!(stays(Class::Guest, "SS100 HN3") && stays(Class::Guest, "DEx"));
}

#[test]
fn a_new_nick_is_explained_and_not_relayed() {
    Client::normal().line("BINF AAAB NIother SS1").check(expect![[r#"
        < IMSG A\snick\scannot\schange\sduring\sa\ssession,\sso\syou\sare\sstill\sme.\sReconnect\sto\suse\sthe\snew\sone.
        ! Update("SS1")
    "#]]);
}

#[test]
fn a_status_for_all_users_counts_as_chat() {
    let mut client = Client::normal();
    for _ in 0..5 {
        client.line("BSTA AAAB 100 x");
    }
    assert_eq!(client.said.matches("! Relay").count(), 2);
}
