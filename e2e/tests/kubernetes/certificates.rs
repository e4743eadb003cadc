//! Rotation of peer certificates under a running group: by an external issuer such as cert-manager, and by the
//! operator, which also recreates deleted ones. Members reload them without a restart, and the group keeps its leader.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::Context as _;
use e2e::clock::DEADLINE as SOON;
use e2e::clock::eventually;
use e2e::data::random_bytes;
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, Namespace, Operator, Resource, TftpCluster};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;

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
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "peers"},
        "stringData": {
            "ca.crt": ca.pem(),
            "tls.crt": certificate.pem(),
            "tls.key": key.serialize_pem(),
        },
    });
    space.apply(&secret.to_string()).unwrap();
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
fn renewed_certificates_are_reloaded_without_a_restart() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "renewal").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let ca = ca();
    issue(&space, &ca);
    let boot = TftpCluster::apply(&space, "boot", BOOT).unwrap();
    boot.await_settled().unwrap();
    let content = random_bytes(4, 100_000);
    boot.put("image", &content).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();

    let (before, read) = (standing(&boot).unwrap(), await_read(&boot, ""));
    issue(&space, &ca);
    await_read(&boot, &read);
    boot.await_settled().unwrap();
    assert_eq!(standing(&boot).unwrap(), before);
    client.fetch("tftp://boot/image", &content, SOON).unwrap();
}

#[test]
fn operator_recreates_its_deleted_certificates_under_a_running_group() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "self-issued").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let boot = TftpCluster::apply(&space, "boot", SELF_ISSUED).unwrap();
    boot.await_settled().unwrap();
    let content = random_bytes(5, 100_000);
    boot.put("image", &content).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    let (before, first) = (standing(&boot).unwrap(), await_read(&boot, ""));
    let ca = secret_file(&space, "boot-peer-tls", "ca.crt").unwrap();

    // A renewal keeps the CA.
    space.kubectl(&["delete", "secret", "boot-peer-tls"]).unwrap();
    await_read(&boot, &first);
    assert_eq!(secret_file(&space, "boot-peer-tls", "ca.crt").as_ref(), Some(&ca));
    assert_eq!(standing(&boot).unwrap(), before);
    client.fetch("tftp://boot/image", &content, SOON).unwrap();

    // A CA rotation: members trust both CAs until each of them presents a certificate from the new one.
    space.kubectl(&["delete", "secret", "boot-peer-ca"]).unwrap();
    let waiting = boot
        .await_reason("Progressing", "RenewingCertificates", DEADLINE)
        .unwrap();
    assert!(
        waiting.contains("to load the newest peer certificates"),
        "{waiting}"
    );
    eventually("the former CA is no longer trusted", DEADLINE * 5, || {
        let trusted = secret_file(&space, "boot-peer-tls", "ca.crt").context("no Secret")?;
        let count = trusted.matches("BEGIN CERTIFICATE").count();
        anyhow::ensure!(count == 1 && trusted != ca, "{count} CAs are trusted");
        Ok(())
    })
    .unwrap();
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
    })
    .unwrap();
    assert_eq!(standing(&boot).unwrap(), before);
    assert!(events(&space, "CertificatesRepaired").contains("was missing and is regenerated"));
    assert!(events(&space, "AuthorityReplaced").contains("is no longer trusted"));

    // A new pod opens its connections under the new CA.
    space
        .kubectl(&["delete", "pod", "boot-0", "--wait=false"])
        .unwrap();
    boot.space()
        .await_object("pod", "boot-0", DEADLINE, |pod| {
            anyhow::ensure!(pod["metadata"]["uid"] != before.0[0], "it is the former pod");
            Ok(())
        })
        .unwrap();
    boot.await_settled().unwrap();
    client.fetch("tftp://boot/image", &content, SOON).unwrap();
}
