//! An edge cache with a working WAN link: which requests it serves itself, and which it forwards to a member.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::AccessFiles;
use serde_json::json;

use crate::support::{Answer, Events, Group, eventually};

/// A group that holds `held/a` and `other`, and the number of its cache, which holds keys that begin with `held/`.
async fn with_cache() -> (Group, usize) {
    let mut group = Group::of_three().await;
    for key in ["held/a", "other"] {
        assert!(group.ask(0, "PUT", &format!("/v1/kv/{key}"), "v").await.valid());
    }
    let cache = group.start_cache("held/").await;
    eventually("the first copy", async || group.has_copied(cache)).await;
    (group, cache)
}

#[tokio::test(flavor = "multi_thread")]
async fn member_does_what_a_cache_cannot() {
    let (group, cache) = with_cache().await;
    let ask = async |method: &str, path: &str, body: &str| -> Answer {
        let answer = group.ask(cache, method, &format!("/v1/{path}"), body).await;
        assert_eq!(answer.status, 200, "{path}: {answer:?}");
        answer
    };
    for (path, rows) in [("kv?prefix=held/", 1), ("kv?prefix=", 2)] {
        let range = ask("GET", &format!("{path}&consistent=false&timeoutMs=60000"), "").await;
        assert_eq!(range.json["items"].as_array().unwrap().len(), rows, "{range:?}");
    }
    assert_eq!(
        ask("GET", "kv/other?consistent=false&timeoutMs=60000", "")
            .await
            .value(),
        "v"
    );
    let swap = r#"{"oldValue":"v","newValue":"w"}"#;
    assert_eq!(ask("POST", "kv/other/swap", swap).await.value(), "w");
    assert!(!ask("POST", "kv/other/swap", swap).await.valid());
    let made = ask("POST", "txn", r#"{"then":[{"get":"held/a"}]}"#).await;
    assert_eq!(made.json["results"][0]["value"], "v", "{made:?}");
    let lease = ask("POST", "leases?ttlSeconds=3600", "").await.json["lease"].clone();
    assert!(ask("PUT", &format!("kv/held/b?lease={lease}"), "v").await.valid());
    assert_eq!(
        ask("GET", &format!("leases/{lease}"), "").await.json["items"][0]["key"],
        "held/b"
    );
    assert_eq!(ask("POST", "journal/j", "entry").await.json["index"], 1);
    assert_eq!(
        ask("GET", "journal/j", "").await.json["entries"][0]["value"],
        "entry"
    );
    let session = ask("POST", "sessions", "").await.json["session"].clone();
    let numbered = format!("kv/held/c?session={session}&seq=1");
    let once = ask("PUT", &numbered, "v").await;
    assert_eq!(
        ask("PUT", &numbered, "v").await.json["revision"],
        once.json["revision"]
    );
    let outcome = ask("GET", &format!("outcome?session={session}&seq=1"), "").await;
    assert_eq!(outcome.json["outcome"], "done");
    let unknown = group.ask(cache, "POST", "/v1/leases/999/keepalive", "").await;
    assert!(
        unknown.status == 404 && unknown.error().contains("no such lease"),
        "{unknown:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn events_come_through_a_cache() {
    let (group, cache) = with_cache().await;
    let address = group.address(cache);
    let mut messages = Events::of(address, "/v1/bus/jobs/subscribe", "").await;
    messages.next(": subscribed").await;
    let published = group.ask(1, "POST", "/v1/bus/jobs/publish", "message").await;
    assert_eq!(published.json["delivered"], 1, "{published:?}");
    assert_eq!(messages.data().await["value"], "message");
    // The cache streams the changes of the keys that it holds; a member streams the rest.
    for key in ["held/a", "other"] {
        let mut changes = Events::of(address, &format!("/v1/watch/{key}"), "").await;
        changes.next(": watching").await;
        assert!(group.ask(0, "PUT", &format!("/v1/kv/{key}"), "new").await.valid());
        assert_eq!(changes.data().await["value"], "new");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_writes_are_merged_by_their_policy() {
    let (group, cache) = with_cache().await;
    let write = "/v1/kv/held/mine?consistent=false";
    let remembered = group.ask(cache, "PUT", write, "mine").await;
    assert_eq!(
        (remembered.status, &remembered.json["remembered"]),
        (202, &true.into())
    );
    assert_eq!(group.ask(cache, "GET", write, "").await.value(), "mine");
    // A consistent request waits for it.
    assert_eq!(
        group.ask(cache, "GET", "/v1/kv/held/mine", "").await.value(),
        "mine"
    );
    assert_eq!(group.ask(2, "GET", "/v1/kv/held/mine", "").await.value(), "mine");
    assert!(group.ask(0, "PUT", "/v1/kv/kept/k", "theirs").await.valid());
    for key in ["kept/k", "kept/free"] {
        let path = format!("/v1/kv/{key}?consistent=false&blocking=true");
        assert_eq!(
            group.ask(cache, "PUT", &path, "mine").await.json["write"],
            "queued"
        );
    }
    assert_eq!(
        group.ask(cache, "GET", "/v1/kv/kept/free", "").await.value(),
        "mine"
    );
    assert_eq!(group.ask(0, "GET", "/v1/kv/kept/k", "").await.value(), "theirs");
}

const APP: &str = "app-0123456789abcdef";
const OLD: &str = "old-0123456789abcdef";

/// Replaces a tokens file: these tokens may write this prefix.
fn allow(file: &Path, tokens: &[&str], prefix: &str) {
    let entry =
        |token: &&str| json!({"name": token[..3], "token": token, "access": "write", "prefix": prefix});
    let tokens: Vec<_> = tokens.iter().map(entry).collect();
    fs::write(
        file.with_extension("new"),
        json!({ "tokens": tokens }).to_string(),
    )
    .unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

/// A group whose tokens may write `app/`, the path of its tokens file, and a cache with these tokens of its own.
async fn with_tokens(own: Option<(&[&str], &str)>) -> (Group, PathBuf, usize) {
    let mut group = Group::with(|directory| {
        allow(&directory.join("tokens"), &[APP, OLD], "app/");
        AccessFiles {
            tokens: Some(directory.join("tokens")),
            ..AccessFiles::default()
        }
    })
    .await;
    assert!(
        group
            .ask_as(APP, 0, "PUT", "/v1/kv/app/k", "secret")
            .await
            .valid()
    );
    let (file, own_file) = (group.directory().join("tokens"), group.directory().join("own"));
    group.use_tokens(own.map(|(tokens, prefix)| {
        allow(&own_file, tokens, prefix);
        own_file
    }));
    let cache = group.start_cache("").await;
    eventually("the first copy", async || group.has_copied(cache)).await;
    (group, file, cache)
}

async fn stop_members(group: &mut Group) {
    for number in 0..3 {
        group.stop(number).await;
    }
}

async fn start_members(group: &mut Group, tokens: PathBuf) {
    group.use_tokens(Some(tokens));
    for number in 0..3 {
        group.start(number).await;
    }
}

const READ: &str = "/v1/kv/app/k?consistent=false&timeoutMs=60000";

#[tokio::test(flavor = "multi_thread")]
async fn cache_enforces_its_groups_tokens_and_ends_the_streams_of_a_withdrawn_one() {
    let (group, file, cache) = with_tokens(None).await;
    assert_eq!(group.ask(cache, "GET", READ, "").await.status, 401);
    assert_eq!(group.ask_as(OLD, cache, "GET", READ, "").await.value(), "secret");
    let foreign = group
        .ask_as(OLD, cache, "PUT", "/v1/kv/other?consistent=false", "v")
        .await;
    assert_eq!(foreign.status, 403, "{foreign:?}");
    let header = format!("Authorization: Bearer {OLD}\r\n");
    let mut changes = Events::of(group.address(cache), "/v1/watch/app/", &header).await;
    changes.next(": watching").await;
    allow(&file, &[APP], "app/");
    assert_eq!(changes.next("event: ").await, "refused");
    assert_eq!(group.ask_as(OLD, cache, "GET", READ, "").await.status, 401);
    // A member carries this out, for the same owner as if it had been asked itself.
    let lease = group
        .ask_as(APP, cache, "POST", "/v1/leases?ttlSeconds=600", "")
        .await;
    let path = format!("/v1/leases/{}", lease.json["lease"]);
    assert!(group.ask_as(APP, 0, "DELETE", &path, "").await.valid());
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_hold_after_a_restart_without_the_group_and_for_the_merge_of_offline_writes() {
    let (mut group, file, cache) = with_tokens(None).await;
    stop_members(&mut group).await;
    group.stop(cache).await;
    group.start(cache).await;
    assert_eq!(group.ask(cache, "GET", READ, "").await.status, 401);
    assert_eq!(group.ask_as(OLD, cache, "GET", READ, "").await.value(), "secret");
    for (token, key) in [(OLD, "k"), (APP, "mine")] {
        let path = format!("/v1/kv/app/{key}?consistent=false");
        assert_eq!(
            group.ask_as(token, cache, "PUT", &path, "offline").await.status,
            202
        );
    }
    for name in ["group-tokens", "outbox"] {
        let stored = fs::read(group.data_dir(cache).join(name)).unwrap();
        assert!(!String::from_utf8_lossy(&stored).contains(&APP[3..]), "{name}");
    }
    allow(&file, &[APP], "app/");
    start_members(&mut group, file).await;
    // A consistent read waits for the merge.
    for (key, value) in [("mine", "offline"), ("k", "secret")] {
        let path = format!("/v1/kv/app/{key}");
        assert_eq!(group.ask_as(APP, cache, "GET", &path, "").await.value(), value);
    }
    assert_eq!(group.detail(cache)["outboxDropped"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_that_has_lost_the_tokens_serves_nothing_until_it_reaches_its_group() {
    let (mut group, file, cache) = with_tokens(None).await;
    stop_members(&mut group).await;
    group.stop(cache).await;
    fs::write(group.data_dir(cache).join("group-tokens"), "damaged").unwrap();
    group.start(cache).await;
    for (method, path) in [("GET", "kv/app/k"), ("PUT", "kv/app/k"), ("GET", "kv")] {
        let path = format!("/v1/{path}?consistent=false&timeoutMs=50");
        let refused = group.ask(cache, method, &path, "").await;
        assert!(
            refused.status == 504 && refused.error().contains("does not know its group's tokens"),
            "{refused:?}"
        );
    }
    assert_eq!(group.ask(cache, "GET", "/v1/outbox", "").await.status, 503);
    assert!(group.detail(cache)["access"]["alarm"].is_string());
    start_members(&mut group, file).await;
    eventually("the alarm ends", async || {
        group.detail(cache)["access"]["alarm"].is_null()
    })
    .await;
    assert_eq!(group.ask_as(APP, cache, "GET", READ, "").await.value(), "secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_write_without_a_token_is_dropped_if_the_group_asks_for_tokens_by_then() {
    let (mut group, cache) = with_cache().await;
    let stored = group.data_dir(cache).join("group-tokens");
    eventually("the cache has the tokens", async || stored.exists()).await;
    stop_members(&mut group).await;
    let write = group
        .ask(cache, "PUT", "/v1/kv/held/a?consistent=false", "offline")
        .await;
    assert_eq!(write.status, 202);
    let file = group.directory().join("tokens");
    allow(&file, &[APP], "");
    // The third member stays down, so the others cannot learn its version again.
    group.use_tokens(Some(file));
    for number in 0..2 {
        group.start(number).await;
    }
    assert_eq!(
        group.ask_as(APP, cache, "GET", "/v1/kv/held/a", "").await.value(),
        "v"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn own_tokens_file_of_a_cache_only_narrows_its_groups() {
    const OWN: &str = "own-0123456789abcdef";
    let (group, _, cache) = with_tokens(Some((&[APP, OWN][..], ""))).await;
    for (token, key, status) in [
        (APP, "app/k", 200),
        (APP, "other", 403),
        (OLD, "app/k", 401),
        (OWN, "app/k", 401),
    ] {
        let path = format!("/v1/kv/{key}?consistent=false&timeoutMs=60000");
        assert_eq!(
            group.ask_as(token, cache, "GET", &path, "").await.status,
            status,
            "{token} {key}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_of_a_cache_fails_while_it_is_cut_off() {
    let (mut group, cache) = with_cache().await;
    eventually("the cache is healthy", async || {
        group.ask(cache, "GET", "/health", "").await.status == 200
    })
    .await;
    stop_members(&mut group).await;
    eventually("the cache is not healthy", async || {
        group.ask(cache, "GET", "/health", "").await.status == 503
    })
    .await;
}
