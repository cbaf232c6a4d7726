//! TLS to the database, asked for in the URL as libpq's users know it (PostgreSQL manual, 34.19):
//!
//! | `sslmode` | encrypted | the server's certificate must |
//! |---|---|---|
//! | `disable` | no | |
//! | `allow`, `prefer` | if the server offers it, and no attacker interferes | as for `require` |
//! | `require` | yes | exist; with `sslrootcert`: as `verify-ca` |
//! | `verify-ca` | yes | be signed by an authority of `sslrootcert` |
//! | `verify-full` | yes | besides, be for the host that the URL names |
//!
//! `sslrootcert` is a file of certificate authorities, or `system`: the authorities that this host trusts. `system` works
//! only with `verify-full`, and is its default. `sslcert` and `sslkey` are this client's own certificate and key.

use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_host::tls::{FileError, certificates, identity, provider};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};

use super::certificate::{Verifier, end_point_hash};
use super::url::UrlError;

/// How much the server's certificate must prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// What a URL says of TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Options {
    /// `None`: not said.
    pub(super) mode: Option<Mode>,
    pub(super) authorities: Option<PathBuf>,
    pub(super) certificate: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    /// The handshake begins without PostgreSQL's request for it.
    pub(super) is_direct: bool,
    hides_name: bool,
    shuns_tls12: bool,
    shuns_tls13: bool,
}

impl Options {
    /// Take one parameter of a URL; false: it is not about TLS.
    pub(super) fn take(&mut self, name: &str, value: &str) -> Result<bool, UrlError> {
        match name {
            "sslmode" => self.mode = Some(mode(value)?),
            "sslrootcert" => self.authorities = Some(value.into()),
            "sslcert" => self.certificate = Some(value.into()),
            "sslkey" => self.key = Some(value.into()),
            "sslsni" => self.hides_name = value == "0",
            "ssl_min_protocol_version" | "ssl_max_protocol_version" => {
                match (name.contains("min"), value.to_ascii_lowercase().as_str()) {
                    (true, "tlsv1.3") => self.shuns_tls12 = true,
                    (false, "tlsv1.2") => self.shuns_tls13 = true,
                    (true, "tlsv1" | "tlsv1.1" | "tlsv1.2") | (false, "tlsv1.3") => {}
                    _ => return Err(UrlError::TlsVersion(name.to_owned())),
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether it names a certificate: then TLS is meant, wherever the host is.
    pub(super) fn names_files(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some()
    }

    /// Read the files and make what connects in `mode`.
    pub(super) fn connector(&self, mode: Mode) -> Result<Connector, UrlError> {
        let named = self.authorities.as_deref().filter(|file| *file != Path::new("system"));
        if named.is_none() && (mode == Mode::VerifyCa || mode != Mode::VerifyFull && self.authorities.is_some()) {
            return Err(UrlError::PublicAuthority);
        }
        let provider = provider();
        let named = named
            .map(certificates)
            .transpose()
            .map_err(|error| unusable("sslrootcert", &error))?;
        let chain = match &named {
            None if mode != Mode::VerifyFull => None,
            named => {
                let builder = WebPkiServerVerifier::builder_with_provider(roots(named.clone())?, Arc::clone(&provider));
                Some(builder.build().map_err(|error| UrlError::Verifier(error.to_string()))?)
            }
        };
        let verifier = Verifier {
            algorithms: provider.signature_verification_algorithms,
            chain,
            named: named.unwrap_or_default(),
            checks_name: mode == Mode::VerifyFull,
        };
        let versions = [(&TLS12, self.shuns_tls12), (&TLS13, self.shuns_tls13)];
        let versions: Vec<_> = versions.into_iter().filter(|it| !it.1).map(|it| it.0).collect();
        let verified = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|_| UrlError::NoTlsVersion)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.certificate, &self.key) {
            (None, None) => verified.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let blame = |error: FileError| {
                    unusable(
                        if error.file == *certificate {
                            "sslcert"
                        } else {
                            "sslkey"
                        },
                        &error,
                    )
                };
                verified.with_client_cert_resolver(identity(certificate, key).map_err(blame)?)
            }
            _ => return Err(UrlError::HalfIdentity),
        };
        config.enable_sni = !self.hides_name;
        config
            .alpn_protocols
            .extend(self.is_direct.then(|| b"postgresql".to_vec()));
        Ok(Connector(Arc::new(config)))
    }
}

/// The `named` authorities, or those that this host trusts.
fn roots(named: Option<Vec<CertificateDer<'static>>>) -> Result<Arc<RootCertStore>, UrlError> {
    let mut roots = RootCertStore::empty();
    match named {
        Some(named) => named
            .into_iter()
            .try_for_each(|it| roots.add(it))
            .map_err(|error| UrlError::BrokenAuthority(error.to_string()))?,
        None => drop(roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs)),
    }
    if roots.is_empty() {
        return Err(UrlError::NoAuthority);
    }
    Ok(Arc::new(roots))
}

fn mode(text: &str) -> Result<Mode, UrlError> {
    match text.to_ascii_lowercase().as_str() {
        "disable" => Ok(Mode::Disable),
        "allow" | "prefer" => Ok(Mode::Prefer),
        "require" => Ok(Mode::Require),
        "verify-ca" => Ok(Mode::VerifyCa),
        "verify-full" => Ok(Mode::VerifyFull),
        _ => Err(UrlError::TlsMode),
    }
}

fn unusable(parameter: &'static str, FileError { file, error, fix }: &FileError) -> UrlError {
    UrlError::TlsFile {
        parameter,
        file: file.clone(),
        why: error.to_string(),
        fix,
    }
}

/// Makes TLS connections for tokio-postgres.
#[derive(Debug, Clone)]
pub(super) struct Connector(Arc<ClientConfig>);

/// A handshake with one host.
pub(super) struct Handshake(tokio_rustls::TlsConnector, ServerName<'static>);

/// An encrypted connection.
pub(super) struct Encrypted<S>(tokio_rustls::client::TlsStream<S>);

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> MakeTlsConnect<S> for Connector {
    type Stream = Encrypted<S>;
    type TlsConnect = Handshake;
    type Error = InvalidDnsNameError;

    fn make_tls_connect(&mut self, host: &str) -> Result<Handshake, InvalidDnsNameError> {
        Ok(Handshake(
            Arc::clone(&self.0).into(),
            ServerName::try_from(host.to_owned())?,
        ))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> TlsConnect<S> for Handshake {
    type Stream = Encrypted<S>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Encrypted<S>>> + Send>>;

    fn connect(self, stream: S) -> Self::Future {
        Box::pin(async move { self.0.connect(self.1, stream).await.map(Encrypted) })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream for Encrypted<S> {
    fn channel_binding(&self) -> ChannelBinding {
        let certificate = self.0.get_ref().1.peer_certificates().and_then(<[_]>::first);
        certificate
            .and_then(end_point_hash)
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Encrypted<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, to)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Encrypted<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
