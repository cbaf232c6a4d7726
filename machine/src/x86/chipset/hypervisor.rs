//! The least that Windows expects of a hypervisor (Microsoft's Hypervisor Top Level Functional Specification, "Requirements for
//! Implementing the Microsoft Hypervisor Interface"), and the advice to relax its timeouts: a guest's clock can go on while it does little.
//!
//! Windows goes by the interface's name. Other systems go by the vendor's, which is ours, so they do not take this for Hyper-V.

use crate::CPUS_MAX;
use crate::cpu::GuestMemory;

const LEAF_FIRST: u32 = 0x4000_0000;
const LEAF_LAST: u32 = LEAF_FIRST + 5;
const GUEST_OS_ID: u64 = 0x4000_0000;
const HYPERCALL: u64 = 0x4000_0001;
const VP_INDEX: u64 = 0x4000_0002;
const HYPERCALL_ENABLED: u64 = 1;
/// What the hypercall page holds, in any mode: `mov eax, HV_STATUS_INVALID_HYPERCALL_CODE; xor edx, edx; ret`.
const NO_HYPERCALLS: [u8; 8] = [0xb8, 2, 0, 0, 0, 0x31, 0xd2, 0xc3];

/// The MSRs that all vCPUs share. Every field is state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Hypervisor {
    pub guest_os_id: u64,
    pub hypercall: u64,
}

impl Hypervisor {
    /// Answers CPUID, if `leaf` is one of its own.
    pub fn identify(self, leaf: u32, answer: &mut [u32; 4]) {
        const HAS_HYPERCALL_AND_VP_INDEX: u32 = 1 << 5 | 1 << 6;
        const RELAXED_TIMING: u32 = 1 << 5;
        const NEVER_REPORT_SPINNING: u32 = u32::MAX;
        /// The build and the version of Windows Server 2016's hypervisor.
        const VERSION: [u32; 4] = [14_393, 10 << 16, 0, 0];
        let word = u32::from_le_bytes;
        *answer = match leaf.wrapping_sub(LEAF_FIRST) {
            0 => [LEAF_LAST, word(*b"quor"), word(*b"ate\0"), 0],
            1 => [word(*b"Hv#1"), 0, 0, 0],
            2 => VERSION,
            3 => [HAS_HYPERCALL_AND_VP_INDEX, 0, 0, 0],
            4 => [RELAXED_TIMING, NEVER_REPORT_SPINNING, 0, 0],
            5 => [CPUS_MAX.into(), CPUS_MAX.into(), 0, 0],
            6..0x100 => [0; 4],
            _ => return,
        };
    }

    /// What vCPU `vcpu` reads in an MSR; `None`: it is none of these.
    pub fn read(self, number: u64, vcpu: u8) -> Option<u64> {
        match number {
            GUEST_OS_ID => Some(self.guest_os_id),
            HYPERCALL => Some(self.hypercall),
            VP_INDEX => Some(vcpu.into()),
            _ => None,
        }
    }

    /// Writes one; false: it is none of these, or that faults.
    pub fn write(&mut self, number: u64, value: u64, memory: &mut dyn GuestMemory) -> bool {
        let is_enabled = value & HYPERCALL_ENABLED != 0 && self.guest_os_id != 0;
        match number {
            GUEST_OS_ID => self.guest_os_id = value,
            HYPERCALL if !is_enabled || memory.write_memory(value & !0xfff, &NO_HYPERCALLS).is_ok() => {
                self.hypercall = value
            }
            _ => return false,
        }
        if self.guest_os_id == 0 {
            self.hypercall &= !HYPERCALL_ENABLED;
        }
        true
    }
}
