//! Alerts on full disks, expiring certificates and version skew.

use std::time::{Duration, SystemTime};

use e2e::kubernetes::faults::{fill_disk, kill_pod};
use e2e::kubernetes::{ClusterTest, DEADLINE, Prometheus, TftpCluster, image, manifest};
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

const DAY: Duration = Duration::from_hours(24);

#[test]
fn alerts_fire_before_a_disk_is_full_or_a_certificate_expires() -> anyhow::Result<()> {
    ClusterTest::shared("ends").run(|space, operator| {
        let mut certificate = CertificateParams::new(["boot".to_owned()])?;
        #[expect(clippy::disallowed_methods, reason = "members go by this clock")]
        let now = SystemTime::now();
        certificate.not_before = (now - 180 * DAY).into();
        certificate.not_after = (now + 20 * DAY).into();
        let key = KeyPair::generate()?;
        let certificate = certificate.self_signed(&key)?.pem();
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "shown"}, "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": certificate, "tls.key": key.serialize_pem()},
        });
        space.apply(&secret.to_string())?;
        let spec = json!({
            "storage": {"size": "256Mi", "storageClassName": "sized"},
            "http": {"tls": {"secretRef": {"name": "shown"}}},
        });
        let boot = TftpCluster::apply(space, "boot", &manifest("TftpCluster", "boot", &spec))?;
        boot.await_settled()?;
        // The same binary, patched to report a later version.
        let later = json!({"image": image("later_agent")?, "upgrade": {"type": "OnDelete"}});
        boot.change(&later)?;
        boot.await_reason("Progressing", "UpgradePending", DEADLINE)?;
        kill_pod(space, "boot-2")?;
        boot.await_settled()?;
        let prometheus = Prometheus::start(space, &operator)?;
        prometheus.await_alert("QuorateMixedVersions")?;
        prometheus.await_alert("QuorateCertificateEnds")?;

        let too_much = "floor(min(quorate_disk_free_bytes - 0.07 * quorate_disk_size_bytes))";
        let found = prometheus.query(too_much)?;
        let bytes = found[0]["value"][1].as_str().unwrap().parse()?;
        boot.put("large", &vec![7; bytes])?;
        prometheus.await_alert("QuorateDiskFillsUp")?;

        let missing =
            json!({"image": "docker.io/quorate/agent:no-such-version", "upgrade": {"type": "RollingUpdate"}});
        boot.change(&missing)?;
        prometheus.await_alert("QuorateUpgradeFailed")?;

        fill_disk(space, &boot.leader()?)?;
        prometheus.await_alert("QuorateAlarm")
    })
}
