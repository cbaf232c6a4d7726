//! The steps of `quorate db move`, and their order. The functions only wait for [`Stores`], so a simulation can stop them after any step.
//!
//! ```text
//!   source   open -------------------------------> closed, with a barrier
//!   target   closed <-- checkpoints, entries ----- the last entries --------> open
//! ```
//!
//! No node follows a **closed** store. Invariants:
//! 1. At most one store is open. The target opens only when the source is closed and fenced by a barrier, and the target has that barrier.
//! 2. The barrier names the target, so an interrupted move can be finished only into that one.
//! 3. The source opens again only through the process that has closed it, and only if that has not tried to open the target.
//! 4. A process clears the target only under a claim after which it has seen the source open. A process opens the target only if it has
//!    seen its own claim after it has closed the source. So no process opens what another one clears.
//! 5. `quorate db recover` is the exception to 3. It closes the source itself, and then [`revoke`]s the claims on the targets that it
//!    knows. It refuses if the barrier names another one. A process that fences the source only later sees that its term there is over.

/// One of the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The machine is there.
    Source,
    /// It goes there.
    Target,
}

/// A store's lease, and the end of its log.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    /// Of the lease.
    pub term: u64,
    /// See the module.
    pub is_closed: bool,
    /// The term of the last entry; `None`: the log has only its first entry.
    pub last_term: Option<u64>,
}

impl Seen {
    fn serves(self) -> bool {
        !self.is_closed && self.last_term.is_some()
    }
}

/// The source's last entry, which the target has, too.
#[derive(Debug, Clone, Copy)]
pub struct Last {
    /// Its term.
    pub term: u64,
    /// It is the barrier of a move to another store.
    pub leads_elsewhere: bool,
}

/// How far a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The machine runs from the source.
    Running,
    /// The source is closed, and the target is not open.
    Interrupted,
    /// The machine runs from the target.
    Done,
}

/// Why a move cannot go on, although both stores answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The target has the machine already.
    Occupied,
    /// The source is closed for something else than a move to this target.
    Closed,
    /// Another command writes to one of the stores.
    Contended,
}

/// How a switch has failed.
#[derive(Debug)]
pub enum Failed<E> {
    /// This process has left the source as it was, or the source is open.
    Stays(E),
    /// The source may be closed.
    Paused(E),
}

/// The steps. One that fails may have had its effect.
#[allow(async_fn_in_trait)] // no caller is generic over it
pub trait Stores {
    /// Of a step.
    type Error: From<Refusal>;

    /// Reads a store.
    async fn watch(&mut self, side: Side) -> Result<Seen, Self::Error>;
    /// Takes the lease and closes the store, if its term is still `term`. Returns the new term.
    async fn close(&mut self, side: Side, term: u64) -> Result<Option<u64>, Self::Error>;
    /// Opens the store, if its term is still `term`. Returns whether it was.
    async fn open(&mut self, side: Side, term: u64) -> Result<bool, Self::Error>;
    /// Clears the target for as long as its term is `claim`, and copies until it lacks only the last moments.
    async fn fill(&mut self, claim: u64) -> Result<(), Self::Error>;
    /// Whether the target has a whole beginning of the source.
    async fn resume(&mut self) -> Result<bool, Self::Error>;
    /// Copies the entries that the target lacks.
    async fn copy_entries(&mut self) -> Result<Last, Self::Error>;
    /// Appends a barrier of `term` to the source, after the last entry that was copied. Returns false if there is a later one.
    async fn fence(&mut self, term: u64) -> Result<bool, Self::Error>;
    /// Copies the barrier, and the nodes' counts of starts.
    async fn copy_rest(&mut self) -> Result<(), Self::Error>;
    /// Raises the target's term to at least `term`.
    async fn raise(&mut self, term: u64) -> Result<(), Self::Error>;
}

/// The stage, and the target's term.
///
/// # Errors
/// The target cannot take the machine.
pub async fn look<S: Stores>(stores: &mut S) -> Result<(Stage, u64), S::Error> {
    let (target, source) = (stores.watch(Side::Target).await?, stores.watch(Side::Source).await?);
    let stage = match (source.is_closed, target.serves()) {
        (false, false) if source.last_term.is_some() => Stage::Running,
        (true, false) => Stage::Interrupted,
        (true, true) if target.last_term >= source.last_term => Stage::Done,
        _ => return Err(Refusal::Occupied.into()),
    };
    Ok((stage, target.term))
}

/// Claims the target, and gives it nearly all of the machine. Returns the claim, which is a term of the target.
///
/// # Errors
/// The source is as it was.
pub async fn copy<S: Stores>(stores: &mut S) -> Result<u64, S::Error> {
    let (stage, term) = look(stores).await?;
    if stage == Stage::Done {
        return Err(Refusal::Contended.into());
    }
    let claim = stores.close(Side::Target, term).await?.ok_or(Refusal::Contended)?;
    if !stores.watch(Side::Source).await?.is_closed {
        stores.fill(claim).await?;
    } else if !stores.resume().await? {
        return Err(Refusal::Closed.into());
    }
    Ok(claim)
}

/// Closes the source, copies the rest, and opens the target. The guest is paused meanwhile.
///
/// # Errors
/// See [`Failed`].
pub async fn switch<S: Stores>(stores: &mut S, claim: u64) -> Result<(), Failed<S::Error>> {
    let before = stores.watch(Side::Source).await.map_err(Failed::Stays)?;
    let term = stores.close(Side::Source, before.term).await.map_err(Failed::Paused)?;
    let term = term.ok_or_else(|| Failed::Stays(Refusal::Contended.into()))?;
    if let Err(error) = complete(stores, (claim, term), before.is_closed).await {
        let is_open = !before.is_closed && matches!(stores.open(Side::Source, term).await, Ok(true));
        return Err(if is_open {
            Failed::Stays(error)
        } else {
            failed(stores, error).await
        });
    }
    let is_open = stores
        .open(Side::Target, term.max(claim))
        .await
        .map_err(Failed::Paused)?;
    match is_open {
        true => Ok(()),
        false => Err(failed(stores, Refusal::Contended.into()).await),
    }
}

/// A recovery may have opened the source meanwhile.
async fn failed<S: Stores>(stores: &mut S, error: S::Error) -> Failed<S::Error> {
    match stores.watch(Side::Source).await {
        Ok(source) if !source.is_closed => Failed::Stays(error),
        _ => Failed::Paused(error),
    }
}

/// Fences the source in `term`, and gives the target all that it lacks.
///
/// # Errors
/// The target was not opened.
pub async fn complete<S: Stores>(stores: &mut S, (claim, term): (u64, u64), was_closed: bool) -> Result<(), S::Error> {
    loop {
        let last = stores.copy_entries().await?;
        if was_closed && last.leads_elsewhere {
            return Err(Refusal::Closed.into());
        }
        if last.term >= term {
            return Err(Refusal::Contended.into());
        }
        if stores.fence(term).await? {
            break;
        }
    }
    stores.copy_rest().await?;
    if stores.watch(Side::Source).await?.term != term || stores.watch(Side::Target).await?.term != claim {
        return Err(Refusal::Contended.into());
    }
    stores.raise(term).await
}

/// Keeps every process from opening a target that has closed the source before `term`. Returns false if one has opened it.
///
/// # Errors
/// Of [`Stores::watch`] and [`Stores::raise`], for that target.
pub async fn revoke<E>(
    term: u64,
    watch: impl AsyncFn() -> Result<Seen, E>,
    raise: impl AsyncFn(u64) -> Result<(), E>,
) -> Result<bool, E> {
    let before = watch().await?;
    if !before.serves() {
        raise(term.max(before.term + 1)).await?;
    }
    Ok(!before.serves() && !watch().await?.serves())
}

/// The steps before a built-in target has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founding {
    /// Start this host's member, without an order.
    StartMember,
    /// Ask the members again.
    Wait,
    /// Order this host's member to begin the store.
    Order,
}

/// Keeps commands on two hosts from beginning two stores, of which the empty one could outrank the other.
///
/// A command gives the order only if it finds no other member after its own has answered. So of two, at least one finds the other.
#[derive(Debug, Clone, Copy, Default)]
pub struct Founder {
    has_started: bool,
    has_answered: bool,
}

impl Founder {
    /// Decides by whether its `own` member and any `other` have just answered.
    pub fn next(&mut self, own: bool, other: bool) -> Founding {
        let had_answered = std::mem::replace(&mut self.has_answered, own);
        match (own, other) {
            (true, false) if had_answered => Founding::Order,
            (false, false) if !std::mem::replace(&mut self.has_started, true) => Founding::StartMember,
            _ => Founding::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command asks the other member before its own. The first host's is interrupted at each step, and repeated.
    #[test]
    fn of_two_commands_at_most_one_gives_the_order() {
        const STEPS: u32 = 14;
        for (schedule, interrupted) in (0..1_usize << STEPS).flat_map(|it| (0..STEPS).map(move |step| (it, step))) {
            let (mut commands, mut runs, mut orders) = ([(Founder::default(), None); 2], [false; 2], [false; 2]);
            let mut starts = [false; 2];
            for step in 0..STEPS {
                let host = schedule >> step & 1;
                if step == interrupted {
                    commands[0] = Default::default();
                }
                let (founder, other) = &mut commands[host];
                let Some(seen) = other.take() else {
                    *other = Some(runs[1 - host]);
                    continue;
                };
                runs[host] = starts[host];
                let next = founder.next(runs[host], seen);
                starts[host] |= next == Founding::StartMember;
                orders[host] |= next == Founding::Order;
            }
            assert!(
                orders != [true; 2] && (schedule > 0 || orders[0]),
                "{schedule:b}, {interrupted}"
            );
        }
    }
}
