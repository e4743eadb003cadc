//! Everything works over IPv6 as well.

use std::process::Command;

use e2e::clock::DEADLINE;
use e2e::data::{MIB, ensure_identical, random_bytes};
use e2e::process::Process;
use e2e::program::stock;
use e2e::scenario::await_arrival;
use e2e::{Group, GroupOptions};

const IMAGE_BYTES: usize = 16 * MIB;

#[test]
fn downloads_over_ipv6_survive_the_loss_of_the_leader() -> anyhow::Result<()> {
    let mut group = Group::prepare(GroupOptions::default())?;
    group.listen_on_ipv6();
    group.launch()?;
    let content = random_bytes(1, IMAGE_BYTES);
    group.put("image.bin", &content)?;
    let port = group.tftp_port().to_string();
    let url = format!("tftp://[::1]:{port}/image.bin");
    let local = group.scratch().join("download");
    let clients: [(&str, &[&str]); 2] = [
        (
            "tftp",
            &["-6", "-m", "binary", "::1", &port, "-c", "get", "image.bin"],
        ),
        ("curl", &["-gsS", "--tftp-blksize", "512", &url, "-o"]),
    ];
    for (program, arguments) in clients {
        let mut client = Command::new(stock(program, program)?);
        client.args(arguments).arg(&local);
        std::fs::remove_file(&local).ok();
        let leader = group.all_ready()?;
        let output = group.scratch().join("client-output");
        let mut download = Process::start("an IPv6 client", client, output)?;
        await_arrival(&local, MIB)?;
        group.kill(&leader)?;
        assert!(download.ended()?.is_none(), "it was over before the leader died");
        download.succeed(DEADLINE * 3)?;
        ensure_identical(&local, &content)?;
    }
    Ok(())
}
