//! Locks and elections against real members on loopback: mutual exclusion, in order of arrival.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::net::SocketAddr;
use std::time::Duration;

use kv_client::{CallOptions, Client, Error, KeptLease, Lifetime, Options};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::{Group, VALUE_BYTES_MAX, eventually};

const WAIT: CallOptions = CallOptions::DEFAULT.blocking();
/// Longer than any test, so no lease expires by itself.
const TTL: Duration = Duration::from_secs(600);

fn client(group: &Group, numbers: &[usize]) -> Client {
    let endpoints = numbers
        .iter()
        .map(|number| format!("http://{}", group.address(*number)));
    Client::new(Options::at(endpoints)).unwrap()
}

async fn lease(client: &Client) -> KeptLease {
    client.keep_lease(TTL, WAIT).await.unwrap()
}

/// The keys of the holder and the waiters, with their creation revisions.
async fn contenders(client: &Client, prefix: &str) -> Vec<(String, u64)> {
    let found = client.range(prefix, None, None, WAIT).await.unwrap();
    let rows = found.items.into_iter();
    rows.map(|row| (row.key.unwrap(), row.revision.unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_is_given_in_the_order_of_coming_while_leaders_change() {
    let mut group = Group::of_three().await;
    let client = client(&group, &[0, 1, 2]);
    let first = lease(&client).await;
    let held = first.lock("l").await.unwrap();
    assert_eq!(held.key(), format!("l/{:x}", first.id()));
    let again = first.lock("l").await.unwrap_err();
    assert!(again.to_string().contains("only once"), "{again}");

    let mut waiting = JoinSet::new();
    for number in 1..=4 {
        let own = client.clone();
        waiting.spawn(async move {
            let lease = lease(&own).await;
            let revision = lease.lock("l").await.unwrap().revision();
            // Only the lock's holder may be in this section.
            let swapped = own.swap("inside", "", "holder", WAIT).await.unwrap();
            assert!(swapped.valid, "{swapped:?}");
            own.delete("inside", WAIT).await.unwrap();
            lease.end().await.unwrap();
            revision
        });
        eventually("it waits", async || {
            contenders(&client, "l/").await.len() == 1 + number
        })
        .await;
    }
    let leader = group.leader().await;
    group.stop(leader).await;
    let expected: Vec<_> = contenders(&client, "l/")
        .await
        .into_iter()
        .map(|(_, made)| made)
        .collect();
    assert_eq!(expected[0], held.revision());
    held.leave().await.unwrap();
    let mut turns = Vec::new();
    while let Some(revision) = waiting.join_next().await {
        turns.push(revision.unwrap());
    }
    // Later leases have higher IDs here, so key order equals the order of arrival.
    assert_eq!(turns, expected[1..]);
    first.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_learns_that_the_lock_is_lost() {
    let mut group = Group::of_three().await;
    let (holder, other) = (client(&group, &[0]), client(&group, &[1, 2]));
    let robbed = lease(&holder).await;
    let mut lock = robbed.lock("l").await.unwrap();
    other.delete(lock.key(), WAIT).await.unwrap();
    let why = lock.lost().await;
    assert!(
        matches!(&why, Error::Lost(why) if why.contains("deleted")),
        "{why}"
    );

    let revoked = lease(&holder).await;
    let _held = revoked.lock("l").await.unwrap();
    let waiter = lease(&holder).await;
    let ended = async {
        eventually("it waits", async || contenders(&other, "l/").await.len() == 2).await;
        other.revoke_lease(waiter.id(), WAIT).await.unwrap();
    };
    let (waited, ()) = tokio::join!(waiter.lock("l"), ended);
    assert!(matches!(waited, Err(Error::Lost(_))), "{waited:?}");

    let short = holder.keep_lease(Duration::from_secs(2), WAIT).await.unwrap();
    let mut unreached = short.lock("m").await.unwrap();
    group.stop(0).await;
    let why = unreached.lost().await;
    assert!(
        matches!(&why, Error::Lost(why) if why.contains("lease expired")),
        "{why}"
    );
}

/// A TCP proxy to a member. Dropping the returned tasks cuts its connections.
async fn connect(from: SocketAddr, to: SocketAddr) -> (SocketAddr, JoinSet<()>) {
    let listener = TcpListener::bind(from).await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut contenders = JoinSet::new();
    contenders.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            connections.spawn(async move {
                let mut member = TcpStream::connect(to).await.unwrap();
                // A connection may end in any way.
                copy_bidirectional(&mut client, &mut member).await.ok();
            });
        }
    });
    (address, contenders)
}

#[tokio::test(flavor = "multi_thread")]
async fn waiter_keeps_its_place_when_changes_are_forgotten_unless_the_order_is_in_doubt() {
    let group = Group::of_three().await;
    let holder = client(&group, &[0, 1, 2]);
    for is_written_again in [false, true] {
        // No other test uses this loopback address, so the port stays free while the proxy is down.
        let (address, mut cable) = connect("127.77.0.1:0".parse().unwrap(), group.address(0)).await;
        let waiter = Client::new(Options::at([format!("http://{address}")])).unwrap();
        let (first, second) = (lease(&holder).await, lease(&waiter).await);
        let held = first.campaign("e", "first").await.unwrap();
        let own = format!("e/{:x}", second.id());
        let made = async || holder.get(&own, WAIT).await.unwrap().revision;
        let changing = async {
            eventually("it waits", async || made().await.is_some()).await;
            let before = made().await;
            cable.shutdown().await;
            if is_written_again {
                let lifetime = Lifetime::Lease(first.id());
                let written = holder.set_for(held.key(), "again", lifetime, WAIT).await;
                assert!(written.unwrap().valid);
            }
            // These are more changes than the history of 8 MiB can hold.
            for _ in 0..140 {
                holder.set("l", vec![b'x'; VALUE_BYTES_MAX], WAIT).await.unwrap();
            }
            (_, cable) = connect(address, group.address(0)).await;
            if is_written_again {
                // The waiter can no longer determine who came first, so it must rejoin.
                eventually("the waiter rejoins", async || made().await > before).await;
            }
            held.leave().await.unwrap();
            before
        };
        let (place, before) = tokio::join!(second.campaign("e", "second"), changing);
        assert_eq!(Some(place.unwrap().revision()) > before, is_written_again);
        second.end().await.unwrap();
        first.end().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn observer_sees_each_leader() {
    let group = Group::of_three().await;
    let (client, listener) = (client(&group, &[0, 1]), client(&group, &[2]));
    let mut leaders = listener.leaders("e").await.unwrap();
    let mut next = async || leaders.next().await.unwrap().map(|row| row.value);
    let (first, second) = (lease(&client).await, lease(&client).await);
    let leads = first.campaign("e", "first").await.unwrap();
    assert_eq!(next().await.as_deref(), Some("first"));
    let change = async {
        eventually("it waits", async || contenders(&client, "e/").await.len() == 2).await;
        // An etcd client may rewrite its key while it leads. It stays the leader.
        let lifetime = Lifetime::Lease(first.id());
        client
            .set_for(leads.key(), "again", lifetime, WAIT)
            .await
            .unwrap();
        assert_eq!(next().await.as_deref(), Some("again"));
        leads.leave().await.unwrap();
    };
    let (follows, ()) = tokio::join!(second.campaign("e", "second"), change);
    follows.unwrap();
    assert_eq!(next().await.as_deref(), Some("second"));
    second.end().await.unwrap();
    assert_eq!(next().await, None);
}
