//! The device through which a system finds its VM generation ID (Microsoft, "Virtual Machine Generation ID", 2012).

use super::aml::{self, opcode, operation};
use crate::cpu::Region;

/// The ID is in the first 16 bytes. Systems map the page as cacheable, so no other device may share it.
pub(crate) const REGISTERS: Region = Region {
    base: 0xfed1_0000,
    bytes: 0x1000,
};
/// The general-purpose event that says that the ID has changed.
pub(crate) const EVENT: u8 = 5;

/// The device, and the method for that event.
pub(crate) fn definitions() -> Vec<u8> {
    const NAME: &str = "VM_Gen_Counter";
    const HAS_CHANGED: u64 = 0x80;
    let address = aml::package(&[REGISTERS.base, 0].map(aml::integer));
    let objects = [
        aml::name("_HID", &aml::string("QRTE0001")),
        aml::name("_CID", &aml::string(NAME)),
        aml::name("_DDN", &aml::string(NAME)),
        aml::method("ADDR", 0, &[operation(opcode::RETURN, &[&address])]),
    ];
    let notify = operation(opcode::NOTIFY, &[&aml::path("\\_SB.VGEN"), &aml::integer(HAS_CHANGED)]);
    [
        aml::scope("\\_SB", &[aml::device("VGEN", &objects)]),
        aml::scope("\\_GPE", &[aml::method(&format!("_E{EVENT:02}"), 0, &[notify])]),
    ]
    .concat()
}
