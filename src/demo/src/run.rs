//! Chooses the story.

use quorate_host::lifetime;

use crate::story::Story;
use crate::topology::isolate;
use crate::{DemoError, Ending, Options, Show, doors, freertos, image, io_error, office, services};

/// Run the demo. Must be called on the process's only thread when it is not root.
///
/// # Errors
/// The cluster cannot be built, or the guest does not come up. A connection that breaks is not an error but an outcome.
pub fn run(options: &Options) -> Result<Ending, DemoError> {
    let story = Story::new(options.json);
    isolate()?;
    // After it: entering a user namespace may clear what the kernel was told.
    lifetime::end_with(options.parent).map_err(io_error("tie this process to the one that started it"))?;
    match &options.show {
        Show::Freertos { firmware } => freertos::run(options, firmware, &story),
        Show::Doors { firmware, intruder } => doors::run(options, firmware, intruder.as_deref(), &story),
        Show::Ldap(machine) => services::run(options, machine, services::Kind::Ldap, &story),
        Show::Office { description, workbench } => office::run(options, description, workbench, &story),
        Show::Image(image) => image::run(options, image, &story),
        Show::Mail(machine) => services::run(options, machine, services::Kind::Mail, &story),
    }
}
