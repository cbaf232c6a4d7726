//! The survey of the hosts, for commands.

use std::time::Duration;

use quorate_guest::settings::{Config, Store, Witness};
use quorate_membership::survey::Survey;
use quorate_protocol::log::LogError;
use quorate_recorder::site::Site;
use quorate_recorder::survey::Seen;
use quorate_store::Missing;
use quorate_store::etcd::reports;
use quorate_store::etcd::url::Url;
use quorate_store::member::{archive_file, archive_url};

use crate::install::retire_witness;
use crate::report::note;
use crate::waiting::{poll, runtime};
use crate::{Exit, Failure, fate};

/// An election ends by then, and a member has tried its paths to a host that is back.
const SETTLES_WITHIN: Duration = Duration::from_secs(4);
const QUORUM_ANSWERS_WITHIN: Duration = Duration::from_secs(3);

/// See [`Seen::now`].
pub fn now(site: &Site) -> Result<Seen, Failure> {
    runtime()?.block_on(async {
        let site = site.clone().updated().await?;
        Ok(Seen::now(&site, &site.hosts()?).await)
    })
}

/// The survey that the witness of `site` has `seen`. It fails if the store goes on without that witness.
pub fn of_witness<'a>(site: &Site, seen: &'a Seen) -> Result<&'a Survey, Failure> {
    let survey = seen.survey.as_ref().expect("a witness has the built-in store");
    let witness = || Witness::load(&site.file.with_file_name(Witness::FILE));
    if !survey.is_up(&site.host)
        && let Some(fate) = fate::of_witness(&witness()?)?
    {
        let what = format!("the witness {} {fate}", site.host);
        return Err(Failure::new(Exit::Config, what, retire_witness(&site.machine)));
    }
    Ok(survey)
}

/// What the members at `url` say now.
pub(crate) fn of_members(url: &Url, machine: &str) -> Result<Survey, Failure> {
    Ok(runtime()?.block_on(reports::of_members(&url.to_string(), machine))?)
}

/// The same for a command that changes the members. It gives them a moment to settle, so that an election refuses no command.
pub(crate) fn of_settled_members(url: &Url, machine: &str) -> Result<Survey, Failure> {
    let ask = || of_members(url, machine);
    let settled = || Some(ask()).filter(|asked| !asked.as_ref().is_ok_and(Survey::is_unsettled));
    poll(SETTLES_WITHIN, settled).unwrap_or_else(ask)
}

/// The URL from which this host can read the machine's past: that of its own archive while the built-in store has no quorum.
pub fn readable_url(config: &Config) -> Result<String, Failure> {
    let (url, machine) = (config.cluster.store.url(), &config.cluster.machine);
    let archive = archive_file(&config.state_dir, machine);
    // A member goes on saying that it leads for some seconds after the others are gone.
    let has_quorum = async || {
        let reach = || quorate_store::open(&url, machine, QUORUM_ANSWERS_WITHIN, Missing::Refuse);
        let spare = reports::of_members(&url, machine).await?.spare_votes();
        Ok::<_, LogError>(spare > 0 || spare == 0 && !matches!(reach().await, Err(LogError::Unavailable(_))))
    };
    if !matches!(config.cluster.store, Store::Etcd(_)) || !archive.exists() || runtime()?.block_on(has_quorum())? {
        return Ok(url);
    }
    note("the store has no quorum: reading this host's archive, which may lack the newest entries");
    Ok(archive_url(&config.state_dir, machine))
}
