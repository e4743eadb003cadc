//! After a power failure, the first machine that returns boots the site, and no download suffers when the others follow.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, now};
use e2e::data::{MIB, ensure_identical, random_bytes, sha256};
use e2e::firmware::{Firmware, Switch};
use e2e::machines::Machines;
use e2e::namespace::{ip, isolated};
use e2e::process::Process;
use e2e::{Client, Link, Proxy, eventually};
use serde_json::json;

const ALL: [usize; 3] = [1, 2, 3];
const VIRTUAL_IP: &str = "10.0.0.100";

#[test]
fn one_machine_boots_the_site_and_yields_to_the_quorum() {
    isolated("last_machine::one_machine_boots_the_site_and_yields_to_the_quorum", || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(3, place.path())?;
        for number in ALL {
            // Machine 3 is preferred, so the virtual IP has to leave machine 1 when the others return.
            let fields = json!({
                "seeds": ["10.0.0.1", "10.0.0.2", "10.0.0.3"], "addresses": ["10.0.0.100/24"], "priority": number,
                "service": {"kind": "tftp", "http": {"listen": "0.0.0.0:80"}},
            });
            machines.configure(number, &fields)?;
            machines.start_configured(number)?;
        }
        let (root, image) = (machines.disk(1).join("root"), random_bytes(1, 2 * MIB));
        Firmware::Ipxe.fill(&root, "alone")?;
        std::fs::write(root.join("image"), &image)?;
        machines.leader(&ALL, 3)?;
        machines.run(1, &["files", "import", "/var/lib/quorate/root"])?;
        // A member stores its commit index with the next entry, or when it has been idle for a moment.
        machines.put(1, "later", b"later")?;
        let committed = machines.status(machines.leader(&ALL, 3)?)?.commit_index;
        eventually("machine 1 lists all files", DEADLINE, || {
            let status = machines.status(1)?;
            ensure!(status.applied_index >= committed && status.detail.is_some_and(|detail| detail.ready));
            Ok(())
        })?;
        // A ready member may still be fetching the newest content.
        for file in std::fs::read_dir(&root)? {
            let hash = sha256(&std::fs::read(file?.path())?);
            let stored = machines.disk(1).join("tftp/content").join(&hash[..2]).join(&hash);
            eventually("machine 1 has the content", DEADLINE, || Ok(stored.metadata()?))?;
        }
        let switch = Switch::of_machines(VIRTUAL_IP, place.path())?;

        for number in ALL {
            machines.kill(number);
            ip(&format!("-n m{number} addr flush to {VIRTUAL_IP}"))?;
        }
        let started = now();
        machines.start_configured(1)?;
        eventually("machine 1 has the virtual IP", DEADLINE, || {
            ensure!(machines.holders(VIRTUAL_IP)? == [1]);
            Ok(())
        })?;
        eprintln!("the virtual IP is back after {:?}", started.elapsed());
        let mut guest = switch.boot(Firmware::Ipxe, &root, place.path())?;
        guest.has_all(Firmware::Ipxe.large_files()[0])?;
        eprintln!("the firmware has the kernel after {:?}", started.elapsed());
        guest.runs_linux("alone")?;
        let (code, status) = machines.outcome(1, &["status"])?;
        ensure!(code == 3 && status.contains("its files may be stale"), "{code}: {status}");

        others_return_during_downloads(&mut machines, &image, place.path())
    })
    .unwrap();
}

fn others_return_during_downloads(
    machines: &mut Machines,
    image: &[u8],
    place: &std::path::Path,
) -> anyhow::Result<()> {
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
    let (mut curl, over_http) = (Command::new("curl"), place.join("over-http"));
    curl.args("-fsS --noproxy * --limit-rate 200k --retry 5 --retry-all-errors --speed-time 5 -o".split(' '));
    curl.arg(&over_http).arg(format!("http://{VIRTUAL_IP}/image"));
    let mut curl = Process::start("curl", curl, place.join("curl.output"))?;
    eventually("the HTTP download has begun", DEADLINE, || {
        Ok(over_http.metadata()?)
    })?;

    machines.start_configured(2)?;
    machines.start_configured(3)?;
    eventually("only machine 3 has the virtual IP", DEADLINE, || {
        let holders = machines.holders(VIRTUAL_IP)?;
        ensure!(holders == [3], "{holders:?}");
        Ok(())
    })?;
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
