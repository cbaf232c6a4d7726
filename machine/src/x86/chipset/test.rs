//! What QEMU cannot judge. The test `the_chipset_is_as_on_qemu` has the rest.

use super::*;
use crate::boot::acpi::processors::{ADDED, EJECT, PRESENT, UNWANTED};
use proptest::prelude::*;

fn write(chipset: &mut Chipset, region: usize, writes: &[(u32, u32)]) {
    for &(offset, value) in writes {
        chipset.access(region, Operation::Write(value), offset, AgreedTime(0));
    }
}

fn enabled() -> Chipset {
    let mut chipset = Chipset::new(Cpus { boot: 2, max: 4 }, AgreedTime(0));
    write(&mut chipset, APIC, &[(apic::SPURIOUS, 0x1ff)]);
    chipset
}

#[test]
fn a_deadline_fires_once() {
    const TSC_DEADLINE: u64 = 0x6e0;
    let mut chipset = enabled();
    write(&mut chipset, APIC, &[(apic::TIMER, 2 << 17 | 0x40), (apic::INITIAL, 5)]);
    assert!(chipset.write_register(TSC_DEADLINE, 1000, AgreedTime(0), &mut Vec::new()));
    assert_eq!(chipset.next_event(), Some(AgreedTime(1000)));
    chipset.run_timers(AgreedTime(1000));
    assert_eq!((chipset.acknowledge(), chipset.next_event()), (0x40, None));
    assert_eq!(chipset.current().read_register(TSC_DEADLINE, 1000, None), Some(0));
}

#[test]
fn periodic_timers_cannot_keep_a_host_busy() {
    let local = [(apic::TIMER, 1 << 17 | 0x40), (apic::INITIAL, 1)];
    for (region, writes) in [(APIC, &local[..]), (HPET, &[(0x100, 0x14c), (0x108, 1), (0x10, 3)])] {
        let (mut chipset, mut events) = (enabled(), 0);
        write(&mut chipset, region, writes);
        while let Some(event) = chipset.next_event().filter(|event| event.0 < 1_000_000) {
            chipset.run_timers(event);
            events += 1;
        }
        assert_eq!(events, 20);
    }
}

#[test]
fn the_pit_wakes_a_guest_unless_both_controllers_mask_it_or_the_hpet_has_its_line() {
    let mut chipset = enabled();
    write(&mut chipset, PIC, &[(1, 0xfe)]);
    assert!(chipset.hears_pit());
    write(&mut chipset, PIC, &[(1, 0xff)]);
    assert!(!chipset.hears_pit());
    write(
        &mut chipset,
        IO_APIC,
        &[(0, 0x10 + 2 * u32::from(TIMER_INPUT)), (0x10, 0x30)],
    );
    assert!(chipset.hears_pit());
    write(&mut chipset, HPET, &[(0x10, 3)]);
    assert!(!chipset.hears_pit());
}

#[test]
fn a_wide_read_of_the_hpet_is_not_torn() {
    let mut chipset = enabled();
    write(&mut chipset, HPET, &[(0xf0, u32::MAX), (0x10, 1)]);
    let halves = [(0xf0, 9), (0xf4, 30), (0xf4, 31)]
        .map(|(offset, ns)| chipset.access(HPET, Operation::Read, offset, AgreedTime(ns)));
    assert_eq!(halves, [u32::MAX, 0, 1]);
}

#[test]
fn a_vcpu_arrives_when_the_guest_asks_and_leaves_when_it_ejects() {
    const START_OTHERS: (u32, u32) = (apic::COMMAND, 0xc_0610);
    let read = |chipset: &mut Chipset, offset| chipset.access(HOTPLUG, Operation::Read, offset, AgreedTime(0));
    let mut chipset = enabled();
    assert!(chipset.want(3) && !chipset.want(0) && !chipset.want(5));
    write(&mut chipset, APIC, &[START_OTHERS]);
    assert_eq!((chipset.awake(), read(&mut chipset, ADDED)), (0b011, 0b100));
    write(&mut chipset, APIC, &[START_OTHERS]);
    chipset.want(1);
    assert_eq!((chipset.awake(), read(&mut chipset, UNWANTED)), (0b111, 0b110));
    write(&mut chipset, HOTPLUG, &[(EJECT, 0xff)]);
    assert_eq!((chipset.awake(), read(&mut chipset, PRESENT)), (1, 1));
}

proptest! {
    #[test]
    fn a_damaged_state_is_refused_or_harmless(
        damage: [(prop::sample::Index, u8); 3],
        accesses in prop::collection::vec((0..REGIONS.len(), 0..0x100u32, any::<u32>(), 0..1u64 << 40), 50),
    ) {
        let (mut chipset, mut now) = (enabled(), AgreedTime(0));
        let mut saved = postcard::to_stdvec(&chipset).unwrap();
        damage.into_iter().for_each(|(place, byte)| *place.get_mut(&mut saved) = byte);
        let _ = postcard::from_bytes(&saved).map(|saved| chipset.restore(saved, now));
        for (region, word, value, ns) in accesses {
            let offset = if REGIONS[region] == ON_PORTS { word % 8 } else { 4 * word };
            chipset.access(region, Operation::Write(value), offset, now);
            chipset.access(region, Operation::Read, offset, now);
            chipset.signal(0xfee0_0000 | value >> 12, value);
            chipset.acknowledge();
            now.0 += ns;
            chipset.run_timers(now);
            prop_assert!(chipset.next_event().is_none_or(|event| event > now));
        }
    }
}
