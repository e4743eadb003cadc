//! Machines outside the cluster boot from the virtual IP while the leader's pod is killed. GRUB never retransmits, and
//! UEFI's PXE client aborts on an ICMP "port unreachable".

use e2e::data::{MIB, sha256};
use e2e::firmware::{Firmware, Switch};
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{Cluster, ClusterTest, DEADLINE, Namespace, Release, TftpCluster, Version, manifest};
use serde_json::json;

use super::boot_resources::await_stage;

const SAMPLE: &str = include_str!("../../../crds/samples/tftpcluster-address.yaml");

/// An address in the node network, which replaces the sample's.
const SERVER: &str = "10.99.0.100";

#[test]
fn machines_boot_while_their_server_is_killed() -> anyhow::Result<()> {
    // Needs the cluster exclusively, because the members bind the same host ports as those of other tests.
    ClusterTest::exclusive("firmware").run(|space, _operator| {
        space.admit_privileged()?;
        let manifest = SAMPLE.replace("192.0.2.10", SERVER);
        let racks = TftpCluster::apply(space, "racks", &manifest)?;
        assert_eq!(racks.get()?["status"]["addresses"][0], SERVER);

        let place = tempfile::tempdir()?;
        let switch = Switch::of_nodes(SERVER, place.path())?;
        for firmware in [Firmware::Grub, Firmware::Uefi] {
            let place = place.path().join(format!("{firmware:?}"));
            let root = place.join("files");
            firmware.fill(&root, "")?;
            racks.import(&root)?;
            // All members have the files.
            racks.await_settled()?;
            let mut machine = switch.boot(firmware, &root, &place)?;
            let file = firmware.large_files()[0];
            machine.has_half(file)?;
            kill_pod(space, &racks.leader()?)?;
            let pause = machine.has_all(file)?;
            println!("{firmware:?}: longest pause {pause:?}");
        }
        racks.await_reason("Healthy", "Healthy", DEADLINE)?;
        Ok(())
    })
}

#[test]
fn machine_with_a_boot_device_installs_once_while_the_leaders_pod_is_deleted() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "boot-device").unwrap();
    space.admit_privileged().unwrap();
    let _release = Release::install(&space, Version::present().unwrap(), &[]).unwrap();
    let racks = TftpCluster::apply(&space, "racks", &SAMPLE.replace("192.0.2.10", SERVER)).unwrap();

    // Stands in for a distribution's web server.
    let mirror = manifest("TftpCluster", "mirror", &json!({"replicas": 1, "http": {}}));
    let mirror = TftpCluster::apply(&space, "mirror", &mirror).unwrap();
    let place = tempfile::tempdir().unwrap();
    let files = place.path().join("files");
    Firmware::Ipxe.fill(&files, "").unwrap();
    mirror.import(&files).unwrap();
    let download = |name: &str| {
        let sum = sha256(&std::fs::read(files.join(name)).unwrap());
        json!({"url": format!("http://mirror/{name}"), "sha256": sum})
    };
    let profile = json!({
        "cluster": {"name": "racks"}, "kernel": download("linux"), "initrds": [download("initramfs")],
        "cmdline": "console=ttyS0 quiet host={{ name }} disk={{ disk }}",
    });
    space
        .apply(&manifest("BootProfile", "install", &profile))
        .unwrap();
    let device = json!({
        "cluster": {"name": "racks"}, "macs": [e2e::boot_site::MAC], "variables": {"disk": "sda"},
        "profile": "install", "once": true,
    });
    let device = manifest("BootDevice", "web1", &device);
    space.apply(&device).unwrap();
    space
        .await_condition("bootdevice", "web1", "Ready", DEADLINE)
        .unwrap();
    racks.await_settled().unwrap();

    let switch = Switch::of_nodes_without_boot_options(place.path()).unwrap();
    let mut machine = switch.power_on(Firmware::Ipxe, &[], place.path()).unwrap();
    machine.pause_after(3 * MIB as u64).unwrap();
    racks.kill_leader().unwrap();
    machine.resume().unwrap();
    machine.runs_linux("host=web1 disk=sda").unwrap();
    drop(machine);
    let status = await_stage(&space, "started");
    assert_eq!(status["boots"], "local, after install (once)");
    assert!(status["lastBoot"].is_string(), "{status}");
    println!("{}", space.kubectl(&["get", "bootdevices"]).unwrap());

    space.kubectl(&["delete", "bootdevice", "web1"]).unwrap();
    space.apply(&device).unwrap();
    space
        .await_condition("bootdevice", "web1", "Ready", DEADLINE)
        .unwrap();
    let machine = switch.power_on(Firmware::Ipxe, &[], place.path()).unwrap();
    let outcomes = ["Linux runs", "from Hard Disk"];
    assert_eq!(machine.says_one_of(&outcomes).unwrap(), outcomes[1]);
}
