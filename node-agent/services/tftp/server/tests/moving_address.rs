//! Tests clients whose packets still reach the old leader, as behind a Kubernetes Service until the nodes have
//! switched. Real members run in one process, each with its own socket. Most clients here never retransmit.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use prometheus::Registry;
use replication::{
    Durability, Leadership, MembershipError, Node, NodeOptions, Replica, ServeError, Shutdown, Timing,
};
use tempfile::TempDir;
use tftp_core::path::FilePath;
use tftp_core::state::TftpState;
use tftp_server::content::ContentStore;
use tftp_server::files::{FileLimits, Files};
use tftp_server::requests::{Controls, LiveSettings, Metrics};
use tftp_server::rules::{UploadRule, Uploads};
use tftp_server::tftp::{MovingAddress, Options, serve};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

/// Long enough for any machine; reaching it is a failure, not a measurement.
const PATIENCE: Duration = Duration::from_secs(60);

const BLOCK_BYTES: usize = 512;

/// The retransmission timeout of the test clients that retransmit.
const REPEAT_AFTER: Duration = Duration::from_millis(200);

async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what} did not happen within {PATIENCE:?}"),
    }
}

/// Mocks whether the nodes route clients to a member, and counts the queries.
#[derive(Clone)]
struct MockRouting {
    asked: watch::Sender<usize>,
    times: Arc<AtomicUsize>,
}

impl MockRouting {
    fn always() -> Self {
        Self {
            asked: watch::channel(0).0,
            times: Arc::new(AtomicUsize::new(usize::MAX)),
        }
    }

    fn ask(&self) -> bool {
        let mut is_led = false;
        self.asked.send_modify(|asked| {
            *asked += 1;
            is_led = *asked <= self.times.load(Ordering::SeqCst);
        });
        is_led
    }

    /// Responds with true to the next `more` queries, and with false afterwards.
    fn only(&self, more: usize) {
        let times = self.asked.borrow().saturating_add(more);
        self.times.store(times, Ordering::SeqCst);
    }

    async fn was_asked(&self, times: usize) {
        let mut asked = self.asked.subscribe();
        within("a question", asked.wait_for(|asked| *asked >= times))
            .await
            .unwrap();
    }
}

struct Member {
    routing: MockRouting,
    node: Node,
    replica: Replica<TftpState>,
    files: Files,
    listen: SocketAddr,
    peer: SocketAddr,
}

impl Member {
    fn leads(&self) -> bool {
        matches!(*self.replica.leadership().borrow(), Leadership::Leader { .. })
    }

    async fn await_leadership(&self) {
        let mut leadership = self.replica.leadership();
        let leads = leadership.wait_for(|now| matches!(now, Leadership::Leader { .. }));
        within("an election", leads).await.unwrap();
    }

    /// Waits until this member leads, whichever of `members` a busy machine elected.
    async fn takes_the_lead(&self, members: &[Self]) {
        while !self.leads() {
            for member in members {
                // Only the leader can transfer leadership.
                member.node.transfer(Some(self.replica.id())).await.ok();
            }
            tokio::task::yield_now().await;
        }
    }

    async fn transferred_to(&self, other: &Self) {
        let to = other.replica.id();
        within("a transfer", async {
            while self.leads() {
                // The transfer is refused while the target is lagging.
                self.node.transfer(Some(to)).await.ok();
                tokio::task::yield_now().await;
            }
        })
        .await;
    }
}

struct Group {
    members: Vec<Member>,
    services: JoinSet<Result<(), ServeError>>,
    _directory: TempDir,
}

impl Group {
    /// Three members, the first of which leads, each with an address of its own but the same port.
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut services = JoinSet::new();
        let port = common_port();
        let mut members = Vec::new();
        for number in 0..3 {
            members.push(start_member(&directory, &mut services, number, port).await);
        }
        members[0].node.initialize(Uuid::new_v4()).await.unwrap();
        members[0].await_leadership().await;
        for member in &members[1..] {
            let name = format!("m-{}", member.peer);
            let peer = member.peer.to_string();
            let admit =
                async |leader: &Node| leader.add_learner(name.clone(), peer.clone(), peer.clone()).await;
            let identity = at_the_leader(&members, admit).await;
            member.node.join(identity).await.unwrap();
            at_the_leader(&members, async |leader| leader.promote(identity.node_id).await).await;
        }
        let first = &members[0];
        within("leadership of the first member", first.takes_the_lead(&members)).await;
        Self {
            members,
            services,
            _directory: directory,
        }
    }

    /// Puts a file and returns its bytes. Ensures that the first member leads, even if a busy machine elected another.
    async fn put(&self, name: &str, blocks: usize) -> Vec<u8> {
        let content: Vec<u8> = (0..BLOCK_BYTES * blocks - 1)
            .map(|at| (at * 31 / 7).to_le_bytes()[0])
            .collect();
        let path = FilePath::try_new(name).unwrap();
        let mut members = self.members.iter().cycle();
        within("a file", async {
            for member in &mut members {
                let body = stream::iter([Ok::<_, std::io::Error>(Bytes::from(content.clone()))]);
                if member.files.put(path.clone(), body, None).await.is_ok() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        })
        .await;
        let first = &self.members[0];
        within(
            "leadership of the first member",
            first.takes_the_lead(&self.members),
        )
        .await;
        content
    }

    async fn stop(mut self) {
        self.services.shutdown().await;
        for member in &self.members {
            member.node.stop().await;
        }
    }
}

/// Runs a membership change on the current leader. On a busy machine, a leader occasionally loses its lease.
async fn at_the_leader<T>(members: &[Member], step: impl AsyncFn(&Node) -> Result<T, MembershipError>) -> T {
    within("a step of membership", async {
        loop {
            for member in members {
                match step(&member.node).await {
                    Ok(done) => return done,
                    Err(MembershipError::NotLeader { .. }) => tokio::task::yield_now().await,
                    Err(error) => panic!("{error}"),
                }
            }
        }
    })
    .await
}

/// A UDP port that is free at all of the members' addresses.
fn common_port() -> u16 {
    let free = |port: u16| (1..=3).all(|number| std::net::UdpSocket::bind((address(number), port)).is_ok());
    let mut ports = (0..100).map(|_| {
        std::net::UdpSocket::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port()
    });
    ports
        .find(|port| free(*port))
        .expect("a port that is free on three addresses")
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, number)
}

/// Uses a separate loopback address, so that no client socket takes the port while the member is down.
fn free_port() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0x7f03_0001);
    let host = Ipv4Addr::from(NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((host, 0))
        .and_then(|listener| listener.local_addr())
        .unwrap()
}

async fn start_member(
    directory: &TempDir,
    services: &mut JoinSet<Result<(), ServeError>>,
    number: u8,
    port: u16,
) -> Member {
    let data_dir = directory.path().join(number.to_string());
    let peer = free_port();
    let options = NodeOptions {
        name: format!("m-{peer}"),
        data_dir: data_dir.clone(),
        peer_listen: peer,
        peer_advertise: peer.to_string(),
        admin_advertise: peer.to_string(),
        timing: Timing::Lan,
        durability: Durability::Strict,
        tls: None,
        restore: None,
    };
    let (node, replica) = Node::start::<TftpState>(options).await.unwrap();
    let store = ContentStore::open(data_dir.join("content"), 1 << 24)
        .await
        .unwrap();
    let limits = FileLimits {
        files_max: 10,
        content_bytes_max: 1 << 24,
    };
    let files = Files::new(replica.clone(), store.clone(), limits);
    let listen = SocketAddrV4::new(address(number + 1), port).into();
    let routing = MockRouting::always();
    let asked = routing.clone();
    let options = Options {
        listen,
        socket: None,
        address_moves: Some(MovingAddress {
            leads_to: Vec::new(),
            gets_back: Arc::new(move || asked.ask()),
        }),
        files: files.clone(),
        store,
        controls: controls(),
        absent: None,
        metrics: Metrics::register(&Registry::new()).unwrap(),
    };
    services.spawn(serve(options, replica.clone(), Shutdown::new()));
    Member {
        routing,
        node,
        replica,
        files,
        listen,
        peer,
    }
}

/// A lockstep client that retransmits only its request.
struct Client {
    socket: UdpSocket,
    content: Vec<u8>,
    acknowledged: u16,
    /// Number of duplicate blocks tolerated: one per retransmitted request, and one from a new leader with a stale
    /// position.
    repeats_max: usize,
}

impl Client {
    /// Requests a file from `member` until it responds. On a busy machine, a leader with an expired lease drops
    /// requests.
    async fn ask(member: &Member, file: &str) -> Self {
        let mut client = Self::ask_once(member, file).await;
        within("a response to the request", async {
            while !gets_response(&client.socket).await {
                client.repeats_max += 1;
                send_request(&client.socket, member, file).await;
            }
        })
        .await;
        client
    }

    async fn ask_once(member: &Member, file: &str) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        send_request(&socket, member, file).await;
        Self {
            socket,
            content: Vec::new(),
            acknowledged: 0,
            repeats_max: 0,
        }
    }

    /// Downloads a few blocks, leaves the last one unacknowledged, and transfers leadership.
    async fn half_way(old: &Member, new: &Member) -> Self {
        let mut client = Self::ask(old, "boot").await;
        for _ in 0..20 {
            assert!(!client.take(old).await);
            client.acknowledge(old).await;
        }
        assert!(!client.take(old).await);
        old.transferred_to(new).await;
        client.repeats_max += 1;
        client
    }

    /// Receives the next block, which must come from this member. Returns whether it is the last one.
    async fn take(&mut self, from: &Member) -> bool {
        let mut buffer = [0; 4 + BLOCK_BYTES];
        let number = self.acknowledged + 1;
        let data = |number: u16| [[0, 3], number.to_be_bytes()].concat();
        let what = format!("block {number} from {}", from.listen);
        let length = loop {
            let (length, sender) = within(&what, self.socket.recv_from(&mut buffer)).await.unwrap();
            assert_eq!(
                sender, from.listen,
                "a response from elsewhere does not reach a client"
            );
            let is_repeat = buffer[..4] == data(number - 1);
            if !is_repeat || self.repeats_max == 0 {
                break length;
            }
            self.repeats_max -= 1;
        };
        assert_eq!(buffer[..4], data(number), "DATA {number}");
        self.content.extend_from_slice(&buffer[4..length]);
        self.acknowledged = number;
        length < buffer.len()
    }

    /// Acknowledges the last block, to a member.
    async fn acknowledge(&self, to: &Member) {
        let number = self.acknowledged;
        let packet = [[0, 4], number.to_be_bytes()].concat();
        self.socket.send_to(&packet, to.listen).await.unwrap();
    }

    /// Retransmits the last ACK until a response arrives.
    async fn acknowledge_until_response(&self, to: &Member) {
        within("a response", async {
            self.acknowledge(to).await;
            while !gets_response(&self.socket).await {
                self.acknowledge(to).await;
            }
        })
        .await;
    }

    /// Retransmits the last ACK until the next block arrives, because a leader drops packets while a pause has ended its
    /// lease. Returns whether the block is the last one.
    async fn fetch_next(&mut self, from: &Member) -> bool {
        within("the next block", async {
            loop {
                self.acknowledge_until_response(from).await;
                let mut header = [0; 4];
                self.socket.peek_from(&mut header).await.unwrap();
                let is_repeat =
                    header[1] == 3 && u16::from_be_bytes([header[2], header[3]]) <= self.acknowledged;
                if !is_repeat {
                    return self.take(from).await;
                }
                self.socket.recv_from(&mut header).await.unwrap();
            }
        })
        .await
    }

    async fn finish(mut self, at: &Member) -> Vec<u8> {
        while !self.take(at).await {
            self.acknowledge(at).await;
        }
        self.acknowledge(at).await;
        self.content
    }
}

async fn send_request(socket: &UdpSocket, member: &Member, file: &str) {
    let request = [b"\0\x01", file.as_bytes(), b"\0octet\0"].concat();
    socket.send_to(&request, member.listen).await.unwrap();
}

/// Whether a packet arrives within [`REPEAT_AFTER`].
async fn gets_response(socket: &UdpSocket) -> bool {
    let response = tokio::time::timeout(REPEAT_AFTER, socket.peek_sender());
    response.await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_says_nothing_twice_is_served_by_way_of_the_old_leader() {
    let group = Group::start().await;
    let content = group.put("boot", 60).await;
    let [old, new, _] = &group.members[..] else {
        unreachable!()
    };
    let mut client = Client::half_way(old, new).await;
    // The client is still routed to the old leader, whether or not the new one has started.
    client.acknowledge(old).await;
    for _ in 0..10 {
        assert!(!client.take(old).await);
        client.acknowledge(old).await;
    }
    assert!(!client.take(old).await);
    // Now the nodes route the client to the new leader.
    client.acknowledge(new).await;
    assert!(!client.take(new).await);
    // A delayed packet through the old leader does not switch the return path back.
    client.acknowledge(old).await;
    client.acknowledge(new).await;
    let whole = client.finish(new).await;
    assert_eq!(whole.len(), content.len());
    assert!(whole == content, "the bytes differ");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_reaches_a_follower_is_answered_from_there() {
    let group = Group::start().await;
    let content = group.put("boot", 5).await;
    let client = Client::ask(&group.members[2], "boot").await;
    let whole = client.finish(&group.members[2]).await;
    assert!(whole == content, "the bytes differ");
    group.stop().await;
}

/// Packets from a member that clients are no longer routed to would reach them from an unknown address.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_leaves_from_a_member_that_clients_are_not_led_to() {
    let group = Group::start().await;
    let content = group.put("boot", 5).await;
    let follower = &group.members[2];
    follower.routing.only(1);
    let held_back = Client::ask_once(follower, "boot").await;
    // The member checks twice: before relaying the request, and before sending the response.
    follower.routing.was_asked(2).await;
    let not_passed_on = Client::ask_once(follower, "boot").await;
    follower.routing.was_asked(3).await;
    follower.routing.only(usize::MAX);
    let downloaded = Client::ask(follower, "boot").await.finish(follower).await;
    assert!(downloaded == content, "the bytes differ");
    for client in [not_passed_on, held_back] {
        let nothing = client.socket.try_recv(&mut [0; 4]);
        assert_eq!(
            nothing.map_err(|error| error.kind()),
            Err(std::io::ErrorKind::WouldBlock)
        );
    }
    group.stop().await;
}

/// A node's NAT may remap the client's source port when the original one is in use there.
#[tokio::test(flavor = "multi_thread")]
async fn download_continues_from_a_remapped_port_after_a_failover() {
    let group = Group::start().await;
    let content = group.put("boot", 60).await;
    let [old, new, _] = &group.members[..] else {
        unreachable!()
    };
    let mut client = Client::half_way(old, new).await;
    let other = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let own = std::mem::replace(&mut client.socket, other);
    for _ in 0..11 {
        assert!(!client.fetch_next(new).await);
    }
    // The client sends from its own port, and then from the remapped one again.
    let other = std::mem::replace(&mut client.socket, own);
    assert!(!client.fetch_next(new).await);
    client.socket = other;
    while !client.fetch_next(new).await {}
    assert!(client.content == content, "the bytes differ");
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ack_that_fits_several_sessions_is_ignored() {
    let group = Group::start().await;
    group.put("boot", 30).await;
    let [old, new, _] = &group.members[..] else {
        unreachable!()
    };
    let mut clients = [Client::ask(old, "boot").await, Client::ask(old, "boot").await];
    for client in &mut clients {
        client.take(old).await;
        client.acknowledge(old).await;
        client.take(old).await;
    }
    old.transferred_to(new).await;
    let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for _ in 0..3 {
        stranger.send_to(&[0, 4, 0, 2], new.listen).await.unwrap();
        assert!(!gets_response(&stranger).await);
    }
    // Both sessions are still waiting for their own clients.
    for client in clients {
        client.acknowledge_until_response(new).await;
    }
    group.stop().await;
}

/// Retransmits an upload packet until the member sends this ACK.
async fn until_acknowledged(socket: &UdpSocket, to: &Member, packet: &[u8], number: u16) {
    let mut response = [0; 100];
    within("an ACK", async {
        loop {
            socket.send_to(packet, to.listen).await.unwrap();
            while gets_response(socket).await {
                let (length, sender) = socket.recv_from(&mut response).await.unwrap();
                assert_eq!(sender, to.listen);
                if response[..length] == [[0, 4], number.to_be_bytes()].concat() {
                    return;
                }
                assert_eq!(
                    response[1],
                    4,
                    "{:?}",
                    String::from_utf8_lossy(&response[..length])
                );
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_continues_from_a_remapped_port_after_a_failover() {
    let group = Group::start().await;
    let [old, new, _] = &group.members[..] else {
        unreachable!()
    };
    let block = |number: u8, length| [vec![0, 3, 0, number], vec![number; length]].concat();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    until_acknowledged(&socket, old, b"\0\x02up/a\0octet\0", 0).await;
    until_acknowledged(&socket, old, &block(1, BLOCK_BYTES), 1).await;
    old.transferred_to(new).await;
    let other = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    until_acknowledged(&other, new, &block(2, BLOCK_BYTES), 2).await;
    until_acknowledged(&other, new, &block(3, 3), 3).await;
    let path = FilePath::try_new("up/a").unwrap();
    let (version, _) = new.files.get(&path).await.unwrap();
    assert_eq!(version.size, 2 * BLOCK_BYTES as u64 + 3);
    group.stop().await;
}

fn controls() -> Controls {
    let mut declared = operator_api::config::TftpSettings::at(([127, 0, 0, 1], 0).into());
    let limits = &mut declared.limits;
    (limits.sessions_max, limits.sessions_per_client_max) = (10, 10);
    (limits.retransmissions_max, limits.idle_seconds_max) = (5, PATIENCE.as_secs().try_into().unwrap());
    (limits.block_size_max, limits.window_size_max) = (1468, 8);
    let settings = LiveSettings {
        declared,
        naming: Arc::default(),
        uploads: Uploads {
            rules: vec![UploadRule {
                prefix: "up/".to_owned(),
                overwrite: false,
                from: Vec::new(),
                leader_only: false,
            }],
            bytes_max: 1 << 20,
        },
    };
    Controls {
        settings: watch::channel(Arc::new(settings)).1,
        read_only: watch::channel(false).1,
    }
}
