//! Who is let in: tokens and TLS on real sockets, changed while the members run.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::support::AccessFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::{Answer, Group, connect, eventually, exchange};

const APP: &str = "app-0123456789abcdef";
const OPS: &str = "ops-0123456789abcdef";
const NEW: &str = "new-0123456789abcdef";

fn tokens(ops: &str) -> String {
    format!(
        r#"{{"tokens":[{{"name":"app","token":"{APP}","access":"write","prefix":"app/"}},
            {{"name":"ops","token":"{ops}","access":"admin"}}]}}"#
    )
}

fn request(method: &str, path: &str, token: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

async fn group_with_tokens() -> Group {
    Group::with(|directory| {
        fs::write(directory.join("tokens.json"), tokens(OPS)).unwrap();
        AccessFiles {
            tokens: Some(directory.join("tokens.json")),
            ..AccessFiles::default()
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_behind_binds_no_key_to_a_lease_of_another_token() {
    let group = group_with_tokens().await;
    let leader = group.leader().await;
    let behind = (leader + 1) % 3;
    let first = request("PUT", "/v1/kv/app/first?blocking=true", APP, "v");
    assert!(group.send(behind, &first).await.valid());
    let held = group.hold_back(behind).await;
    let grant = request("POST", "/v1/leases?ttlSeconds=600&blocking=true", OPS, "");
    let lease = group.send(leader, &grant).await.json["lease"].clone();
    let path = format!("/v1/kv/app/k?lease={lease}&timeoutMs=50");
    let put = request("PUT", &path, APP, "v");
    let mut answer = std::pin::pin!(group.send(behind, &put));
    // On a slow machine the member stops answering until it is let go. Then it knows the lease.
    let answer = match tokio::time::timeout(Duration::from_secs(5), &mut answer).await {
        Ok(answer) => answer,
        Err(_) => {
            drop(held);
            answer.await
        }
    };
    assert!(answer.timeout() || answer.status == 403, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_is_refused_to_other_tokens_and_an_administrator_can_revoke_it() {
    let group = group_with_tokens().await;
    let ask = async |token: &str, method: &str, path: &str, body: &str| {
        group.ask_as(token, 0, method, path, body).await
    };
    let grant = async |token| ask(token, "POST", "/v1/leases?ttlSeconds=600", "").await.json["lease"].clone();
    let (empty, used, own) = (grant(OPS).await, grant(OPS).await, grant(APP).await);
    assert!(
        ask(OPS, "PUT", &format!("/v1/kv/secret?lease={used}"), "v")
            .await
            .valid()
    );
    for lease in [empty, used] {
        let id = format!(r#"{{"ID":{lease}}}"#);
        for (method, path, body) in [
            ("DELETE", format!("/v1/leases/{lease}"), ""),
            ("GET", format!("/v1/leases/{lease}"), ""),
            ("GET", format!("/v1/leases/{lease}?consistent=false"), ""),
            ("POST", "/v3/lease/revoke".to_owned(), id.as_str()),
            ("POST", "/v3/lease/timetolive".to_owned(), id.as_str()),
        ] {
            let refused = ask(APP, method, &path, body).await;
            assert_eq!(refused.status, 403, "{method} {path}: {refused:?}");
            assert!(!refused.json.to_string().contains("secret"), "{refused:?}");
        }
        assert!(ask(OPS, "GET", &format!("/v1/leases/{lease}"), "").await.valid());
    }
    for (token, count) in [(APP, 1), (OPS, 3)] {
        let listed = ask(token, "POST", "/v3/lease/leases", "{}").await;
        assert_eq!(
            listed.json["leases"].as_array().unwrap().len(),
            count,
            "{listed:?}"
        );
    }
    let path = format!("/v1/leases/{own}");
    for (token, method) in [(APP, "GET"), (OPS, "GET"), (OPS, "DELETE")] {
        assert!(ask(token, method, &path, "").await.valid(), "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_id_that_is_granted_while_a_request_is_under_way_is_guarded() {
    let group = group_with_tokens().await;
    let ask = async |token: &str, method: &str, path: &str, body: &str| {
        group.ask_as(token, 0, method, path, body).await
    };
    for id in 100..120 {
        let (grant, attach) = (
            format!(r#"{{"ID":{id},"TTL":600}}"#),
            format!("/v1/kv/app/k?lease={id}"),
        );
        let (granted, attached) = tokio::join!(
            ask(OPS, "POST", "/v3/lease/grant", &grant),
            ask(APP, "PUT", &attach, "v")
        );
        assert_eq!(granted.status, 200, "{granted:?}");
        assert!(matches!(attached.status, 403 | 404), "{attached:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guarded_transaction_returns_the_large_value_that_it_reads() {
    let group = group_with_tokens().await;
    let large = "v".repeat(20_000);
    assert!(
        group
            .ask_as(APP, 0, "PUT", "/v1/kv/app/large", &large)
            .await
            .valid()
    );
    let granted = group
        .ask_as(APP, 0, "POST", "/v1/leases?ttlSeconds=600", "")
        .await;
    let set = serde_json::json!({"set": "app/k", "value": "v", "lease": granted.json["lease"]});
    let body = format!(r#"{{"then":[{{"get":"app/large"}},{set}]}}"#);
    for number in 0..3 {
        let done = group.ask_as(APP, number, "POST", "/v1/txn", &body).await;
        assert!(
            done.json["results"][0]["value"] == large,
            "{:.200}",
            done.json.to_string()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_get_hashes_of_all_keys() {
    let group = group_with_tokens().await;
    for path in ["/v3/maintenance/hash", "/v3/maintenance/hashkv"] {
        for (token, status) in [(APP, 403), (OPS, 200)] {
            let answer = group.send(0, &request("POST", path, token, "{}")).await;
            assert_eq!(answer.status, status, "{answer:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_is_behind_revokes_no_lease_with_keys_of_another_token() {
    let mut group = group_with_tokens().await;
    group.stop(2).await;
    let grant = request("POST", "/v1/leases?ttlSeconds=600&blocking=true", OPS, "");
    let lease = group.send(0, &grant).await.json["lease"].clone();
    let put = request(
        "PUT",
        &format!("/v1/kv/other?lease={lease}&blocking=true"),
        OPS,
        "v",
    );
    assert!(group.send(0, &put).await.valid());
    for number in [0, 1] {
        group.stop(number).await;
    }
    group.start(2).await;
    let stream = connect(group.address(2)).await;
    let revoke = request("DELETE", &format!("/v1/leases/{lease}?blocking=true"), APP, "");
    let (refused, ()) = tokio::join!(exchange(stream, &revoke), group.start(0));
    assert_eq!(refused.status, 403, "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_asked_for_at_every_member_and_changed_ones_count() {
    let file = |directory: &Path| directory.join("tokens.json");
    let group = Group::with(|directory| {
        fs::write(file(directory), tokens(OPS)).unwrap();
        AccessFiles {
            tokens: Some(file(directory)),
            tls: None,
            ..AccessFiles::default()
        }
    })
    .await;
    let ask = async |number: usize, method: &str, path: &str, token: &str, body: &str| -> Answer {
        group.send(number, &request(method, path, token, body)).await
    };
    for number in 0..3 {
        let stranger = group.ask(number, "GET", "/v1/kv/app/k", "").await;
        assert_eq!(stranger.status, 401, "{stranger:?}");
        assert!(stranger.error().contains("Authorization: Bearer"), "{stranger:?}");
        let guess = ask(number, "GET", "/v1/kv/app/k", NEW, "").await;
        assert_eq!(guess.status, 401, "{guess:?}");
        assert!(!guess.error().contains(NEW), "{guess:?}");
        let own = ask(number, "PUT", "/v1/kv/app/k", APP, "v").await;
        assert_eq!((own.status, own.valid()), (200, true), "{own:?}");
        for (method, path, body) in [
            ("PUT", "/v1/kv/other", "v"),
            ("GET", "/v1/kv/other?consistent=false", ""),
            ("DELETE", "/v1/kv/app", ""),
            ("POST", "/v1/kv/other/swap", r#"{"oldValue":"","newValue":"x"}"#),
            ("GET", "/v1/outbox", ""),
        ] {
            let foreign = ask(number, method, path, APP, body).await;
            assert_eq!(foreign.status, 403, "{method} {path}: {foreign:?}");
            assert!(foreign.error().contains("the token `app` may not"), "{foreign:?}");
        }
        let lease = ask(number, "POST", "/v1/leases?ttlSeconds=60", OPS, "").await;
        let lease = &lease.json["lease"];
        for (method, path) in [
            ("POST", format!("/v1/leases/{lease}/keepalive")),
            ("PUT", format!("/v1/kv/app/k?lease={lease}")),
        ] {
            let foreign = ask(number, method, &path, APP, "").await;
            assert_eq!(foreign.status, 403, "{path}: {foreign:?}");
            assert_eq!(ask(number, method, &path, OPS, "").await.status, 200);
        }
        assert_eq!(ask(number, "GET", "/v1/outbox", OPS, "").await.status, 200);
        assert_eq!(
            ask(number, "GET", "/v1/kv/other", OPS, "").await.json["valid"],
            false
        );
    }

    // If the file cannot be read, the former tokens stay in force.
    fs::write(file(group.directory()), "{").unwrap();
    assert_eq!(ask(0, "GET", "/v1/kv/other", OPS, "").await.status, 200);
    let aside = group.directory().join("aside");
    // Windows' editors begin a file with a byte-order mark.
    fs::write(&aside, format!("\u{feff}{}", tokens(NEW))).unwrap();
    fs::rename(aside, file(group.directory())).unwrap();
    for number in 0..3 {
        eventually("the new token counts", async || {
            ask(number, "GET", "/v1/kv/other", NEW, "").await.status == 200
        })
        .await;
        assert_eq!(ask(number, "GET", "/v1/kv/other", OPS, "").await.status, 401);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_tickets_are_the_tokens_that_made_them() {
    let file = |directory: &Path| directory.join("tokens.json");
    let mut group = Group::with(|directory| {
        fs::write(file(directory), tokens(OPS)).unwrap();
        AccessFiles {
            tokens: Some(file(directory)),
            tls: None,
            ..AccessFiles::default()
        }
    })
    .await;
    let opened = group
        .send(0, &request("POST", "/v1/sessions?blocking=true", OPS, ""))
        .await;
    let session = opened.json["session"].as_u64().unwrap();
    let numbered = |path: &str, seq: u64| format!("{path}session={session}&seq={seq}");
    let set = numbered("/v1/kv/app/k?blocking=true&", 1);
    let outcome = numbered("/v1/outcome?", 1);
    for number in 0..3 {
        // Another token finds no such session, at any member, and uses no number up.
        let stranger = group.send(number, &request("PUT", &set, APP, "theirs")).await;
        assert_eq!(stranger.status, 410, "{stranger:?}");
        let cancel = numbered("/v1/cancel?", 1);
        let told = group.send(number, &request("POST", &cancel, APP, "")).await;
        assert_eq!(told.json["outcome"], "forgotten", "{told:?}");
    }
    for number in 0..3 {
        let owner = group.send(number, &request("PUT", &set, OPS, "mine")).await;
        assert_eq!(
            (owner.status, &owner.json["revision"]),
            (200, &1.into()),
            "{owner:?}"
        );
        let told = group.send(number, &request("GET", &outcome, APP, "")).await;
        assert_eq!(told.json["outcome"], "forgotten", "{told:?}");
        let told = group.send(number, &request("GET", &outcome, OPS, "")).await;
        assert_eq!(told.json["outcome"], "done", "{told:?}");
    }
    // A rotated token with the same name retries the old token's request, under a new leader.
    fs::write(file(group.directory()), tokens(NEW)).unwrap();
    let leader = group.leader().await;
    group.stop(leader).await;
    for number in group.running() {
        eventually("the renewed token counts", async || {
            let read = group.send(number, &request("GET", "/v1/outbox", NEW, "")).await;
            read.status == 200
        })
        .await;
        let again = group.send(number, &request("PUT", &set, NEW, "mine")).await;
        assert_eq!(
            (again.status, &again.json["revision"]),
            (200, &1.into()),
            "{again:?}"
        );
    }
}

/// Writes a certificate and its key. Returns what a client must trust.
fn certificate(directory: &Path) -> RootCertStore {
    let made = rcgen::generate_simple_self_signed(["kv.test".to_owned()]).unwrap();
    fs::write(directory.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    fs::write(directory.join("cert.pem"), made.cert.pem()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    roots
}

/// A certificate that a client shows, and its key.
type ClientIdentity = (CertificateDer<'static>, PrivateKeyDer<'static>);

async fn open_tls(
    group: &Group,
    number: usize,
    roots: &RootCertStore,
    own: Option<&ClientIdentity>,
) -> std::io::Result<TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots.clone());
    let config = match own {
        None => config.with_no_client_auth(),
        Some((certificate, key)) => config
            .with_client_auth_cert(vec![certificate.clone()], key.clone_key())
            .unwrap(),
    };
    let stream = connect(group.address(number)).await;
    let name = ServerName::try_from("kv.test").unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

async fn over_tls(group: &Group, number: usize, roots: &RootCertStore) -> std::io::Result<Answer> {
    let stream = open_tls(group, number, roots, None).await?;
    Ok(exchange(stream, &request("PUT", "/v1/kv/k", APP, "v")).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_speak_tls_and_a_renewed_certificate_is_shown() {
    let mut first = None;
    let group = Group::with(|directory| {
        first = Some(certificate(directory));
        AccessFiles {
            tokens: None,
            tls: Some((directory.join("cert.pem"), directory.join("key.pem"))),
            ..AccessFiles::default()
        }
    })
    .await;
    let first = first.unwrap();
    for number in 0..3 {
        let answer = over_tls(&group, number, &first).await.unwrap();
        assert_eq!((answer.status, answer.valid()), (200, true), "{answer:?}");
    }
    // Clients that speak plain TCP are not answered.
    let mut plain = connect(group.address(0)).await;
    let mut answer = Vec::new();
    let asked = request("GET", "/v1/kv/k", APP, "");
    plain.write_all(asked.as_bytes()).await.unwrap();
    let read = plain.read_to_end(&mut answer).await;
    assert!(read.is_err() || !answer.starts_with(b"HTTP"), "{answer:?}");

    let second = certificate(group.directory());
    for number in 0..3 {
        eventually("the new certificate is shown", async || {
            over_tls(&group, number, &second).await.is_ok()
        })
        .await;
        assert!(over_tls(&group, number, &first).await.is_err());
    }
}

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca() -> Ca {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap()
}

/// A client's certificate with this common name.
fn signed(ca: &Ca, name: &str) -> ClientIdentity {
    let mut client = CertificateParams::default();
    client.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    let certificate = client.signed_by(&key, ca).unwrap();
    (
        certificate.der().clone(),
        PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
    )
}

/// Sends a request without a token; none if the member refuses the connection.
async fn ask_with(
    group: &Group,
    number: usize,
    roots: &RootCertStore,
    own: Option<&ClientIdentity>,
    (method, path): (&str, &str),
) -> Option<Answer> {
    let asked =
        format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    // With TLS 1.3 a client hears only after its own handshake that its certificate is refused.
    let mut stream = open_tls(group, number, roots, own).await.ok()?;
    stream.write_all(asked.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    Some(Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        closes: true,
        json: serde_json::from_str(body).unwrap(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_need_a_certificate_and_have_the_rights_of_its_name() {
    let (trusted, other) = (ca(), ca());
    let mut roots = None;
    let mut group = Group::with(|directory| {
        roots = Some(certificate(directory));
        fs::write(directory.join("clients.pem"), trusted.pem()).unwrap();
        fs::write(directory.join("tokens.json"), tokens(OPS)).unwrap();
        AccessFiles {
            tokens: Some(directory.join("tokens.json")),
            tls: Some((directory.join("cert.pem"), directory.join("key.pem"))),
            client_ca: Some(directory.join("clients.pem")),
        }
    })
    .await;
    let roots = roots.unwrap();
    let (own, put) = (("PUT", "/v1/kv/app/k"), ("PUT", "/v1/kv/k"));
    let (app, stranger) = (signed(&trusted, "app"), signed(&trusted, "stranger"));
    for number in 0..3 {
        for refused in [None, Some(&signed(&other, "ops"))] {
            let answer = ask_with(&group, number, &roots, refused, own).await;
            assert!(answer.is_none(), "{answer:?}");
        }
        for (client, request, status) in [(&app, own, 200), (&app, put, 403), (&stranger, own, 401)] {
            let answer = ask_with(&group, number, &roots, Some(client), request)
                .await
                .unwrap();
            assert_eq!(answer.status, status, "{answer:?}");
        }
        // A token says more than a certificate.
        let stream = open_tls(&group, number, &roots, Some(&app)).await.unwrap();
        let answer = exchange(stream, &request("PUT", "/v1/kv/k", OPS, "v")).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }

    // An edge cache has no token that it could forward for a certificate.
    group.use_tokens(None);
    let cache = group.start_cache("").await;
    eventually("the cache has the tokens", async || {
        group.data_dir(cache).join("group-tokens").exists()
    })
    .await;
    let own_blocking = ("PUT", "/v1/kv/app/k?blocking=true");
    for (client, request, status) in [(&app, own_blocking, 200), (&app, put, 403), (&stranger, own, 401)] {
        let answer = ask_with(&group, cache, &roots, Some(client), request).await;
        assert_eq!(answer.unwrap().status, status);
    }

    fs::write(group.directory().join("clients.pem"), other.pem()).unwrap();
    for number in 0..3 {
        let ops = signed(&other, "ops");
        eventually("the other CA is trusted", async || {
            ask_with(&group, number, &roots, Some(&ops), put).await.is_some()
        })
        .await;
        assert!(ask_with(&group, number, &roots, Some(&app), own).await.is_none());
    }
}
