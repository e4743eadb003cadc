//! Clients can also upload with HTTP PUT at any member, under the same rules as for TFTP.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::process::Process;
use e2e::{Group, GroupOptions, Site as _, eventually};

use crate::tftp_upload::{UPLOADED, group};

/// Sends a file with PUT. Returns the status of the response.
fn put(group: &Group, name: &str, content: &[u8], arguments: &[&str]) -> anyhow::Result<u16> {
    let local = group.scratch().join("sent");
    std::fs::write(&local, content)?;
    let request = group.http(name).args(arguments).args(["-T"]).args([local]);
    Ok(request.response()?.0)
}

#[test]
fn clients_upload_over_http_at_any_member() -> anyhow::Result<()> {
    let group = group()?;
    let old = random_bytes(1, 3 * MIB + 7);
    // The kernel distributes connections among the members.
    for number in 0..12 {
        let name = format!("backup/{number}");
        let form: &[&str] = if number % 2 == 0 {
            &[]
        } else {
            &["-H", "Transfer-Encoding: chunked"]
        };
        assert_eq!(put(&group, &name, &old, form)?, 201, "{name}");
        assert!(group.get(&name)? == old, "{name}");
        let new = random_bytes(number, 10);
        assert_eq!(put(&group, &name, &new, form)?, 204, "{name}");
        assert!(group.get(&name)? == new, "{name}");
        let only_new = [form, &["-H", "If-None-Match: *"]].concat();
        assert_eq!(put(&group, &name, &old, &only_new)?, 412, "{name}");
    }
    assert_eq!(put(&group, "boot/linux", &old, &[])?, 403);
    assert_eq!(
        put(&group, "backup/0", &old, &["-H", "Content-Range: bytes 0-6/9"])?,
        400
    );
    assert_eq!(put(&group, "backup/0", &old, &["-X", "POST"])?, 405);
    Ok(())
}

#[test]
fn client_of_http_uploads_through_a_fail_over() -> anyhow::Result<()> {
    let group = group()?;
    let contents: Vec<_> = (0..4).map(|seed| random_bytes(seed, 8 * MIB)).collect();
    let mut uploads = Vec::new();
    for (number, content) in contents.iter().enumerate() {
        let local = group.scratch().join(format!("http-{number}"));
        std::fs::write(&local, content)?;
        // Killing the member breaks the connection, and curl retries at another one.
        let request = group
            .http(&format!("backup/{number}"))
            .args(["--fail", "--retry", "9", "--retry-all-errors"])
            .args(["--limit-rate", "4M", "-T"])
            .args([&local]);
        uploads.push(Process::start(
            "curl",
            request.command(),
            local.with_extension("output"),
        )?);
    }
    eventually("the uploads are under way", DEADLINE, || {
        let counts = (1..=3).map(|member| group.metric(member, UPLOADED));
        let bytes: f64 = counts.sum::<anyhow::Result<_>>()?;
        ensure!(bytes > (4 * MIB) as f64, "{bytes} bytes have come");
        Ok(())
    })?;
    group.kill_leader()?;
    uploads.iter_mut().try_for_each(Process::finish)?;
    for (number, content) in contents.iter().enumerate() {
        assert!(group.get(&format!("backup/{number}"))? == *content, "{number}");
    }
    Ok(())
}

#[test]
fn stalled_uploads_lose_their_places_to_new_ones() -> anyhow::Result<()> {
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_uploads: Some(""),
        ..GroupOptions::default()
    })?;
    let server = ("127.0.0.1", group.tftp_port());
    // The socket of a TFTP upload that has begun: its first response is an ACK, and no ERROR.
    let write_request = |name: &str| {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.send_to(format!("\0\x02{name}\0octet\0").as_bytes(), server)?;
        let mut response = [0; 512];
        socket.recv(&mut response)?;
        ensure!(response[1] == 4, "{}", String::from_utf8_lossy(&response));
        anyhow::Ok(socket)
    };
    let stall = |number: u8| {
        let mut stream = TcpStream::connect(server)?;
        let head =
            format!("PUT /{number} HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n");
        stream.write_all(head.as_bytes())?;
        // `100 Continue` means that the upload has been given a slot.
        stream.read_exact(&mut [0; 25])?;
        Ok((stream, write_request(&format!("tftp-{number}"))?))
    };
    let _stalled = (0..16).map(stall).collect::<anyhow::Result<Vec<_>>>()?;
    assert_eq!(put(&group, "new", b"bytes", &[])?, 201);
    eventually("a place for a TFTP upload", DEADLINE, || {
        write_request("tftp-new")
    })?;
    Ok(())
}
