//! Shows the recorder how the hosts are, sends its messages, and repeats the history in the log.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_history::{Event, Line, MINUTE, Severity, Sight};
use quorate_host::claims::Claims;
use quorate_host::space::Space;
use quorate_protocol::log::LogError;
use quorate_store::notes::Notes;
use tokio::sync::watch;
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::neighbours;
use crate::shared::Shared;
use crate::site::Site;
use crate::survey::Seen;
use crate::view::{clock_ahead_ms, view};

const LOOK_EVERY: Duration = Duration::from_secs(3);
const LOOK_SOON: Duration = Duration::from_secs(1);
const DISK_EVERY: Duration = Duration::from_secs(8);
/// The monitors have compared the clocks by then, if they run.
const CLOCK_KNOWN_WITHIN: Duration = Duration::from_secs(5);

/// Returns when this host was removed, or cannot reach its new store: systemd hands keys over only at a start.
pub(super) async fn look(shared: &Rc<Shared>) -> Result<(), LogError> {
    let (tell, local) = watch::channel(Vec::new());
    let claims = Cell::new(None);
    tokio::select! {
        () = look_at_hosts(shared, local, &claims) => Ok(()),
        ended = look_at_disk(shared, tell, &claims) => ended,
    }
}

async fn look_at_hosts(shared: &Rc<Shared>, local: watch::Receiver<Vec<Event>>, claims: &Cell<Option<Claims>>) {
    let (begun, mut used, mut told) = (Instant::now(), None, None);
    while !shared.site().is_removed() {
        let (site, hosts) = (shared.site(), shared.hosts());
        let seen = Seen::lately(&site, &hosts).await;
        let assumed = (begun.elapsed() > CLOCK_KNOWN_WITHIN).then(|| shared.ahead_ms.get());
        clock_ahead_ms(&seen, &site.host)
            .or(assumed)
            .into_iter()
            .for_each(|ms| shared.set_clock(ms));
        let usage = seen
            .status
            .as_ref()
            .filter(|it| it.readiness.votes())
            .and_then(|it| it.usage);
        if let Some(pair) = std::mem::replace(&mut used, usage).zip(usage) {
            shared.graphs.borrow_mut().add(pair.into(), shared.now().real);
        }
        claims.set(neighbours::claims(&site, seen.survey.as_ref()));
        let own = neighbours::own(&site, seen.tolerance());
        let mut view = view(&seen, &site, &hosts.names);
        shared.verdict.replace(match view.sight {
            Sight::Blind => "it reaches no majority, so it cannot tell whether the guest runs".into(),
            _ => own.summary.clone(),
        });
        if told
            .as_ref()
            .is_none_or(|(old, at): &(_, Instant)| *old != own || at.elapsed() >= neighbours::TELL_EVERY)
        {
            neighbours::tell(&own);
            told = Some((own, Instant::now()));
        }
        view.conditions.extend(
            local
                .borrow()
                .iter()
                .map(|it: &Event| (Some((&site.host).into()), it.clone())),
        );
        let (outgoing, is_settled) = shared.with(|recorder, now| {
            recorder.observe(view, now);
            (recorder.outgoing(now), recorder.is_settled(now))
        });
        for (name, id, target, message) in outgoing {
            let shared = Rc::clone(shared);
            spawn_local(async move {
                let fault = shared.send((&name, id, target), &message).await;
                shared.with(|recorder, now| recorder.sent(id, fault.map_or(Ok(message), |it| Err(it.1)), now));
            });
        }
        sleep(if is_settled { LOOK_EVERY } else { LOOK_SOON }).await;
    }
}

/// Finds the conditions of this host's disk, tells the other machines the `claims` on it, and follows the settings.
async fn look_at_disk(
    shared: &Shared,
    conditions: watch::Sender<Vec<Event>>,
    claims: &Cell<Option<Claims>>,
) -> Result<(), LogError> {
    for round in 0_u64.. {
        let (site, was_full) = (
            Site::clone(&shared.site()),
            conditions
                .borrow()
                .iter()
                .any(|it| matches!(it, Event::DiskFull { .. })),
        );
        // A host that has left or moved seems to be missing.
        let reloads = round.is_multiple_of(4) || !shared.recorder.borrow().unheard(shared.now()).is_empty();
        let claims = claims.take();
        let read = move || {
            claims.and_then(|claims| neighbours::tell_claims(claims, &site.state_dir));
            // Old checkpoints fill the disk up to the reserve.
            let full = Space::at(&site.state_dir)
                .filter(|it| it.free_bytes < it.reserve_bytes / 4 * (2 + u64::from(was_full)));
            let damage = Notes::of(&site.state_dir, &site.machine)
                .summary()
                .map(|why| Event::Damage { why: why.into() });
            let found = full
                .map(|it| Event::DiskFull {
                    free_bytes: it.free_bytes,
                })
                .into_iter()
                .chain(damage)
                .collect();
            // Settings that somebody is editing may be wrong for a while.
            (found, reloads.then(|| Site::load(&site.file).ok()).flatten())
        };
        let (found, loaded) = spawn_blocking(read).await.unwrap_or_default();
        conditions.send_replace(found);
        if let Some(site) = loaded
            && let Ok(site) = site.updated().await
        {
            if !site.has_hosts_of(&shared.site()) {
                shared.hosts.replace(Rc::new(site.hosts()?));
            }
            shared.site.replace(Rc::new(site));
        }
        sleep(DISK_EVERY).await;
    }
    Ok(())
}

/// Each event is logged when it is new, and as a warning when it becomes an incident.
pub(super) async fn log(shared: Rc<Shared>) {
    let (begun, mut changes) = (shared.now().real, shared.digest.subscribe());
    let mut logged = BTreeSet::new();
    loop {
        let _ = timeout(DISK_EVERY, changes.changed()).await; // either way it is time
        let (recorder, now) = (shared.recorder.borrow(), shared.now());
        let since = begun.max(now.real.saturating_sub(5 * MINUTE));
        let is_recent = |it: &&quorate_history::Record| it.end().is_none_or(|end| end >= since);
        let news = Line::of(recorder.history.records().filter(is_recent))
            .into_iter()
            .filter(|it| it.at_ms >= since);
        let alarms = Line::of(recorder.alarms(now).into_iter().filter(is_recent))
            .into_iter()
            .filter(|it| !it.is_end);
        let all = BTreeSet::from_iter(news.map(|it| (it, false)).chain(alarms.map(|it| (it, true))));
        for (line, alarms) in all.difference(&logged) {
            match (alarms, line.severity()) {
                (false, _) => info!(kind = line.kind(), "{}", line.text()),
                (true, Severity::Critical) => error!(kind = line.kind(), "incident: {}", line.text()),
                (true, _) => warn!(kind = line.kind(), "incident: {}", line.text()),
            }
        }
        logged = all;
    }
}
