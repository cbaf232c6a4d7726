//! The machines of one host tell each other their verdicts, in `/run/quorate/MACHINE/verdict.json`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_history::request::Neighbour;
use quorate_host::claims::Claims;
use quorate_host::durable;
use quorate_membership::budget;
use quorate_membership::report::Resource;
use quorate_membership::survey::Survey;
use quorate_membership::tolerance::Tolerance;

use crate::files::read_bytes;
use crate::site::Site;

const FILE: &str = "verdict.json";
pub(crate) const TELL_EVERY: Duration = Duration::from_secs(30);
const MACHINES_MAX: usize = 100;

/// systemd makes it, and removes it when the recorder ends.
fn directory() -> Option<PathBuf> {
    std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from)
}

pub(crate) fn own(site: &Site, tolerance: Option<&Tolerance>) -> Neighbour {
    Neighbour {
        machine: (&site.machine).into(),
        spare_hosts: tolerance.map(|it| it.spare_hosts),
        summary: tolerance.map_or("its node does not answer", |it| &it.summary).into(),
        url: site
            .node
            .as_ref()
            .and_then(|it| Some(it.cluster.web.as_ref()?.urls().get(&site.host)?.into())),
    }
}

pub(crate) fn tell(own: &Neighbour) -> Option<()> {
    let is_public = |file: &fs::File| file.set_permissions(PermissionsExt::from_mode(0o644));
    durable::replace(&directory()?.join(FILE), &serde_json::to_vec(own).ok()?, is_public).ok()
}

/// What the guest of `site` may still take by the `survey`. `None`: its node does not say, so it may return for what it has claimed last.
pub(crate) fn claims(site: &Site, survey: Option<&Survey>) -> Option<Claims> {
    let hosts = budget::hosts(&survey?.reports);
    let (_, own) = hosts.iter().find(|(host, _)| *host == site.host)?;
    let claimed = |resource| own.stock(resource).map_or(0, |stock| stock.claimed);
    Some(Claims {
        memory: claimed(Resource::Memory),
        disk: claimed(Resource::Disk),
        device: 0,
    })
}

/// It looks at the disk, which may hang.
pub(crate) fn tell_claims(claims: Claims, state_dir: &Path) -> Option<()> {
    let device = quorate_host::claims::device(state_dir);
    Claims { device, ..claims }.tell(&directory()?).ok()
}

pub(crate) fn others() -> Vec<Neighbour> {
    let read = |directory: PathBuf| {
        let file = directory.join(FILE);
        let mut other: Neighbour = serde_json::from_slice(&read_bytes(&file).ok()?).ok()?;
        if file
            .metadata()
            .ok()?
            .modified()
            .ok()?
            .elapsed()
            .is_ok_and(|age| age > 3 * TELL_EVERY)
        {
            (other.spare_hosts, other.summary) = (None, "its recorder hangs".into());
        }
        Some(other)
    };
    let own = directory();
    let all = own
        .as_deref()
        .and_then(Path::parent)
        .into_iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .map(|it| it.path());
    all.filter(|it| Some(it) != own.as_ref())
        .take(MACHINES_MAX)
        .filter_map(read)
        .collect()
}
