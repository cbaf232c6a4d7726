//! The files that a demo needs: the user names them, the package has them, or one of the embedded scripts builds them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::ValueEnum;

use super::{DemoArgs, GuestChoice, GuestName, Kill, image, sources};
use crate::{Exit, Failure};

/// Something that a script builds. The script prints its path as the last line, at once if it is in the cache.
struct Part<'a> {
    what: &'a str,
    /// Its name among the [`sources`].
    script: &'a str,
    arguments: &'a [&'a str],
    /// The group of Debian packages in `tests/install` that the script needs.
    packages: &'a str,
    /// What to do if it fails although these are installed.
    fix: &'a str,
}

const FIRMWARE: Part = Part {
    what: "the example firmware",
    script: "guests/freertos/build",
    arguments: &[],
    packages: "freertos",
    fix: "the first run needs cargo and access to its registry; or name a firmware with --firmware",
};
const WORKBENCH: Part = Part {
    what: "the compiler for the office guest",
    script: "guests/debian/workbench",
    arguments: &["arm64"],
    packages: "virt-arm64",
    fix: "the first run needs apt with access to the packages of Debian 12",
};
const CLIENTS: Part = Part {
    what: "the Python environment of the clients",
    script: "clients/python",
    arguments: &[],
    packages: "clients",
    fix: "the first run needs access to a Python package index",
};

/// The arguments that tell the inner process which guest to run, and where its files are.
pub(super) fn arguments(arguments: &DemoArgs) -> Result<Vec<OsString>, Failure> {
    // The nodes' settings are in another directory.
    let absolute = |path: PathBuf| Ok(std::path::absolute(&path).unwrap_or(path));
    let given = |path: &Option<PathBuf>, part: &Part| path.clone().map_or_else(|| build(part), absolute);
    let mut files: Vec<OsString> = vec!["--guest".into()];
    let guest = match &arguments.guest {
        GuestChoice::Ours(name) => *name,
        GuestChoice::File(file) => {
            image(file, arguments)?; // what is wrong with it is told before anything starts
            files.push(file.into());
            let backing = arguments.backing.iter().map(|image| ("--backing", image));
            let firmware = arguments.firmware.iter().map(|file| ("--firmware", file));
            for (option, file) in backing.chain(firmware) {
                files.extend([option.into(), file.into()]);
            }
            files.extend(
                arguments
                    .devices
                    .map(|devices| format!("--devices={}", devices.name()).into()),
            );
            files.extend(arguments.allow_host_files.then(|| "--allow-host-files".into()));
            files.extend(["--silence".into(), arguments.silence.as_secs_f64().to_string().into()]);
            return Ok(files);
        }
    };
    let name = guest.to_possible_value().expect("every guest has a name");
    files.push(name.get_name().into());
    if matches!(guest, GuestName::Freertos | GuestName::Door) {
        if guest == GuestName::Door && arguments.kill != Kill::None {
            files.extend(["--intruder".into(), intruder(arguments.intruder.as_deref())?.into()]);
        }
        let firmware = given(&arguments.firmware.clone().or_else(packaged_firmware), &FIRMWARE)?;
        quorate_manage::import::judge_keys(quorate_manage::init::guest::microcontroller(&firmware)?)?;
        files.extend(["--firmware".into(), firmware.into()]);
        return Ok(files);
    }
    if guest == GuestName::Mail && Command::new("ssh").arg("-V").output().is_err() {
        let what = "the mail demo reads the guest's mailbox with ssh, which is not installed";
        return Err(Failure::new(Exit::Temporary, what, install("openssh-client")));
    }
    let debian = Part {
        what: "the Debian guest",
        script: "guests/debian/build",
        arguments: &["--board", &arguments.board],
        packages: &arguments.board,
        fix: "the first run needs root, and apt with access to the packages of Debian 12; or name a guest.json with --image",
    };
    files.extend(["--image".into(), given(&arguments.image, &debian)?.into()]);
    files.extend(match guest {
        GuestName::Office => ["--workbench".into(), given(&arguments.workbench, &WORKBENCH)?.into()],
        _ => ["--python".into(), given(&arguments.python, &CLIENTS)?.into()],
    });
    Ok(files)
}

/// The firmware of the package, if this program is `PREFIX/lib/quorate/VERSION/NAME`.
fn packaged_firmware() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let versions = program.ancestors().nth(2)?;
    let firmware = versions.ancestors().nth(2)?.join("share/quorate/freertos.elf");
    (versions.ends_with("lib/quorate") && firmware.is_file()).then_some(firmware)
}

/// The program that attacks. The package does not have it: it is for demonstrations and tests only.
fn intruder(given: Option<&Path>) -> Result<PathBuf, Failure> {
    let program = std::env::current_exe().unwrap_or_default();
    let places = match given {
        Some(path) => vec![path.to_owned()],
        // Where `cargo build` and `cargo install` put an example.
        None => vec![
            program.with_file_name("examples/intruder"),
            program.with_file_name("intruder"),
        ],
    };
    places.iter().find(|place| place.is_file()).cloned().ok_or_else(|| {
        let what = match given {
            Some(path) => format!("the intruder's program {} does not exist", path.display()),
            None => "the intruder's program is not installed with quorate".to_owned(),
        };
        let fix = "use `--kill none` to run the door controller without an intruder; or build the program in the source \
                   tree with `cargo build --release --example intruder`, and name it with --intruder";
        Failure::new(Exit::Temporary, what, fix)
    })
}

/// Runs the script of `part`, and returns the path that it prints.
fn build(part: &Part) -> Result<PathBuf, Failure> {
    let fix = "set QUORATE_CACHE to a writable directory in which programs may run";
    let no_cache = || Failure::new(Exit::Usage, "the demo has no cache directory: HOME is not set", fix);
    let cache = sources::cache().ok_or_else(no_cache)?;
    let failed = |error| {
        let what = format!("cannot build {} in {}: {error}", part.what, cache.display());
        Failure::io(&error, what, fix)
    };
    // The scripts change their working directory.
    let absolute = std::path::absolute(&cache).map_err(failed)?;
    let tree = sources::unpack(&absolute).map_err(failed)?;
    let mut script = Command::new(tree.join(part.script));
    script.args(part.arguments).env("QUORATE_CACHE", absolute);
    let output = script.stderr(Stdio::inherit()).output().map_err(failed)?;
    if let Some(path) = String::from_utf8_lossy(&output.stdout).lines().last()
        && output.status.success()
    {
        return Ok(path.into());
    }
    let (why, fix) = match missing_packages(&tree, part.packages) {
        Some(packages) => ("Debian packages are missing".to_owned(), install(&packages)),
        None => (format!("its script failed ({})", output.status), part.fix.to_owned()),
    };
    let what = format!("cannot build {}: {why}", part.what);
    Err(Failure::new(Exit::Temporary, what, fix))
}

/// The packages of `group` that this host lacks, if there are any. Nothing is installed.
fn missing_packages(tree: &Path, group: &str) -> Option<String> {
    let output = Command::new(tree.join("install")).args(["--missing", group]).output();
    let packages = String::from_utf8(output.ok()?.stdout).ok()?.trim().to_owned();
    (!packages.is_empty()).then_some(packages)
}

fn install(packages: &str) -> String {
    format!("run `apt-get install --no-install-recommends {packages}`")
}
