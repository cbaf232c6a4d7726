//! Goes from one moment to the next, for the slider of the browser console.
//!
//! Visitors make a node do this, so it executes only what the node itself would: signed entries, and checkpoints with votes.

use std::sync::mpsc::sync_channel;

use machine::Machine;
use quorate_host::confine;
use quorate_protocol::log::{Index, Keys};

use super::{Moment, Rebuilt, ReplayError, Source, Start, Wanted};
use crate::checkpoint::Trust;
use crate::files::images::{GuestFiles, networks};
use crate::settings::Cluster;
use crate::state::Guest;

/// Entries that are read before the guest needs them.
const AHEAD_MAX: usize = 16;

/// Keeps the guest of the last moment: a step forward then needs no checkpoint.
pub struct Seeker<'a> {
    source: Source,
    cluster: Cluster,
    files: &'a GuestFiles,
    trust: Trust<'a>,
    at: Option<Rebuilt>,
}

impl<'a> Seeker<'a> {
    /// For the machine with this log, these settings and these files.
    #[must_use]
    pub fn new(source: Source, cluster: &'a Cluster, files: &'a GuestFiles, trust: Trust<'a>) -> Self {
        Seeker {
            source,
            cluster: cluster.clone(),
            files,
            trust,
            at: None,
        }
    }

    /// The machine as it was at `moment`.
    ///
    /// # Errors
    /// Nothing so early is retained, the log is damaged, or the database is away.
    pub fn go_to(&mut self, moment: Moment) -> Result<&Machine, ReplayError> {
        let index = moment.resolve(&self.source)?;
        let way = Start::choose(&self.source, index, Wanted::State)?.index()..=index;
        // There are never two guests in memory.
        let mut rebuilt = match self.at.take().filter(|rebuilt| way.contains(&rebuilt.index())) {
            Some(rebuilt) => rebuilt,
            None => self.begin(index)?,
        };
        advance_confined(&mut rebuilt, &mut self.source, index, self.trust.keys)?;
        Ok(self.at.insert(rebuilt).guest().machine())
    }

    fn begin(&self, until: Index) -> Result<Rebuilt, ReplayError> {
        let (
            genesis,
            Seeker {
                cluster, files, trust, ..
            },
        ) = (self.source.first()?, self);
        if genesis.chain.0 != trust.keys.log() {
            return Err(damaged(
                genesis.index,
                "it belongs to a different log than this node follows",
            ));
        }
        files.check(cluster, &genesis)?;
        super::start::Start::Genesis.on_present_hardware(&self.source, cluster, until)?;
        let (definition, networks) = (files.definition(cluster, &genesis), networks(cluster));
        Ok(match self.source.load_vouched(&definition, &networks, until, *trust)? {
            Some(loaded) => Rebuilt::new(loaded.guest, loaded.start.end),
            None => Rebuilt::new(Guest::new(&definition, &networks, files.saved(), &genesis)?, genesis),
        })
    }
}

fn damaged(index: Index, what: impl ToString) -> ReplayError {
    let what = what.to_string();
    ReplayError::Damaged { index, what }
}

/// This process has a node's secrets, so the guest runs on a thread that is confined like a node's executor.
fn advance_confined(rebuilt: &mut Rebuilt, source: &mut Source, wanted: Index, keys: &Keys) -> Result<(), ReplayError> {
    let mut previous = rebuilt.entry().clone();
    std::thread::scope(|scope| {
        let (to, entries) = sync_channel(AHEAD_MAX);
        let guest = scope.spawn(move || {
            let confined = confine::to_what_is_open().map_err(std::io::Error::other);
            confined.map_err(ReplayError::io("confine the thread that runs the guest"))?;
            entries
                .iter()
                .try_for_each(|entry| rebuilt.apply(entry, &mut ()).map(drop))
        });
        while previous.index < wanted {
            let last = previous.index;
            previous = source.after(&previous)?.ok_or(ReplayError::Beyond { wanted, last })?;
            keys.check_entry(&previous)
                .map_err(|error| damaged(previous.index, error))?;
            if to.send(previous.clone()).is_err() {
                break; // the thread says why
            }
        }
        drop(to);
        guest.join().expect("the machine catches its own panics")
    })
}
