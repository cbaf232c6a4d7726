//! A host's settings for the tests of this crate.

use std::fs;
use std::path::PathBuf;

use quorate_guest::settings::{ROOT_KEY, SharedSettings, create_key_file};
use tempfile::TempDir;

pub(crate) const CLUSTER: &str = "machine = 'door'
store = 'etcd://a=192.0.2.1:7200,b=192.0.2.2:7200,w=192.0.2.3:7200?key_file=secrets/store.key'
key_file = 'secrets/cluster.key'
node = [{ name = 'a', peer = '192.0.2.1:7100' }, { name = 'b', peer = '192.0.2.2:7100' }]
guest = { board = 'mps2-an385', firmware = 'guest.elf' }
network = { guest = '10.77.0.2/24', gateway = '10.77.0.1', external = ['203.0.113.10'] }
";

pub(crate) fn shared() -> SharedSettings {
    CLUSTER.parse().unwrap()
}

/// The directory of node a, and its node.toml.
pub(crate) fn host() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    for name in ["secrets", "state"] {
        fs::create_dir(at(name)).unwrap();
    }
    for name in ["secrets/cluster.key", "secrets/store.key", "secrets/node.key", ROOT_KEY] {
        create_key_file(&at(name)).unwrap();
    }
    fs::write(at("cluster.toml"), CLUSTER).unwrap();
    let file = at("node.toml");
    fs::write(&file, "node = 'a'\nstate_dir = 'state'\ntap.name = 'tap0'").unwrap();
    (directory, file)
}
