//! `quorate db move` and `db recover` on several hosts at once, with three stores. A request may fail before or after its effect, a process
//! may wait for any time before each request, and its power may fail there.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use quorate_membership::moving::{self, Last, Refusal, Seen, Side, Stores};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const STEPS: usize = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    /// A process goes on clearing after it has lost its claim.
    ClearsOn,
    /// A process does not see that the source was closed while it claimed the target.
    LooksOnce,
    /// An interrupted move does not check the beginning of the target's log.
    TrustsTheEnd,
    /// A recovery ignores the targets.
    RevokesNothing,
    /// A recovery raises a target's term only by one.
    RevokesTheClaimOnly,
    /// A recovery goes on after a move that it has not heard of.
    IgnoresTheBarrier,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    term: u64,
    /// It is the barrier of a move to this store.
    leads_to: Option<usize>,
}

#[derive(Debug, Default)]
struct Store {
    term: u64,
    is_closed: bool,
    /// `None`: the entry was removed. The last one is there.
    log: Vec<Option<Entry>>,
}

impl Store {
    fn last(&self) -> Option<Entry> {
        *self.log.last()?
    }

    fn take(&mut self, term: u64, is_closed: bool) -> Option<u64> {
        (self.term == term).then(|| {
            (self.term, self.is_closed) = (term + 1, is_closed);
            self.term
        })
    }

    fn seen(&self) -> Seen {
        Seen {
            term: self.term,
            is_closed: self.is_closed,
            last_term: self.last().map(|it| it.term),
        }
    }

    fn serves(&self) -> bool {
        !self.is_closed && !self.log.is_empty()
    }
}

struct World {
    /// The machine begins in the first.
    stores: [Store; 3],
    acknowledged: Vec<Option<Entry>>,
    random: StdRng,
    flaw: Option<Flaw>,
    loses_requests: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Error {
    Refused(Refusal),
    Timeout,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Refused(refusal)
    }
}

struct Process<'a> {
    world: &'a RefCell<World>,
    target: usize,
    /// So many entries are copied.
    copied: usize,
    /// It has just claimed the target, and has seen this of the source before.
    claimed: bool,
    source: Option<Seen>,
}

impl<'a> Process<'a> {
    fn new(world: &'a RefCell<World>, target: usize) -> Process<'a> {
        Process {
            world,
            target,
            copied: 0,
            claimed: false,
            source: None,
        }
    }

    /// One request with the source and the target, after the others have had their turn.
    async fn request<T>(&self, effect: impl FnOnce(&mut Store, &mut Store) -> T) -> Result<T, Error> {
        let mut is_due = false;
        poll_fn(|_| {
            if std::mem::replace(&mut is_due, true) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        let world = &mut *self.world.borrow_mut();
        let fate = if world.loses_requests {
            world.random.random_range(0..60)
        } else {
            2
        };
        let [source, target] = world.stores.get_disjoint_mut([0, self.target]).unwrap();
        let answer = (fate > 0).then(|| effect(source, target));
        answer.filter(|_| fate > 1).ok_or(Error::Timeout)
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.world.borrow().flaw == Some(flaw)
    }
}

fn pick<'a>(side: Side, source: &'a mut Store, target: &'a mut Store) -> &'a mut Store {
    if side == Side::Source { source } else { target }
}

impl Stores for Process<'_> {
    type Error = Error;

    async fn watch(&mut self, side: Side) -> Result<Seen, Error> {
        if std::mem::take(&mut self.claimed) && self.has(Flaw::LooksOnce) {
            return Ok(self.source.unwrap());
        }
        let seen = self.request(|source, target| pick(side, source, target).seen()).await?;
        self.source = Some(seen);
        Ok(seen)
    }

    async fn close(&mut self, side: Side, term: u64) -> Result<Option<u64>, Error> {
        self.claimed = side == Side::Target;
        self.request(|source, target| pick(side, source, target).take(term, true))
            .await
    }

    async fn open(&mut self, side: Side, term: u64) -> Result<bool, Error> {
        self.request(|source, target| pick(side, source, target).take(term, false).is_some())
            .await
    }

    async fn fill(&mut self, claim: u64) -> Result<(), Error> {
        let term_max = if self.has(Flaw::ClearsOn) { u64::MAX } else { claim };
        let page = |_: &mut Store, target: &mut Store| {
            target
                .log
                .iter_mut()
                .find(|it| it.is_some() && target.term <= term_max)?
                .take();
            target
                .log
                .truncate(target.log.iter().rposition(Option::is_some).map_or(0, |at| at + 1));
            Some(())
        };
        while self.request(page).await?.is_some() {}
        if self.watch(Side::Target).await?.term != claim {
            return Err(Refusal::Contended.into());
        }
        self.copied = 0;
        self.copy_entries().await.map(drop)
    }

    async fn resume(&mut self) -> Result<bool, Error> {
        let is_trusted = self.has(Flaw::TrustsTheEnd);
        let found = self.request(|source, target| {
            let (count, is_whole) = (
                target.log.len(),
                is_trusted || target.log.first().is_some_and(Option::is_some),
            );
            (is_whole && count > 0 && source.log.get(count - 1) == target.log.last()).then_some(count)
        });
        Ok(found.await?.map(|count| self.copied = count).is_some())
    }

    async fn copy_entries(&mut self) -> Result<Last, Error> {
        let entries = self.request(|source, _| source.log.clone()).await?;
        while let (at, Some(&entry)) = (self.copied, entries.get(self.copied)) {
            let append = |_: &mut Store, target: &mut Store| {
                target.log.extend((target.log.len() == at).then_some(entry));
                target.log.get(at) == Some(&entry)
            };
            self.request(append).await?.then_some(()).ok_or(Refusal::Contended)?;
            self.copied += 1;
        }
        let Entry { term, leads_to } = entries[self.copied - 1].unwrap();
        let leads_elsewhere = leads_to.is_some_and(|to| to != self.target);
        Ok(Last { term, leads_elsewhere })
    }

    async fn fence(&mut self, term: u64) -> Result<bool, Error> {
        let leads_to = Some(self.target);
        let append = |source: &mut Store, _: &mut Store| {
            let is_next = source.log.len() == self.copied;
            source.log.extend(is_next.then_some(Some(Entry { term, leads_to })));
            is_next
        };
        self.request(append).await
    }

    async fn copy_rest(&mut self) -> Result<(), Error> {
        self.copy_entries().await.map(drop)
    }

    async fn raise(&mut self, term: u64) -> Result<(), Error> {
        self.request(|_, target| target.term = target.term.max(term)).await
    }
}

/// Returns whether the command says that the machine has moved.
async fn command(world: &RefCell<World>, target: usize) -> bool {
    let mut process = Process::new(world, target);
    let Ok(claim) = moving::copy(&mut process).await else {
        return false;
    };
    moving::switch(&mut process, claim).await.is_ok()
}

/// Opens the source again.
async fn recover(world: &RefCell<World>) -> Result<(), Error> {
    let mut process = Process::new(world, 1);
    let before = process.watch(Side::Source).await?.term;
    let claim = process.close(Side::Source, before).await?.ok_or(Refusal::Contended)?;
    let known = Vec::from_iter(
        [1, 2]
            .into_iter()
            .filter(|_| world.borrow_mut().random.random_ratio(3, 4)),
    );
    let barrier = process
        .request(|source, _| source.last().and_then(|it| it.leads_to))
        .await?;
    if barrier.is_some_and(|to| !known.contains(&to)) && !process.has(Flaw::IgnoresTheBarrier) {
        return Err(Refusal::Closed.into());
    }
    for it in known.into_iter().map(|target| Process::new(world, target)) {
        let watch = async || it.request(|_, target| target.seen()).await;
        let raise = async |term| it.request(|_, target| target.term = target.term.max(term)).await;
        let term = if it.has(Flaw::RevokesTheClaimOnly) { 0 } else { claim };
        if !it.has(Flaw::RevokesNothing) && !moving::revoke(term, watch, raise).await? {
            return Err(Refusal::Occupied.into());
        }
    }
    let is_open = process.open(Side::Source, claim).await?;
    is_open.then_some(()).ok_or(Refusal::Contended.into())
}

type Running<'a> = (usize, Pin<Box<dyn Future<Output = bool> + 'a>>);

impl World {
    /// A node takes the lease of an open store, or the sequencer appends. That one does not notice at once that its lease is gone.
    fn work(&mut self) {
        let (at, takes) = (self.random.random_range(0..3), self.random.random_ratio(1, 4));
        let store = &mut self.stores[at];
        let Some(last) = store.last() else { return };
        let term = match takes {
            true if store.serves() => store.take(store.term, false).unwrap(),
            false if last.leads_to.is_none() && (store.serves() || at == 0) => last.term,
            _ => return,
        };
        if store.log.len() < 6 || takes && last.leads_to.is_some() {
            store.log.push(Some(Entry { term, leads_to: None }));
            self.acknowledged.clone_from(&store.log);
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        match &self.stores.iter().filter(|store| store.serves()).collect::<Vec<_>>()[..] {
            [only] if !only.log.starts_with(&self.acknowledged) => Err("the open store lacks an entry"),
            [] | [_] => Ok(()),
            _ => Err("two stores are open"),
        }
    }
}

/// Gives the process one turn. Returns whether it goes on.
fn turn(world: &RefCell<World>, (target, process): &mut Running<'_>) -> Result<bool, &'static str> {
    let polled = process.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    if polled == Poll::Ready(true) && !world.borrow().stores[*target].serves() {
        return Err("a command says that the machine has moved");
    }
    world.borrow().check().map(|()| polled.is_pending())
}

/// Returns the store that serves in the end; `None`: it needs `quorate db recover`.
fn run(seed: u64, flaw: Option<Flaw>) -> Result<Option<usize>, &'static str> {
    let (first, mut random) = (
        vec![
            Some(Entry {
                term: 1,
                leads_to: None
            });
            2
        ],
        StdRng::seed_from_u64(seed),
    );
    let mut stores: [Store; 3] = Default::default();
    (stores[0].term, stores[0].log) = (random.random_range(1..4), first.clone());
    let world = RefCell::new(World {
        stores,
        acknowledged: first,
        random: StdRng::seed_from_u64(!seed),
        flaw,
        loses_requests: true,
    });
    let (mut processes, mut at): (Vec<Running<'_>>, _) = (Vec::new(), 0);
    for _ in 0..STEPS {
        match random.random_range(0..40) {
            0..=3 if processes.len() < 3 => {
                let target = [1, 1, 1, 2][random.random_range(0..4)];
                processes.push((target, Box::pin(command(&world, target))));
            }
            15 if processes.len() < 3 && seed.is_multiple_of(2) && world.borrow().stores[0].is_closed => {
                processes.push((0, Box::pin(async { recover(&world).await.is_ok() })));
            }
            4..=6 => world.borrow_mut().work(),
            7..=13 => at = random.random_range(0..3),
            _ if at >= processes.len() => at = 0,
            14 => drop(processes.remove(at)),
            _ if turn(&world, &mut processes[at])? => {}
            _ => drop(processes.remove(at)),
        }
    }
    world.borrow_mut().loses_requests = false;
    let serving = || world.borrow().stores.iter().position(Store::serves);
    for target in [1, 2].into_iter().filter(|_| serving().is_none()) {
        let mut again: Running<'_> = (target, Box::pin(command(&world, target)));
        while turn(&world, &mut again)? {}
    }
    let has_all = world.borrow().stores[0].log.starts_with(&world.borrow().acknowledged);
    match serving() {
        None if !has_all => Err("there is no way back"),
        serving => Ok(serving),
    }
}

#[test]
fn no_order_of_moves_and_faults_opens_two_stores_or_loses_an_entry() {
    let ends: Vec<_> = (0..20_000)
        .map(|seed| run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}")))
        .collect();
    for end in [None, Some(0), Some(1), Some(2)] {
        assert!(ends.contains(&end), "no run ends with {end:?}");
    }
}

#[test]
fn each_precaution_of_a_move_is_needed() {
    for flaw in [
        Flaw::ClearsOn,
        Flaw::LooksOnce,
        Flaw::TrustsTheEnd,
        Flaw::RevokesNothing,
        Flaw::RevokesTheClaimOnly,
        Flaw::IgnoresTheBarrier,
    ] {
        assert!(
            (0..500_000).any(|seed| run(seed, Some(flaw)).is_err()),
            "{flaw:?} does no harm"
        );
    }
}
