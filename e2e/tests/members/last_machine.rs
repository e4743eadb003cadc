//! After a power failure, the first machine that returns boots the site, and no download suffers when the others follow.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, now};
use e2e::data::{MIB, ensure_identical, random_bytes, sha256};
use e2e::firmware::{Firmware, Switch};
use e2e::machines::Machines;
use e2e::namespace::ip;
use e2e::process::Process;
use e2e::{Client, Link, Proxy, Setup, Site, curl, eventually};
use serde_json::json;

const VIRTUAL_IP: &str = Setup::VIRTUAL_IP;

fn await_holder(machines: &Machines, number: usize) -> anyhow::Result<()> {
    eventually("one machine has the virtual IP", DEADLINE, || {
        let holders = machines.holders(VIRTUAL_IP)?;
        ensure!(holders == [number], "{holders:?} instead of {number}");
        Ok(())
    })
}

#[test]
fn one_machine_boots_the_site_and_yields_to_the_quorum() -> anyhow::Result<()> {
    let setup = Setup::tftp().options(json!({"http": {"listen": "0.0.0.0:80"}}));
    setup.virtual_ip().on_idle_machines(|machines| {
        for number in 1..=3 {
            // Machine 3 is preferred, so the virtual IP has to leave machine 1 when the others return.
            machines.edit(number, |file| file["priority"] = number.into())?;
            machines.start_configured(number)?;
        }
        let (root, image) = (machines.disk(1).join("root"), random_bytes(1, 2 * MIB));
        Firmware::Ipxe.fill(&root, "alone")?;
        std::fs::write(root.join("image"), &image)?;
        machines.await_whole()?;
        machines.cli("files import /var/lib/quorate/root")?;
        // A member stores its commit index with the next entry, or when it has been idle for a moment.
        machines.put(1, "later", b"later")?;
        let committed = machines.status(machines.await_whole()?)?.commit_index;
        eventually("machine 1 lists all files", DEADLINE, || {
            let status = machines.status(1)?;
            ensure!(status.applied_index >= committed && status.detail.is_some_and(|detail| detail.ready));
            Ok(())
        })?;
        // A ready member may still be fetching the newest content.
        for file in std::fs::read_dir(&root)? {
            let hash = sha256(&std::fs::read(file?.path())?);
            let stored = machines.data(1).join("content").join(&hash[..2]).join(&hash);
            eventually("machine 1 has the content", DEADLINE, || Ok(stored.metadata()?))?;
        }
        let switch = Switch::of_machines(VIRTUAL_IP, machines.scratch())?;

        for number in 1..=3 {
            machines.kill(number);
            ip(&format!("-n m{number} addr flush to {VIRTUAL_IP}"))?;
        }
        let started = now();
        machines.start_configured(1)?;
        await_holder(machines, 1)?;
        eprintln!("the virtual IP is back after {:?}", started.elapsed());
        let mut guest = switch.boot(Firmware::Ipxe, &root, machines.scratch())?;
        guest.has_all(Firmware::Ipxe.large_files()[0])?;
        eprintln!("the firmware has the kernel after {:?}", started.elapsed());
        guest.runs_linux("alone")?;
        machines.cli_says("status", 3, "its files may be stale")?;

        others_return_during_downloads(machines, &image)
    })
}

#[test]
fn member_whose_link_only_sends_takes_no_virtual_ip() -> anyhow::Result<()> {
    Setup::tftp().virtual_ip().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let deaf = leader % 3 + 1;
        let run = |program: &str, line: &str| {
            let mut command = std::process::Command::new(program);
            command.args(line.split(' '));
            e2e::process::run(command, None)
        };
        let counting = format!(
            "add table bridge deaf; add counter bridge deaf probes; \
             add chain bridge deaf prerouting {{ type filter hook prerouting priority 0; }}; \
             add rule bridge deaf prerouting iifname port{deaf} arp saddr ip 0.0.0.0 counter name probes"
        );
        run("nft", &counting)?;
        run("tc", &format!("qdisc add dev port{deaf} root pfifo limit 0"))?;
        // Twelve unanswered probes are the most that a member of three waits for.
        eventually("the member has probed long enough", DEADLINE, || {
            let counter = run("nft", "list counter bridge deaf probes")?;
            let packets = counter
                .split_whitespace()
                .skip_while(|word| *word != "packets")
                .nth(1);
            ensure!(packets.context("no counter")?.parse::<u32>()? > 15);
            Ok(())
        })?;
        ensure!(!machines.holders(VIRTUAL_IP)?.contains(&deaf));
        Ok(())
    })
}

fn others_return_during_downloads(machines: &mut Machines, image: &[u8]) -> anyhow::Result<()> {
    let place = machines.scratch().to_owned();
    let slow = Link {
        delay: Duration::from_millis(2),
        ..Link::default()
    };
    let mut downloads = Vec::new();
    for client in [Client::TftpHpa, Client::Atftp, Client::Curl { block_size: 512 }] {
        let proxy = Proxy::to(format!("{VIRTUAL_IP}:69").parse()?, slow)?;
        let begun = proxy.at_block(10);
        let download = client.start(
            proxy.port(),
            "image",
            &place.join(format!("download-{}", downloads.len())),
        )?;
        begun.recv_timeout(DEADLINE).context("the download never began")?;
        downloads.push((download, proxy));
    }
    let over_http = place.join("over-http");
    let options = "-f --limit-rate 200k --retry 5 --retry-all-errors --speed-time 5 -o".split(' ');
    let request = curl(format!("http://{VIRTUAL_IP}/image"))
        .args(options)
        .args([&over_http]);
    let mut curl = Process::start("curl", request.command(), place.join("curl.output"))?;
    eventually("the HTTP download has begun", DEADLINE, || {
        Ok(over_http.metadata()?)
    })?;

    machines.start_all([2, 3])?;
    await_holder(machines, 3)?;
    for (download, _) in &mut downloads {
        ensure!(
            download.process().ended()?.is_none(),
            "a download was over before the virtual IP moved"
        );
    }
    // Running downloads must keep the version that they began with.
    machines.put(3, "image", &random_bytes(2, image.len()))?;
    for (mut download, _proxy) in downloads {
        download.ends_identical(image, DEADLINE)?;
    }
    curl.succeed(DEADLINE)?;
    ensure_identical(&over_http, image)
        .or_else(|_| ensure_identical(&over_http, &random_bytes(2, image.len())))?;
    ensure!(machines.holders(VIRTUAL_IP)? == [3]);
    Ok(())
}
