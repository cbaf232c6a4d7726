//! The store's certificates. The key of their authority follows from the store's key, so each process makes its own when it starts.
//!
//! They never expire. Whoever has the store's key could renew one anyway, and a host with a wrong clock must not lose the store.
//!
//! While the key changes, a process trusts the authorities of all its keys, and each former one signs the newest. So a host with any one of
//! these keys accepts its chain, also in etcd, which can present only one.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ed25519_dalek::Signer;
use quorate_host::tls::{self, provider};
use quorate_membership::rekey::Ring;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose,
    SanType, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::keys;

/// What precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// Characters in a line of PEM (RFC 7468, section 2).
const PEM_LINE: usize = 64;

struct Key(ed25519_dalek::SigningKey, [u8; 32]);

impl Key {
    fn new(secret: &[u8; 32]) -> Key {
        let key = ed25519_dalek::SigningKey::from_bytes(secret);
        let public = key.verifying_key().to_bytes();
        Key(key, public)
    }

    fn params(&self, name: &str) -> CertificateParams {
        let (mut params, id) = (CertificateParams::default(), blake3::hash(&self.1));
        (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
        params.serial_number = Some(id.as_bytes()[..16].to_vec().into());
        params.key_identifier_method = KeyIdMethod::PreSpecified(id.as_bytes()[..20].to_vec());
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    /// So many further authorities may be `below` it.
    fn authority(&self, below: u8) -> CertificateParams {
        let mut params = self.params("quorate store");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(below));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    }

    fn certify(&self, params: &CertificateParams, subject: &Key) -> Result<CertificateDer<'static>, IdentityError> {
        let signed = params.signed_by(subject, &Issuer::new(self.authority(0), self));
        Ok(signed.map_err(failed)?.der().clone())
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.1
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.0.sign(message).to_bytes().to_vec())
    }
}

/// A process's certificate, with its key and its authorities.
pub(crate) struct Identity {
    authorities: Vec<CertificateDer<'static>>,
    chain: Vec<CertificateDer<'static>>,
    key: Vec<u8>,
    /// They are the same in all processes with these keys.
    pub datagram_keys: Ring,
    /// Of each key, the newest first. They tell this store from others.
    pub fingerprints: Vec<String>,
}

const READERS: &str = ". Only root and the machine's services may read the key, so run commands as root. On a host without \
                       systemd, the services need the `chown` that docs/reference/configuration.md describes";

/// Why a process has no certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentityError {
    #[error("the store's key {}: {error}{}", file.display(), if error.kind() == io::ErrorKind::PermissionDenied { READERS } else { "" })]
    KeyFile { file: PathBuf, error: io::Error },
    /// Why the process lacks the keys of the nodes.
    #[error("{0}")]
    NodeKeys(String),
    #[error("there is no key")]
    NoKey,
    #[error("the host has no random bytes: {0}")]
    NoRandomBytes(getrandom::Error),
    #[error("the store's certificate cannot be made: {0}")]
    Certificate(Box<dyn Error + Send + Sync>),
    #[error("the built-in store needs TLS, and {0}")]
    ForStore(Box<IdentityError>),
    #[error("blocks cross the network with TLS, and {0}")]
    ForCopies(Box<IdentityError>),
}

impl Identity {
    /// A new certificate of a client, or of the server at `address`, in the store whose key is in `key_file`.
    pub(crate) fn new(key_file: &Path, address: Option<IpAddr>) -> Result<Identity, IdentityError> {
        let ring = keys::read(key_file).map_err(|error| IdentityError::KeyFile {
            file: key_file.to_owned(),
            error,
        })?;
        Identity::of_keys(&ring, address).map_err(|why| IdentityError::ForStore(why.into()))
    }

    /// The same for all who share a key of the `ring`.
    pub(crate) fn of_keys(ring: &[[u8; 32]], address: Option<IpAddr>) -> Result<Identity, IdentityError> {
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(IdentityError::NoRandomBytes)?;

        let signers = Vec::from_iter(
            keys::derived(ring, "quorate store 1 certificate authority")
                .iter()
                .map(Key::new),
        );
        let (newest, former) = signers.split_first().ok_or(IdentityError::NoKey)?;
        let key = Key::new(&secret);
        let mut own = key.params("quorate");
        own.subject_alt_names.extend(address.map(SanType::IpAddress));
        own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let vouchers = former.iter().map(|it| it.certify(&newest.authority(0), newest));
        // The members' directories have the hash of this certificate.
        let fingerprint = |it: &Key| Ok(blake3::hash(&it.certify(&it.authority(0), it)?).to_hex()[..16].to_owned());
        Ok(Identity {
            authorities: signers
                .iter()
                .map(|it| it.certify(&it.authority(1), it))
                .collect::<Result<_, _>>()?,
            chain: [newest.certify(&own, &key)]
                .into_iter()
                .chain(vouchers)
                .collect::<Result<_, _>>()?,
            key: [&PKCS8_PREFIX[..], &secret].concat(),
            datagram_keys: keys::derived(ring, "quorate store 1 datagrams"),
            fingerprints: signers.iter().map(fingerprint).collect::<Result<_, IdentityError>>()?,
        })
    }

    /// The authorities, the chain and the key, as etcd reads them.
    pub(crate) fn pem(&self) -> [String; 3] {
        let pem = |label: &str, der: &[u8]| {
            let lines = der
                .chunks(PEM_LINE / 4 * 3)
                .map(|line| BASE64_STANDARD.encode(line) + "\n");
            let lines: String = lines.collect();
            format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
        };
        [
            self.authorities.iter().map(|it| pem("CERTIFICATE", it)).collect(),
            self.chain.iter().map(|it| pem("CERTIFICATE", it)).collect(),
            pem("PRIVATE KEY", &self.key),
        ]
    }

    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, IdentityError> {
        let versions = ClientConfig::builder_with_provider(provider());
        let verified = versions.with_safe_default_protocol_versions().map_err(failed)?;
        let verified = verified.with_root_certificates(self.roots()?);
        let config = verified.with_client_auth_cert(self.chain.clone(), self.secret());
        let mut config = config.map_err(failed)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// A server that lets in only clients with a certificate of the same store.
    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, IdentityError> {
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), provider());
        let clients = clients.build().map_err(failed)?;
        let config = tls::server(|builder| {
            let verified = builder
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(clients);
            verified.with_single_cert(self.chain.clone(), self.secret())
        });
        let mut config = config.map_err(failed)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn roots(&self) -> Result<RootCertStore, IdentityError> {
        let mut roots = RootCertStore::empty();
        self.authorities
            .iter()
            .try_for_each(|it| roots.add(it.clone()))
            .map_err(failed)?;
        Ok(roots)
    }

    fn secret(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.clone()).into()
    }
}

fn failed(error: impl Error + Send + Sync + 'static) -> IdentityError {
    IdentityError::Certificate(error.into())
}
