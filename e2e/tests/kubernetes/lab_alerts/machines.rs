//! Alerts on full disks, expiring certificates and version skew.

use std::time::{Duration, SystemTime};

use e2e::kubernetes::faults::{fill_disk, kill_pod};
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Operator, Prometheus, TftpCluster, image};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

const DAY: Duration = Duration::from_hours(24);

#[test]
fn alerts_fire_before_a_disk_is_full_or_a_certificate_expires() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "ends").unwrap();
    let operator = Operator::start(&space).unwrap();
    let mut certificate = CertificateParams::new(["boot".to_owned()]).unwrap();
    #[expect(clippy::disallowed_methods, reason = "members go by this clock")]
    let now = SystemTime::now();
    certificate.not_before = (now - 180 * DAY).into();
    certificate.not_after = (now + 20 * DAY).into();
    let key = KeyPair::generate().unwrap();
    let certificate = certificate.self_signed(&key).unwrap().pem();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "shown"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": certificate, "tls.key": key.serialize_pem()},
    });
    space.apply(&secret.to_string()).unwrap();
    let manifest = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "TftpCluster", "metadata": {"name": "boot"},
        "spec": {
            "storage": {"size": "256Mi", "storageClassName": "sized"},
            "http": {"tls": {"secretRef": {"name": "shown"}}},
        },
    });
    let boot = TftpCluster::apply(&space, "boot", &manifest.to_string()).unwrap();
    boot.await_settled().unwrap();
    // The same binary, patched to report a later version.
    let later = json!({"image": image("later_agent").unwrap(), "upgrade": {"type": "OnDelete"}});
    boot.change(&later).unwrap();
    boot.await_reason("Progressing", "UpgradePending", DEADLINE)
        .unwrap();
    kill_pod(&space, "boot-2").unwrap();
    boot.await_settled().unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();
    prometheus.await_alert("QuorateMixedVersions").unwrap();
    prometheus.await_alert("QuorateCertificateEnds").unwrap();

    let too_much = "floor(min(quorate_disk_free_bytes - 0.07 * quorate_disk_size_bytes))";
    let found = prometheus.query(too_much).unwrap();
    let bytes = found[0]["value"][1].as_str().unwrap().parse().unwrap();
    boot.put("large", &vec![7; bytes]).unwrap();
    prometheus.await_alert("QuorateDiskFillsUp").unwrap();

    let missing =
        json!({"image": "docker.io/quorate/agent:no-such-version", "upgrade": {"type": "RollingUpdate"}});
    boot.change(&missing).unwrap();
    prometheus.await_alert("QuorateUpgradeFailed").unwrap();

    fill_disk(&space, &boot.leader().unwrap()).unwrap();
    prometheus.await_alert("QuorateAlarm").unwrap();
}
