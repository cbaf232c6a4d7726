//! OpenSSL judges the provider, as its client and as its server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, ConnectionCommon, RootCertStore, ServerConfig, ServerConnection};

use super::*;

/// Files `NAME.key`, `NAME.ca` and `NAME.crt`. An authority and its certificate share a key.
struct Keys(tempfile::TempDir);

/// Stops with the test.
struct OpenSsl(Child);

impl Drop for OpenSsl {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Keys {
    fn new(names: &[&str]) -> Keys {
        let keys = Keys(tempfile::tempdir().unwrap());
        for name in names {
            let key = match name.starts_with("P-") {
                true => format!("ec -pkeyopt ec_paramgen_curve:{name}"),
                false => name.replace('-', ":"),
            };
            keys.run(&format!(
                "req -x509 -newkey {key} -nodes -subj /CN=ca -keyout {name}.key -out {name}.ca"
            ));
            keys.certify(name, "");
        }
        keys
    }

    /// The key of `name` signs a certificate for itself, as its own authority.
    fn certify(&self, name: &str, options: &str) {
        let extensions = "-addext subjectAltName=DNS:host -addext basicConstraints=CA:FALSE";
        self.run(&format!(
            "req -x509 -key {name}.key -CA {name}.ca -CAkey {name}.key -subj /CN=host {extensions} -out {name}.crt {options}"
        ));
    }

    fn start(&self, arguments: &str) -> OpenSsl {
        let mut command = Command::new("timeout");
        command.args(["60", "openssl"]).args(arguments.split_whitespace());
        command.current_dir(&self.0).stdin(Stdio::piped());
        OpenSsl(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap())
    }

    fn run(&self, arguments: &str) {
        assert!(self.start(arguments).0.wait().unwrap().success(), "openssl {arguments}");
    }

    fn certificate(&self, file: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.0.path().join(file)).unwrap()
    }

    fn key(&self, file: &str) -> PrivateKeyDer<'static> {
        PrivateKeyDer::from_pem_file(self.0.path().join(file)).unwrap()
    }

    fn roots(&self, name: &str) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate(&format!("{name}.ca"))).unwrap();
        Arc::new(roots)
    }

    /// Both sides prove the key of `name`.
    fn sides(&self, name: &str, provider: CryptoProvider) -> (ClientConnection, ServerConnection) {
        let (provider, chain) = (Arc::new(provider), vec![self.certificate(&format!("{name}.crt"))]);
        let key = || self.key(&format!("{name}.key"));
        let client = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let client = client.unwrap().with_root_certificates(self.roots(name));
        let client = client.with_client_auth_cert(chain.clone(), key()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(self.roots(name), provider.clone());
        let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let server = server.unwrap().with_client_cert_verifier(clients.build().unwrap());
        (
            ClientConnection::new(client.into(), "host".try_into().unwrap()).unwrap(),
            ServerConnection::new(server.with_single_cert(chain, key()).unwrap().into()).unwrap(),
        )
    }

    /// Several records go each way, once to `s_server` and once from `s_client`, which both get the `options`.
    fn talk(&self, name: &str, provider: CryptoProvider, options: &str) {
        let (mut client, mut server) = self.sides(name, provider);
        let options = format!("-key {name}.key -cert {name}.crt -CAfile {name}.ca -verify_return_error {options}");
        let text = b"never odd or even".repeat(3000);

        let mut openssl = self.start(&format!("s_server -accept 127.0.0.1:0 -naccept 1 -Verify 1 {options}"));
        let mut said = BufReader::new(openssl.0.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let address = said.find_map(|line| Some(line.strip_prefix("ACCEPT ")?.to_owned()));
        let mut socket = TcpStream::connect(address.unwrap()).unwrap();
        let mut stream = rustls::Stream::new(&mut client, &mut socket);
        stream.write_all(&[&text[..], b"\n"].concat()).expect(&options);
        assert!(said.any(|line| line.as_bytes() == text), "{options}");
        openssl.0.stdin.as_mut().unwrap().write_all(&text).unwrap();
        assert!(read(&mut stream, text.len()) == text, "{options}");

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut openssl = self.start(&format!(
            "s_client -connect {address} -quiet -verify_hostname host {options}"
        ));
        openssl.0.stdin.as_mut().unwrap().write_all(&text).unwrap();
        let mut socket = listener.accept().unwrap().0;
        let mut stream = rustls::Stream::new(&mut server, &mut socket);
        assert!(read(&mut stream, text.len()) == text, "{options}");
        stream.write_all(&text).unwrap();
        assert!(
            read(openssl.0.stdout.as_mut().unwrap(), text.len()) == text,
            "{options}"
        );
    }
}

fn read(from: &mut impl Read, bytes: usize) -> Vec<u8> {
    let mut text = vec![0; bytes];
    from.read_exact(&mut text).unwrap();
    text
}

fn with_suite(suite: SupportedCipherSuite) -> (&'static str, CryptoProvider) {
    let name = match suite.usable_for_signature_algorithm(rustls::SignatureAlgorithm::ED25519) {
        true => "ed25519",
        false => "rsa-2048",
    };
    let mut provider = provider(true);
    provider.cipher_suites = vec![suite];
    (name, provider)
}

#[test]
fn openssl_speaks_each_suite_and_each_group() {
    let keys = Keys::new(&["ed25519", "rsa-2048"]);
    let suites = provider(false).cipher_suites;
    let names = |all: &[SupportedCipherSuite]| {
        std::collections::BTreeSet::from_iter(all.iter().map(|it| u16::from(it.suite())))
    };
    assert_eq!(names(&suites), names(rustls_graviola::suites::ALL_CIPHER_SUITES));
    for (name, provider) in suites.into_iter().map(with_suite) {
        keys.talk(name, provider, "");
    }
    for group in ["X25519", "P-256", "P-384"] {
        for version in ["-tls1_2", "-tls1_3"] {
            keys.talk("ed25519", provider(true), &format!("{version} -groups {group}"));
        }
    }
}

#[test]
fn openssl_and_the_provider_accept_each_others_signatures() {
    let keys = Keys::new(&["P-256", "P-384", "rsa-2048"]);
    for hash in ["SHA256", "SHA384", "SHA512"] {
        for curve in ["P-256", "P-384"] {
            keys.certify(curve, &format!("-{hash}"));
            keys.talk(curve, provider(true), if hash == "SHA384" { "-tls1_2" } else { "" });
        }
        keys.certify("rsa-2048", &format!("-{hash}"));
        keys.talk("rsa-2048", provider(true), &format!("-tls1_2 -sigalgs RSA+{hash}"));
        keys.certify(
            "rsa-2048",
            &format!("-{hash} -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"),
        );
        keys.talk("rsa-2048", provider(true), &format!("-sigalgs RSA-PSS+{hash}"));
    }
}

#[test]
fn a_key_loads_in_each_form_and_only_its_own_signatures_count() {
    let (keys, provider) = (
        Keys::new(&["ed25519", "P-256", "P-384", "rsa-2048", "rsa-1024", "P-521"]),
        provider(true),
    );
    for name in ["rsa-1024", "P-521"] {
        assert!(
            provider
                .key_provider
                .load_private_key(keys.key(&format!("{name}.key")))
                .is_err()
        );
    }
    let schemes = signatures::ALGORITHMS.mapping;
    for name in ["ed25519", "P-256", "P-384", "rsa-2048"] {
        let form = if name == "ed25519" { "" } else { "-traditional" };
        keys.run(&format!("pkey -in {name}.key {form} -out other.key"));
        let key = provider.key_provider.load_private_key(keys.key("other.key")).unwrap();
        let der = keys.certificate(&format!("{name}.crt"));
        let certificate = x509_parser::parse_x509_certificate(&der).unwrap().1;
        assert_eq!(*key.public_key().unwrap(), *certificate.public_key().raw, "{name}");
        let public = &certificate.public_key().subject_public_key.data;
        for signer in schemes.iter().filter_map(|(scheme, _)| key.choose_scheme(&[*scheme])) {
            let signature = signer.sign(b"yes").unwrap();
            let mut altered = signature.clone();
            altered[20] ^= 1;
            for (scheme, algorithms) in schemes {
                let holds = |message: &[u8], signature: &[u8]| {
                    algorithms[0].verify_signature(public, message, signature).is_ok()
                };
                assert_eq!(
                    holds(b"yes", &signature),
                    *scheme == signer.scheme(),
                    "{name} {scheme:?}"
                );
                assert!(!holds(b"no", &signature) && !holds(b"yes", &altered) && !holds(b"yes", &[]));
            }
        }
    }
}

#[test]
fn an_invalid_share_of_a_key_is_refused() {
    for group in exchange::GROUPS {
        let share = group.start().unwrap().pub_key().to_vec();
        let mut invalid = vec![vec![], vec![0], vec![0; share.len()], share[1..].to_vec()];
        if share.len() > 32 {
            let compressed = [&[2], &share[1..=share.len() / 2]].concat();
            let beside_the_curve = [&share[..share.len() - 1], &[!share[share.len() - 1]]].concat();
            invalid.extend([compressed, beside_the_curve]);
        }
        assert!(group.start().unwrap().complete(&share).is_ok());
        for share in invalid {
            assert!(group.start().unwrap().complete(&share).is_err(), "{group:?} {share:?}");
        }
    }
}

fn sent<Side>(from: &mut ConnectionCommon<Side>) -> Vec<u8> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    bytes
}

fn receive<Side>(to: &mut ConnectionCommon<Side>, mut bytes: &[u8]) -> Result<(), rustls::Error> {
    while !bytes.is_empty() {
        to.read_tls(&mut bytes).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn a_record_that_is_altered_short_or_repeated_is_refused() {
    let keys = Keys::new(&["ed25519"]);
    let damages: [fn(&mut Vec<u8>); 4] = [
        |record| record[5] ^= 1,
        |record| *record.last_mut().unwrap() ^= 1,
        |record| *record = vec![23, 3, 3, 0, 3, 1, 2, 3],
        |record| record.extend_from_within(..),
    ];
    for suite in provider(true).cipher_suites {
        for damage in damages {
            let ("ed25519", provider) = with_suite(suite) else {
                continue;
            };
            let (mut client, mut server) = keys.sides("ed25519", provider);
            while client.is_handshaking() || server.is_handshaking() {
                receive(&mut server, &sent(&mut client)).unwrap();
                receive(&mut client, &sent(&mut server)).unwrap();
            }
            client.writer().write_all(b"a text").unwrap();
            let mut record = sent(&mut client);
            damage(&mut record);
            assert_eq!(
                receive(&mut server, &record),
                Err(rustls::Error::DecryptError),
                "{suite:?}"
            );
        }
    }
}

#[test]
fn a_host_without_aes_prefers_chacha() {
    let first = |prefers_aes| provider(prefers_aes).cipher_suites[0].suite();
    assert_eq!(first(false), CipherSuite::TLS13_CHACHA20_POLY1305_SHA256);
    assert_eq!(first(true), CipherSuite::TLS13_AES_128_GCM_SHA256);
}
