//! Contacts the configured seed addresses for as long as some of them do not respond.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::gossip::socket::SharedObservations;

/// Keeps calling `contact` for each seed address at which no live member is known, with backoff. The result of
/// `contact` is ignored. Never returns.
///
/// chitchat's own support for seeds is too slow: it resolves names only once a minute, while the DNS name of a new pod
/// appears within seconds.
pub(crate) async fn search(
    seeds: &[String],
    observations: &SharedObservations,
    contact: impl Fn(SocketAddr) -> bool,
) {
    let mut failures = 0;
    loop {
        let mut is_complete = true;
        for seed in seeds {
            let addresses = addresses(seed).await;
            is_complete &= !addresses.is_empty();
            for address in addresses {
                let (heard, now) = observations.lock();
                let is_known = heard.peers.lives_at(address, now);
                drop(heard);
                if !is_known {
                    is_complete = false;
                    contact(address);
                }
            }
        }
        let pause = base::backoff(PAUSE_MIN, PAUSE_MAX, failures);
        sleep(if is_complete { PAUSE_MAX } else { pause }).await;
        failures = if is_complete { 0 } else { failures + 1 };
    }
}

async fn addresses(seed: &str) -> Vec<SocketAddr> {
    match timeout(LOOKUP_MAX, lookup_host(seed)).await {
        Ok(Ok(addresses)) => addresses.take(ADDRESSES_MAX).collect(),
        Ok(Err(error)) => {
            debug!(seed, %error, "the seed's name does not resolve");
            Vec::new()
        }
        Err(_) => {
            debug!(seed, "the DNS lookup of a seed timed out");
            Vec::new()
        }
    }
}

/// First retry delay. It is short because members often start together and narrowly miss each other.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// Longest retry delay. It bounds the time to rediscover a partitioned member, or one with a new address.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// Timeout of a DNS lookup. The system's default of 10 seconds would delay the other seeds.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// Maximum number of addresses used per seed name. A name may resolve to a whole group, and gossip finds the rest.
const ADDRESSES_MAX: usize = 16;
