//! An operator's key, for what only operators may do. It never leaves this process, so it can stay on the
//! operator's own computer, which reaches a node's admin socket through ssh.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_guest::settings::read_operator_key;
use quorate_node::admin::{Authority, Client};
use quorate_protocol::log::order::Session;
use quorate_protocol::log::signing::NodeKey;
use quorate_protocol::log::{Act, Anchor, Operator, Order};

use super::{Exit, Failure};

/// An anchor is used for so long: a small part of the time in which it counts.
const ANCHOR_MAX: Duration = Duration::from_secs(20);

/// The file with the key of whoever gives the orders; `None`: the usual one.
#[derive(Debug, Clone, Default)]
pub struct OperatorKey(pub Option<PathBuf>);

/// Signs the orders of one command.
pub struct Signer {
    session: Session,
    socket: PathBuf,
    anchor: Anchor,
    asked_at: Instant,
}

/// Where an operator's key is if nobody says otherwise.
pub fn usual_file() -> Result<PathBuf, Failure> {
    let settings = std::env::var_os("XDG_CONFIG_HOME").filter(|folder| !folder.is_empty());
    let home = || std::env::var_os("HOME").map(|home| Path::new(&home).join(".config"));
    let folder = settings.map(PathBuf::from).or_else(home);
    let folder = folder.ok_or_else(|| Failure::new(Exit::Usage, "there is no home directory", "name the key file"))?;
    Ok(folder.join("quorate/operator.key"))
}

impl OperatorKey {
    /// Who signs orders for the node that serves `socket`; `None`: it has no operators, and needs no signatures.
    pub fn signer(&self, socket: &Path) -> Result<Option<Signer>, Failure> {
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
    pub fn one_of(&self, operators: &[Operator]) -> Result<(String, NodeKey), Failure> {
        let names: Vec<&str> = operators.iter().map(|operator| operator.name.as_str()).collect();
        let names = names.join(", ");
        let file = self.0.clone().map_or_else(usual_file, Ok)?;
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
    pub fn dry_run(&self) -> Order {
        self.session.dry_run(self.anchor)
    }

    /// The next order.
    pub fn sign(&mut self, act: Act) -> Order {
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
