//! The least that Windows expects of a hypervisor (Microsoft's Hypervisor Top Level Functional Specification, "Requirements for
//! Implementing the Microsoft Hypervisor Interface"), and the advice to relax its timeouts: a guest's clock can go on while it does little.
//!
//! Hardware version 4 adds the reference time, which a guest computes from the time stamp counter and a page of memory ("Timers").
//!
//! Windows goes by the interface's name. Other systems go by the vendor's, which is ours, so they do not take this for Hyper-V.

use crate::CPUS_MAX;
use crate::cpu::GuestMemory;
use crate::hardware::REFERENCE_TSC_GHZ;

const LEAF_FIRST: u32 = 0x4000_0000;
const LEAF_LAST: u32 = LEAF_FIRST + 5;
const GUEST_OS_ID: u64 = 0x4000_0000;
const HYPERCALL: u64 = 0x4000_0001;
const VP_INDEX: u64 = 0x4000_0002;
const TIME_REF_COUNT: u64 = 0x4000_0020;
const REFERENCE_TSC: u64 = 0x4000_0021;
/// The unit of the reference time.
const REFERENCE_NS: u64 = 100;
/// In both MSRs that name a page.
const PAGE_ENABLED: u64 = 1;
/// What the hypercall page holds, in any mode: `mov eax, HV_STATUS_INVALID_HYPERCALL_CODE; xor edx, edx; ret`.
const NO_HYPERCALLS: [u8; 8] = [0xb8, 2, 0, 0, 0, 0x31, 0xd2, 0xc3];

/// The MSRs that all vCPUs share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Hypervisor {
    pub guest_os_id: u64,
    pub hypercall: u64,
    /// Only hardware version 4 has it.
    pub reference_tsc: Option<u64>,
    /// It is no state: see [`crate::Machine::pose_as_hyper_v`].
    pub poses_as_hyper_v: bool,
}

/// The page from which a guest computes the reference time: (time stamp × scale >> 64) + offset. It never changes.
fn reference_page() -> [u8; 4096] {
    const SEQUENCE: u32 = 1;
    let scale = u64::MAX / (REFERENCE_NS * u64::from(REFERENCE_TSC_GHZ)) + 1;
    let mut page = [0; _];
    page[..4].copy_from_slice(&SEQUENCE.to_le_bytes());
    page[8..16].copy_from_slice(&scale.to_le_bytes());
    page
}

impl Hypervisor {
    pub(crate) fn new(has_reference_tsc: bool) -> Hypervisor {
        Hypervisor {
            reference_tsc: has_reference_tsc.then_some(0),
            ..Hypervisor::default()
        }
    }

    pub(crate) fn after_reset(self) -> Hypervisor {
        Hypervisor {
            poses_as_hyper_v: self.poses_as_hyper_v,
            ..Hypervisor::new(self.reference_tsc.is_some())
        }
    }

    /// The rate of the time stamp counter on a PC with this `hypervisor`.
    pub(crate) fn ghz(hypervisor: Option<Hypervisor>) -> u64 {
        hypervisor
            .and_then(|it| it.reference_tsc)
            .map_or(1, |_| REFERENCE_TSC_GHZ.into())
    }

    /// Answers CPUID, if `leaf` is one of its own.
    pub(crate) fn identify(self, leaf: u32, answer: &mut [u32; 4]) {
        const HAS_REFERENCE_COUNTER_AND_TSC: u32 = 1 << 1 | 1 << 9;
        const HAS_HYPERCALL_AND_VP_INDEX: u32 = 1 << 5 | 1 << 6;
        const RELAXED_TIMING: u32 = 1 << 5;
        const NEVER_REPORT_SPINNING: u32 = u32::MAX;
        /// The build and the version of Windows Server 2016's hypervisor.
        const VERSION: [u32; 4] = [14_393, 10 << 16, 0, 0];
        let word = u32::from_le_bytes;
        let clocks = self.reference_tsc.map_or(0, |_| HAS_REFERENCE_COUNTER_AND_TSC);
        *answer = match leaf.wrapping_sub(LEAF_FIRST) {
            0 if self.poses_as_hyper_v => [LEAF_LAST, word(*b"Micr"), word(*b"osof"), word(*b"t Hv")],
            0 => [LEAF_LAST, word(*b"quor"), word(*b"ate\0"), 0],
            1 => [word(*b"Hv#1"), 0, 0, 0],
            2 => VERSION,
            3 => [HAS_HYPERCALL_AND_VP_INDEX | clocks, 0, 0, 0],
            4 => [RELAXED_TIMING, NEVER_REPORT_SPINNING, 0, 0],
            5 => [CPUS_MAX.into(), CPUS_MAX.into(), 0, 0],
            6..0x100 => [0; 4],
            _ => return,
        };
    }

    /// What vCPU `vcpu` reads in an MSR after `uptime_ns`; `None`: it is none of these.
    pub(crate) fn read(self, number: u64, vcpu: u8, uptime_ns: u64) -> Option<u64> {
        match number {
            TIME_REF_COUNT => self.reference_tsc.map(|_| uptime_ns / REFERENCE_NS),
            REFERENCE_TSC => self.reference_tsc,
            GUEST_OS_ID => Some(self.guest_os_id),
            HYPERCALL => Some(self.hypercall),
            VP_INDEX => Some(vcpu.into()),
            _ => None,
        }
    }

    /// Writes one; false: it is none of these, or that faults.
    pub(crate) fn write(&mut self, number: u64, value: u64, memory: &mut dyn GuestMemory) -> bool {
        let is_enabled = value & PAGE_ENABLED != 0 && self.guest_os_id != 0;
        match number {
            REFERENCE_TSC if self.reference_tsc.is_some() => {
                // A page outside of memory is no fault: the guest only cannot read it.
                if value & PAGE_ENABLED != 0 {
                    let _ = memory.write_memory(value & !0xfff, &reference_page());
                }
                self.reference_tsc = Some(value);
            }
            GUEST_OS_ID => self.guest_os_id = value,
            HYPERCALL if !is_enabled || memory.write_memory(value & !0xfff, &NO_HYPERCALLS).is_ok() => {
                self.hypercall = value
            }
            _ => return false,
        }
        if self.guest_os_id == 0 {
            self.hypercall &= !PAGE_ENABLED;
        }
        true
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn the_page_gives_the_time_of_the_msr() {
        let (page, hypervisor) = (reference_page(), Hypervisor::new(true));
        let [sequence, scale, offset] = [0, 8, 16].map(|at| u64::from_le_bytes(page[at..at + 8].try_into().unwrap()));
        assert!(sequence != 0 && offset == 0);
        for ns in [0, 99, 100, 365 * 86_400_000_000_000 - 1, 365 * 86_400_000_000_000] {
            let time = (u128::from(ns * Hypervisor::ghz(Some(hypervisor))) * u128::from(scale)) >> 64;
            assert_eq!(hypervisor.read(TIME_REF_COUNT, 0, ns), Some(time as u64), "{ns}");
        }
        assert_eq!(Hypervisor::new(false).read(TIME_REF_COUNT, 0, 0), None);
    }
}
