//! Monitors the expiry of this member's certificates. It re-reads their files periodically, because they are renewed
//! while the member runs.

use std::sync::Arc;
use std::time::Duration;

use base::pem::certificates;
use base::{TextInput, blocking};
use jiff::Timestamp;
use operator_api::certificate::Validity;
use prometheus::{IntGaugeVec, Opts, Registry};
use replication::Health;
use tokio::sync::watch;

use super::register;
use crate::config::Effective;

/// Interval at which the files are read. The verdict follows an expiry or a renewal within this time.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Size limit of a certificate chain, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Fraction of a certificate's validity period after which the member raises an alarm. Issuers normally renew after two
/// thirds.
const HELP_AFTER: (i64, i64) = (19, 20);

/// By how much the issuer's clock may be ahead of this machine's.
const CLOCK_SKEW_SECONDS: i64 = 60;

/// The metrics of a member's certificates.
#[derive(Debug)]
pub struct Certificates {
    from: IntGaugeVec,
    until: IntGaugeVec,
}

#[derive(Debug)]
struct ServedCertificate {
    /// Who the certificate is presented to: `clients` or `members`.
    to: &'static str,
    file: TextInput,
    /// Whether clients fail once it has expired. Those of a hub pin it, and a boot server still serves TFTP.
    is_needed: bool,
}

/// The certificates of a member with this configuration.
fn served(effective: &Effective) -> Vec<ServedCertificate> {
    let config = &effective.config;
    let clients = config
        .service
        .client_tls()
        .map(|tls| ("clients", effective.input("service.tls.certFile", &tls.cert_file)));
    let members = config
        .peer_tls
        .as_ref()
        .map(|tls| ("members", tls.cert_file.as_path().into()));
    clients
        .into_iter()
        .chain(members)
        .map(|(to, file)| ServedCertificate {
            to,
            file,
            is_needed: to == "clients" && config.service.kind().has_client_ca(),
        })
        .collect()
}

impl Certificates {
    /// Registers the metrics.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let times = |name: &str, help: &str| {
            register(registry, IntGaugeVec::new(Opts::new(name, help), &["shown_to"])?)
        };
        Ok(Self {
            from: times(
                "quorate_certificate_not_before_timestamp_seconds",
                "Start of the certificate's validity, in Unix time.",
            )?,
            until: times(
                "quorate_certificate_not_after_timestamp_seconds",
                "Expiry of the certificate, in Unix time.",
            )?,
        })
    }

    /// Watches the certificates of the configuration in force, and reports those that expire soon to `health`. Never
    /// returns.
    pub async fn follow(self, mut config: watch::Receiver<Arc<Effective>>, health: Health) {
        loop {
            let served = served(&config.borrow_and_update());
            if served.iter().all(|shown| shown.to != "clients") {
                health.well("certificate for clients");
                self.from.remove_label_values(&["clients"]).ok();
                self.until.remove_label_values(&["clients"]).ok();
            }
            for shown in &served {
                let file = shown.file.clone();
                let life = blocking(move || life(&file)).await.ok().flatten();
                self.note(shown, life, Timestamp::now(), &health);
            }
            tokio::select! {
                Ok(()) = config.changed() => {}
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
        }
    }

    /// Updates the metrics and the expiry alarm of one certificate. If its file is unreadable, the previous values
    /// stay; the TLS code reports that error.
    fn note(&self, shown: &ServedCertificate, life: Option<[Validity; 2]>, now: Timestamp, health: &Health) {
        let Some([own, life]) = life else { return };
        self.from.with_label_values(&[shown.to]).set(life.from);
        self.until.with_label_values(&[shown.to]).set(life.until);
        let part = format!("certificate for {}", shown.to);
        let now = now.as_second();
        let (event, at) = match () {
            () if life.until <= now => ("has expired", life.until),
            () if life.from > now + CLOCK_SKEW_SECONDS => ("only becomes valid", life.from),
            () if life.is_past(HELP_AFTER, now) => ("expires", life.until),
            () => return health.well(part),
        };
        let (to, file, at) = (
            shown.to,
            &shown.file,
            Timestamp::from_second(at).unwrap_or(Timestamp::MAX),
        );
        let which = if own == life {
            "certificate"
        } else {
            "certificate chain"
        };
        let alarm = format!("the TLS {which} for {to} {event} at {at}: put a new one into {file}");
        // Clients may know a way around an expired intermediate certificate.
        match shown.is_needed && own.until <= now {
            true => health.ineligible(part, alarm),
            false => health.trouble(part, alarm),
        }
    }
}

/// The validity periods of the member's own certificate, which is the first in a file, and of the whole chain.
fn life(file: &TextInput) -> Option<[Validity; 2]> {
    let chain = certificates(&file.read(FILE_BYTES_MAX).ok()?, "certificate").ok()?;
    let own = Validity::of(&chain[0])?;
    let periods = chain.iter().filter_map(|certificate| Validity::of(certificate));
    let whole = periods.fold(own, |both, next| Validity {
        from: both.from.max(next.from),
        until: both.until.min(next.until),
    });
    Some([own, whole])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use prometheus::TextEncoder;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn end_of_a_certificate_is_measured_and_told_before_it_comes() {
        let place = tempfile::tempdir().unwrap();
        let file = place.path().join("tls.crt");
        let mut params = CertificateParams::new(["boot".to_owned()]).unwrap();
        params.not_before = date_time_ymd(2026, 1, 1);
        params.not_after = date_time_ymd(2026, 4, 11);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        fs::write(&file, certificate.pem()).unwrap();

        let config: operator_api::MemberConfig = serde_json::from_value(serde_json::json!({
            "name": "kv-0", "dataDir": "/data",
            "peer": {"listen": "127.0.0.1:1", "advertise": "kv-0:1"},
            "admin": {"listen": "127.0.0.1:2", "advertise": "kv-0:2"},
            "service": {"kind": "kv", "listen": "127.0.0.1:3", "memberListen": "127.0.0.1:4", "tls": {"certFile": file, "keyFile": "x"}},
        }))
        .unwrap();
        let registry = Registry::new();
        let certificates = Certificates::new(&registry).unwrap();
        let served = served(&Effective::own(config));
        let health = Health::default();
        let alarm_at = |time: &str| {
            let [shown] = served.as_slice() else {
                panic!("one certificate, not {certificates:?}")
            };
            certificates.note(shown, life(&shown.file), time.parse().unwrap(), &health);
            health.alarm()
        };
        // The certificate is valid for 100 days.
        assert_eq!(alarm_at("2026-04-05T00:00:00Z"), None);
        let ends = alarm_at("2026-04-07T00:00:00Z").unwrap();
        assert!(ends.contains("clients expires at 2026-04-11T00:00:00Z"), "{ends}");
        let ended = alarm_at("2026-04-11T00:00:00Z").unwrap();
        assert!(
            ended.contains("has expired") && !health.can_serve_as_leader(),
            "{ended}"
        );
        assert_eq!(alarm_at("2026-04-05T00:00:00Z"), None, "a new certificate came");
        let text = TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let until = r#"quorate_certificate_not_after_timestamp_seconds{shown_to="clients"} 1775865600"#;
        assert!(text.contains(until), "{text}");

        assert!(
            alarm_at("2025-12-31T23:00:00Z")
                .unwrap()
                .contains("only becomes valid")
        );
        params.not_after = date_time_ymd(2026, 2, 1);
        let intermediate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        fs::write(&file, certificate.pem() + &intermediate.pem()).unwrap();
        assert!(
            alarm_at("2026-02-02T00:00:00Z")
                .unwrap()
                .contains("chain for clients has expired")
        );
    }
}
