//! The handshake (RFC 6143 7.1): without a check where the stream is protected already, and VeNCrypt on a network.
//!
//! VNC's own password scheme is not offered: it has eight characters and no encryption.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_guest::settings::{ConfigError, Vnc, check_secret};
use quorate_host::text;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::message::invalid;

pub(super) const VERSION: &[u8; 12] = b"RFB 003.008\n";
pub(super) const NONE: u8 = 1;
const VENCRYPT: u8 = 19;
const VENCRYPT_VERSION: [u8; 2] = [0, 2];
/// TLS with the server's certificate, then a name and a password.
const X509_PLAIN: u32 = 262;
/// A person may have to accept a certificate, and to look for the password.
pub(super) const HANDSHAKE_MAX: Duration = Duration::from_secs(60);
/// Anybody who reaches the port can guess, so a password must be long.
const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 12..=256;

/// Writes `bytes`, and flushes them.
pub(super) async fn say(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads as many bytes as are `expected`. If they are others, the error says `otherwise`.
pub(super) async fn expect(from: &mut (impl AsyncRead + Unpin), expected: &[u8], otherwise: &str) -> io::Result<()> {
    let mut heard = vec![0; expected.len()];
    from.read_exact(&mut heard).await?;
    if heard == expected {
        Ok(())
    } else {
        Err(invalid(otherwise))
    }
}

/// `text` after its length.
pub(super) fn counted(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
}

/// Agrees on the version, and on the only `security` type that is offered.
async fn agree(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), security: u8) -> io::Result<()> {
    say(stream, VERSION).await?;
    expect(stream, VERSION, "the viewer does not speak RFB 3.8").await?;
    say(stream, &[1, security]).await?;
    expect(stream, &[security], "the viewer chose another security type").await
}

/// Lets a viewer in without asking who it is.
pub(super) async fn admit(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    agree(stream, NONE).await?;
    say(stream, &[0; 4]).await
}

/// What viewers on a network are checked with.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    /// Hashes are compared in constant time.
    password: blake3::Hash,
}

impl Tls {
    /// Reads the files that `[vnc]` names.
    ///
    /// # Errors
    /// One cannot be read, or holds something else, or everybody can read a secret.
    pub fn load(settings: &Vnc) -> Result<Tls, ConfigError> {
        check_secret(&settings.password_file, "vnc.password_file")?;
        let mut config = crate::tls::server(
            "vnc",
            &settings.certificate,
            &settings.key_file,
            rustls::DEFAULT_VERSIONS,
        )?;
        // TigerVNC 1.12 stops reading at a session ticket, and misses what came with it.
        config.send_tls13_tickets = 0;
        let password = read_password(&settings.password_file).map_err(|error| ConfigError::Read {
            file: settings.password_file.clone(),
            error,
            fix: "write a password of 12 to 256 characters into vnc.password_file",
        })?;
        Ok(Tls {
            acceptor: Arc::new(config).into(),
            password,
        })
    }

    /// Lets a viewer in that knows the password. Its user name is not looked at.
    pub(super) async fn admit<S: AsyncRead + AsyncWrite + Unpin>(&self, mut stream: S) -> io::Result<TlsStream<S>> {
        agree(&mut stream, VENCRYPT).await?;
        say(&mut stream, &VENCRYPT_VERSION).await?;
        expect(&mut stream, &VENCRYPT_VERSION, "the viewer does not speak VeNCrypt 0.2").await?;
        let subtype = X509_PLAIN.to_be_bytes();
        say(&mut stream, &[&[0, 1][..], &subtype].concat()).await?;
        expect(&mut stream, &subtype, "the viewer does not know X509Plain").await?;
        say(&mut stream, &[1]).await?;
        let mut stream = self.acceptor.accept(stream).await?;
        let (name_bytes, password_bytes) = (stream.read_u32().await? as usize, stream.read_u32().await? as usize);
        if name_bytes.max(password_bytes) > *PASSWORD_BYTES.end() {
            return Err(invalid("the name or the password is too long"));
        }
        let mut both = vec![0; name_bytes + password_bytes];
        stream.read_exact(&mut both).await?;
        if blake3::hash(&both[name_bytes..]) != self.password {
            const WHY: &str = "wrong password";
            say(&mut stream, &[vec![0, 0, 0, 1], counted(WHY)].concat()).await?;
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, WHY));
        }
        say(&mut stream, &[0; 4]).await?;
        Ok(stream)
    }
}

fn read_password(file: &Path) -> io::Result<blake3::Hash> {
    match text::read(file)?.as_bytes().trim_ascii() {
        password if PASSWORD_BYTES.contains(&password.len()) => Ok(blake3::hash(password)),
        password => Err(io::Error::other(format!(
            "the password has {} characters",
            password.len()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn secrets_that_everybody_can_read_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let [private, public] = [0o600, 0o644].map(|mode| {
            let file = folder.path().join(mode.to_string());
            fs::write(&file, "a password of some length").unwrap();
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            file
        });
        for (key_file, password_file, name) in [(&public, &private, "key_file"), (&private, &public, "password_file")] {
            let settings = Vnc {
                listen: ([127, 0, 0, 1], 5900).into(),
                certificate: public.clone(),
                key_file: key_file.clone(),
                password_file: password_file.clone(),
            };
            let error = Tls::load(&settings).map(drop).unwrap_err().to_string();
            assert!(error.contains(&format!("vnc.{name} has mode 0644")), "{error}");
        }
    }
}
