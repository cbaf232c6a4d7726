//! Decides which entries a witness keeps for a host that is behind: its **backlog**.
//!
//! Invariant: until the backlog passes its bound, a host and the witness together have the log from that host's checkpoint to its end. So
//! etcd is trimmed only after the witness has the rows that some archive [needs](first_needed).

use std::ops::Range;

/// What an archive says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Archived {
    /// It has these entries.
    pub entries: Range<u64>,
    /// Its newest checkpoint.
    pub checkpoint: Option<u64>,
}

impl Archived {
    /// The first entry that its node needs to execute.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.checkpoint.unwrap_or(1).max(1)
    }

    /// The first entry that its node would need from other hosts. An archive that was away skips entries before it has a later checkpoint.
    fn first_needed(&self) -> u64 {
        match self.entries.start <= self.start() {
            true => self.entries.end,
            false => self.start(),
        }
    }
}

/// The first entry that some host may need from the witness. An archive that has not answered may need any.
#[must_use]
pub fn first_needed(archives: &[Option<Archived>]) -> u64 {
    let each = archives.iter().map(|it| it.as_ref().map_or(0, Archived::first_needed));
    each.min().unwrap_or_default()
}

/// Whether the host with the archive `own` can read the log from its checkpoint on. etcd has the entries from `floor` on. The archive may
/// have the entry before the `backlog` although it has skipped later ones: then it `meets` the backlog.
#[must_use]
pub fn is_bridged(own: &Archived, (backlog, meets): (Range<u64>, bool), floor: u64) -> bool {
    let needed = own.first_needed();
    needed >= floor || backlog.end >= floor && (backlog.start <= needed || meets)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two hosts follow, take checkpoints and skip, the leader trims, and the witness lets go, in every order.
    #[test]
    fn after_any_step_either_host_goes_on_with_the_witness() {
        const STEPS: u32 = 6;
        const KINDS: u32 = 9;
        for order in 0..KINDS.pow(STEPS) {
            let mut hosts = [(); 2].map(|()| Archived {
                entries: 1..2,
                checkpoint: None,
            });
            let (mut on_disk, mut floor, mut backlog) = ([0b10_u32; 2], 1, 0..0);
            for step in 0..STEPS {
                let (kind, end) = ((order / KINDS.pow(step) % KINDS) as usize, u64::from(step) + 3);
                let (host, answers) = (kind % 2, hosts.clone().map(Some));
                match kind {
                    0 | 1 => {
                        (hosts[host].entries.end..end).for_each(|entry| on_disk[host] |= 1 << entry);
                        hosts[host].entries.end = end;
                    }
                    2 | 3 if !hosts[host].entries.is_empty() => {
                        hosts[host].checkpoint = Some(hosts[host].entries.end - 1)
                    }
                    4 | 5 => hosts[host].entries = end..end,
                    6 | 7 => {
                        let heard = [answers[0].clone(), answers[1].clone().filter(|_| kind == 6)];
                        if first_needed(&heard) < end {
                            backlog = if backlog.end == floor { backlog.start } else { floor }..end;
                        }
                        floor = end;
                    }
                    _ => backlog.start = backlog.start.max(first_needed(&answers)).min(backlog.end),
                }
                for (own, has) in hosts.iter().zip(on_disk) {
                    let lost = (own.start()..floor).find(|it| has >> it & 1 == 0 && !backlog.contains(it));
                    assert_eq!(lost, None, "order {order}: {own:?}, {backlog:?}");
                }
            }
        }
    }

    #[test]
    fn a_gap_is_seen() {
        let own = |entries| Archived {
            entries,
            checkpoint: Some(5),
        };
        assert!(is_bridged(&own(1..9), (0..0, false), 9) && is_bridged(&own(1..9), (9..20, false), 20));
        assert!(is_bridged(&own(15..30), (9..20, true), 20));
        assert!(!is_bridged(&own(1..9), (10..20, false), 20) && !is_bridged(&own(1..9), (9..19, true), 20));
        assert!(!is_bridged(&own(15..30), (0..0, false), 20));
    }
}
