//! A put may be cancelled at any point without leaving files behind or blocking other puts.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use super::*;

/// Polls a future at most `times` times, and returns its output if it completed.
async fn polled<F: Future>(mut future: Pin<&mut F>, times: usize) -> Option<F::Output> {
    let mut left = times;
    poll_fn(|context| {
        left -= 1;
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if left == 0 => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

fn unfinished(fixture: &Fixture) -> usize {
    let dirs = fixture
        .files
        .keys()
        .map(|id| fixture.dir.path().join(id.to_string()));
    dirs.map(|dir| std::fs::read_dir(dir.join("tmp")).unwrap().count())
        .sum()
}

#[tokio::test]
async fn put_that_is_given_up_at_any_moment_leaves_nothing() {
    let bytes = pattern(600_000);
    for times in 1.. {
        let fixture = fixture(3).await;
        let mut put = Box::pin(fixture.put("a", &bytes));
        let is_done = polled(put.as_mut(), times).await.is_some();
        drop(put);
        if is_done {
            assert!(times > 5, "no put was cancelled midway");
            return;
        }
        for files in fixture.files.values() {
            let Inner {
                pins,
                flights,
                received,
                puts,
                ..
            } = &*files.inner;
            // A fetch that the leader has asked for ends by itself.
            let is_idle = || flights.lock().values().all(|flight| flight.strong_count() == 0);
            until_true(|| is_idle() && pins.lock().is_unused()).await;
            assert_eq!(
                (received.available_permits(), puts.available_permits()),
                (RECEIVED_MAX, PUTS_MAX)
            );
        }
        // A blocking write finishes on its own, and unreferenced content is deleted after its grace period.
        let mut later = background::now();
        until_true(|| {
            later += pins::GRACE;
            fixture
                .files
                .values()
                .for_each(|files| drop(files.collect(true, later)));
            let is_named = !fixture.files[&1].list().is_empty();
            unfinished(&fixture) == 0
                && (is_named
                    || fixture
                        .files
                        .keys()
                        .all(|id| fixture.store(*id).list().is_empty()))
        })
        .await;
    }
}

#[tokio::test]
async fn stalled_senders_block_no_other_put() {
    let fixture = fixture(1).await;
    // Start as many stalled puts as there can be concurrent TFTP uploads.
    let silent = (0..PUTS_MAX).map(|number| {
        let nothing = stream::pending::<Result<Bytes, String>>();
        fixture.files[&1].put(path(&number.to_string()), nothing, None)
    });
    tokio::select! {
        biased;
        _ = futures::future::join_all(silent) => panic!("a put without data completed"),
        put = fixture.put("a", b"bytes") => drop(put.unwrap()),
        () = tokio::time::sleep(Duration::from_secs(30)) => panic!("the put got no permit"),
    }
}
