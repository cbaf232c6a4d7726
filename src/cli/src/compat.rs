//! Released items that have successors in `quorate-manage`. The product uses none of this.

/// Installs a node, as `quorate init` and `quorate join` do.
pub mod install {
    use std::fmt;
    use std::path::{Path, PathBuf};
    use std::str::FromStr;

    use quorate_guest::config::Config;
    use quorate_manage::install as whole;
    use serde::{Deserialize, Serialize};
    #[doc(inline)]
    pub use whole::{
        InstallError, InvitationError, MachineSpec, NODE_KEY, NetworkSpec, NewNode, SETTINGS, STATE, Secret, USER,
        each_path, files, guest_folder, interfaces, name_servers, node_toml,
    };
    #[doc(hidden)]
    pub use whole::{MachineSpec as Wish, NetworkSpec as NetworkWish};

    /// A node's settings and secrets. Its text is what `quorate join` takes.
    #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Invitation {
        /// Name of the machine.
        pub machine: String,
        /// The node that joins.
        pub node: String,
        /// The node that invites it.
        pub from: String,
        /// `cluster.toml`.
        pub cluster: String,
        /// Keys and certificates.
        pub secrets: Vec<Secret>,
    }

    impl Invitation {
        fn whole(&self) -> whole::Invitation {
            whole::Invitation {
                machine: self.machine.clone(),
                node: self.node.clone(),
                from: self.from.clone(),
                cluster: self.cluster.clone(),
                secrets: self.secrets.clone(),
                holdings_mib: None,
            }
        }
    }

    impl fmt::Display for Invitation {
        fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
            fmt::Display::fmt(&self.whole(), to)
        }
    }

    /// Without the secrets.
    impl fmt::Debug for Invitation {
        fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
            fmt::Debug::fmt(&self.whole(), to)
        }
    }

    impl FromStr for Invitation {
        type Err = InvitationError;

        fn from_str(text: &str) -> Result<Invitation, InvitationError> {
            text.parse().map(|whole: whole::Invitation| Invitation {
                machine: whole.machine,
                node: whole.node,
                from: whole.from,
                cluster: whole.cluster,
                secrets: whole.secrets,
            })
        }
    }

    /// Settings that are written but not yet active. If this value is dropped, they are removed.
    #[derive(Debug)]
    pub struct Prepared {
        whole: whole::Prepared,
        /// As the node will read them.
        pub config: Config,
    }

    impl Prepared {
        /// Writes the settings of an invitation.
        pub fn new(invitation: &Invitation) -> Result<Prepared, InstallError> {
            whole::Prepared::new(&invitation.whole()).map(|whole| Prepared {
                config: whole.config.clone().into(),
                whole,
            })
        }

        /// Creates the directory for the guest's files.
        pub fn guest_folder(&self) -> Result<PathBuf, InstallError> {
            self.whole.guest_folder()
        }

        /// Lets the service read a file.
        pub fn share(&self, path: &Path, mode: u32) -> Result<(), InstallError> {
            self.whole.share(path, mode)
        }

        /// Activates the settings. Returns their directory.
        pub fn finish(mut self) -> Result<PathBuf, InstallError> {
            self.whole.config.state_dir = self.config.state_dir;
            self.whole.finish()
        }
    }

    /// Copies the guest's files to where its nodes look for them.
    pub fn copy_guest(prepared: &Prepared, files: &[(PathBuf, String)]) -> Result<Vec<files::GuestFile>, InstallError> {
        whole::copy_guest(&prepared.whole, files)
    }
}
