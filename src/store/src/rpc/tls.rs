//! The store's certificates. The key of their authority follows from the store's key, so each process makes its own when it starts.
//!
//! They never expire. Whoever has the store's key could renew one anyway, and a host with a wrong clock must not lose the store.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ed25519_dalek::Signer;
use quorate_host::tls::{INSTRUCTIONS, processor_fits};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose,
    SanType, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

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
        Ok(self.0.sign(message).to_vec())
    }
}

/// A process's certificate, with its key and its authority.
pub(crate) struct Identity {
    authority: CertificateDer<'static>,
    certificate: CertificateDer<'static>,
    key: Vec<u8>,
    /// It is the same in all processes of a store.
    pub datagram_key: [u8; 32],
}

impl Identity {
    /// A new certificate of a client, or of the server at `address`, in the store whose key is in `key_file`.
    pub(crate) fn new(key_file: &Path, address: Option<IpAddr>) -> Result<Identity, String> {
        let wrong = |what: String| format!("the store's key {}: {what}", key_file.display());
        let text = quorate_host::text::read(key_file).map_err(|error| wrong(error.to_string()))?;
        let mut store_key = [0; 32];
        hex::decode_to_slice(text.trim(), &mut store_key)
            .map_err(|_| wrong("it is not 64 hexadecimal digits".into()))?;
        Identity::of_key(&store_key, address).map_err(|why| format!("the built-in store needs TLS, and {why}"))
    }

    /// The same for all who share `store_key`.
    pub(crate) fn of_key(store_key: &[u8; 32], address: Option<IpAddr>) -> Result<Identity, String> {
        if !processor_fits() {
            return Err(format!(
                "this host's processor lacks instructions for that ({INSTRUCTIONS})"
            ));
        }
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(|error| format!("the host has no random bytes: {error}"))?;

        let signer = Key::new(&blake3::derive_key("quorate store 1 certificate authority", store_key));
        let mut of_authority = signer.params("quorate store");
        of_authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        of_authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = Key::new(&secret);
        let mut own = key.params("quorate");
        own.subject_alt_names.extend(address.map(SanType::IpAddress));
        own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let authority = of_authority.self_signed(&signer).map_err(failed)?;
        let certificate = own.signed_by(&key, &Issuer::new(of_authority, signer));
        Ok(Identity {
            authority: authority.der().clone(),
            certificate: certificate.map_err(failed)?.der().clone(),
            key: [&PKCS8_PREFIX[..], &secret].concat(),
            datagram_key: blake3::derive_key("quorate store 1 datagrams", store_key),
        })
    }

    /// Tells this store from those with other keys.
    pub(crate) fn fingerprint(&self) -> String {
        blake3::hash(&self.authority).to_hex()[..16].to_owned()
    }

    /// The authority, the certificate and the key, as etcd reads them.
    pub(crate) fn pem(&self) -> [String; 3] {
        let pem = |label: &str, der: &[u8]| {
            let lines = der
                .chunks(PEM_LINE / 4 * 3)
                .map(|line| BASE64_STANDARD.encode(line) + "\n");
            let lines: String = lines.collect();
            format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
        };
        [
            pem("CERTIFICATE", &self.authority),
            pem("CERTIFICATE", &self.certificate),
            pem("PRIVATE KEY", &self.key),
        ]
    }

    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, String> {
        let versions = ClientConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()));
        let verified = versions.with_safe_default_protocol_versions().map_err(failed)?;
        let verified = verified.with_root_certificates(self.roots()?);
        let config = verified.with_client_auth_cert(vec![self.certificate.clone()], self.secret());
        let mut config = config.map_err(failed)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// A server that lets in only clients with a certificate of the same store.
    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, String> {
        let provider = Arc::new(rustls_graviola::default_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(self.roots()?), Arc::clone(&provider));
        let versions = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let verified = versions.map_err(failed)?;
        let verified = verified.with_client_cert_verifier(clients.build().map_err(failed)?);
        let config = verified.with_single_cert(vec![self.certificate.clone()], self.secret());
        let mut config = config.map_err(failed)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.clone()).map_err(failed)?;
        Ok(roots)
    }

    fn secret(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.clone()).into()
    }
}

fn failed(error: impl std::fmt::Display) -> String {
    format!("the store's certificate cannot be made: {error}")
}
