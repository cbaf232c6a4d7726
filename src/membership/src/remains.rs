//! Chooses the log among the entries that a recovery has found on the members' disks.
//!
//! etcd's write-ahead log has every append that was proposed, also one that has then failed. Two entries follow the same one only if a
//! sequencer and its successor have both tried that position. The successor appends nothing more until its first entry is committed, so
//! anything that builds on that entry shows that it has won. Otherwise the former sequencer's entries are taken: they may have been
//! answered, and the first entry of a term has no client's input. An entry that was never committed does no harm at the log's end.

use quorate_protocol::log::{Entry, Index};

/// The entries that follow `last`. `found` is ascending, and has all that there is before `end`.
#[must_use]
pub fn continuation<'a>(mut last: &'a Entry, found: &'a [Entry], end: Option<Index>) -> Vec<&'a Entry> {
    let after = |entry: &'a Entry| {
        let later = &found[found.partition_point(|other| other.index <= entry.index)..];
        let next = later.iter().take_while(move |other| other.index == entry.index.next());
        next.filter(move |other| other.fits(entry.chain) && other.term >= entry.term)
    };
    let mut chosen = Vec::new();
    while end.is_none_or(|end| last.index.next().next() < end) {
        let has_won = |entry: &'a Entry| entry.term > last.term && after(entry).next().is_some();
        let Some(next) = after(last).max_by_key(|entry| (has_won(entry), entry.term == last.term, entry.term)) else {
            break;
        };
        chosen.push(next);
        last = next;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use quorate_protocol::log::{AgreedTime, Chain, Grant, NodeId, Term};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn after(last: &Entry, term: u64, random: &mut StdRng) -> Entry {
        Entry {
            index: last.index.next(),
            term: Term(term),
            previous: last.chain,
            chain: Chain(random.random()),
            ..last.clone()
        }
    }

    /// Sequencers have several appends under way, and candidates try to fence them. The disks have all appends up to some moment.
    #[test]
    fn no_committed_entry_with_input_is_passed_over() {
        let genesis = Entry {
            index: Index(0),
            term: Term(1),
            id: 0,
            previous: Chain::default(),
            chain: Chain::default(),
            inputs: Vec::new(),
            grant: Grant {
                ticks: 0,
                until: AgreedTime(0),
            },
            config: None,
            author: NodeId(0),
            signatures: None,
        };
        for seed in 0..2000 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut log, mut found, mut answered) = (vec![genesis.clone()], Vec::new(), 0);
            for term in 2..random.random_range(3..30) {
                let end = log[log.len() - 1].clone();
                let (mut own, barrier) = (after(&end, end.term.0, &mut random), after(&end, term, &mut random));
                let (is_contested, has_barrier_won) = (random.random_bool(0.5), random.random_bool(0.3));
                found.extend((is_contested || has_barrier_won).then(|| barrier.clone()));
                log.extend(has_barrier_won.then_some(barrier));
                for _ in 0..random.random_range(0..4) {
                    found.push(own.clone());
                    if !has_barrier_won {
                        answered = log.len();
                        log.push(own.clone());
                    }
                    own = after(&own, end.term.0, &mut random);
                }
            }
            found.sort_by_key(|entry| (entry.index, entry.chain));
            let mut chosen = vec![genesis.clone()];
            loop {
                let last = &chosen[chosen.len() - 1];
                let end = Index(last.index.0 + random.random_range(3..6));
                let page = &found[..found.partition_point(|entry| entry.index < end)];
                let more = continuation(last, page, (page.len() < found.len()).then_some(end));
                let more = Vec::from_iter(more.into_iter().cloned());
                if more.is_empty() {
                    break;
                }
                chosen.extend(more);
            }
            assert!(chosen.starts_with(&log[..=answered]), "seed {seed}");
        }
    }
}
