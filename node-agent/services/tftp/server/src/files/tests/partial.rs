//! Uploads survive a failover: the new leader recovers all acknowledged data.

use std::net::SocketAddr;

use super::*;
use crate::files::{PartialUpload, UploadId, UploadSpec};

const ID: UploadId = UploadId { term: 1, number: 1 };

fn spec(netascii: bool) -> UploadSpec {
    let (client, server): (SocketAddr, SocketAddr) =
        (([192, 0, 2, 1], 7).into(), ([192, 0, 2, 9], 69).into());
    UploadSpec {
        key: SessionKey::new(client, server),
        path: path("backup/a"),
        overwrite: false,
        netascii,
        declared: None,
        block_size: 1000,
        window_size: 1,
        timeout_ms: 0,
        oack: vec![0, 6],
        leader_only: false,
    }
}

/// Runs the background tasks of all members while `test` runs.
async fn keeping<T>(fixture: &Fixture, test: impl Future<Output = T>) -> T {
    let until = Shutdown::new();
    let kept = fixture.files.values().map(|files| files.run(until.clone()));
    tokio::select! {
        _ = futures::future::join_all(kept) => panic!("the background tasks ended without a shutdown"),
        done = test => done,
    }
}

/// Simulates a leader that receives these blocks and fails once they may be acknowledged.
async fn receive(files: &FilesOf<TestGroup>, partial: &PartialUpload, blocks: &[u8]) {
    let safe = async {
        for block in blocks.chunks(1000) {
            partial.append(block);
        }
        files.wait_until_ackable(partial).await;
    };
    tokio::select! {
        put = files.put_upload(partial, false) => panic!("there is more to come: {put:?}"),
        () = safe => {}
    }
}

#[tokio::test]
async fn next_leader_resumes_an_upload() {
    let fixture = fixture(3).await;
    let bytes = pattern(1_700_500);
    let (first, rest) = bytes.split_at(1_600_000);
    let version = keeping(&fixture, async {
        // The next leader is down while the upload starts, so it has to recover the data from the third member.
        fixture.net.fail(1, Fault::Down);
        let old = fixture.files[&2].partial_upload(ID, &spec(false)).unwrap();
        fixture.net.members[&2]
            .leadership
            .send_replace(Leadership::Leader { term: 1 });
        receive(&fixture.files[&2], &old, first).await;
        fixture.net.fail(1, Fault::None);
        fixture.net.fail(2, Fault::Down);
        let partials = fixture.files[&1].recover_uploads().await;
        let [partial] = &partials[..] else {
            panic!("{partials:?}");
        };
        assert_eq!((partial.id, partial.extent().bytes), (ID, 1_600_000));
        partial.append(rest);
        partial.end();
        let put = fixture.files[&1].put_upload(partial, true);
        let version = put.await.unwrap();
        // A later leader cannot know whether the client received the last ACK, and commits the upload again.
        let again = fixture.files[&1].put_upload(partial, true).await.unwrap();
        assert_eq!(again, version);
        // A resumed upload does not restore a file that was removed in the meantime.
        until_true(|| partial.is_committed()).await;
        fixture.net.apply(&Command::Remove {
            path: path("backup/a"),
        });
        let again = fixture.files[&1].put_upload(partial, true).await.unwrap();
        assert_eq!(again, version);
        assert!(fixture.files[&1].list().is_empty());
        version
    })
    .await;
    assert_eq!(fixture.read(3, version.content).await, bytes);
}

#[tokio::test]
async fn text_is_converted_once_it_is_whole() {
    let fixture = fixture(3).await;
    let version = keeping(&fixture, async {
        let partial = fixture.files[&1].partial_upload(ID, &spec(true)).unwrap();
        partial.append(b"one\r");
        partial.append(b"\ntwo\r\0");
        partial.end();
        fixture.files[&1].put_upload(&partial, false).await.unwrap()
    })
    .await;
    assert_eq!(fixture.read(1, version.content).await, b"one\ntwo\r");
}

#[tokio::test]
async fn members_that_know_no_copies_hold_up_no_upload() {
    let fixture = fixture(3).await;
    let refuses = || -> RequestHandler { Arc::new(|_| peer::refused("request has version 3")) };
    for id in [2, 3] {
        *fixture.net.members[&id].answerer.lock() = Some(refuses());
    }
    keeping(&fixture, async {
        let partial = fixture.files[&1].partial_upload(ID, &spec(false)).unwrap();
        receive(&fixture.files[&1], &partial, &pattern(3000)).await;
    })
    .await;
}

#[tokio::test]
async fn member_that_refuses_is_no_copy_while_another_could_be_one() {
    let fixture = fixture(3).await;
    let refuses: RequestHandler = Arc::new(|_| peer::refused("the disk is full"));
    *fixture.net.members[&2].answerer.lock() = Some(refuses);
    fixture.net.fail(3, Fault::Down);
    keeping(&fixture, async {
        let files = &fixture.files[&1];
        let partial = files.partial_upload(ID, &spec(false)).unwrap();
        let bytes = pattern(3000);
        tokio::select! {
            biased;
            () = receive(files, &partial, &bytes) => panic!("no other member has the bytes"),
            () = until_true(|| partial.is_refused_by(2)) => {}
        }
        assert!(futures::poll!(std::pin::pin!(files.wait_for_quorum(&partial))).is_pending());
        fixture.net.fail(3, Fault::None);
        receive(files, &partial, &[]).await;
    })
    .await;
}

#[tokio::test]
async fn upload_that_is_given_up_leaves_nothing() {
    let fixture = fixture(3).await;
    keeping(&fixture, async {
        let partial = fixture.files[&1].partial_upload(ID, &spec(false)).unwrap();
        receive(&fixture.files[&1], &partial, &pattern(400_000)).await;
        fixture.files[&1].discard_upload(&partial).await;
        drop(partial);
        until_true(|| {
            fixture
                .files
                .values()
                .all(|files| files.inner.partials.lock().is_empty())
        })
        .await;
        until_true(|| {
            let dirs = fixture
                .files
                .keys()
                .map(|id| fixture.dir.path().join(id.to_string()));
            dirs.map(|dir| std::fs::read_dir(dir.join("tmp")).unwrap().count())
                .sum::<usize>()
                == 0
        })
        .await;
    })
    .await;
}
