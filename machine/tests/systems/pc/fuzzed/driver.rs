//! A fuzzer's bytes become what a driver does to the PC's devices, through their registers and by DMA.
//!
//! The first two bytes choose the devices, and one that gets most accesses. Each further 16 are one access, a request that is
//! nearly well-formed, or an input of the log. `programs/pc/fuzzed_driver.c` makes the accesses.

use machine::disk::Disk;
use machine::{AGENT_PORT, CpuModel, Definition, Input, Machine, ScreenDevice, Screens, SeatAction};

use super::plan::{entry, planned, split};
use super::requests::{Plan, main_of};

const ENTRIES: usize = 8;
/// Ports outside of PCI, each with its next three.
const PORTS: [u32; 24] = [
    0x20, 0x40, 0x60, 0x64, 0x70, 0x90, 0xa0, 0x3f8, 0x3fc, 0x4d0, 0x510, 0x514, 0x518, 0xb000, 0xb004, 0xb008, 0x1ce,
    0x3c0, 0x3c4, 0x3c8, 0x3cc, 0x3d4, 0x3d8, 0xafe0,
];
/// The APIC, the I/O APIC, the HPET and the window of the VGA, with the distances of their registers.
const PLACES: [(u32, u32); 4] = [(0xfee0_0000, 16), (0xfec0_0000, 16), (0xfed0_0000, 4), (0xa_0000, 511)];

/// What is at a PCI address.
#[derive(Clone, Copy)]
enum Kind {
    Virtio,
    Ahci,
    E1000,
    Other,
}

/// Adds the devices, and returns them with their PCI addresses. Only a PC without SATA has a CD drive on virtio-scsi.
fn equip(definition: &mut Definition, has_emulated: bool) -> Vec<(u32, Kind)> {
    use Kind::{Ahci, E1000, Other, Virtio};
    let disk = |read_only: bool| Disk::from_bytes(vec![0x55; 256 << 10], read_only);
    definition.macs = vec![[2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]];
    definition.disks = vec![disk(false), disk(false), disk(true)];
    definition.options.ram_max_bytes = Some(128 << 20);
    definition.options.aware = true;
    definition.options.screens = Some(Screens {
        device: if has_emulated {
            ScreenDevice::Vga
        } else {
            ScreenDevice::VirtioGpu
        },
        width: 640,
        height: 480,
        seats: 1,
    });
    if !has_emulated {
        return (2..15).map(|device| (device, Virtio)).chain([(18, Other)]).collect();
    }
    let pc = definition.options.pc.as_mut().unwrap();
    (pc.e1000, pc.ahci, pc.cdroms) = (2, 2, 4);
    let slots = [
        Virtio, E1000, Virtio, Ahci, Ahci, Virtio, Ahci, Virtio, Virtio, Virtio, Virtio,
    ];
    (2..).zip(slots).chain([(18, Other), (19, Other)]).collect()
}

fn input(record: [u8; 16]) -> Input {
    let [_, kind, a, b, rest @ ..] = record;
    let length = usize::from(u16::from_le_bytes([a, b]));
    let seat = |action: SeatAction| Input::Seat { seat: 0, action };
    let text = |length: usize| rest.iter().copied().cycle().take(length).collect::<Vec<u8>>();
    match kind % 12 {
        0..4 => Input::Frame {
            nic: kind & 1,
            bytes: [vec![0xff; 6], text(8 + length % 9000)].concat(),
        },
        4 | 5 => Input::Serial {
            port: [0, AGENT_PORT][usize::from(kind & 1)],
            bytes: text(length % 5000),
        },
        6 => seat(SeatAction::Press(length as u16 % 0x120)),
        7 => seat(SeatAction::Release(length as u16 % 0x120)),
        8 => seat(SeatAction::Move {
            x: length as u16,
            y: a.into(),
        }),
        9 => Input::Memory {
            bytes: (64 + u64::from(a % 33) * 2) << 20,
        },
        10 => Input::DiskPause(a.into()),
        _ => Input::PowerButton,
    }
}

fn act(plan: &mut Plan, (device, kind): (u32, Kind), record: [u8; 16]) {
    let word = u128::from_le_bytes(record);
    let (offset, value) = (u32::from((word >> 24) as u16), (word >> 64) as u64);
    let (bytes, reads) = ([4, 1, 2, 8][usize::from(record[2] & 3)], record[2] & 12 == 12);
    // Mostly the first registers of a page.
    let register = if record[2] & 16 == 0 {
        offset & 0x303f | (offset & 0x100)
    } else {
        offset
    };
    let register = if record[2] & 0xe0 == 0xe0 {
        register
    } else {
        register & !(u32::from(bytes) - 1)
    };
    match (record[0] % 16, kind) {
        (0 | 1, _) => plan.memory(reads, bytes, main_of(device) + register, value),
        (2, _) => plan.memory(reads, bytes, main_of(device) + (1 << 24) + (register & 0xfff), value),
        (3, _) => plan.port(reads, bytes, 0xc000 + (device << 8) + (register & 0x7f), value),
        (4, _) => {
            plan.port(false, 4, 0xcf8, (1 << 31 | device << 11 | offset & 0xfc).into());
            plan.port(reads, bytes, 0xcfc + (register & 3), value);
        }
        (5 | 6, _) => {
            let port = PORTS[usize::from(record[1]) % PORTS.len()] + (offset & 3);
            // Firmware's DMA takes a big-endian address.
            let value = if port == 0x518 {
                Plan::buffer(record[5]).swap_bytes().into()
            } else {
                value
            };
            plan.port(reads, [1, 1, 2, 4][usize::from(record[2] & 3)], port, value);
        }
        (7, _) => {
            let (base, step) = PLACES[usize::from(record[1] % 4)];
            plan.memory(reads, bytes, base + offset % 128 * step, value);
        }
        (8 | 9, _) => plan.memory(
            false,
            8,
            Plan::buffer(record[1]).wrapping_add(u32::from(record[3] % 16) * 4),
            value,
        ),
        (10, _) => plan.damage(device, offset, bytes, value),
        (_, Kind::Virtio) => plan.virtio(device, record),
        (_, Kind::Ahci) => plan.ahci(device, record),
        (_, Kind::E1000) => plan.e1000(device, record),
        (_, Kind::Other) => plan.memory(
            reads,
            bytes,
            main_of(device) + (1 << 24) + 0x500 + (offset & 0x1e),
            value,
        ),
    }
}

/// What the devices have done.
#[derive(Debug, Default)]
pub struct Done {
    pub rounds: usize,
    pub frames: usize,
    pub disk_bytes: u64,
}

/// Panics if the machine fails, or if a restored one goes on differently. `program` is `fuzzed_driver`.
pub fn drive(program: &Definition, data: &[u8]) -> Done {
    let ([choice, favourite], records) = split(data);
    let devices = equip(&mut planned(program, &[], CpuModel::V3), choice & 1 == 0);
    let (mut plan, mut inputs) = (Plan::default(), vec![Vec::new(); ENTRIES]);
    for record in records.as_chunks::<16>().0 {
        if record[0] % 16 == 15 {
            inputs[usize::from(record[0] >> 4) % ENTRIES].push(input(*record));
        } else {
            let device = if record[0] < 0xe0 { favourite } else { record[1] };
            act(&mut plan, devices[usize::from(device) % devices.len()], *record);
        }
    }
    let mut definition = planned(program, &plan.finish(), CpuModel::V3);
    equip(&mut definition, choice & 1 == 0);

    let mut machine = Machine::with_code_buffer(&definition, Some(32)).unwrap();
    let (mut restored, mut done) = (None::<Machine>, Done::default());
    for (number, inputs) in inputs.into_iter().enumerate() {
        if number == usize::from(choice >> 1) % ENTRIES {
            restored = Some(Machine::restore(&definition, &machine.save()).unwrap());
        }
        let entry = entry(&machine, inputs, 400_003, 4_000_000 << ((choice >> 4 & 3) * 3));
        let outputs = machine.apply(&entry);
        assert_eq!(outputs.failure, None, "entry {number}");
        done.frames += outputs.frames.len();
        done.rounds += outputs.serial.iter().map(|it| it.bytes.len()).sum::<usize>();
        if let Some(restored) = &mut restored {
            assert_eq!(restored.apply(&entry), outputs, "entry {number}");
        }
    }
    assert_eq!(restored.map(|it| it.digest()), Some(machine.digest()));
    machine.picture(0, None);
    done.disk_bytes = machine.disks().flat_map(|disk| disk.traffic()).sum();
    done
}
