mod abandoned;
mod cache;
mod change;
mod forward;
mod partial;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{FutureExt, TryStreamExt, stream};
use replication::{AskError, LogTime, NodeId, Peer, ReplyStream, RequestHandler, Shutdown, State};
use tempfile::TempDir;
use tftp_core::state::{NewSession, SessionId, SessionKey, TransferMode};
use tokio::sync::watch;

use super::*;
use crate::content::BlobKey;

/// A fault injected into a member's responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    /// The member does not respond.
    Down,
    /// The response ends after this many messages.
    Truncates(usize),
    /// The first byte of every message but the first is wrong.
    Corrupts,
    /// Like `Corrupts`, and the response ends after this many messages.
    CorruptsAndTruncates(usize),
}

/// Members in one process, without Raft: an entry is applied everywhere at once.
struct Net {
    members: BTreeMap<NodeId, Member>,
    leader: NodeId,
    index: Mutex<u64>,
    asked: Mutex<Vec<NodeId>>,
    lacks_rules: Mutex<bool>,
    config_stamp: Mutex<Option<(u64, u64)>>,
}

struct Member {
    state: Mutex<TftpState>,
    applied: watch::Sender<u64>,
    leadership: watch::Sender<Leadership>,
    answerer: Mutex<Option<RequestHandler>>,
    fault: Mutex<Fault>,
}

#[derive(Clone)]
struct TestGroup {
    net: Arc<Net>,
    id: NodeId,
}

impl Net {
    fn new(members: NodeId) -> Arc<Self> {
        let role = |id| {
            if id == 1 {
                Leadership::Leader { term: 1 }
            } else {
                Leadership::Follower { leader: Some(1) }
            }
        };
        let member = |id| Member {
            state: Mutex::default(),
            applied: watch::Sender::new(0),
            leadership: watch::Sender::new(role(id)),
            answerer: Mutex::default(),
            fault: Mutex::new(Fault::None),
        };
        let members = (1..=members).map(|id| (id, member(id))).collect();
        Arc::new(Self {
            members,
            leader: 1,
            index: Mutex::new(0),
            asked: Mutex::default(),
            lacks_rules: Mutex::default(),
            config_stamp: Mutex::default(),
        })
    }

    fn apply(&self, command: &Command) -> Outcome {
        let mut index = self.index.lock();
        *index += 1;
        let at = LogTime {
            unix_ms: 1000 + *index,
            index: *index,
        };
        let mut outcomes = self.members.values().map(|member| {
            let outcome = member.state.lock().apply(at, command.clone());
            member.applied.send_replace(at.index);
            outcome
        });
        let first = outcomes.next().unwrap();
        assert!(outcomes.all(|outcome| outcome == first));
        first
    }

    fn fail(&self, id: NodeId, fault: Fault) {
        *self.members[&id].fault.lock() = fault;
    }
}

impl Member {
    /// The content of a file, as this member knows it.
    fn has(&self, name: &str) -> Option<ContentHash> {
        let version = self.state.lock().lookup(&path(name));
        version.map(|version| version.content)
    }
}

impl TestGroup {
    fn member(&self) -> &Member {
        &self.net.members[&self.id]
    }
}

impl Group for TestGroup {
    fn id(&self) -> NodeId {
        self.id
    }
    fn peers(&self) -> Vec<Peer> {
        let others = self.net.members.keys().filter(|id| **id != self.id);
        others
            .map(|id| Peer {
                id: *id,
                address: String::new(),
                name: format!("tftp-{id}"),
                voter: true,
            })
            .collect()
    }
    fn is_quorum(&self, ids: &BTreeSet<NodeId>) -> bool {
        ids.len() * 2 > self.net.members.len()
    }
    /// The caller must not hold a read guard from an earlier call: a concurrent leadership change would wait for that
    /// guard while the caller waits for the change.
    fn leadership(&self) -> watch::Receiver<Leadership> {
        let (net, id) = (Arc::clone(&self.net), self.id);
        let change = move || net.members[&id].leadership.send_if_modified(|_| false);
        let (changed, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || changed.send(change()));
        let ended = ended.recv_timeout(DEADLOCK_AFTER);
        assert_eq!(ended, Ok(false), "the asker holds a lock on who leads");
        self.member().leadership.subscribe()
    }
    fn config_stamp(&self) -> Option<(u64, u64)> {
        *self.net.config_stamp.lock()
    }
    fn is_current(&self) -> bool {
        !*self.net.lacks_rules.lock()
    }
    fn applied(&self) -> watch::Receiver<u64> {
        self.member().applied.subscribe()
    }
    fn local<T>(&self, read: impl FnOnce(&TftpState) -> T) -> T {
        read(&self.member().state.lock())
    }
    async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        if self.id == self.net.leader {
            return Ok(self.net.apply(&command));
        }
        Err(ProposeError::NotLeader {
            leader: Some(self.net.leader),
        })
    }
    async fn ask(&self, peer: NodeId, request: Bytes) -> Result<ReplyStream, AskError> {
        self.net.asked.lock().push(peer);
        let member = &self.net.members[&peer];
        let fault = *member.fault.lock();
        let answerer = member.answerer.lock().clone();
        let (Some(answerer), true) = (answerer, fault != Fault::Down) else {
            return Err(AskError("connection refused".to_owned()));
        };
        let replies = answerer(request);
        let corrupt = |(number, message): (usize, Result<Bytes, AskError>)| {
            let mut message = message?.to_vec();
            if number > 0 {
                message[0] ^= 1;
            }
            Ok(message.into())
        };
        Ok(match fault {
            Fault::None | Fault::Down => replies,
            Fault::Truncates(messages) => replies.take(messages).boxed(),
            Fault::Corrupts => replies.enumerate().map(corrupt).boxed(),
            Fault::CorruptsAndTruncates(messages) => replies.enumerate().map(corrupt).take(messages).boxed(),
        })
    }
}

struct Fixture {
    net: Arc<Net>,
    files: BTreeMap<NodeId, FilesOf<TestGroup>>,
    dir: TempDir,
}

/// A leadership change that takes this long is deadlocked. Only a failing test waits for it.
const DEADLOCK_AFTER: Duration = Duration::from_secs(10);

const LIMITS: FileLimits = FileLimits {
    files_max: 3,
    content_bytes_max: 2_000_000,
};

async fn fixture(members: NodeId) -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let net = Net::new(members);
    let mut files = BTreeMap::new();
    for (id, member) in &net.members {
        let store = ContentStore::open(dir.path().join(id.to_string()), 0)
            .await
            .unwrap();
        let of_member = FilesOf::new(
            TestGroup {
                net: Arc::clone(&net),
                id: *id,
            },
            store,
            LIMITS,
        );
        *member.answerer.lock() = Some(of_member.answerer());
        files.insert(*id, of_member);
    }
    Fixture { net, files, dir }
}

impl Fixture {
    fn store(&self, id: NodeId) -> &ContentStore {
        &self.files[&id].inner.store
    }

    /// The members that have this content.
    fn holders(&self, content: &ContentHash) -> Vec<NodeId> {
        self.files
            .keys()
            .copied()
            .filter(|id| self.store(*id).contains(content))
            .collect()
    }

    async fn put(&self, name: &str, bytes: &[u8]) -> Result<FileVersion, PutError> {
        self.files[&1]
            .put(path(name), chunks(bytes), Some(bytes.len() as u64))
            .await
    }

    /// Writes content to one member's disk only.
    async fn plant(&self, id: NodeId, bytes: &[u8]) -> ContentHash {
        let mut writer = self.store(id).writer(u64::MAX).await.unwrap();
        writer.write(Bytes::copy_from_slice(bytes)).await.unwrap();
        writer.commit().await.unwrap().0
    }

    async fn read(&self, id: NodeId, content: ContentHash) -> Vec<u8> {
        let size = self.store(id).size(&content).unwrap();
        let chunks: Vec<Bytes> = self.files[&id]
            .pin(content)
            .stream(0..size, false)
            .try_collect()
            .await
            .unwrap();
        chunks.concat()
    }

    fn enter(&self, name: &str, content: ContentHash, size: usize) {
        let files = vec![NewFile {
            path: path(name),
            content,
            size: size as u64,
        }];
        self.net.apply(&Command::Put {
            files,
            limits: FileLimits {
                files_max: 9,
                content_bytes_max: u64::MAX,
            },
        });
    }
}

fn path(name: &str) -> FilePath {
    FilePath::try_new(name).unwrap()
}

fn chunks(bytes: &[u8]) -> impl Stream<Item = Result<Bytes, String>> + Send + 'static {
    stream::iter(
        bytes
            .chunks(10_000)
            .map(|chunk| Ok(Bytes::copy_from_slice(chunk)))
            .collect::<Vec<_>>(),
    )
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| at.to_le_bytes()[at % 3]).collect()
}

/// Waits until a background task has made the condition true.
async fn until_true(mut is_true: impl FnMut() -> bool) {
    let waited = async {
        while !is_true() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waited)
        .await
        .expect("it never came true");
}

#[tokio::test]
async fn acknowledged_file_is_on_a_majority() {
    let fixture = fixture(5).await;
    for down in [2, 3] {
        fixture.net.fail(down, Fault::Down);
    }
    let bytes = pattern(600_000);
    let version = fixture.put("boot/image", &bytes).await.unwrap();
    assert_eq!(
        (version.size, version.version, version.modified_unix_ms),
        (600_000, 1, 1001)
    );
    assert_eq!(fixture.holders(&version.content), [1, 4, 5]);
    assert_eq!(fixture.files[&3].list(), [(path("boot/image"), version)]);
    for id in [4, 5] {
        assert!(fixture.read(id, version.content).await == bytes);
    }
}

#[tokio::test]
async fn put_waits_for_a_majority() {
    let fixture = fixture(3).await;
    fixture.net.fail(2, Fault::Down);
    fixture.net.fail(3, Fault::Down);
    let mut put = Box::pin(fixture.put("a", b"bytes"));
    let asked_both = until_true(|| fixture.net.asked.lock().len() >= 4);
    tokio::select! {
        done = &mut put => panic!("put without a majority: {done:?}"),
        () = asked_both => {}
    }
    assert!(fixture.files[&1].list().is_empty());
    fixture.net.fail(3, Fault::None);
    let version = put.await.unwrap();
    assert_eq!(fixture.holders(&version.content), [1, 3]);
}

#[tokio::test]
async fn deposed_leader_gives_a_put_up() {
    let fixture = fixture(3).await;
    fixture.net.fail(2, Fault::Down);
    fixture.net.fail(3, Fault::Down);
    let mut put = Box::pin(fixture.put("a", b"bytes"));
    tokio::select! {
        done = &mut put => panic!("put without a majority: {done:?}"),
        () = until_true(|| fixture.net.asked.lock().len() >= 2) => {}
    }
    fixture.net.members[&1]
        .leadership
        .send_replace(Leadership::Follower { leader: Some(2) });
    let error = put.await.unwrap_err();
    assert!(
        matches!(
            error,
            PutError::Propose(ProposeError::NotLeader { leader: Some(2) })
        ),
        "{error}"
    );
}

#[tokio::test]
async fn follower_refuses_a_put_and_names_the_leader() {
    let fixture = fixture(3).await;
    let error = fixture.files[&2]
        .put(path("a"), chunks(b"x"), None)
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            PutError::Propose(ProposeError::NotLeader { leader: Some(1) })
        ),
        "{error}"
    );
    assert!(fixture.store(2).list().is_empty());
}

#[tokio::test]
async fn putting_known_content_again_moves_no_bytes() {
    let fixture = fixture(3).await;
    let bytes = pattern(500_000);
    let first = fixture.put("a", &bytes).await.unwrap();
    fixture.net.fail(1, Fault::Down);
    // Fetching from the leader would fail, but no member needs to fetch.
    let second = fixture.put("b", &bytes).await.unwrap();
    assert_eq!((first.content, second.version), (second.content, 2));
}

#[tokio::test]
async fn broken_puts_leave_nothing() {
    let fixture = fixture(1).await;
    let files = &fixture.files[&1];
    let broken = stream::iter([Ok(Bytes::from_static(b"half")), Err("connection reset")]);
    let error = files.put(path("a"), broken, None).await.unwrap_err();
    assert!(
        matches!(&error, PutError::Receive(reason) if reason == "connection reset"),
        "{error}"
    );
    let error = files.put(path("a"), chunks(b"abc"), Some(4)).await.unwrap_err();
    assert!(
        matches!(
            error,
            PutError::SizeDiffers {
                declared: 4,
                received: 3
            }
        ),
        "{error}"
    );
    for declared in [None, Some(2_000_001)] {
        let error = files
            .put(path("a"), chunks(&pattern(2_000_001)), declared)
            .await
            .unwrap_err();
        assert!(
            matches!(error, PutError::TooLarge { free: 2_000_000, .. }),
            "{error}"
        );
    }
    assert!(fixture.store(1).list().is_empty() && files.list().is_empty());
}

#[tokio::test]
async fn limits_hold_and_replacing_by_the_same_needs_no_room() {
    let fixture = fixture(1).await;
    let large = pattern(1_500_000);
    fixture.put("a", &large).await.unwrap();
    let error = fixture.put("b", &pattern(600_000)).await.unwrap_err();
    assert!(
        matches!(error, PutError::TooLarge { free: 500_000, .. }),
        "{error}"
    );
    fixture.put("a", &large).await.unwrap();
    fixture.put("b", b"b").await.unwrap();
    fixture.put("c", b"c").await.unwrap();
    let error = fixture.put("d", b"c").await.unwrap_err();
    assert!(
        matches!(error, PutError::TooManyFiles { files_max: 3 }),
        "{error}"
    );
    fixture.files[&1].remove(path("c"), Actor::Admin).await.unwrap();
    assert!(!fixture.files[&1].remove(path("c"), Actor::Admin).await.unwrap());
}

#[tokio::test]
async fn any_member_reads_a_file_and_fetches_it_first() {
    let fixture = fixture(3).await;
    fixture.net.fail(3, Fault::Down);
    let bytes = pattern(600_000);
    fixture.put("a", &bytes).await.unwrap();
    fixture.net.fail(3, Fault::None);
    let (version, stream) = fixture.files[&3].get(&path("a")).await.unwrap();
    // The file is removed mid-stream and its grace period passes, but the stream keeps the content pinned.
    fixture.net.apply(&Command::Remove { path: path("a") });
    let later = background::now() + 10 * pins::GRACE;
    fixture.files[&3].collect(true, later);
    fixture.files[&3].collect(true, later + pins::GRACE);
    let read: Vec<Bytes> = stream.try_collect().await.unwrap();
    assert!(read.concat() == bytes);
    assert_eq!(fixture.holders(&version.content), [1, 2, 3]);
    assert!(matches!(
        fixture.files[&3].get(&path("b")).await.map(|_| ()),
        Err(GetError::NotFound(_))
    ));
}

/// Member 1 fetches content that 2 and 3 have, while 2 misbehaves.
async fn check_fetch_despite(fault: Fault) {
    let fixture = fixture(3).await;
    let bytes = pattern(1_200_000);
    for id in [2, 3] {
        fixture.plant(id, &bytes).await;
    }
    let content = fixture.plant(2, &bytes).await;
    fixture.net.fail(2, fault);
    fixture.enter("a", content, bytes.len());
    assert_eq!(
        fixture.files[&1].ensure(content).await.unwrap(),
        1_200_000,
        "{fault:?}"
    );
    assert!(fixture.read(1, content).await == bytes, "{fault:?}");
    assert!(fixture.store(1).verify(content).await.unwrap());
    let mut asked = fixture.net.asked.lock().clone();
    asked.dedup();
    // A peer is asked again for as long as it sends data.
    let is_enough = matches!(fault, Fault::Truncates(3));
    assert_eq!(asked, if is_enough { &[2][..] } else { &[2, 3] }, "{fault:?}");
}

#[tokio::test]
async fn fetch_resumes_from_another_peer() {
    for fault in [
        Fault::Down,
        Fault::Truncates(0),
        Fault::Truncates(1),
        Fault::Truncates(3),
        Fault::Corrupts,
        Fault::CorruptsAndTruncates(2),
    ] {
        check_fetch_despite(fault).await;
    }
}

#[tokio::test]
async fn fetch_fails_when_no_peer_has_intact_content() {
    let fixture = fixture(3).await;
    let content = fixture.plant(2, b"bytes").await;
    fixture.enter("a", content, 5);
    fixture.net.fail(2, Fault::Corrupts);
    let error = fixture.files[&1].ensure(content).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("member 2: file content has the SHA-256"), "{text}");
    assert!(text.contains("member 3: does not have it"), "{text}");
    assert!(fixture.store(1).list().is_empty());
    assert!(
        fixture.files[&1]
            .inner
            .flights
            .lock()
            .values()
            .all(|flight| flight.strong_count() == 0)
    );
}

#[tokio::test]
async fn concurrent_requests_share_one_fetch() {
    let fixture = fixture(2).await;
    let bytes = pattern(700_000);
    let content = fixture.plant(1, &bytes).await;
    fixture.enter("a", content, bytes.len());
    let wishes = (0..20).map(|_| fixture.files[&2].ensure(content));
    futures::future::try_join_all(wishes).await.unwrap();
    assert_eq!(*fixture.net.asked.lock(), [1]);
    assert!(
        fixture.files[&2]
            .inner
            .flights
            .lock()
            .values()
            .all(|flight| flight.strong_count() == 0)
    );
}

#[tokio::test]
async fn hold_sends_keepalives_while_it_works() {
    let fixture = fixture(2).await;
    let content = ContentHash([7; 32]);
    // Simulate a slow fetch of the same content that is already running.
    let flight = fixture.files[&2].flight(content);
    let running = flight.lock().await;
    let request = peer::encode_request(&peer::Request::Hold {
        content,
        size: 1,
        source: 1,
    });
    let mut replies = fixture.files[&2].answerer()(request);
    assert_eq!(
        replies.next().await.unwrap().unwrap(),
        peer::encode(&peer::ContentResponse::Working)
    );
    assert!(fixture.files[&2].inner.pins.lock().is_pinned(&content));
    drop(running);
    let message = replies.next().await.unwrap().unwrap();
    assert!(
        String::from_utf8_lossy(&message).contains("does not have it"),
        "{message:?}"
    );
    assert!(replies.next().await.is_none());
    assert!(!fixture.files[&2].inner.pins.lock().is_pinned(&content));
}

/// Opens a netascii session for a file of 5 bytes.
fn start_download(fixture: &Fixture, name: &str, content: ContentHash) {
    let opened = NewSession {
        key: SessionKey::new("10.0.0.1:1".parse().unwrap(), "10.0.0.2:69".parse().unwrap()),
        path: path(name),
        content,
        mode: TransferMode::Netascii,
        size: 5,
        block_size: 512,
        window_size: 1,
        timeout_ms: 1000,
        oack: Vec::new(),
    };
    fixture.net.apply(&Command::Open {
        session: opened,
        sessions_max: 1,
        sessions_per_client_max: 1,
    });
}

#[tokio::test]
async fn idle_content_goes_after_its_grace_and_nothing_else() {
    let fixture = fixture(1).await;
    let files = &fixture.files[&1];
    let kept = fixture.put("a", b"kept").await.unwrap().content;
    let session = fixture.put("b", b"old\n").await.unwrap().content;
    start_download(&fixture, "b", session);
    fixture.put("b", b"new").await.unwrap();
    files.purge(vec![1]).await.unwrap();
    let idle = fixture.plant(1, b"idle").await;
    let pinned = fixture.plant(1, b"pinned").await;
    let pin = files.pin(pinned);
    for content in [kept, session] {
        fixture.store(1).netascii(content).await.unwrap();
    }

    let start = background::now();
    files.collect(true, start);
    files.collect(true, start + pins::GRACE - Duration::from_millis(1));
    assert_eq!(fixture.store(1).list().len(), 7);
    // Without a leader the references are uncertain, so the grace period restarts.
    files.collect(false, start + pins::GRACE);
    files.collect(true, start + pins::GRACE);
    assert_eq!(fixture.store(1).list().len(), 7);
    files.collect(true, start + 2 * pins::GRACE);
    let has = |key: BlobKey| fixture.store(1).length(&key).is_some();
    assert!(!has(BlobKey::Raw(idle)) && !has(BlobKey::Netascii(kept)));
    assert!(has(BlobKey::Raw(kept)) && has(BlobKey::Raw(pinned)));
    assert!(has(BlobKey::Raw(session)) && has(BlobKey::Netascii(session)));
    // The grace period starts when the pin is dropped, or when the session that references the content ends.
    drop(pin);
    fixture.net.apply(&Command::Close {
        sessions: vec![SessionId(3)],
    });
    files.collect(true, start + 3 * pins::GRACE);
    assert!(has(BlobKey::Raw(pinned)) && has(BlobKey::Raw(session)));
    files.collect(true, start + 4 * pins::GRACE);
    assert!(!has(BlobKey::Raw(pinned)) && !has(BlobKey::Raw(session)) && !has(BlobKey::Netascii(session)));
    assert_eq!(fixture.store(1).list().len(), 2);
}

#[tokio::test]
async fn member_fetches_missing_and_corrupt_content() {
    let fixture = fixture(3).await;
    fixture.net.fail(3, Fault::Down);
    let bytes = pattern(300_000);
    let content = fixture.put("a", &bytes).await.unwrap().content;
    assert_eq!(fixture.holders(&content), [1, 2]);
    let (files, until) = (&fixture.files[&3], Shutdown::new());
    assert_eq!(files.missing(), BTreeMap::from([(content, 300_000)]));
    let test = async {
        until_true(|| files.missing().is_empty()).await;
        assert!(fixture.store(3).contains(&content));
        // A file that is put while the member runs is fetched when its log entry is applied.
        let second = fixture.put("b", b"second").await.unwrap().content;
        until_true(|| fixture.store(3).contains(&second)).await;
        // A bit of the stored content flips on the member's disk.
        let name = content.to_string();
        let stored = fixture.dir.path().join("3").join(&name[..2]).join(&name);
        let mut rotten = bytes.clone();
        rotten[1000] ^= 1;
        std::fs::write(&stored, rotten).unwrap();
        files.scrub().await;
        until_true(|| fixture.store(3).contains(&content)).await;
        assert!(fixture.store(3).verify(content).await.unwrap());
        // The stored file is truncated and not cached. The next read detects that and triggers a fetch.
        fixture.store(3).remove(&BlobKey::Raw(content)).unwrap();
        files.ensure(content).await.unwrap();
        std::fs::write(&stored, "short").unwrap();
        let read = fixture.store(3).load(&BlobKey::Raw(content), 0).await;
        assert!(
            matches!(read, Err(ContentError::Missing(missing)) if missing == content),
            "{read:?}"
        );
        files.ensure(content).await.unwrap();
        assert!(fixture.store(3).verify(content).await.unwrap());
        until.request();
    };
    tokio::join!(files.run(until.clone()), test);
}

#[tokio::test]
async fn failed_fetch_is_tried_again() {
    let fixture = fixture(2).await;
    let content = fixture.plant(1, b"bytes").await;
    fixture.net.fail(1, Fault::Down);
    fixture.enter("a", content, 5);
    let until = Shutdown::new();
    let test = async {
        until_true(|| !fixture.net.asked.lock().is_empty()).await;
        fixture.net.fail(1, Fault::None);
        until_true(|| fixture.store(2).contains(&content)).await;
        until.request();
    };
    tokio::join!(fixture.files[&2].run(until.clone()), test);
}

#[tokio::test]
async fn new_leader_finds_the_conversion_of_a_running_session() {
    let fixture = fixture(2).await;
    let content = fixture.put("a", b"text\n").await.unwrap().content;
    let until = Shutdown::new();
    let test = async {
        let session = NewSession {
            key: SessionKey::new("10.0.0.1:1".parse().unwrap(), "10.0.0.2:69".parse().unwrap()),
            path: path("a"),
            content,
            mode: TransferMode::Netascii,
            size: 6,
            block_size: 512,
            window_size: 1,
            timeout_ms: 1000,
            oack: Vec::new(),
        };
        fixture.net.apply(&Command::Open {
            session,
            sessions_max: 1,
            sessions_per_client_max: 1,
        });
        until_true(|| fixture.store(2).length(&BlobKey::Netascii(content)) == Some(6)).await;
        until.request();
    };
    tokio::join!(fixture.files[&2].run(until.clone()), test);
}

#[tokio::test]
async fn answerer_keeps_nothing_alive() {
    let mut fixture = fixture(1).await;
    let answerer = fixture.files[&1].answerer();
    fixture.files.clear();
    let error = answerer(Bytes::new())
        .next()
        .now_or_never()
        .unwrap()
        .unwrap()
        .unwrap_err();
    assert!(error.to_string().contains("stopping"), "{error}");
}

#[test]
fn work_on_files_can_move_between_threads() {
    fn is_send<T: Send>(_: T) {}
    // Never called: the test is that this compiles.
    let _ = |files: &Files, content: ContentHash| {
        is_send(files.put(path("a"), chunks(b""), None));
        is_send(files.remove(path("a"), Actor::Admin));
        is_send(files.ensure(content));
        is_send(files.run(Shutdown::new()));
        is_send(async {
            let found = files.get(&path("a")).await;
            is_send(found.map(|(_, stream)| stream));
        });
    };
}
