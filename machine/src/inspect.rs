//! Inspects a machine between two entries: registers by name, memory, disks. Nothing here changes the machine.

use crate::Capability;
use crate::board::Kind;
use crate::core::Core;
use crate::cpu::{GuestMemory, KNOWN_CODE_BASE, MemoryBlock, NoMemory};
use crate::devices::name_state;
use crate::disk::Overlay;
use crate::machine::Machine;
use crate::processor::Processor;
use crate::{BoardOptions, CpuCount, Picture, RamSize};

impl Machine {
    /// All registers by their architectural names, in a fixed order that depends on the board's processor alone. A value of
    /// fewer than 128 bits is in the low ones. Of several processors they are those of [`Machine::processor`].
    ///
    /// - arm64 (ARM DDI 0487): X0 to X30; PSTATE, PC, SP (the one in use), SP_EL0, SP_EL1, FPCR, FPSR, the exclusive
    ///   monitor's; V0 to V31; system registers of EL1 and EL0, debug registers; the generic timers'.
    /// - x86-64 (AMD 24593): RFLAGS, RIP, RAX to R15, segments with their hidden parts, control, debug and model-specific registers,
    ///   the x87's, MXCSR, XMM0 to XMM15; with x86-64-v3 also XCR0, and the upper halves YMM0H to YMM15H.
    /// - Cortex-M0 (ARM DDI 0419): R0 to R12, SP (the one in use), LR, PC, xPSR, MSP, PSP, PRIMASK, CONTROL.
    pub fn registers(&self) -> Vec<(&'static str, u128)> {
        let mut registers = self.cpu.registers();
        registers.extend(self.system.core.timer_registers(self.processor(), self.now));
        registers
    }

    /// The number of the processor that runs next, or ran last.
    pub fn processor(&self) -> usize {
        match &self.cpu {
            Processor::Several(all) => all.current_number(),
            _ => 0,
        }
    }

    /// The registers of all processors, whether they are on or not. From the second on, names are as in `cpu1.PC`.
    pub fn all_registers(&self) -> Vec<(String, u128)> {
        let each: Vec<_> = match &self.cpu {
            Processor::Several(all) => all.group.all().map(|cpu| cpu.registers()).collect(),
            one => vec![one.registers()],
        };
        let mut named = Vec::new();
        for (number, registers) in each.into_iter().enumerate() {
            let prefix = if number == 0 {
                String::new()
            } else {
                format!("cpu{number}.")
            };
            let registers = registers
                .into_iter()
                .chain(self.system.core.timer_registers(number, self.now));
            named.extend(registers.map(|(name, value)| (format!("{prefix}{name}"), value)));
        }
        named
    }

    /// Whether its hardware version has `capability`.
    pub fn has(&self, capability: Capability) -> bool {
        self.defined.definition.has(capability)
    }

    /// Whether a guest that boots finds a date.
    pub fn has_real_time_clock(&self) -> bool {
        let mut devices = self.defined.board.devices.iter();
        devices.any(|device| matches!(device.kind, Kind::Cmos | Kind::Pl031))
    }

    /// Whether any processor is in ring 3, or at EL0. A node asks after each entry.
    pub fn runs_user_code(&self) -> bool {
        match &self.cpu {
            Processor::CortexA53(cpu) => cpu.is_in_user_mode(),
            Processor::X86_64(cpu) => cpu.is_in_user_mode(),
            Processor::Several(all) => all.group.all().any(|cpu| cpu.is_in_user_mode()),
            Processor::CortexM0(_) | Processor::Strict(_) => false,
        }
    }

    /// How many processors there are; `None`: always one.
    pub fn cpu_count(&self) -> Option<CpuCount> {
        match &self.system.core {
            Core::Several(cores) => Some(cores.count()),
            Core::Pc(chipset) => self.options.cpus.map(|_| chipset.count()),
            _ => None,
        }
    }

    /// The board's devices by name, and what surrounds the CPU as `core`: their state by the names of its fields.
    pub fn devices(&self) -> Vec<(&'static str, serde_json::Value)> {
        let core = name_state(&self.system.core);
        let devices = self.system.bus.describe();
        std::iter::once(("core", core)).chain(devices).collect()
    }

    /// The `length` bytes of memory at the physical address `address`. Flash is memory, devices are not.
    ///
    /// # Errors
    /// Part of the range is not memory.
    pub fn read_memory(&self, address: u64, length: usize) -> Result<Vec<u8>, NoMemory> {
        let end = u64::try_from(length)
            .ok()
            .and_then(|length| address.checked_add(length));
        let inside =
            |block: &MemoryBlock| block.base <= address && end.is_some_and(|end| end <= block.base + block.bytes);
        if !self.memory().any(inside) {
            return Err(NoMemory { address, length }); // before so much is allocated
        }
        let mut bytes = vec![0; length];
        self.cpu.engine().read_memory(address, &mut bytes)?;
        Ok(bytes)
    }

    /// Where memory is, in the order of the board's map.
    pub fn memory(&self) -> impl Iterator<Item = &MemoryBlock> {
        self.cpu.engine().blocks().filter(|block| block.base < KNOWN_CODE_BASE)
    }

    /// How much RAM it has; `None`: that cannot change.
    pub fn ram_size(&self) -> Option<RamSize> {
        self.options.ram_max_bytes.and_then(|_| self.system.bus.ram_size())
    }

    /// Whether a watchdog has run out, and the guest has not acknowledged that.
    pub fn has_watchdog_timed_out(&self) -> bool {
        self.system.bus.has_watchdog_timed_out()
    }

    /// Bytes of memory that held something at the last [`Machine::current_digest`]. Every host has given at least that much.
    pub fn ram_used_bytes(&self) -> u64 {
        self.cpu
            .engine()
            .trees()
            .iter()
            .map(|(_, tree)| tree.used_bytes())
            .sum()
    }

    /// What its definition chose.
    pub fn options(&self) -> BoardOptions {
        self.options
    }

    /// What the screen of `seat` (from 0) shows; `None`: there is no such seat. Rows that are as in `before` are shared with it.
    pub fn picture(&self, seat: u8, before: Option<&Picture>) -> Option<Picture> {
        self.picture_of_rows(seat, before, &|_| true)
    }

    /// The same for less work: rows for which `reads` is false are taken from `before` without a look.
    pub fn picture_of_rows(&self, seat: u8, before: Option<&Picture>, reads: &dyn Fn(u16) -> bool) -> Option<Picture> {
        if let (0, Some(vga)) = (seat, self.system.bus.vga()) {
            return vga.picture(self.cpu.engine(), before, reads);
        }
        match self.system.bus.scanout(seat) {
            Some(scanout) => Some(scanout.picture(self.cpu.engine(), before, reads)),
            None => self.options.screens?.picture(seat, self.cpu.engine(), before, reads),
        }
    }

    /// A number that changes when the guest has drawn on the screen of `seat`; `None`: only a picture shows this.
    pub fn picture_version(&self, seat: u8) -> Option<u64> {
        self.system.bus.scanout(seat).map(|scanout| scanout.version)
    }

    /// The disks as the guest sees them, in the definition's order.
    pub fn disks(&self) -> impl Iterator<Item = &Overlay> {
        self.system.bus.drives()
    }
}
