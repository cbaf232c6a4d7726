//! Compares the files of an appliance with its manifest.

use std::path::Path;
use std::sync::Arc;

use diskimage::{Archive, Contents, Manifest, Slice};

use crate::files::{disks, progress};
use crate::settings::{ConfigError, Disk};

/// Those in the `archive` at `path`.
pub(super) fn check_archive(archive: &Archive, path: &Path) -> Result<(), ConfigError> {
    let Some((directory, manifest)) = archive.manifest() else {
        return Ok(());
    };
    check(manifest, path, |name| {
        Ok(archive.file(&format!("{directory}{name}")).cloned())
    })
}

/// The `disks` of the description at `path`, if a manifest lies beside it. People edit such a description, so it is not compared.
pub(super) fn check_beside(path: &Path, disks: &[&Disk]) -> Result<(), ConfigError> {
    let manifest = path.with_extension("mf");
    if !manifest.is_file() {
        return Ok(());
    }
    check(&disks::file(&manifest)?, &manifest, |name| {
        let file = path.with_file_name(".").join(name);
        let is_disk = disks
            .iter()
            .any(|it| Path::new(".").join(&it.image) == Path::new(".").join(&file));
        is_disk
            .then(|| disks::file(&file).map(|it| Slice::of(Arc::new(it))))
            .transpose()
    })
}

/// `find` gives a file by its name, unless that file is not imported.
fn check(
    manifest: &dyn Contents,
    path: &Path,
    find: impl Fn(&str) -> Result<Option<Slice>, ConfigError>,
) -> Result<(), ConfigError> {
    let damaged = |error| disks::unreadable_image(path, &error);
    for (name, checksum) in Manifest::read(manifest).map_err(damaged)?.0 {
        let Some(file) = find(&name)? else { continue };
        let fits = checksum.fits(&file, progress::begin("verifying", path));
        if !fits.map_err(|error| damaged(error.into()))? {
            return Err(ConfigError::Unusable {
                file: path.to_owned(),
                what: format!("{name:?} does not have the checksum that the manifest gives"),
                fix: "get the appliance again; if you have changed that file on purpose, remove the .mf file",
            });
        }
    }
    Ok(())
}
