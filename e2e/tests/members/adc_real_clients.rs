//! ncdc, eiskaltdcpp-daemon and an AirDC++-like client use one hub, each through a different member, while members are
//! killed, replaced and drained.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};

use e2e::adc::meeting::HubAddresses;
use e2e::adc::tls::key_print;
use e2e::adc::{Eiskalt, Meeting, Swarm, Uhub};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::pid;
use e2e::process::signal;
use e2e::{Group, Site};
use rustix::process::Signal;
use serde_json::json;

use crate::adc_owner::start;

/// Our own client on the member number `air`, ncdc on the next one, and eiskaltdcpp-daemon on the one after.
fn spread(group: &Group, air: usize) -> HubAddresses {
    let ports = group.adc_member_ports();
    let url = |member: usize| format!("adc://127.0.0.1:{}", ports[(member - 1) % ports.len()]);
    HubAddresses {
        ncdc: url(air + 1),
        eiskalt: url(air + 2),
        air: url(air),
        ncdc_is_active: true,
    }
}

/// The same scenario passes on uhub, which shows that it demands nothing specific to Quorate.
#[test]
fn clients_meet_on_uhub() {
    let uhub = Uhub::start().unwrap();
    let mut meeting = Meeting::start(HubAddresses::all_at(&uhub.url())).unwrap();
    meeting.everything().unwrap();
}

#[test]
fn clients_meet_on_three_members() {
    let group = start(json!({}));
    let mut meeting = Meeting::start(spread(&group, 3)).unwrap();
    meeting.everything().unwrap();
}

/// Over TLS, with the key print in the address; ncdc is passive here.
#[test]
fn clients_meet_over_tls_and_check_the_key_print() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    fs::write(&cert, made.cert.pem()).unwrap();
    fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let group = start(json!({"tls": {"certFile": cert, "keyFile": key}}));
    let places = spread(&group, 3);
    let print = key_print(made.cert.der());
    let secure = |url: &str| format!("{}/?kp={print}", url.replace("adc://", "adcs://"));
    let meet = || {
        let mut meeting = Meeting::start(HubAddresses {
            ncdc: secure(&places.ncdc),
            eiskalt: secure(&places.eiskalt),
            air: secure(&places.air),
            ncdc_is_active: false,
        })
        .unwrap();
        (meeting.everything(), meeting.eiskalt.is_alive())
    };
    // eiskaltdcpp-daemon sometimes crashes over TLS. In that case the scenario runs once more.
    let (mut met, is_alive) = meet();
    if !is_alive {
        met = meet().0;
    }
    met.unwrap();
}

/// The two clients on other members notice nothing. The third one comes back by itself.
#[test]
fn clients_continue_when_the_leader_is_killed() {
    let group = start(json!({}));
    let leader = group.leader().unwrap();
    // Our own client is the one on the leader.
    let mut meeting = Meeting::start(spread(&group, group.await_leader().unwrap())).unwrap();
    meeting.everything().unwrap();
    let sids = meeting.sids();
    let killed = group.kill_leader().unwrap();
    assert_eq!(killed.name, leader.name);
    meeting.talk_without_air().unwrap();
    meeting.air.logged_in(2).unwrap();
    meeting.all_here().unwrap();
    meeting.everything().unwrap();
    assert_eq!(meeting.sids(), sids, "every user has its former SID");
    meeting.stayed_connected().unwrap();
}

#[test]
fn clients_continue_when_a_follower_is_killed() {
    let group = start(json!({}));
    let follower = group.await_leader().unwrap() % 3 + 1;
    let mut meeting = Meeting::start(spread(&group, follower)).unwrap();
    meeting.talk().unwrap();
    let sids = meeting.sids();
    group.kill(&group.member_status(follower).unwrap()).unwrap();
    meeting.talk_without_air().unwrap();
    meeting.air.logged_in(2).unwrap();
    meeting.all_here().unwrap();
    meeting.everything().unwrap();
    assert_eq!(meeting.sids(), sids, "every user has its former SID");
    meeting.stayed_connected().unwrap();
}

/// No client loses its connection.
#[test]
fn clients_do_not_notice_a_transfer_of_leadership() {
    let group = start(json!({}));
    let mut meeting = Meeting::start(spread(&group, 3)).unwrap();
    meeting.talk().unwrap();
    let sids = meeting.sids();
    group.transfer().unwrap();
    meeting.everything().unwrap();
    assert_eq!(meeting.sids(), sids, "every user has its former SID");
    assert_eq!(meeting.air.view().losses, 0);
    meeting.stayed_connected().unwrap();
}

/// On SIGTERM a member tells its users to come back, and they do so at once.
#[test]
fn client_of_a_drained_member_is_told_when_to_come_back() {
    let group = start(json!({}));
    let leader = group.leader().unwrap();
    let mut meeting = Meeting::start(spread(&group, group.await_leader().unwrap())).unwrap();
    meeting.talk().unwrap();
    let sids = meeting.sids();
    signal(pid(&leader).unwrap(), Signal::TERM).unwrap();
    meeting.talk_without_air().unwrap();
    meeting.air.hears("IQUI").unwrap();
    meeting
        .air
        .until("was told when to come back", |view| {
            view.heard(" TL").then_some(())
        })
        .unwrap();
    meeting.air.logged_in(2).unwrap();
    meeting.all_here().unwrap();
    meeting.everything().unwrap();
    assert_eq!(meeting.sids(), sids, "every user has its former SID");
    meeting.stayed_connected().unwrap();
}

/// With ZLIF the initial user list arrives as a zlib stream, and everything after it is uncompressed.
#[test]
fn clients_that_request_compression_get_it_and_see_all_users() {
    const USERS: usize = 600;
    let group = start(json!({"connectionsPerAddressMax": 0}));
    let port = group.adc_member_ports()[0];
    let mut swarm = Swarm::new(vec![port], USERS).unwrap();
    swarm.log_in_all(100, DEADLINE).unwrap();
    let swarm_nicks: BTreeSet<String> = (0..USERS).map(|user| format!("user{user:05}")).collect();
    let who = AdcIdentity::new("unpacker");
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(b"HSUP ADBASE ADTIGR ADZLIF\n").unwrap();
    let mut lines = BufReader::new(stream.try_clone().unwrap());
    let mut next = move || {
        let mut line = String::new();
        assert!(
            lines.read_line(&mut line).unwrap() > 0,
            "the hub closed the connection"
        );
        let mut packed = String::new();
        if line == "IZON\n" {
            let mut stream = flate2::bufread::ZlibDecoder::new(&mut lines);
            stream.read_to_string(&mut packed).unwrap();
        }
        (line, packed)
    };
    let sid = loop {
        if let (line, _) = next()
            && let Some(sid) = line.strip_prefix("ISID ")
        {
            break sid.trim_end().to_owned();
        }
    };
    let inf = format!("BINF {sid} ID{} PD{} NIunpacker\n", who.cid, who.pid);
    stream.write_all(inf.as_bytes()).unwrap();
    let own = format!("BINF {sid} ");
    let (mut packed, mut plain) = (String::new(), String::new());
    while !plain.contains(&own) {
        let (line, stream) = next();
        packed.push_str(&stream);
        plain.push_str(&line);
    }
    let nicks = |text: &str| -> Vec<String> {
        let nick = |line: &str| Some(line.split(" NI").nth(1)?.split(' ').next()?.trim().to_owned());
        let infs = text.lines().filter(|line| line.starts_with("BINF "));
        infs.filter_map(nick).collect()
    };
    assert!(packed.ends_with("\nIZOF\n"));
    let (in_packed, in_plain) = (nicks(&packed), nicks(&plain));
    assert!(in_packed.len() >= 512 && in_packed.len() + in_plain.len() == USERS + 1);
    let seen: BTreeSet<String> = in_packed.into_iter().chain(in_plain).collect();
    assert!(seen.is_superset(&swarm_nicks));
    // A real client that requests compression also sees all users.
    let eiskalt = Eiskalt::start("packed").unwrap();
    let url = format!("adc://127.0.0.1:{port}");
    eiskalt.open(&url).unwrap();
    eventually("eiskaltdcpp sees all users", DEADLINE, || {
        let seen: BTreeSet<String> = eiskalt.users(&url)?.into_iter().collect();
        anyhow::ensure!(seen.is_superset(&swarm_nicks), "it sees {}", seen.len());
        Ok(())
    })
    .unwrap();
}
