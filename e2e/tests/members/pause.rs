//! Members that are paused for a while, one or all, lose nothing and recover by themselves when they resume.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::group::pid;
use e2e::process::signal;
use e2e::scenario::{DOWNLOAD_WITHIN, serve};
use e2e::{Client, Group, Setup, eventually};
use operator_api::MemberStatus;
use rustix::process::Signal;

/// Longer than any lease or election, and shorter than any client's timeout.
const PAUSE: Duration = Duration::from_secs(3);
const IMAGE_BYTES: usize = 24 * MIB;

fn wait_out_the_pause() -> anyhow::Result<()> {
    let since = e2e::clock::now();
    eventually("the pause is over", DEADLINE, || {
        anyhow::ensure!(since.elapsed() >= PAUSE);
        Ok(())
    })
}

/// Pauses members during a download and then resumes them. Checks that the file arrives and nothing stored is lost.
fn pause_during_download(
    group: &Group,
    paused: &[MemberStatus],
    client: Client,
    content: &[u8],
) -> anyhow::Result<()> {
    let signal_all = |with| paused.iter().try_for_each(|member| signal(pid(member)?, with));
    let mut download = group.start_download(client, "image.bin")?;
    eventually("the download runs", DEADLINE, || {
        anyhow::ensure!(download.arrived() > MIB as u64);
        Ok(())
    })?;
    signal_all(Signal::STOP)?;
    assert!(
        download.process().ended()?.is_none(),
        "the download was over before the pause"
    );
    wait_out_the_pause()?;
    signal_all(Signal::CONT)?;
    download.ends_identical(content, DOWNLOAD_WITHIN)?;
    group.all_ready()?;
    for member in paused {
        let now = group.status_of(&member.name)?;
        assert_eq!(now.pid, member.pid, "{} was restarted", member.name);
    }
    Ok(())
}

#[test]
fn paused_follower_blocks_no_client_and_catches_up() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 1, IMAGE_BYTES)?;
    for client in [Client::TftpHpa, Client::Curl { block_size: 512 }] {
        let leader = group.all_ready()?;
        let mut others: Vec<_> = group.statuses().into_iter().flatten().collect();
        others.retain(|status| status.name != leader.name);
        pause_during_download(&group, &others[..1], client, &content)?;
    }
    Ok(())
}

#[test]
fn group_that_is_paused_as_a_whole_resumes() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 2, IMAGE_BYTES)?;
    let small = random_bytes(3, 1000);
    group.put("small.bin", &small)?;
    for client in [
        Client::TftpHpa,
        Client::Atftp,
        Client::Busybox { block_size: 512 },
    ] {
        group.all_ready()?;
        let all: Vec<_> = group.statuses().into_iter().flatten().collect();
        assert_eq!(all.len(), 3);
        pause_during_download(&group, &all, client, &content)?;
        assert_eq!(group.get("small.bin")?, small);
    }
    Ok(())
}

/// After a pause, the server reads the client's packets before its timers fire. Otherwise it would retransmit
/// acknowledged blocks, which some clients treat as an error.
#[test]
fn ack_received_during_a_pause_is_read_before_any_retransmission() -> anyhow::Result<()> {
    const OACK: u8 = 6;
    const DATA: u8 = 3;
    let group = Setup::tftp().members(1).local()?;
    group.put("small.bin", &random_bytes(4, 1000))?;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect((Ipv4Addr::LOCALHOST, group.tftp_port()))?;
    socket.set_read_timeout(Some(DEADLINE))?;
    let mut packet = [0; 600];
    let mut receive = || {
        let length = socket.recv(&mut packet).unwrap();
        packet[1..length.min(4)].to_vec()
    };
    socket.send(b"\0\x01small.bin\0octet\0tsize\x000\0")?;
    assert_eq!(receive()[0], OACK);
    let leader = group.signal_leader(Signal::STOP)?;
    socket.send(&[0, 4, 0, 0])?;
    wait_out_the_pause()?;
    signal(pid(&leader)?, Signal::CONT)?;
    assert_eq!(receive(), [DATA, 0, 1]);
    socket.send(&[0, 4, 0, 1])?;
    assert_eq!(receive(), [DATA, 0, 2]);
    socket.send(&[0, 4, 0, 2])?;
    Ok(())
}
