//! Derives keys from the secret that a group's machines share: the CA for mTLS between members, the admin token, the
//! key of gossip, and the key that wraps the data keys of a hub's passwords.
//!
//! Every member derives the same CA and issues its own certificate, so no member depends on another for one. The
//! certificates never expire: a renewal would need the same secret, and an expiry date would lock out a machine whose
//! clock is wrong.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use base::atomic::Fsync;
use base::small_file;
use operator_api::config::PeerTls;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::cipher::{self, Unreadable};

/// The files, beside the admin token's and the password key's, with those from before the last rotation. They only decrypt.
pub const FORMER_TOKEN_FILE: &str = "former-token";
pub(super) const FORMER_PASSWORD_KEY_FILE: &str = "former-password-key";

/// Everything that is derived from one secret. The keys are in hexadecimal.
#[derive(Clone)]
pub(super) struct Derived {
    pub(super) token: String,
    pub(super) password_key: String,
    pub(super) gossip_key: String,
    /// The CA, this member's certificate and its key.
    pub(super) pem: [String; 3],
}

/// The group's secret, from which keys are derived with HKDF (RFC 5869).
#[derive(Clone)]
pub struct Secret {
    key: Prk,
    /// The file that it was read from.
    pub file: PathBuf,
}

/// Paths of the keys derived from the secret.
pub struct Files {
    /// The admin token.
    pub token: PathBuf,
    /// The key for a hub's passwords.
    pub password_key: PathBuf,
    gossip_key: PathBuf,
    ca: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    /// The paths of the files in a data directory.
    pub fn in_dir(data_dir: &Path) -> Self {
        let file = |name: &str| data_dir.join("keys").join(name);
        Self {
            token: file("token"),
            password_key: file("password-key"),
            gossip_key: file("gossip-key"),
            ca: file("authority.pem"),
            certificate: file("certificate.pem"),
            key: file("key.pem"),
        }
    }

    /// Whether the files on disk already hold the CA certificate `ca` (PEM), and a member certificate with its matching
    /// key.
    fn has_certificate_of(&self, ca: &str) -> bool {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let key = KeyPair::from_pem(&read(&self.key));
        let certificate = CertificateDer::from_pem_slice(read(&self.certificate).as_bytes());
        let (Ok(key), Ok(certificate)) = (key, certificate) else {
            return false;
        };
        let public = key.public_key_raw();
        read(&self.ca).trim() == ca.trim() && certificate.windows(public.len()).any(|bytes| bytes == public)
    }

    /// Reads the keys of the secret that was last in force; `None` if they are missing, damaged, or the `wanted` ones.
    pub(super) fn read_other_than(&self, wanted: &Derived) -> Option<Derived> {
        let read = |path| Some(fs::read_to_string(path).ok()?.trim().to_owned());
        let stored = Derived {
            token: read(&self.token)?,
            password_key: read(&self.password_key)?,
            // A full disk or a version before log format 7 leaves this file out.
            gossip_key: read(&self.gossip_key)
                .filter(|key| hex::decode(key).is_ok_and(|key| key.len() == KEY_BYTES))
                .unwrap_or_else(|| wanted.gossip_key.clone()),
            pem: [read(&self.ca)?, read(&self.certificate)?, read(&self.key)?],
        };
        // If only one of the two differs, a file is damaged, or a crash has interrupted their replacement.
        let is_other = stored.token != wanted.token && stored.pem[0] != wanted.pem[0];
        (is_other && self.has_certificate_of(&stored.pem[0])).then_some(stored)
    }

    /// Writes the keys and this member's certificate. Files that are up to date are not rewritten, so that a member can
    /// start on a full disk.
    pub(super) fn write(&self, keys: &Derived) -> anyhow::Result<()> {
        for (file, former_file, key) in [
            (&self.token, FORMER_TOKEN_FILE, &keys.token),
            (&self.password_key, FORMER_PASSWORD_KEY_FILE, &keys.password_key),
        ] {
            // With relaxed durability, a power cut can undo the rotation's log entry.
            if let Some(former) = base::read_token(file).ok().filter(|former| former != key) {
                write(&file.with_file_name(former_file), &former)?;
            }
            write(file, key)?;
        }
        // Only a restart during a rotation reads this file, so an upgrade on a full disk does without it.
        write(&self.gossip_key, &keys.gossip_key).ok();
        let [ca, certificate, key] = &keys.pem;
        if self.has_certificate_of(ca) {
            return Ok(());
        }
        write(&self.key, key)?;
        write(&self.certificate, certificate)?;
        // Write the CA last: the next start compares it to decide whether the certificate was made from the current
        // secret.
        write(&self.ca, ca)
    }

    /// The mTLS settings that use these files.
    pub fn peer_tls(&self) -> PeerTls {
        PeerTls {
            ca_file: self.ca.clone(),
            cert_file: self.certificate.clone(),
            key_file: self.key.clone(),
            server_name: MEMBER.to_owned(),
            optional: false,
        }
    }
}

/// Tells HKDF the length of a derived key.
struct Length;

impl KeyType for Length {
    fn len(&self) -> usize {
        KEY_BYTES
    }
}

impl Secret {
    /// Checks that this secret decrypts a version of the group's configuration.
    pub fn decrypts(&self, version: &[u8]) -> Result<(), Unreadable> {
        self.decrypt(version).map(drop)
    }

    /// Decrypts a version of the group's configuration from a backup.
    pub fn decrypt(&self, version: &[u8]) -> Result<Vec<u8>, Unreadable> {
        cipher::open(&[cipher::key_of(&self.token())], version)
    }

    /// The key of the backups that a group with this secret takes.
    pub fn backup_key(&self) -> String {
        cipher::backup_key_of(&self.token())
    }

    /// Reads the secret: the text of the file, without white space around it.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text =
            base::read_text(path).with_context(|| format!("reading the secret file {}", path.display()))?;
        let secret = text.trim_ascii();
        ensure!(
            secret.len() >= SECRET_BYTES_MIN,
            "the secret in {} has {} characters, and needs {SECRET_BYTES_MIN}: a guessed secret gives full \
             access; generate one with `openssl rand -hex 32`",
            path.display(),
            secret.len()
        );
        Ok(Self::of(secret, path))
    }

    /// The secret with this text, which comes from `file`.
    pub fn of(text: &[u8], file: &Path) -> Self {
        Self {
            key: Salt::new(HKDF_SHA256, SALT).extract(text),
            file: file.to_owned(),
        }
    }

    /// Derives the key for one purpose. Knowing one key reveals nothing about the others.
    fn key(&self, purpose: &str) -> [u8; KEY_BYTES] {
        let mut key = [0; KEY_BYTES];
        self.key
            .expand(&[purpose.as_bytes()], Length)
            .and_then(|bytes| bytes.fill(&mut key))
            .expect("one block of the hash is enough for a key");
        key
    }

    /// The admin token.
    pub(super) fn token(&self) -> String {
        hex::encode(self.key("token"))
    }

    /// Creates the PEM files for mTLS: the CA, which is the same on every machine, and this member's certificate and
    /// key.
    fn certificates(&self) -> Result<[String; 3], rcgen::Error> {
        let key = [ED25519_PKCS8, &self.key("authority")[..]].concat();
        let key =
            KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(key), &rcgen::PKCS_ED25519)?;
        let mut ca = without_end(CertificateParams::default());
        ca.distinguished_name.push(DnType::CommonName, "Quorate group");
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let trusted = ca.self_signed(&key)?.pem();
        let own = KeyPair::generate()?;
        let member = without_end(CertificateParams::new(vec![MEMBER.to_owned()])?);
        let shown = member.signed_by(&own, &Issuer::new(ca, key))?.pem();
        Ok([trusted, shown, own.serialize_pem()])
    }

    pub(super) fn derive(&self) -> anyhow::Result<Derived> {
        let pem = self
            .certificates()
            .map_err(|error| anyhow!("cannot generate the member's certificate: {error}"))?;
        Ok(Derived {
            token: self.token(),
            password_key: hex::encode(self.key("passwords")),
            gossip_key: hex::encode(self.key("gossip")),
            pem: pem.map(|text| text.trim().to_owned()),
        })
    }
}

pub(crate) fn without_end(mut certificate: CertificateParams) -> CertificateParams {
    certificate.not_before = date_time_ymd(1970, 1, 1);
    // "No well-defined expiration date" (RFC 5280 §4.1.2.5).
    certificate.not_after = date_time_ymd(9999, 12, 31);
    certificate
}

/// Writes a line into a file that only this user can read.
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| small_file::replace(path, format!("{text}\n").as_bytes(), Fsync::Yes))
        .with_context(|| format!("writing {}", path.display()))
}

/// The name that every member's certificate carries.
const MEMBER: &str = "member.quorate";

/// HKDF salt, which separates these keys from other uses of the secret. Changing it locks out members of earlier
/// versions.
const SALT: &[u8] = b"quorate group secret 1";

/// Minimum length of the secret: 32 random hexadecimal digits carry 128 bits.
const SECRET_BYTES_MIN: usize = 32;

const KEY_BYTES: usize = 32;

/// The PKCS #8 prefix of a 32-byte Ed25519 key (RFC 8410 §7).
const ED25519_PKCS8: &[u8] = &[
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> anyhow::Result<Secret> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        fs::write(&path, text).unwrap();
        Secret::read(&path)
    }

    const GOOD: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn every_machine_makes_the_same_keys() {
        let one = secret(GOOD).unwrap();
        let other = secret(&format!("\u{feff}{GOOD}\r\n")).unwrap();
        assert_eq!(one.key("token"), other.key("token"));
        // Later versions must derive the same keys.
        assert_eq!(
            hex::encode(one.key("token")),
            "65e991232055f2920847acf895285cdf82c40fccfdb7c188c5e52c569710a5e1"
        );
        assert_ne!(one.key("token"), one.key("authority"));
        assert_ne!(
            one.key("token"),
            secret(&GOOD.to_uppercase()).unwrap().key("token")
        );
    }

    #[test]
    fn certificate_is_replaced_only_when_it_is_damaged_or_of_another_secret() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::in_dir(dir.path());
        let start = |text: &str| {
            files.write(&secret(text).unwrap().derive().unwrap()).unwrap();
            fs::read(&files.certificate).unwrap()
        };
        let first = start(GOOD);
        assert_eq!(start(GOOD), first);
        fs::write(&files.key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
        let second = start(GOOD);
        assert_ne!(second, first);
        assert_ne!(start(&GOOD.to_uppercase()), second);
    }

    #[test]
    fn short_secret_is_refused() {
        let error = secret(&GOOD[1..]).err().unwrap().to_string();
        assert!(
            error.contains("31 characters") && !error.contains(&GOOD[1..]),
            "{error}"
        );
    }
}
