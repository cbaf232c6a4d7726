//! Released items that have successors in `quorate-manage`. The product uses none of this.

/// Installs a node, as `quorate init` and `quorate join` do.
pub mod install {
    use std::path::{Path, PathBuf};

    use quorate_guest::config::Config;
    use quorate_manage::install as whole;
    #[doc(inline)]
    pub use whole::{
        InstallError, Invitation, InvitationError, MachineSpec, NODE_KEY, NetworkSpec, NewNode, SETTINGS, STATE,
        Secret, USER, each_path, files, guest_folder, interfaces, name_servers, node_toml,
    };
    #[doc(hidden)]
    pub use whole::{MachineSpec as Wish, NetworkSpec as NetworkWish};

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
            whole::Prepared::new(invitation).map(|whole| Prepared {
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
