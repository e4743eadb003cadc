//! Verifies client certificates. `webpki` checks the chain, but rustls's own rules are those of the public web. Private CAs
//! also issue certificates with `CA:TRUE`, with the usage "any", or on other curves, which Go and OpenSSL accept.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::parse::x509::{self, Name};
use base::pem::{RevocationList, certificates, revocation_lists};
use base::{Reloadable, TextInput};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
    UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, OtherError, RootCertStore, SignatureScheme,
};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter};

use super::algorithms::SUPPORTED;

/// The CAs whose certificates a server requires of its clients (mTLS). They reload apart from the server's certificate, so
/// that a broken one delays no revocation. Clones share them.
#[derive(Debug, Clone)]
pub struct ClientCas(Reloadable<Arc<ClientVerifier>>);

impl ClientCas {
    /// `cas` is a PEM bundle, which may hold revocation lists too. `crls` has further ones, in PEM or DER.
    ///
    /// # Errors
    /// When an input cannot be read, or is invalid. The message names it.
    pub fn load(cas: TextInput, crls: Option<TextInput>) -> Result<Self, String> {
        let had_lists = AtomicBool::new(false);
        let parse = move |contents: &[Vec<u8>]| {
            let verifier = ClientVerifier::new(&contents[0], contents.get(1).map(Vec::as_slice))?;
            let has_lists = !verifier.revoked.is_empty();
            if had_lists.fetch_or(has_lists, Ordering::Relaxed) && !has_lists {
                return Err("the revocation lists are gone, which admits revoked certificates: add a list, even an empty one".to_owned());
            }
            Ok(Arc::new(verifier))
        };
        Reloadable::load("client CAs", [cas].into_iter().chain(crls).collect(), parse).map(Self)
    }

    /// Reloads the files when they change; see [`Reloadable::watch`].
    pub fn follow<R: Fn(Option<&str>) + Send>(&self, report: R) -> impl Future<Output = ()> + Send + use<R> {
        self.0.watch(report)
    }

    /// The TLS configuration of `server` for a new connection whose client must present a certificate.
    ///
    /// # Panics
    /// Never: the same provider has made the server's configuration.
    #[must_use]
    pub fn required_by(&self, server: &ServerConfig) -> Arc<ServerConfig> {
        let mut config = ServerConfig::builder_with_provider(server.crypto_provider().clone())
            .with_safe_default_protocol_versions()
            .expect("the provider has these versions")
            .with_client_cert_verifier(self.0.read(Arc::clone))
            .with_cert_resolver(server.cert_resolver.clone());
        // Disable session resumption: each connection must present its certificate, whose CA may no longer be trusted.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols.clone_from(&server.alpn_protocols);
        Arc::new(config)
    }

    /// Checks the certificates that a client has presented in an earlier handshake, its own first.
    ///
    /// # Errors
    /// Why a handshake would fail now.
    pub fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), rustls::Error> {
        let (own, issuers) = chain
            .split_first()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        self.0.read(|verifier| {
            verifier
                .verify_client_cert(own, issuers, UnixTime::now())
                .map(drop)
        })
    }

    /// Why the last reload failed, or which revocation list matches no CA.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.0
            .alarm()
            .or_else(|| self.0.read(|verifier| verifier.doubt()))
    }
}

/// The trusted CAs, and the certificates that they have revoked.
#[derive(Debug)]
struct ClientVerifier {
    trusted: RootCertStore,
    subjects: Vec<DistinguishedName>,
    /// The subjects of the trusted CAs.
    names: Vec<Name>,
    revoked: Vec<RevocationList>,
}

impl ClientVerifier {
    fn new(cas: &[u8], crls: Option<&[u8]>) -> Result<Self, String> {
        let (mut trusted, mut names) = (RootCertStore::empty(), Vec::new());
        for ca in certificates(cas, "client CA")? {
            names.extend(x509::subject(&ca));
            trusted
                .add(ca)
                .map_err(|error| format!("a client CA certificate is invalid: {error}"))?;
        }
        let mut revoked = revocation_lists(cas)?;
        if let Some(crls) = crls {
            match revocation_lists(crls)? {
                none if none.is_empty() => revoked.push(
                    x509::revocations(crls)
                        .ok_or("a revocation list is invalid: it must be in PEM or DER")?,
                ),
                some => revoked.extend(some),
            }
        }
        Ok(Self {
            subjects: trusted.subjects(),
            revoked,
            names,
            trusted,
        })
    }

    /// Names the first list that matches no trusted CA.
    fn doubt(&self) -> Option<String> {
        let (issuer, _) = self
            .revoked
            .iter()
            .find(|(issuer, _)| !self.names.contains(issuer))?;
        Some(format!(
            "the revocation list of `{}` matches no client CA, so its serial numbers are refused from all: replace the list, or \
             add its CA to clientCaFile",
            base::printable(&issuer.to_string())
        ))
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let verify = |own: &CertificateDer<'_>, algorithms: &[&dyn SignatureVerificationAlgorithm]| {
            let own = EndEntityCert::try_from(own)?;
            own.verify_for_usage(
                algorithms,
                &self.trusted.roots,
                chain,
                now,
                ForClients,
                None,
                None,
            )
            .map(drop)
        };
        match verify(own, SUPPORTED.all) {
            // `webpki` has no option to allow this. So it checks a copy without the flag, and the original's signature.
            Err(refusal @ webpki::Error::CaUsedAsEndEntity) => {
                let copy = without_ca_flag(own).ok_or(refusal)?;
                let algorithms = SUPPORTED.all.iter().map(|algorithm| OfOriginal {
                    algorithm: *algorithm,
                    original: own,
                    copy: &copy,
                });
                let algorithms = Vec::from_iter(algorithms);
                let algorithms = algorithms
                    .iter()
                    .map(|algorithm| -> &dyn SignatureVerificationAlgorithm { algorithm });
                verify(&copy, &Vec::from_iter(algorithms))?;
            }
            verified => verified?,
        }
        self.check_revocation(own)?;
        chain.iter().try_for_each(|issuer| self.check_revocation(issuer))
    }

    /// As in etcd, the administrator vouches for the lists: neither their signatures nor their dates count. etcd ignores
    /// their issuers too, so only a list that is known to be of another CA spares a certificate.
    fn check_revocation(&self, certificate: &CertificateDer<'_>) -> Result<(), webpki::Error> {
        if self.revoked.is_empty() {
            return Ok(());
        }
        let (own, serial) = x509::issuer_and_serial(certificate).ok_or(webpki::Error::BadDer)?;
        for (issuer, serials) in &self.revoked {
            if serials.contains(&serial) && (*issuer == own || !self.names.contains(issuer)) {
                return Err(webpki::Error::CertRevoked);
            }
        }
        Ok(())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        // Each of these has a TLS alert of its own.
        self.verify(own, chain, now).map_err(|error| match error {
            webpki::Error::CertExpired { .. } => CertificateError::Expired,
            webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
            webpki::Error::CertRevoked => CertificateError::Revoked,
            webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
            webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &SUPPORTED)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &SUPPORTED)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SUPPORTED.supported_schemes()
    }
}

/// Accepts a certificate without an extended key usage, or with `clientAuth` or "any" (RFC 5280 §4.2.1.12).
struct ForClients;

impl ExtendedKeyUsageValidator for ForClients {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        const CLIENT_AUTH: KeyPurposeId<'_> = KeyPurposeId::new(&[0x2b, 6, 1, 5, 5, 7, 3, 2]);
        const ANY: KeyPurposeId<'_> = KeyPurposeId::new(&[0x55, 0x1d, 0x25, 0]);
        let usages = usages.collect::<Result<Vec<_>, _>>()?;
        if usages.is_empty() || usages.contains(&CLIENT_AUTH) || usages.contains(&ANY) {
            return Ok(());
        }
        #[expect(deprecated, reason = "its successor cannot be built outside `webpki`")]
        Err(webpki::Error::RequiredEkuNotFound)
    }
}

/// A copy with `CA:FALSE` in its basic constraints (RFC 5280 §4.2.1.9). If the search hits other bytes, `webpki` still
/// finds `CA:TRUE`, and refuses the copy.
fn without_ca_flag(certificate: &[u8]) -> Option<CertificateDer<'static>> {
    const BASIC_CONSTRAINTS: &[u8] = &[6, 3, 0x55, 0x1d, 0x13];
    const TRUE: &[u8] = &[1, 1, 0xff];
    let flag = (0..certificate.len()).find_map(|start| {
        let extension = certificate[start..].strip_prefix(BASIC_CONSTRAINTS)?;
        // After the optional `critical`, an octet string holds a sequence that starts with the flag.
        match extension.strip_prefix(TRUE).unwrap_or(extension) {
            [4, _, 0x30, _, 1, 1, 0xff, rest @ ..] => Some(certificate.len() - rest.len() - 1),
            _ => None,
        }
    })?;
    let mut copy = certificate.to_vec();
    copy[flag] = 0;
    Some(copy.into())
}

/// Verifies the signature of `original` where `webpki` asks for that of `copy`, and all others as they are.
#[derive(Debug)]
struct OfOriginal<'a> {
    algorithm: &'a dyn SignatureVerificationAlgorithm,
    original: &'a [u8],
    copy: &'a [u8],
}

impl SignatureVerificationAlgorithm for OfOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // The signed part follows the tag and the length of the certificate, which take two to four bytes.
        let mut places = (2..=4).map(|start| start..start + message.len());
        let signed = places.find(|place| self.copy.get(place.clone()) == Some(message));
        let message = signed.map_or(message, |place| &self.original[place]);
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Whether a certificate's subject alternative names cover one of these host names or IP addresses. As in etcd, a host
/// with a wildcard matches only a certificate that has the same wildcard.
#[must_use]
pub fn is_valid_for_any(certificate: &CertificateDer<'_>, hosts: &[String]) -> bool {
    EndEntityCert::try_from(certificate).is_ok_and(|certificate| {
        let mut names = hosts.iter().filter_map(|host| ServerName::try_from(&**host).ok());
        names.any(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
            || certificate
                .valid_dns_names()
                .any(|own| own.starts_with('*') && hosts.iter().any(|host| host.eq_ignore_ascii_case(own)))
    })
}

/// Why a client's TLS handshake failed, in an administrator's words.
#[must_use]
pub fn handshake_refusal(error: &rustls::Error) -> String {
    let rustls::Error::InvalidCertificate(error) = error else {
        return match error {
            rustls::Error::NoCertificatesPresented => "the client sent no certificate".to_owned(),
            other => other.to_string(),
        };
    };
    let fault = match error {
        CertificateError::Expired => "has expired",
        CertificateError::NotValidYet => "is not valid yet",
        CertificateError::Revoked => "is revoked",
        CertificateError::UnknownIssuer => "is not signed by a trusted CA",
        CertificateError::BadSignature => "has a wrong signature, or an RSA key of under 2,048 bits",
        CertificateError::Other(OtherError(cause)) => match cause.downcast_ref() {
            Some(webpki::Error::UnsupportedCertVersion) => "is X.509 version 1: reissue it with extensions",
            Some(
                webpki::Error::UnsupportedSignatureAlgorithmContext(_)
                | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
            ) => "is signed with an unsupported algorithm, such as SHA-1",
            #[expect(deprecated, reason = "see `ForClients`")]
            Some(webpki::Error::RequiredEkuNotFound) => "lacks the extended key usage clientAuth",
            _ => return format!("the client's certificate is invalid: {cause}"),
        },
        other => return format!("the client's certificate is invalid: {other}"),
    };
    format!("the client's certificate {fault}")
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
        ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
    };

    use super::*;

    type Ca = CertifiedIssuer<'static, KeyPair>;

    fn ca(name: &str) -> Ca {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn issue(ca: &Ca, change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["*.example.com".to_owned()]).unwrap();
        change(&mut params);
        let certificate = params.signed_by(&KeyPair::generate().unwrap(), ca);
        certificate.unwrap().der().clone()
    }

    /// Why the certificate is refused; empty if it is accepted.
    fn refusal(verifier: &ClientVerifier, certificate: &CertificateDer<'_>) -> String {
        let verified = verifier.verify_client_cert(certificate, &[], UnixTime::now());
        verified.err().as_ref().map(handshake_refusal).unwrap_or_default()
    }

    #[test]
    fn certificate_with_the_ca_flag_passes_all_other_checks() {
        let (trusted, impostor) = (ca("ca"), ca("ca"));
        let verifier = ClientVerifier::new(trusted.pem().as_bytes(), None).unwrap();
        let as_ca =
            |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        let good = issue(&trusted, as_ca);
        assert_eq!(refusal(&verifier, &good), "");
        assert_eq!(refusal(&verifier, trusted.der()), "");
        assert!(refusal(&verifier, &issue(&impostor, as_ca)).contains("wrong signature"));
        let expired = issue(&trusted, |params| {
            as_ca(params);
            params.not_after = date_time_ymd(2000, 1, 1);
        });
        assert!(refusal(&verifier, &expired).contains("has expired"));
        for place in 0..good.len() {
            let mut altered = good.to_vec();
            altered[place] ^= 0xff;
            assert_ne!(refusal(&verifier, &altered.into()), "", "{place}");
        }
    }

    #[test]
    fn usage_must_include_clients() {
        let ca = ca("ca");
        let verifier = ClientVerifier::new(ca.pem().as_bytes(), None).unwrap();
        let with = |usage| {
            refusal(
                &verifier,
                &issue(&ca, |params| params.extended_key_usages = vec![usage]),
            )
        };
        assert_eq!(with(ExtendedKeyUsagePurpose::Any), "");
        assert_eq!(with(ExtendedKeyUsagePurpose::ClientAuth), "");
        assert!(with(ExtendedKeyUsagePurpose::ServerAuth).contains("clientAuth"));
    }

    fn revoking(ca: &Ca, serial: u64) -> rcgen::CertificateRevocationList {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2000, 1, 1),
            next_update: date_time_ymd(2001, 1, 1),
            crl_number: serial.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: date_time_ymd(2000, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(ca).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn ca_file_that_loses_its_list_is_refused_and_the_revocation_stays() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), ca("ca"));
        let cas = dir.path().join("cas");
        std::fs::write(&cas, ca.pem() + &revoking(&ca, 7).pem().unwrap()).unwrap();
        let server = ClientCas::load(cas.as_path().into(), None).unwrap();
        std::fs::write(&cas, ca.pem()).unwrap();
        let reloaded = tokio::sync::Notify::new();
        tokio::select! {
            () = server.follow(|_| reloaded.notify_one()) => {}
            () = reloaded.notified() => {}
        }
        assert!(server.alarm().unwrap().contains("revocation lists are gone"));
        let revoked = issue(&ca, |params| params.serial_number = Some(7.into()));
        assert!(handshake_refusal(&server.check(&[revoked]).unwrap_err()).contains("is revoked"));
    }

    #[test]
    fn every_list_revokes_the_certificates_of_its_own_ca() {
        let (one, other) = (ca("one"), ca("other"));
        let list = |serial| revoking(&one, serial);
        let bundle = [one.pem(), other.pem(), list(1).pem().unwrap()].concat();
        let der = list(200).der().to_vec();
        for file in [
            [&der[..], b"\n"].concat(),
            der,
            list(200).pem().unwrap().into_bytes(),
        ] {
            let verifier = ClientVerifier::new(bundle.as_bytes(), Some(&file)).unwrap();
            let is_revoked = |(ca, serial): (&Ca, u64)| {
                let certificate = issue(ca, |params| params.serial_number = Some(serial.into()));
                refusal(&verifier, &certificate).contains("is revoked")
            };
            assert_eq!(
                [(&one, 1), (&one, 200), (&one, 3), (&other, 1)].map(is_revoked),
                [true, true, false, false]
            );
        }
        ClientVerifier::new(bundle.as_bytes(), Some(b"")).unwrap_err();
        for (ca, is_reported) in [(ca(" ONE"), false), (other, true)] {
            let verifier = ClientVerifier::new(ca.pem().as_bytes(), Some(list(7).der())).unwrap();
            let certificate = issue(&ca, |params| params.serial_number = Some(7.into()));
            assert!(refusal(&verifier, &certificate).contains("is revoked"));
            assert_eq!(verifier.doubt().is_some(), is_reported);
        }
    }

    #[test]
    fn host_names_match_as_for_servers() {
        let certificate = issue(&ca("ca"), |_| ());
        let is_valid = |host: &str| is_valid_for_any(&certificate, &["?".to_owned(), host.to_owned()]);
        assert_eq!(
            [
                "a.example.com",
                "example.com",
                "10.0.0.1",
                "*.example.com",
                "*.com"
            ]
            .map(is_valid),
            [true, false, false, true, false]
        );
    }
}
