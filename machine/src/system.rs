//! Everything around the CPU during an entry: devices, the core's own registers, and the conversion from agreed time to the
//! position where the CPU must stop.
//!
//! The CPU calls [`Environment`] here for each access outside of memory. After each, the stop position and the pending
//! exception are computed again and handed to the CPU if they changed.

use crate::AgreedTime;
use crate::bus::{Access, Bus, Operation};
use crate::core::Core;
use crate::cpu::{Alias, Control, Environment, GuestMemory, TimerRegister};
use crate::time::Span;

/// Sees every device access.
pub type Trace = Box<dyn FnMut(&Access) + Send>;

/// The machine besides CPU and memory.
pub(crate) struct System {
    /// The core's interrupt controller, timer and control registers.
    pub core: Core,
    /// The board's devices.
    pub bus: Bus,
    span: Span,
    /// A timer and the position where it fires in this entry: divisions of 128 bits, worth remembering.
    due: (Option<AgreedTime>, u64),
    /// Ticks that the CPU did not execute, but waited for ports.
    waited: u64,
    /// Sees every device access.
    pub trace: Option<Trace>,
    /// The CPU must stop here whatever else happens; tests use it to interrupt runs where nothing is due.
    pub stop_at: u64,
    /// It must also stop here, if it is one of several.
    pub turn_end: u64,
    armed: Armed,
    /// What the processors were last told of a VGA.
    aliases: Option<[Alias; 2]>,
}

/// What the CPU was last told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Armed {
    limit: u64,
    pending: Option<u8>,
}

impl System {
    /// A core and devices after power on.
    pub(crate) fn new(mut core: Core, bus: Bus, span: Span) -> Self {
        let armed = Armed {
            limit: u64::MAX,
            pending: None,
        };
        core.set_lines(bus.lines());
        System {
            core,
            bus,
            span,
            due: (None, span.end()),
            waited: 0,
            trace: None,
            stop_at: u64::MAX,
            turn_end: u64::MAX,
            armed,
            aliases: None,
        }
    }

    /// A new entry begins.
    pub(crate) fn begin(&mut self, span: Span) {
        self.span = span;
        self.due = (None, span.end());
    }

    /// The entry's span of time.
    pub(crate) fn span(&self) -> Span {
        self.span
    }

    /// Takes the ticks of which the CPU executed nothing since the last call, because it waited for ports.
    pub(crate) fn take_waited(&mut self) -> u64 {
        std::mem::take(&mut self.waited)
    }

    /// Lets timers and devices do what is due at `now`.
    pub(crate) fn run_events(&mut self, now: AgreedTime, memory: &mut dyn GuestMemory) {
        self.core.run_timers(now);
        self.bus.run_events(now, memory);
        self.hear_devices();
    }

    /// Passes on to the core what devices have asked for.
    pub(crate) fn hear_devices(&mut self) {
        self.core.set_lines(self.bus.lines());
        if let Core::Pc(chipset) = &mut self.core {
            self.bus
                .take_messages()
                .for_each(|(address, data)| chipset.signal(address, data));
            chipset.reset_requested |= self.bus.take_reset() && !chipset.off;
        }
    }

    /// Tells the processors where a VGA is, after a reset or a restore.
    pub(crate) fn place_vga(&mut self, control: &mut dyn Control) {
        self.aliases = self.bus.aliases();
        if let Some(aliases) = self.aliases {
            control.set_aliases(aliases);
        }
    }

    /// When the next timer fires.
    pub(crate) fn next_event(&self) -> Option<AgreedTime> {
        [self.core.next_event(), self.bus.next_event()]
            .into_iter()
            .flatten()
            .min()
    }

    /// The position up to which nothing is due, at most the entry's end.
    pub(crate) fn next_stop(&mut self) -> u64 {
        let event = self.next_event();
        if event != self.due.0 {
            let position = event.and_then(|time| self.span.position_of(time));
            self.due = (event, position.unwrap_or(u64::MAX).min(self.span.end()));
        }
        self.due.1
    }

    /// Tells the CPU where to stop.
    pub(crate) fn arm(&mut self, control: &mut dyn Control) {
        self.armed = self.wanted();
        control.set_limit(self.armed.limit);
        control.set_pending(self.armed.pending);
    }

    fn wanted(&mut self) -> Armed {
        // A frame does not wait for what the guest does after it, and a machine that is off does nothing.
        let limit = if self.bus.has_frames() || !self.core.may_go_on() {
            0
        } else {
            self.next_stop().min(self.stop_at).min(self.turn_end)
        };
        Armed {
            limit,
            pending: self.core.pending(),
        }
    }

    /// The one way of the guest to any register: `region` is a device's place in the board's table, or one of the core's
    /// own after them.
    fn access(&mut self, control: &mut dyn Control, region: usize, operation: Operation, offset: u32, size: u8) -> u32 {
        let at = self.span.at(control.position());
        let own = region.checked_sub(self.bus.count());
        let data = match own {
            None => self.bus.access(region, operation, offset, size, at, control),
            Some(region) => self.core.access(region, operation, offset, size, at),
        };
        if let Some(trace) = &mut self.trace {
            let resource = match own {
                None => self.bus.name(region),
                Some(region) => self.core.name(region),
            };
            trace(&Access {
                resource,
                offset,
                size,
                operation,
                data,
                at,
            });
        }
        self.hear_devices();
        if self.bus.configures(region, offset) && self.bus.aliases() != self.aliases {
            self.place_vga(control);
        }
        if self.bus.take_switched_off() {
            self.core.stop();
        }
        if self.core.reset_requested() {
            control.abandon();
        }
        self.arm_again(control);
        data
    }

    /// An access to a port. Where nothing is, reads give ones.
    fn access_port(&mut self, control: &mut dyn Control, port: u16, operation: Operation, size: u8) -> u32 {
        let data = match self.bus.port(port, size) {
            Some((region, offset)) => self.access(control, region, operation, offset, size),
            None if size == 1 => 0xff,
            None => {
                let half = size / 2;
                let (low, high) = match operation {
                    Operation::Read => (operation, operation),
                    Operation::Write(value) => (operation, Operation::Write(value >> (8 * half))),
                };
                let low = self.access_port(control, port, low, half);
                low | self.access_port(control, port.wrapping_add(half.into()), high, half) << (8 * half)
            }
        };
        data & u32::MAX >> (32 - 8 * size)
    }

    /// The bus of ports is slow. Without that, a guest that polls a port would do so millions of times.
    fn wait_for_port(&mut self, control: &mut dyn Control) {
        let ticks = self.span.ticks_in(PORT_NS, control.position());
        self.waited += ticks;
        control.advance(ticks.max(PORT_TICKS_MIN));
    }

    fn access_timer(&mut self, control: &mut dyn Control, register: TimerRegister, write: Option<u64>) -> u64 {
        let at = self.span.at(control.position());
        let data = self.core.access_timer(register, write, at);
        if write.is_some() {
            self.arm_again(control);
        }
        data
    }

    /// Tells the CPU what has changed.
    fn arm_again(&mut self, control: &mut dyn Control) {
        let wanted = self.wanted();
        if wanted.limit != self.armed.limit {
            control.set_limit(wanted.limit);
        }
        if wanted.pending != self.armed.pending {
            control.set_pending(wanted.pending);
        }
        self.armed = wanted;
    }
}

/// How long an access to a port takes.
const PORT_NS: u64 = 500;
/// What it counts at least, as one to a register in memory does: in some entries time stands still, or an instruction takes long.
const PORT_TICKS_MIN: u64 = 25;

impl Environment for System {
    fn load(&mut self, control: &mut dyn Control, region: usize, offset: u32, size: u8) -> u32 {
        self.access(control, region, Operation::Read, offset, size)
    }

    fn store(&mut self, control: &mut dyn Control, region: usize, offset: u32, size: u8, value: u32) {
        self.access(control, region, Operation::Write(value), offset, size);
    }

    fn load_timer(&mut self, control: &mut dyn Control, register: TimerRegister) -> u64 {
        self.access_timer(control, register, None)
    }

    fn store_timer(&mut self, control: &mut dyn Control, register: TimerRegister, value: u64) {
        self.access_timer(control, register, Some(value));
    }

    fn load_port(&mut self, control: &mut dyn Control, port: u16, size: u8) -> u32 {
        self.wait_for_port(control);
        self.access_port(control, port, Operation::Read, size)
    }

    fn store_port(&mut self, control: &mut dyn Control, port: u16, size: u8, value: u32) {
        self.wait_for_port(control);
        self.access_port(control, port, Operation::Write(value), size);
    }

    fn acknowledge(&mut self, control: &mut dyn Control) -> u8 {
        let vector = match &mut self.core {
            Core::Pc(chipset) => chipset.acknowledge(),
            core => core.x86().acknowledge(),
        };
        self.armed.pending = None;
        self.arm_again(control);
        vector
    }

    fn time_stamp(&mut self, control: &mut dyn Control) -> u64 {
        let at = self.span.at(control.position());
        match &mut self.core {
            Core::Pc(chipset) => chipset.time_stamp(at),
            core => core.x86().time_stamp(at),
        }
    }

    fn shut_down(&mut self) {
        match &mut self.core {
            Core::Pc(chipset) => chipset.reset_requested = true,
            core => core.x86().reset_requested = true,
        }
    }

    fn acknowledge_nmi(&mut self, control: &mut dyn Control) {
        self.core.chipset().acknowledge_nmi();
        self.arm_again(control);
    }

    fn load_register(&mut self, control: &mut dyn Control, number: u64) -> Option<u64> {
        let (at, chipset) = (self.span.at(control.position()), self.core.chipset());
        chipset
            .current()
            .read_register(number, chipset.uptime_ns(at), chipset.hypervisor)
    }

    fn store_register(&mut self, control: &mut dyn Control, number: u64, value: u64) -> bool {
        let is_taken = self
            .core
            .chipset()
            .write_register(number, value, self.span.at(control.position()), control);
        self.arm_again(control);
        is_taken
    }

    fn identify(&mut self, leaf: u32, answer: &mut [u32; 4]) {
        let chipset = self.core.chipset();
        chipset.current().identify(leaf, answer, chipset.hypervisor);
    }
}
