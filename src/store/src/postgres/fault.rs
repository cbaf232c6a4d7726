//! Classifies errors of the database: try again, try another host, or give up.

use std::error::Error as _;
use std::io;

use quorate_protocol::log::LogError;
use rustls::{AlertDescription, CertificateError};
use tokio_postgres::Error;

use super::licence;
use super::settings::with_source;
use crate::schema;

/// What to do about an error.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The statement certainly did nothing: run it again on the same connection.
    Again(String),
    /// The connection is of no use any more, or its database is not; the statement may have been carried out.
    Reconnect(String),
    /// A unique key is taken (23505).
    Conflict,
    /// Trying again does not help.
    Final(LogError),
}

/// Classify by SQLSTATE (PostgreSQL manual, appendix A); CockroachDB uses the same codes.
pub(super) fn classify(error: &Error) -> Fault {
    let text = with_source(error);
    match error.code() {
        Some(code) if !error.is_closed() => by_code(code.code(), &text),
        _ if text.contains("password missing") => Fault::Final(LogError::Refused(
            "it requires a password: write USER:PASSWORD@HOST in the URL, or name a file with passfile".to_owned(),
        )),
        _ => match tls_hint(error, &text) {
            Some(hint) => Fault::Final(LogError::Refused(format!("{text}. {hint}"))),
            None => Fault::Reconnect(text),
        },
    }
}

/// The connection leads to a pooler that lets clients share a session. Their prepared statements have the same names, so one node
/// would run the statements of another; and the settings that make a commit durable would be lost.
pub(super) fn pooled() -> Fault {
    Fault::Final(LogError::Url(
        "the store's URL leads to a connection pooler that shares sessions between its clients, such as PgBouncer with pool_mode = \
         transaction or statement, which mixes up the nodes' statements: name the database's own host and port, or set pool_mode = \
         session and keep server_reset_query = DISCARD ALL"
            .to_owned(),
    ))
}

/// What helps when the two sides do not agree on TLS; `None`: that is not what is wrong.
fn tls_hint(error: &Error, text: &str) -> Option<&'static str> {
    if text.contains("server does not support TLS") {
        return Some("Enable TLS on the server. On a private network, you can add sslmode=disable to the URL instead");
    }
    if text.contains("channel binding") {
        return Some("channel_binding=require needs TLS, and a login by password with scram-sha-256 in pg_hba.conf");
    }
    let error = error.source()?.downcast_ref::<io::Error>()?.get_ref()?;
    match error.downcast_ref::<rustls::Error>()? {
        // After a power cut a host's clock may be wrong until it has heard from a time server.
        rustls::Error::InvalidCertificate(why) if depends_on_the_clock(why) => None,
        rustls::Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        )
        | rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => Some(
            "Certificates must have RSA with at least 2048 bits, P-256, P-384 or Ed25519, and SHA-2: issue them with \
             `openssl req -newkey rsa:2048 -sha256`",
        ),
        rustls::Error::InvalidCertificate(_) => Some(
            "sslrootcert in the URL must be the authority that signed the database's certificate, and the certificate must be \
             for the host name in the URL; sslmode=require encrypts without checking the certificate",
        ),
        rustls::Error::AlertReceived(_) => {
            Some("The database refuses this client's certificate: look at sslcert and sslkey in the URL")
        }
        _ => None,
    }
}

fn depends_on_the_clock(why: &CertificateError) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        why,
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
    )
}

fn by_code(code: &str, text: &str) -> Fault {
    let said = format!("{text} (SQLSTATE {code})");
    let refused = |hint: &str| Fault::Final(LogError::Refused(format!("{said}. {hint}")));
    match code {
        "23505" => Fault::Conflict,
        // Serialization failure, deadlock, lock not available: rolled back.
        "40001" | "40P01" | "55P03" => Fault::Again(said),
        // Two CREATE ... IF NOT EXISTS at the same moment: one of them may hear that the table or its type exists.
        "42P07" | "42710" => Fault::Again(said),
        "42P01" | "42703" | "3F000" => Fault::Final(schema::missing(&format!("lacks a table or column ({said})"))),
        // A prepared statement is missing, or is there already: this is not the session that we began.
        "26000" | "42P05" => pooled(),
        // A transaction of another client ends soon; a new session would not help.
        licence::THROTTLED => {
            licence::refused(&said);
            Fault::Again(format!(
                "{said}. CockroachDB lacks a valid licence: {}",
                licence::REMEDY
            ))
        }
        "3D000" => Fault::Final(LogError::NoDatabase(format!("{said}. Create the database first"))),
        "42501" => refused(
            "GRANT the user SELECT, INSERT, UPDATE, DELETE on quorate's tables; to migrate, CREATE and USAGE on the schema",
        ),
        // CockroachDB's answer to a client without TLS.
        "08P01" if text.contains("SSL") => refused("Add sslmode=verify-full and sslrootcert=FILE to the URL"),
        _ => match &code[..code.len().min(2)] {
            "28" => refused(
                "Check user, password, certificate and sslmode in the URL, and the rules in the database's pg_hba.conf",
            ),
            "42" => refused("Is this PostgreSQL 12 or newer, or CockroachDB?"),
            "22" | "23" => refused("This should not happen: please report it"),
            // 40003 in doubt, 08 connection, 25006 now a standby, 53 out of connections or disk, 57 shutting down or
            // starting up or canceled, 58 I/O, XX internal, and whatever is not known: may pass, so keep trying.
            _ => Fault::Reconnect(said),
        },
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_wrong_clock_may_be_set_right() {
        assert!(depends_on_the_clock(&CertificateError::Expired));
        assert!(depends_on_the_clock(&CertificateError::NotValidYet));
        assert!(!depends_on_the_clock(&CertificateError::UnknownIssuer));
    }

    #[test]
    fn codes_mean_what_the_manual_says() {
        let is = |code: &str| by_code(code, "text");
        assert_eq!(is("23505"), Fault::Conflict);
        for code in ["40001", "40P01", "42P07", "42710"] {
            assert!(matches!(is(code), Fault::Again(_)), "{code}");
        }
        for code in [
            "40003", "08006", "57P01", "57P03", "57014", "25006", "53300", "53100", "XX000", "", "?",
        ] {
            assert!(matches!(is(code), Fault::Reconnect(_)), "{code}");
        }
        for code in ["28P01", "28000", "42501", "42601", "22003"] {
            assert!(matches!(is(code), Fault::Final(LogError::Refused(_))), "{code}");
        }
        for code in ["26000", "42P05"] {
            assert_eq!(is(code), pooled(), "{code}");
        }
        assert!(matches!(is("3D000"), Fault::Final(error @ LogError::NoDatabase(_)) if error.is_missing()));
        assert!(matches!(is("XXC02"), Fault::Again(text) if text.contains("enterprise.license")));
        assert!(matches!(is("42P01"), Fault::Final(LogError::Schema(text)) if text.contains("quorate db migrate")));
    }
}
