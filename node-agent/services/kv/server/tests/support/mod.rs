//! Groups of real members, and a minimal HTTP client.

#![allow(dead_code, reason = "not every test binary uses everything here")]
#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use kv_core::KvState;
use kv_server::server::StatusHandle;
use kv_server::{KvCacheLink, KvCacheOptions, Metrics, Options};
use operator_api::config::{KvConflictPolicy, KvConflicts, KvSettings, ServerTls};
use prometheus::{Registry, TextEncoder};
use replication::{
    Durability, Leadership, MembershipError, Node, NodeOptions, Replica, Seeds, ServeError, Shutdown, Timing,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use uuid::Uuid;

/// Largest value that the groups here accept, in bytes.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 10;

/// Storage quota of the groups here, in bytes.
pub(crate) const QUOTA_BYTES: u64 = 1 << 20;

/// Long enough for any machine; reaching it is a failure, not a measurement.
const PATIENCE: Duration = Duration::from_secs(120);

struct Member {
    registry: Registry,
    shown: StatusHandle,
    node: Node,
    replica: Replica<KvState>,
    until: Shutdown,
    service: JoinHandle<Result<(), ServeError>>,
    cache: Option<KvCacheLink>,
}

/// A group of three in one directory.
pub(crate) struct Group {
    directory: TempDir,
    leaders: TcpListener,
    addresses: Vec<(SocketAddr, SocketAddr)>,
    members: BTreeMap<usize, Member>,
    /// What each cache follows.
    caches: BTreeMap<usize, (Seeds, KvCacheOptions)>,
    access: AccessFiles,
    /// That of members which start from now on.
    pub(crate) quota_bytes: u64,
}

/// What a member answered.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// Whether the member closes the connection after this response.
    pub(crate) closes: bool,
    pub(crate) json: Value,
}

impl Answer {
    pub(crate) fn valid(&self) -> bool {
        self.json["valid"] == true
    }

    pub(crate) fn timeout(&self) -> bool {
        self.json["timeout"] == true
    }

    pub(crate) fn value(&self) -> &str {
        self.json["value"].as_str().unwrap()
    }

    pub(crate) fn error(&self) -> &str {
        self.json["error"].as_str().unwrap_or_default()
    }
}

/// A free port at a loopback address of its own, so that no client's socket takes it while the member is
/// down.
fn free_port() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0x7f02_0001);
    let host = Ipv4Addr::from(NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((host, 0))
        .and_then(|listener| listener.local_addr())
        .unwrap()
}

pub(crate) async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("{what} did not happen within {PATIENCE:?}"),
    }
}

/// Repeats a check until it holds.
pub(crate) async fn eventually(what: &str, is_so: impl AsyncFn() -> bool) {
    within(what, async {
        while !is_so().await {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

impl Group {
    /// Starts three voters, one of which leads.
    pub(crate) async fn of_three() -> Self {
        Self::with(|_| AccessFiles::default()).await
    }

    /// As [`Group::of_three`], for members with access files, which are in the group's directory.
    pub(crate) async fn with(access: impl FnOnce(&Path) -> AccessFiles) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut group = Self {
            access: access(directory.path()),
            directory,
            leaders: TcpListener::bind("127.0.0.1:0").unwrap(),
            addresses: (0..3).map(|_| (free_port(), free_port())).collect(),
            members: BTreeMap::new(),
            caches: BTreeMap::new(),
            quota_bytes: QUOTA_BYTES,
        };
        for number in 0..3 {
            group.start(number).await;
        }
        group.members[&0].node.initialize(Uuid::new_v4()).await.unwrap();
        for number in 1..3 {
            let identity = group.admit(number, group.addresses[number].0).await;
            group.members[&number].node.join(identity).await.unwrap();
            within("a promotion", async {
                loop {
                    let leader = &group.members[&group.leader().await].node;
                    match leader.promote(identity.node_id).await {
                        Ok(()) => return,
                        Err(MembershipError::NotLeader { .. }) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
            })
            .await;
        }
        group
    }

    /// Adds a member that has its node ID but gets no entries, because the leader has a wrong address for it. Returns
    /// its number.
    pub(crate) async fn add_unreachable_member(&mut self) -> usize {
        let number = self.addresses.len();
        self.addresses.push((free_port(), free_port()));
        self.start(number).await;
        let identity = self.admit(number, free_port()).await;
        self.members[&number].node.join(identity).await.unwrap();
        number
    }

    async fn admit(&self, number: usize, peer: SocketAddr) -> replication::Identity {
        within("an admission", async {
            // On a busy machine a leader loses its lease now and then.
            loop {
                let leader = &self.members[&self.leader().await].node;
                let admitted = leader.add_learner(
                    format!("kv-{number}"),
                    peer.to_string(),
                    format!("admin-{number}"),
                );
                match admitted.await {
                    Ok(identity) => return identity,
                    Err(MembershipError::NotLeader { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
            }
        })
        .await
    }

    /// Starts a cache of the keys with this prefix. Returns its number: it is asked as members are.
    pub(crate) async fn start_cache(&mut self, prefix: &str) -> usize {
        let members = self.addresses.iter().map(|(peer, _)| peer.to_string());
        let seeds = Seeds::try_new(members.collect()).unwrap();
        for member in self.members.values() {
            // Without TLS, only members with seeds answer caches.
            member.node.find_group(seeds.clone()).await;
        }
        let number = self.addresses.len();
        self.addresses.push((free_port(), free_port()));
        let terms = KvCacheOptions {
            prefixes: vec![prefix.to_owned()],
            bytes_max: u64::MAX,
            rate_max: None,
        };
        self.caches.insert(number, (seeds, terms));
        self.start(number).await;
        number
    }

    /// Members and caches that are started from now on have another tokens file, or none.
    pub(crate) fn use_tokens(&mut self, file: Option<PathBuf>) {
        self.access.tokens = file;
    }

    /// Whether a cache has completed its first copy.
    pub(crate) fn has_copied(&self, number: usize) -> bool {
        let member = &self.members[&number];
        let cache = member.cache.as_ref().unwrap();
        cache.not_ready(&member.replica).is_none()
    }

    /// Starts a member or a cache, with what it has on its disk.
    pub(crate) async fn start(&mut self, number: usize) {
        self.start_as(number, self.caches.get(&number).cloned()).await;
        if let Some((seeds, _)) = self.caches.values().next().filter(|_| number < 3) {
            self.members[&number].node.find_group(seeds.clone()).await;
        }
    }

    async fn start_as(&mut self, number: usize, followed: Option<(Seeds, KvCacheOptions)>) {
        let (peer, own) = self.addresses[number];
        let data_dir = self.data_dir(number);
        let node_options = NodeOptions {
            name: format!("kv-{number}"),
            data_dir: data_dir.clone(),
            peer_listen: peer,
            peer_advertise: peer.to_string(),
            admin_advertise: format!("admin-{number}"),
            timing: Timing::Lan,
            durability: Durability::Strict,
            tls: None,
            restore: None,
        };
        let (node, replica) = within("a start", async {
            loop {
                match Node::start::<KvState>(node_options.clone()).await {
                    Ok(started) => return started,
                    // In one process, a member that was stopped may still be closing its log.
                    Err(error) if error.to_string().contains("another process uses") => {
                        tokio::task::yield_now().await;
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        })
        .await;
        let cache = match followed {
            Some((seeds, terms)) => {
                let line = node.follow(&seeds, own.to_string(), 1 << 16).await.unwrap();
                Some(KvCacheLink::new(line, terms))
            }
            None => None,
        };
        let (registry, shown) = (Registry::new(), StatusHandle::default());
        let options = Options {
            listen: self.leaders.local_addr().unwrap(),
            // A cache leads a group of its own.
            socket: match cache {
                None => Some(self.leaders.try_clone().unwrap()),
                Some(_) => Some(TcpListener::bind("127.0.0.1:0").unwrap()),
            },
            live: tokio::sync::watch::channel(self.live_settings(own)).1,
            outbox_file: data_dir.join("outbox"),
            metrics: Metrics::register(&registry, shown.clone()).unwrap(),
            shown: shown.clone(),
            cache: cache.clone(),
        };
        let until = Shutdown::new();
        let (served, stop) = (replica.clone(), until.clone());
        // The service has a runtime of its own. So what it started ends with it, as it does in a process of
        // its own.
        let service = std::thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build().unwrap();
            runtime.block_on(kv_server::serve(options, served, stop))
        });
        let member = Member {
            registry,
            shown,
            node,
            replica,
            until,
            service,
            cache,
        };
        self.members.insert(number, member);
    }

    /// The store's part of a member's status, which needs no token.
    pub(crate) fn detail(&self, number: usize) -> Value {
        let member = &self.members[&number];
        let quotas = self.live_settings(self.address(number)).quota;
        kv_server::server::detail(&member.replica, self.address(number), quotas, &member.shown)
    }

    /// Sends a member an encoded peer request, and returns its response.
    pub(crate) async fn ask_as_peer(
        &self,
        from: usize,
        to: usize,
        question: bytes::Bytes,
    ) -> kv_server::requests::peer::PeerResponse {
        let asked = self.members[&from]
            .replica
            .ask(self.members[&to].replica.id(), question);
        let reply = futures::StreamExt::next(&mut asked.await.unwrap()).await;
        kv_server::requests::peer::decode(&reply.unwrap().unwrap()).unwrap()
    }

    /// Reads a member's state.
    pub(crate) fn local<T>(&self, number: usize, read: impl FnOnce(&KvState) -> T) -> T {
        self.members[&number].replica.local(read)
    }

    /// A member's Raft term.
    pub(crate) fn term(&self, number: usize) -> u64 {
        self.members[&number].replica.term()
    }

    /// Keeps a member from applying entries until the returned sender is dropped. It still stores them.
    pub(crate) async fn hold_back(&self, number: usize) -> std::sync::mpsc::Sender<()> {
        let replica = self.members[&number].replica.clone();
        let ((let_go, held), (began, begun)) = (std::sync::mpsc::channel(), tokio::sync::oneshot::channel());
        std::thread::spawn(move || replica.local(|_| began.send(()).map(|()| held.recv())));
        begun.await.unwrap();
        let_go
    }

    /// Asks a member to stop, and waits until it accepts no more connections.
    pub(crate) async fn begin_stop(&self, number: usize) {
        self.members[&number].until.request();
        within("the end of its listener", async {
            while TcpStream::connect(self.address(number)).await.is_ok() {
                tokio::task::yield_now().await;
            }
        })
        .await;
    }

    pub(crate) async fn stop(&mut self, number: usize) {
        let member = self.members.remove(&number).unwrap();
        member.until.request();
        tokio::task::spawn_blocking(|| member.service.join().unwrap().unwrap())
            .await
            .unwrap();
        member.node.stop().await;
    }

    /// Stops a member, and leaves on its disk only what is there right now, as a power cut does.
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    pub(crate) async fn cut_power(&mut self, number: usize) {
        let data = self.data_dir(number);
        let now = self.directory.path().join("now");
        copy_files(&data, &now);
        self.stop(number).await;
        // What the stopped member left running in this process still holds its log for a moment.
        eventually("the old files are gone", async || {
            std::fs::remove_dir_all(&data).is_ok()
        })
        .await;
        std::fs::rename(&now, &data).unwrap();
    }

    pub(crate) fn data_dir(&self, number: usize) -> PathBuf {
        self.directory.path().join(number.to_string())
    }

    /// The numbers of the members that run.
    pub(crate) fn running(&self) -> Vec<usize> {
        self.members.keys().copied().collect()
    }

    /// Waits until a member leads, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        within("an election", async {
            loop {
                let leads = |member: &Member| {
                    member.cache.is_none()
                        && matches!(*member.replica.leadership().borrow(), Leadership::Leader { .. })
                };
                if let Some((number, _)) = self.members.iter().find(|(_, member)| leads(member)) {
                    return *number;
                }
                tokio::task::yield_now().await;
            }
        })
        .await
    }

    /// Sends a request to one member.
    pub(crate) async fn ask(&self, number: usize, method: &str, path: &str, body: &str) -> Answer {
        patiently(path, |path| async move {
            ask(self.addresses[number].1, method, &path, body).await
        })
        .await
    }

    /// Sends a request with a token to one member.
    pub(crate) async fn ask_as(
        &self,
        token: &str,
        number: usize,
        method: &str,
        path: &str,
        body: &str,
    ) -> Answer {
        let send = |path| async move {
            let head = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}");
            let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            self.send(number, &request).await
        };
        patiently(path, send).await
    }

    /// Sends a request to the leader's address.
    pub(crate) async fn ask_leader(&self, method: &str, path: &str, body: &str) -> Answer {
        let address = self.leaders.local_addr().unwrap();
        patiently(
            path,
            |path| async move { ask(address, method, &path, body).await },
        )
        .await
    }

    /// A member's metrics, in Prometheus' text format.
    pub(crate) fn metrics(&self, number: usize) -> String {
        let families = self.members[&number].registry.gather();
        TextEncoder::new().encode_to_string(&families).unwrap()
    }

    /// Where the group's files are.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A member's own address for clients.
    pub(crate) fn address(&self, number: usize) -> SocketAddr {
        self.addresses[number].1
    }

    /// Sends these bytes to one member.
    pub(crate) async fn send(&self, number: usize, bytes: &str) -> Answer {
        send(self.addresses[number].1, bytes).await
    }
}

/// The path, with a long timeout if the request names none: on a busy machine the service's own second is too
/// short.
pub(crate) fn patient(path: &str) -> String {
    let says_so = ["timeoutMs=", "blocking=", "consistent=false"];
    if !path.starts_with("/v1/") || says_so.iter().any(|term| path.contains(term)) {
        return path.to_owned();
    }
    let mark = if path.contains('?') { '&' } else { '?' };
    format!("{path}{mark}timeoutMs={}", PATIENCE.as_millis())
}

/// Repeats a [`patient`] request that has timed out. A member that was cut off refuses at once, until it has a leader again.
async fn patiently<F: Future<Output = Answer>>(path: &str, send: impl Fn(String) -> F) -> Answer {
    let (sent, began) = (patient(path), tokio::time::Instant::now());
    loop {
        let answer = send(sent.clone()).await;
        if sent == path || answer.json["timeout"] != true {
            return answer;
        }
        assert!(began.elapsed() < PATIENCE, "{path} always times out: {answer:?}");
    }
}

pub(crate) async fn ask(address: SocketAddr, method: &str, path: &str, body: &str) -> Answer {
    let length = body.len();
    send(
        address,
        &format!("{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}"),
    )
    .await
}

/// The server-sent events of one connection.
pub(crate) struct Events {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Events {
    /// Opens a stream of server-sent events.
    pub(crate) async fn of(address: SocketAddr, path: &str, headers: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // HTTP/1.0 has no chunks, which may end within a line.
        let request = format!("GET {path} HTTP/1.0\r\nHost: x\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        Self {
            stream,
            buffer: Vec::new(),
        }
    }

    /// Waits for the next line with this prefix, and returns the rest of it.
    pub(crate) async fn next(&mut self, begin: &str) -> String {
        within("an event", async {
            loop {
                if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = self.buffer.drain(..=end).collect();
                    let line = String::from_utf8(line).unwrap();
                    if let Some(rest) = line.trim_end().strip_prefix(begin) {
                        return rest.to_owned();
                    }
                    continue;
                }
                let length = self.stream.read_buf(&mut self.buffer).await.unwrap();
                assert!(length > 0, "the events ended");
            }
        })
        .await
    }

    /// Waits for the next event, and returns its data.
    pub(crate) async fn data(&mut self) -> Value {
        serde_json::from_str(&self.next("data: ").await).unwrap()
    }
}

async fn send(address: SocketAddr, bytes: &str) -> Answer {
    within("an answer", async {
        let stream = connect(address).await;
        exchange(stream, bytes).await
    })
    .await
}

/// Connects to a member. Tries again if that fails: a member that was just started may not listen yet.
pub(crate) async fn connect(address: SocketAddr) -> TcpStream {
    loop {
        match TcpStream::connect(address).await {
            Ok(stream) => return stream,
            Err(_) => tokio::task::yield_now().await,
        }
    }
}

/// Sends a request and reads its response.
pub(crate) async fn exchange(stream: impl AsyncRead + AsyncWrite, bytes: &str) -> Answer {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let sending = writer.write_all(bytes.as_bytes());
    let reading = async {
        let mut buffer = Vec::new();
        loop {
            let mut piece = [0; 4096];
            let length = reader.read(&mut piece).await.unwrap();
            assert!(length > 0, "closed after {:?}", String::from_utf8_lossy(&buffer));
            buffer.extend_from_slice(&piece[..length]);
            if let Some(answer) = parse(&buffer) {
                return answer;
            }
        }
    };
    // A server may answer and close before it has read everything.
    let (_, answer) = tokio::join!(sending, reading);
    answer
}

/// The parsed answer; none until it is complete.
fn parse(bytes: &[u8]) -> Option<Answer> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.trim().parse::<usize>().unwrap())
    })?;
    let closes = head
        .lines()
        .any(|line| line.eq_ignore_ascii_case("connection: close"));
    (body.len() >= length).then(|| Answer {
        closes,
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        json: serde_json::from_str(&body[..length]).unwrap(),
    })
}

/// Copies files that are in use. Some may be renamed or removed meanwhile, such as segments of a log that are
/// used again.
fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    let mut entries: Vec<_> = std::fs::read_dir(from).unwrap().map(Result::unwrap).collect();
    // The member runs on, and drops a write from its outbox once its log has it. A copy of the log from before that and of
    // the outbox from after it would lack the write, which no disk ever does.
    entries.sort_by_key(|entry| entry.file_name() != "outbox");
    for entry in entries {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_files(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), target) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
        }
    }
}

/// The files with which a group authenticates its clients.
#[derive(Default)]
pub(crate) struct AccessFiles {
    pub(crate) tokens: Option<PathBuf>,
    pub(crate) tls: Option<(PathBuf, PathBuf)>,
    pub(crate) client_ca: Option<PathBuf>,
}

impl Group {
    fn live_settings(&self, own: SocketAddr) -> kv_server::server::LiveSettings {
        let mut settings = KvSettings::at(self.leaders.local_addr().unwrap(), own);
        settings.limits.value_bytes_max = operator_api::Bytes(VALUE_BYTES_MAX as u64);
        settings.limits.storage_bytes_max = Some(operator_api::Bytes(self.quota_bytes));
        settings.limits.connections_max = 64;
        settings.conflicts = vec![KvConflicts {
            prefix: "kept/".to_owned(),
            policy: KvConflictPolicy::KeepQuorum,
        }];
        let tls = self.access.tls.clone();
        settings.tls = tls.map(|(cert_file, key_file)| ServerTls { cert_file, key_file });
        let client_ca = self.access.client_ca.as_deref();
        let tokens = self.access.tokens.as_deref();
        kv_server::server::LiveSettings {
            settings: settings.into(),
            quota: kv_server::server::Quota {
                bytes: self.quota_bytes,
                scale: self.quota_bytes,
                memory: u64::MAX,
            },
            entry: kv_server::server::Entry::Open,
            admin: None,
            client_cas: client_ca.map(|file| kv_server::server::ClientCas::load(file.into(), None).unwrap()),
            tokens: tokens.map(|file| kv_server::server::load_tokens(file.into()).unwrap()),
        }
    }
}
