//! A member closes the connections of clients whose machines are gone.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::process::run;
use e2e::{Setup, Site as _, eventually};

#[test]
fn idle_watch_of_a_dead_client_is_closed() -> anyhow::Result<()> {
    Setup::kv().members(1).on_machines(|machines| {
        machines.write("key", "value")?;
        let mut client = TcpStream::connect(machines.member_address(1)?)?;
        let body = r#"{"create_request":{"key":"YQ=="}}"#;
        write!(
            client,
            "POST /v3/watch HTTP/1.1\r\nHost: store\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        let mut response = Vec::new();
        while !response.ends_with(b"created") {
            ensure!(
                (&client).take(1).read_to_end(&mut response)? == 1,
                "the watch was refused"
            );
        }
        let port = client.local_addr()?.port();
        let await_socket = |what, is_reached: fn(&str) -> bool| {
            eventually(what, DEADLINE, || {
                let mut list = Command::new("ss");
                list.args([
                    "-N",
                    "m1",
                    "-Htn",
                    "state",
                    "established",
                    &format!("dport = :{port}"),
                ]);
                let socket = run(list, None)?;
                ensure!(is_reached(&socket), "{socket}");
                Ok(())
            })
        };
        // Unacknowledged bytes would end the connection without keepalive probes.
        await_socket("the connection is idle", |socket| {
            socket.split_whitespace().nth(1) == Some("0")
        })?;
        machines.block(1, &format!("tcp sport {port}"))?;
        await_socket("the connection is closed", |socket| socket.trim().is_empty())
    })
}
