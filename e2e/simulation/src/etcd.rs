//! Clients of etcd's API. Their gRPC reaches the members without sockets.

use std::sync::Arc;
use std::time::Duration;

use etcd_clients::{Body, Load, Members, Sending, http};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::member::Inside;
use crate::world::{World, lock};

/// Number of clients, besides the one that follows all changes.
const CLIENTS: u64 = 4;
/// The longest pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// They begin later, by up to so many milliseconds: from their first request on the group works in another way.
const BEGIN_MS_MAX: u64 = 1500;
/// How long an answer may take. The clients themselves give up before.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

struct Doors(Arc<World>);

impl Members for Doors {
    fn count(&self) -> usize {
        self.0.machines.len()
    }

    fn send(&self, member: usize, request: http::Request<Body>) -> Sending {
        let machine = self.0.machines[member].clone();
        Box::pin(async move {
            let asked = machine.ask(ANSWER_WITHIN, |inside: Inside| {
                Box::pin(async move { inside.front.answer_etcd(request).await })
            });
            asked.await.map_err(|why| format!("{why:?}").into())
        })
    }

    fn now(&self) -> u64 {
        self.0.now()
    }

    fn stopped(&self) -> bool {
        self.0.stopped()
    }

    fn needed_from(&self) -> u64 {
        self.0.watched.needed_from()
    }
}

/// The way to the members, and the notes of what clients asked them.
pub(crate) fn load(world: &Arc<World>) -> Arc<Load> {
    Load::new(Arc::new(Doors(world.clone())), world.plan.seed, PAUSE)
}

/// Runs the clients until the simulation ends, and reads the past at every member.
pub(crate) async fn run(world: Arc<World>) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ 0xe7cd);
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..BEGIN_MS_MAX))).await;
    // The first request gives an empty store the revision 1, of which no watcher is told.
    while world.watched.count() == 0 && !world.stopped() {
        tokio::time::sleep(PAUSE).await;
    }
    let load = load(&world);
    futures::future::join_all(load.clients(CLIENTS)).await;
    if let Err(how) = load.end().await {
        world.broke(format!("clients of etcd's API: {how}"));
    }
    *lock(&world.calls) = load.calls();
}
