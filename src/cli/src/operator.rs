//! An operator's key: made here, and used for what only operators may do. It never leaves this process, so it can stay on the
//! operator's own computer, which reaches a node's admin socket through ssh.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_guest::settings::{create_key_file, read_operator_key};
use quorate_node::admin::{Authority, Client};
use quorate_protocol::log::order::{OPERATOR_BYTES_MAX, Session};
use quorate_protocol::log::signing::NodeKey;
use quorate_protocol::log::{Act, Anchor, Operator, Order};

use super::{Exit, Failure};
use crate::output::print;

/// An anchor is used for so long: a small part of the time in which it counts.
const ANCHOR_MAX: Duration = Duration::from_secs(20);

/// Who gives the order.
#[derive(Debug, Clone, Args)]
pub(super) struct OperatorArgs {
    /// Your operator's key, if cluster.toml lists operators [default: ~/.config/quorate/operator.key]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

/// Arguments of `key operator`.
#[derive(Debug, Args)]
pub(super) struct NewOperatorArgs {
    /// The operator's name in cluster.toml [default: your user name]
    #[arg(long)]
    name: Option<String>,
    /// The file; keep it on your own computer [default: ~/.config/quorate/operator.key]
    file: Option<PathBuf>,
}

/// Signs the orders of one command.
pub(super) struct Signer {
    session: Session,
    socket: PathBuf,
    anchor: Anchor,
    asked_at: Instant,
}

/// Where an operator's key is if nobody says otherwise.
fn usual_file() -> Result<PathBuf, Failure> {
    let settings = std::env::var_os("XDG_CONFIG_HOME").filter(|folder| !folder.is_empty());
    let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".config"));
    let folder = settings.map(PathBuf::from).or_else(home);
    let folder = folder.ok_or_else(|| Failure::new(Exit::Usage, "there is no home directory", "name the key file"))?;
    Ok(folder.join("quorate/operator.key"))
}

impl OperatorArgs {
    pub(super) fn with(key: Option<PathBuf>) -> OperatorArgs {
        OperatorArgs { key }
    }

    /// Who signs orders for the node that serves `socket`; `None`: it has no operators, and needs no signatures.
    pub(super) fn signer(&self, socket: &Path) -> Result<Option<Signer>, Failure> {
        let asked_at = Instant::now();
        let Authority { operators, anchor, .. } = Client::connect(socket)?.operators()?;
        let Some(anchor) = anchor.filter(|_| !operators.is_empty()) else {
            return Ok(None);
        };
        let (name, key) = self.one_of(&operators)?;
        let number = getrandom::u64()
            .map_err(|error| Failure::new(Exit::Temporary, format!("cannot get random bytes: {error}"), ""))?;
        Ok(Some(Signer {
            session: Session::new(name, key, number),
            socket: socket.to_owned(),
            anchor,
            asked_at,
        }))
    }

    /// Name and key of the one of `operators` who runs this command.
    pub(super) fn one_of(&self, operators: &[Operator]) -> Result<(String, NodeKey), Failure> {
        let names: Vec<&str> = operators.iter().map(|operator| operator.name.as_str()).collect();
        let names = names.join(", ");
        let file = self.key.clone().map_or_else(usual_file, Ok)?;
        if !file.exists() {
            let what = format!(
                "only an operator may do this ({names}), and there is no key in {}",
                file.display()
            );
            let fix = "name your key file with --key; `quorate key operator` generates a new key";
            return Err(Failure::new(Exit::Permission, what, fix));
        }
        let key = read_operator_key(&file)?;
        let Some(operator) = operators.iter().find(|operator| operator.key == key.public()) else {
            let what = format!("the key in {} is not that of an operator ({names})", file.display());
            let fix = "use another file with --key, or let an operator add the lines that `quorate key operator` prints with \
                       `quorate config edit`; without one, write them into cluster.toml on every host, and restart the nodes";
            return Err(Failure::new(Exit::Permission, what, fix));
        };
        Ok((operator.name.clone(), key))
    }
}

impl Signer {
    /// See [`Session::trial`].
    pub(super) fn dry_run(&self) -> Order {
        self.session.dry_run(self.anchor)
    }

    /// The next order.
    pub(super) fn sign(&mut self, act: Act) -> Order {
        if self.asked_at.elapsed() > ANCHOR_MAX {
            let asked_at = Instant::now();
            // Without an answer the old one may still do.
            let answer = Client::connect(&self.socket).and_then(Client::operators);
            if let Ok(Some(anchor)) = answer.map(|authority| authority.anchor) {
                (self.anchor, self.asked_at) = (anchor, asked_at);
            }
        }
        self.session.sign(self.anchor, act)
    }
}

/// The `given` name, checked. Without one: the user's name if it is fit, or else `otherwise`.
pub(super) fn name_or_user(given: Option<&String>, otherwise: &str) -> Result<String, Failure> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_name = |name: &String| (1..=OPERATOR_BYTES_MAX).contains(&name.len()) && name.chars().all(allowed);
    match given {
        Some(name) if !is_name(name) => {
            let fix = format!("use 1 to {OPERATOR_BYTES_MAX} of a-z, 0-9 and -");
            Err(Failure::new(Exit::Usage, format!("{name:?} is not a name"), fix))
        }
        Some(name) => Ok(name.clone()),
        None => Ok(std::env::var("USER")
            .ok()
            .filter(is_name)
            .unwrap_or(otherwise.to_owned())),
    }
}

/// Makes a key, unless there is one, and prints the lines for cluster.toml.
pub(super) fn new_operator(arguments: &NewOperatorArgs) -> Result<(), Failure> {
    let file = arguments.file.clone().map_or_else(usual_file, Ok)?;
    let name = name_or_user(arguments.name.as_ref(), "operator")?;
    if !file.exists() {
        if let (None, Some(folder)) = (&arguments.file, file.parent()) {
            std::fs::create_dir_all(folder).map_err(|error| {
                Failure::io(
                    &error,
                    format!("{}: {error}", folder.display()),
                    "name a file in another directory",
                )
            })?;
        }
        new_key(&file)?;
    }
    let key = read_operator_key(&file)?.public();
    print(format!("[[operator]]\nname = \"{name}\"\nkey = \"{key}\"\n").as_bytes())
}

pub(crate) fn new_key(file: &Path) -> Result<(), Failure> {
    create_key_file(file).map_err(|error| {
        let what = format!("{}: {error}", file.display());
        Failure::io(&error, what, "name a new file in a writable directory")
    })
}
