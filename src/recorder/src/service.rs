//! The life of a recorder, and its tasks. After its start, none waits for the disk or for a target on the recorder's own thread.

mod look;
mod save;

use std::cell::RefCell;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate_guest::settings::ConfigError;
use quorate_history::{Event, Recorder, Service};
use quorate_host::recorder::record;
use quorate_protocol::log::LogError;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet, spawn_local};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::shared::Shared;
use crate::site::Site;
use crate::{files, server};

const GOSSIP_EVERY: Duration = Duration::from_secs(5);
/// Changes that come together are sent together.
const GATHER: Duration = Duration::from_millis(100);
const RESTART_AFTER: Duration = Duration::from_secs(2);
/// So many attempts take ten minutes.
const WARNS_EVERY: u64 = 300;
const ENDS_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum RecorderError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Store(#[from] LogError),
    #[error("the recorder cannot use {}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    #[error("another recorder runs in {}", .0.display())]
    Taken(PathBuf),
}

/// Runs the recorder for the settings in `file` until SIGTERM or SIGINT, or until its host is removed.
pub fn run(file: &Path) -> Result<(), RecorderError> {
    run_until(file, true, || {
        let [mut terminate, mut interrupt] = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
        Ok(Box::pin(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }))
    })
}

/// Dropping it ends the recorder.
pub struct Running(watch::Sender<()>, std::sync::mpsc::Receiver<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.send_replace(());
        let _ = self.1.recv_timeout(ENDS_WITHIN); // either way it is time
    }
}

/// The same within a node or a member that no unit of ours runs.
pub fn run_on_thread(file: PathBuf) -> io::Result<Running> {
    let ((stop, stopped), (end, ended)) = (watch::channel(()), std::sync::mpsc::channel());
    std::thread::Builder::new().name("recorder".into()).spawn(move || {
        let (_end, goes_on) = (end, || matches!(stopped.has_changed(), Ok(false)));
        for attempt in (0_u64..).take_while(|_| goes_on()) {
            let mut stopped = stopped.clone();
            let Err(error) = run_until(&file, false, || {
                Ok(Box::pin(async move { drop(stopped.changed().await) }))
            }) else {
                return;
            };
            // The node may have yet to create `state_dir`.
            if attempt % WARNS_EVERY == 2 && !matches!(error, RecorderError::Taken(_)) {
                warn!("no events are recorded: {error}");
            }
            (0..20)
                .take_while(|_| goes_on())
                .for_each(|_| std::thread::sleep(RESTART_AFTER / 20));
        }
    })?;
    Ok(Running(stop, ended))
}

/// `is_unit`: its end is that of the host.
fn run_until(
    file: &Path,
    is_unit: bool,
    stop: impl FnOnce() -> io::Result<LocalBoxFuture<'static, ()>>,
) -> Result<(), RecorderError> {
    let site = Site::load(file)?;
    let directory = site.directory();
    let failed = |error| RecorderError::Io(directory.0.clone(), error);
    let lock = directory
        .create()
        .and_then(|()| File::open(&directory.0))
        .map_err(failed)?;
    lock.try_lock().map_err(|_| RecorderError::Taken(directory.0.clone()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("recorder")
        .build()
        .map_err(failed)?;
    let ended = LocalSet::new().block_on(&runtime, async {
        let (stop, hosts) = (stop().map_err(failed)?, site.hosts()?);
        let (shared, damaged) = open(site, hosts).map_err(failed)?;
        let mut saver = save::Saver::new(&shared, &damaged);
        let listener = directory.socket(|path| {
            let _ = fs::remove_file(&path); // that of an earlier recorder
            UnixListener::from_std(quorate_host::private::socket(path.as_ref())?)
        });
        let server = spawn_local(server::serve(Rc::clone(&shared), listener.map_err(failed)?));
        spawn_local(gossip(Rc::clone(&shared)));
        spawn_local(look::log(Rc::clone(&shared)));
        tokio::select! {
            () = stop => {}
            ended = look::look(&shared) => ended.map(|()| info!("this host was removed, so its recorder ends"))?,
            error = saver.keep(&lock) => return Err(failed(error)),
        }
        server.abort(); // further notes go to the inbox
        shared.set_clock(shared.ahead_ms.get());
        if is_unit {
            shared.note(record(Event::ServiceStop {
                service: Service::Recorder,
            }));
        }
        let _ = timeout(ENDS_WITHIN, async { tokio::join!(shared.spread(), saver.finish()) }).await; // the next start does the rest
        Ok(())
    });
    runtime.shutdown_background();
    ended
}

/// Also returns the files that are damaged.
fn open(site: Site, hosts: quorate_store::recorders::Hosts) -> io::Result<(Rc<Shared>, Vec<PathBuf>)> {
    let (directory, mut damaged) = (site.directory(), Vec::new());
    let history = files::read_history(&directory, &mut damaged)?;
    let settings = files::read_settings(&directory, &mut damaged);
    let shared = Shared {
        recorder: RefCell::new(Recorder::new((&site.host).into(), history, settings)),
        graphs: RefCell::new(
            files::read(directory.0.join(files::GRAPHS), &mut damaged)
                .pop()
                .unwrap_or_default(),
        ),
        site: RefCell::new(Rc::new(site)),
        hosts: RefCell::new(Rc::new(hosts)),
        verdict: RefCell::new("it has none yet".into()),
        ahead_ms: 0.into(),
        early: RefCell::new(Some(Vec::new())),
        faults: RefCell::default(),
        digest: watch::Sender::default(),
        saved: watch::Sender::default(),
    };
    Ok((Rc::new(shared), damaged))
}

async fn gossip(shared: Rc<Shared>) {
    // One task for each host, so that a lost one delays no other.
    let (mut tasks, mut known) = (JoinSet::new(), Vec::new());
    loop {
        if std::mem::replace(&mut known, shared.others()) != known {
            tasks.shutdown().await;
            for host in known.clone() {
                let (shared, mut changes) = (Rc::clone(&shared), shared.digest.subscribe());
                tasks.spawn_local(async move {
                    loop {
                        shared.gossip(&host).await;
                        if timeout(GOSSIP_EVERY, changes.changed()).await.is_ok() {
                            sleep(GATHER).await;
                        }
                    }
                });
            }
        }
        sleep(GOSSIP_EVERY).await;
    }
}
