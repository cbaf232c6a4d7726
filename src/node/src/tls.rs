//! The server's side of TLS, for the browser console and for VNC.

use std::io;
use std::path::Path;

use quorate_guest::settings::{ConfigError, check_secret};
use quorate_host::tls::{self, FileError, identity};
use rustls::{ServerConfig, SupportedProtocolVersion};

/// Reads the files that this `table` of the settings names.
pub(crate) fn server(
    table: &str,
    certificate: &Path,
    key_file: &Path,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, ConfigError> {
    check_secret(key_file, &format!("{table}.key_file"))?;
    let identity = identity(certificate, key_file).map_err(|FileError { file, error, fix }| {
        let key = if file == certificate { "certificate" } else { "key_file" };
        let error = io::Error::new(error.kind(), format!("{table}.{key} {error}"));
        ConfigError::Read { file, error, fix }
    })?;
    tls::server(|builder| {
        let builder = builder.with_protocol_versions(versions);
        let builder = builder.expect("the provider has TLS 1.2 and 1.3");
        Ok(builder.with_no_client_auth().with_cert_resolver(identity))
    })
}
