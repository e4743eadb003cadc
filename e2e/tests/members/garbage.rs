//! Whatever garbage arrives at a group's ports, its members stay up, their memory stays bounded, and downloads keep
//! working.

#![allow(clippy::cast_possible_truncation, reason = "the numbers are small, or noise")]

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::process::resident_bytes;
use e2e::scenario::serve;
use e2e::wire::{ack, request};
use e2e::{Client, Group, Site as _, eventually};

/// Allowed memory growth of a member: enough for a thousand sessions, connections and their buffers.
const GROWTH_BYTES_MAX: u64 = 200 << 20;

fn pids(group: &Group) -> anyhow::Result<Vec<u32>> {
    eventually("all members respond", DEADLINE, || group.pids())
}

/// Sends garbage, then checks that no member was restarted or
/// uses much more memory, and that a download works.
fn survives(name: &str, attack: impl FnOnce(&Group) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 1, 2 * MIB)?;
    let mut before = Vec::new();
    for pid in pids(&group)? {
        before.push((pid, resident_bytes(pid)?));
    }
    let leader = group.leader()?;
    attack(&group)?;
    for client in Client::USUAL {
        group.fetch(client, "image.bin", &content)?;
    }
    for ((pid, before), now) in before.iter().zip(pids(&group)?) {
        assert_eq!(*pid, now, "a member was restarted");
        let after = resident_bytes(now)?;
        eprintln!("{name}: process {pid} had {before} bytes and has {after}");
        assert!(after < before + GROWTH_BYTES_MAX, "{before} bytes became {after}");
    }
    assert_eq!(group.leader()?.term, leader.term, "garbage caused an election");
    group.put("afterwards.bin", b"still works")
}

/// Waits until the leader has counted more than `count` requests with this result.
fn await_requests(group: &Group, result: &str, count: u32) -> anyhow::Result<()> {
    let metric = format!("quorate_tftp_requests_total{{result=\"{result}\"}}");
    eventually(&metric, DEADLINE, || {
        let counted = group.metric(group.await_leader()?, &metric)?;
        ensure!(counted > f64::from(count), "{counted}");
        Ok(())
    })
}

#[test]
fn random_datagrams_and_acks_of_strangers_are_ignored() -> anyhow::Result<()> {
    survives("datagrams", |group| {
        let (noise, mut last) = (random_bytes(7, MIB), group.raw_client()?);
        for round in 0..300_usize {
            let socket = group.raw_client()?;
            for packet in 0..20 {
                let at = (round * 20 + packet) * 131 % (MIB - 2000);
                socket.send(&noise[at..at + packet * 100]).ok();
                socket.send(&ack((packet * 4001) as u16)).ok();
                // Every opcode, with noise behind it.
                let mut datagram = vec![0, (packet % 8) as u8];
                datagram.extend_from_slice(&noise[at..at + 512]);
                socket.send(&datagram).ok();
            }
        }
        // The server answers in order. A later client with a reused port would otherwise get the error for one of these.
        last.download("missing", &[])?;
        await_requests(group, "malformed", 0)
    })
}

#[test]
fn odd_requests_are_answered_or_ignored() -> anyhow::Result<()> {
    survives("requests", |group| {
        let long = "x".repeat(1024);
        let many: Vec<_> = (0..200).map(|_| ("blksize", "1428")).collect();
        let huge = "9".repeat(400);
        let requests = [
            request(1, &long, "octet", &[]),
            request(1, "image.bin", &long, &[]),
            request(1, "image.bin", "octet", &many),
            request(
                1,
                "image.bin",
                "octet",
                &[("blksize", &huge), ("BLKSIZE", "0"), ("windowsize", "-1")],
            ),
            request(
                1,
                "image.bin",
                "octet",
                &[("tsize", ""), ("", ""), ("timeout", "256")],
            ),
            request(1, "../../../../etc/passwd", "octet", &[]),
            request(1, "", "octet", &[]),
            request(2, "upload.bin", "octet", &[]),
            b"\0\x01no end".to_vec(),
        ];
        for _ in 0..100 {
            let socket = group.raw_client()?;
            for request in &requests {
                socket.send(request).ok();
            }
        }
        // The request comes from port 7, whose echo service would reflect the response. Binding that port needs root.
        let loops =
            UdpSocket::bind((Ipv4Addr::LOCALHOST, 7)).context("binding port 7: run this test as root")?;
        loops.set_read_timeout(Some(Duration::from_millis(300)))?;
        let server = (Ipv4Addr::LOCALHOST, group.tftp_port());
        loops.send_to(&request(1, "image.bin", "octet", &[]), server)?;
        loops.send_to(b"\0\x01", server)?;
        assert!(loops.recv(&mut [0; 600]).is_err(), "port 7 was answered");
        await_requests(group, "ignored", 0)
    })
}

#[test]
fn flood_of_requests_leaves_room_for_other_clients() -> anyhow::Result<()> {
    survives("flood", |group| {
        // Send abandoned requests from many ports, from addresses other than the real clients', so that each address
        // exhausts only its own quota. The ports lie outside the ephemeral range, because a real client listens on all
        // addresses and would mistake a response to an abandoned request for its own.
        let packet = request(1, "image.bin", "octet", &[]);
        for number in 0..4000_u16 {
            let address = Ipv4Addr::new(127, 0, 1, (number % 4) as u8 + 1);
            let Ok(socket) = UdpSocket::bind((address, 10_000 + number)) else {
                continue;
            };
            socket
                .send_to(&packet, (Ipv4Addr::LOCALHOST, group.tftp_port()))
                .ok();
        }
        await_requests(group, "opened", 500)
    })
}

#[test]
fn garbage_on_the_peer_and_admin_ports_is_tolerated() -> anyhow::Result<()> {
    survives("connections", |group| {
        let noise = random_bytes(8, 256 << 10);
        let mut held = Vec::new();
        for member in 0..3 {
            let ports = [group.admin_port(member), group.peer_port(member)];
            for port in ports {
                for number in 0..100_usize {
                    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
                    stream.set_write_timeout(Some(Duration::from_secs(1)))?;
                    // Send noise, half a request, an endless header, a preface followed by noise, or nothing. The
                    // member may close the connection.
                    match number % 5 {
                        0 => drop(stream.write_all(&noise)),
                        1 => drop(stream.write_all(b"GET /v1/status HTTP/1.1\r\nHost: ")),
                        2 => {
                            stream.write_all(b"GET / HTTP/1.1\r\nX: ").ok();
                            stream.write_all(&vec![b'a'; 200 << 10]).ok();
                        }
                        3 => {
                            stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").ok();
                            stream.write_all(&noise[number * 1000..][..9000]).ok();
                        }
                        _ => {}
                    }
                    held.push(stream);
                }
            }
        }
        // All members still respond while these connections are open.
        pids(group).map(drop)
    })
}

#[test]
fn idle_connections_to_a_peer_port_do_not_use_up_descriptors() -> anyhow::Result<()> {
    survives("silence", |group| {
        let pid = pids(group)?[0];
        let held: Vec<_> = (0..600)
            .map(|_| TcpStream::connect((Ipv4Addr::LOCALHOST, group.peer_port(0))))
            .collect::<Result<_, _>>()?;
        let descriptors = || fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
        eventually("the first are hung up on", DEADLINE, || {
            let open = descriptors();
            assert!(open < 400, "{open} descriptors are open");
            held[0].set_nonblocking(true)?;
            ensure!(
                is_ended(&held[0]),
                "{open} descriptors, and it is still connected"
            );
            Ok(())
        })
    })
}

/// Whether the peer has closed the connection. Any pending data is discarded.
fn is_ended(mut stream: &TcpStream) -> bool {
    let mut heard = [0; 4096];
    loop {
        match stream.read(&mut heard) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() != ErrorKind::WouldBlock,
        }
    }
}
