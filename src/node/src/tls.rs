//! The server's side of TLS, for the browser console and for VNC.

use std::io;
use std::path::Path;
use std::sync::Arc;

use quorate_guest::settings::{ConfigError, check_secret};
use quorate_host::tls::{FileError, INSTRUCTIONS, identity, processor_fits};
use rustls::{ServerConfig, SupportedProtocolVersion};

/// Reads the files that this `table` of the settings names.
pub(crate) fn server(
    table: &str,
    certificate: &Path,
    key_file: &Path,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, ConfigError> {
    if !processor_fits() {
        return Err(ConfigError::Key {
            file: certificate.to_owned(),
            what: format!(
                "[{table}]: TLS needs instructions that this host's processor does not have ({INSTRUCTIONS})"
            ),
            fix: "remove this table from the settings on this host",
        });
    }
    check_secret(key_file, &format!("{table}.key_file"))?;
    let identity = identity(certificate, key_file).map_err(|FileError { file, error, fix }| {
        let key = if file == certificate { "certificate" } else { "key_file" };
        let error = io::Error::new(error.kind(), format!("{table}.{key} {error}"));
        ConfigError::Read { file, error, fix }
    })?;
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()));
    let builder = builder
        .with_protocol_versions(versions)
        .expect("the provider has TLS 1.2 and 1.3");
    Ok(builder.with_no_client_auth().with_cert_resolver(identity))
}
