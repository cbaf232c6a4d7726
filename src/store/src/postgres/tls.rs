//! TLS to the database, asked for in the URL as libpq's users know it (PostgreSQL manual, 34.19):
//!
//! | `sslmode` | encrypted | the server's certificate must |
//! |---|---|---|
//! | `disable` | no | |
//! | `require` | yes | exist; with `sslrootcert`: as `verify-ca` |
//! | `verify-ca` | yes | be signed by an authority of `sslrootcert` |
//! | `verify-full` | yes | besides, be for the host that the URL names |
//!
//! `sslrootcert` is a file of certificate authorities, or `system`: the authorities that this host trusts. `system` works
//! only with `verify-full`, and is its default. `sslcert` and `sslkey` are this client's own certificate and key. All files
//! are PEM. `prefer` and `allow` are refused, because an attacker who can change packets could then turn off the
//! encryption.

use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_host::tls::{INSTRUCTIONS, processor_fits};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};

/// How much the server's certificate must prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Disable,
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
}

impl Options {
    /// Take one parameter of a URL; false: it is not about TLS.
    pub(super) fn take(&mut self, name: &str, value: &str) -> Result<bool, String> {
        match name {
            "sslmode" => self.mode = Some(mode(value)?),
            "sslrootcert" => self.authorities = Some(value.into()),
            "sslcert" => self.certificate = Some(value.into()),
            "sslkey" => self.key = Some(value.into()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether it names a certificate: then TLS is meant, wherever the host is.
    pub(super) fn names_files(&self) -> bool {
        self.authorities.is_some() || self.certificate.is_some()
    }

    /// Read the files and make what connects in `mode`.
    pub(super) fn connector(&self, mode: Mode) -> Result<Connector, String> {
        if !processor_fits() {
            return Err(format!(
                "TLS needs instructions that this host's processor does not have ({INSTRUCTIONS}); \
                 use a private network or a Unix socket, and sslmode=disable"
            ));
        }
        let named = self.authorities.as_deref().filter(|file| *file != Path::new("system"));
        if named.is_none() && (mode == Mode::VerifyCa || mode == Mode::Require && self.authorities.is_some()) {
            return Err("anybody can get a certificate from an authority that this host trusts: set sslrootcert to the CA that \
             signed the database's certificate, or use sslmode=verify-full"
                .to_owned());
        }
        let provider = Arc::new(rustls_graviola::default_provider());
        let versions = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let verified = if mode == Mode::Require && self.authorities.is_none() {
            let verifier = Lenient { provider, chain: None };
            versions
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        } else if mode == Mode::VerifyFull {
            versions.with_root_certificates(self.authorities()?)
        } else {
            let roots = Arc::new(self.authorities()?);
            let chain = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider)).build();
            let chain = Some(chain.map_err(|error| format!("sslrootcert: {error}"))?);
            versions
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(Lenient { provider, chain }))
        };
        let config = match (&self.certificate, &self.key) {
            (None, None) => verified.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let chain = certificates("sslcert", certificate)?;
                let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable("sslkey", key, &error))?;
                verified
                    .with_client_auth_cert(chain, secret)
                    .map_err(|error| format!("sslcert and sslkey do not match: {error}"))?
            }
            _ => return Err("sslcert and sslkey must be set together: a certificate and its key".to_owned()),
        };
        Ok(Connector(Arc::new(config)))
    }

    fn authorities(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        match &self.authorities {
            Some(file) if file != Path::new("system") => {
                for certificate in certificates("sslrootcert", file)? {
                    let wrong = |error| format!("sslrootcert: {} has a broken certificate: {error}", file.display());
                    roots.add(certificate).map_err(wrong)?;
                }
            }
            _ => {
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                if roots.is_empty() {
                    return Err(
                        "this host trusts no certificate authority (Debian: install ca-certificates); \
                         name the file of the one that signed the database's certificate with sslrootcert"
                            .to_owned(),
                    );
                }
            }
        }
        Ok(roots)
    }
}

fn mode(text: &str) -> Result<Mode, String> {
    match text {
        "disable" => Ok(Mode::Disable),
        "require" => Ok(Mode::Require),
        "verify-ca" => Ok(Mode::VerifyCa),
        "verify-full" => Ok(Mode::VerifyFull),
        "allow" | "prefer" => Err(format!(
            "sslmode={text} lets an attacker on the network switch encryption off; \
             write verify-full, verify-ca, require or disable"
        )),
        _ => Err(format!(
            "sslmode={text} is not supported; write verify-full, verify-ca, require or disable"
        )),
    }
}

fn certificates(parameter: &str, file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match all {
        Ok(none) if none.is_empty() => Err(format!("{parameter}: {} holds no certificate", file.display())),
        Ok(all) => Ok(all),
        Err(error) => Err(unreadable(parameter, file, &error)),
    }
}

fn unreadable(parameter: &str, file: &Path, error: &pem::Error) -> String {
    match error {
        pem::Error::Io(error) => format!("{parameter}: {} cannot be read: {error}", file.display()),
        pem::Error::NoItemsFound => format!("{parameter}: {} holds no key in PEM format", file.display()),
        other => format!("{parameter}: {} is not a PEM file: {other}", file.display()),
    }
}

/// Checks less than rustls does by itself: not the name, and not the chain either if there are no authorities.
#[derive(Debug)]
struct Lenient {
    provider: Arc<CryptoProvider>,
    chain: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerCertVerifier for Lenient {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some(chain) = &self.chain else {
            return Ok(ServerCertVerified::assertion());
        };
        // The name is looked at last: whoever fails there has passed the rest.
        match chain.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                Ok(ServerCertVerified::assertion())
            }
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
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
        ChannelBinding::none()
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
