//! What surrounds the vCPUs of a PC with hardware version 2 or later.
//!
//! ```text
//! lines of devices --> HPET's routing --+--> PIC -------- LINT0 --> vCPU 0
//!                                       +--> I/O APIC --+
//! MSI, and other vCPUs ---------------------------------+--> local APIC --> its vCPU
//! ```
//!
//! All timers here count the uptime: the nanoseconds since the time stamp counter was 0.
//!
//! Invariant: a vCPU wakes in the call that gives it an interrupt, so it does not matter when the machine looks.

mod generation;
mod hotplug;
mod hpet;
mod hypervisor;
mod ioapic;
mod lapic;
mod message;
#[cfg(test)]
mod test;
mod timer;
mod vcpu;

pub(crate) use generation::Generation;
pub(crate) use hypervisor::Hypervisor;
pub(crate) use vcpu::Vcpu;

use super::pic::Pic;
use super::{APIC, PIC, RESET_PORTS, apic, read_reset_port, resets};
use crate::access::Operation;
use crate::boot::acpi::pc::POWER_LINE;
use crate::boot::acpi::pc2::{HPET_REGISTERS, IO_APIC_REGISTERS, TIMER_INPUT};
use crate::boot::acpi::processors::STATUS;
use crate::cpu::x86_64::X86_64;
use crate::cpu::{GuestMemory, Region, Stop, Wakers};
use crate::schedule::{Schedule, Set, numbers_in};
use crate::{AgreedTime, CpuCount, Cpus};
use hotplug::Hotplug;
use hpet::Hpet;
use ioapic::IoApic;
use lapic::Effect;
use message::{Delivery, Message};
use serde::{Deserialize, Serialize};
use vcpu::Run;

const IO_APIC: usize = 3;
const HPET: usize = 4;
pub(crate) const HOTPLUG: usize = 5;
const GENERATION: usize = 6;
const ON_PORTS: Region = Region { base: 0, bytes: 0 };
/// Its regions, and their names in a trace. The first three are those of version 1. Version 4 adds the page of the generation ID.
pub(crate) const REGIONS: [Region; 6] = [
    apic::REGISTERS,
    ON_PORTS,
    ON_PORTS,
    IO_APIC_REGISTERS,
    HPET_REGISTERS,
    ON_PORTS,
];
pub(crate) const NAMES: [&str; 7] = ["apic", "pic", "reset", "ioapic", "hpet", "processors", "generation"];

/// The state of all vCPUs besides their registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chipset {
    pub each: Vec<Vcpu>,
    pub schedule: Schedule,
    pic: Pic,
    io_apic: IoApic,
    hpet: Hpet,
    hotplug: Hotplug,
    /// The levels that devices drive.
    pub lines: u32,
    /// The guest switched the machine off, or the machine failed.
    pub off: bool,
    /// The board is reset before the next instruction.
    pub reset_requested: bool,
    /// When the time stamp counter was 0.
    pub zero: AgreedTime,
    /// From hardware version 3 on. It is saved behind the vCPUs' registers.
    #[serde(skip)]
    pub hypervisor: Option<Hypervisor>,
    /// From version 4 on; likewise.
    #[serde(skip)]
    pub generation: Option<Generation>,
}

impl Chipset {
    /// After power on at `start`.
    pub(crate) fn new(cpus: Cpus, start: AgreedTime) -> Self {
        Chipset {
            each: (0..cpus.max).map(|number| Vcpu::new(number, cpus.max)).collect(),
            schedule: Schedule::new(),
            pic: Pic::default(),
            io_apic: IoApic::new(),
            hpet: Hpet::new(),
            hotplug: Hotplug::new(cpus.boot),
            lines: 0,
            off: false,
            reset_requested: false,
            zero: start,
            hypervisor: None,
            generation: None,
        }
    }

    /// The board's reset line. The time stamp counter goes on, and the wanted number of vCPUs stays.
    pub(crate) fn reset(&mut self) {
        let CpuCount { wanted: boot, max, .. } = self.count();
        *self = Chipset {
            hypervisor: self.hypervisor.map(Hypervisor::after_reset),
            generation: self.generation,
            ..Chipset::new(Cpus { boot, max }, self.zero)
        };
    }

    pub(crate) fn uptime_ns(&self, now: AgreedTime) -> u64 {
        now.0.saturating_sub(self.zero.0)
    }

    pub(crate) fn time_stamp(&self, now: AgreedTime) -> u64 {
        self.uptime_ns(now).wrapping_mul(Hypervisor::ghz(self.hypervisor))
    }

    /// What is saved behind the vCPUs' registers.
    pub(crate) fn shared_registers(&self) -> Vec<u64> {
        let msrs = self
            .hypervisor
            .map(|it| [Some(it.guest_os_id), Some(it.hypercall), it.reference_tsc]);
        let generation = self.generation.into_iter().flat_map(Generation::save);
        msrs.into_iter().flatten().flatten().chain(generation).collect()
    }

    /// Takes these from the end of the `saved` registers, and returns the others.
    pub(crate) fn restore_shared_registers<'a>(&mut self, saved: &'a [u64]) -> &'a [u64] {
        let (others, shared) = saved.split_at(saved.len().saturating_sub(self.shared_registers().len()));
        if let (Some(own), &[guest_os_id, hypercall, ref rest @ ..]) = (&mut self.hypervisor, shared) {
            (own.guest_os_id, own.hypercall) = (guest_os_id, hypercall);
            if let &[reference_tsc, low, high, era, has_news] = rest {
                own.reference_tsc = Some(reference_tsc);
                self.generation = Some(Generation::restored([low, high, era, has_news]));
            }
        }
        others
    }

    /// It has this `generation` from now on, if it has any.
    pub(crate) fn set_generation(&mut self, generation: Generation) {
        if let Some(own) = &mut self.generation {
            *own = generation;
            self.settle(0);
        }
    }

    /// The general-purpose events besides that of the vCPUs.
    fn other_events(&self) -> u8 {
        self.generation.map_or(0, Generation::status)
    }

    /// The vCPU whose turn it is.
    pub(crate) fn current(&self) -> &Vcpu {
        &self.each[self.schedule.turn()]
    }

    fn current_mut(&mut self) -> &mut Vcpu {
        &mut self.each[self.schedule.turn()]
    }

    /// Whether that one may go on.
    pub(crate) fn executes(&self) -> bool {
        !self.off && self.current().run == Run::Executes
    }

    /// Ends its turn if it may not. Call this between runs.
    pub(crate) fn check_turn(&mut self) {
        if !self.executes() {
            self.schedule.ran_alone(0, 0, true);
        }
    }

    fn those(&self, is_among: impl Fn(&Vcpu) -> bool) -> Set {
        self.each
            .iter()
            .map(|vcpu| Set::from(is_among(vcpu)) << vcpu.number)
            .sum()
    }

    pub(crate) fn awake(&self) -> Set {
        self.those(|vcpu| !self.off && matches!(vcpu.run, Run::Executes | Run::Starts(_)))
    }

    /// Firmware and systems switch a vCPU off by HLT without interrupts.
    pub(crate) fn count(&self) -> CpuCount {
        let idle = self.those(|vcpu| !self.off && matches!(vcpu.run, Run::Waits(Wakers { interrupt: true, .. })));
        CpuCount {
            on: (self.awake() | idle).count_ones() as u8,
            wanted: self.hotplug.wanted,
            max: self.each.len() as u8,
        }
    }

    /// Asks the guest to use so many vCPUs; false: there cannot be that many.
    pub(crate) fn want(&mut self, count: u8) -> bool {
        let is_possible = (1..=self.each.len()).contains(&count.into());
        if is_possible {
            self.hotplug.want(count);
            self.settle(0);
        }
        is_possible
    }

    /// Takes a vCPU that got a start-up IPI: its number, and the page at which it begins.
    pub(crate) fn take_start(&mut self) -> Option<(usize, u8)> {
        self.each.iter_mut().find_map(|vcpu| {
            let Run::Starts(page) = vcpu.run else { return None };
            vcpu.run = Run::Executes;
            Some((vcpu.number.into(), page))
        })
    }

    /// vCPU `number`, which is `cpu`, has stopped.
    pub(crate) fn handle(&mut self, number: usize, cpu: &X86_64, stop: Stop) {
        if stop == Stop::Waiting && self.each[number].run == Run::Executes {
            self.each[number].run = Run::Waits(cpu.wakers());
            self.wake();
        }
    }

    fn hears_pic(&self, vcpu: &Vcpu) -> bool {
        vcpu.number == 0
            && (vcpu.apic.passes_pic() || !vcpu.has_apic() || self.io_apic.passes_pic())
            && self.pic.is_asserted()
    }

    /// What vCPU `number` is asked to take.
    pub(crate) fn pending(&self, number: usize) -> Wakers {
        let vcpu = &self.each[number];
        Wakers {
            interrupt: vcpu.apic.pending().is_some() || self.hears_pic(vcpu),
            nmi: vcpu.nmi,
        }
    }

    /// The current vCPU takes its interrupt: the vector.
    pub(crate) fn acknowledge(&mut self) -> u8 {
        match self.hears_pic(self.current()) {
            true => self.pic.acknowledge(),
            false => self.current_mut().apic.acknowledge(),
        }
    }

    /// It takes its NMI.
    pub(crate) fn acknowledge_nmi(&mut self) {
        self.current_mut().nmi = false;
    }

    /// It writes CR8 or an MSR; false: that faults.
    pub(crate) fn write_register(
        &mut self,
        number: u64,
        value: u64,
        now: AgreedTime,
        memory: &mut dyn GuestMemory,
    ) -> bool {
        let (now, hypervisor) = (self.uptime_ns(now), self.hypervisor);
        self.current_mut().write_register(number, value, now, hypervisor)
            || self
                .hypervisor
                .as_mut()
                .is_some_and(|it| it.write(number, value, memory))
    }

    /// The levels of the lines: those of the ISA bus, then inputs 16 to 23 of the I/O APIC.
    pub(crate) fn set_lines(&mut self, lines: u32) {
        if std::mem::replace(&mut self.lines, lines) != lines {
            self.settle(0);
        }
    }

    /// A device writes `data` to `address`, as its MSI says.
    pub(crate) fn signal(&mut self, address: u32, data: u32) {
        if let Some(message) = Message::of_write(address, data) {
            self.deliver(message);
            self.wake();
        }
    }

    pub(crate) fn run_timers(&mut self, now: AgreedTime) {
        let now = self.uptime_ns(now);
        self.each.iter_mut().for_each(|vcpu| vcpu.apic.run(now));
        let pulses = self.hpet.run(now);
        self.settle(pulses);
    }

    /// False: the HPET has taken the PIT's line, or both controllers mask it.
    pub(crate) fn hears_pit(&self) -> bool {
        self.hpet.route(1) != self.hpet.route(0)
            && !(self.pic.masks_timer() && self.io_apic.masks(TIMER_INPUT as usize))
    }

    pub(crate) fn next_event(&self) -> Option<AgreedTime> {
        let local = self.each.iter().filter_map(|vcpu| vcpu.apic.next_event());
        let due = local.chain(self.hpet.next_event()).min().filter(|_| !self.off)?;
        Some(AgreedTime(self.zero.0.saturating_add(due)))
    }

    /// The current vCPU accesses one of the regions. Returns what is read, or written.
    pub(crate) fn access(&mut self, region: usize, operation: Operation, offset: u32, now: AgreedTime) -> u32 {
        let now = self.uptime_ns(now);
        let pulses = if region == HPET { self.hpet.run(now) } else { 0 };
        let data = match operation {
            Operation::Read => self.read(region, offset, now),
            Operation::Write(value) => {
                self.write(region, offset, value, now);
                value
            }
        };
        self.settle(pulses);
        data
    }

    fn read(&mut self, region: usize, offset: u32, now: u64) -> u32 {
        match region {
            APIC if !self.current().has_apic() => u32::MAX,
            APIC => self.current_mut().apic.read(offset, now) >> (8 * (offset % 4)),
            PIC => self.pic.read(offset).into(),
            RESET_PORTS => read_reset_port(offset),
            IO_APIC => self.io_apic.read(offset),
            HPET => self.hpet.read(offset, now),
            GENERATION => self.generation.map_or(0, |it| it.read(offset)),
            _ if offset == STATUS => (self.hotplug.read(offset) | self.other_events()).into(),
            _ => self.hotplug.read(offset).into(),
        }
    }

    fn write(&mut self, region: usize, offset: u32, value: u32, now: u64) {
        match region {
            APIC if !self.current().has_apic() => {}
            APIC => match self.current_mut().apic.write(offset, value, now) {
                Some(Effect::Send(message)) => self.deliver(message),
                Some(Effect::Ended(vector)) => self.io_apic.end(vector),
                None => {}
            },
            PIC => self.pic.write(offset, value as u8),
            RESET_PORTS => self.reset_requested |= resets(offset, value),
            IO_APIC => self.io_apic.write(offset, value),
            HPET => self.hpet.write(offset, value, now),
            GENERATION => {}
            _ if offset == STATUS => self.generation.iter_mut().for_each(|it| it.acknowledge(value as u8)),
            _ => {
                for number in numbers_in(self.hotplug.write(offset, value as u8)) {
                    self.each[number] = Vcpu::new(number as u8, self.each.len() as u8);
                }
            }
        }
    }

    /// Passes the lines on, after `pulses` on some of them, and delivers what is due.
    fn settle(&mut self, pulses: u32) {
        let lines = self.hpet.route(self.lines) | u32::from(self.hotplug.interrupts(self.other_events())) << POWER_LINE;
        for lines in (pulses != 0).then_some(lines | pulses).into_iter().chain([lines]) {
            if self.pic.lines() != lines & 0xffff {
                self.pic.set_lines(lines);
            }
            self.io_apic.set_levels(lines & !1 | (lines & 1) << TIMER_INPUT);
        }
        while let Some(message) = self.io_apic.take() {
            self.deliver(message);
        }
        self.wake();
    }

    fn deliver(&mut self, message: Message) {
        let sender = self.current().number;
        let meant =
            self.those(|vcpu| vcpu.has_apic() && vcpu.apic.is_meant(message.destination, vcpu.number == sender));
        let targets = numbers_in(meant & self.hotplug.present);
        let enabled = targets.clone().filter(|&number| self.each[number].apic.is_enabled());
        let lowest = enabled.min_by_key(|&number| self.each[number].apic.task_priority);
        for number in targets {
            let vcpu = &mut self.each[number];
            match message.delivery {
                Delivery::Fixed if vcpu.apic.is_enabled() => vcpu.apic.request(message.vector, message.is_level),
                Delivery::Lowest if lowest == Some(number) => vcpu.apic.request(message.vector, message.is_level),
                Delivery::Nmi if vcpu.run != Run::Parked => vcpu.nmi = true,
                // It would start the firmware again, which resets the board then.
                Delivery::Init if number == 0 => self.reset_requested |= !self.off,
                Delivery::Init => vcpu.park(),
                Delivery::StartUp if vcpu.run == Run::Parked => vcpu.run = Run::Starts(message.vector),
                _ => {}
            }
        }
    }

    fn wake(&mut self) {
        for number in 0..self.each.len() {
            if matches!(self.each[number].run, Run::Waits(wakers) if wakers.meet(self.pending(number))) {
                self.each[number].run = Run::Executes;
            }
        }
    }

    /// Replaces `self` by the saved state, restored at `now`. An error describes the invalid part.
    pub(crate) fn restore(&mut self, saved: Chipset, now: AgreedTime) -> Result<(), &'static str> {
        let place = |vcpu: &Vcpu| (vcpu.number, vcpu.cores);
        let count = self.each.len();
        if !saved.each.iter().map(place).eq(self.each.iter().map(place)) || !saved.hotplug.is_sound(count as u8) {
            return Err("the number of vCPUs differs");
        }
        if !saved.schedule.is_sound(count, saved.awake()) || matches!(saved.each[0].run, Run::Parked | Run::Starts(_)) {
            return Err("the vCPU schedule is invalid");
        }
        if !saved.pic.is_sound() || saved.reset_requested || saved.zero > now {
            return Err("the interrupt controller or the time stamp counter is inconsistent");
        }
        *self = Chipset {
            hypervisor: self.hypervisor,
            generation: self.generation,
            ..saved
        };
        Ok(())
    }
}
