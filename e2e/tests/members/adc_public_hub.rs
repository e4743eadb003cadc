//! The steps "Set up a public hub" of the guide work as written, and real clients survive each loss of the leader.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use e2e::adc::{Eiskalt, Ncdc};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{self, DEADLINE};
use e2e::machines::{MachineFault, Machines, address};
use e2e::program::{guide_blocks, stock};
use e2e::{AdcUser, Setup, Site, eventually};

use crate::adc_virtual_ip::{log_in, tracks_connections};

const ALL: [usize; 3] = [1, 2, 3];
const HUB: &str = "10.0.0.100:1511";

/// Runs a test on three machines that have the guide's configuration file.
fn on_the_guides_hub(test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let fields = serde_json::from_str(&guide_blocks("chat-hub", "json")?[0])?;
    Setup::adc().on_idle_machines(|machines| {
        for number in ALL {
            machines.configure(number, &fields)?;
            machines.start_configured(number)?;
        }
        machines.await_whole()?;
        test(machines)
    })
}

/// Runs the guide's `quorate-agent` commands on the first machine, and returns their output.
fn run_commands(machines: &Machines) -> anyhow::Result<String> {
    let mut printed = String::new();
    for line in guide_blocks("chat-hub", "sh")?.concat().lines() {
        let Some((before, words)) = line.split_once("quorate-agent ") else {
            continue;
        };
        let mut command = machines.command(1, &Vec::from_iter(words.split(' ')))?;
        if let Some(feeder) = before.strip_suffix("| ") {
            let mut feeder = Command::new("sh")
                .args(["-c", feeder])
                .stdout(Stdio::piped())
                .spawn()?;
            command.stdin(feeder.stdout.take().context("its output")?);
            feeder.wait()?;
        }
        let output = command.output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
        printed += &String::from_utf8(output.stdout)?;
    }
    Ok(printed)
}

#[test]
fn the_guide_leads_to_a_public_hub() -> anyhow::Result<()> {
    on_the_guides_hub(|machines| {
        let keyprint = eventually("the status names the keyprint", DEADLINE, || {
            let printed = run_commands(machines)?;
            let keyprint = printed
                .split_whitespace()
                .find(|word| word.starts_with("SHA256/"));
            keyprint.map(str::to_owned).context(printed.clone())
        })?;
        let owner = Ncdc::start_at("alice", false, Ipv4Addr::UNSPECIFIED)?;
        owner.open(&format!("adcs://{HUB}/?kp={keyprint}"))?;
        owner.hears("IGPA")?;
        owner.say("/password PASSWORD")?;
        owner.hears(" CT16")?;
        for line in guide_blocks("chat-hub", "text")?.concat().lines() {
            owner.say(line)?;
            let option = line.strip_prefix("+set ").and_then(|rest| rest.split(' ').next());
            owner.hears(&option.map_or("set\\sthe\\stopic".to_owned(), |option| {
                format!("Changed\\s{option}")
            }))?;
        }
        eventually("a guest is greeted", DEADLINE, || {
            let mut guest = AdcUser::log_in_at(HUB.parse()?, &AdcIdentity::new("guest"))?;
            guest.expect_prefix("IMSG Topic")?;
            ensure!(guest.seen.iter().any(|line| line.starts_with("IMSG Welcome")));
            Ok(())
        })
    })
}

/// The local end of the program's connection to the virtual IP.
fn connection_of(program: &str) -> anyhow::Result<Option<String>> {
    let mut ss = Command::new(stock("ss", "iproute2")?);
    ss.args(["-Htnp", "state", "established", "dst", HUB]);
    let sockets = e2e::process::run(ss, None)?;
    let socket = sockets.lines().find(|line| line.contains(program));
    Ok(socket
        .and_then(|line| line.split_whitespace().nth(2))
        .map(str::to_owned))
}

#[test]
fn real_clients_return_after_a_power_cut_a_transfer_and_a_stop() -> anyhow::Result<()> {
    on_the_guides_hub(|machines| {
        let (ncdc, eiskalt) = (
            Ncdc::start_at("ncdc", false, Ipv4Addr::UNSPECIFIED)?,
            Eiskalt::start_at("eiskalt", Ipv4Addr::UNSPECIFIED)?,
        );
        ncdc.open(&format!("adc://{HUB}"))?;
        ncdc.say("/set reconnect_timeout 3")?;
        eiskalt.open(&format!("adc://{HUB}"))?;
        let clients: [(&str, &dyn Fn() -> String); 2] =
            [("ncdc", &|| ncdc.log()), ("eiskalt", &|| eiskalt.log())];
        ncdc.hears("NIeiskalt")?;
        // The power cut comes first: later, the members' gauges also count connections that are closed.
        for fault in ["cut", "transfer", "stop"] {
            let leader = machines.await_whole()?;
            let mut writer = log_in(&address(leader % 3 + 1), fault)?;
            let before = [connection_of("ncdc")?, connection_of("eiskalt")?];
            ensure!(before.iter().all(Option::is_some), "{before:?}");
            if fault == "cut" {
                let mut others = ALL.into_iter().filter(|number| *number != leader);
                others.try_for_each(|number| tracks_connections(machines, number, 2))?;
            }
            let began = clock::now();
            match fault {
                "transfer" => drop(machines.at(leader).cli("members transfer --service adc")?),
                "stop" => machines.lose(leader, MachineFault::Drained)?,
                _ => machines
                    .lose(leader, MachineFault::CutOff)
                    .map(|()| machines.kill(leader))?,
            }
            for ((nick, _), before) in clients.iter().zip(before) {
                eventually("the client learns of it", DEADLINE, || {
                    ensure!(connection_of(nick)? != before, "{nick} keeps its connection");
                    Ok(())
                })?;
                println!("{fault}: {nick} knows after {:.1?}", began.elapsed());
                let (from, to) = (
                    writer.sid.clone(),
                    writer.sid_of(nick).context("it keeps its place")?.to_owned(),
                );
                writer.send(&format!("DMSG {from} {to} during-the-{fault} PM{from}"))?;
            }
            let mut away = Vec::from(clients);
            eventually("both get the message", DEADLINE, || {
                for (nick, _) in
                    away.extract_if(.., |(_, log)| log().contains(&format!("during-the-{fault}")))
                {
                    println!("{fault}: {nick} is back after {:.1?}", began.elapsed());
                }
                ensure!(away.is_empty(), "{} lacks it: {}", away[0].0, away[0].1());
                Ok(())
            })?;
            if fault == "cut" {
                machines.plug(leader, true)?;
                machines.start_configured(leader)?;
            }
        }
        Ok(())
    })
}
