//! The store in PostgreSQL over TLS, and what is refused.

use harness::postgres::{Options, Postgres};
use quorate_protocol::log::LogError;
use quorate_store::{Missing, migrate, open};

use crate::suite::{self, Place, TIMEOUT};

/// A server at 127.0.0.1, whose certificate is for that address. Who comes without TLS and a certificate is sent away.
fn encrypted() -> Option<Postgres> {
    Postgres::start_or_skip(Options {
        listen: vec!["127.0.0.1".to_owned(), "127.0.0.2".to_owned()],
        tls: Some("IP:127.0.0.1".to_owned()),
        ..Options::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-all"]
async fn conforms_over_tls() {
    let Some(postgres) = encrypted() else { return };
    let url = format!("{}&sslmode=verify-full", postgres.tls_url("127.0.0.1"));
    migrate(&url, TIMEOUT).await.unwrap();
    let place = Place::new(&url);
    let _open = place.begun("encrypted").await;
    let sessions =
        "SELECT count(*) > 0, bool_and(ssl), min(s.version) FROM pg_stat_ssl s JOIN pg_stat_activity a USING (pid)
        WHERE a.application_name = 'quorate'";
    assert_eq!(postgres.psql(sessions).as_deref(), Ok("t|t|TLSv1.3"));
    suite::run(&place).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_must_prove_what_the_url_asks() {
    let Some(postgres) = encrypted() else { return };
    let certificates = postgres.certificates();
    let own = certificates.parameters();
    let with_another_authority = own.replace("ca.crt", "client.crt");
    let without = format!("sslrootcert={}", certificates.file("ca", "crt").display());
    let try_it = async |host: &str, parameters: &str| {
        let url = format!("{}?{parameters}", postgres.tcp_url(host));
        match open(&url, "m", TIMEOUT, Missing::Refuse).await.unwrap_err() {
            LogError::Schema(_) => Ok(()), // it was let in, and found no tables
            LogError::Refused(why) => Err(why),
            other => panic!("{other}"),
        }
    };
    for (host, mode, parameters, refused) in [
        ("127.0.0.1", "verify-full", &own, None),
        ("127.0.0.2", "verify-full", &own, Some("not valid for")),
        ("127.0.0.2", "verify-ca", &own, None),
        ("127.0.0.2", "require", &own, None),
        ("127.0.0.1", "verify-ca", &with_another_authority, Some("UnknownIssuer")),
        (
            "127.0.0.1",
            "verify-full",
            &with_another_authority,
            Some("UnknownIssuer"),
        ),
        ("127.0.0.1", "verify-full", &without, Some("certificate")),
        ("127.0.0.1", "disable", &own, Some("sslmode")),
    ] {
        let result = try_it(host, &format!("sslmode={mode}&{parameters}")).await;
        match refused {
            None => assert_eq!(result, Ok(()), "{host} {mode}"),
            Some(why) => {
                let said = result.expect_err(&format!("{host} {mode} {parameters}"));
                assert!(said.contains(why), "{host} {mode}: {said}");
            }
        }
    }
}

/// Anybody can have a certificate of an authority that this host trusts: it proves nothing unless the name is looked at.
#[tokio::test]
async fn public_authorities_are_not_enough_without_the_name() {
    for how in [
        "sslmode=verify-ca",
        "sslmode=verify-ca&sslrootcert=system",
        "sslmode=require&sslrootcert=system",
    ] {
        let url = format!("postgresql://u@192.0.2.1/d?{how}");
        let refused = open(&url, "m", TIMEOUT, Missing::Refuse).await;
        assert!(
            matches!(&refused, Err(LogError::Url(why)) if why.contains("anybody can get")),
            "{how}: {refused:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_without_tls_is_refused_and_the_way_out_is_said() {
    let plain = Options {
        listen: vec!["127.0.0.1".to_owned()],
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(plain) else {
        return;
    };
    let url = format!("{}?sslmode=require", postgres.tcp_url("127.0.0.1"));
    let error = open(&url, "m", TIMEOUT, Missing::Refuse).await.unwrap_err();
    assert!(
        matches!(&error, LogError::Refused(why) if why.contains("sslmode=disable")),
        "{error}"
    );
}
