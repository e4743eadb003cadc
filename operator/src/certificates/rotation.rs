//! Plans the rotation of a group's peer certificates. Pure.
//!
//! The members' certificate is renewed after two thirds of its validity. The same CA issues the new one, so members
//! trust each other whether or not they have reloaded it.
//!
//! The CA is rotated after two thirds of its validity, in four steps:
//! 1. Generate a new CA.
//! 2. Add it to the members' trust bundle, next to the old one.
//! 3. Once every member has loaded that bundle, issue a certificate from the new CA.
//! 4. Once every member presents this certificate, remove the old CA from the bundle.
//!
//! A lost or damaged certificate is replaced by the same steps.

use std::sync::Arc;
use std::time::Duration;

use operator_api::certificate::Validity;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};

use crate::build::{Ca, PeerCertificates};
use crate::plan::Observed;

/// The next rotation step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RotationStep {
    /// The certificates are current, and every member has loaded them.
    Nothing,
    /// Some members have not loaded the newest certificates yet. Holds a message that names them.
    Wait(String),
    /// Generate a new CA.
    Ca {
        /// Previous CAs that stay trusted, in PEM, without expired ones.
        previous: String,
        why: RenewalReason,
    },
    /// Issue a certificate for the members.
    Members(RenewalReason),
    /// Rewrite the members' trust bundle.
    Trust,
    /// Drop the previous CAs, because every member presents a certificate from the current one.
    Forget,
}

/// Why a certificate or CA is replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RenewalReason {
    /// Two thirds of the validity period have elapsed.
    Due,
    /// The CA was rotated and every member trusts the new CA, so the members' certificate is reissued by it.
    Succession,
    Missing,
    /// The certificate exists but cannot be used. Holds a short reason.
    Unusable(String),
}

/// Members that are not known to have loaded the newest certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StaleMembers {
    /// Members that use other certificates.
    pub behind: Vec<String>,
    /// Members that are unreachable, or do not report their certificates.
    pub silent: Vec<String>,
}

impl StaleMembers {
    /// Compares what the members of a group report with the certificates that they should use.
    pub(crate) fn of(observed: &Observed, members: Option<&PeerCertificates>) -> Self {
        let wanted = members.map(|members| digest(&members.ca_bundle, &members.certificate));
        let mut readers = Self::default();
        for (name, answer) in &observed.answers {
            let detail = answer.as_ref().and_then(|answer| answer.detail.as_ref());
            match detail.and_then(|detail| detail.peer_certificates.as_ref()) {
                None => readers.silent.push(name.clone()),
                Some(read) if Some(read) != wanted.as_ref() => readers.behind.push(name.clone()),
                Some(_) => {}
            }
        }
        readers
    }

    fn is_everyone_done(&self) -> bool {
        self.behind.is_empty() && self.silent.is_empty()
    }

    fn waiting(&self) -> RotationStep {
        let names = self.behind.iter().chain(&self.silent).cloned();
        let names = names.collect::<Vec<_>>().join(", ");
        let mut what = format!("waiting for {names} to load the newest peer certificates");
        if !self.silent.is_empty() {
            what.push_str("; no report from ");
            what.push_str(&self.silent.join(", "));
        }
        RotationStep::Wait(what)
    }
}

/// Decides the next rotation step. `now` is a Unix time in seconds.
pub(crate) fn next(
    ca: Option<&Ca>,
    members: Option<&PeerCertificates>,
    (group, server_name): (&str, &str),
    readers: &StaleMembers,
    now: i64,
) -> RotationStep {
    let Some(ca) = ca else {
        let known = members.map_or("", |members| &members.ca_bundle);
        return succeed(&[known], RenewalReason::Missing, now);
    };
    let known = [
        ca.certificate.as_str(),
        &ca.previous,
        members.map_or("", |members| &members.ca_bundle),
    ];
    let validity = match ca_validity(ca, &ca_name(group), now) {
        Ok(validity) => validity,
        Err(why) => return succeed(&known, RenewalReason::Unusable(why), now),
    };
    if validity.is_past(RENEW_AFTER, now) {
        return succeed(&known[..2], RenewalReason::Due, now);
    }
    let Some(members) = members else {
        return RotationStep::Members(RenewalReason::Missing);
    };
    let trusted = trusted(ca, now);
    let validity = match members_validity(members, &trusted, server_name, now) {
        Ok(validity) => validity,
        Err(why) => return RotationStep::Members(RenewalReason::Unusable(why)),
    };
    if members.ca_bundle != trusted {
        return RotationStep::Trust;
    }
    let is_from_this_ca = members_validity(members, &ca.certificate, server_name, now).is_ok();
    // Stop waiting for members when the certificate is close to expiry. An unreachable member may then miss the change,
    // which is better than letting the certificate of all members expire.
    let is_time = readers.is_everyone_done() || validity.is_past(URGENT_AFTER, now);
    if !is_from_this_ca {
        return if is_time {
            RotationStep::Members(RenewalReason::Succession)
        } else {
            readers.waiting()
        };
    }
    if validity.is_past(RENEW_AFTER, now) {
        return RotationStep::Members(RenewalReason::Due);
    }
    if trusted != block(&ca.certificate) {
        return if readers.is_everyone_done() {
            RotationStep::Forget
        } else {
            readers.waiting()
        };
    }
    if readers.behind.is_empty() {
        RotationStep::Nothing
    } else {
        readers.waiting()
    }
}

fn succeed(known: &[&str], why: RenewalReason, now: i64) -> RotationStep {
    let mut previous = Vec::new();
    for certificate in known.iter().flat_map(|pem| blocks(pem)) {
        let is_valid = parse(&certificate).is_ok_and(|(_, validity)| validity.holds(now));
        if is_valid && !previous.contains(&certificate) && previous.len() < PREVIOUS_MAX {
            previous.push(certificate);
        }
    }
    let previous = previous.concat();
    RotationStep::Ca { previous, why }
}

/// The trust bundle for members, in PEM: the current CA, and previous CAs that are still valid.
pub(crate) fn trusted(ca: &Ca, now: i64) -> String {
    let holds = |pem: &String| parse(pem).is_ok_and(|(_, validity)| validity.holds(now));
    let previous = blocks(&ca.previous).into_iter().filter(holds);
    let mut all = block(&ca.certificate);
    all.extend(previous);
    all
}

/// The subject name shared by all CAs of a group.
pub(crate) fn ca_name(group: &str) -> String {
    format!("Quorate peers of {group}")
}

/// A certificate's expiry in Unix seconds; `None` if the text is not a certificate.
pub(crate) fn end(pem: &str) -> Option<i64> {
    parse(pem).ok().map(|(_, validity)| validity.until)
}

/// The digest that a member reports once it has loaded this CA bundle and certificate chain: SHA-256 over both, each
/// prefixed with its length (64 bits, little-endian).
pub(crate) fn digest(ca_bundle: &str, chain: &str) -> String {
    let mut hash = Sha256::new();
    for file in [ca_bundle, chain] {
        hash.update((file.len() as u64).to_le_bytes());
        hash.update(file);
    }
    hex::encode(hash.finalize())
}

fn parse(pem: &str) -> Result<(CertificateDer<'static>, Validity), String> {
    let der =
        CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| "is not a PEM certificate".to_owned())?;
    let validity = Validity::of(&der).ok_or("is not an X.509 certificate")?;
    Ok((der, validity))
}

/// Checks that a CA can issue certificates now. Returns its validity, or why it cannot.
pub(super) fn ca_validity(ca: &Ca, name: &str, now: i64) -> Result<Validity, String> {
    let (der, validity) = parse(&ca.certificate)?;
    if !validity.holds(now) {
        return Err("has expired, or is not valid yet".to_owned());
    }
    let has = |part: &[u8]| der.windows(part.len()).any(|bytes| bytes == part);
    if !has(CA_EXTENSION) || !has(name.as_bytes()) {
        return Err("does not belong to this group's CA".to_owned());
    }
    has_key(der, &ca.key)?;
    Ok(validity)
}

/// Checks that members with this trust bundle accept the certificate now. Returns its validity, or why they do not.
pub(super) fn members_validity(
    members: &PeerCertificates,
    trusted: &str,
    server_name: &str,
    now: i64,
) -> Result<Validity, String> {
    let (der, validity) = parse(&members.certificate)?;
    if !validity.holds(now) {
        return Err("has expired, or is not valid yet".to_owned());
    }
    let mut roots = RootCertStore::empty();
    for ca in blocks(trusted) {
        let (ca, _) = parse(&ca)?;
        roots.add(ca).map_err(|_| "has an unusable CA".to_owned())?;
    }
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(|error| error.to_string())?;
    let name = ServerName::try_from(server_name).map_err(|error| error.to_string())?;
    let at = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now).unwrap_or_default()));
    verifier
        .verify_server_cert(&der, &[], &name, &[], at)
        .map_err(|error| format!("is not accepted by members: {error}"))?;
    has_key(der, &members.key)?;
    Ok(validity)
}

fn has_key(certificate: CertificateDer<'static>, key: &str) -> Result<(), String> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "has no PEM key".to_owned())?;
    CertifiedKey::from_der(vec![certificate], key, &provider())
        .map_err(|_| "has a key that does not match".to_owned())?;
    Ok(())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(default_provider())
}

/// Splits a PEM bundle into its certificates.
fn blocks(pem: &str) -> Vec<String> {
    pem.split_inclusive(END)
        .filter(|part| part.contains(END))
        .map(block)
        .collect()
}

/// A certificate in PEM without the text around it.
fn block(pem: &str) -> String {
    let begin = pem.find(BEGIN).unwrap_or_default();
    format!("{}\n", pem[begin..].trim())
}

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// DER of the basic constraints extension for a CA with path length 0 (RFC 5280 §4.2.1.9), as rcgen encodes it.
const CA_EXTENSION: &[u8] = &[
    0x06, 0x03, 0x55, 0x1d, 0x13, 0x01, 0x01, 0xff, 0x04, 0x08, 0x30, 0x06, 0x01, 0x01, 0xff, 0x02, 0x01,
    0x00,
];

/// Fraction of the validity period after which a certificate or CA is renewed.
pub(super) const RENEW_AFTER: (i64, i64) = (2, 3);

/// Fraction of the validity period after which the members' certificate is renewed without waiting for any member.
const URGENT_AFTER: (i64, i64) = (5, 6);

/// Maximum number of previous CAs that stay trusted. Usually there is one; more only if a CA was lost during a
/// rotation.
const PREVIOUS_MAX: usize = 4;

#[cfg(test)]
mod tests;
