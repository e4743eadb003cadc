//! A group without stored S3 keys backs up and restores with the identity of its pods.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use e2e::Setup;
use e2e::kubernetes::{ClientPod, Cluster, ClusterTest, run};
use serde_json::{Value, json};

use super::lab_archive::{s3_endpoint, start_s3};
use super::scheduled_backups::{ask_for_backup, await_state};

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
fn backup_and_restore_use_the_token_of_the_service_account() -> anyhow::Result<()> {
    ClusterTest::shared("web-identity").run(|space, _operator| {
        start_s3(space)?;
        let client = ClientPod::start(space, "client", None)?;
        client.run(&["sh", "-c", STS])?;
        let address = space.get("pod", "client")?["status"]["podIP"].take();
        let sts = format!("http://{}:8080/cgi-bin/sts", address.as_str().unwrap());
        let s3 = json!({
            "bucket": "backups", "endpoint": s3_endpoint(space),
            "webIdentity": {"roleArn": ROLE, "stsEndpoint": sts},
        });
        let saved = Setup::kv().members(1).fields(json!({
            "drainSeconds": 0, "storage": {"type": "Ephemeral", "whenDeleted": "Delete"},
            "backup": {"archive": {"type": "S3", "encryption": "None", "s3": s3}},
            "restoreFrom": {"type": "Archive", "optional": true},
        }));
        saved.pods(space, "saved")?;
        client.key("saved", "colour", Some("red"))?;

        // The member has looked for a backup. Its pod still runs, so its token is still valid.
        let requests = client.run(&["cat", "/tmp/sts/requests"])?;
        let request = requests.lines().next().unwrap();
        assert!(request.contains("role%2Fbackups"), "{request}");
        let (_, token) = request.split_once("WebIdentityToken=").unwrap();
        let account = format!("system:serviceaccount:{}:saved", space.name());
        assert_eq!(subject(space.cluster(), token), account);

        ask_for_backup(space, "now");
        await_state(space, "now", "Done");

        space.kubectl(&["delete", "kvcluster", "saved"])?;
        space.await_none("pods,secrets", "app.kubernetes.io/name=quorate")?;
        saved.pods(space, "saved")?;
        assert_eq!(client.key("saved", "colour", None)?, "red");
        Ok(())
    })
}
