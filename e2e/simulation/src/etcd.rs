//! Clients of etcd's API. Their gRPC reaches the members without sockets.

use std::sync::Arc;
use std::time::Duration;

use etcd_clients::{Body, Load, Members, Sending, http};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::member::MemberHandles;
use crate::world::{World, lock};

/// Number of clients, not counting the one that watches all changes.
const CLIENTS: u64 = 4;
/// The longest pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// Maximum start delay of these clients in milliseconds. They start late because the group switches modes at the first
/// etcd request.
const BEGIN_MS_MAX: u64 = 1500;
/// Transport timeout. The clients themselves give up sooner.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

struct SimulatedMembers(Arc<World>);

impl Members for SimulatedMembers {
    fn count(&self) -> usize {
        self.0.machines.len()
    }

    fn send(&self, member: usize, request: http::Request<Body>) -> Sending {
        let machine = self.0.machines[member].clone();
        Box::pin(async move {
            let asked = machine.ask(ANSWER_WITHIN, |inside: MemberHandles| {
                Box::pin(async move { inside.front.answer_etcd(request).await })
            });
            asked.await.map_err(|why| format!("{why:?}").into())
        })
    }

    fn now(&self) -> u64 {
        self.0.now()
    }

    fn jumped(&self) -> Duration {
        self.0.machines.iter().map(|machine| machine.jumped()).sum()
    }

    fn stopped(&self) -> bool {
        self.0.stopped()
    }

    fn needed_from(&self) -> u64 {
        self.0.watched.needed_from()
    }
}

/// Creates the clients' shared state: the transport to the members, and the record of their calls.
pub(crate) fn load(world: &Arc<World>) -> Arc<Load> {
    Load::new(Arc::new(SimulatedMembers(world.clone())), world.plan.seed, PAUSE)
}

/// Runs the clients until the simulation ends, and then reads the MVCC history at every member.
pub(crate) async fn run(world: Arc<World>) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ 0xe7cd);
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..BEGIN_MS_MAX))).await;
    // The first etcd request would give an empty store revision 1 without a watch event, so wait for a write.
    while world.watched.count() == 0 && !world.stopped() {
        tokio::time::sleep(PAUSE).await;
    }
    let load = load(&world);
    if world.plan.seed % 2 == 1 && load.enable_authentication().await.is_none() {
        return;
    }
    futures::future::join_all(load.clients(CLIENTS)).await;
    if let Err(how) = load.end().await {
        world.broke(format!("clients of etcd's API: {how}"));
    }
    *lock(&world.calls) = load.calls();
}
