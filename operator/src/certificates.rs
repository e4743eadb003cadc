//! Generates secrets: admin tokens, and the keys and certificates for mTLS between members.

pub(crate) mod rotation;
pub(crate) mod server;

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

use crate::build::{Ca, PeerCertificates};

/// Generates a random token.
pub(crate) fn token() -> String {
    let bytes: [u8; TOKEN_BYTES] = rand::random();
    hex::encode(bytes)
}

/// Certificate parameters shared by all CAs of this name.
fn ca_params(name: &str) -> CertificateParams {
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, name);
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    ca
}

/// Generates a new CA for a group. `now` is a Unix time in seconds. The CAs in `previous` (PEM) stay trusted.
pub(crate) fn ca(group: &str, previous: String, now: i64) -> Result<Ca, rcgen::Error> {
    named_ca(&rotation::ca_name(group), previous, now)
}

fn named_ca(name: &str, previous: String, now: i64) -> Result<Ca, rcgen::Error> {
    let mut ca = ca_params(name);
    valid(&mut ca, now, now.saturating_add(CA_SECONDS));
    let key = KeyPair::generate()?;
    Ok(Ca {
        certificate: ca.self_signed(&key)?.pem(),
        key: key.serialize_pem(),
        previous,
    })
}

/// Issues the certificate that all members share. It expires no later than its CA.
pub(crate) fn members(
    ca: &Ca,
    (group, server_name): (&str, &str),
    now: i64,
) -> Result<PeerCertificates, rcgen::Error> {
    let uses = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    issue(
        (ca, &rotation::ca_name(group)),
        (server_name, &[server_name.to_owned()]),
        uses,
        now,
    )
}

/// Issues a certificate with this common name, for these DNS names and IP addresses.
fn issue(
    (ca, ca_name): (&Ca, &str),
    (name, hosts): (&str, &[String]),
    uses: Vec<ExtendedKeyUsagePurpose>,
    now: i64,
) -> Result<PeerCertificates, rcgen::Error> {
    let issuer = Issuer::new(ca_params(ca_name), KeyPair::from_pem(&ca.key)?);
    let mut member = CertificateParams::new(hosts)?;
    member.distinguished_name.push(DnType::CommonName, name);
    member.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    member.extended_key_usages = uses;
    // Successive CAs have one name, and OpenSSL tells them apart only by this. Its strict mode requires it.
    member.use_authority_key_identifier_extension = true;
    let end = rotation::end(&ca.certificate).unwrap_or(now);
    valid(&mut member, now, end.min(now.saturating_add(MEMBERS_SECONDS)));
    let key = KeyPair::generate()?;
    Ok(PeerCertificates {
        ca_bundle: rotation::trusted(ca, now),
        certificate: member.signed_by(&key, &issuer)?.pem(),
        key: key.serialize_pem(),
    })
}

fn valid(certificate: &mut CertificateParams, now: i64, until: i64) {
    let at = |seconds: i64| {
        let seconds = u64::try_from(seconds).unwrap_or_default();
        date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    certificate.not_before = at(now.saturating_sub(BACKDATED_SECONDS));
    certificate.not_after = at(until);
}

/// Length of a token: 256 random bits.
const TOKEN_BYTES: usize = 32;

const DAY: i64 = 24 * 3600;

/// Validity of a CA certificate: five years.
pub(crate) const CA_SECONDS: i64 = 5 * 365 * DAY;

/// Validity of the members' certificate: three months.
pub(crate) const MEMBERS_SECONDS: i64 = 90 * DAY;

/// Certificates are backdated by a day, to tolerate members whose clocks run behind.
const BACKDATED_SECONDS: i64 = DAY;
