//! Linux' own drivers for screens, keyboards and tablets.

use super::*;
use machine::SeatAction::{self, Move, Press, Release, Scroll};
use machine::{BoardOptions, Picture, ScreenDevice, Screens, Transport};

/// Applies `actions` at `seat`, and lets the guest answer.
fn act(machine: &mut Machine, seat: u8, actions: impl IntoIterator<Item = SeatAction>) {
    apply(
        machine,
        actions.into_iter().map(|action| Input::Seat { seat, action }).collect(),
    );
    (0..10).for_each(|_| drop(apply(machine, vec![])));
}

/// Uses both seats; `between` is called between the steps. Returns how it ends.
fn session(machine: &mut Machine, between: impl Fn(&mut Machine)) -> (Digest, Option<Picture>) {
    let names = command(machine, "cat /sys/class/input/*/name");
    assert!(
        names.contains("quorate keyboard 0") && names.contains("quorate tablet 1"),
        "{names}"
    );
    // `>q` and Enter, for the shell on the first screen.
    act(machine, 0, [Press(42), Press(52)]);
    between(machine);
    act(
        machine,
        0,
        [Release(52), Release(42), Press(16), Release(16), Press(28), Release(28)],
    );
    assert!(command(machine, "[ -e /q ] && echo $((6 * 7))").contains("42"));
    let lit = machine
        .picture(0, None)
        .unwrap()
        .rgb()
        .into_iter()
        .filter(|value| *value != 0);
    assert!(lit.count() > 1000, "the prompt");

    let tablet = "$(cd /sys/class/input; grep -l 'tablet 1' event*/device/name | cut -d/ -f1)";
    command(machine, &format!("exec 3</dev/input/{tablet}"));
    act(machine, 0, [Move { x: 1, y: 1 }]);
    act(
        machine,
        1,
        [Move { x: 320, y: 0 }, Press(0x111), Scroll { right: 0, up: -1 }],
    );
    between(machine);
    let events = command(machine, "dd bs=999 count=1 <&3 | od -An -tx2");
    for event in ["0003 0000 4019 0000", "0001 0111 0001 0000", "0002 0008 ffff ffff"] {
        assert!(events.contains(event), "{event}:\n{events}");
    }

    // A GPU's second screen is off until somebody sets its mode. Linux 6.1 loses short writes that end with a row.
    command(
        machine,
        "echo 0,0 >/sys/class/graphics/fb1/pan; busybox yes abc | head -c 25600 >/p; dd if=/p of=/dev/fb1 bs=1M",
    );
    act(machine, 1, []);
    between(machine);
    let mut expected = b"cba".repeat(640 * 10);
    expected.resize(640 * 480 * 3, 0);
    assert!(machine.picture(1, None).unwrap().rgb() == expected);
    assert_eq!(machine.picture(2, None), None);
    (machine.digest(), machine.picture(0, None))
}

fn linux_uses_two_seats(device: ScreenDevice, virtio: Transport) {
    let Some(debian) = debian() else { return };
    let screens = Some(Screens {
        device,
        width: 640,
        height: 480,
        seats: 2,
    });
    let options = BoardOptions {
        screens,
        virtio: Some(virtio),
        ..BoardOptions::default()
    };
    let definition = Definition {
        options,
        ram_bytes: 128 << 20,
        ..debian
    };
    let mut machine = Machine::new(&definition).unwrap();
    boot(&mut machine);
    let mut copy = Machine::restore(&definition, &machine.save()).unwrap();
    let cut = |machine: &mut Machine| {
        machine.picture(0, None); // only one of the two has a viewer
        *machine = Machine::restore(&definition, &machine.save()).unwrap();
    };
    assert_eq!(session(&mut machine, Machine::settle), session(&mut copy, cut));
}

#[test]
fn linux_uses_two_seats_with_frame_buffers() {
    linux_uses_two_seats(ScreenDevice::Framebuffer, Transport::Mmio);
}

#[test]
fn linux_uses_two_seats_with_gpus_on_a_pci_bus() {
    linux_uses_two_seats(ScreenDevice::VirtioGpu, Transport::Pci);
}
