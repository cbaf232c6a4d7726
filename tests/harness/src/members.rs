//! The built-in store without nodes: members on threads of the test, each with a real etcd, on loopback addresses of their own.

use std::fs::File;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::unistd::Pid;
use quorate_guest::settings::create_key_file;
use quorate_store::etcd::status::{self, MemberStatus};
use quorate_store::etcd::url::Url;
use quorate_store::member::{self, Settings};
use tokio::sync::oneshot;

use crate::{age, skip};

/// The machine about which [`Members::wait`] asks.
pub const MACHINE: &str = "test";
const NAMES: [&str; 3] = ["a", "b", "c"];
const TIMEOUT: Duration = Duration::from_secs(90);

/// Three members; dropped, they end.
pub struct Members {
    pub url: String,
    running: [Option<(oneshot::Sender<()>, JoinHandle<()>)>; 3],
    has_witness: bool,
    pub directory: tempfile::TempDir,
}

impl Members {
    /// The last one is a witness if it `has_witness`. `None`: not possible here, and said so.
    pub async fn start(has_witness: bool) -> Option<Members> {
        if let Err(error) = member::program() {
            skip(&error.to_string());
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("store.key");
        create_key_file(&key).unwrap();
        // Tests run side by side.
        let random = std::fs::read(&key).map(|key| blake3::hash(&key)).unwrap();
        let [x, y, ..] = random.as_bytes();
        let members = [0, 1, 2].map(|at| format!("{}=127.{x}.{y}.{}", NAMES[at], at + 2));
        let mut members = Members {
            url: format!("etcd://{}?key_file={}", members.join(","), key.display()),
            running: Default::default(),
            has_witness,
            directory,
        };
        std::fs::create_dir(members.state_dir(0)).unwrap();
        File::create(member::found_file(&members.state_dir(0), MACHINE)).unwrap();
        (0..3).for_each(|at| members.run(at));
        members.wait_all().await;
        Some(members)
    }

    pub fn etcd_to_age(&self, at: usize) -> age::Etcd {
        age::Etcd {
            directory: self.state_dir(at).join(format!("{MACHINE}.store")),
            address: Url::parse(&self.url).unwrap().members[at].address.to_string(),
            enter: String::new(),
        }
    }

    /// Gives the store a year's revisions.
    pub async fn age(&mut self) -> [age::Etcd; 3] {
        let all = [0, 1, 2].map(|at| self.etcd_to_age(at));
        all[2].compact();
        (0..3).for_each(|at| self.stop(at));
        age::add_revisions(&all);
        (0..3).for_each(|at| self.run(at));
        self.wait_all().await;
        assert!(all[0].revision("current") >= age::YEAR);
        all
    }

    /// Also the directory of the guest's files.
    pub fn state_dir(&self, at: usize) -> PathBuf {
        self.directory.path().join(NAMES[at])
    }

    /// The URL of a member's archive, as an SQLite store.
    pub fn archive(&self, at: usize) -> String {
        member::archive_url(&self.state_dir(at), MACHINE)
    }

    /// The process of a member's etcd.
    pub fn etcd(&self, at: usize) -> Pid {
        let wanted = format!("ETCD_DATA_DIR={}/", self.state_dir(at).display());
        let is_it =
            |pid: &i32| std::fs::read_to_string(format!("/proc/{pid}/environ")).is_ok_and(|it| it.contains(&wanted));
        let entries = std::fs::read_dir("/proc").unwrap().flatten();
        let mut pids = entries.filter_map(|it| it.file_name().to_str()?.parse().ok());
        Pid::from_raw(pids.find(is_it).unwrap())
    }

    pub fn run(&mut self, at: usize) {
        let settings = Settings {
            url: Url::parse(&self.url).unwrap(),
            name: NAMES[at].to_owned(),
            machine: MACHINE.to_owned(),
            state_dir: self.state_dir(at),
            guest_files: (at < 2 || !self.has_witness).then(|| self.state_dir(at)),
            revised_at: 0,
        };
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            let ended = runtime.block_on(member::run(settings, || (), async { drop(stopped.await) }));
            assert!(matches!(ended, Ok(()) | Err(member::MemberError::Removed)), "{ended:?}");
        });
        self.running[at] = Some((stop, thread));
    }

    /// Returns when the member's files rest, as after the end of a process: SQLite's threads close theirs a moment after the member
    /// has ended. The test must not have one of them open.
    pub fn stop(&mut self, at: usize) {
        self.end(at);
        let (begun, directory) = (Instant::now(), self.state_dir(at));
        let open_file = || {
            let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            let mut files = descriptors.filter_map(|it| std::fs::read_link(it.path()).ok());
            files.find(|file| file.starts_with(&directory) && *file != directory)
        };
        while let Some(file) = open_file() {
            assert!(begun.elapsed() < TIMEOUT, "{} stays open", file.display());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn end(&mut self, at: usize) {
        if let Some((stop, thread)) = self.running[at].take() {
            drop(stop);
            let ended = thread.join();
            assert!(ended.is_ok() || std::thread::panicking());
        }
    }

    /// Waits until what the members say fits `condition`.
    pub async fn wait(&self, what: &str, condition: impl Fn(&[MemberStatus]) -> bool) {
        let begun = Instant::now();
        loop {
            let members = status::members(&self.url, MACHINE).await.unwrap();
            if condition(&members) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "waited for {what}: {members:#?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub async fn wait_all(&self) {
        let votes = |it: &MemberStatus| it.state.is_up() && it.voters.len() == 3;
        self.wait("all members to vote", |all| all.iter().all(votes)).await;
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        (0..3).for_each(|at| self.end(at));
    }
}
