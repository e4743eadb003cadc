//! A hub with registered users, a ban, a mute, a topic and a history, whose passwords are sealed.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::adc_user::AdcIdentity;
use crate::clock::{DEADLINE, eventually};
use crate::program::agent;
use crate::{AdcUser, Group};

fn owner() -> AdcIdentity {
    AdcIdentity::new("boss").with_password("secret")
}

fn log_in(port: u16, who: &AdcIdentity) -> anyhow::Result<AdcUser> {
    eventually("the hub lets them in", DEADLINE, || AdcUser::log_in(port, who))
}

/// Registers an owner, bans and mutes users, chats, and leaves one user logged in.
pub fn store_adc(group: &Group) -> anyhow::Result<()> {
    let mut put = Command::new(agent()?)
        .args(["adc", "account", "put", "boss", "owner", "--dir"])
        .arg(group.dir())
        .stdin(Stdio::piped())
        .spawn()
        .context("registering an owner")?;
    writeln!(put.stdin.take().context("its input")?, "secret")?;
    ensure!(put.wait()?.success(), "the owner is not registered");
    let ports = group.adc_member_ports();
    let mut boss = log_in(ports[0], &owner())?;
    let mut guest = log_in(ports[1], &AdcIdentity::new("guest"))?;
    boss.say("+topic old news")?;
    guest.expect("the topic", |line| line == "IINF DEold\\snews")?;
    boss.say("+reg carol operator pass2")?;
    boss.say("+ban mallory spam")?;
    boss.say("+mute guest")?;
    boss.say("words to keep")?;
    guest.expect("the owner's words", |line| line.contains(" words\\sto\\skeep"))?;
    let bans = group.succeed(&["adc", "bans"])?;
    ensure!(bans.contains("mallory"), "{bans}");
    Ok(())
}

/// Checks for everything that [`store_adc`] stored. Also works on a hub that was restored from a backup.
pub fn check_adc(group: &Group) -> anyhow::Result<()> {
    let ports = group.adc_member_ports();
    let carol = AdcIdentity::new("carol").with_password("pass2");
    let mut boss = log_in(ports[2], &owner())?;
    ensure!(
        boss.users[&boss.sid].contains(" CT16"),
        "he is no owner: {:?}",
        boss.users
    );
    for (what, field) in [
        ("the topic", "old\\snews"),
        ("what was said", "words\\sto\\skeep"),
    ] {
        if !boss.seen.iter().any(|line| line.contains(field)) {
            boss.expect(what, |line| line.contains(field))?;
        }
    }
    log_in(ports[0], &carol)?;
    let refused = AdcUser::log_in(ports[1], &AdcIdentity::new("mallory"));
    ensure!(
        refused.is_err_and(|error| format!("{error:#}").contains("ISTA 231")),
        "the ban is gone"
    );
    Ok(())
}
