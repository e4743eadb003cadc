//! The signature algorithms of client certificates: those of `ring`, and the ECDSA variants that it lacks.

use std::sync::LazyLock;

use p256::ecdsa::signature::hazmat::PrehashVerifier as _;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::alg_id::{
    ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512,
};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};
use sha2::{Digest, Sha256, Sha384, Sha512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// All algorithms, and those of each TLS signature scheme.
pub(super) static SUPPORTED: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = rustls::crypto::ring::default_provider().signature_verification_algorithms;
    let added = || ADDED.iter().map(|ecdsa| -> Algorithm { ecdsa });
    let with_hash = |id| added().filter(move |added| added.signature_alg_id() == id);
    // In TLS 1.2 a scheme fixes only the hash, and allows any curve. TLS 1.3 uses a scheme's first algorithm.
    let schemes = ring.mapping.iter().map(|(scheme, known)| {
        let all = known
            .iter()
            .copied()
            .chain(with_hash(known[0].signature_alg_id()));
        (*scheme, &*Vec::from_iter(all).leak())
    });
    let p521 = (
        SignatureScheme::ECDSA_NISTP521_SHA512,
        &*Vec::from_iter(with_hash(ECDSA_SHA512)).leak(),
    );
    WebPkiSupportedAlgorithms {
        all: Vec::from_iter(ring.all.iter().copied().chain(added())).leak(),
        mapping: Vec::from_iter(schemes.chain([p521])).leak(),
    }
});

/// A digest of up to 512 bits. Leading zeros do not change the number that ECDSA signs.
type PaddedDigest = [u8; 64];

/// ECDSA on one curve with one hash.
#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    hash: AlgorithmIdentifier,
    digest: fn(&[u8]) -> PaddedDigest,
    /// Takes the public key, the digest and the signature.
    verify: fn(&[u8], &PaddedDigest, &[u8]) -> Option<()>,
}

macro_rules! ecdsa {
    ($library:ident, $curve:ident, $digest:ident, $hash:ident) => {
        Ecdsa {
            curve: $curve,
            hash: $hash,
            digest: padded::<$digest>,
            verify: |key, digest, signature| {
                let key = $library::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                let signature = $library::ecdsa::Signature::from_der(signature).ok()?;
                key.verify_prehash(digest, &signature).ok()
            },
        }
    };
}

/// A curve of under 512 bits uses the first bits of a digest, so it must not be paired with a padded one.
static ADDED: [Ecdsa; 5] = [
    ecdsa!(p521, ECDSA_P521, Sha512, ECDSA_SHA512),
    ecdsa!(p521, ECDSA_P521, Sha384, ECDSA_SHA384),
    ecdsa!(p521, ECDSA_P521, Sha256, ECDSA_SHA256),
    ecdsa!(p384, ECDSA_P384, Sha512, ECDSA_SHA512),
    ecdsa!(p256, ECDSA_P256, Sha512, ECDSA_SHA512),
];

fn padded<D: Digest>(message: &[u8]) -> PaddedDigest {
    let (digest, mut padded) = (D::digest(message), [0; 64]);
    padded[64 - digest.len()..].copy_from_slice(&digest);
    padded
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        (self.verify)(key, &(self.digest)(message), signature).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.hash
    }
}
