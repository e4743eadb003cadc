//! The CA of a closed store's client ports.
//!
//! Clients keep its certificate, so it is random and stored in the group's configuration, where it outlasts a rotation of the
//! secret and a restore. Its keys are P-256, because the TLS libraries of many etcd clients lack Ed25519.

use std::fmt;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};

use crate::secret::without_end;

/// A CA with its key, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The certificate that clients trust.
    pub certificate: String,
    key: String,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authority")
    }
}

impl Authority {
    /// Makes a new CA.
    pub fn generate() -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        Ok(Self {
            certificate: own_fields().self_signed(&key)?.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Issues a server's certificate for these DNS names and IP addresses. Returns it with its key.
    pub fn issue(&self, names: Vec<String>) -> anyhow::Result<[String; 2]> {
        let (key, mut fields) = (KeyPair::generate()?, without_end(CertificateParams::new(names)?));
        fields
            .distinguished_name
            .push(DnType::CommonName, "Quorate store");
        fields.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python refuses a certificate without it.
        fields.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(own_fields(), KeyPair::from_pem(&self.key)?);
        Ok([fields.signed_by(&key, &issuer)?.pem(), key.serialize_pem()])
    }
}

/// Each issued certificate repeats these, so they must stay as they are.
fn own_fields() -> CertificateParams {
    let mut fields = without_end(CertificateParams::default());
    fields
        .distinguished_name
        .push(DnType::CommonName, "Quorate store CA");
    fields.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    fields.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    fields
}
