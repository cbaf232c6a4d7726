//! Goes from one moment to the next, for the slider of the browser console.

use std::sync::mpsc::sync_channel;

use machine::Machine;

use super::{Moment, Rebuilt, ReplayError, Source, Start, Wanted, begin};
use crate::config::Cluster;
use crate::guest::images::GuestFiles;
use crate::log::Index;
use crate::node::confine;

/// Entries that are read before the guest needs them.
const AHEAD_MAX: usize = 16;

/// Keeps the guest of the last moment: a step forward then needs no checkpoint.
pub struct Traveller<'a> {
    source: Source,
    cluster: &'a Cluster,
    files: &'a GuestFiles,
    at: Option<Rebuilt>,
}

impl<'a> Traveller<'a> {
    /// For the machine with this log, these settings and these files.
    #[must_use]
    pub fn new(source: Source, cluster: &'a Cluster, files: &'a GuestFiles) -> Self {
        Traveller {
            source,
            cluster,
            files,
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
            None => begin(&self.source, self.cluster, self.files, index, Wanted::State)?,
        };
        advance_confined(&mut rebuilt, &mut self.source, index)?;
        Ok(self.at.insert(rebuilt).guest().machine())
    }
}

/// This process has a node's secrets, so the guest runs on a thread that is confined like a node's executor.
fn advance_confined(rebuilt: &mut Rebuilt, source: &mut Source, wanted: Index) -> Result<(), ReplayError> {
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
            if to.send(previous.clone()).is_err() {
                break; // the thread says why
            }
        }
        drop(to);
        guest.join().expect("the machine catches its own panics")
    })
}
