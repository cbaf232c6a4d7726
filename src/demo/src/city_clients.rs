//! What a client in each city sees: it asks the node beside it, waits for the answer, and asks again.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::{Value, json};

use crate::cities::Distances;
use crate::client::{Conversation, Pace, Transcript, connect_from};
use crate::cluster::Cluster;
use crate::report::milliseconds;
use crate::story::Story;
use crate::topology::{door, node};
use crate::{DemoError, io_error};

/// The lines of cluster.toml with which nobody has to wait half a minute for the sequencer to move.
pub(crate) const SETTINGS: &str = "\n[apart]\nmove_after_s = 2\n";
/// The nodes need some heartbeats to compare their distances.
const MOVE_TIMEOUT: Duration = Duration::from_secs(12);
const MESSAGE_BYTES: usize = 64;

/// The clients, while they talk.
pub(crate) struct Clients {
    conversations: Vec<Conversation>,
    /// What happened, and when; the first is their start.
    events: Vec<(String, Instant)>,
}

/// What they saw.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    transcripts: Vec<Transcript>,
    events: Vec<(String, Instant)>,
    ended: Instant,
}

impl Clients {
    /// Each opens one connection to the echo service at `to`.
    pub(crate) fn start(cluster: &Cluster, to: SocketAddr) -> Result<Clients, DemoError> {
        let mut conversations = Vec::new();
        for city in cluster.running() {
            cluster.topology.add_door(city)?;
            cluster.topology.plug_door(city, city)?;
            let stream = connect_from(&door(city), to);
            let conversation = stream.and_then(|stream| Conversation::over(stream, MESSAGE_BYTES, Pace::WhenBack));
            conversations.push(conversation.map_err(io_error("connect to the guest from a site"))?);
        }
        let sequencer = cluster.sequencer().map_or("nobody".into(), node);
        let events = vec![(format!("{sequencer} sequences"), Instant::now())];
        Ok(Clients { conversations, events })
    }

    /// Waits until the node that is nearest to the database sequences. It does not if the cities are too close to matter.
    pub(crate) fn wait_for_move(&mut self, cluster: &Cluster, distances: &Distances, story: &Story) {
        let nearest = (0..distances.database.len()).min_by_key(|index| distances.database[*index]);
        let (before, mut asked) = (cluster.sequencer(), Instant::now());
        if before == nearest {
            return;
        }
        let step = story.step("the nodes compare their commit latencies");
        let moved = cluster.wait_for("the sequencer to move", MOVE_TIMEOUT, || {
            let sequencer = cluster.sequencer();
            if sequencer == before {
                asked = Instant::now();
            }
            sequencer == nearest
        });
        match moved.ok().and(nearest).map(node) {
            Some(name) => {
                step.done(&format!(
                    "{name} has the lowest commit latency, so the sequencer moved there"
                ));
                self.events.push((format!("moved to {name}"), asked));
            }
            None => step.done("no node commits clearly faster, so the sequencer stays"),
        }
    }

    /// The node of `city` died at `at`: its client is routed to another city. The way there is not delayed.
    pub(crate) fn lose(&mut self, cluster: &Cluster, city: usize, at: Instant) -> Result<(), DemoError> {
        self.events.push((format!("{} killed", node(city)), at));
        if let Some(other) = cluster.running().first() {
            cluster.topology.plug_door(city, *other)?;
        }
        Ok(())
    }

    /// Hangs up.
    pub(crate) fn finish(self) -> Seen {
        Seen {
            ended: Instant::now(),
            transcripts: self.conversations.into_iter().map(Conversation::finish).collect(),
            events: self.events,
        }
    }
}

impl Seen {
    /// Why a client's connection did not hold, if one did not.
    pub(crate) fn broken(&self) -> Option<String> {
        self.transcripts.iter().enumerate().find_map(|(city, transcript)| {
            let lost = (transcript.bytes_lost() > 0).then(|| "bytes were lost".to_owned());
            Some(format!(
                "beside {}: {}",
                node(city),
                transcript.broken.clone().or(lost)?
            ))
        })
    }

    /// From each event to the next: its name, and the median and the longest echo in milliseconds.
    fn phases<'a>(&'a self, transcript: &'a Transcript) -> impl Iterator<Item = (&'a str, Option<(f64, f64)>)> {
        let ends = self.events.iter().skip(1).map(|(_, at)| *at).chain([self.ended]);
        self.events.iter().zip(ends).map(|((name, from), until)| {
            let echoes = transcript
                .echoes
                .iter()
                .filter(|echo| (*from..until).contains(&echo.at));
            let mut trips: Vec<Duration> = echoes.map(|echo| echo.round_trip).collect();
            trips.sort_unstable();
            let times = trips.get(trips.len() / 2).zip(trips.last());
            (
                name.as_str(),
                times.map(|(median, longest)| (milliseconds(*median), milliseconds(*longest))),
            )
        })
    }

    pub(crate) fn json(&self) -> Value {
        let city = |(city, transcript)| {
            let phases = self.phases(transcript).map(|(name, times)| {
                let (median, longest) = times.unzip();
                json!({ "after": name, "echo_p50_ms": median, "echo_max_ms": longest })
            });
            json!({ "node": node(city), "phases": phases.collect::<Value>() })
        };
        self.transcripts.iter().enumerate().map(city).collect()
    }

    pub(crate) fn table(&self) -> Table {
        let mut table = Table::new();
        let events = self.events.iter().map(|(name, _)| name.as_str());
        table.load_style(UTF8_FULL_CONDENSED);
        table.set_header(["echo, median / longest"].into_iter().chain(events));
        for (city, transcript) in self.transcripts.iter().enumerate() {
            let show = |(median, longest)| format!("{median:.0} / {longest:.0} ms");
            let cells = self.phases(transcript).map(|(_, times)| times.map_or("-".into(), show));
            table.add_row(
                [format!("client at the site of {}", node(city))]
                    .into_iter()
                    .chain(cells),
            );
        }
        table
    }
}
