//! `quorate import`: its arguments, and how the answer is printed. What it does is in `import`.

use std::path::PathBuf;

use clap::Args;
use quorate_guest::config::ConfigError;
use quorate_guest::import::{self, Import, Obstacle, Source};

use super::{Exit, Failure, print};

/// What to look at.
#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// A disk image (qcow2, raw, VMDK, VDI, ISO), a kernel or a firmware
    file: PathBuf,
    /// The backing file of a qcow2 image; repeat for each further file of the chain
    #[arg(long, value_name = "IMAGE")]
    backing: Vec<PathBuf>,
    /// The firmware that boots the disk [default: from Debian's package]
    #[arg(long, value_name = "FILE")]
    firmware: Option<PathBuf>,
}

/// Prints a `[guest]` section with what was found out as comments.
pub(super) fn import(arguments: &ImportArgs) -> Result<(), Failure> {
    let Import { about, guest } = look_at(&Source {
        file: arguments.file.clone(),
        backing: arguments.backing.clone(),
        firmware: arguments.firmware.clone(),
    })?;
    let about: String = about.lines().map(|line| format!("# {line}\n")).collect();
    match guest {
        Ok(keys) => print(format!("{about}[guest]\n{keys}").as_bytes()),
        Err(obstacle) => {
            print(about.as_bytes())?;
            Err(obstacle.into())
        }
    }
}

/// What is wrong in the file is no mistake in settings: there are none yet.
pub(super) fn look_at(source: &Source) -> Result<Import, Failure> {
    import::import(source).map_err(|error| match error {
        ConfigError::Unusable { .. } => Failure::new(Exit::Data, error.to_string(), error.fix()),
        other => other.into(),
    })
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Failure {
        Failure::new(
            Exit::Data,
            format!("it cannot boot here: {}", obstacle.what),
            obstacle.fix,
        )
    }
}
