//! Several processors in one deterministic machine (docs/how-to/resize.md).
//!
//! All processors share one axis of positions, and so one clock. The axis is cut into turns and phases:
//!
//! ```text
//!                 phase            turn    phase
//! processor 0   |================|       |================|
//! processor 1   |=====x          |=======|================|      x: blocked
//! ```
//!
//! In a **turn** one processor runs alone, and may do anything. In a **phase** all that are awake run from the same position, on
//! several threads if there are [`Helper`]s. A processor is **blocked** in front of whatever another one could notice
//! ([`crate::cpu::group`]), and gets a turn after the phase. [`crate::schedule`] falls back to turns while phases do not
//! pay. If that lasts, the turns share one engine: then no page changes hands, and the host's caches have only one copy of
//! the code.
//!
//! Invariants:
//! 1. Devices, timers, the interrupt controller and the holders of pages do not change in a phase.
//! 2. A phase ends within its entry; a turn may go on in the next one.
//! 3. An unnecessary stop, in a turn or in a phase, never affects the state.

mod helpers;
mod job;

pub(crate) use helpers::Helper;

use crate::core::Core;
use crate::cpu::group::{Group, Ran};
use crate::cpu::vcpu::Vcpu;
use crate::cpu::{Control, Stop};
use crate::schedule::{Set, numbers_in};
use crate::system::System;
use helpers::Jobs;
use job::{Clock, Job, Own};

/// What hosts need long for counts as ticks, as in the engine: a turn that ends early, or each processor of a phase;
const SWITCH_COST: u64 = 100;
/// a processor that is switched on.
const START_COST: u64 = 10_000;

/// The processors.
pub(crate) struct Processors {
    pub(crate) group: Group,
    /// The one that runs next, or ran last. Its engine has the position.
    current: usize,
    /// A phase that is under way. It outlasts a step only if that stops unnecessarily.
    phase: Option<Phase>,
    /// Ticks of the last run, for a debugger.
    last_run: u64,
    jobs: Jobs,
}

struct Phase {
    start: u64,
    limit: u64,
    /// Those that have not come to their end.
    running: Set,
    ended: [Option<Ran>; crate::CPUS_MAX as usize],
}

impl Processors {
    /// After power on.
    pub(crate) fn new(group: Group) -> Self {
        Processors {
            group,
            current: 0,
            phase: None,
            last_run: 0,
            jobs: Jobs::default(),
        }
    }

    /// The processor that runs next, or ran last.
    pub(crate) fn current(&self) -> &Vcpu {
        self.group.get(self.current)
    }

    /// The same.
    pub(crate) fn current_mut(&mut self) -> &mut Vcpu {
        self.group.get_mut(self.current)
    }

    /// Its number.
    pub(crate) fn current_number(&self) -> usize {
        self.current
    }

    /// Call this when `cores` were reset or restored.
    pub(crate) fn follow(&mut self, cores: &mut Core) {
        let position = self.phase.take().map_or(self.position(), |phase| phase.limit);
        self.select(cores.schedule().turn(), position);
    }

    /// See [`Machine::helpers`](crate::Machine::helpers).
    pub(crate) fn helpers(&self, threads: usize) -> Vec<Helper> {
        self.jobs.helpers(self.group.all().count(), threads)
    }

    /// Whether a phase is under way: then nothing but [`Processors::step`] may change the machine.
    pub(crate) fn is_in_phase(&self) -> bool {
        self.phase.is_some()
    }

    /// Takes the ticks of the last run.
    pub(crate) fn take_last_run(&mut self) -> u64 {
        std::mem::take(&mut self.last_run)
    }

    /// Lets the processors, of which one at least is awake, execute until something needs the machine. Returns the ticks of the
    /// grant that this used.
    pub(crate) fn step(&mut self, system: &mut System) -> u64 {
        if self.phase.is_none() && system.core.schedule().left() == 0 {
            if let Core::Pc(chipset) = &mut system.core
                && let Some((number, page)) = chipset.take_start()
            {
                let position = self.position();
                self.group.get_mut(number).x86().start_at(page);
                self.select(self.current, position + START_COST);
                return START_COST;
            }
            self.choose(system);
            if system.stop_at == self.position() + 1 {
                return 0; // a debugger sees each block before it runs
            }
        }
        match self.phase.take() {
            Some(phase) => self.run_phase(system, phase),
            None => self.run_turn(system),
        }
    }

    fn position(&self) -> u64 {
        self.current().engine().position()
    }

    fn select(&mut self, number: usize, position: u64) {
        self.current = number;
        self.current_mut().engine_mut().set_position(position);
    }

    fn choose(&mut self, system: &mut System) {
        let (start, cores) = (self.position(), &mut system.core);
        let awake = cores.awake();
        let Some(length) = cores.schedule().choose(awake) else {
            if cores.schedule().shares_engine() {
                self.group.swap(self.current, cores.schedule().turn());
                self.group.untrack(cores.schedule().turn());
            }
            return self.select(cores.schedule().turn(), start);
        };
        self.select(awake.trailing_zeros() as usize, start);
        self.phase = Some(Phase {
            start,
            limit: system.next_stop().min(start.saturating_add(length)),
            running: awake,
            ended: Default::default(),
        });
    }

    fn run_turn(&mut self, system: &mut System) -> u64 {
        let start = self.position();
        system.turn_end = start.saturating_add(system.core.schedule().left());
        system.arm(self.current_mut().engine_mut());
        let ran = self.group.run(self.current, system);
        self.last_run = ran.position - start;
        let (cores, ends) = (&mut system.core, ends_early(&ran));
        cores.schedule().ran_alone(self.last_run, ran.taken, ends);
        let was_whole = !ends && cores.schedule().left() == 0;
        if was_whole && cores.schedule().is_in_slow_pause() && self.in_user_mode(cores.awake()) >= 2 {
            cores.schedule().hasten();
        }
        let started = self.handle(cores, self.current, ran.stop);
        let position = ran.position + u64::from(ends) * SWITCH_COST + u64::from(started) * START_COST;
        self.select(self.current, position);
        position - start
    }

    /// Handles the event for which processor `number` stopped. Returns whether it started another one.
    fn handle(&mut self, core: &mut Core, number: usize, stop: Stop) -> bool {
        match core {
            Core::Several(cores) => cores.handle(&mut self.group, number, stop),
            core => {
                core.chipset().handle(number, self.group.get_mut(number).x86(), stop);
                false
            }
        }
    }

    /// How many of these processors run a program.
    fn in_user_mode(&self, among: Set) -> usize {
        let cpus = numbers_in(among).map(|number| self.group.get(number));
        cpus.filter(|cpu| cpu.is_in_user_mode()).count()
    }

    fn run_phase(&mut self, system: &mut System, mut phase: Phase) -> u64 {
        let (first, position, limit) = (self.current, self.position(), phase.limit.min(system.stop_at));
        // Whoever wants to stop in between gets the processors one after the other.
        let together = system.stop_at > phase.limit;
        let others = numbers_in(phase.running).filter(|&number| together && number != first);
        for number in others.clone() {
            let job = self.job(system, number, phase.start, limit);
            self.jobs.post(number, job);
        }
        let mut own = self.job(system, first, position, limit);
        own.run();
        others.clone().for_each(|number| self.jobs.work(number));
        let mut failure = None;
        for (number, job) in others
            .map(|number| (number, self.jobs.collect(number)))
            .chain([(first, own)])
        {
            self.group.take_back(job.cpu);
            if let Own::X86(vcpu, ..) = job.clock.own {
                system.core.chipset().each[number] = *vcpu;
            }
            match job.result.expect("it has run") {
                Ok(ran) if ends_early(&ran) || ran.position >= phase.limit => {
                    phase.running &= !(1 << number);
                    phase.ended[number] = Some(ran);
                }
                Ok(_) => {}
                Err(why) => failure = Some(why),
            }
        }
        if let Some(why) = failure {
            panic!("{why}");
        }
        self.last_run = self.position() - position;
        match numbers_in(phase.running).next() {
            None => return self.end_phase(&mut system.core, &phase),
            Some(next) if next != first => self.select(next, phase.start),
            Some(_) => {}
        }
        self.phase = Some(phase);
        0
    }

    fn job(&mut self, system: &mut System, number: usize, position: u64, limit: u64) -> Job {
        let (own, pending) = match &mut system.core {
            Core::Several(cores) => {
                let core = &cores.each[number];
                (Own::Arm64(core.timers.clone()), core.gic.irq_asserted().then_some(0))
            }
            core => {
                let chipset = core.chipset();
                (
                    Own::X86(chipset.each[number].clone().into(), chipset.zero, chipset.hypervisor),
                    chipset.pending(number).priority(),
                )
            }
        };
        Job {
            cpu: self.group.lend(number),
            clock: Clock {
                span: system.span(),
                own,
            },
            position,
            limit,
            pending,
            result: None,
        }
    }

    /// The position moves to where the furthest processor came, so no processor ever sees the clock go back.
    fn end_phase(&mut self, cores: &mut Core, phase: &Phase) -> u64 {
        let (mut sum, mut longest, mut cost, mut blocked, mut whole) = (0, 0, 0, 0, true);
        for (number, ran) in phase.ended.iter().enumerate() {
            let Some(ran) = ran else { continue };
            let ticks = ran.position - phase.start;
            (sum, longest) = (sum + ticks, ticks.max(longest));
            blocked |= Set::from(ran.blocked) << number;
            whole &= !ends_early(ran);
            cost += SWITCH_COST + u64::from(self.handle(cores, number, ran.stop)) * START_COST;
        }
        cores.schedule().ran_in_parallel(sum - longest, blocked, whole);
        self.select(cores.schedule().turn(), phase.start + longest + cost);
        longest + cost
    }
}

fn ends_early(ran: &Ran) -> bool {
    ran.blocked || ran.yielded || ran.stop != Stop::Boundary
}
