//! What can be wrong with a database's URL, and with the files that the URL or the environment names.

use std::path::PathBuf;

const ESCAPES: &str = "in a user, a password and parameters write @ as %40, / as %2F, ? as %3F and & as %26";

/// Why a URL cannot work. No message quotes what could be a part of a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // the messages explain the variants
pub enum UrlError {
    #[error("{ESCAPES}")]
    Unclear,
    #[error("the value of {0} is not UTF-8")]
    NotUtf8(String),
    #[error("the parameter {0:?} is unknown")]
    Unknown(String),
    #[error("a parameter after the password is unknown; {ESCAPES}")]
    UnknownAfterPassword,
    #[error("{0} is not supported, and would have no effect: remove it")]
    Unsupported(String),
    #[error("a parameter has no =")]
    NoValue,
    #[error("a parameter has no =; put a value with spaces in single quotes")]
    NoValueInPairs,
    #[error("a quote is not closed")]
    OpenQuote,
    #[error("quorate must write: remove target_session_attrs")]
    Standby,
    /// In the words of tokio-postgres.
    #[error("{0}")]
    Driver(String),

    #[error("neither ~/.pg_service.conf nor the system's pg_service.conf has the service {0:?}")]
    NoService(String),
    #[error("{}: {why}", file.display())]
    UnreadableServices { file: PathBuf, why: String },
    #[error("{}: a line has no =", .0.display())]
    ServiceLine(PathBuf),
    #[error("{}: {error}", file.display())]
    InService { file: PathBuf, error: Box<UrlError> },
    #[error("passfile: every user can access {}; run `chmod 600` on it", .0.display())]
    PublicPasswords(PathBuf),
    #[error("passfile: {} cannot be read: {why}", file.display())]
    UnreadablePasswords { file: PathBuf, why: String },
    #[error("~/.pgpass does not have one password for all hosts: name a file for this machine with passfile")]
    SeveralPasswords,

    #[error("this sslmode is not supported; write verify-full, verify-ca, require or disable")]
    TlsMode,
    #[error("{0} must be TLSv1.2 or TLSv1.3")]
    TlsVersion(String),
    #[error("ssl_min_protocol_version is above ssl_max_protocol_version")]
    NoTlsVersion,
    #[error(
        "anybody can get a certificate from an authority that this host trusts: set sslrootcert to the CA that signed the database's \
         certificate, or use sslmode=verify-full"
    )]
    PublicAuthority,
    #[error(
        "this host trusts no certificate authority (Debian: install ca-certificates); name the file of the one that signed the \
         database's certificate with sslrootcert"
    )]
    NoAuthority,
    #[error("sslrootcert has a broken certificate: {0}")]
    BrokenAuthority(String),
    #[error("sslrootcert: {0}")]
    Verifier(String),
    #[error("sslcert and sslkey must be set together: a certificate and its key")]
    HalfIdentity,
    #[error("{parameter}: {} {why}; {fix}", file.display())]
    TlsFile {
        parameter: &'static str,
        file: PathBuf,
        why: String,
        fix: &'static str,
    },
}
