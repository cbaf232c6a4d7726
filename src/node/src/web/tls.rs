//! The server's side of TLS 1.3. There is no way to serve the page without it.

use std::sync::Arc;

use quorate_guest::settings::web::Certificate;
use quorate_guest::settings::{Config, ConfigError, Web};
use tokio_rustls::TlsAcceptor;

use super::certificate::SelfSigned;

/// Reads this host's certificate and key.
///
/// # Errors
/// They cannot be read or do not belong together, or everybody can read the key.
pub fn acceptor(web: &Web) -> Result<TlsAcceptor, ConfigError> {
    with(&web.certificate.clone().unwrap_or_default())
}

fn with(files: &Certificate) -> Result<TlsAcceptor, ConfigError> {
    let config = crate::tls::server("web", &files.chain, &files.key_file, &[&rustls::version::TLS13])?;
    Ok(Arc::new(config).into())
}

/// The same for the node of `config`, which makes a certificate if it needs one and has none that it can use.
pub(crate) fn acceptor_of(config: &Config, web: &Web) -> Result<TlsAcceptor, ConfigError> {
    let Some(own) = SelfSigned::of(config, web) else {
        return acceptor(web);
    };
    let files = Certificate {
        chain: own.file.clone(),
        key_file: own.key_file(),
    };
    if with(&files).is_err() {
        own.make().map_err(|error| ConfigError::Read {
            file: own.file,
            error,
            fix: "the node makes this certificate: check that it can write state_dir",
        })?;
    }
    with(&files)
}
