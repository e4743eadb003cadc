//! Users of etcd's Auth API on the native API, on an edge cache, and beside a tokens file.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use crate::support::AccessFiles;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use etcd_api::Error;
use serde_json::{Value, json};

use crate::support::{Answer, Events, Group, eventually, within};

/// The only token in the tokens file.
const ADMIN: &str = "0123456789abcdef";

/// Retries like etcd's clients, because a busy machine causes elections and missed deadlines. A login is idempotent, and
/// a request that found no leader had no effect.
async fn post(group: &Group, member: usize, token: &str, path: &str, body: &Value) -> Answer {
    let (url, body) = (format!("/v3/auth/{path}"), body.to_string());
    within(&url, async {
        loop {
            let answer = group.ask_as(token, member, "POST", &url, &body).await;
            let is_repeatable = path == "authenticate" || answer.json["message"] == Error::NoLeader.text();
            if answer.status != 503 || !is_repeatable {
                return answer;
            }
        }
    })
    .await
}

async fn call(group: &Group, token: &str, path: &str, body: Value) -> Value {
    let answer = post(group, 0, token, path, &body).await;
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    answer.json
}

/// Enables authentication, and returns the token of a user who may use the prefix `app/` and the key `one`.
async fn enable(group: &Group) -> String {
    let permit = |key: &str, end: &str| {
        let (key, end) = (BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(end));
        json!({"name": "app", "perm": {"permType": "READWRITE", "key": key, "range_end": end}})
    };
    for (path, body) in [
        (
            "user/add",
            json!({"name": "root", "options": {"no_password": true}}),
        ),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "app", "password": "pw"})),
        ("role/add", json!({"name": "app"})),
        ("role/grant", permit("app/", "app0")),
        ("role/grant", permit("one", "")),
        ("user/grant", json!({"user": "app", "role": "app"})),
        ("enable", json!({})),
    ] {
        call(group, ADMIN, path, body).await;
    }
    let login = call(
        group,
        "",
        "authenticate",
        json!({"name": "app", "password": "pw"}),
    )
    .await;
    login["token"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_hold_on_the_native_api_and_on_an_edge_cache() {
    let mut group = Group::of_three().await;
    let cache = group.start_cache("").await;
    let mut open = Events::of(group.address(1), "/v1/watch/app/", "").await;
    open.next(": ").await;
    let token = enable(&group).await;
    open.next("event: refused").await;
    let status = async |member, method, path: &str| {
        let path = format!("/v1/{path}&timeoutMs=60000");
        group
            .ask_as(
                &token,
                member,
                method,
                &path,
                if method == "PUT" { "v" } else { "" },
            )
            .await
            .status
    };
    for (method, path, expected) in [
        ("PUT", "kv/app/x?consistent=true", 200),
        ("PUT", "kv/one?consistent=true", 200),
        ("GET", "kv?prefix=app/", 200),
        ("GET", "kv?prefix=one", 403),
        ("PUT", "kv/one2?consistent=false", 403),
        ("GET", "journal/other?consistent=true", 403),
    ] {
        assert_eq!(status(2, method, path).await, expected, "{path}");
    }
    assert_eq!(group.ask(1, "GET", "/v1/kv/one", "").await.status, 401);

    eventually("the cache knows the user", async || {
        status(cache, "GET", "kv/app/x?consistent=false").await == 200
            && status(cache, "GET", "kv/other?consistent=false").await == 403
    })
    .await;
    assert_eq!(
        group
            .ask(cache, "GET", "/v1/kv/app/x?consistent=false", "")
            .await
            .status,
        401
    );
    assert_eq!(status(cache, "PUT", "kv/app/y?consistent=true").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn user_logs_in_at_an_edge_cache_and_is_known_there_at_once() {
    let mut group = Group::of_three().await;
    let cache = group.start_cache("").await;
    eventually("the first copy", async || group.has_copied(cache)).await;
    let login = async |password: &str| {
        let body = json!({"name": "late", "password": password});
        post(&group, cache, "", "authenticate", &body).await
    };
    assert_eq!(login("pw").await.json["message"], Error::AuthNotEnabled.text());
    call(&group, "", "user/add", json!({"name": "late", "password": "pw"})).await;
    call(&group, "", "user/grant", json!({"user": "late", "role": "root"})).await;
    enable(&group).await;
    assert_eq!(login("wrong").await.json["message"], Error::AuthFailed.text());
    let accepted = login("pw").await;
    assert_eq!(accepted.status, 200, "{accepted:?}");
    let token = accepted.json["token"].as_str().unwrap().to_owned();
    let queued = group
        .ask_as(&token, cache, "PUT", "/v1/kv/k?consistent=false", "v")
        .await;
    assert_eq!(queued.status, 202, "{queued:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_a_lock_outlasts_new_authentication_and_passwords_but_not_the_permission() {
    let group = Group::of_three().await;
    call(&group, "", "user/add", json!({"name": "ops", "password": "pw"})).await;
    call(&group, "", "user/grant", json!({"user": "ops", "role": "root"})).await;
    for door in ["a", "b", "c"] {
        assert!(
            group
                .ask(0, "PUT", &format!("/v1/kv/app/{door}/holder"), "")
                .await
                .valid()
        );
    }
    let lock = async |token: &str, door: &str| {
        let body = json!({"name": BASE64_STANDARD.encode(format!("app/{door}"))}).to_string();
        group
            .ask_as(token, 0, "POST", "/v3/lock/lock", &body)
            .await
            .status
    };
    let await_keys = async |token: &str, count: usize| {
        eventually("the clients wait", async || {
            let listed = group.ask_as(token, 0, "GET", "/v1/kv?prefix=app/", "").await;
            listed.json["items"].as_array().unwrap().len() == count
        })
        .await;
    };
    let login = async || {
        let login = call(
            &group,
            "",
            "authenticate",
            json!({"name": "ops", "password": "pw"}),
        )
        .await;
        login["token"].as_str().unwrap().to_owned()
    };
    let release = async |ops: &str, door: &str| {
        let path = format!("/v1/kv/app/{door}/holder");
        assert!(group.ask_as(ops, 0, "DELETE", &path, "").await.valid());
    };
    let (anonymous, (app, ops)) = tokio::join!(lock("", "a"), async {
        await_keys("", 4).await;
        let tokens = (enable(&group).await, login().await);
        release(&tokens.1, "a").await;
        tokens
    });
    let ((with_old_token, without_role), ()) = tokio::join!(
        async {
            let first = async {
                let status = lock(&app, "b").await;
                call(&group, &ops, "user/revoke", json!({"name": "app", "role": "app"})).await;
                status
            };
            tokio::join!(first, lock(&app, "c"))
        },
        async {
            await_keys(&ops, 5).await;
            call(
                &group,
                &ops,
                "user/changepw",
                json!({"name": "app", "password": "new"}),
            )
            .await;
            // The login takes longer than the member needs to look the waiters' rights up again.
            release(&login().await, "b").await;
        }
    );
    assert_eq!([anonymous, with_old_token, without_role], [200, 200, 403]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_file_and_users_coexist_and_a_lagging_member_grants_nothing_revoked() {
    let group = Group::with(|directory| {
        let (file, entry) = (
            directory.join("tokens.json"),
            json!({"name": "ops", "token": ADMIN, "access": "admin"}),
        );
        std::fs::write(&file, json!({"tokens": [entry]}).to_string()).unwrap();
        AccessFiles {
            tokens: Some(file),
            ..AccessFiles::default()
        }
    })
    .await;
    let token = enable(&group).await;
    assert_eq!(
        call(&group, ADMIN, "user/list", json!({})).await["users"],
        json!(["app", "ops", "root"])
    );
    assert!(
        group
            .ask_as(ADMIN, 0, "PUT", "/v1/kv/one?timeoutMs=60000", "old")
            .await
            .valid()
    );

    let lagging = if group.leader().await == 1 { 2 } else { 1 };
    let held = group.hold_back(lagging).await;
    call(
        &group,
        ADMIN,
        "user/changepw",
        json!({"name": "app", "password": "new"}),
    )
    .await;
    let (read, written, ()) = tokio::join!(
        group.ask_as(&token, lagging, "GET", "/v1/kv/one?timeoutMs=60000", ""),
        group.ask_as(&token, lagging, "PUT", "/v1/kv/one?timeoutMs=60000", "new"),
        async {
            // This write takes as long as the two requests need to reach the lagging member.
            group
                .ask_as(ADMIN, 0, "PUT", "/v1/kv/other?timeoutMs=60000", "v")
                .await;
            drop(held);
        }
    );
    assert_eq!((read.status, written.status), (401, 401), "{read:?} {written:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_lacks_the_users_queues_no_write() {
    let mut group = Group::of_three().await;
    let token = enable(&group).await;
    let joining = group.add_unreachable_member().await;
    let path = "/v1/kv/secret?consistent=false";
    let anonymous = group.ask(joining, "PUT", path, "v").await;
    let forbidden = group.ask_as(&token, joining, "DELETE", path, "").await;
    assert_eq!(
        (anonymous.status, forbidden.status),
        (503, 503),
        "{anonymous:?} {forbidden:?}"
    );
}
