//! Several processors on one memory (patches `arm64-smp` and `x86-smp`).
//!
//! Each is an engine of its own, with its own TLBs, translations and known code. Each page of memory has **holders**: they may read
//! it, and a sole holder may write it. A processor that runs alone takes the pages that it needs. One that runs in parallel stops in
//! front of whatever concerns another processor, so its result does not depend on when the others run.
//!
//! Invariant: a call to one engine may change all of them, unless it is a parallel run. So a processor leaves the group only as a
//! [`Lent`], which can do nothing else, and the group cannot be used until all are back.
#![allow(unsafe_code)]

use super::handle::check;
use super::vcpu::Vcpu;
use super::{Control, Engine, Environment, HOLDERS_BASE, Stop};
use std::cmp::Reverse;
use unicorn_engine_sys as sys;

/// The processors. Each begins with the engine of its own number.
pub(crate) struct Group {
    vcpus: Vec<Option<Vcpu>>,
    /// How many of them are lent.
    lent: usize,
}

/// How a run ended.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ran {
    /// Why.
    pub stop: Stop,
    /// The position reached.
    pub position: u64,
    /// Pages that the processor took.
    pub taken: u32,
    /// The next instruction cannot run in parallel.
    pub blocked: bool,
    /// The last instruction says that the guest waits for another processor (WFE, YIELD, PAUSE).
    pub yielded: bool,
}

/// A processor that is ready for a parallel run, on any thread.
pub(crate) struct Lent {
    number: usize,
    cpu: Vcpu,
}

const AWAY: &str = "processors are lent only for a parallel run";

impl Group {
    /// The group of these processors, eight at most, which were made together.
    pub(crate) fn new(vcpus: impl Iterator<Item = Vcpu>) -> Self {
        let vcpus: Vec<_> = vcpus.collect();
        let engines: Vec<_> = vcpus.iter().map(|cpu| cpu.engine().handle.pointer()).collect();
        let mut blocks = vcpus[0].engine().handle.blocks().iter();
        let holders = blocks.find(|(block, _)| block.base == HOLDERS_BASE);
        let (block, holders) = holders.expect("several engines have that block");
        // SAFETY: the engines are open, and have one memory. The block lives until the first is closed, and they leave before.
        check("join", unsafe {
            sys::uc_smp_join(engines.as_ptr(), engines.len() as u32, holders.as_ptr(), block.bytes)
        });
        Group {
            vcpus: vcpus.into_iter().map(Some).collect(),
            lent: 0,
        }
    }

    /// All of them, by number.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Vcpu> {
        assert_eq!(self.lent, 0, "{AWAY}");
        self.vcpus.iter().flatten()
    }

    /// The same.
    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut Vcpu> {
        assert_eq!(self.lent, 0, "{AWAY}");
        self.vcpus.iter_mut().flatten()
    }

    /// Processor `number`.
    pub(crate) fn get(&self, number: usize) -> &Vcpu {
        self.vcpus[number].as_ref().filter(|_| self.lent == 0).expect(AWAY)
    }

    /// The same.
    pub(crate) fn get_mut(&mut self, number: usize) -> &mut Vcpu {
        self.vcpus[number].as_mut().filter(|_| self.lent == 0).expect(AWAY)
    }

    /// The engine that owns the memory.
    pub(crate) fn owner(&self) -> &Engine {
        self.get(self.user_of(0).expect("one has it")).engine()
    }

    /// The same.
    pub(crate) fn owner_mut(&mut self) -> &mut Engine {
        self.get_mut(self.user_of(0).expect("one has it")).engine_mut()
    }

    fn user_of(&self, engine: u64) -> Option<usize> {
        self.all().position(|cpu| u64::from(cpu.engine().number) == engine)
    }

    /// Two processors exchange their engines, with pages and known code.
    pub(crate) fn swap(&mut self, one: usize, other: usize) {
        let [a, b] = [one, other].map(|number| self.get(number).engine().handle.pointer());
        if one != other {
            let swap = match self.get(one) {
                Vcpu::Arm64(_) => sys::uc_smp_swap,
                Vcpu::X86(_) => sys::uc_x86_smp_swap,
            };
            // SAFETY: these are two open engines, and neither runs.
            unsafe { swap(a, b) };
            self.vcpus.swap(one, other);
        }
    }

    /// Says that only the engine of processor `number` will run for long. Its TLBs then fill faster, but it empties them when it
    /// next loses a page.
    pub(crate) fn untrack(&mut self, number: usize) {
        // SAFETY: the engine is open, has joined, and does not run.
        unsafe { sys::uc_smp_untrack(self.get(number).engine().handle.pointer()) };
    }

    /// The number of each processor's engine, then the registers of one after the other.
    pub(crate) fn save_registers(&self) -> Vec<u64> {
        let engines = self.all().map(|cpu| cpu.engine().number.into());
        engines.chain(self.all().flat_map(Vcpu::save_registers)).collect()
    }

    /// Writes back what [`Group::save_registers`] gave, before the first run.
    pub(crate) fn restore_registers(&mut self, values: &[u64]) -> Result<(), String> {
        let count = self.vcpus.len();
        if values.len() <= count || !values.len().is_multiple_of(count) {
            return Err(format!("{} registers of {count} vCPUs", values.len()));
        }
        let (engines, values) = values.split_at(count);
        for (number, &engine) in engines.iter().enumerate() {
            let user = self.user_of(engine).filter(|&user| user >= number);
            self.swap(number, user.ok_or_else(|| format!("engines {engines:?}"))?);
        }
        let mut each = self.all_mut().zip(values.chunks(values.len() / count));
        each.try_for_each(|(cpu, values)| cpu.restore_registers(values))
    }

    /// Runs processor `number` alone.
    pub(crate) fn run(&mut self, number: usize, environment: &mut dyn Environment) -> Ran {
        run(self.get_mut(number), false, environment)
    }

    /// Takes processor `number` out, until [`Group::take_back`].
    pub(crate) fn lend(&mut self, number: usize) -> Lent {
        let cpu = self.vcpus[number].take().expect(AWAY);
        self.lent += 1;
        Lent { number, cpu }
    }

    /// The reverse of [`Group::lend`].
    pub(crate) fn take_back(&mut self, lent: Lent) {
        self.vcpus[lent.number] = Some(lent.cpu);
        self.lent -= 1;
    }
}

impl Lent {
    /// Runs from `position` up to `limit` at most, with this level of the interrupt input. The guest reaches nothing of
    /// `environment` but its clocks and its own registers, to read them.
    pub(crate) fn run(
        &mut self,
        position: u64,
        limit: u64,
        pending: Option<u8>,
        environment: &mut dyn Environment,
    ) -> Ran {
        let engine = self.cpu.engine_mut();
        engine.set_position(position);
        engine.set_limit(limit);
        engine.set_pending(pending);
        run(&mut self.cpu, true, environment)
    }
}

fn run(cpu: &mut Vcpu, parallel: bool, environment: &mut dyn Environment) -> Ran {
    let engine = cpu.engine().handle.pointer();
    // SAFETY: the engine is open and has joined. Unless the run is parallel, no other engine runs: see the invariant.
    unsafe { sys::uc_smp_begin(engine, parallel) };
    let stop = cpu.run(environment);
    // SAFETY: as above.
    let run = unsafe { sys::uc_smp_end(engine) };
    Ran {
        stop,
        position: cpu.engine().position(),
        taken: run.taken,
        blocked: run.blocked,
        yielded: run.yielded,
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if self.lent != 0 {
            return std::mem::forget(std::mem::take(&mut self.vcpus)); // another thread may still use the memory
        }
        for cpu in self.all() {
            // SAFETY: the engine has joined, and never runs again.
            unsafe { sys::uc_smp_leave(cpu.engine().handle.pointer()) };
        }
        self.vcpus
            .sort_by_key(|cpu| cpu.as_ref().map(|cpu| Reverse(cpu.engine().number))); // the memory goes last
    }
}
