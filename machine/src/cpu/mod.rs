//! The CPU: its interface to the machine, and the environment that it accesses while it runs.
//!
//! This module contains the traits and the code that all boards share. `engine`, `group` and `hooks` contain all FFI of the crate.
//! [`cortex_m0`], [`cortex_a53`] and [`x86_64`] are the processors that use the engine; another one, without the engine, is
//! [`crate::strict`]. Guest memory belongs to the CPU, because the engine writes to it. Interrupt controllers and timers
//! are not here but in [`crate::cortexm`] and [`crate::arm64`]: the engine executes instructions and reports why it
//! stopped. The engine also takes the exceptions of an A-profile or x86 CPU; the machine takes those of an M-profile CPU.
//!
//! ```text
//! Machine --run(environment)--> Processor --load/store(control)--> Environment: devices, interrupt controller, timers
//!         <------ Stop --------
//! ```

mod code_buffer;
pub(crate) mod cortex_a53;
pub mod cortex_m0;
mod engine;
pub(crate) mod group;
mod handle;
mod hooks;
mod host;
mod ports;
pub(crate) mod vcpu;
pub(crate) mod x86_64;

pub use code_buffer::BYTES_MIN as CODE_BUFFER_BYTES_MIN;
pub(crate) use code_buffer::{MEMORY_LIMIT, address_bytes_min};
pub use engine::host_direct_level;
pub use engine::{ENGINE_ID, Engine};
pub(crate) use handle::BYTES_PER_TICK;
pub use host::{fastest_model, host_lacks_for_v3, host_processor};

/// No machine has more processors: a GICv2 serves eight.
pub const CPUS_MAX: u8 = 8;

/// The host could not access guest memory: part of the range does not exist or is read-only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no memory at {address:#010x} for {length} bytes")]
pub struct NoMemory {
    /// First address.
    pub address: u64,
    /// How many bytes.
    pub length: usize,
}

/// Guest memory as devices (DMA), exception entry and the boot code reach it: by physical address, never devices.
pub trait GuestMemory {
    /// Reads guest memory.
    fn read_memory(&self, address: u64, bytes: &mut [u8]) -> Result<(), NoMemory>;

    /// Writes guest memory; after an error nothing is written. The one door: translations of what is overwritten are
    /// dropped.
    fn write_memory(&mut self, address: u64, bytes: &[u8]) -> Result<(), NoMemory>;
}

/// Plain bytes from address 0 on: memory without a CPU, for tests of devices. Empty, it is no memory at all.
impl GuestMemory for Vec<u8> {
    fn read_memory(&self, address: u64, bytes: &mut [u8]) -> Result<(), NoMemory> {
        let range = range_inside(self.len(), address, bytes.len())?;
        bytes.copy_from_slice(&self[range]);
        Ok(())
    }

    fn write_memory(&mut self, address: u64, bytes: &[u8]) -> Result<(), NoMemory> {
        let range = range_inside(self.len(), address, bytes.len())?;
        self[range].copy_from_slice(bytes);
        Ok(())
    }
}

/// The `length` bytes at `address`, of memory that is `size` bytes long and begins at address 0.
fn range_inside(size: usize, address: u64, length: usize) -> Result<std::ops::Range<usize>, NoMemory> {
    let start = usize::try_from(address).ok();
    let end = start.and_then(|start| start.checked_add(length));
    match (start, end) {
        (Some(start), Some(end)) if end <= size => Ok(start..end),
        _ => Err(NoMemory { address, length }),
    }
}

/// A block of guest memory on the bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBlock {
    /// First address; a multiple of the page size.
    pub base: u64,
    /// Length in bytes; a multiple of the page size.
    pub bytes: u64,
    /// The guest may write it.
    pub writable: bool,
}

/// What the guest of an A-profile or x86 CPU has executed: a program that runs for the first time costs every host the time to
/// translate it, so it costs instructions, too, and the nodes must agree on when (patch `costs`). It belongs to the state like memory,
/// but neither the guest nor a device reaches it: it is beyond the 40 bits of their addresses.
pub(crate) const KNOWN_CODE_BASE: u64 = 1 << 40;

/// Where the memory is that can be plugged while the guest runs: above all RAM and devices.
pub const PLUGGABLE_BASE: u64 = 16 << 30;
/// The same on a PC with hardware version 2.
pub(crate) const HIGH_PLUGGABLE_BASE: u64 = 68 << 30;

/// Physical addresses at which an x86 CPU reaches others. All three are whole pages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Alias {
    /// The first address that the guest uses.
    pub from: u64,
    /// How many.
    pub bytes: u64,
    /// Where the first one leads.
    pub to: u64,
}

/// The two interrupt inputs of an x86 CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Wakers {
    pub interrupt: bool,
    pub nmi: bool,
}

impl Wakers {
    /// Whether both have the same input.
    pub(crate) fn meet(self, other: Wakers) -> bool {
        self.interrupt && other.interrupt || self.nmi && other.nmi
    }

    /// As [`Control::set_pending`] takes them.
    pub(crate) fn priority(self) -> Option<u8> {
        match self.nmi {
            true => Some(1 + u8::from(self.interrupt)),
            false => self.interrupt.then_some(0),
        }
    }

    fn of(priority: Option<u8>) -> Self {
        Wakers {
            interrupt: matches!(priority, Some(0 | 2)),
            nmi: matches!(priority, Some(1..)),
        }
    }
}

/// That block, of a guest with this `memory`. A record has 16 bytes. A C compiler needs 200,000, and is four times slower with fewer;
/// but hosts must have room for the translations of all, so only guests above 384 MiB get that many.
fn known_code(memory: &[MemoryBlock]) -> MemoryBlock {
    let ram = memory.iter().filter(|block| block.writable).map(|block| block.bytes);
    let mib = match ram.max().unwrap_or(0) >> 20 {
        ..=384 => code_buffer::KNOWN_MIB_MIN,
        385..=768 => 4,
        769.. => 8,
    };
    MemoryBlock {
        base: KNOWN_CODE_BASE,
        bytes: mib << 20,
        writable: true,
    }
}

/// Each processor has its own known code, so far behind that of the one before.
const KNOWN_CODE_STRIDE: u64 = 1 << 30;
/// Behind them is a byte for each page of the address space: which of several processors hold it (patch `arm64-smp`).
const HOLDERS_BASE: u64 = KNOWN_CODE_BASE + CPUS_MAX as u64 * KNOWN_CODE_STRIDE;

/// All blocks from [`KNOWN_CODE_BASE`] on, of a guest with this `memory` and `count` processors.
fn hidden(memory: &[MemoryBlock], count: u8) -> Vec<MemoryBlock> {
    const PAGE_BYTES: u64 = crate::ram::PAGE_BYTES as u64;
    let known = (0..count).map(|number| MemoryBlock {
        base: KNOWN_CODE_BASE + u64::from(number) * KNOWN_CODE_STRIDE,
        ..known_code(memory)
    });
    let end = memory.iter().map(|block| block.base + block.bytes).max();
    let holders = end.filter(|_| count > 1).map(|end| MemoryBlock {
        base: HOLDERS_BASE,
        bytes: (end / PAGE_BYTES).next_multiple_of(PAGE_BYTES),
        writable: true,
    });
    known.chain(holders).collect()
}

/// A block of device registers on the bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Region {
    /// First address; a multiple of the page size.
    pub base: u64,
    /// Length in bytes; a multiple of the page size.
    pub bytes: u64,
}

/// The part of a CPU that may be used while it runs, from inside [`Environment`]'s calls.
pub trait Control: GuestMemory {
    /// Instructions executed (or skipped) in this entry so far. A translated block counts as a whole when it is
    /// entered, so this is exact between blocks and the same on every host.
    fn position(&self) -> u64;

    /// Stop before the first block entered at or after this position.
    fn set_limit(&mut self, position: u64);

    /// Let time pass as if so many instructions had been executed.
    fn advance(&mut self, ticks: u64);

    /// An interrupt of this priority is pending, or (`None`) none is. An M-profile CPU stops before the next block that
    /// runs with the priority unmasked. An A-profile CPU has one line for all priorities, and takes the interrupt. So does an x86
    /// CPU, for which 0 is an interrupt, 1 an NMI, and 2 both.
    fn set_pending(&mut self, priority: Option<u8>);

    /// Stop at once, in the middle of the access. What the CPU then holds is good for a reset only.
    fn abandon(&mut self);

    /// Replaces the aliases of all processors (x86 only).
    fn set_aliases(&mut self, _aliases: [Alias; 2]) {
        unreachable!("{NO_PORTS}")
    }
}

/// A register of an A-profile CPU's generic timers, which count agreed time and are therefore the machine's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerRegister {
    /// CNTPCT_EL0 and CNTVCT_EL0: the count.
    Count,
    /// CNTP_CTL_EL0, CNTV_CTL_EL0.
    Control(TimerName),
    /// CNTP_CVAL_EL0, CNTV_CVAL_EL0: the count at which the timer fires.
    Compare(TimerName),
    /// CNTP_TVAL_EL0, CNTV_TVAL_EL0: the same, as a distance from now.
    Value(TimerName),
}

/// One of the two generic timers the guest has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerName {
    /// The EL1 physical timer.
    Physical,
    /// The virtual timer.
    Virtual,
}

/// Why these methods of [`Environment`] are never called where nobody wrote them.
const NO_PORTS: &str = "only an x86 CPU asks for this";

/// Where the guest's accesses outside of memory go.
pub trait Environment {
    /// Reads `size` bytes (1, 2 or 4; longer accesses come as several) at `offset` inside the region `region` (index
    /// into the map the CPU was made with).
    fn load(&mut self, control: &mut dyn Control, region: usize, offset: u32, size: u8) -> u32;

    /// Writes the low `size` bytes of `value`; otherwise as [`Environment::load`].
    fn store(&mut self, control: &mut dyn Control, region: usize, offset: u32, size: u8, value: u32);

    /// Reads a timer's register (A-profile only).
    fn load_timer(&mut self, control: &mut dyn Control, register: TimerRegister) -> u64;

    /// Writes a timer's register (A-profile only).
    fn store_timer(&mut self, control: &mut dyn Control, register: TimerRegister, value: u64);

    /// Reads `size` bytes (1, 2 or 4) at a port (x86 only).
    fn load_port(&mut self, _control: &mut dyn Control, _port: u16, _size: u8) -> u32 {
        unreachable!("{NO_PORTS}")
    }

    /// Writes the low `size` bytes of `value` to a port (x86 only).
    fn store_port(&mut self, _control: &mut dyn Control, _port: u16, _size: u8, _value: u32) {
        unreachable!("{NO_PORTS}")
    }

    /// The CPU takes the pending interrupt, which [`Control::set_pending`] told it of: its vector. Then nothing is pending for
    /// the CPU until it is told again (x86 only).
    fn acknowledge(&mut self, _control: &mut dyn Control) -> u8 {
        unreachable!("{NO_PORTS}")
    }

    /// The time stamp counter (x86 only).
    fn time_stamp(&mut self, _control: &mut dyn Control) -> u64 {
        unreachable!("{NO_PORTS}")
    }

    /// The CPU takes the pending NMI (x86 with a chipset only, as are the next three).
    fn acknowledge_nmi(&mut self, _control: &mut dyn Control) {
        unreachable!("{NO_PORTS}")
    }

    /// Reads CR8, or an MSR of the chipset; `None`: that faults.
    fn load_register(&mut self, _control: &mut dyn Control, _number: u64) -> Option<u64> {
        unreachable!("{NO_PORTS}")
    }

    /// Writes one; false: that faults.
    fn store_register(&mut self, _control: &mut dyn Control, _number: u64, _value: u64) -> bool {
        unreachable!("{NO_PORTS}")
    }

    /// Adds to the answer of CPUID: EAX, EBX, ECX and EDX.
    fn identify(&mut self, _leaf: u32, _answer: &mut [u32; 4]) {
        unreachable!("{NO_PORTS}")
    }

    /// A triple fault: the CPU waits for a reset (x86 only).
    fn shut_down(&mut self) {
        unreachable!("{NO_PORTS}")
    }
}

/// Why a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The limit was reached, a pending exception became takeable (M-profile), or the run was abandoned.
    Boundary,
    /// The guest waits for an interrupt; the program counter is past the instruction.
    Waiting,
    /// M-profile: a supervisor call; the program counter is past the instruction.
    SupervisorCall,
    /// M-profile: a branch to an exception-return value in handler mode: the value, with bit 0 unknown.
    ExceptionReturn(u32),
    /// M-profile: the instruction at the program counter cannot be executed: undefined, unaligned or a breakpoint.
    Fault,
    /// M-profile: the instruction at the program counter accessed an address where nothing is, or wrote read-only memory.
    BusFault,
    /// A-profile: a call to the firmware (HVC, SMC); the program counter is past the instruction.
    FirmwareCall,
}

/// Registers of an M-profile CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Register {
    /// R0 to R12.
    R(u8),
    /// Link register.
    Lr,
    /// Program counter; bit 0 is the Thumb bit, as in the target of an interworking branch.
    Pc,
    /// Main stack pointer, whichever is in use.
    Msp,
    /// Process stack pointer, whichever is in use.
    Psp,
    /// Flags, Thumb bit and exception number.
    Xpsr,
    /// Bit 0: exceptions of configurable priority are masked.
    Primask,
    /// Bit 1: thread mode uses the process stack.
    Control,
}

/// An M-profile CPU (Cortex-M): registers by name, and memory for its stack frames.
pub trait MProfile: GuestMemory {
    /// Reads a register.
    fn register(&self, register: Register) -> u32;

    /// Writes a register.
    fn set_register(&mut self, register: Register, value: u32);
}

/// The order in which an M-profile CPU's registers are saved, and written back: the stack pointers are banked by
/// CONTROL and by the exception number in XPSR, so those come first.
pub const SAVED_REGISTERS: [Register; 20] = [
    Register::Control,
    Register::Xpsr,
    Register::Primask,
    Register::Msp,
    Register::Psp,
    Register::R(0),
    Register::R(1),
    Register::R(2),
    Register::R(3),
    Register::R(4),
    Register::R(5),
    Register::R(6),
    Register::R(7),
    Register::R(8),
    Register::R(9),
    Register::R(10),
    Register::R(11),
    Register::R(12),
    Register::Lr,
    Register::Pc,
];
