//! Certificates for a test's database: an authority, a server, a client. Made with openssl, valid for two days.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A folder with them.
#[derive(Debug, Clone)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// Make them in `folder`: the server's for `names` (as in `subjectAltName`), the client's for `user`.
    pub fn make(folder: &Path, names: &str, user: &str) -> Certificates {
        std::fs::create_dir_all(folder).unwrap();
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        let rsa = "-newkey rsa:2048 -nodes";
        let openssl = |arguments: String| {
            let mut command = Command::new("openssl");
            let output = command.args(arguments.split(' ')).current_dir(folder).output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "openssl {arguments}: {said}");
        };
        openssl(format!(
            "req -x509 {key} -days 2 -subj /CN=authority -keyout ca.key -out ca.crt"
        ));
        std::fs::write(folder.join("server.ext"), format!("subjectAltName = {names}\n")).unwrap();
        std::fs::write(folder.join("client.ext"), "extendedKeyUsage = clientAuth\n").unwrap();
        for (who, name, key) in [("server", "server", key), ("client", user, rsa)] {
            openssl(format!("req {key} -subj /CN={name} -keyout {who}.key -out {who}.csr"));
            openssl(format!(
                "x509 -req -in {who}.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -extfile {who}.ext -out {who}.crt"
            ));
        }
        // An RSA key in the form of PKCS #1, as CockroachDB makes them.
        openssl("rsa -traditional -in client.key -out client.key".to_owned());
        Certificates(folder.to_owned())
    }

    /// `ca`, `server` or `client`, with `crt` or `key`.
    pub fn file(&self, who: &str, what: &str) -> PathBuf {
        self.0.join(format!("{who}.{what}"))
    }

    /// Parameters of a database URL: trust the authority, and be the client.
    pub fn parameters(&self) -> String {
        format!(
            "sslrootcert={}&sslcert={}&sslkey={}",
            self.file("ca", "crt").display(),
            self.file("client", "crt").display(),
            self.file("client", "key").display()
        )
    }
}
