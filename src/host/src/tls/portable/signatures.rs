//! Verifies the signatures of certificates and of handshakes.

use std::ops::RangeInclusive;

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use p256::pkcs8::AssociatedOid;
use rsa::pkcs1::DecodeRsaPublicKey;
use rsa::traits::PublicKeyParts;
use rustls::SignatureScheme as Scheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use sha2::digest::FixedOutputReset;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// Shorter moduli are weak, and longer ones let a peer waste our time.
pub(super) const RSA_BITS: RangeInclusive<u32> = 2048..=8192;

/// These two lists have the preferred scheme first.
pub(super) static ELLIPTIC_SCHEMES: [Scheme; 3] = [
    Scheme::ED25519,
    Scheme::ECDSA_NISTP384_SHA384,
    Scheme::ECDSA_NISTP256_SHA256,
];
pub(super) static RSA_SCHEMES: [Scheme; 6] = [
    Scheme::RSA_PSS_SHA512,
    Scheme::RSA_PSS_SHA384,
    Scheme::RSA_PSS_SHA256,
    Scheme::RSA_PKCS1_SHA512,
    Scheme::RSA_PKCS1_SHA384,
    Scheme::RSA_PKCS1_SHA256,
];

#[rustfmt::skip]
pub(super) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        &P256_SHA256, &P256_SHA384, &P256_SHA512, &P384_SHA256, &P384_SHA384, &P384_SHA512, &ED25519,
        &PSS_SHA256, &PSS_SHA384, &PSS_SHA512, &PKCS1_SHA256, &PKCS1_SHA384, &PKCS1_SHA512,
    ],
    // In TLS 1.2 a scheme of ECDSA names only the hash. TLS 1.3 uses the first algorithm of each row.
    mapping: &[
        (Scheme::ECDSA_NISTP256_SHA256, &[&P256_SHA256, &P384_SHA256]),
        (Scheme::ECDSA_NISTP384_SHA384, &[&P384_SHA384, &P256_SHA384]),
        (Scheme::ED25519, &[&ED25519]),
        (Scheme::RSA_PSS_SHA512, &[&PSS_SHA512]),
        (Scheme::RSA_PSS_SHA384, &[&PSS_SHA384]),
        (Scheme::RSA_PSS_SHA256, &[&PSS_SHA256]),
        (Scheme::RSA_PKCS1_SHA512, &[&PKCS1_SHA512]),
        (Scheme::RSA_PKCS1_SHA384, &[&PKCS1_SHA384]),
        (Scheme::RSA_PKCS1_SHA256, &[&PKCS1_SHA256]),
    ],
};

static P256_SHA256: Algorithm = Algorithm(alg_id::ECDSA_P256, alg_id::ECDSA_SHA256, p256::<Sha256>);
static P256_SHA384: Algorithm = Algorithm(alg_id::ECDSA_P256, alg_id::ECDSA_SHA384, p256::<Sha384>);
static P256_SHA512: Algorithm = Algorithm(alg_id::ECDSA_P256, alg_id::ECDSA_SHA512, p256::<Sha512>);
static P384_SHA256: Algorithm = Algorithm(alg_id::ECDSA_P384, alg_id::ECDSA_SHA256, p384::<Sha256>);
static P384_SHA384: Algorithm = Algorithm(alg_id::ECDSA_P384, alg_id::ECDSA_SHA384, p384::<Sha384>);
static P384_SHA512: Algorithm = Algorithm(alg_id::ECDSA_P384, alg_id::ECDSA_SHA512, p384::<Sha512>);
static ED25519: Algorithm = Algorithm(alg_id::ED25519, alg_id::ED25519, ed25519);
static PSS_SHA256: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PSS_SHA256, pss::<Sha256>);
static PSS_SHA384: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PSS_SHA384, pss::<Sha384>);
static PSS_SHA512: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PSS_SHA512, pss::<Sha512>);
static PKCS1_SHA256: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PKCS1_SHA256, pkcs1::<Sha256>);
static PKCS1_SHA384: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PKCS1_SHA384, pkcs1::<Sha384>);
static PKCS1_SHA512: Algorithm = Algorithm(alg_id::RSA_ENCRYPTION, alg_id::RSA_PKCS1_SHA512, pkcs1::<Sha512>);

/// Takes a public key, a message and a signature. `None`: the signature is not valid.
type Verify = fn(&[u8], &[u8], &[u8]) -> Option<()>;

/// The identifiers of the key's type and of the signature's.
#[derive(Debug)]
struct Algorithm(AlgorithmIdentifier, AlgorithmIdentifier, Verify);

impl SignatureVerificationAlgorithm for Algorithm {
    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1
    }

    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.2(key, message, signature).ok_or(InvalidSignature)
    }
}

fn p256<D: Digest>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    let signature = p256::ecdsa::Signature::from_der(signature).ok()?;
    key.verify_prehash(&D::digest(message), &signature).ok()
}

fn p384<D: Digest>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let key = p384::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    let signature = p384::ecdsa::Signature::from_der(signature).ok()?;
    key.verify_prehash(&D::digest(message), &signature).ok()
}

fn ed25519(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    let key = ed25519_dalek::VerifyingKey::try_from(key).ok()?;
    key.verify_strict(message, &signature.try_into().ok()?).ok()
}

fn pss<D: Digest + FixedOutputReset>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    rsa_key(key)?.pss_verify::<D>(message, signature).ok()
}

fn pkcs1<D: Digest + AssociatedOid>(key: &[u8], message: &[u8], signature: &[u8]) -> Option<()> {
    rsa_key(key)?.pkcs1v15_verify::<D>(message, signature).ok()
}

fn rsa_key(der: &[u8]) -> Option<rsa::PublicKey> {
    let key = rsa::PublicKey::from_pkcs1_der(der).ok()?;
    RSA_BITS.contains(&key.n().bit_width()).then_some(key)
}
