//! During a failover the port sends nothing: neither an ICMP "port unreachable", which a connected socket would report
//! as a refused connection, nor a TFTP ERROR.

use e2e::Group;
use e2e::data::{MIB, ensure_same_bytes};
use e2e::raw::RawClient;
use e2e::scenario::serve;
use e2e::wire::request;

#[test]
fn connected_client_sees_no_refusal_when_the_leader_dies() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 1, MIB)?;
    let mut client = RawClient::connect(group.tftp_port())?;
    let kill_half_way = |block| {
        if block == 1_000 {
            group.kill_leader().map(drop)
        } else {
            Ok(())
        }
    };
    // Either a refused connection or an ERROR packet would fail this download.
    let download = client.download_as("image.bin", "octet", &[], kill_half_way)?;
    ensure_same_bytes(&download.file()?.bytes, &content)
}

#[test]
fn new_client_in_the_gap_is_answered_by_the_next_leader_or_not_at_all() -> anyhow::Result<()> {
    let group = Group::start()?;
    serve(&group, "image.bin", 2, 100)?;
    for _ in 0..3 {
        group.all_ready()?;
        group.kill_leader()?;
        let mut client = RawClient::connect(group.tftp_port())?;
        let answer = client.ask(&request(1, "image.bin", "octet", &[]))?;
        assert_eq!(&answer[..4], [0, 3, 0, 1], "the first response is DATA 1");
    }
    Ok(())
}

#[test]
fn port_stays_silent_while_no_member_lives() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 3, MIB)?;
    let mut client = RawClient::connect(group.tftp_port())?;
    let kill_all = |block| {
        if block == 1_000 {
            group.kill_all_members()
        } else {
            Ok(())
        }
    };
    let download = client.download_as("image.bin", "octet", &[], kill_all)?;
    ensure_same_bytes(&download.file()?.bytes, &content)
}
