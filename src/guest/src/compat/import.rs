//! The released result of an import, which has its settings as text.

use crate::import::{Findings, Obstacle, Source, examine};
use crate::settings::ConfigError;

/// What was found out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// What the file is: lines for people.
    pub about: String,
    /// The keys of `[guest]`, as TOML; or why no board here starts it.
    pub guest: Result<String, Obstacle>,
}

/// Looks at a file.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn import(source: &Source) -> Result<Import, ConfigError> {
    let Findings { about, guest } = examine(source)?;
    let guest = guest.map(|proposal| proposal.to_string());
    Ok(Import { about, guest })
}
