//! A bot has a nick, commands and a token of its own, and responds once to each call, also across a failover.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Context as _, ensure};
use e2e::adc::ncdc::Ncdc;
use e2e::adc_user::AdcIdentity;
use e2e::admin::Reply;
use e2e::clock::{DEADLINE, eventually};
use e2e::machines::{MachineFault, address};
use e2e::process::Process;
use e2e::program::{guide_blocks, stock};
use e2e::{Group, Setup, Site};
use serde_json::{Value, json};

use crate::adc_owner::{ask, has_seen, hears, is_refused, log_in, start};

#[test]
fn ncdc_gets_one_response_from_the_guides_bot_before_and_after_a_failover() -> anyhow::Result<()> {
    Setup::adc().virtual_ip().on_machines(|machines| {
        let (leader, place) = (machines.await_whole()?, machines.scratch().to_owned());
        let add = [
            "adc",
            "bot",
            "add",
            "Sky",
            "--command",
            "weather=the weather in a city",
        ];
        let token = eventually("all members report their formats", DEADLINE, || {
            machines.run(leader, &add)
        })?;
        let (token_file, script) = (place.join("sky.token"), place.join("sky.sh"));
        fs::write(&token_file, token)?;
        let blocks = guide_blocks("hub-bots", "sh")?;
        let block = blocks.iter().find(|block| block.starts_with("#!"));
        fs::write(&script, block.context("no script")?)?;
        stock("jq", "jq")?;
        let mut command = Command::new("sh");
        command
            .arg(&script)
            .arg(&token_file)
            .arg(machines.data(leader).join("keys/authority.pem"))
            .arg(format!("{}:9421", Setup::VIRTUAL_IP));
        let bot = Process::start("the bot", command, place.join("sky.log"))?;
        bot.await_output("listening")?;

        // ncdc would wait 30 s to reconnect to the virtual IP, so it uses a machine that survives.
        let ncdc = Ncdc::start_at("ann", false, Ipv4Addr::UNSPECIFIED)?;
        ncdc.open(&format!("adc://{}:1511", address(leader % 3 + 1)))?;
        ncdc.hears("NIann")?;
        ncdc.hears("NISky")?;
        let call = |city: &str| {
            ncdc.say(&format!("!weather {city}"))?;
            ncdc.see(&format!("<Sky> It is sunny in {city}"))
                .with_context(|| bot.output())
        };
        call("Oslo")?;
        machines.lose(leader, MachineFault::CutOff)?;
        machines.kill(leader);
        call("Lima")?;
        // The bot handles its events in order, so a second response would have come before this one.
        call("Rome")?;
        let counts = ["Oslo", "Lima"].map(|city| ncdc.count(&format!("sunny\\sin\\s{city}")));
        ensure!(counts == [1, 1], "{counts:?}: {}", ncdc.log());
        Ok(())
    })
}

/// Sends a request to the leader, and retries it during an election as a bot does.
fn request(group: &Group, token: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Reply> {
    eventually("the leader responds", DEADLINE, || {
        let (leader, path) = (group.leader()?.admin_address, format!("/v1/adc/{path}"));
        let reply = match body {
            Some(body) => group.admin().change(&leader, &path, token, &body.to_string())?,
            None => group.admin().get_as(&leader, &path, token)?,
        };
        ensure!(![421, 503].contains(&reply.status), "{reply:?}");
        Ok(reply)
    })
}

#[test]
fn a_bot_alone_reads_its_calls_until_its_token_is_revoked() {
    let group = start(json!({"forbiddenWords": ["casino"]}));
    let ports = group.adc_member_ports();
    let mut ann = log_in(ports[0], &AdcIdentity::new("ann"));
    let add = |nick: &str, command: &str| {
        let add = || group.succeed(&["adc", "bot", "add", nick, "--command", command]);
        eventually("a new bot", DEADLINE, add).unwrap().trim().to_owned()
    };
    let (sky, other) = (add("[BOT]Sky", "weather=the forecast"), add("Dice", "roll"));
    assert!(group.cli("adc bot add Third --command kick").is_err());
    assert!(hears(&mut ann, "NI[BOT]Sky").contains(" CT1 "));
    is_refused(ports[0], &AdcIdentity::new("[bot]sky"), "ISTA 221");
    let get = |token: &str| request(&group, token, "events?from=0&waitSeconds=0", None).unwrap();
    let calls = |token: &str| {
        let page: Value = serde_json::from_str(&get(token).body).unwrap();
        let events = page["events"].as_array().unwrap().iter().cloned();
        Vec::from_iter(events.filter(|event| event["kind"] == "command" || event["kind"] == "private"))
    };
    let post =
        |token: &str, path: &str, body: Value| request(&group, token, path, Some(&body)).unwrap().status;

    let mut bob = log_in(ports[1], &AdcIdentity::new("bob"));
    let bot = bob.sid_of("[BOT]Sky").unwrap().to_owned();
    ask(&mut bob, "+help", "!weather: the forecast ([BOT]Sky)");
    ask(&mut bob, "!weather casino", "a word that this hub forbids");
    bob.say("!Weather Oslo").unwrap();
    bob.send(&format!("EMSG {0} {bot} psst PM{0}", bob.sid)).unwrap();
    hears(&mut bob, "psst");
    ask(&mut bob, "done", "done");
    let seen = calls(&sky);
    assert_eq!(
        json!([seen[0]["text"], seen[1]["text"], seen.len()]),
        json!(["weather Oslo", "psst", 2])
    );
    assert!(calls(&other).is_empty());

    let response = json!({"event": seen[1]["number"], "to": "bob", "private": true, "text": "yes?"});
    assert_eq!([0; 2].map(|_| post(&sky, "say", response.clone())), [200; 2]);
    assert_eq!(post(&sky, "say", json!({"text": "hello all"})), 200);
    hears(&mut bob, &format!("BMSG {bot} hello all"));
    let private = format!("DMSG {bot} {} yes? PM{bot}", bob.sid);
    assert_eq!(bob.seen.iter().filter(|line| **line == private).count(), 1);
    hears(&mut ann, "hello all");
    assert!(
        !has_seen(&ann, "Oslo") && !has_seen(&ann, "yes?"),
        "{:?}",
        ann.seen
    );
    assert_eq!(post(&sky, "bots", json!({"nick": "Boss", "token": "x"})), 403);
    assert_eq!(post(&sky, "orders", json!({"order": "mute", "nick": "bob"})), 200);
    group.cli_says("adc mutes", 0, "the bot [BOT]Sky").unwrap();

    group.cli("adc bot rm [BOT]Sky").unwrap();
    hears(&mut ann, &format!("IQUI {bot}"));
    assert_eq!([get(&sky).status, get(&other).status], [401, 200]);
    ask(&mut ann, "!weather Oslo", "There is no command");

    // A new token leaves the bot's commands as they are.
    group.cli("tokens revoke bot-dice").unwrap();
    group.cli("adc bot add Dice").unwrap();
    assert!(group.cli("adc bot ls").unwrap().contains("!roll"));
}

#[test]
fn read_token_with_the_name_of_a_bots_revoked_token_gets_none_of_its_calls() {
    let group = start(json!({}));
    let add = || group.cli("adc bot add Dice --command roll");
    let own = eventually("a new bot", DEADLINE, add).unwrap();
    let mut ann = log_in(group.adc_member_ports()[0], &AdcIdentity::new("ann"));
    ann.say("!roll secretly").unwrap();
    ask(&mut ann, "done", "done");
    let events = |token: &str| {
        request(&group, token.trim(), "events?from=0&waitSeconds=0", None)
            .unwrap()
            .body
    };
    assert!(events(&own).contains("secretly"));
    group.cli("tokens revoke bot-dice").unwrap();
    let seen = events(&group.cli("tokens create bot-dice --scope read").unwrap());
    assert!(seen.contains("done") && !seen.contains("secretly"), "{seen}");
}

#[test]
fn response_waits_for_a_user_whom_a_failover_has_disconnected() -> anyhow::Result<()> {
    let (group, ann) = (start(json!({})), AdcIdentity::new("ann"));
    let token = eventually("a new bot", DEADLINE, || group.cli("adc bot add Dice"))?;
    let _lost = log_in(group.adc_member_ports()[group.await_leader()? - 1], &ann);
    group.kill_leader()?;
    let message = json!({"to": "ann", "text": "six"});
    eventually("the message waits", DEADLINE, || {
        let reply = request(&group, token.trim(), "say", Some(&message))?;
        ensure!(reply.body.contains("reconnected"), "{reply:?}");
        Ok(())
    })?;
    hears(&mut log_in(group.adc_port(), &ann), "six");
    Ok(())
}
