//! The machine: runs entries.
//!
//! One entry goes through these stages: its inputs reach the devices at T0. Then, until the position has reached the
//! grant's ticks, due timers run, a takeable exception is entered, or the CPU executes up to the next stop. A waiting CPU
//! is not executed: position and time jump to the next timer or to the end. The CPU also stops when the guest sends a
//! frame, so that the frame can leave while the guest continues. Whatever is pending at the end (exceptions, a wait, queued
//! input) is part of the state and continues in the next entry.
//!
//! **When the machine itself fails** (a broken invariant of ours, an error of the engine), it is reset and stays off until
//! an entry contains a reset; memory and disks stay as they are. The reset discards all half-finished work, so the state is
//! valid: it is saved, restored and digested like any other state, and it is equal on all nodes with the same failure. For
//! this, the engine stops in the middle of a block, as it does for a reset that the guest asks for.
//!
//! Invariants:
//! 1. An unnecessary stop of the engine (a slice, a flush) never affects the state.
//! 2. Between entries, `now` is the end of the last entry, and all outputs have been taken.

mod disturbance;
mod generation;

pub use disturbance::{Disturbance, Flush};

use crate::Capability;
use crate::Definition;
use crate::arm64;
use crate::arm64::cores::Cores;
use crate::board::{Architecture, Board, Kind};
use crate::boot::Loaded;
use crate::bus::Bus;
use crate::construction::{self, DefinitionError};
use crate::core::Core;
use crate::cortexm::Lockup;
use crate::cpu::cortex_a53::CortexA53;
use crate::cpu::cortex_m0::CortexM0;
use crate::cpu::group::Group;
use crate::cpu::vcpu::Vcpu;
use crate::cpu::x86_64::X86_64;
use crate::cpu::{BYTES_PER_TICK, MemoryBlock, Stop, address_bytes_min};
use crate::defined::Defined;
use crate::devices::DeviceInput;
use crate::processor::Processor;
use crate::ram::ask_for;
use crate::rebuilds::Rebuilds;
use crate::revision::Revision;
use crate::smp::{Helper, Processors};
use crate::snapshots::Snapshots;
use crate::strict::{Accesses, Hal, HalError, Observed};
use crate::system::{System, Trace};
use crate::time::Span;
use crate::x86;
use crate::x86::chipset::{Chipset, Generation, Hypervisor};
use crate::{Activity, AgreedTime, BoardOptions, Entry, FrameOut, Grant, Input, Outputs, Ticks, failure};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;

/// Counters for people; equal on every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Instructions executed since the machine was switched on.
    pub executed: u64,
    /// Inputs nothing took: no such port, or a frame of impossible length.
    pub inputs_dropped: u64,
    /// Frames and serial bytes beyond what one entry may emit.
    pub outputs_dropped: u64,
    /// Accesses to unused addresses, and writes to flash.
    pub bus_faults: u64,
    /// Resets besides power on.
    pub resets: u64,
}

/// A guest machine: a deterministic function of its [`Definition`] and the entries applied.
pub struct Machine {
    pub(crate) defined: Defined,
    pub(crate) options: BoardOptions,
    /// What is put into RAM before each start: by a boot loader, or for a firmware to find.
    loaded: Option<Loaded<'static>>,
    pub(crate) cpu: Processor,
    pub(crate) system: System,
    pub(crate) now: AgreedTime,
    pub(crate) counters: Counters,
    pub(crate) snapshots: Snapshots,
    pub(crate) rebuilds: Rebuilds,
    /// Why the machine failed in this entry.
    failure: Option<String>,
    disturbance: Option<Disturbance>,
    pub(crate) revision: Revision,
}

impl Machine {
    /// A machine as it is switched on.
    pub fn new(definition: &Definition) -> Result<Self, DefinitionError> {
        Self::with_code_buffer(definition, None)
    }

    /// The same, with another size of the engine's buffer of translated code, which must not show in any digest. For
    /// tests.
    pub fn with_code_buffer(definition: &Definition, mib: Option<u16>) -> Result<Self, DefinitionError> {
        Self::with_processor(definition, |board, memory| {
            let count = definition.options.cpus.map_or(1, |cpus| cpus.max);
            // Otherwise the engine ends the process without a word that helps.
            let needed = address_bytes_min(memory, count);
            ask_for(needed).map_err(|error| match error.kind() {
                ErrorKind::PermissionDenied => DefinitionError::Translation,
                _ => DefinitionError::Memory { mib: needed >> 20 },
            })?;
            let regions = board.regions(definition);
            let several = |group| Processor::Several(Box::new(Processors::new(group)));
            Ok(match board.architecture {
                Architecture::CortexM0 => Processor::CortexM0(CortexM0::new(memory, &regions, mib)),
                Architecture::CortexA53 if count > 1 => {
                    let all = CortexA53::several(count, memory, &regions, mib);
                    several(Group::new(all.into_iter().map(Vcpu::Arm64)))
                }
                Architecture::CortexA53 => Processor::CortexA53(CortexA53::new(memory, &regions, mib)),
                Architecture::X86_64 if let Some(pc) = definition.options.pc => {
                    let mut all = X86_64::with_chipset(pc.cpu, count, memory, &regions, mib);
                    if definition.has(Capability::Hypervisor) {
                        all.iter().for_each(X86_64::hook_hypervisor);
                    }
                    if definition.has(Capability::Aes) {
                        all.iter().for_each(X86_64::add_aes);
                    }
                    match count {
                        1 => Processor::X86_64(all.remove(0)),
                        _ => several(Group::new(all.into_iter().map(Vcpu::X86))),
                    }
                }
                Architecture::X86_64 => Processor::X86_64(X86_64::new(memory, &regions, mib)),
            })
        })
    }

    /// A machine in strict mode, just switched on: each access of the guest to a register or to memory is one call to
    /// `hal`, which must be empty. After the same entries, it has the same digest as any other machine. Call
    /// [`Machine::hal_failure`] after creating it and after each entry, to check for failures.
    ///
    /// # Errors
    /// Those of [`Machine::new`], and that the board has no strict mode.
    pub fn strict(definition: &Definition, hal: Box<dyn Hal>) -> Result<Self, DefinitionError> {
        Self::with_processor(definition, |board, memory| match board.architecture {
            Architecture::CortexM0 => {
                let observed = Observed::new(memory, &board.regions(definition), hal);
                Ok(Processor::Strict(Box::new(observed)))
            }
            Architecture::CortexA53 | Architecture::X86_64 => Err(DefinitionError::Strict { board: board.name }),
        })
    }

    fn with_processor(
        definition: &Definition,
        make: impl FnOnce(&Board, &[MemoryBlock]) -> Result<Processor, DefinitionError>,
    ) -> Result<Self, DefinitionError> {
        let board = construction::board(definition)?;
        let memory = construction::check(board, definition)?;
        let pluggable = board.pluggable(definition).map(|layout| layout.region());
        let mut cpu = make(board, &[&memory, pluggable.as_slice()].concat())?;
        let loaded = construction::load(board, definition, &memory, &mut cpu)?;
        cpu.filled().expect("nothing is known at power on");
        let span = Span::new(definition.start, Grant::default());
        let core = match definition.options.cpus {
            cpus if definition.has(Capability::Chipset) => {
                let mut chipset = Chipset::new(cpus.unwrap_or_default(), definition.start);
                let hypervisor = || Hypervisor::new(definition.has(Capability::ReferenceTsc));
                chipset.hypervisor = definition.has(Capability::Hypervisor).then(hypervisor);
                chipset.generation = definition
                    .has(Capability::GenerationId)
                    .then(|| Generation::first(&definition.seed));
                Core::Pc(Box::new(chipset))
            }
            Some(cpus) => Core::Several(Box::new(Cores::new(cpus, definition.start))),
            None => Core::new(board.architecture, definition.start),
        };
        let system = System::new(core, Bus::new(board, definition), span);
        let mut machine = Machine {
            defined: Defined::new(board, definition),
            options: definition.options,
            loaded,
            cpu,
            system,
            now: definition.start,
            counters: Counters::default(),
            snapshots: Snapshots::new(definition),
            rebuilds: Rebuilds::default(),
            failure: None,
            disturbance: None,
            revision: Revision::First,
        };
        machine.set_revision(Revision::Third);
        machine.start();
        machine.cpu.rest();
        Ok(machine)
    }

    /// Applies an entry: feeds the inputs, then lets the guest run the grant.
    pub fn apply(&mut self, entry: &Entry) -> Outputs {
        let mut frames = Vec::new();
        self.begin(entry);
        let executed = self.run(&mut |frame| frames.push(frame));
        self.finish(executed, frames)
    }

    /// The same, but frames are handed to `send` as soon as the guest has sent them, and are not in the outputs.
    pub fn apply_with(&mut self, entry: &Entry, send: &mut dyn FnMut(FrameOut)) -> Outputs {
        self.begin(entry);
        let executed = self.run(send);
        self.finish(executed, Vec::new())
    }

    /// Applies an entry in which the engine is known to crash. `goes_on` gets the frames that the guest has sent since its last call. When
    /// it says no, or else at the entry's end, the machine fails for the reason `why`.
    pub fn apply_and_fail(
        &mut self,
        entry: &Entry,
        why: &str,
        goes_on: &mut dyn FnMut(Vec<FrameOut>) -> bool,
    ) -> Outputs {
        self.begin(entry);
        let mut executed = 0;
        while goes_on(self.system.bus.take_frames())
            && let Some(more) = self.advance()
        {
            executed += more;
        }
        let frames = self.system.bus.take_frames();
        self.fail(why.to_owned());
        self.finish(executed, frames)
    }

    /// The first stage of an entry: its inputs reach the devices.
    pub(crate) fn begin(&mut self, entry: &Entry) {
        self.system.begin(Span::new(self.now, entry.grant));
        self.cpu.set_position(0);
        for input in &entry.inputs {
            self.guarded(|machine| machine.feed(input));
        }
    }

    /// The last stage of an entry in which the guest executed so many instructions; `frames` is what was taken of those it
    /// sent and not handed on.
    pub(crate) fn finish(&mut self, executed: u64, frames: Vec<FrameOut>) -> Outputs {
        self.cpu.rest();
        self.now = self.system.span().until();
        self.counters.executed += executed;
        let emitted = self.system.bus.take_emitted();
        self.counters.outputs_dropped += emitted.dropped;
        self.go_on_with_snapshot();
        Outputs {
            frames,
            serial: emitted.serial,
            executed: Ticks(executed),
            activity: self.activity(),
            failure: self.failure.take(),
        }
    }

    /// Agreed time at the end of the last entry.
    pub fn time(&self) -> AgreedTime {
        self.now
    }

    /// What the guest is doing.
    pub fn activity(&self) -> Activity {
        if self.system.core.is_stopped() {
            Activity::Stopped
        } else if self.system.core.is_sleeping() {
            // Systems leave the PIT running as the firmware has set it.
            let devices = match &self.system.core {
                Core::Pc(chipset) if !chipset.hears_pit() => self.system.bus.next_event_beside_pit(),
                _ => self.system.bus.next_event(),
            };
            let snapshot = self.snapshots.listed.as_ref().and_then(|it| Some(it.copying?.due));
            Activity::Idle {
                next_timer: [self.system.core.next_event(), devices, snapshot]
                    .into_iter()
                    .flatten()
                    .min(),
            }
        } else {
            Activity::Busy
        }
    }

    /// Why a Cortex-M is [`Activity::Stopped`].
    pub fn lockup(&self) -> Option<Lockup> {
        self.system.core.lockup()
    }

    /// What people count.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// How many of these frames NIC `nic` would not lose for lack of room.
    pub fn room_for<'a>(&self, nic: u8, mut frames: impl Iterator<Item = &'a [u8]>) -> usize {
        self.system.bus.room_for(nic, &mut frames)
    }

    /// The frames that NIC `nic` has lost.
    pub fn losses(&self, nic: u8) -> crate::devices::nic::Losses {
        self.system.bus.losses(nic)
    }

    /// HardFaults taken since the machine was switched on.
    pub fn hard_faults(&self) -> u64 {
        self.system.core.hard_faults()
    }

    /// In strict mode: how often the guest's registers and memory were accessed, by the guest and in its name (stack
    /// frames of exceptions), since the machine was made.
    pub fn accesses(&self) -> Option<Accesses> {
        match &self.cpu {
            Processor::Strict(cpu) => Some(cpu.model.accesses()),
            _ => None,
        }
    }

    /// In strict mode: why registers and memory cannot be reached any more. Then this machine is of no further use.
    pub fn hal_failure(&self) -> Option<HalError> {
        match &self.cpu {
            Processor::Strict(cpu) => cpu.model.failure(),
            _ => None,
        }
    }

    /// What other threads can do for a machine with several processors, if it may use so many `threads`, its own included. Give
    /// each helper a thread, once. Helpers make the machine faster, and never change what it computes.
    pub fn helpers(&self, threads: usize) -> Vec<Helper> {
        match &self.cpu {
            Processor::Several(all) => all.helpers(threads),
            _ => Vec::new(),
        }
    }

    /// Shows every device access to `trace` from now on. It sees the machine, it cannot change it.
    pub fn set_trace(&mut self, trace: Option<Trace>) {
        self.system.trace = trace;
    }

    /// Real time is `ahead_ns` ahead of agreed time, which a PC with [`Capability::RealTime`] shows. That is no part of the
    /// machine's state, so call this before each entry.
    pub fn set_real_time(&mut self, ahead_ns: i64) {
        if self.has(Capability::RealTime) {
            self.system
                .bus
                .set_clock_lead((ahead_ns / 500_000_000 + 1).div_euclid(2));
        }
    }

    /// A PC's hypervisor takes Microsoft's name, without which Linux does not use the interface. For tests.
    pub fn pose_as_hyper_v(&mut self) {
        let hypervisor = self.system.core.chipset().hypervisor.as_mut();
        hypervisor.expect("hardware version 3 has one").poses_as_hyper_v = true;
    }

    /// A PC goes on with `revision`. A new machine has the latest one.
    pub fn set_revision(&mut self, revision: Revision) {
        if self.revision != revision && self.cpu.is_x86() {
            self.revision = revision;
            self.cpu.flush(|engine| engine.set_revision(revision));
        }
    }

    /// The one that it has.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn feed(&mut self, input: &Input) {
        let (bus, memory) = (&mut self.system.bus, self.cpu.control_mut());
        let taken = match input {
            Input::Frame { nic, bytes } if self.defined.definition.mtu().carries(bytes) => {
                bus.receive(*nic, bytes, self.now, memory)
            }
            Input::Frame { .. } => false,
            Input::Serial { port, bytes } => bus.send_serial(*port, bytes, self.now, memory),
            &Input::Seat { seat, action } if self.options.vga().is_some() => {
                bus.act_at_vga(seat, action, self.now, memory)
            }
            &Input::Seat { seat, action } => self.options.screens.is_some_and(|screens| {
                let chosen = bus.scanout(seat).map(|shown| [shown.plane.width, shown.plane.height]);
                let size = chosen.unwrap_or([screens.width, screens.height]);
                bus.offer(DeviceInput::Seat { seat, action, size }, self.now, memory)
            }),
            Input::PowerButton => bus.accept(Kind::has_power_button, DeviceInput::PowerButton, self.now, memory),
            Input::Memory { bytes } => bus.offer(DeviceInput::Memory(*bytes), self.now, memory),
            Input::Cluster(view) => bus.offer(DeviceInput::Cluster(view), self.now, memory),
            &Input::DiskPause(ms) => {
                bus.tell_disks(DeviceInput::DiskPause(u64::from(ms) * 1_000_000), self.now, memory)
            }
            Input::Processors(count) => match &mut self.system.core {
                Core::Several(cores) => cores.want(*count),
                Core::Pc(chipset) => {
                    chipset.want(*count)
                        && bus.accept(
                            |kind| kind == Kind::FwCfg,
                            DeviceInput::Processors(*count),
                            self.now,
                            memory,
                        )
                }
                _ => false,
            },
            Input::PowerCut => {
                self.switch_off();
                true
            }
            Input::Reset | Input::Clear => {
                if *input == Input::Clear {
                    bus.accept(Kind::is_flash, DeviceInput::Clear, self.now, memory);
                    bus.accept(|kind| kind == Kind::Cmos, DeviceInput::Clear, self.now, memory);
                }
                self.start_anew();
                true
            }
            Input::Snapshot { name, action } => self.act_on_snapshot(name, *action),
        };
        self.counters.inputs_dropped += u64::from(!taken);
        self.system.hear_devices();
    }

    /// Runs the entry to its end; returns the instructions executed.
    fn run(&mut self, send: &mut dyn FnMut(FrameOut)) -> u64 {
        let mut executed = 0;
        loop {
            let more = self.advance();
            self.system.bus.take_frames().into_iter().for_each(&mut *send);
            match more {
                Some(more) => executed += more,
                None => return executed,
            }
        }
    }

    /// Goes on to the next point where something needs the machine, or a frame was sent: returns the instructions executed,
    /// or `None` at the entry's end. Frames must be taken before the next call.
    pub(crate) fn advance(&mut self) -> Option<u64> {
        if self.failure.is_some() {
            return None;
        }
        let position = self.cpu.control().position();
        match self.guarded(Machine::step) {
            Some(more) => more,
            None => Some(self.executed_since(position)),
        }
    }

    /// Does a part of an entry; `None`: the machine failed over it.
    fn guarded<T>(&mut self, part: impl FnOnce(&mut Machine) -> T) -> Option<T> {
        let done = failure::caught(|| part(self));
        done.map_err(|why| self.fail(why)).ok()
    }

    fn fail(&mut self, why: String) {
        self.switch_off();
        self.failure.get_or_insert(why); // the first names the cause
    }

    /// The devices are reset, too, so that none goes on with a request or a timer.
    pub(crate) fn switch_off(&mut self) {
        self.restart();
        self.system.core.stop();
    }

    fn step(&mut self) -> Option<u64> {
        let position = self.cpu.control().position();
        if matches!(&self.cpu, Processor::Several(all) if all.is_in_phase()) {
            return Some(self.execute(position));
        }
        let end = self.system.span().end();
        let now = self.system.span().at(position);
        self.system.run_events(now, self.cpu.control_mut());
        if self.system.core.reset_requested() {
            self.reset();
            // It has copied kernel and initramfs, and a kernel may ask for the next reset with its third instruction.
            let pieces = self.loaded.iter().flat_map(|loaded| &loaded.pieces);
            let cost = pieces.map(|(_, bytes)| bytes.len() as u64 / BYTES_PER_TICK).sum();
            self.cpu.control_mut().advance(cost);
            return Some(cost);
        }
        self.system.core.wake();
        if position >= end {
            return None;
        }
        if self.system.core.is_stopped() {
            self.cpu.set_position(end);
        } else if self.system.core.is_sleeping() {
            let next = self.system.next_stop();
            self.cpu.set_position(next);
        } else if !self.cpu.take_exception(&mut self.system.core) {
            return Some(self.execute(position));
        }
        Some(0)
    }

    /// Instructions since `position`, without those that only stand for time.
    fn executed_since(&mut self, position: u64) -> u64 {
        self.cpu.control().position() - position - self.system.take_waited()
    }

    /// Lets the CPU execute from `position` until something needs the machine, and does that. Returns the instructions executed.
    fn execute(&mut self, position: u64) -> u64 {
        self.disturb_now();
        if let Processor::Several(all) = &mut self.cpu {
            return all.step(&mut self.system) - self.system.take_waited();
        }
        self.system.arm(self.cpu.control_mut());
        let stop = self.cpu.run(&mut self.system);
        self.counters.bus_faults += u64::from(stop == Stop::BusFault);
        self.cpu.handle(&mut self.system.core, stop);
        self.executed_since(position)
    }

    /// A reset that also ends a failure.
    pub(crate) fn start_anew(&mut self) {
        self.failure = None;
        self.reset();
    }

    /// The board's reset line: devices and core start again, memory keeps what it holds, time goes on.
    fn reset(&mut self) {
        self.counters.resets += 1;
        self.restart();
    }

    fn restart(&mut self) {
        self.system.bus.reset();
        self.system.core.reset();
        self.system.core.set_lines(self.system.bus.lines());
        self.start();
    }

    /// The CPU's first step after power on or reset.
    fn start(&mut self) {
        match (&mut self.cpu, &mut self.system.core) {
            (cpu, Core::CortexM(core)) => core.start(cpu.m_profile().expect("the board has a Cortex-M0")),
            (Processor::CortexA53(cpu), Core::Arm64(_)) => {
                arm64::start(cpu, self.loaded.as_ref().expect("an arm64 board has a device tree"));
            }
            (Processor::Several(all), cores @ Core::Several(_)) => {
                all.follow(cores);
                arm64::start(
                    all.current_mut().arm64(),
                    self.loaded.as_ref().expect("an arm64 board has a device tree"),
                );
            }
            (Processor::Several(all), chipset @ Core::Pc(_)) => {
                all.follow(chipset);
                all.group.all_mut().for_each(|cpu| cpu.x86().reset());
                x86::start(
                    all.current_mut().x86(),
                    self.loaded.as_ref().expect("the board boots only a BIOS"),
                );
            }
            (Processor::X86_64(cpu), Core::X86(_) | Core::Pc(_)) => {
                x86::start(cpu, self.loaded.as_ref().expect("the board boots only a BIOS"));
            }
            _ => unreachable!("processor and core were made from one board"),
        }
        self.system.place_vga(self.cpu.control_mut());
    }
}
