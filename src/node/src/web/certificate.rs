//! The certificate that a node makes for itself. It is kept in `state_dir`, because browsers remember which one their user has accepted.
//!
//! Each node signs its own, and its key never leaves the host. An authority for all nodes would be less to accept, but any host could
//! then pass for any site in that browser. The key is one of P-256: browsers take no Ed25519 in TLS.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{DerSignature, SigningKey};
use p256::elliptic_curve::Generate;
use p256::pkcs8::EncodePrivateKey;
use quorate_guest::settings::{Config, Web};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, date_time_ymd};
use sha2::{Digest, Sha256};

/// They make a line of 64 characters (RFC 7468, section 2).
const PEM_LINE_BYTES: usize = 48;

/// One node's certificate, which may not exist yet.
pub struct SelfSigned {
    /// As PEM.
    pub file: PathBuf,
    /// The name or address in the node's URL.
    host: String,
}

struct Key {
    secret: SigningKey,
    public: Vec<u8>,
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: DerSignature = self
            .secret
            .try_sign(message)
            .map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.as_bytes().to_vec())
    }
}

impl SelfSigned {
    /// That of the node of `config`; `None`: it needs none. A node that gets another address gets another file.
    #[must_use]
    pub fn of(config: &Config, web: &Web) -> Option<SelfSigned> {
        let node = web.nodes.get(&config.node).filter(|_| web.certificate.is_none())?;
        let host = node
            .url
            .parse::<hyper::Uri>()
            .ok()?
            .host()?
            .trim_matches(['[', ']'])
            .to_owned();
        let name = format!(
            "{}.web-{}.crt",
            config.cluster.machine,
            &blake3::hash(host.as_bytes()).to_hex()[..8]
        );
        Some(SelfSigned {
            file: config.state_dir.join(name),
            host,
        })
    }

    pub(super) fn key_file(&self) -> PathBuf {
        self.file.with_extension("key")
    }

    /// Its SHA-256, which browsers show; `None`: it cannot be read.
    #[must_use]
    pub fn fingerprint(&self) -> Option<String> {
        let all = quorate_host::tls::certificates(&self.file).ok()?;
        Some(hex::encode(Sha256::digest(all.first()?)))
    }

    /// Writes it and its key. It never expires: nobody would be there to renew it.
    pub(super) fn make(&self) -> io::Result<()> {
        let secret = SigningKey::try_generate().map_err(io::Error::other)?;
        let key = Key {
            public: secret.verifying_key().to_sec1_point(false).as_bytes().to_vec(),
            secret,
        };
        let mut params = CertificateParams::new([self.host.clone()]).map_err(io::Error::other)?;
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(9999, 12, 31));
        params.serial_number = Some(blake3::hash(&key.public).as_bytes()[..16].to_vec().into());
        params
            .distinguished_name
            .push(DnType::CommonName, format!("quorate on {:.50}", self.host));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        let lines = certificate
            .der()
            .chunks(PEM_LINE_BYTES)
            .map(|line| BASE64_STANDARD.encode(line) + "\n");
        let pem = format!(
            "-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n",
            String::from_iter(lines)
        );
        let secret = key.secret.to_pkcs8_der().map_err(io::Error::other)?;
        write(&self.key_file(), secret.as_bytes())?;
        write(&self.file, pem.as_bytes())
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let _ = fs::remove_file(path); // there is one only if it is of no use
    let mut file = quorate_host::private::file(path)?;
    file.write_all(bytes).and_then(|()| file.sync_all())
}
