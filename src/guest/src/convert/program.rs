//! Lets the old program execute the end of its log.
//!
//! That program has no command to store a checkpoint, but `replay --fork` saves the machine at the log's end into a file. It never sees
//! the real database, whose tables may be too new for it. It gets an SQLite file with one checkpoint and the entries after it.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use machine::Definition;
use machine::state::old::OldAssembly;
use quorate_protocol::log::Index;
use quorate_store::old::{self, Excerpt, Named, OldStore};
use toml::{Table, Value};

use super::entry::{PAGE, Tail};
use super::{ConvertError, TIMEOUT, checkpoint};

/// Where packages put the versions, each in a folder.
const VERSIONS: &str = "/usr/lib/quorate";

/// The old program, and a private folder in which it has made empty tables.
pub(super) struct OldProgram {
    pub path: PathBuf,
    folder: tempfile::TempDir,
}

/// The installed programs that may be the old one: all but this one, if only root or this user may change them.
pub(super) fn installed() -> Vec<PathBuf> {
    let versions = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    let mut folders: Vec<PathBuf> = versions.map(|entry| entry.path()).collect();
    folders.sort();
    folders.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let user = nix::unistd::geteuid().as_raw();
    let is_safe = |path: &Path| {
        fs::metadata(path).is_ok_and(|found| found.mode() & 0o022 == 0 && [0, user].contains(&found.uid()))
    };
    let mut seen: Vec<PathBuf> = std::env::current_exe().into_iter().collect();
    let own = seen.len();
    for folder in folders.iter().filter(|folder| folder.is_absolute()) {
        if let Ok(program) = fs::canonicalize(folder.join("quorate"))
            && is_safe(&program)
            && program.parent().is_some_and(is_safe)
            && !seen.contains(&program)
        {
            seen.push(program);
        }
    }
    seen.split_off(own)
}

impl OldProgram {
    /// Checks that the program at `path` is the old one: all releases print the same version, but only that one makes tables of
    /// version 3. Its files go into `scratch`.
    pub(super) async fn probe(path: &Path, scratch: &Path) -> Result<OldProgram, ConvertError> {
        let folder = tempfile::Builder::new()
            .prefix("quorate-convert-")
            .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
            .tempdir_in(scratch)
            .map_err(file_error(scratch))?;
        let path = path.to_owned();
        let program = OldProgram { path, folder };
        program.run(&["db", "migrate", "--store", &program.url()].map(OsStr::new))?;
        let version = match OldStore::open(&program.url(), TIMEOUT).await? {
            Some(made) => made.version().await?,
            None => 0,
        };
        match version {
            old::SCHEMA_VERSION => Ok(program),
            _ => Err(program.failed(format!(
                "it is not the program of commit 9885944: its tables have version {version}, not 3"
            ))),
        }
    }

    /// The machine at the end of `tail`. `settings`: the node's file.
    pub(super) async fn execute(
        &self,
        old: (&OldStore, &Named),
        tail: &Tail,
        settings: &Path,
        definition: &Definition,
    ) -> Result<OldAssembly, ConvertError> {
        self.copy(old, tail).await?;
        let [node, fork] = ["node.toml", "fork"].map(|name| self.folder.path().join(name));
        fs::write(&node, self.settings(settings)?).map_err(file_error(&node))?;
        let last = tail.last.index.0.to_string();
        let mut arguments = ["replay", "--to", &last, "--fork", "converted"]
            .map(OsStr::new)
            .to_vec();
        arguments.extend([
            "--into".as_ref(),
            fork.as_os_str(),
            "--config".as_ref(),
            node.as_os_str(),
        ]);
        self.run(&arguments)?;
        let saved = fork.join("machine.quorate");
        let file = File::open(&saved).map_err(file_error(&saved))?;
        let length = file.metadata().map_err(file_error(&saved))?.len();
        OldAssembly::read(definition, BufReader::new(file), length).map_err(|error| {
            match checkpoint::refusal(tail.last.index, error) {
                ConvertError::Checkpoint { what, .. } => self.failed(format!("the machine that it saved: {what}")),
                other => other,
            }
        })
    }

    /// Copies the first entry, the checkpoint before `tail` and the entries from there on.
    async fn copy(&self, (store, machine): (&OldStore, &Named), tail: &Tail) -> Result<(), ConvertError> {
        let (path, base) = (self.database(), tail.base.index);
        let failed = |error: rusqlite::Error| file_error(&path)(io::Error::other(error));
        let excerpt = Excerpt::open(&path, &machine.name).map_err(failed)?;
        let mut rows = store.rows(machine, Index(0), 1).await?;
        while let Some(last) = rows.last().map(|row| row.index) {
            rows.iter().try_for_each(|row| excerpt.add_row(row)).map_err(failed)?;
            rows = store.rows(machine, last.next().max(base), PAGE).await?;
        }
        if base > Index(0) {
            excerpt
                .add_header(&store.header(machine, base).await?)
                .map_err(failed)?;
            let add = |block: &_| excerpt.add_block(base, block).map_err(failed);
            checkpoint::each_block((store, machine), base, add).await?;
        }
        excerpt.close().map_err(failed)
    }

    /// A node's file with the cluster's settings as they were written: the old program has other defaults, and compares them with its log.
    fn settings(&self, file: &Path) -> Result<String, ConvertError> {
        let mut node = read_table(file)?;
        let (mut cluster, file) = match node.remove("cluster") {
            Some(Value::Table(inside)) => (inside, file.to_owned()),
            named => {
                let named = named.as_ref().and_then(Value::as_str).unwrap_or("cluster.toml");
                let file = file.with_file_name(named);
                (read_table(&file)?, file)
            }
        };
        let file = std::path::absolute(&file).map_err(file_error(&file))?;
        anchor(&mut cluster, &file);
        cluster.insert("store".into(), self.url().into());
        node.retain(|key, _| key == "node");
        node.insert("state_dir".into(), ".".into());
        node.insert(
            "tap".into(),
            Table::from_iter([("name".into(), "unused".into())]).into(),
        );
        node.insert("cluster".into(), cluster.into());
        Ok(node.to_string())
    }

    fn database(&self) -> PathBuf {
        self.folder.path().join("old.db")
    }

    fn url(&self) -> String {
        format!("sqlite:{}", self.database().display())
    }

    fn run(&self, arguments: &[&OsStr]) -> Result<(), ConvertError> {
        let done = Command::new(&self.path).args(arguments).stdin(Stdio::null()).output();
        let done = done.map_err(|error| self.failed(error.to_string()))?;
        if done.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&done.stderr);
        let said = said.lines().map(str::trim).collect::<Vec<_>>().join("; ");
        Err(self.failed(format!("{}: {said}", done.status)))
    }

    fn failed(&self, what: String) -> ConvertError {
        let path = self.path.clone();
        ConvertError::Program { path, what }
    }
}

/// Makes the paths in `table`, which is from `file`, absolute.
fn anchor(table: &mut Table, file: &Path) {
    const PATHS: [&str; 6] = ["key_file", "firmware", "kernel", "initramfs", "saved", "image"];
    for (key, value) in table.iter_mut() {
        match value {
            Value::String(path) if PATHS.contains(&key.as_str()) => {
                *path = file.with_file_name(&*path).to_string_lossy().into_owned();
            }
            Value::Table(inner) => anchor(inner, file),
            Value::Array(items) => {
                let tables = items.iter_mut().filter_map(Value::as_table_mut);
                tables.for_each(|inner| anchor(inner, file));
            }
            _ => {}
        }
    }
}

fn read_table(file: &Path) -> Result<Table, ConvertError> {
    let text = fs::read_to_string(file).map_err(file_error(file))?;
    text.parse().map_err(|error| file_error(file)(io::Error::other(error)))
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> ConvertError {
    let path = path.to_owned();
    move |error| ConvertError::File { path, error }
}
