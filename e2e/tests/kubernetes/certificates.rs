//! Rotation of peer certificates under a running group: by an external issuer such as cert-manager, and by the
//! operator, which also recreates deleted ones. Members reload them without a restart, and the group keeps its leader.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::Context as _;
use e2e::clock::DEADLINE as SOON;
use e2e::clock::eventually;
use e2e::data::random_bytes;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, Namespace, Resource, TftpCluster};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;

use super::kv_access::keep;

const BOOT: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec:
  replicas: 3
  timing: Edge
  tls: {mode: Secret, secretRef: {name: peers}}
"#;

pub(crate) type Ca = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn ca() -> Ca {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    CertifiedIssuer::self_signed(ca, KeyPair::generate().unwrap()).unwrap()
}

const SELF_ISSUED: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec:
  replicas: 3
  timing: Edge
  tls: {mode: SelfIssued}
"#;

/// Issues a new certificate from the CA into the Secret that the members share.
fn issue(space: &Namespace<'_>, ca: &Ca) {
    let name = format!("boot-members.{}.svc", space.name());
    let key = KeyPair::generate().unwrap();
    let member = CertificateParams::new(vec![name]).unwrap();
    let certificate = member.signed_by(&key, ca).unwrap();
    let files = json!({"ca.crt": ca.pem(), "tls.crt": certificate.pem(), "tls.key": key.serialize_pem()});
    keep(space, "peers", &files);
}

/// What must not change: the pods, the leader and its term.
fn standing(boot: &Resource<'_>) -> anyhow::Result<(Vec<serde_json::Value>, String, u64)> {
    let pods = (0..3).map(|ordinal| boot.uid(&format!("boot-{ordinal}")));
    let leader = boot.leader()?;
    let term = boot.status_of(&leader)?.term;
    Ok((pods.collect::<Result<_, _>>()?, leader, term))
}

/// Waits until all members use the same certificates, and these differ from `before`.
fn await_read(boot: &Resource<'_>, before: &str) -> String {
    // The operator checks once a minute, and each kubelet syncs Secrets as often.
    eventually("all members read the certificates", DEADLINE * 2, || {
        let mut said = Vec::new();
        for ordinal in 0..3 {
            let detail = boot
                .status_of(&format!("boot-{ordinal}"))?
                .detail
                .context("no detail")?;
            said.push(detail.peer_certificates.context("it speaks plain TCP")?);
        }
        said.dedup();
        anyhow::ensure!(said.len() == 1 && said[0] != before, "{said:?}, before {before}");
        Ok(said.remove(0))
    })
    .unwrap()
}

/// One key of a Secret, or `None` while it does not exist.
fn secret_file(space: &Namespace<'_>, secret: &str, key: &str) -> Option<String> {
    let template = format!("go-template={{{{index .data \"{key}\" | base64decode}}}}");
    space.kubectl(&["get", "secret", secret, "-o", &template]).ok()
}

fn events(space: &Namespace<'_>, reason: &str) -> String {
    let of_reason = format!("reason={reason}");
    let arguments = [
        "get",
        "events",
        "--field-selector",
        &of_reason,
        "-o",
        "jsonpath={.items[*].message}",
    ];
    space.kubectl(&arguments).unwrap()
}

#[test]
fn renewed_certificates_are_reloaded_without_a_restart() -> anyhow::Result<()> {
    ClusterTest::exclusive("renewal").run(|space, _operator| {
        let ca = ca();
        issue(space, &ca);
        let boot = TftpCluster::apply(space, "boot", BOOT)?;
        boot.await_settled()?;
        let content = random_bytes(4, 100_000);
        boot.put("image", &content)?;
        let client = ClientPod::start(space, "client", None)?;

        let (before, read) = (standing(&boot)?, await_read(&boot, ""));
        issue(space, &ca);
        await_read(&boot, &read);
        boot.await_settled()?;
        assert_eq!(standing(&boot)?, before);
        client.fetch("tftp://boot/image", &content, SOON)
    })
}

#[test]
fn operator_recreates_its_deleted_certificates_under_a_running_group() -> anyhow::Result<()> {
    ClusterTest::exclusive("self-issued").run(|space, _operator| {
        let boot = TftpCluster::apply(space, "boot", SELF_ISSUED)?;
        boot.await_settled()?;
        let content = random_bytes(5, 100_000);
        boot.put("image", &content)?;
        let client = ClientPod::start(space, "client", None)?;
        let (before, first) = (standing(&boot)?, await_read(&boot, ""));
        let ca = secret_file(space, "boot-peer-tls", "ca.crt").unwrap();

        // A renewal keeps the CA.
        space.kubectl(&["delete", "secret", "boot-peer-tls"])?;
        await_read(&boot, &first);
        assert_eq!(secret_file(space, "boot-peer-tls", "ca.crt").as_ref(), Some(&ca));
        assert_eq!(standing(&boot)?, before);
        client.fetch("tftp://boot/image", &content, SOON)?;

        // A CA rotation: members trust both CAs until each of them presents a certificate from the new one.
        space.kubectl(&["delete", "secret", "boot-peer-ca"])?;
        let waiting = boot.await_reason("Progressing", "RenewingCertificates", DEADLINE)?;
        assert!(
            waiting.contains("to load the newest peer certificates"),
            "{waiting}"
        );
        eventually("the former CA is no longer trusted", DEADLINE * 5, || {
            let trusted = secret_file(space, "boot-peer-tls", "ca.crt").context("no Secret")?;
            let count = trusted.matches("BEGIN CERTIFICATE").count();
            anyhow::ensure!(count == 1 && trusted != ca, "{count} CAs are trusted");
            Ok(())
        })?;
        eventually("every member has read it", DEADLINE * 2, || {
            let conditions = boot.get()?["status"]["conditions"].clone();
            let is_complete = |condition: &serde_json::Value| condition["reason"] == "Complete";
            anyhow::ensure!(
                conditions
                    .as_array()
                    .is_some_and(|all| all.iter().any(is_complete)),
                "{conditions}"
            );
            Ok(())
        })?;
        assert_eq!(standing(&boot)?, before);
        assert!(events(space, "CertificatesRepaired").contains("was missing and is regenerated"));
        assert!(events(space, "AuthorityReplaced").contains("is no longer trusted"));

        // A new pod opens its connections under the new CA.
        space.kubectl(&["delete", "pod", "boot-0", "--wait=false"])?;
        space.await_object("pod", "boot-0", DEADLINE, |pod| {
            anyhow::ensure!(pod["metadata"]["uid"] != before.0[0], "it is the former pod");
            Ok(())
        })?;
        boot.await_settled()?;
        client.fetch("tftp://boot/image", &content, SOON)
    })
}
