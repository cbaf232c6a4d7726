//! The executor's side: it has the guest, and does what its node says.

mod build;
mod comparing;
mod crashes;
mod digests;
mod disks;
mod drafts;
mod held;
mod line;
mod observed;
mod pictures;
mod ports;
mod running;
mod warm;
mod work;

use std::collections::BTreeMap;
use std::io;
use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use nix::sys::signal::{SigSet, Signal};
use quorate_guest::checkpoint::Record;
use quorate_guest::copy::lending::Borrowed;
use quorate_guest::files::helpers;
use quorate_guest::state::{DeviceConfig, Guest};
use quorate_host::{child, confine, crash};

use super::frames::{Frames, invalid};
use super::messages::{Build, Call, Facts};
use crate::node::scheduling::politely;
use comparing::Comparing;
use drafts::Drafts;
use line::Line;

pub(super) use disks::READ_BYTES_MAX;
use warm::RunningGuest;

/// That of a Rust program that has panicked.
pub(super) const PANIC_EXIT: i32 = 101;

/// Be the executor of the node that has started this process. Its sockets are the standard input and output.
///
/// # Errors
/// The host refuses something.
pub fn main() -> io::Result<()> {
    child::close_inherited()?;
    // A terminal or a service manager may signal all processes. The node needs its guest until it has ended.
    SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]).thread_block()?;
    nix::sys::prctl::set_name(c"quorate-guest")?;
    let calls = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let news = UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?);
    nix::unistd::dup2_stdout(io::stderr())?;
    let executor = Executor {
        drafts: Arc::new(calls.try_clone()?),
        calls: Frames::new(calls, u64::MAX),
        line: Arc::new(Line::new(news)),
        cores: helpers::cores(),
        borrowed: None,
        comparing: None,
        warm: None,
    };
    machine::open_host_files();
    crash::runs_guest();
    if let Err(error) = confine::as_executor() {
        tracing::warn!(%error, "what runs the guest is not confined: it keeps all permissions of the node");
    }
    let thread = std::thread::Builder::new()
        .name("executor".into())
        .spawn(|| executor.run())?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

struct Executor {
    calls: Frames,
    drafts: Arc<UnixStream>,
    line: Arc<Line>,
    cores: usize,
    borrowed: Option<Borrowed>,
    comparing: Option<Comparing>,
    warm: Option<RunningGuest>,
}

impl Executor {
    /// Answers calls until the node hangs up.
    fn run(mut self) -> io::Result<()> {
        crash::runs_guest();
        loop {
            match self.calls.next().and_then(|call| self.answer(call)) {
                Ok(()) => {}
                Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset) => {
                    std::mem::forget(self.warm); // the kernel frees its memory sooner
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn answer(&mut self, call: Call) -> io::Result<()> {
        let (line, Some(warm)) = (&self.line, &mut self.warm) else {
            return match call {
                Call::Build(build) => self.build(*build),
                _ => Err(invalid("there is no guest")),
            };
        };
        let after = warm.guest.applied();
        match call {
            Call::Order(_) => {}
            Call::Build(_) => return Err(invalid("a second guest")),
            Call::Resupply(supply) => {
                let borrowed = self
                    .borrowed
                    .as_ref()
                    .ok_or_else(|| invalid("a guest without a copy"))?;
                let (definition, networks) = disks::open(*supply, line, borrowed);
                build::reply(line, warm.resupply(&definition, &networks, self.cores), |()| ());
            }
            Call::Facts => line.reply(&facts(&warm.guest)),
            Call::Digest => line.reply(&warm.guest.current_digest()),
            Call::State => warm.send_whole(line, &mut Record::default()),
            Call::LoseBase => warm.lose_base(),
            Call::UsePortableCode => warm.guest.machine_mut().use_portable_code(),
            Call::Try { entry, shadow_since } => {
                let comparing = self.comparing.get_or_insert_with(|| Comparing::after(after));
                comparing.apply(warm, &entry, shadow_since);
            }
            Call::Compared => line.reply(&self.comparing.get_or_insert_with(|| Comparing::after(after)).compared),
            Call::Run(run) => work::run(run, warm, &mut self.calls, line)?,
        }
        Ok(())
    }

    fn build(&mut self, build: Build) -> io::Result<()> {
        let (borrowed, is_polite) = (disks::borrow(&self.line), build.is_polite);
        let work = || build::build(build, &mut self.calls, &self.line, &borrowed);
        let Some(guest) = (if is_polite { politely(work)? } else { work() })? else {
            // Pieces may follow that the node has sent before it has heard of the refusal.
            loop {
                self.calls.next::<()>()?;
            }
        };
        let slots = Arc::clone(&borrowed.slots);
        let drafts = Drafts::start(Arc::clone(&self.line), slots, Arc::clone(&self.drafts))?;
        #[cfg(test)]
        let guest = super::test::fragile(guest);
        self.warm = Some(RunningGuest::new(guest, drafts, self.cores));
        self.borrowed = Some(borrowed);
        Ok(())
    }
}

fn facts(guest: &Guest) -> Facts {
    let views = guest.views_since(&BTreeMap::new()).into_iter();
    Facts {
        time: guest.time(),
        device_config: guest.device_config().map(DeviceConfig::encode),
        other_settings: guest.other_settings().map(DeviceConfig::encode),
        is_supplied: guest.check_supply().is_ok(),
        is_rebuild_due: guest.is_rebuild_due(),
        views: views.map(|(nic, view)| (nic, view.change_since(None))).collect(),
        vlans: guest.vlans().map(|(nic, vlans)| (nic, vlans.clone())).collect(),
    }
}
