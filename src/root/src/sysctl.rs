//! Changes the kernel's settings.

use std::path::Path;

use quorate_host::failure::Failure;

pub(crate) fn write(file: impl AsRef<Path>, value: &str) -> Result<(), Failure> {
    let (file, fix) = (
        file.as_ref(),
        "run it as root: the host must forward packets to the guest",
    );
    std::fs::write(file, value).map_err(|error| Failure::io(&error, format!("{}: {error}", file.display()), fix))
}
