//! The server's side of TLS 1.3. There is no way to serve the page without it.

use std::path::Path;
use std::sync::Arc;

use quorate_guest::config::{ConfigError, Web, check_secret};
use quorate_host::tls::{INSTRUCTIONS, processor_fits};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

const FIX: &str = "give this host a certificate and its key as PEM (see web.md), or remove [web] from cluster.toml";

/// Reads this host's certificate and key.
///
/// # Errors
/// They cannot be read or do not belong together, or everybody can read the key.
pub fn acceptor(
    Web {
        certificate, key_file, ..
    }: &Web,
) -> Result<TlsAcceptor, ConfigError> {
    let wrong = |file: &Path, what: String, fix| ConfigError::Key {
        file: file.to_owned(),
        what,
        fix,
    };
    if !processor_fits() {
        let what = format!("TLS needs instructions that this host's processor does not have ({INSTRUCTIONS})");
        return Err(wrong(certificate, what, "remove [web] from cluster.toml on this host"));
    }
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain = chain.map_err(|error| wrong(certificate, format!("web.certificate: {error}"), FIX))?;
    let key = PrivateKeyDer::from_pem_file(key_file);
    let key = key.map_err(|error| wrong(key_file, format!("web.key_file: {error}"), FIX))?;
    check_secret(key_file, "web.key_file")?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| {
            wrong(
                certificate,
                format!("it cannot be used with web.key_file: {error}"),
                FIX,
            )
        })?;
    Ok(Arc::new(config).into())
}
