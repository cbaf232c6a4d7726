//! Waits for what a host may get only after the node has started: its addresses (DHCP, a VPN, duplicate address detection), the file
//! systems with the node's files, and room. The caller ends the wait when the node is told to stop.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use quorate_guest::settings::{Config, Store};
use quorate_history::Text;
use quorate_host::mounts;
use quorate_membership::budget::{self, Work};
use quorate_membership::report::Shortage;
use tracing::{error, info, warn};

use super::resources::{self, Sizes};
use super::{log_id, watched};

const LOOK_EVERY: Duration = Duration::from_millis(200);
const USUAL_WAIT: Duration = Duration::from_secs(20);
/// The log repeats what is missing so often.
const SAY_EVERY: Duration = Duration::from_secs(60);
/// What follows a wait may be long, such as reading the guest's disks. The first sign of life has started systemd's watchdog.
const AFTERWARDS_MAX: Duration = Duration::from_secs(600);

/// Logs a wait for the store. That is usual while the hosts start, and only then a warning.
#[derive(Default)]
pub(super) struct ForStore {
    since: Option<Instant>,
    has_warned: bool,
}

impl ForStore {
    /// Returns the node's status.
    pub(super) fn goes_on(&mut self, why: &str) -> String {
        match self.since {
            None => info!(why, "waiting for the database"),
            Some(since) if since.elapsed() >= USUAL_WAIT && !std::mem::replace(&mut self.has_warned, true) => {
                warn!(why, "still waiting for the database");
            }
            Some(_) => {}
        }
        self.since.get_or_insert_with(Instant::now);
        format!("waiting for the database: {}", Text::from(why))
    }
}

/// Waits until this host has room again, after a `shortage` for which its node has stepped out. It needs memory for the whole guest, which
/// may have grown meanwhile.
pub(super) async fn for_room(config: &Config, shortage: Shortage) {
    error!("this host {shortage}: its node leaves the guest to the others");
    let sizes = Sizes {
        memory: config.cluster.ram_bytes() >> 20,
        ..Sizes::default()
    };
    let work = if shortage.resource.is_memory() {
        Work::Claims
    } else {
        Work::Files(0)
    };
    let mut told: Option<String> = None;
    loop {
        let (config, resource) = (config.clone(), shortage.resource);
        let look = move || {
            quorate_guest::copy::make_room(&config);
            let lacks = budget::lacks(&[("this host", &resources::of_host(&config, sizes))], work);
            lacks.into_iter().find(|lack| lack.resource == resource)
        };
        let Ok(Some(lack)) = tokio::task::spawn_blocking(look).await else {
            return info!("this host has room again: the node continues");
        };
        watched::busy_for(AFTERWARDS_MAX);
        watched::wait_for(told.get_or_insert_with(|| format!("waiting for room: {lack}")));
        tokio::time::sleep(5 * LOOK_EVERY).await;
    }
}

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
    if let Some(named) = config.cluster.web.as_ref().and_then(|web| web.certificate.as_ref()) {
        files.extend([&named.chain, &named.key_file].map(PathBuf::clone));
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
            let (point, file) = (mounts::missing_above(file, false)?, mounts::resolved(file));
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
