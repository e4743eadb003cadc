//! A group without stored S3 keys backs up and restores with the identity of its pods.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, run};
use serde_json::{Value, json};

use super::lab_archive::start_s3;

/// Stands in for Amazon's Security Token Service, which versitygw lacks. It records each request, and issues the keys of
/// the S3 server.
const STS: &str = r#"
busybox mkdir -p /tmp/sts/cgi-bin && cd /tmp/sts && cat >cgi-bin/sts <<'END'
#!/bin/sh
{ busybox head -c "$CONTENT_LENGTH"; echo; } >>/tmp/sts/requests
printf 'Content-Type: text/xml\r\n\r\n'
echo '<Credentials><AccessKeyId>us</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>'
echo '<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>'
END
busybox chmod +x cgi-bin/sts && busybox httpd -p 8080 -h /tmp/sts </dev/null >/dev/null 2>&1
"#;

const ROLE: &str = "arn:aws:iam::123456789012:role/backups";

/// The user that the API server finds in a token for Amazon's STS; null if it rejects the token.
fn subject(cluster: &Cluster, token: &str) -> Value {
    let review = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
        "spec": {"token": token, "audiences": ["sts.amazonaws.com"]},
    });
    let create = cluster.command(&["create", "-f", "-", "-o", "json"]);
    let review = run(create, Some(&review.to_string())).unwrap();
    serde_json::from_str::<Value>(&review).unwrap()["status"]["user"]["username"].take()
}

#[test]
fn backup_and_restore_use_the_token_of_the_service_account() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "web-identity").unwrap();
    let _operator = Operator::start(&space).unwrap();
    start_s3(&space).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    client.run(&["sh", "-c", STS]).unwrap();
    let address = space.get("pod", "client").unwrap()["status"]["podIP"].take();
    let sts = format!("http://{}:8080/cgi-bin/sts", address.as_str().unwrap());
    let s3 = json!({
        "bucket": "backups", "endpoint": format!("http://s3.{}.svc:7070", space.name()),
        "webIdentity": {"roleArn": ROLE, "stsEndpoint": sts},
    });
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "saved"},
        "spec": {
            "replicas": 1, "drainSeconds": 0, "storage": {"type": "Ephemeral", "whenDeleted": "Delete"},
            "backup": {"archive": {"type": "S3", "s3": s3}}, "restoreFrom": {"type": "Archive", "optional": true},
        },
    })
    .to_string();
    KvCluster::apply(&space, "saved", &manifest).unwrap();
    client.key("saved", "colour", Some("red")).unwrap();

    // The member has looked for a backup. Its pod still runs, so its token is still valid.
    let requests = client.run(&["cat", "/tmp/sts/requests"]).unwrap();
    let request = requests.lines().next().unwrap();
    assert!(request.contains("role%2Fbackups"), "{request}");
    let (_, token) = request.split_once("WebIdentityToken=").unwrap();
    let account = format!("system:serviceaccount:{}:saved", space.name());
    assert_eq!(subject(&cluster, token), account);

    let backup = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup", "metadata": {"name": "now"},
        "spec": {"of": {"kind": "KvCluster", "name": "saved"}},
    });
    space.apply(&backup.to_string()).unwrap();
    let is_done = |backup: &Value| {
        ensure!(backup["status"]["state"] == "Done", "{}", backup["status"]);
        Ok(())
    };
    space
        .await_object("quoratebackup", "now", DEADLINE, is_done)
        .unwrap();

    space.kubectl(&["delete", "kvcluster", "saved"]).unwrap();
    eventually("the group's objects are gone", DEADLINE, || {
        let left = space.list("pods,secrets", "app.kubernetes.io/name=quorate")?;
        ensure!(left.is_empty(), "{} are left", left.len());
        Ok(())
    })
    .unwrap();
    KvCluster::apply(&space, "saved", &manifest).unwrap();
    assert_eq!(client.key("saved", "colour", None).unwrap(), "red");
}
