//! Members with real sockets on the loopback address.

use std::net::{IpAddr, Ipv4Addr};

use async_trait::async_trait;
use chitchat::ChitchatMessage;
use chitchat::transport::{Socket, Transport};
use tokio::time::timeout;

use super::*;
use crate::gossip::socket::Network;

const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Generous, because the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(60);

fn options(name: &str, seeds: &[&Gossip]) -> Options {
    Options {
        name: name.to_owned(),
        listen: LOCAL,
        advertise: LOCAL,
        seeds: seeds.iter().map(|seed| seed.address.to_string()).collect(),
        secret: Secret::new("secret"),
        group: "test".to_owned(),
    }
}

fn up() -> Facts {
    Facts {
        state: Lifecycle::Up,
        version: "0.1.0".to_owned(),
        ..Facts::default()
    }
}

async fn start(name: &str, seeds: &[&Gossip]) -> Gossip {
    Gossip::start(options(name, seeds), up()).await.unwrap()
}

/// Waits until the member's view is as expected, and fails if a view matches `forbidden` meanwhile.
async fn sees_without(
    gossip: &Gossip,
    what: &str,
    is_there: impl Fn(&View) -> bool,
    forbidden: impl Fn(&View) -> bool,
) {
    let mut changed = gossip.changed();
    let waiting = async {
        loop {
            changed.borrow_and_update();
            let view = gossip.view();
            assert!(!forbidden(&view), "before {what}: {view:#?}");
            if is_there(&view) {
                return;
            }
            changed.changed().await.unwrap();
        }
    };
    let waited = timeout(DEADLINE, waiting).await;
    assert!(waited.is_ok(), "never seen: {what}, but {:#?}", gossip.view());
}

async fn sees(gossip: &Gossip, what: &str, is_there: impl Fn(&View) -> bool) {
    sees_without(gossip, what, is_there, |_| false).await;
}

fn state(view: &View, name: &str) -> Option<State> {
    let member = view.members.iter().find(|member| member.name == name)?;
    Some(member.state)
}

fn all_up(view: &View, names: &[&str]) -> bool {
    view.is_agreed
        && view.members.len() == names.len()
        && names.iter().all(|name| state(view, name) == Some(State::Up))
}

/// Three members that see each other.
async fn three() -> [Gossip; 3] {
    let a = start("a", &[]).await;
    let b = start("b", &[&a]).await;
    let c = start("c", &[&a]).await;
    for member in [&a, &b, &c] {
        sees(member, "all three", |view| all_up(view, &["a", "b", "c"])).await;
    }
    [a, b, c]
}

#[tokio::test]
async fn members_see_each_other_and_what_they_say() {
    let [a, b, c] = three().await;
    let facts = Facts {
        role: "leader".to_owned(),
        term: 3,
        ..up()
    };
    b.say(facts.clone());
    for member in [&a, &c] {
        sees(member, "news of b", |view| view.members[1].facts == facts).await;
    }
    let addresses = c
        .view()
        .members
        .iter()
        .map(|member| member.address)
        .collect::<Vec<_>>();
    assert_eq!(addresses, [a.address(), b.address(), c.address()]);
}

#[tokio::test]
async fn a_seed_may_be_a_name_and_this_member_itself() {
    let a = start("a", &[]).await;
    let mut options = options("b", &[]);
    let port = std::net::UdpSocket::bind(LOCAL)
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    options.listen.set_port(port);
    options.advertise.set_port(port);
    options.seeds = [port, a.address().port()]
        .map(|port| format!("localhost:{port}"))
        .into();
    let b = Gossip::start(options, up()).await.unwrap();
    sees(&b, "both", |view| all_up(view, &["a", "b"])).await;
    assert_eq!(b.view().strangers, [] as [IpAddr; 0]);
}

#[tokio::test]
async fn a_killed_member_is_suspected_and_then_down() {
    let [a, b, c] = three().await;
    drop(c);
    let sees_death = async |member: &Gossip| {
        let is_suspected = |view: &View| state(view, "c") == Some(State::Suspected);
        let is_down = |view: &View| state(view, "c") == Some(State::Down);
        sees_without(member, "c suspected", is_suspected, is_down).await;
        sees(member, "c down", is_down).await;
        sees(member, "agreement on the rest", |view| view.is_agreed).await;
    };
    tokio::join!(sees_death(&a), sees_death(&b));
}

#[tokio::test]
async fn a_member_that_has_left_is_not_suspected() {
    let [a, b, c] = three().await;
    c.leave().await;
    drop(c);
    sees(&a, "c leaving", |view| state(view, "c") == Some(State::Leaving)).await;
    // By the time b counts as down, c has been unreachable long enough to be judged too.
    drop(b);
    let is_down = |view: &View| state(view, "b") == Some(State::Down);
    sees_without(&a, "b down", is_down, |view| {
        state(view, "c") != Some(State::Leaving)
    })
    .await;
}

#[tokio::test]
async fn a_member_with_another_secret_stays_out_and_is_named() {
    let a = start("a", &[]).await;
    let mut options = options("b", &[&a]);
    options.secret = Secret::new("another");
    let b = Gossip::start(options, up()).await.unwrap();
    sees(&a, "a stranger", |view| view.strangers == [LOCAL.ip()]).await;
    let c = start("c", &[&a]).await;
    sees(&a, "c", |view| all_up(view, &["a", "c"])).await;
    assert_eq!((b.view().members.len(), c.view().members.len()), (1, 2));
}

#[tokio::test]
async fn a_restarted_member_is_found_at_its_new_port() {
    let [a, b, c] = three().await;
    let former = c.address();
    drop(c);
    let c = start("c", &[&a]).await;
    assert_ne!(c.address(), former);
    for member in [&a, &b] {
        let is_there = |view: &View| {
            all_up(view, &["a", "b", "c"])
                && view.members[2].address == c.address()
                && view.conflicts.is_empty()
        };
        sees(member, "c at its new port", is_there).await;
    }
}

#[tokio::test]
async fn a_name_used_twice_is_a_conflict() {
    let [a, b, _c] = three().await;
    let twin = start("b", &[&a]).await;
    let mut expected = vec![b.address(), twin.address()];
    expected.sort();
    let is_there = |view: &View| {
        let mut conflicts = view.conflicts.iter();
        conflicts.any(|conflict| {
            let mut addresses = conflict.addresses.clone();
            addresses.sort();
            conflict.name == "b" && addresses == expected
        })
    };
    for member in [&a, &b] {
        sees(member, "two that are called b", is_there).await;
    }
}

/// A transport that drops all datagrams to one other member.
struct Mute {
    network: Network,
    to: SocketAddr,
}

struct MuteSocket {
    socket: Box<dyn Socket>,
    to: SocketAddr,
}

#[async_trait]
impl Transport for Mute {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.network.open(address).await?;
        Ok(Box::new(MuteSocket { socket, to: self.to }))
    }
}

#[async_trait]
impl Socket for MuteSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        if to == self.to {
            return Ok(());
        }
        self.socket.send(to, message).await
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        self.socket.recv().await
    }
}

#[tokio::test]
async fn silence_in_one_direction_is_named() {
    let b = start("b", &[]).await;
    let c = start("c", &[&b]).await;
    let to = b.address();
    let mute = move |network| Box::new(Mute { network, to }) as Box<dyn Transport>;
    let a = driver::start(options("a", &[&c]), up(), mute).await.unwrap();
    let expected = BrokenLink {
        listener: "b".to_owned(),
        speaker: "a".to_owned(),
        is_mutual: false,
    };
    for member in [&a, &b, &c] {
        // The third member relays gossip between the two.
        let is_there = |view: &View| view.silences == [expected.clone()] && all_up(view, &["a", "b", "c"]);
        sees(member, "b deaf to a", is_there).await;
    }
}

#[tokio::test]
async fn wrong_options_are_refused() {
    let mut nameless = options("a b", &[]);
    assert!(matches!(
        Gossip::start(nameless.clone(), up()).await,
        Err(StartError::Name(_))
    ));
    nameless.name = "a".to_owned();
    nameless.secret = Secret::new("");
    assert!(matches!(
        Gossip::start(nameless, up()).await,
        Err(StartError::EmptySecret)
    ));

    let a = start("a", &[]).await;
    let mut taken = options("b", &[]);
    taken.listen = a.address();
    assert!(matches!(
        Gossip::start(taken, up()).await,
        Err(StartError::Bind { .. })
    ));
}
