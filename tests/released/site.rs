//! Two machines in one database, and a program to run them: `door` (Cortex-M0, one node) and `tiny` (arm64 with a disk, three nodes).
//! Their guests are in `tests/released/guests`. A test runs in a network namespace of its own.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use harness::postgres::{Options, Postgres, signal};
use serde_json::Value;
use tempfile::TempDir;

use crate::FOLDER;

pub const RELEASES: [&str; 6] = ["9885944", "d552e9f", "3d90b67", "a07745f", "d122213", "d45aa68"];
pub const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");
/// The store in the settings of a recording.
pub const SQLITE: &str = "sqlite:../machines.db";
/// The machine that `quorate init` makes, in `installed.rs`.
pub const INSTALLED: &str = "pc";
/// Longer than anything takes on a loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    Sqlite,
    Postgres,
}

pub struct Site {
    pub folder: TempDir,
    pub program: PathBuf,
    pub postgres: Option<Postgres>,
}

/// The running nodes of a machine. They are killed when this is dropped.
pub struct Nodes<'a> {
    site: &'a Site,
    machine: &'a str,
    processes: Vec<Child>,
}

pub fn nodes_of(machine: &str) -> &'static [&'static str] {
    match machine {
        "tiny" | "quiet" | "asked" => &["a", "b", "c"],
        _ => &["a"],
    }
}

fn settings_of(machine: &str, node: &str) -> String {
    match machine {
        INSTALLED => format!("/etc/quorate/{machine}/node.toml"),
        _ => format!("{node}.toml"),
    }
}

/// Runs a tool, which must succeed.
pub fn tool(folder: &Path, line: &str) -> String {
    let mut words = line.split(' ');
    let done = Command::new(words.next().unwrap())
        .args(words)
        .current_dir(folder)
        .output();
    let done = done.unwrap_or_else(|error| panic!("{line}: {error}"));
    assert!(done.status.success(), "{line}: {}", said(&done));
    String::from_utf8(done.stdout).unwrap()
}

/// Both of its outputs.
pub fn said(done: &Output) -> String {
    String::from_utf8_lossy(&[&done.stdout[..], &done.stderr].concat()).into_owned()
}

/// Waits until `look` finds something; its error says what is missing.
pub fn until<T>(mut look: impl FnMut() -> Result<T, String>) -> T {
    let begun = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(missing) => assert!(begun.elapsed() < TIMEOUT, "{missing}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Site {
    /// An empty folder and an empty database, or `None` where that is not possible.
    pub fn empty(program: &Path, database: Database) -> Option<Site> {
        quorate_demo::topology::isolate()
            .map_err(|error| harness::skip(&error.to_string()))
            .ok()?;
        tool(Path::new("/"), "ip link set lo up");
        for node in nodes_of("tiny") {
            tool(Path::new("/"), &format!("ip tuntap add vm-{node} mode tap"));
            tool(Path::new("/"), &format!("ip link set vm-{node} up"));
        }
        let postgres = match database {
            Database::Sqlite => None,
            Database::Postgres => Some(Postgres::start_or_skip(Options::default())?),
        };
        Some(Site {
            folder: tempfile::tempdir().unwrap(),
            program: program.to_owned(),
            postgres,
        })
    }

    /// The machines as `release` left them, with this program.
    pub fn of(release: &str, database: Database) -> Option<Site> {
        let site = Site::empty(Path::new(PROGRAM), database)?;
        site.unpack(&format!("{release}/machines.tar.gz"));
        for machine in ["door", "tiny"] {
            if database == Database::Postgres {
                site.forget(machine); // the nodes remember the log in SQLite
            }
            site.edit(&format!("{machine}/cluster.toml"), SQLITE, &site.store());
        }
        if let Some(postgres) = &site.postgres {
            postgres
                .psql(&format!("\\i {}", site.path("machines.sql").display()))
                .unwrap();
        }
        site.age_heartbeats();
        Some(site)
    }

    pub fn unpack(&self, recording: &str) {
        fs::copy(format!("{FOLDER}/{recording}"), self.path("archive")).unwrap();
        tool(self.folder.path(), "tar -xzf archive --no-same-owner");
    }

    /// The recorded nodes count as stopped, whatever this host's clock says.
    pub fn age_heartbeats(&self) {
        self.sql("UPDATE heartbeat SET written = '2000-01-01 00:00:00'");
    }

    /// Empties the folders of the nodes.
    pub fn forget(&self, machine: &str) {
        for node in nodes_of(machine) {
            let state = self.path(&format!("{machine}/{node}"));
            fs::remove_dir_all(&state).unwrap();
            fs::create_dir(state).unwrap();
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn edit(&self, file: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(file)).unwrap();
        assert!(text.contains(old), "{file} has no {old}");
        fs::write(self.path(file), text.replace(old, new)).unwrap();
    }

    /// The database, as cluster.toml names it.
    pub fn store(&self) -> String {
        self.postgres.as_ref().map_or(SQLITE.to_owned(), Postgres::url)
    }

    /// Runs a statement; returns the first column of its rows, which must be text.
    pub fn sql(&self, statement: &str) -> Vec<String> {
        if let Some(postgres) = &self.postgres {
            return postgres.psql(statement).unwrap().lines().map(str::to_owned).collect();
        }
        self.sql_in("machines.db", statement)
    }

    /// The same in an SQLite file.
    pub fn sql_in(&self, file: &str, statement: &str) -> Vec<String> {
        let file = rusqlite::Connection::open(self.path(file)).unwrap();
        let mut statement = file.prepare(statement).unwrap();
        let rows = statement.query_map([], |row| row.get(0)).unwrap();
        rows.map(Result::unwrap).collect()
    }

    /// The program with the words of `line`, in the folder of `machine`. It finds no other program on PATH, unless it needs etcd.
    pub fn command(&self, machine: &str, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).current_dir(self.path(machine));
        command.env_remove("TMPDIR").stdin(Stdio::null());
        if machine != INSTALLED {
            command.env("PATH", "");
        }
        command
    }

    /// Runs a command with the settings of the first node.
    pub fn attempt(&self, machine: &str, line: &str) -> Output {
        self.command(machine, &format!("-c {} {line}", settings_of(machine, "a")))
            .output()
            .unwrap()
    }

    /// The same; it must end with `code`. Returns what it said.
    pub fn ends(&self, machine: &str, line: &str, code: i32) -> String {
        let done = self.attempt(machine, line);
        assert_eq!(done.status.code(), Some(code), "{line}: {}", said(&done));
        said(&done)
    }

    fn start_node(&self, machine: &str, node: &str) -> Child {
        let log = File::create(self.path(&format!("{machine}-{node}.log"))).unwrap();
        let mut command = self.command(machine, &format!("-c {} run", settings_of(machine, node)));
        command.stderr(log).spawn().unwrap()
    }

    /// Starts all nodes of `machine`, and waits until they are ready.
    pub fn start<'a>(&'a self, machine: &'a str) -> Nodes<'a> {
        let mut nodes = Nodes {
            site: self,
            machine,
            processes: Vec::from_iter(nodes_of(machine).iter().map(|node| self.start_node(machine, node))),
        };
        nodes.wait_until_ready();
        nodes
    }
}

impl Nodes<'_> {
    fn wait_until_ready(&mut self) {
        self.wait_for("all are ready", |status| {
            let nodes = status["nodes"].as_array().unwrap();
            nodes.iter().all(|node| node["state"] == "ready")
        });
    }

    /// Kills the last node, and starts it again.
    pub fn restart_last(&mut self) {
        let mut last = self.processes.pop().unwrap();
        last.kill().unwrap();
        last.wait().unwrap();
        self.wait_for("the loss", |status| {
            status["nodes"].as_array().unwrap().last().unwrap()["state"] != "ready"
        });
        let node = nodes_of(self.machine).last().unwrap();
        self.processes.push(self.site.start_node(self.machine, node));
        self.wait_until_ready();
    }

    /// The nodes run this program in the place of a release. Afterwards, the log names this program.
    pub fn record_version(&mut self) {
        self.site.ends(self.machine, "upgrade --try --wait 60", 0);
        self.site.ends(self.machine, "upgrade --wait 60", 0);
        self.wait_for("this version", |status| {
            status["upgrade"]["version"] == env!("CARGO_PKG_VERSION")
        });
        self.wait_until_ready();
    }

    /// Waits until the first node's status is as `wanted`, and returns it.
    pub fn wait_for(&mut self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let (site, machine) = (self.site, self.machine);
        until(|| {
            for (process, node) in self.processes.iter_mut().zip(nodes_of(machine)) {
                let log = || fs::read_to_string(site.path(&format!("{machine}-{node}.log"))).unwrap();
                assert!(process.try_wait().unwrap().is_none(), "{node} has ended:\n{}", log());
            }
            let done = site.attempt(machine, "status --json");
            let status = serde_json::from_slice(&done.stdout).ok().filter(&wanted);
            status.ok_or_else(|| format!("{what}: {}", said(&done)))
        })
    }

    /// Types a byte; the guest must answer with the line `answer`.
    pub fn type_in(&self, key: u8, answer: &str) {
        let (shown, mut console) = (
            self.site.path("console"),
            self.site
                .command(self.machine, &format!("-c {} console", settings_of(self.machine, "a"))),
        );
        let console = console.stdin(Stdio::piped()).stdout(File::create(&shown).unwrap());
        let mut console = console.spawn().unwrap();
        console.stdin.as_mut().unwrap().write_all(&[key]).unwrap();
        let end = format!("{}\n", char::from(key));
        let text = until(|| match fs::read_to_string(&shown).unwrap() {
            text if text.ends_with(&end) => Ok(text),
            text => Err(format!("the guest of {} said only {text:?}", self.machine)),
        });
        console.kill().unwrap();
        console.wait().unwrap();
        assert_eq!(text.lines().last(), Some(answer), "{}", self.machine);
    }

    /// Waits until the nodes have agreed on a checkpoint of all that has happened.
    pub fn checkpoint(&mut self) {
        let applied = self.wait_for("a status", |_| true)["applied"].as_u64();
        self.wait_for("a checkpoint", |status| {
            status["checkpoint"]["index"].as_u64() > applied
        });
    }

    /// Stops the nodes as an operator does.
    pub fn stop(mut self) {
        self.processes.iter().for_each(|process| signal("-INT", process.id()));
        for process in &mut self.processes {
            assert!(until(|| process.try_wait().unwrap().ok_or("a node runs on".to_owned())).success());
        }
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill(); // it may have ended
            let _ = process.wait();
        }
    }
}
