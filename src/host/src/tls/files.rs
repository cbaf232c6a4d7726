//! Reads certificates and keys for the database, the browser console and VNC: PEM with any other text around it, or DER.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use encoding_rs::UTF_8;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::parse_x509_certificate;

use crate::text;

/// Why a file is of no use.
#[derive(Debug)]
pub struct FileError {
    /// Which.
    pub file: PathBuf,
    /// What is wrong, as words that follow the file's name.
    pub error: io::Error,
    /// What to do.
    pub fix: &'static str,
}

fn wrong(file: &Path, what: impl Into<String>, fix: &'static str) -> FileError {
    let (file, error) = (file.to_owned(), io::Error::other(what.into()));
    FileError { file, error, fix }
}

enum Encoded {
    Pem(String),
    Der(Vec<u8>),
}

fn read(file: &Path) -> Result<Encoded, FileError> {
    let bytes = text::read_bytes(file).map_err(|error| FileError {
        file: file.to_owned(),
        error: io::Error::new(error.kind(), format!("cannot be read: {error}")),
        fix: "name a readable file in PEM format",
    })?;
    // Neither DER nor the text around a PEM block has to be UTF-8.
    let (text, ..) = UTF_8.decode(&bytes);
    if !text.contains("-----BEGIN ") {
        return Ok(Encoded::Der(bytes));
    }
    // Files that were joined may have a BOM each, and may lack the line end between them.
    let text = text
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(Encoded::Pem(
        text.lines().flat_map(|line| [line.trim(), "\n"]).collect(),
    ))
}

/// The certificates in `file`: at least one.
///
/// # Errors
/// It cannot be read, or holds something else.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let all: Vec<CertificateDer<'static>> = match read(file)? {
        Encoded::Pem(text) => CertificateDer::pem_slice_iter(text.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| {
                wrong(
                    file,
                    "has a PEM block that is damaged or cut off",
                    "copy the file again",
                )
            })?,
        Encoded::Der(bytes) => Vec::from_iter(parse_x509_certificate(&bytes).is_ok().then(|| bytes.into())),
    };
    let fix = "name a file with BEGIN CERTIFICATE; `openssl pkcs12 -nodes -in FILE` converts a .p12 or .pfx file";
    Some(all)
        .filter(|all| !all.is_empty())
        .ok_or_else(|| wrong(file, "holds no certificate", fix))
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let key = match read(file)? {
        Encoded::Pem(text) if text.contains("ENCRYPTED PRIVATE") || text.contains("4,ENCRYPTED") => {
            let fix = "remove the passphrase with `openssl pkey -in FILE -out NEW`";
            return Err(wrong(file, "holds an encrypted key", fix));
        }
        Encoded::Pem(text) => PrivateKeyDer::from_pem_slice(text.as_bytes()).ok(),
        Encoded::Der(bytes) => bytes.try_into().ok(),
    };
    key.ok_or_else(|| {
        wrong(
            file,
            "holds no key",
            "name the certificate's key: a file with BEGIN PRIVATE KEY",
        )
    })
}

/// A chain of certificates and the key of one of them, for a client or a server.
///
/// # Errors
/// A file is of no use, or they do not belong together.
pub fn identity(certificate_file: &Path, key_file: &Path) -> Result<Arc<SingleCertAndKey>, FileError> {
    let mut chain = certificates(certificate_file)?;
    let key = super::provider().key_provider.load_private_key(private_key(key_file)?);
    let fix =
        "use RSA with 2048 to 8192 bits, ECDSA with P-256 or P-384, or Ed25519, as from `openssl req -newkey rsa:2048`";
    let key = key.map_err(|_| wrong(key_file, "holds a key of a type or size that is not supported", fix))?;
    // rustls would compare them, too, but cannot parse a certificate of version 1.
    let has_key = |der: &CertificateDer<'static>| {
        parse_x509_certificate(der)
            .is_ok_and(|(_, it)| key.public_key().is_none_or(|public| *public == *it.public_key().raw))
    };
    let Some(own) = chain.iter().position(has_key) else {
        let what = format!("does not match the key in {}", key_file.display());
        return Err(wrong(
            certificate_file,
            what,
            "name the key for which this certificate was issued",
        ));
    };
    chain[..=own].rotate_right(1);
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}
