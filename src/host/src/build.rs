//! Which version and build of the program this is, and where other versions are.
//!
//! Versions lie side by side, each as `VERSION/quorate` in one folder. A program that lies in such a place has that version, whatever
//! its sources say: a distribution may pack the same sources twice. Two builds of one version may compute different states from the
//! same log, so the nodes of a machine must all run the same one.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_protocol::log::Version;

/// The folder of versions, for a program that does not lie in one.
const VERSIONS: &str = "/usr/lib/quorate";

/// The released version whose machines this program runs itself on a host that lacks it.
const FORMER: &str = "0.1.0";
/// This process does so even if the host has it.
static REPLACES_FORMER: AtomicBool = AtomicBool::new(false);

/// The released versions that compute what this program does, and have its formats. It runs their machines on a host that lacks them.
const COMPATIBLE: [&str; 4] = ["0.2.0", "0.3.0", "0.4.0", "0.5.0"];

/// The oldest release whose running nodes this program upgrades, changes and rolls back to.
pub const OLDEST_LIVE: &str = "0.5.0";

/// Why a version cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("version {version} is not installed: {}: {why}", path.display())]
pub struct NotInstalled {
    version: Version,
    path: PathBuf,
    why: String,
}

/// The folder of versions, and this program's version.
fn place() -> &'static (PathBuf, Version) {
    static PLACE: OnceLock<(PathBuf, Version)> = OnceLock::new();
    let of_file = || {
        let program = std::env::current_exe().ok()?;
        let folder = program.parent()?;
        Some((folder.parent()?.to_owned(), folder.file_name()?.to_str()?.parse().ok()?))
    };
    let of_sources = || {
        env!("CARGO_PKG_VERSION")
            .parse()
            .expect("Cargo's versions are names of versions")
    };
    PLACE.get_or_init(|| of_file().unwrap_or_else(|| (VERSIONS.into(), of_sources())))
}

/// This program's version.
#[must_use]
pub fn version() -> &'static Version {
    &place().1
}

/// Whether `version` is the released one that has another CPU engine.
#[must_use]
pub fn is_former(version: &Version) -> bool {
    version.as_str() == FORMER
}

/// Whether `version` computes the same states from a log as this program.
#[must_use]
pub fn computes_alike(version: &Version) -> bool {
    version == self::version() || COMPATIBLE.contains(&version.as_str())
}

/// Whether `name`, which may end in `+BUILD`, is that of a version before [`OLDEST_LIVE`].
#[must_use]
pub fn is_too_old(name: &str) -> bool {
    let numbers = |name: &str| {
        let mut numbers = name.split(|it: char| !it.is_ascii_digit()).map(str::parse::<u64>);
        [numbers.next(), numbers.next()].map(|number| number.and_then(Result::ok))
    };
    let found = numbers(name);
    found[0].is_some() && found < numbers(OLDEST_LIVE)
}

/// Where the program of [`is_former`] belongs.
#[must_use]
pub fn former_program() -> PathBuf {
    program_of(FORMER)
}

fn program_of(version: &str) -> PathBuf {
    place().0.join(version).join("quorate")
}

/// Lets this process run machines of that version even if the host has its program.
pub fn replace_former(replaces: bool) {
    REPLACES_FORMER.store(replaces, Ordering::Relaxed);
}

/// Whether this program is the one that runs a machine of `version` on this host.
#[must_use]
pub fn runs(version: &Version) -> bool {
    let replaces = || REPLACES_FORMER.load(Ordering::Relaxed) || !former_program().exists();
    let stands_in = || computes_alike(version) && !program_of(version.as_str()).exists();
    version == self::version() || is_former(version) && replaces() || stands_in()
}

/// The program of `version`.
///
/// # Errors
/// There is none, or somebody else than root and the owner of this program may have put it there.
pub fn installed(version: &Version) -> Result<PathBuf, NotInstalled> {
    let owner = std::fs::metadata("/proc/self/exe").map_or(0, |own| own.uid());
    let version = if runs(version) { self::version() } else { version };
    let installed = installed_in(&place().0, version, owner);
    // A program that was not installed from a package can still succeed itself.
    match std::env::current_exe() {
        Ok(own) if version == self::version() && !own.starts_with(&place().0) && own.exists() => Ok(own),
        _ => installed,
    }
}

fn installed_in(versions: &Path, version: &Version, owner: u32) -> Result<PathBuf, NotInstalled> {
    let folder = versions.join(version.as_str());
    let program = folder.join("quorate");
    for path in [versions, &folder, &program] {
        let why = match std::fs::metadata(path) {
            Err(error) => error.to_string(),
            Ok(found) if found.mode() & 0o022 != 0 || ![0, owner].contains(&found.uid()) => {
                "other users can modify it".into()
            }
            Ok(_) => continue,
        };
        let (version, path) = (version.clone(), path.to_owned());
        return Err(NotInstalled { version, path, why });
    }
    Ok(program)
}

/// Names this build: the version, the processor it is for, and a hash of the program's file. Builds for different processors
/// compute the same if they are of the same sources, but that cannot be told from them.
#[must_use]
pub fn name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let mut hasher = blake3::Hasher::new();
        let read = File::open("/proc/self/exe").and_then(|program| hasher.update_reader(program).map(drop));
        let hash = match read {
            Ok(()) => hex::encode(&hasher.finalize().as_bytes()[..4]),
            Err(_) => "unknown".to_owned(),
        };
        format!("{}+{}.{hash}", version(), std::env::consts::ARCH)
    })
}

/// Whether a node that says it is `other` certainly runs another build of the version that `own` is of. Between versions,
/// the log decides.
#[must_use]
pub fn differs(own: &str, other: &str) -> bool {
    let parts = |name: &str| {
        let (version, build) = name.rsplit_once('+')?;
        let (processor, hash) = build.split_once('.')?;
        (hash != "unknown").then(|| ((version.to_owned(), processor.to_owned()), hash.to_owned()))
    };
    match (parts(own), parts(other)) {
        (Some(own), Some(other)) => own.0 == other.0 && own.1 != other.1,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_others_may_change_is_not_installed() {
        use std::os::unix::fs::PermissionsExt;
        let versions = tempfile::tempdir().unwrap();
        let (versions, version) = (versions.path(), "2".parse().unwrap());
        let (folder, program) = (versions.join("2"), versions.join("2/quorate"));
        let find = || installed_in(versions, &version, nix::unistd::geteuid().as_raw()).ok();
        assert_eq!(find(), None);
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(&program, "").unwrap();
        let allow = |path: &Path, mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
        [versions, &folder, &program].iter().for_each(|path| allow(path, 0o755));
        for path in [versions, &folder, &program] {
            assert_eq!(find().as_ref(), Some(&program));
            allow(path, 0o775);
            assert_eq!(find(), None, "{path:?}");
            allow(path, 0o755);
        }
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for old in ["0.1.0", "0.4.0+x86_64.aa", "0.4.12", "0.4"] {
            assert!(is_too_old(old), "{old}");
        }
        for live in [
            OLDEST_LIVE,
            name(),
            "0.5.0+x86_64.aa",
            "0.5.0-2",
            "0.10.0",
            "1",
            "2.0",
            "",
        ] {
            assert!(!is_too_old(live), "{live}");
        }
    }

    #[test]
    fn builds_for_the_same_processor_are_compared() {
        assert!(!differs(name(), name()));
        assert!(
            name().starts_with(concat!(env!("CARGO_PKG_VERSION"), "+")),
            "{}",
            name()
        );
        assert!(differs("1.0+x86_64.aa", "1.0+x86_64.bb"));
        for other in [
            "1.0+aarch64.bb",
            "1.1+x86_64.bb",
            "1.0+x86_64.aa",
            "1.0+x86_64.unknown",
            "0.1.0",
            "",
        ] {
            assert!(!differs("1.0+x86_64.aa", other), "{other}");
        }
    }
}
