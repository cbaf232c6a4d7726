//! An x86-64 processor on the engine: registers by name, and why a run ended.
//!
//! The engine takes exceptions and interrupts itself. Both models say that they are AMD's, for which kernels need no page table
//! isolation. Only with a chipset do they announce a local APIC and machine checks. CR8 is not among the registers here: it is the task
//! priority of the APIC.

use super::engine::{Engine, Model, Profile};
use super::{Environment, MemoryBlock, Region, Stop, Wakers, ports};
use serde::{Deserialize, Serialize};
use std::ffi::c_int;
use unicorn_engine_sys::{RegisterX86 as Id, uc_error, uc_x86_events};

/// UC_CPU_X86_QEMU64, as the patch `x86-board` has it.
const MODEL_QEMU64: i32 = 0;
/// CPUID's family, model and stepping, which RDX has after a reset.
const SIGNATURE: u64 = 0x663;
/// Family 12h. Linux copies with REP MOVS from 10h on, and pays for return thunks from 15h on.
const SIGNATURE_V3: u32 = 0x30_0f10;
/// RFLAGS: interrupts are taken.
const INTERRUPTS: u64 = 1 << 9;

/// Everything that instructions change, in the order of the patch `x86-board`.
/// An empty name: the upper half of the register before it.
///
/// Not architectural are `ALONE`, whether the next instruction is in a block of its own because it rewrites the one it was in,
/// and `MODE`, which summarizes control registers and segments as they were when they were loaded (HF_* in target/i386/cpu.h).
/// Its bits 28 to 31 are the breakpoints that a MOV SS has hit, whose trap follows the next instruction. From revision 3 on, its upper
/// half is the MSR DEBUGCTL.
#[rustfmt::skip]
const NAMES: [&str; 206] = [
    "RFLAGS", "ALONE", "RIP", "MODE",
    "RAX", "RCX", "RDX", "RBX", "RSP", "RBP", "RSI", "RDI", "R8", "R9", "R10", "R11", "R12", "R13", "R14", "R15",
    "ES", "ES_BASE", "ES_LIMIT", "ES_FLAGS", "CS", "CS_BASE", "CS_LIMIT", "CS_FLAGS",
    "SS", "SS_BASE", "SS_LIMIT", "SS_FLAGS", "DS", "DS_BASE", "DS_LIMIT", "DS_FLAGS",
    "FS", "FS_BASE", "FS_LIMIT", "FS_FLAGS", "GS", "GS_BASE", "GS_LIMIT", "GS_FLAGS",
    "LDTR", "LDTR_BASE", "LDTR_LIMIT", "LDTR_FLAGS", "TR", "TR_BASE", "TR_LIMIT", "TR_FLAGS",
    "GDTR_BASE", "GDTR_LIMIT", "IDTR_BASE", "IDTR_LIMIT",
    "CR0", "CR2", "CR3", "CR4", "DR0", "DR1", "DR2", "DR3", "DR6", "DR7",
    "EFER", "STAR", "LSTAR", "CSTAR", "SFMASK", "KERNEL_GS_BASE",
    "SYSENTER_CS", "SYSENTER_ESP", "SYSENTER_EIP", "TSC_AUX", "PAT", "MISC_ENABLE",
    "VM_HSAVE_PA", "MCG_STATUS", "BNDCFGS",
    "MTRR_DEF_TYPE", "MTRR_FIX_64K_00000", "MTRR_FIX_16K_80000", "MTRR_FIX_16K_A0000",
    "MTRR_FIX_4K_C0000", "MTRR_FIX_4K_C8000", "MTRR_FIX_4K_D0000", "MTRR_FIX_4K_D8000",
    "MTRR_FIX_4K_E0000", "MTRR_FIX_4K_E8000", "MTRR_FIX_4K_F0000", "MTRR_FIX_4K_F8000",
    "MTRR_BASE0", "MTRR_MASK0", "MTRR_BASE1", "MTRR_MASK1", "MTRR_BASE2", "MTRR_MASK2", "MTRR_BASE3", "MTRR_MASK3",
    "MTRR_BASE4", "MTRR_MASK4", "MTRR_BASE5", "MTRR_MASK5", "MTRR_BASE6", "MTRR_MASK6", "MTRR_BASE7", "MTRR_MASK7",
    "FPU_CONTROL", "FPU_STATUS", "FPU_TOP", "FPU_IP", "FPU_CS", "FPU_DP", "FPU_DS",
    "FPU_EMPTY0", "FPU_EMPTY1", "FPU_EMPTY2", "FPU_EMPTY3", "FPU_EMPTY4", "FPU_EMPTY5", "FPU_EMPTY6", "FPU_EMPTY7",
    "FPU0", "", "FPU1", "", "FPU2", "", "FPU3", "", "FPU4", "", "FPU5", "", "FPU6", "", "FPU7", "",
    "MXCSR",
    "XMM0", "", "XMM1", "", "XMM2", "", "XMM3", "", "XMM4", "", "XMM5", "", "XMM6", "", "XMM7", "",
    "XMM8", "", "XMM9", "", "XMM10", "", "XMM11", "", "XMM12", "", "XMM13", "", "XMM14", "", "XMM15", "",
    "XCR0",
    "YMM0H", "", "YMM1H", "", "YMM2H", "", "YMM3H", "", "YMM4H", "", "YMM5H", "", "YMM6H", "", "YMM7H", "",
    "YMM8H", "", "YMM9H", "", "YMM10H", "", "YMM11H", "", "YMM12H", "", "YMM13H", "", "YMM14H", "", "YMM15H", "",
];
/// x86-64-v2 has those before XCR0. The others are zero here, and are not saved.
const WORDS_V2: usize = 173;

/// With a chipset, these follow: `uc_x86_events` of the patch `x86-chipset`.
const EVENT_NAMES: [&str; 6] = [
    "NMI_BLOCKED",
    "HELD",
    "HELD_INT",
    "HELD_VECTOR",
    "HELD_ERROR",
    "HELD_NEXT_RIP",
];
/// UC_X86_CR8.
pub(crate) const CR8: u64 = 1 << 32;

/// The x87's registers, from the top of its stack on.
const STACK: [&str; 8] = ["ST0", "ST1", "ST2", "ST3", "ST4", "ST5", "ST6", "ST7"];

/// After a reset, as AMD64 Architecture Programmer's Manual, volume 2, 14.1.3 has it: in real mode, 16 bytes below 4 GiB.
/// Everything else is zero.
const RESET: [(&str, u64); 39] = [
    ("RFLAGS", 0x2),
    ("RIP", 0xfff0),
    ("MODE", 1 << 6), // HF_ADDSEG: bases of segments count
    ("RDX", SIGNATURE),
    ("ES_LIMIT", 0xffff),
    ("ES_FLAGS", DATA_SEGMENT),
    ("CS", 0xf000),
    ("CS_BASE", 0xffff_0000),
    ("CS_LIMIT", 0xffff),
    ("CS_FLAGS", 0x9b00),
    ("SS_LIMIT", 0xffff),
    ("SS_FLAGS", DATA_SEGMENT),
    ("DS_LIMIT", 0xffff),
    ("DS_FLAGS", DATA_SEGMENT),
    ("FS_LIMIT", 0xffff),
    ("FS_FLAGS", DATA_SEGMENT),
    ("GS_LIMIT", 0xffff),
    ("GS_FLAGS", DATA_SEGMENT),
    ("LDTR_LIMIT", 0xffff),
    ("LDTR_FLAGS", 0x8200),
    ("TR_LIMIT", 0xffff),
    ("TR_FLAGS", 0x8b00),
    ("GDTR_LIMIT", 0xffff),
    ("IDTR_LIMIT", 0xffff),
    ("CR0", 0x6000_0010),
    ("DR6", 0xffff_0ff0),
    ("DR7", 0x400),
    ("PAT", 0x0007_0406_0007_0406),
    ("MISC_ENABLE", 1),
    ("FPU_CONTROL", 0x37f),
    ("FPU_EMPTY0", 1),
    ("FPU_EMPTY1", 1),
    ("FPU_EMPTY2", 1),
    ("FPU_EMPTY3", 1),
    ("FPU_EMPTY4", 1),
    ("FPU_EMPTY5", 1),
    ("FPU_EMPTY6", 1),
    ("FPU_EMPTY7", 1),
    ("MXCSR", 0x1f80),
];
/// CR0: extension type, which is always there, and paging.
const CR0_ET: u64 = 1 << 4;
const CR0_PG: u64 = 1 << 31;
/// CR4: TSD, DE, PSE, PAE, PGE, PCE, OSFXSR, OSXMMEXCPT. The engine drops VME, PVI and MCE, and a write of any other bit faults.
const CR4_BITS: u64 = 0x7bc;
/// It keeps MCE with a chipset.
const CR4_MCE: u64 = 1 << 6;
/// Only x86-64-v3 has it.
const CR4_OSXSAVE: u64 = 1 << 18;
/// EFER: SCE, LME, LMA, NXE.
const EFER_BITS: u64 = 0xd01;
const EFER_LMA: u64 = 1 << 10;
/// Present, writable, accessed.
const DATA_SEGMENT: u64 = 0x9300;

/// The instructions that a PC's vCPUs have. Every host computes the same with either model.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CpuModel {
    /// Up to SSE4.2 and POPCNT. Hardware version 4 adds AES and PCLMULQDQ.
    #[default]
    #[serde(rename = "x86-64-v2")]
    V2,
    /// Also AVX, AVX2, FMA, BMI1, BMI2, LZCNT, F16C, MOVBE and XSAVE, and beyond that level AES and PCLMULQDQ.
    #[serde(rename = "x86-64-v3")]
    V3,
}

impl std::fmt::Display for CpuModel {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(formatter)
    }
}

/// An x86-64 CPU and its memory.
pub(crate) struct X86_64 {
    engine: Engine,
    model: CpuModel,
    has_chipset: bool,
}

impl X86_64 {
    /// A CPU in front of `memory` and `regions`, which must not overlap, after a reset. Elsewhere reads give ones, and writes
    /// do nothing.
    pub(crate) fn new(memory: &[MemoryBlock], regions: &[Region], code_buffer_mib: Option<u16>) -> Self {
        Self::on(
            Engine::new(model(code_buffer_mib), memory, regions),
            CpuModel::V2,
            false,
        )
    }

    /// `count` such CPUs on one memory, with a chipset. The first must be dropped last.
    pub(crate) fn with_chipset(
        cpu: CpuModel,
        count: u8,
        memory: &[MemoryBlock],
        regions: &[Region],
        code_buffer_mib: Option<u16>,
    ) -> Vec<Self> {
        let engines = Engine::several(count, model(code_buffer_mib), memory, regions);
        engines.into_iter().map(|engine| Self::on(engine, cpu, true)).collect()
    }

    fn on(engine: Engine, model: CpuModel, has_chipset: bool) -> Self {
        if has_chipset {
            ports::hook_chipset(engine.handle);
        }
        if model == CpuModel::V3 {
            ports::choose_v3(engine.handle, SIGNATURE_V3);
        }
        let mut cpu = X86_64 {
            engine,
            model,
            has_chipset,
        };
        cpu.reset();
        cpu
    }

    /// It has AES and PCLMULQDQ, whatever its model is. Call this before its first run.
    pub(crate) fn add_aes(&self) {
        ports::add_aes(self.engine.handle);
    }

    /// Its chipset also has the MSRs of a hypervisor. Call this before its first run.
    pub(crate) fn hook_hypervisor(&self) {
        ports::hook_hypervisor(self.engine.handle);
    }

    /// Memory and position.
    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The same.
    pub(crate) fn engine_mut(&mut self) -> &mut Engine {
        &mut self.engine
    }

    /// Runs until something needs the machine.
    pub(crate) fn run(&mut self, environment: &mut dyn Environment) -> Stop {
        let pc = self.engine.register(Id::RIP as c_int);
        match self.engine.run(pc, environment) {
            (None, uc_error::OK) if self.engine.waiting() => Stop::Waiting,
            (None, uc_error::OK) => Stop::Boundary,
            (exception, error) => panic!("the CPU engine failed at {pc:#x}: exception {exception:?}, {error}"),
        }
    }

    /// All registers as after power on, and no cached address translations.
    pub(crate) fn reset(&mut self) {
        self.begin_with(after_reset(self.model));
    }

    /// INIT and a start-up IPI: it begins at this page, in real mode. INIT leaves the x87, vectors, XCR0 and the MSRs but EFER as they are.
    pub(crate) fn start_at(&mut self, page: u8) {
        let (mut words, kept) = (after_reset(self.model), place("STAR"));
        words[kept..].copy_from_slice(&self.words()[kept..]);
        for (name, value) in [
            ("RIP", 0),
            ("CS", u64::from(page) << 8),
            ("CS_BASE", u64::from(page) << 12),
        ] {
            words[place(name)] = value;
        }
        self.begin_with(words);
    }

    fn begin_with(&mut self, words: [u64; NAMES.len()]) {
        assert!(
            self.engine.set_x86_state(&words[..word_count(self.model)]),
            "a reset is a state"
        );
        self.engine.flush_tlb();
    }

    /// Whether it takes interrupts: otherwise a CPU that waits for one waits until a reset.
    pub(crate) fn takes_interrupts(&self) -> bool {
        self.engine.register(Id::EFLAGS as c_int) & INTERRUPTS != 0
    }

    /// The linear address of the next instruction.
    pub(crate) fn program_counter(&self) -> u64 {
        let words = self.words();
        words[place("CS_BASE")].wrapping_add(words[place("RIP")])
    }

    /// What would end a wait.
    pub(crate) fn wakers(&self) -> Wakers {
        Wakers {
            interrupt: self.takes_interrupts(),
            nmi: !self.engine.x86_events().nmi_blocked,
        }
    }

    pub(crate) fn is_in_user_mode(&self) -> bool {
        self.words()[place("MODE")] & 0b11 == 3
    }

    /// `EVENT_NAMES`, if it has them.
    fn events(&self) -> impl Iterator<Item = u64> + use<> {
        let it = self.engine.x86_events();
        let words = [
            it.nmi_blocked.into(),
            it.held.into(),
            it.is_int.into(),
            it.vector.into(),
            it.error_code.into(),
            it.next_rip,
        ];
        self.has_chipset.then_some(words).into_iter().flatten()
    }

    fn words(&self) -> [u64; NAMES.len()] {
        let mut words = [0; NAMES.len()];
        self.engine.x86_state(&mut words[..word_count(self.model)]);
        words
    }

    /// `NAMES`, in this order.
    pub(crate) fn save_registers(&self) -> Vec<u64> {
        let words = self.words().into_iter().take(word_count(self.model));
        words.chain(self.events()).collect()
    }

    /// All of them by name, in the same order. The x87's are those of its stack: ST0 is the top.
    pub(crate) fn registers(&self) -> Vec<(&'static str, u128)> {
        let mut words = self.words();
        let (top, first) = (words[place("FPU_TOP")] as usize, place("FPU0"));
        words[first..first + 2 * STACK.len()].rotate_left(2 * top);
        let upper = |place: usize| match NAMES.get(place) {
            Some(&"") => u128::from(words[place]) << 64,
            _ => 0,
        };
        let named = NAMES.into_iter().enumerate().take(word_count(self.model));
        named
            .filter(|(_, name)| !name.is_empty())
            .map(|(place, name)| {
                let in_stack = place.checked_sub(first).and_then(|place| STACK.get(place / 2));
                (
                    in_stack.copied().unwrap_or(name),
                    u128::from(words[place]) | upper(place + 1),
                )
            })
            .chain(EVENT_NAMES.into_iter().zip(self.events().map(u128::from)))
            .collect()
    }

    /// Writes back what [`X86_64::save_registers`] gave.
    ///
    /// # Errors
    /// No such processor can have these values. This one is then good for another attempt or a reset only.
    pub(crate) fn restore_registers(&mut self, values: &[u64]) -> Result<(), String> {
        let parts = values
            .split_at_checked(word_count(self.model))
            .filter(|(_, events)| events.len() == self.events().count());
        let (values, events) = parts.ok_or_else(|| format!("{} registers of an x86-64 vCPU", values.len()))?;
        let refuse = |name| Err(format!("{name} has a value that is invalid on x86-64"));
        if let Some(name) = impossible(values, self.has_chipset) {
            return refuse(name);
        }
        if !self.engine.set_x86_state(values) {
            return Err("registers that contradict each other".into());
        }
        if let &[nmi_blocked, held, is_int, vector, error_code, next_rip] = events {
            self.engine.set_x86_events(uc_x86_events {
                nmi_blocked: nmi_blocked != 0,
                held: held != 0,
                is_int: is_int != 0,
                vector: vector as u8,
                error_code: error_code as u32,
                next_rip,
            });
        }
        if !self.events().eq(events.iter().copied()) {
            return refuse("HELD");
        }
        // A register has no more bits than the engine keeps of it.
        let found = self.words();
        let changed = (0..values.len()).find(|&place| found[place] != values[place]);
        changed.and_then(name_of).map_or(Ok(()), refuse)
    }
}

fn model(code_buffer_mib: Option<u16>) -> Model {
    Model {
        profile: Profile::X86,
        number: MODEL_QEMU64,
        code_buffer_mib,
    }
}

fn word_count(model: CpuModel) -> usize {
    match model {
        CpuModel::V2 => WORDS_V2,
        CpuModel::V3 => NAMES.len(),
    }
}

fn after_reset(model: CpuModel) -> [u64; NAMES.len()] {
    let mut words = [0; NAMES.len()];
    for (name, value) in RESET {
        words[place(name)] = value;
    }
    if model == CpuModel::V3 {
        words[place("RDX")] = SIGNATURE_V3.into();
        words[place("XCR0")] = 1;
    }
    words
}

/// The name of the register that has the word at `place`.
fn name_of(place: usize) -> Option<&'static str> {
    let names = NAMES[..=place].iter().rev();
    names.copied().find(|name| !name.is_empty())
}

/// The first control register that has a bit which this model does not have, or contradicts the others.
fn impossible(values: &[u64], has_chipset: bool) -> Option<&'static str> {
    let [mode, cr0, cr4, efer] = ["MODE", "CR0", "CR4", "EFER"].map(|name| values[place(name)]);
    let says = |bits: u64, shift: u32| mode >> shift & bits;
    let xcr0 = values.get(place("XCR0"));
    let cr4_bits = CR4_BITS | if has_chipset { CR4_MCE } else { 0 } | xcr0.map_or(0, |_| CR4_OSXSAVE);
    let checks = [
        ("CR0", cr0 >> 32 == 0 && cr0 & CR0_ET != 0),
        ("CR4", cr4 & !cr4_bits == 0),
        ("XCR0", matches!(xcr0, None | Some(1 | 3 | 7))),
        (
            "EFER",
            efer & !EFER_BITS == 0 && (efer & EFER_LMA == 0 || cr0 & CR0_PG != 0),
        ),
        // HF_PE, HF_MP with HF_EM and HF_TS, HF_OSFXSR, HF_LMA, HF_CPL
        ("MODE", says(1, 7) == cr0 & 1 && says(0b111, 9) == cr0 >> 1 & 0b111),
        ("MODE", says(1, 22) == cr4 >> 9 & 1 && says(1, 14) == efer >> 10 & 1),
        ("MODE", says(0b11, 0) == 0 || cr0 & 1 != 0),
    ];
    checks.into_iter().find(|(_, good)| !good).map(|(name, _)| name)
}

fn place(name: &str) -> usize {
    let place = NAMES.iter().position(|known| *known == name);
    place.expect("a name of the table")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No value reaches the engine that its guest could not have given it.
    #[test]
    fn impossible_registers_are_refused() {
        let mut cpu = X86_64::new(&[], &[], Some(2));
        let good = cpu.save_registers();
        cpu.restore_registers(&good).unwrap();
        for (name, value) in [
            ("CR4", 1 << 12),          // LA57, which the model does not have
            ("CR4", 1 << 40),          // wider than the register
            ("CR0", 0x6000_0000),      // without ET
            ("EFER", 1 << 12),         // SVME
            ("EFER", 1 << 10),         // long mode without paging
            ("MODE", 1 << 7 | 1 << 6), // protected mode, which CR0 does not have
            ("MODE", 0b11 | 1 << 6),   // a privilege level in real mode
            ("RFLAGS", 1 << 40),
            ("FPU_TOP", 8),
            ("CS_LIMIT", 1 << 32),
            ("ALONE", 2),
            ("CR4", CR4_OSXSAVE),
        ] {
            let mut bad = good.clone();
            bad[place(name)] = value;
            let error = cpu.restore_registers(&bad).unwrap_err();
            assert!(error.starts_with(name), "{name} {value:#x}: {error}");
        }
        assert!(cpu.restore_registers(&good[1..]).is_err());
        cpu.restore_registers(&good).unwrap();
    }

    #[test]
    fn the_registers_of_avx_are_checked_outlast_init_and_are_reset() {
        let mut cpu = X86_64::with_chipset(CpuModel::V3, 1, &[], &[], Some(2)).remove(0);
        let fresh = cpu.save_registers();
        let mut used = fresh.clone();
        for (name, value) in [("CR4", CR4_OSXSAVE), ("XCR0", 7), ("YMM15H", 5)] {
            used[place(name)] = value;
        }
        for (name, value) in [("XCR0", 0), ("XCR0", 5), ("XCR0", 15), ("MODE", 1 << 6 | 1 << 2)] {
            let mut bad = used.clone();
            bad[place(name)] = value;
            assert!(cpu.restore_registers(&bad).unwrap_err().starts_with(name));
        }
        cpu.restore_registers(&used).unwrap();
        cpu.start_at(1);
        assert_eq!(cpu.save_registers()[WORDS_V2..], used[WORDS_V2..]);
        cpu.reset();
        assert_eq!(cpu.save_registers(), fresh);
    }
}
