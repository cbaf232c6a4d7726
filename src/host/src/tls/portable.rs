//! A provider for rustls that runs on any processor. Every primitive comes from a crate; these files only connect them to rustls.
//!
//! It has graviola's cipher suites, signatures and key exchanges, except for the hybrid exchange with ML-KEM.
//! The crate rustls-rustcrypto does the same job, but has only alpha releases.

mod exchange;
mod hashes;
mod keys;
mod records;
mod signatures;
#[cfg(test)]
mod test;

use rustls::crypto::tls12::PrfUsingHmac;
use rustls::crypto::tls13::HkdfUsingHmac;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, GetRandomFailed, KeyExchangeAlgorithm, SecureRandom};
use rustls::{CipherSuite, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use hashes::{SHA256, SHA384};
use records::{AES_128_GCM, AES_256_GCM, CHACHA20_POLY1305};
use signatures::{ELLIPTIC_SCHEMES, RSA_SCHEMES};

/// The suite `$name` of TLS 1.3, or with the `$schemes` of its signatures, of TLS 1.2.
macro_rules! suite {
    (@common $name:ident, $cipher:ident, $hash:ident) => {
        CipherSuiteCommon {
            suite: CipherSuite::$name,
            hash_provider: &$hash,
            confidentiality_limit: $cipher.records_per_key_max,
        }
    };
    ($name:ident, $cipher:ident, $hash:ident) => {
        SupportedCipherSuite::Tls13(&Tls13CipherSuite {
            common: suite!(@common $name, $cipher, $hash),
            hkdf_provider: &HkdfUsingHmac(&$hash),
            aead_alg: &$cipher,
            quic: None,
        })
    };
    ($name:ident, $cipher:ident, $hash:ident, $schemes:ident) => {
        SupportedCipherSuite::Tls12(&Tls12CipherSuite {
            common: suite!(@common $name, $cipher, $hash),
            kx: KeyExchangeAlgorithm::ECDHE,
            sign: &$schemes,
            aead_alg: &$cipher,
            prf_provider: &PrfUsingHmac(&$hash),
        })
    };
}

#[rustfmt::skip]
static WITH_AES: [SupportedCipherSuite; 6] = [
    suite!(TLS13_AES_128_GCM_SHA256, AES_128_GCM, SHA256),
    suite!(TLS13_AES_256_GCM_SHA384, AES_256_GCM, SHA384),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, AES_128_GCM, SHA256, ELLIPTIC_SCHEMES),
    suite!(TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, AES_256_GCM, SHA384, ELLIPTIC_SCHEMES),
    suite!(TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, AES_128_GCM, SHA256, RSA_SCHEMES),
    suite!(TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, AES_256_GCM, SHA384, RSA_SCHEMES),
];

#[rustfmt::skip]
static WITH_CHACHA: [SupportedCipherSuite; 3] = [
    suite!(TLS13_CHACHA20_POLY1305_SHA256, CHACHA20_POLY1305, SHA256),
    suite!(TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, CHACHA20_POLY1305, SHA256, ELLIPTIC_SCHEMES),
    suite!(TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, CHACHA20_POLY1305, SHA256, RSA_SCHEMES),
];

/// The order of its suites tells a server which cipher is fast here: Go's servers, and so etcd, follow that.
pub(super) fn provider(prefers_aes: bool) -> CryptoProvider {
    CryptoProvider {
        cipher_suites: match prefers_aes {
            true => [&WITH_AES[..], &WITH_CHACHA].concat(),
            false => [&WITH_CHACHA[..], &WITH_AES].concat(),
        },
        kx_groups: exchange::GROUPS.to_vec(),
        signature_verification_algorithms: signatures::ALGORITHMS,
        secure_random: &Random,
        key_provider: &keys::Loader,
    }
}

#[derive(Debug)]
struct Random;

impl SecureRandom for Random {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        getrandom::fill(bytes).map_err(|_| GetRandomFailed)
    }
}
