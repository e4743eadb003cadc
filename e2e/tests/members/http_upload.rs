//! Clients can also upload with HTTP PUT at any member, under the same rules as for TFTP.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::{Group, GroupOptions, eventually};

use crate::tftp_upload::{group, uploaded_at};

/// Sends a file with PUT. Returns the status of the response.
fn put(group: &Group, name: &str, content: &[u8], arguments: &[&str]) -> anyhow::Result<String> {
    let local = group.scratch().join("sent");
    std::fs::write(&local, content)?;
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-o", "/dev/null", "-w", "%{http_code}"])
        .args(arguments);
    curl.arg("-T").arg(&local);
    let output = curl
        .arg(format!("http://127.0.0.1:{}/{name}", group.tftp_port()))
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name}: {said}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn clients_upload_over_http_at_any_member() {
    let group = group().unwrap();
    let old = random_bytes(1, 3 * MIB + 7);
    // The kernel distributes connections among the members.
    for number in 0..12 {
        let name = format!("backup/{number}");
        let form: &[&str] = if number % 2 == 0 {
            &[]
        } else {
            &["-H", "Transfer-Encoding: chunked"]
        };
        assert_eq!(put(&group, &name, &old, form).unwrap(), "201", "{name}");
        assert!(group.get(&name).unwrap() == old, "{name}");
        let new = random_bytes(number, 10);
        assert_eq!(put(&group, &name, &new, form).unwrap(), "204", "{name}");
        assert!(group.get(&name).unwrap() == new, "{name}");
        let only_new = [form, &["-H", "If-None-Match: *"]].concat();
        assert_eq!(put(&group, &name, &old, &only_new).unwrap(), "412", "{name}");
    }
    assert_eq!(put(&group, "boot/linux", &old, &[]).unwrap(), "403");
    assert_eq!(
        put(&group, "backup/0", &old, &["-H", "Content-Range: bytes 0-6/9"]).unwrap(),
        "400"
    );
    assert_eq!(put(&group, "backup/0", &old, &["-X", "POST"]).unwrap(), "405");
}

#[test]
fn client_of_http_uploads_through_a_fail_over() {
    let group = group().unwrap();
    let contents: Vec<_> = (0..4).map(|seed| random_bytes(seed, 8 * MIB)).collect();
    std::thread::scope(|scope| {
        let uploads: Vec<_> = contents
            .iter()
            .enumerate()
            .map(|(number, content)| {
                let local = group.scratch().join(format!("http-{number}"));
                std::fs::write(&local, content).unwrap();
                let mut curl = Command::new("curl");
                // Killing the member breaks the connection, and curl retries at another one.
                curl.args([
                    "-sS",
                    "--fail",
                    "--limit-rate",
                    "4M",
                    "--retry",
                    "9",
                    "--retry-all-errors",
                    "-T",
                ])
                .arg(local);
                curl.arg(format!("http://127.0.0.1:{}/backup/{number}", group.tftp_port()));
                scope.spawn(move || curl.output().unwrap())
            })
            .collect();
        eventually("the uploads are under way", DEADLINE, || {
            let counts = (0..3).map(|member| uploaded_at(&group, group.admin_port(member)));
            let bytes: u64 = counts.sum::<anyhow::Result<_>>()?;
            ensure!(bytes > 4 * MIB as u64, "{bytes} bytes have come");
            Ok(())
        })
        .unwrap();
        group.kill_leader().unwrap();
        for upload in uploads {
            let output = upload.join().unwrap();
            assert!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
    });
    for (number, content) in contents.iter().enumerate() {
        assert!(
            group.get(&format!("backup/{number}")).unwrap() == *content,
            "{number}"
        );
    }
}

#[test]
fn stalled_uploads_lose_their_places_to_new_ones() {
    let group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_uploads: Some(""),
        ..GroupOptions::default()
    })
    .unwrap();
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
        let mut stream = TcpStream::connect(server).unwrap();
        let head =
            format!("PUT /{number} HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        // `100 Continue` means that the upload has been given a slot.
        stream.read_exact(&mut [0; 25]).unwrap();
        (stream, write_request(&format!("tftp-{number}")).unwrap())
    };
    let _stalled: Vec<_> = (0..16).map(stall).collect();
    assert_eq!(put(&group, "new", b"bytes", &[]).unwrap(), "201");
    eventually("a place for a TFTP upload", DEADLINE, || {
        write_request("tftp-new")
    })
    .unwrap();
}
