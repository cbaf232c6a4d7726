//! Connection strings and certificates, beside psql.

use harness::postgres::{Options, Postgres};

use crate::Site;

/// `q` logs in with a password, `postgres` with a certificate.
struct Server {
    site: Site,
    postgres: Postgres,
}

impl Server {
    fn start() -> Option<Server> {
        let options = Options {
            listen: vec!["127.0.0.1".to_owned()],
            tls: Some("IP:127.0.0.1".to_owned()),
            ..Options::default()
        };
        let mut server = Server {
            postgres: Postgres::start_or_skip(options)?,
            site: Site::new(),
        };
        server
            .postgres
            .psql("CREATE USER q SUPERUSER PASSWORD 'hush:hush?'; CREATE USER \"q@corp\" SUPERUSER PASSWORD 'hush ''a'")
            .unwrap();
        let rules = "local all all trust\nhostssl all postgres all cert\nhost all all all scram-sha-256\n";
        std::fs::write(server.postgres.psql("SHOW hba_file").unwrap(), rules).unwrap();
        server.restart("cp $TLS/ca.* .");
        Some(server)
    }

    fn restart(&mut self, script: &str) {
        self.site.sh(&format!(
            "TLS={:?}\n{script}",
            self.postgres.certificates().file("ca", "crt").parent().unwrap()
        ));
        self.postgres.stop();
        self.postgres.start();
    }

    fn quorate(&self, before: &str, url: &str) -> Result<String, String> {
        let said = self.site.run(&format!(
            "P={}; {before} quorate db migrate --timeout 30 --store \"{url}\" 2>&1",
            self.postgres.port()
        ));
        assert!(!format!("{said:?}").contains("hush"), "{said:?}");
        said
    }

    /// `before` the command stand variables, or other commands.
    fn both(&self, before: &str, url: &str, works: bool) {
        let psql = self.site.run(&format!(
            "P={}; {before} psql -Xw -c 'SELECT 1' \"{url}\"",
            self.postgres.port()
        ));
        let ours = self.quorate(before, url);
        assert_eq!(
            (psql.is_ok(), ours.is_ok()),
            (works, works),
            "{before} {url}\n{psql:?}\n{ours:?}"
        );
    }
}

const URL: &str = "postgresql://q:hush:hush?@localhost:$P/postgres";

#[test]
fn a_connection_string_works_where_psql_takes_it() {
    let Some(server) = Server::start() else { return };
    server
        .site
        .sh("umask 77; printf '# remark\\r\\nother:*:*:*:no\\r\\nlocalhost:*:postgres:q:hush\\\\:hush?\\r\\n' >pass");
    let (bare, service) = (
        "postgresql://q@localhost:$P/postgres",
        "printf '[s]\\nhost=localhost\\nuser=q\\ndbname=postgres\\n' >.pg_service.conf;",
    );
    for (before, url, works) in [
        ("", URL, true),
        ("", "postgres://q:hush%3Ahush%3F@localhost/postgres?port=$P", true),
        (
            "",
            "postgresql:///postgres?host=localhost,127.0.0.1&port=$P,$P&user=q&password=hush:hush?",
            true,
        ),
        (
            "",
            "postgresql://localhost:$P/postgres?user=q@corp&password=hush%20'a",
            true,
        ),
        (
            "",
            "host=localhost port = $P user=q@corp password='hush \\'a' dbname=postgres",
            true,
        ),
        (
            "",
            "hostaddr=127.0.0.1 port=$P user=q passfile=x password=hush:hush? dbname=postgres",
            true,
        ),
        ("", "host=localhost port=$P user=q password=hush dbname=postgres", false),
        ("", "host=localhost port=$P password=a hush", false),
        ("", "host=localhost port=$P password=a hush=b", false),
        ("", bare, false),
        ("", &format!("{bare}?passfile=pass"), true),
        ("PGPASSWORD=hush:hush?", bare, true),
        (
            "PGPASSFILE=pass PGHOST=localhost PGPORT=$P PGUSER=q PGDATABASE=postgres",
            "postgresql://",
            true,
        ),
        ("cp -p pass .pgpass;", bare, true),
        (service, "service=s port=$P", true),
    ] {
        server.both(before, url, works);
    }
    for (parameters, works) in [
        ("channel_binding=require", true),
        ("channel_binding=require&sslmode=verify-ca&sslrootcert=ca.crt", true),
        ("channel_binding=require&sslmode=disable", false),
        (
            "sslmode=prefer&gssencmode=disable&client_encoding=utf8&keepalives_count=3&target_session_attrs=primary",
            true,
        ),
        (
            "ssl=true&ssl_min_protocol_version=TLSv1.3&sslsni=0&options=-c%20work_mem%3D5MB",
            true,
        ),
        ("sslmode=verify-ca", false),
        ("nonsense=1", false),
    ] {
        server.both("", &format!("{URL}?{parameters}"), works);
    }
    server.both(
        "mkdir -p .postgresql; cp ca.crt .postgresql/root.crt;",
        &format!("{URL}?sslmode=verify-ca"),
        true,
    );
}

/// `issue NAME COMMON_NAME ISSUER [EXTENSIONS]` makes a certificate of version 1 unless it has extensions; `own` signs itself.
const OPENSSL: &str = r#"KEY='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    issue() {
        printf "${4:-}" >ext; openssl req $KEY -subj /CN=$2 -keyout $1.key -out csr
        openssl x509 -req -text -in csr -days ${DAYS:-2} -CA $3.crt -CAkey $3.key -CAcreateserial ${4:+-extfile ext} -out $1.crt
    }
    own() { openssl req -x509 -text $KEY -subj /CN=$2 -keyout $1.key -out $1.crt; }
    through() { issue m middle ca "$1"; issue s localhost m; cat m.crt >>s.crt; }
    cp ca.crt root.crt"#;

#[test]
#[ignore = "make test-all"]
fn a_servers_certificate_counts_where_psql_believes_it() {
    let Some(mut server) = Server::start() else { return };
    for (make, has_chain, has_name) in [
        ("own s localhost; cp s.crt root.crt", true, true),
        ("own s localhost; own root localhost", false, false),
        ("KEY='-newkey rsa:2048 -nodes' issue s localhost ca", true, true),
        ("issue s LOCALHOST ca extendedKeyUsage=serverAuth", true, true),
        ("issue s other ca", true, false),
        ("issue s localhost ca subjectAltName=DNS:other", true, false),
        (
            "issue s localhost ca 'basicConstraints=CA:TRUE\\nextendedKeyUsage=clientAuth'",
            false,
            false,
        ),
        (
            "own forged authority; issue s localhost forged; cat forged.crt >>s.crt",
            false,
            false,
        ),
        ("through basicConstraints=CA:TRUE", true, true),
        ("through basicConstraints=CA:FALSE", false, false),
        ("through ''", false, false),
        (
            "through 'basicConstraints=CA:TRUE\\nkeyUsage=digitalSignature'",
            false,
            false,
        ),
    ] {
        println!("{make}");
        server.restart(&format!(
            "{OPENSSL}\n{make}; cat s.crt >$TLS/server.crt; cat s.key >$TLS/server.key"
        ));
        server.both("", &format!("{URL}?sslmode=require&channel_binding=require"), true);
        server.both(
            "",
            &format!("{URL}?sslmode=verify-ca&sslrootcert=root.crt&ssl_max_protocol_version=TLSv1.2"),
            has_chain,
        );
        server.both("", &format!("{URL}?sslmode=verify-full&sslrootcert=root.crt"), has_name);
    }
    server.restart(&format!(
        "{OPENSSL}\nDAYS=-1 issue s localhost ca; cat s.crt >$TLS/server.crt; cat s.key >$TLS/server.key"
    ));
    let expired = format!(
        "P={}; quorate db migrate --timeout 5 --store \"{URL}?sslrootcert=root.crt\"",
        server.postgres.port()
    );
    crate::says(server.site.run(&expired), "Expired", "it has expired");
}

#[test]
fn a_clients_files_may_have_any_usual_form() {
    let Some(server) = Server::start() else { return };
    let url = "postgresql://postgres@127.0.0.1:$P/postgres?sslmode=verify-full&sslrootcert=root.crt&sslcert=c.crt&sslkey=c.key";
    for (change, refusal) in [
        ("true", None),
        ("sed -i '1s/^/\u{feff}/; s/$/\\r/' root.crt c.crt c.key", None),
        ("openssl pkey -in c.key -outform DER -out x; cat x >c.key", None),
        ("cat c.crt c.key >x; cat x >c.key; cat x >c.crt", None),
        ("cat ca.key >c.key", Some("sslcert: c.crt does not match")),
        (
            "openssl pkey -in c.key -aes128 -passout pass:word -out x; cat x >c.key",
            Some("sslkey: c.key|encrypted|openssl pkey"),
        ),
        ("sed -i '$d' root.crt", Some("sslrootcert: root.crt|cut off")),
    ] {
        server.site.sh(&format!("{OPENSSL}\nissue c postgres ca; {change}"));
        match refusal {
            None => server.both("", url, true),
            Some(words) => crate::says(server.quorate("", url), words, change),
        }
    }
}
