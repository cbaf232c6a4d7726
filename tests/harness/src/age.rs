//! Makes a built-in store look as after a year.

use std::path::PathBuf;
use std::process::Command;

use crate::shell::output;

/// A thousand entries a second, and as many revisions of etcd.
pub const YEAR: u64 = 1000 * 86_400 * 365;

/// One member's.
pub struct Etcd {
    /// MACHINE.store.
    pub directory: PathBuf,
    pub address: String,
    /// A command that runs its arguments in the member's network.
    pub enter: String,
}

impl Etcd {
    fn curl(&self, body: &str, path_and_options: &str) -> String {
        let Etcd {
            directory,
            address,
            enter,
        } = self;
        let curl = "curl -sS --noproxy '*' --max-time 60 --cacert ca.crt --cert member.crt --key member.key";
        let script =
            format!("cd {directory:?}/tls; printf '{body}' | {enter} {curl} https://{address}/{path_and_options}");
        output(Command::new("sh").args(["-c", &script])).unwrap()
    }

    /// Writes until Raft has a snapshot, which new members get instead of its whole log. Then the first revision is compacted.
    pub fn compact(&self) {
        let grpc = "--http2 -Z --data-binary @- -H content-type:application/grpc >/dev/null";
        self.curl(r"\0\0\0\0\5\12\3age", &format!("'etcdserverpb.KV/Put#[0-1000]' {grpc}"));
        self.curl(r"\0\0\0\0\4\10\1\20\1", &format!("etcdserverpb.KV/Compact {grpc}"));
    }

    /// The `current` one, or the one up to which it is `compact`.
    pub fn revision(&self, which: &str) -> u64 {
        let text = self.curl("", "metrics");
        let (_, rest) = text
            .split_once(&format!("\netcd_debugging_mvcc_{which}_revision "))
            .unwrap();
        rest.lines().next().unwrap().parse::<f64>().unwrap() as u64
    }
}

/// Puts a year into the record of [`Etcd::compact`], after which etcd goes on. All are stopped, and get the database of the last one.
pub fn add_revisions(all: &[Etcd]) {
    let files = Vec::from_iter(all.iter().map(|it| it.directory.join("etcd/member/snap/db")));
    let mut bytes = std::fs::read(files.last().unwrap()).unwrap();
    let values = Vec::from_iter((0..bytes.len()).filter(|at| bytes[..*at].ends_with(b"finishedCompactRev")));
    assert!(!values.is_empty(), "etcd has recorded no compaction");
    for at in values {
        bytes[at..at + 8].copy_from_slice(&YEAR.to_be_bytes());
    }
    files.iter().for_each(|file| std::fs::write(file, &bytes).unwrap());
}
