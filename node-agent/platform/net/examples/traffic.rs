//! Measures the gossip traffic of an idle group: `cargo run --release -p gossip --example traffic -- 5 50`.

use std::time::Duration;

use net::gossip::{Facts, Gossip, Lifecycle, Options, Secret, Traffic};
use tokio::time::{Instant, sleep};

/// Size of the IPv4 and UDP headers. IPv6 needs 20 bytes more.
const HEADER_BYTES: u64 = 28;

/// Time excluded from the measurement, while members exchange their full ids.
const SETTLING: Duration = Duration::from_secs(15);

const MEASURED: Duration = Duration::from_secs(20);

#[tokio::main(flavor = "current_thread")]
#[expect(clippy::print_stdout, reason = "this is what it is for")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    for members in std::env::args().skip(1) {
        let members = members.parse()?;
        let group = start(members).await?;
        sleep(SETTLING).await;
        let since = Instant::now();
        let before = sum(&group);
        sleep(MEASURED).await;
        let after = sum(&group);
        let seconds = since.elapsed().as_secs() * u64::from(members);
        let datagrams = after.sent - before.sent;
        let bytes = after.sent_bytes - before.sent_bytes + datagrams * HEADER_BYTES;
        println!(
            "{members} members: each sends {} B/s in {} datagrams/s",
            bytes / seconds,
            datagrams / seconds
        );
    }
    Ok(())
}

/// Starts an idle group and waits until all members see each other.
async fn start(members: u16) -> Result<Vec<Gossip>, Box<dyn std::error::Error>> {
    let mut group: Vec<Gossip> = Vec::new();
    for number in 0..members {
        let options = Options {
            name: format!("served-{number}"),
            listen: ([127, 0, 0, 1], 0).into(),
            advertise: ([127, 0, 0, 1], 0).into(),
            seeds: group
                .iter()
                .take(3)
                .map(|seed| seed.address().to_string())
                .collect(),
            secret: Secret::new("measured"),
            group: "traffic".to_owned(),
        };
        let facts = Facts {
            state: Lifecycle::Up,
            version: "0.1.0".to_owned(),
            peer_address: format!("served-{number}.served-peers.default.svc:9300"),
            admin_address: format!("served-{number}.served-peers.default.svc:9400"),
            group_id: Some("0194c1c0-66a5-7f2c-a1c5-3d7b1b0a9f10".to_owned()),
            node_id: Some(u64::from(number) + 1),
            role: "follower".to_owned(),
            term: 3,
            leader: Some(1),
            applied_index: 4711,
        };
        group.push(Gossip::start(options, facts).await?);
    }
    for member in &group {
        let mut changed = member.changed();
        while !(member.view().is_agreed && member.view().members.len() == usize::from(members)) {
            changed.changed().await?;
        }
    }
    Ok(group)
}

fn sum(group: &[Gossip]) -> Traffic {
    group
        .iter()
        .map(|member| member.view().traffic)
        .fold(Traffic::default(), |sum, traffic| Traffic {
            sent: sum.sent + traffic.sent,
            sent_bytes: sum.sent_bytes + traffic.sent_bytes,
            ..sum
        })
}
