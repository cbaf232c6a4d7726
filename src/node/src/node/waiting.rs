//! Waits for what a host may get only after the node has started: its addresses (DHCP, a VPN, duplicate address detection), and the file
//! systems with the node's files. The caller ends the wait when the node is told to stop.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use nix::errno::Errno;
use quorate_guest::config::{Config, Store};
use tracing::{info, warn};

use super::{log_id, watched};

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The log repeats what is missing so often.
const SAY_EVERY: Duration = Duration::from_secs(60);
/// What follows a wait may be long, such as reading the guest's disks. The first sign of life has started systemd's watchdog.
const AFTERWARDS_MAX: Duration = Duration::from_secs(600);
/// Where an administrator enables mount units.
const UNITS: &str = "/etc/systemd/system";

/// Waits until this host has every address at which the node listens.
pub(super) async fn for_addresses(config: &Config) {
    let web = config.cluster.web.as_ref().and_then(|web| web.nodes.get(&config.node));
    let vnc = config.vnc.as_ref().filter(|_| config.cluster.guest.screen.is_some());
    let wanted = [
        ("peers", Some(config.listen)),
        ("metrics.listen", config.metrics.listen),
        ("vnc.listen", vnc.map(|vnc| vnc.listen)),
        ("[web]", web.map(|web| web.listen)),
    ];
    let missing = |(purpose, address): &(&str, Option<SocketAddr>)| {
        let address = address.filter(|address| is_missing(*address))?;
        Some(format!(
            "waiting until this host has the address {}, to listen there for {purpose}",
            address.ip()
        ))
    };
    until_none(|| wanted.iter().find_map(missing)).await;
}

/// Waits while a file of the node is missing, and belongs on a file system that the host has yet to mount. Any other missing file is a
/// mistake, which is reported at once.
pub(super) async fn for_mounts(config: &Config) {
    let mut guest = config.cluster.guest.clone();
    let mut files: Vec<PathBuf> = guest.files_mut().map(|file| file.clone()).collect();
    // An empty directory in the place of the mount would pass for that of a new node.
    files.push(log_id::file(&config.state_dir, &config.cluster.machine));
    files.push(config.cluster.key_file.clone());
    files.extend(
        [&config.key_file, &config.hooks.evicted, &config.hooks.split]
            .into_iter()
            .flatten()
            .cloned(),
    );
    if let Some(web) = config.cluster.web.as_ref().filter(|web| web.names_certificate()) {
        files.extend([&web.certificate, &web.key_file].map(PathBuf::clone));
    }
    if let Some(vnc) = &config.vnc {
        files.extend([&vnc.certificate, &vnc.key_file, &vnc.password_file].map(PathBuf::clone));
    }
    match &config.cluster.store {
        Store::Etcd(url) => files.push(url.key_file.clone()),
        Store::Sqlite(file) => files.push(file.clone()),
        Store::Postgresql(url) => drop(quorate_store::postgres::url::relative_to(url, |file| {
            files.push(file.to_owned());
            file.to_owned()
        })),
    }
    until_none(|| {
        let is_absent = |file: &&PathBuf| file.try_exists().is_ok_and(|exists| !exists);
        files.iter().filter(is_absent).find_map(|file| {
            let file = resolved(file);
            let point = unmounted().into_iter().find(|point| file.starts_with(point))?;
            Some(format!(
                "waiting until {} is mounted, for {}",
                point.display(),
                file.display()
            ))
        })
    })
    .await;
}

/// Waits while `missing` names something, and tells the log and systemd.
async fn until_none(missing: impl Fn() -> Option<String>) {
    let mut said: Option<(String, Instant)> = None;
    while let Some(what) = missing() {
        watched::busy_for(AFTERWARDS_MAX);
        watched::wait_for(&what);
        if said
            .as_ref()
            .is_none_or(|(before, at)| *before != what || at.elapsed() >= SAY_EVERY)
        {
            warn!("{what}; if that will not happen, correct the settings");
            said = Some((what, Instant::now()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if said.is_some() {
        info!("the wait is over: the node continues");
        watched::wait_for("starting");
    }
}

/// Whether the host lacks the address, or the interface of a link-local one. The real socket reports every other failure.
fn is_missing(mut address: SocketAddr) -> bool {
    address.set_port(0);
    TcpListener::bind(address).is_err_and(|error| {
        error.kind() == io::ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(Errno::ENODEV as i32)
    })
}

/// Where `file` would be: symbolic links are followed, also those that lead nowhere yet.
fn resolved(file: &Path) -> PathBuf {
    /// As many as the kernel follows.
    const LINKS_MAX: usize = 40;
    let mut file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    for _ in 0..LINKS_MAX {
        let Some(there) = file.ancestors().find(|part| part.symlink_metadata().is_ok()) else {
            break;
        };
        let rest = file.strip_prefix(there).expect("it is an ancestor").components();
        file = match (there.canonicalize(), there.read_link()) {
            (Ok(real), _) => return real.components().chain(rest).collect(),
            (_, Ok(target)) => there.with_file_name("").join(target).components().chain(rest).collect(),
            _ => break,
        };
    }
    file
}

/// The mount points of /etc/fstab and of enabled mount units at which nothing is mounted.
fn unmounted() -> Vec<PathBuf> {
    let Ok(mounted) = fs::read("/proc/self/mounts") else {
        return Vec::new();
    };
    let mounted = mount_points(&String::from_utf8_lossy(&mounted));
    let mut points = mount_points(&fs::read_to_string("/etc/fstab").unwrap_or_default());
    let with_extension = |folder: &Path, extensions: &'static [&str]| {
        let paths = fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        paths.filter(move |path| {
            extensions
                .iter()
                .any(|wanted| path.extension() == Some(wanted.as_ref()))
        })
    };
    let lists = with_extension(Path::new(UNITS), &["wants", "requires"]);
    for unit in lists.flat_map(|list| with_extension(&list, &["mount"])) {
        let unit = fs::read_to_string(unit).unwrap_or_default();
        points.extend(
            unit.lines()
                .find_map(|line| line.trim().strip_prefix("Where="))
                .map(PathBuf::from),
        );
    }
    let points = points.iter().map(|point| resolved(point));
    points
        .filter(|point| point.parent().is_some() && !mounted.contains(point))
        .collect()
}

/// The mount points in a table of fstab(5), without those that are mounted only by hand.
fn mount_points(table: &str) -> Vec<PathBuf> {
    let point = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [device, ..] if device.starts_with('#') => None,
        [_, _, _, options, ..] if options.split(',').any(|option| option == "noauto") => None,
        [_, point, ..] if point.starts_with('/') => Some(unescaped(point)),
        _ => None,
    };
    table.lines().filter_map(point).collect()
}

/// In these tables a space is `\040`.
fn unescaped(field: &str) -> PathBuf {
    let mut parts = field.split('\\');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..3).and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part[3..].bytes())),
            None => bytes.extend([b'\\'].into_iter().chain(part.bytes())),
        }
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_table_names_what_is_mounted_at_boot() {
        let table = "# /dev/a /old ext4 defaults\n\nUUID=1 none swap sw\nnas:/x /srv/my\\040disks nfs _netdev,nofail 0 0\n\
                     /dev/sr0 /media/cd iso9660 ro,noauto\n/dev/b /a\\b";
        assert_eq!(mount_points(table), ["/srv/my disks", "/a\\b"].map(PathBuf::from));
    }

    #[test]
    fn a_link_that_leads_nowhere_yet_is_followed() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().canonicalize().unwrap();
        fs::create_dir(folder.join("mount")).unwrap();
        std::os::unix::fs::symlink("mount/images", folder.join("link")).unwrap();
        std::os::unix::fs::symlink("circle", folder.join("circle")).unwrap();
        assert_eq!(
            resolved(&folder.join("link/disk.img")),
            folder.join("mount/images/disk.img")
        );
        assert_eq!(resolved(&folder.join("circle")), folder.join("circle"));
    }
}
