//! Why there is no guest.

use super::DeviceConfigError;
use super::saved::FORMATS;

/// Why a guest cannot be made or restored.
#[derive(Debug, thiserror::Error)]
pub enum GuestError {
    /// The board, or what it boots.
    #[error(transparent)]
    Machine(#[from] machine::DefinitionError),
    /// Translation settings that contradict themselves.
    #[error("[network] cannot be used: {0}")]
    Network(#[from] nat::ConfigError),
    /// A saved machine that is none.
    #[error("the saved machine cannot be restored: {0}")]
    MachineState(#[from] machine::StateError),
    /// A saved translation that is none.
    #[error("the saved NAT state cannot be restored: {0}")]
    NetworkState(#[from] nat::RestoreError),
    /// It had other network cards.
    #[error("the saved guest has {saved} NICs, the settings have {configured}")]
    Cards {
        /// How many it had.
        saved: usize,
        /// How many the settings name.
        configured: usize,
    },
    /// The settings lack something that the log says it has.
    #[error(transparent)]
    DeviceConfig(#[from] DeviceConfigError),
    /// Another version described it.
    #[error("the saved guest is not in a format that this program reads ({FORMATS:?})")]
    Format,
    /// The rest of it.
    #[error("the saved guest cannot be read: {0}")]
    Malformed(#[from] postcard::Error),
}

impl GuestError {
    /// Whether the cause is that the host currently lacks memory.
    #[must_use]
    pub fn lacks_memory(&self) -> bool {
        let definition = match self {
            GuestError::Machine(error) | GuestError::MachineState(machine::StateError::Definition(error)) => error,
            _ => return false,
        };
        matches!(definition, machine::DefinitionError::Memory { .. })
    }
}
