//! Authentication of a KvCluster. One store requires tokens from a Secret: the test checks permissions, and that an
//! idempotent request stays bound to its token's name across a failover. Another store requires client certificates
//! (mTLS). The detailed rules are tested in process, in `kv/tests/service/access.rs`.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace};
use e2e::{Setup, eventually};
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};

use super::certificates::{Ca, ca};

const STORE: &str = include_str!("../../../crds/samples/kvcluster-apiserver.yaml");

const APP: &str = "app-0123456789abcdef";
/// The token that replaces [`APP`], under the same name.
const RENEWED: &str = "new-0123456789abcdef";
const OTHER: &str = "other-0123456789abcdef";

/// Sends a request with a token to the Service using curl. Returns the status and the response.
fn ask(pod: &ClientPod<'_>, token: Option<&str>, arguments: &[&str]) -> anyhow::Result<(String, Value)> {
    let header = token.map(|token| format!("Authorization: Bearer {token}"));
    let header: Vec<&str> = header.iter().flat_map(|header| ["-H", header]).collect();
    let curl = ["curl", "-sS", "--max-time", "20", "-w", "\n%{http_code}"];
    let text = pod.run(&[&curl[..], &header, arguments].concat())?;
    let (answer, status) = text.rsplit_once('\n').unwrap_or_default();
    Ok((status.to_owned(), serde_json::from_str(answer)?))
}

/// Retries until the store gives a definite response. After losing its leader, a group reports for a while that it is
/// unavailable.
fn ask_certainly(pod: &ClientPod<'_>, token: Option<&str>, arguments: &[&str]) -> (String, Value) {
    eventually("the Service responds", DEADLINE, || {
        let (status, answer) = ask(pod, token, arguments)?;
        ensure!(!status.starts_with('5'), "{status}: {answer}");
        Ok((status, answer))
    })
    .unwrap()
}

#[test]
fn tokens_come_from_a_secret_and_own_their_idempotent_requests() -> anyhow::Result<()> {
    ClusterTest::shared("kv-access").run(|space, _operator| {
        let entry = |name, token| json!({"name": name, "token": token, "access": "write", "prefix": "app/"});
        let tokens = json!({"tokens": [entry("app", APP), entry("app", RENEWED), entry("other", OTHER)]});
        let from = format!("--from-literal=tokens.json={tokens}");
        space.kubectl(&["create", "secret", "generic", "access", &from])?;
        let access = json!({"tokens": {"secretRef": {"name": "access"}}});
        let locked = Setup::kv().fields(access).pods(space, "locked")?;
        let client = ClientPod::start(space, "client", None)?;
        let key = "http://locked:2390/v1/kv/app/colour?blocking=true";
        let foreign = "http://locked:2390/v1/kv/elsewhere?blocking=true";

        let refused_without = |token: Option<&str>, url: &str, status: &str| {
            let (said, answer) = ask_certainly(&client, token, &["-X", "PUT", "-d", "red", url]);
            assert_eq!(said, status, "{answer}");
            assert!(!answer.to_string().contains("0123456789abcdef"), "{answer}");
        };
        refused_without(None, key, "401");
        refused_without(Some("guess-0123456789abcdef"), key, "401");
        refused_without(Some(APP), foreign, "403");
        let (said, answer) = ask_certainly(&client, Some(APP), &["-X", "PUT", "-d", "red", key]);
        assert_eq!(
            (said.as_str(), &answer["valid"]),
            ("200", &json!(true)),
            "{answer}"
        );

        let sessions = ["-X", "POST", "http://locked:2390/v1/sessions"];
        let session = ask_certainly(&client, Some(APP), &sessions).1["session"]
            .as_u64()
            .unwrap();
        // If this swap were applied twice, the response would say that the old value does not match.
        let url = format!("http://locked:2390/v1/kv/app/colour/swap?blocking=true&session={session}&seq=1");
        let body = json!({"oldValue": "red", "newValue": "blue"}).to_string();
        let swap = ["-X", "POST", "-d", &body, &url];
        let (said, first) = ask_certainly(&client, Some(APP), &swap);
        assert_eq!((said.as_str(), &first["valid"]), ("200", &json!(true)), "{first}");

        locked.await_settled()?;
        locked.kill_leader()?;
        // A token with another name has no access to the session. The client continues with its renewed token.
        let (said, answer) = ask_certainly(&client, Some(OTHER), &swap);
        assert_eq!(said, "410", "{answer}");
        let (said, again) = ask_certainly(&client, Some(RENEWED), &swap);
        assert_eq!((said.as_str(), &again["valid"]), ("200", &json!(true)), "{again}");
        let (_, value) = ask_certainly(&client, Some(RENEWED), &[key]);
        assert_eq!(value["value"], "blue", "{value}");
        refused_without(None, key, "401");
        Ok(())
    })
}

/// Applies a Secret.
pub(crate) fn keep(space: &Namespace<'_>, name: &str, data: &Value) {
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    space.apply(&secret.to_string()).unwrap();
}

/// Writes a text into a file of the pod. Returns its path.
fn bring(pod: &ClientPod<'_>, name: &str, text: &str) -> String {
    let path = format!("/tmp/{name}.pem");
    let write = ["sh", "-c", r#"printf %s "$1" > "$2""#, "sh", text, &path];
    pod.run(&write).unwrap();
    path
}

/// Issues a certificate and its key in PEM. `name` is also the host name.
pub(crate) fn signed(ca: &Ca, name: &str) -> (String, String) {
    let mut owner = CertificateParams::new(vec![name.to_owned()]).unwrap();
    // Otherwise the subject equals the CA's, and clients treat the certificate as self-signed.
    owner.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    let certificate = owner.signed_by(&key, ca).unwrap();
    (certificate.pem(), key.serialize_pem())
}

/// Copies a client certificate and its key into the pod. Returns the path.
fn give(pod: &ClientPod<'_>, ca: &Ca, name: &str) -> String {
    let (certificate, key) = signed(ca, name);
    bring(pod, name, &(certificate + &key))
}

#[test]
fn clients_need_a_certificate_and_their_ca_is_rotated_without_a_restart() -> anyhow::Result<()> {
    ClusterTest::shared("kv-certificates").run(|space, _operator| {
        let (servers, first, second) = (ca(), ca(), ca());
        let (certificate, key) = signed(&servers, "apiserver-store");
        let shown = json!({"tls.crt": certificate, "tls.key": key});
        keep(space, "apiserver-store-server", &shown);
        keep(space, "apiserver-store-clients", &json!({"ca.crt": first.pem()}));
        let store = KvCluster::apply(space, "apiserver-store", STORE)?;
        let pods = || (0..3).map(|ordinal| store.uid(&format!("apiserver-store-{ordinal}")).unwrap());
        let before: Vec<_> = pods().collect();

        let client = ClientPod::start(space, "client", None)?;
        let trusted = bring(&client, "servers", &servers.pem());
        let (old, new) = (give(&client, &first, "old"), give(&client, &second, "new"));
        let url = "https://apiserver-store:2390/v3/kv/range";
        // `greeting` in base64, as etcd's JSON has it.
        let asked = ["--cacert", &trusted, "-d", r#"{"key":"Z3JlZXRpbmc="}"#, url];
        let ask_as = |own: &str| ask(&client, None, &[&["--cert", own], &asked[..]].concat());
        let answers = |own: &str| {
            eventually("a trusted client is answered", DEADLINE * 2, || {
                let (status, answer) = ask_as(own)?;
                ensure!(status == "200", "{status}: {answer}");
                Ok(())
            })
            .unwrap();
        };
        answers(&old);
        ask(&client, None, &asked).unwrap_err();
        ask_as(&new).unwrap_err();

        // The kubelets sync Secrets once a minute.
        keep(space, "apiserver-store-clients", &json!({"ca.crt": second.pem()}));
        answers(&new);
        eventually("no member trusts the former CA", DEADLINE * 2, || {
            // The Service routes to the leader, so any response comes from it.
            ensure!(ask_as(&old).is_err(), "the former certificate is accepted");
            Ok(())
        })?;
        answers(&new);
        assert_eq!(pods().collect::<Vec<_>>(), before);
        Ok(())
    })
}
