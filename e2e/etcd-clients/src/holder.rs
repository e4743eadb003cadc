//! A client that holds one lease after the other. No lease may end before the TTL of its last acknowledged renewal has
//! passed, counted from the sending of that renewal, and none may return.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::etcdserverpb::lease_client::LeaseClient;
use etcd_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest};
use futures::{StreamExt as _, stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::{Load, RETRY_PAUSE, answered};

/// etcd's shortest TTL.
const TTL: Duration = Duration::from_secs(2);

pub(crate) async fn run(load: Arc<Load>) {
    let mut rng = StdRng::seed_from_u64(load.seed ^ 0x1ea5e);
    while !load.members.stopped() {
        hold(&load, &mut rng).await;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn hold(load: &Load, rng: &mut StdRng) -> Option<()> {
    let client =
        |rng: &mut StdRng| LeaseClient::new(load.connection(rng.random_range(0..load.members.count())));
    // The leader times leases by its own clock, so a jump of that clock is time that has passed for the lease.
    let now = || Duration::from_nanos(load.members.now()) + load.members.jumped();
    let (mut safe_until, ttl) = (now() + TTL, TTL.as_secs().cast_signed());
    let id = answered(client(rng).lease_grant(LeaseGrantRequest { ttl, id: 0 }))
        .await?
        .into_inner()
        .id;
    let (mut renewals, mut has_ended) = (rng.random_range(0..6), false);
    while !load.members.stopped() {
        tokio::time::sleep(TTL.mul_f64(rng.random_range(0.0..0.4))).await;
        let (mut client, sent, renews) = (client(rng), now(), renewals > 0 || has_ended);
        let asking = async {
            if !renews {
                return Ok(client
                    .lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false })
                    .await?
                    .into_inner()
                    .ttl
                    >= 0);
            }
            let requests = stream::iter([LeaseKeepAliveRequest { id }]).chain(stream::pending());
            let response = client
                .lease_keep_alive(requests)
                .await?
                .into_inner()
                .message()
                .await?;
            response
                .map(|response| response.ttl > 0)
                .ok_or_else(|| tonic::Status::unavailable("the stream ended"))
        };
        match answered(asking).await {
            None => {}
            Some(exists) if has_ended => {
                return exists.then(|| load.broke(format!("lease {id} is back after its end")));
            }
            Some(true) if renews => (safe_until, renewals) = (sent + TTL, renewals - 1),
            Some(true) => {}
            Some(false) if now() < safe_until => {
                load.broke(format!("lease {id} ended {:?} early", safe_until - now()));
                return None;
            }
            Some(false) => has_ended = true,
        }
    }
    None
}
