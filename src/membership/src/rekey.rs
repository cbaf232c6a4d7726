//! Decides whether a host may take new keys. Hosts with different keys do not hear each other, so the store moves with its majority.

/// To which key another member answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The one that this host has had.
    Former,
    /// The one that it gets.
    New,
    /// The member is down, or has a third key.
    Neither,
}

/// What becomes of the guest when this host has the new keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It goes on without this host.
    LeftOut,
    /// Neither key has a majority, so it waits for the next host.
    Paused,
    /// It runs on the hosts with the new keys.
    Moved,
}

/// `others`: the further members.
#[must_use]
pub fn effect(others: &[Answer]) -> Effect {
    let count = |answer: Answer| others.iter().filter(|it| **it == answer).count();
    let is_most = |count: usize| 2 * count > others.len() + 1;
    match (is_most(count(Answer::New) + 1), is_most(count(Answer::Former))) {
        (true, _) => Effect::Moved,
        (_, true) => Effect::LeftOut,
        _ => Effect::Paused,
    }
}

/// Whether the change can go on. With a host missing, the new key may never get a majority.
#[must_use]
pub fn may_change(others: &[Answer]) -> bool {
    !others.contains(&Answer::Neither) || effect(others) == Effect::Moved
}
