//! Machines outside the cluster boot from the virtual IP while the leader's pod is killed. GRUB never retransmits, and
//! UEFI's PXE client aborts on an ICMP "port unreachable".

use e2e::firmware::{Firmware, Switch};
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{Cluster, Namespace, Operator, TftpCluster};

const SAMPLE: &str = include_str!("../../../crds/samples/tftpcluster-address.yaml");

/// An address in the node network, which replaces the sample's.
const SERVER: &str = "10.99.0.100";

#[test]
fn machines_boot_while_their_server_is_killed() {
    // Needs the cluster exclusively, because the members bind the same host ports as those of other tests.
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "firmware").unwrap();
    space.admit_privileged().unwrap();
    let _operator = Operator::start(&space).unwrap();
    let manifest = SAMPLE.replace("192.0.2.10", SERVER);
    let racks = TftpCluster::apply(&space, "racks", &manifest).unwrap();
    assert_eq!(racks.get().unwrap()["status"]["addresses"][0], SERVER);

    let place = tempfile::tempdir().unwrap();
    let switch = Switch::of_nodes(SERVER, place.path()).unwrap();
    for firmware in [Firmware::Grub, Firmware::Uefi] {
        let place = place.path().join(format!("{firmware:?}"));
        let root = place.join("files");
        firmware.fill(&root, "").unwrap();
        racks.import(&root).unwrap();
        // All members have the files.
        racks.await_settled().unwrap();
        let mut machine = switch.boot(firmware, &root, &place).unwrap();
        let file = firmware.large_files()[0];
        machine.has_half(file).unwrap();
        kill_pod(&space, &racks.leader().unwrap()).unwrap();
        let pause = machine.has_all(file).unwrap();
        println!("{firmware:?}: longest pause {pause:?}");
    }
    racks
        .await_reason("Healthy", "Healthy", e2e::kubernetes::DEADLINE)
        .unwrap();
}
