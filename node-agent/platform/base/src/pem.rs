//! Certificates and keys in PEM, with errors that say what to do.

use std::collections::BTreeSet;
use std::io::Cursor;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::parse::x509::{self, Name};

/// The issuer of a revocation list, and the serial numbers in it.
pub type RevocationList = (Name, BTreeSet<Vec<u8>>);

/// Parses all certificates in a PEM file. `what` names the file in errors, such as `CA`.
///
/// # Errors
/// When the text is not valid PEM, or contains no certificate.
pub fn certificates(pem: &[u8], what: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_reader_iter(Cursor::new(pem))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| format!("the {what} file is not valid PEM: {error}"))?;
    if all.is_empty() {
        return Err(format!("the {what} file holds no certificate"));
    }
    Ok(all)
}

/// A certificate's fingerprint as `SHA256/...`, the form that a hub's clients use in `?kp=` (ADC-EXT, KEYP).
#[must_use]
pub fn keyprint(certificate: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, certificate);
    format!("SHA256/{}", data_encoding::BASE32_NOPAD.encode(digest.as_ref()))
}

/// The keyprint and the expiry of the first certificate in a PEM file; `None` if there is no valid one.
#[must_use]
pub fn describe_certificate(pem: &str) -> Option<String> {
    let first = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let expiry = jiff::Timestamp::from_second(x509::validity(&first)?.end).ok()?;
    Some(format!("{}, valid until {expiry}", keyprint(&first)))
}

/// Parses all revocation lists in a PEM file, which may have none.
///
/// # Errors
/// When the text is not valid PEM, or a list is malformed.
pub fn revocation_lists(pem: &[u8]) -> Result<Vec<RevocationList>, String> {
    let lists = CertificateRevocationListDer::pem_slice_iter(pem).map(|list| {
        let list = list.map_err(|error| format!("a revocation list is not valid PEM: {error}"))?;
        x509::revocations(&list).ok_or_else(|| "a revocation list is malformed".to_owned())
    });
    lists.collect()
}

/// Parses the first private key in a PEM file. The error never includes the file's content.
///
/// # Errors
/// When the text contains no private key.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_reader(Cursor::new(pem))
        .map_err(|_| "the key file holds no private key in PEM".to_owned())
}

/// Explains why rustls rejected a certificate chain and its key.
#[must_use]
pub fn certificate_refused(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InconsistentKeys(_) => "the key does not match the certificate".to_owned(),
        // rustls exposes this cause only as text. `openssl x509 -req` creates such certificates.
        _ if format!("{error:?}").contains("UnsupportedCertVersion") => {
            "the certificate is X.509 version 1, but TLS needs version 3: reissue it with extensions, for example with \
             `openssl req -x509 -addext subjectAltName=DNS:NAME`"
                .to_owned()
        }
        rustls::Error::General(text) if text.starts_with("failed to parse") => {
            "the key is of an unsupported kind, such as P-521: use RSA with 2,048 to 4,096 bits, P-256, P-384 or Ed25519".to_owned()
        }
        _ => format!("the certificate cannot be used: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::ServerConfig;

    use super::*;

    /// A certificate of X.509 version 1: `openssl x509 -req -signkey` without extensions makes it.
    const VERSION_1: &[u8] = b"-----BEGIN CERTIFICATE-----
MIIBFDCBuwIUb3Uw5Ri5XslqVQKdKUJ0crXaIzcwCgYIKoZIzj0EAwIwDDEKMAgG
A1UEAwwBcTAgFw0yNjEyMTgwNDU1NDFaGA8yMTI2MTEyNDA0NTU0MVowDDEKMAgG
A1UEAwwBcTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABOGo+F+zRnkNzeP8P3/h
WcQtR29pljtgjC1hZm6cQS/dUuOgzPzBAFQCG9YZnJZ+GGYXRtxVVt927LmKiG/q
jicwCgYIKoZIzj0EAwIDSAAwRQIgcmE8uIvxu8ytG4E4mqxyhg+KEv4ya0RJowU5
EUoiJNECIQD/PMEJFeZCxLBMPuQF8J2okj+bc/2YzkpxnynErShviw==
-----END CERTIFICATE-----
";

    fn refused(certificate: CertificateDer<'static>) -> String {
        let key = rcgen::KeyPair::generate().unwrap().serialize_der();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], PrivateKeyDer::try_from(key).unwrap());
        certificate_refused(&config.unwrap_err())
    }

    #[test]
    fn old_version_and_mismatched_key_have_different_errors() {
        let old = refused(CertificateDer::from_pem_slice(VERSION_1).unwrap());
        assert!(old.contains("version 3"), "{old}");
        let others = rcgen::generate_simple_self_signed(["q".to_owned()]).unwrap();
        assert_eq!(
            refused(others.cert.der().clone()),
            "the key does not match the certificate"
        );
    }
}
