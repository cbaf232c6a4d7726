//! The vCPUs of a PC in ACPI: their entries of the MADT, their devices, and the methods that add and remove them (ACPI 6.5, 6.3).

use super::aml::{self, opcode, operation};

/// The first of the ports that the methods use, and how many there are.
pub(crate) const PORTS: (u16, u8) = (0xafe0, 8);
/// The block of general-purpose events: two bytes of status, and two that enable them.
pub(crate) const STATUS: u32 = 0;
pub(crate) const ENABLE: u32 = 2;
/// Sets of vCPUs: those that are there,
pub(crate) const PRESENT: u32 = 4;
/// those that this read adds,
pub(crate) const ADDED: u32 = 5;
/// those that the guest should give back,
pub(crate) const UNWANTED: u32 = 6;
/// and those that a write removes.
pub(crate) const EJECT: u32 = 7;
/// The event that says that the wanted number has changed.
pub(crate) const EVENT: u8 = 2;

const DEVICE_CHECK: u64 = 1;
const EJECT_REQUEST: u64 = 3;

/// A Processor Local APIC structure (5.2.12.2).
pub(crate) fn local_apic(number: u8, is_present: bool) -> [u8; 8] {
    const ENABLED: u8 = 1;
    const ONLINE_CAPABLE: u8 = 2;
    [
        0,
        8,
        number,
        number,
        if is_present { ENABLED } else { ONLINE_CAPABLE },
        0,
        0,
        0,
    ]
}

/// The objects of `count` vCPUs.
pub(crate) fn definitions(count: u8) -> Vec<u8> {
    let first = u64::from(PORTS.0) + u64::from(PRESENT);
    let registers = aml::byte_registers("CPUR", aml::SYSTEM_IO, first, &["CPRS", "CADD", "CUNW", "CEJT"]);
    let notify = |register: &str, reason: u64| {
        let each = (1..count).flat_map(|number| {
            let device = aml::path(&format!("\\_SB.CPU{number}"));
            aml::when(
                &has(&aml::LOCAL0, number),
                &[operation(opcode::NOTIFY, &[&device, &aml::integer(reason)])],
            )
        });
        [
            operation(opcode::STORE, &[&aml::path(register), &aml::LOCAL0]),
            each.collect(),
        ]
        .concat()
    };
    let event = [notify("\\_SB.CADD", DEVICE_CHECK), notify("\\_SB.CUNW", EJECT_REQUEST)];
    [
        aml::scope("\\_SB", &[registers, (0..count).flat_map(device).collect()]),
        aml::scope("\\_GPE", &[aml::method(&format!("_L{EVENT:02}"), 0, &event)]),
    ]
    .concat()
}

fn has(set: &[u8], number: u8) -> Vec<u8> {
    operation(opcode::AND, &[set, &aml::integer(1 << number), &aml::NOWHERE])
}

fn device(number: u8) -> Vec<u8> {
    let give = |status| operation(opcode::RETURN, &[&aml::integer(status)]);
    let eject = operation(opcode::STORE, &[&aml::integer(1 << number), &aml::path("CEJT")]);
    let mut objects = vec![
        aml::name("_HID", &aml::string("ACPI0007")),
        aml::name("_UID", &aml::integer(number.into())),
        aml::name("_MAT", &aml::buffer(&local_apic(number, true))),
        aml::method(
            "_STA",
            0,
            &[aml::when(&has(&aml::path("CPRS"), number), &[give(0xf)]), give(0)],
        ),
    ];
    objects.extend((number != 0).then(|| aml::method("_EJ0", 1, &[eject])));
    aml::device(&format!("CPU{number}"), &objects)
}
