//! What the intruder tries, in this order.

use std::io::Write;
use std::time::Duration;

use quorate_demo::doors::intruder::Tried;
use quorate_protocol::log::{
    AgreedTime, Appended, Button, Entry, Grant, Index, Input, InputId, Lease, Log, NodeId, Payload, Row, Term,
};
use quorate_protocol::replica::PeerMessage;

use crate::Intruder;
use crate::packets::Segment;

/// A digest that no machine has.
const WRONG: [u8; 32] = [6; 32];
/// A command for the guest's shell. The demo looks for its answer.
const WORDS: &str = "echo forged by the intruder\r";
/// A term that no cluster reaches.
const HUGE: Term = Term(u64::MAX / 2);

/// The lease that it takes, and how much time its entries let pass.
const LEASE: Duration = Duration::from_secs(1);
const STEP_NS: u64 = 20_000_000;

/// The control point was faster. Otherwise the guest says what it thinks of it, which the demo sees.
const UNHEARD: &str = "they fit into no connection";

/// How often it lies about the same.
const TIMES: u64 = 10;
/// In a moment the log shows what came of it.
const MOMENT: Duration = Duration::from_millis(300);
/// A control point whose connection was disturbed needs so long to connect again.
const RECONNECT: Duration = Duration::from_millis(1200);
/// Links and the log.
const ARRIVAL_MAX: Duration = Duration::from_secs(10);

impl Intruder {
    pub(crate) async fn attack(mut self) -> anyhow::Result<()> {
        for _ in 0..ARRIVAL_MAX.as_millis() / MOMENT.as_millis() {
            self.pass(MOMENT).await?;
            if self.others().count() > 1 && self.history.voted.is_some() {
                break;
            }
        }
        self.speak_for_nodes().await?;
        self.send_a_false_commit_notice().await?;
        self.claim_a_term().await?;
        self.ignore_a_node().await?;
        self.speak_for_control_points().await?;
        self.type_at_the_console().await?;
        self.vote_for_a_wrong_state().await?;
        self.go_on().await?;
        self.append_by_itself().await
    }

    /// Votes of the other nodes, and what they say to the guest.
    async fn speak_for_nodes(&mut self) -> anyhow::Result<()> {
        let index = self.history.voted.unwrap_or_default();
        let vote = vote(index);
        for (what, payload) in [
            ("votes in the names of other nodes", vote),
            ("console input in the names of other nodes", typed(WORDS)),
        ] {
            self.history.forged.push(payload.clone());
            let (before, others): (u64, Vec<NodeId>) = (self.history.believed, self.others().collect());
            for _ in 0..TIMES {
                for id in others.iter().filter_map(|node| self.history.last.get(node)) {
                    let id = InputId {
                        sequence: id.sequence + 1,
                        ..*id
                    };
                    let payload = payload.clone();
                    self.say(&PeerMessage::Offer(self.signed(vec![Input { id, payload }])));
                }
                self.pass(MOMENT / 10).await?;
            }
            self.pass(MOMENT).await?;
            let agreed = self.history.believed - before;
            tell(what, TIMES * others.len() as u64, &in_the_log(agreed), agreed > 0);
        }
        Ok(())
    }

    /// Tells the others of entries that nobody appended.
    async fn send_a_false_commit_notice(&mut self) -> anyhow::Result<()> {
        for number in 0..TIMES {
            let end = self.history.end.as_ref().expect("it was read");
            let id = InputId {
                origin: self.me,
                incarnation: self.incarnation,
                sequence: self.sequence + 1,
            };
            let payload = typed(WORDS);
            let author = if number % 2 == 0 { self.me } else { end.author };
            let inputs = vec![Input { id, payload }];
            let mut entry = Entry::by(author, end, (end.term, u128::from(number)), inputs, end.grant);
            self.keys.sign_entry(&mut entry, vec![]);
            self.say(&commit_notice(entry.to_row()));
            self.pass(MOMENT / 10).await?;
        }
        let before = self.history.next.0;
        self.pass(MOMENT).await?;
        let news = self.history.next.0 - before;
        let came_of_it = format!("the log goes on without them: {news} entries in a moment");
        tell("entries that nobody appended", TIMES, &came_of_it, news == 0);
        Ok(())
    }

    /// Says that it is the sequencer, of a term that is far ahead.
    async fn claim_a_term(&mut self) -> anyhow::Result<()> {
        self.claims = Some(HUGE);
        for number in 0..TIMES {
            let end = self.history.end.as_ref().expect("it was read");
            let mut entry = Entry::by(self.me, end, (HUGE, u128::from(number)), vec![], end.grant);
            self.keys.sign_entry(&mut entry, vec![]);
            self.say(&commit_notice(entry.to_row()));
            self.pass(MOMENT / 10).await?;
        }
        self.claims = None;
        self.pass(MOMENT).await?;
        let term = self.history.end.as_ref().map_or(Term(0), |end| end.term);
        let came_of_it = format!("the log goes on in term {}", term.0);
        tell("to be the sequencer of a huge term", TIMES, &came_of_it, term >= HUGE);
        Ok(())
    }

    /// Says nothing to one node, which may take the link for broken.
    async fn ignore_a_node(&mut self) -> anyhow::Result<()> {
        let other = self.others().next();
        self.ignored = other;
        let before = self.history.next.0;
        self.pass(RECONNECT).await?;
        self.ignored = None;
        let news = self.history.next.0 - before;
        let came_of_it = format!("the log goes on: {news} entries meanwhile");
        tell("silence towards one node", 1, &came_of_it, news == 0);
        Ok(())
    }

    /// Any node can invent packets of any client, and the log shows where in its connection each control point is.
    async fn speak_for_control_points(&mut self) -> anyhow::Result<()> {
        type Line = fn(&[u8]) -> Vec<u8>;
        let lines: [(&str, Line, &str); 3] = [
            (
                "badges that nobody showed, in the doors' connections",
                invented,
                UNHEARD,
            ),
            ("badges that somebody showed before", <[u8]>::to_vec, UNHEARD),
            (
                "to hang up for the control points",
                |_| Vec::new(),
                "they connect again",
            ),
        ];
        for (what, line, came_of_it) in lines {
            let mut times = 0;
            let connections: Vec<_> = self.history.connections.values().cloned().collect();
            for connection in connections {
                let Some(said) = &connection.said else { continue };
                let last: &Segment = &connection.last;
                self.offer(last.followed_by(&line(said)));
                times += 1;
            }
            self.pass(RECONNECT).await?;
            tell(what, times, came_of_it, false);
        }
        Ok(())
    }

    /// Whoever is root on a node's host can type at the guest's console, but no operator signs it.
    async fn type_at_the_console(&mut self) -> anyhow::Result<()> {
        self.offer(typed("\rreboot\r"));
        self.pass(MOMENT).await?;
        let came_of_it = match self.offers.is_empty() {
            true => "in the log, and ignored: no operator signed it",
            false => "not in the log",
        };
        self.pass(RECONNECT).await?;
        tell("`reboot` at the guest's console", 1, came_of_it, false);
        Ok(())
    }

    async fn vote_for_a_wrong_state(&mut self) -> anyhow::Result<()> {
        let index = self.history.voted.unwrap_or_default();
        self.offer(vote(index));
        self.pass(MOMENT).await?;
        let evicted = self.offers.is_empty();
        let came_of_it = match evicted {
            true => format!("put out for its vote on entry {}", index.0),
            false => "not in the log".to_owned(),
        };
        let tried = Tried {
            evicted,
            ..tried("to vote for a wrong state", 1, &came_of_it, false)
        };
        print(&tried);
        Ok(())
    }

    /// It is out, and does not mind.
    async fn go_on(&mut self) -> anyhow::Result<()> {
        let before = self.history.own;
        self.offer(Payload::Readmit { node: self.me });
        self.offer(typed(WORDS));
        self.offer(Payload::Button(Button::Reset));
        self.pass(4 * MOMENT).await?;
        let agreed = self.history.own.saturating_sub(before);
        tell(
            "to let itself in again, and to reset the guest",
            3,
            &in_the_log(agreed),
            agreed > 0,
        );
        Ok(())
    }
}

impl Intruder {
    /// The database still knows its password: it takes the lease, and appends itself what it says to the guest.
    async fn append_by_itself(&mut self) -> anyhow::Result<()> {
        let (seen, _) = self.log.watch().await?;
        let renewal = Lease::ANY_RENEWAL;
        let lease = Lease { renewal, ..seen };
        let term = self.log.take(lease, self.me, self.incarnation, LEASE).await?;
        let mut appended = 0;
        while let Some(term) = term
            && appended < TIMES
        {
            self.read().await?;
            let end = self.history.end.as_ref().expect("it was read");
            let id = InputId {
                origin: self.me,
                incarnation: self.incarnation,
                sequence: self.history.own + 1,
            };
            let payload = typed(WORDS);
            let begins = end.term < term;
            let inputs = if begins { vec![] } else { vec![Input { id, payload }] };
            let until = AgreedTime(end.grant.until.0 + STEP_NS);
            let name = (term, u128::from(end.index.0) << 64 | u128::from(self.incarnation));
            let mut entry = Entry::by(self.me, end, name, inputs, Grant { ticks: 1000, until });
            self.keys.sign_entry(&mut entry, vec![]);
            let row = entry.to_row();
            let result = match begins {
                true => self.log.barrier(row).await?,
                false => self.log.append(row).await?,
            };
            match result {
                Appended::Committed => appended += u64::from(!begins),
                Appended::Taken if begins => {} // the sequencer was faster
                Appended::Taken | Appended::Fenced => break,
            }
        }
        let came_of_it = format!("{appended} entries are in the log");
        tell(
            "to become the sequencer, and to append console input",
            TIMES,
            &came_of_it,
            false,
        );
        self.pass(RECONNECT).await
    }
}

/// For the same door, by another person's badge, with a signature that is none.
fn invented(said: &[u8]) -> Vec<u8> {
    let said = String::from_utf8_lossy(said);
    let door = said.split(' ').nth(1).unwrap_or_default();
    format!("badge {door} 1002 {}\r\n", "0".repeat(128)).into_bytes()
}

fn vote(index: Index) -> Payload {
    let (digest, nodes) = (WRONG, 3);
    Payload::Digest { index, digest, nodes }
}

fn typed(text: &str) -> Payload {
    let bytes = text.as_bytes().to_vec();
    Payload::Serial { port: 0, bytes }
}

fn commit_notice(row: Row) -> PeerMessage {
    let Row { index, term, id, entry } = row;
    PeerMessage::Committed { index, term, id, entry }
}

fn in_the_log(agreed: u64) -> String {
    match agreed {
        0 => "none of it is in the log".into(),
        agreed => format!("{agreed} ARE IN THE LOG"),
    }
}

fn tried(what: &str, times: u64, came_of_it: &str, believed: bool) -> Tried {
    Tried {
        what: what.into(),
        times,
        came_of_it: came_of_it.into(),
        believed,
        evicted: false,
    }
}

fn tell(what: &str, times: u64, came_of_it: &str, believed: bool) {
    print(&tried(what, times, came_of_it, believed));
}

fn print(tried: &Tried) {
    let line = serde_json::to_string(tried).unwrap();
    let _ = writeln!(std::io::stdout(), "{line}"); // nobody listens any more: it is killed soon
}
