//! The exit code of each error of this crate, and what to do about it.

use std::io;

use quorate_host::failure::{Exit, Failure};
use quorate_protocol::log::{CodecError, Index};

use crate::admin::AdminError;
use crate::node::NodeError;

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Failure {
        let what = error.to_string();
        match &error {
            AdminError::AlreadyRunning(_) => Failure::new(
                Exit::Temporary,
                what,
                "stop the other node, or give this one another state_dir",
            ),
            AdminError::NotASocket(_) => {
                Failure::new(Exit::Config, what, "move the file, or name another admin.socket")
            }
            AdminError::NotRunning(socket) if crate::admin::waits::waits_for(socket).is_some() => {
                Failure::new(Exit::Temporary, what, "wait, or see `quorate check`")
            }
            AdminError::NotRunning(_) => Failure::new(
                Exit::Temporary,
                what,
                "start the node with `systemctl start quorate@MACHINE`, where MACHINE is the machine's name. \
                 If the node has been started, the journal says what the node waits for. On a host without systemd, run `quorate run` as the user quorate",
            ),
            AdminError::Io { error, .. } if error.kind() == std::io::ErrorKind::ConnectionReset => Failure::io(
                error,
                what,
                "the node has restarted, as it does for new settings; run this command again",
            ),
            AdminError::Io { error, .. } => Failure::io(
                error,
                what,
                "the socket belongs to the node's user: run as that user, or as root",
            ),
            AdminError::Refused(_) => Failure::new(Exit::Temporary, what, ""),
            AdminError::Malformed(_) => Failure::new(Exit::Data, what, "use the same version as the node"),
        }
    }
}

impl From<NodeError> for Failure {
    fn from(error: NodeError) -> Failure {
        let what = error.to_string();
        match error {
            NodeError::Config(error) => error.into(),
            NodeError::Log(error) => error.into(),
            NodeError::Admin(error) => error.into(),
            NodeError::Guest(error) => error.into(),
            NodeError::Checkpoint(error) => error.into(),
            NodeError::Outgrown(_) => {
                Failure::new(Exit::Temporary, what, "start the node again: it reads its new settings")
            }
            NodeError::NotInstalled(_) => Failure::new(Exit::Config, what, "install its package: the log names it"),
            NodeError::FormerEngine { .. } => Failure::new(
                Exit::Config,
                what,
                "install the program of commit d552e9f there, start the nodes, and run `quorate upgrade --allow-divergence`",
            ),
            NodeError::StartAgain(_) => Failure::new(Exit::Temporary, what, "start the node again"),
            NodeError::SettingsChanged => Failure::new(Exit::Config, what, "start the shadow run again"),
            NodeError::Genesis(error @ CodecError::FirstFormat) => error.at(Index(0)).into(),
            NodeError::Genesis(_) => Failure::new(Exit::Data, what, ""),
            NodeError::Order { .. } => Failure::new(
                Exit::Config,
                what,
                "use the same cluster.toml on every host: new nodes come last, and a removed one keeps its place",
            ),
            NodeError::OtherLog { file, .. } => Failure::new(
                Exit::Config,
                what,
                format!(
                    "correct `store` in cluster.toml; if the database was lost, run `quorate db recover` on a host \
                     that has a copy; or, to create the machine from scratch, remove {} on every host",
                    file.display()
                ),
            ),
            NodeError::Tap(netbridge::TapError::InUse { .. }) => Failure::new(Exit::Temporary, what, ""),
            NodeError::Tap(netbridge::TapError::MayNotCreate { .. }) => Failure::new(
                Exit::Permission,
                what,
                "`quorate tap`, run as root, creates the TAP for this machine",
            ),
            NodeError::Tap(_) => Failure::new(Exit::Permission, what, ""),
            NodeError::Io { error, .. } => of_host(&error, what),
            NodeError::Evicted(_) => Failure::new(
                Exit::Divergence,
                what,
                "check this host's memory and disk; then run `quorate node readmit` on another node, and start this node again",
            ),
            NodeError::Stopped(_) => Failure::new(
                Exit::Divergence,
                what,
                "keep the log and this output, and run `quorate db check`",
            ),
        }
    }
}

fn of_host(error: &io::Error, what: String) -> Failure {
    let fix = match error.kind() {
        io::ErrorKind::AddrInUse => "stop the program that has this port, which `ss -tulpn` names",
        _ => "run `quorate check` on this host",
    };
    Failure::io(error, what, fix)
}
