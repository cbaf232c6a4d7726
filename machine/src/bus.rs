//! The board's devices behind one interface: their addresses, the interrupt lines that they drive, and the time of their
//! next event.
//!
//! Every access of the guest to a device passes [`Bus::access`]; nothing else reads or writes a register.

use crate::Definition;
pub use crate::access::{Access, Operation};
use crate::board::{Board, Kind, Occupant, PortTarget, Ports, Wire, functions, vga_aliases};
use crate::cpu::{Alias, GuestMemory};
use crate::devices::nic::{Loss, Losses, Offered};
use crate::devices::virtio::input::Shape;
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, Emitted, pci, vga};
use crate::disk::{Disk, Overlay};
use crate::{AGENT_PORT, AgreedTime, FrameOut, RamSize, Scanout, SeatAction};

/// The devices.
///
/// Invariant: `lines` and `next_event` always match the slots; they are recomputed whenever a slot changes.
pub struct Bus {
    slots: Vec<Slot>,
    ports: &'static [Ports],
    /// The slot of the bridge to the PCI bus,
    pci: Option<usize>,
    /// and those of the devices behind it.
    on_pci: Vec<usize>,
    /// The slots of a VGA, and of its seat's tablet.
    vga: Option<(usize, usize)>,
    emitted: Emitted,
    lines: u32,
    next_event: Option<AgreedTime>,
}

struct Slot {
    name: &'static str,
    kind: Kind,
    wires: &'static [Wire],
    device: Box<dyn Device>,
    /// Its number among the network cards, if it is one.
    nic: Option<u8>,
    /// Its number among the serial ports, if it is one.
    serial_port: Option<u8>,
    /// Frames for it that came while it might not access memory. It is no state.
    unheard: u64,
    /// The running machine got the device.
    is_added: bool,
    /// Lines this device drives high: follows from the device.
    lines: u32,
    /// When it wants to run: follows from the device.
    next_event: Option<AgreedTime>,
}

impl Bus {
    /// The devices of `board` after power on. The board takes `definition`.
    pub fn new(board: &Board, definition: &Definition) -> Self {
        let placements: Vec<_> = board.placements(definition.options).collect();
        let slots = placements
            .iter()
            .map(|placement| Slot::new(placement.name, placement.kind, placement.wires, definition));
        let find = |wanted: &dyn Fn(Kind) -> bool| placements.iter().position(|placement| wanted(placement.kind));
        let is_tablet = |kind: Kind| kind.occupant(definition) == Some(Occupant::Input(Shape::Tablet, 0));
        let mut bus = Bus {
            slots: slots.collect(),
            ports: board.ports,
            pci: find(&Kind::is_pci_bridge),
            on_pci: (0..placements.len())
                .filter(|index| placements[*index].kind.is_on_pci())
                .collect(),
            vga: find(&|kind| kind == Kind::Vga).zip(find(&is_tablet)),
            emitted: Emitted::default(),
            lines: 0,
            next_event: None,
        };
        bus.look_at_all();
        bus
    }

    /// The definition has changed as [`Machine::change`](crate::Machine::change) allows. The board takes `after`.
    pub fn change(&mut self, before: &Definition, after: &Definition) {
        for slot in &mut self.slots {
            match (slot.kind.occupant(before), slot.kind.occupant(after)) {
                (None, Some(_)) => *slot = Slot::new(slot.name, slot.kind, slot.wires, after),
                (Some(Occupant::Disk(number)), _) => slot.device.enlarge(&after.disks[number]),
                (Some(Occupant::CdDrive), _) => slot.device.enlarge(&Disk::in_cd_drive(after.cd.as_ref())),
                _ => {}
            }
        }
        if let Some(bridge) = self.pci {
            for function in &functions(after)[functions(before).len()..] {
                self.slots[bridge].device.plug(function);
            }
        }
        self.look_at_all();
    }

    /// How many devices.
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// Name of a device in traces.
    pub fn name(&self, slot: usize) -> &'static str {
        self.slots[slot].name
    }

    /// Where an access of `size` bytes to a port goes: a region, as in [`Bus::access`] or behind its own, and the offset there.
    pub fn port(&self, port: u16, size: u8) -> Option<(usize, u32)> {
        let Some(ports) = self.ports.iter().find(|ports| ports.contain(port, size)) else {
            let (bridge, offset) = (self.pci?, pci::PORTS + u32::from(port));
            let is_answered = port.is_multiple_of(size.into()) && self.slots[bridge].device.behind(offset).is_some();
            return is_answered.then_some((bridge, offset));
        };
        let region = match ports.to {
            PortTarget::Device(name) => self.slots.iter().position(|slot| slot.name == name)?,
            PortTarget::Core(region) => self.slots.len() + region,
        };
        Some((region, ports.offset + u32::from(port - ports.first)))
    }

    /// The device behind a bridge that an access is for.
    fn behind(&self, index: usize, offset: u32) -> (usize, u32) {
        let slot = &self.slots[index];
        match slot.device.behind(offset) {
            Some((number, offset)) => (self.on_pci[number], offset),
            None if slot.kind == Kind::Vga && offset < pci::header::FIXED => (index, vga::WINDOW + offset),
            None => (index, offset),
        }
    }

    /// The only way to access a device's registers. Returns the value that was read; for a write, the value written.
    pub fn access(
        &mut self,
        index: usize,
        operation: Operation,
        offset: u32,
        size: u8,
        at: AgreedTime,
        memory: &mut dyn GuestMemory,
    ) -> u32 {
        let (index, offset) = self.behind(index, offset);
        let slot = &mut self.slots[index];
        let mut cx = Context::new(at, slot.port(), &mut self.emitted, memory);
        let data = match operation {
            Operation::Read => slot.device.read(offset, size, &mut cx),
            Operation::Write(value) => {
                slot.device.write(offset, size, value, &mut cx);
                value
            }
        };
        self.follow(index, at, memory);
        data
    }

    /// An input for the device whose kind is `wanted`; false if there is none, or it does not take it.
    pub fn accept(
        &mut self,
        wanted: impl Fn(Kind) -> bool,
        input: DeviceInput<'_>,
        at: AgreedTime,
        memory: &mut dyn GuestMemory,
    ) -> bool {
        let Some(index) = self.slots.iter().position(|slot| wanted(slot.kind)) else {
            return false;
        };
        let slot = &mut self.slots[index];
        let mut cx = Context::new(at, slot.port(), &mut self.emitted, memory);
        let taken = slot.device.accept(input, &mut cx);
        self.follow(index, at, memory);
        taken
    }

    /// A frame for network card `nic`; false if there is none.
    pub fn receive(&mut self, nic: u8, frame: &[u8], at: AgreedTime, memory: &mut dyn GuestMemory) -> bool {
        let Some(index) = self.slot_of(nic) else {
            return false;
        };
        if !self.is_master(index) {
            self.slots[index].unheard += 1;
            return true;
        }
        let nic_kind = self.slots[index].kind;
        self.accept(|kind| kind == nic_kind, DeviceInput::Frame(frame), at, memory)
    }

    /// Bytes for serial port `port`; false if there is none.
    pub(crate) fn send_serial(&mut self, port: u8, bytes: &[u8], at: AgreedTime, memory: &mut dyn GuestMemory) -> bool {
        let found = self.slots.iter().find(|slot| slot.serial_port == Some(port));
        let its_kind = found.map(|slot| slot.kind);
        self.accept(|kind| Some(kind) == its_kind, DeviceInput::Serial(bytes), at, memory)
    }

    /// See [`Device::set_clock_lead`].
    pub(crate) fn set_clock_lead(&mut self, seconds: i64) {
        if let Some(index) = self.slots.iter().position(|slot| slot.kind == Kind::Cmos) {
            self.slots[index].device.set_clock_lead(seconds);
            self.look_at(index);
        }
    }

    /// See [`Device::room_for`].
    pub(crate) fn room_for(&self, nic: u8, frames: Offered<'_, '_>) -> usize {
        match self.slot_of(nic).filter(|index| self.is_master(*index)) {
            Some(index) => self.slots[index].device.room_for(frames),
            None => frames.count(),
        }
    }

    /// See [`Device::losses`].
    pub(crate) fn losses(&self, nic: u8) -> Losses {
        let Some(slot) = self.slot_of(nic).map(|index| &self.slots[index]) else {
            return Losses::default();
        };
        let mut losses = slot.device.losses();
        losses[Loss::Down as usize] = losses[Loss::Down as usize].saturating_add(slot.unheard);
        losses
    }

    fn slot_of(&self, nic: u8) -> Option<usize> {
        self.slots.iter().position(|slot| slot.nic == Some(nic))
    }

    /// Whether this device may access memory. Firmware and kexec may stop a NIC in this way alone, and then reuse its buffers.
    fn is_master(&self, index: usize) -> bool {
        let behind = self.pci.zip(self.on_pci.binary_search(&index).ok());
        behind.is_none_or(|(bridge, number)| self.slots[bridge].device.is_master(number))
    }

    /// An input for the first virtio device that takes it; false if none does.
    pub fn offer(&mut self, input: DeviceInput<'_>, at: AgreedTime, memory: &mut dyn GuestMemory) -> bool {
        (0..self.slots.len()).any(|index| {
            let kind = self.slots[index].kind;
            kind.is_virtio() && self.accept(|other| other == kind, input, at, memory)
        })
    }

    /// The VGA, if there is one.
    pub(crate) fn vga(&self) -> Option<&dyn Device> {
        self.vga.map(|(slot, _)| &*self.slots[slot].device)
    }

    /// The addresses at which the processors reach it.
    pub(crate) fn aliases(&self) -> Option<[Alias; 2]> {
        self.vga
            .and(self.pci)
            .map(|bridge| vga_aliases(self.slots[bridge].device.aperture()))
    }

    /// Whether this access is one to a configuration space of a PC, which may change them.
    pub(crate) fn configures(&self, index: usize, offset: u32) -> bool {
        self.pci == Some(index) && (pci::DATA..pci::PORTS).contains(&offset)
    }

    /// Something happens at its seat. The tablet comes before the PS/2 mouse, whose pointer drifts away from the viewer's.
    pub(crate) fn act_at_vga(
        &mut self,
        seat: u8,
        action: SeatAction,
        at: AgreedTime,
        memory: &mut dyn GuestMemory,
    ) -> bool {
        let Some(((_, tablet), size)) = self.vga.zip(self.vga().and_then(Device::picture_size)) else {
            return false;
        };
        let input = DeviceInput::Seat { seat, action, size };
        self.slots[tablet].device.has_driver() && self.offer(input, at, memory)
            || self.accept(|kind| kind == Kind::I8042, input, at, memory)
    }

    /// What the GPU of `seat` shows, if there is one.
    pub(crate) fn scanout(&self, seat: u8) -> Option<Scanout<'_>> {
        self.slots
            .iter()
            .filter_map(|slot| slot.device.scanout())
            .nth(seat.into())
    }

    /// What the device for pluggable memory says, if there is one.
    pub fn ram_size(&self) -> Option<RamSize> {
        self.slots.iter().find_map(|slot| slot.device.ram_size())
    }

    /// What the watchdog says, if there is one.
    pub fn has_watchdog_timed_out(&self) -> bool {
        self.slots.iter().any(|slot| slot.device.has_timed_out())
    }

    /// Lets every device whose time has come run, in the table's order.
    pub fn run_events(&mut self, now: AgreedTime, memory: &mut dyn GuestMemory) {
        if self.next_event.is_none_or(|event| event > now) {
            return;
        }
        for index in 0..self.slots.len() {
            let slot = &mut self.slots[index];
            if slot.next_event.is_some_and(|event| event <= now) {
                let mut cx = Context::new(now, slot.port(), &mut self.emitted, memory);
                slot.device.run_events(&mut cx);
                self.follow(index, now, memory);
                let Slot { name, next_event, .. } = &self.slots[index];
                assert!(
                    next_event.is_none_or(|event| event > now),
                    "{name} wants to run at {next_event:?} although it ran at {now:?}"
                );
            }
        }
    }

    /// When the next device wants to run.
    pub fn next_event(&self) -> Option<AgreedTime> {
        self.next_event
    }

    /// The same without the PIT.
    pub(crate) fn next_event_beside_pit(&self) -> Option<AgreedTime> {
        self.slots
            .iter()
            .filter(|slot| slot.kind != Kind::Pit)
            .filter_map(|slot| slot.next_event)
            .min()
    }

    /// Levels of the interrupt lines.
    pub fn lines(&self) -> u32 {
        match self.pci {
            Some(bridge) => self.slots[bridge].device.route(self.lines),
            None => self.lines,
        }
    }

    /// The board's reset line.
    pub fn reset(&mut self) {
        for slot in &mut self.slots {
            slot.device.reset();
        }
        self.look_at_all();
    }

    /// Whether a device sent a frame that was not taken.
    pub(crate) fn has_frames(&self) -> bool {
        !self.emitted.frames.is_empty()
    }

    /// Whether a device switched the machine off since the last call.
    pub(crate) fn take_switched_off(&mut self) -> bool {
        std::mem::take(&mut self.emitted.switched_off)
    }

    /// Whether a device pulled the reset line since the last call.
    pub(crate) fn take_reset(&mut self) -> bool {
        std::mem::take(&mut self.emitted.reset)
    }

    /// Takes the address and data of each MSI since the last call.
    pub(crate) fn take_messages(&mut self) -> impl Iterator<Item = (u32, u32)> {
        self.emitted.messages.drain(..)
    }

    /// Agreed time leaps by `ns`.
    pub fn skip(&mut self, ns: u64) {
        self.slots.iter_mut().for_each(|slot| slot.device.skip(ns));
        self.look_at_all();
    }

    /// Takes the frames the devices sent until now.
    pub fn take_frames(&mut self) -> Vec<FrameOut> {
        self.emitted.take_frames()
    }

    /// Takes what the devices sent, at an entry's end.
    pub(crate) fn take_emitted(&mut self) -> Emitted {
        std::mem::take(&mut self.emitted)
    }

    /// Each device's state, in the table's order.
    pub fn save(&self) -> Vec<Vec<u8>> {
        self.slots.iter().map(|slot| slot.device.save()).collect()
    }

    /// Each device's name and state by names, in the table's order.
    pub fn describe(&self) -> Vec<(&'static str, serde_json::Value)> {
        self.slots
            .iter()
            .map(|slot| (slot.name, slot.device.describe()))
            .collect()
    }

    /// Restores what [`Bus::save`] gave; the error names the device. `saved` has an element for each device.
    pub fn restore(&mut self, saved: &[Vec<u8>]) -> Result<(), (&'static str, DeviceStateError)> {
        assert_eq!(saved.len(), self.slots.len(), "the caller compares");
        for (slot, saved) in self.slots.iter_mut().zip(saved) {
            slot.device.restore(saved).map_err(|error| (slot.name, error))?;
        }
        self.look_at_all();
        Ok(())
    }

    /// The disks behind devices, in the table's order; flash that the guest can write is one, too. Added disks come last, because
    /// checkpoints name a disk by its place here.
    pub fn disks(&self) -> impl Iterator<Item = &Overlay> {
        let (added, first): (Vec<_>, Vec<_>) = self.slots.iter().partition(|slot| slot.is_added);
        first.into_iter().chain(added).filter_map(|slot| slot.device.disk())
    }

    /// Which of them are flash.
    pub(crate) fn are_flash(&self) -> impl Iterator<Item = bool> {
        let (added, first): (Vec<_>, Vec<_>) = self.slots.iter().partition(|slot| slot.is_added);
        let with_disk = first
            .into_iter()
            .chain(added)
            .filter(|slot| slot.device.disk().is_some());
        with_disk.map(|slot| slot.kind.is_flash())
    }

    /// Those that are not: what a guest calls disks.
    pub fn drives(&self) -> impl Iterator<Item = &Overlay> {
        let drives = self.slots.iter().filter(|slot| !slot.kind.is_flash());
        drives.filter_map(|slot| slot.device.disk())
    }

    /// The disks and their devices' names, to restore them; before the devices.
    pub(crate) fn disks_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut Overlay)> {
        let (added, first): (Vec<_>, Vec<_>) = self.slots.iter_mut().partition(|slot| slot.is_added);
        first.into_iter().chain(added).filter_map(|slot| {
            let name = slot.name;
            slot.device.disk_mut().map(|disk| (name, disk))
        })
    }

    /// The one of them with this number.
    pub fn disk_mut(&mut self, number: usize) -> Option<(&'static str, &mut Overlay)> {
        let with_disk = |is_added| {
            let slots = self.slots.iter().enumerate();
            slots.filter(move |(_, slot)| slot.is_added == is_added && slot.device.disk().is_some())
        };
        let (index, _) = with_disk(false).chain(with_disk(true)).nth(number)?;
        let slot = &mut self.slots[index];
        Some((slot.name, slot.device.disk_mut()?))
    }

    /// Gives `input` to every device with a disk. Whether one took it.
    pub(crate) fn tell_disks(&mut self, input: DeviceInput<'_>, now: AgreedTime, memory: &mut dyn GuestMemory) -> bool {
        let disks = self
            .slots
            .iter()
            .filter(|slot| slot.kind.is_virtio() && slot.device.disk().is_some());
        let kinds: Vec<Kind> = disks.map(|slot| slot.kind).collect();
        let takes = |kind: &&Kind| self.accept(|other| other == **kind, input, now, memory);
        kinds.iter().filter(takes).count() > 0
    }

    /// A device was called, and may have signalled.
    fn follow(&mut self, index: usize, at: AgreedTime, memory: &mut dyn GuestMemory) {
        self.look_at(index);
        let vectors = std::mem::take(&mut self.emitted.signalled);
        if vectors != 0
            && let (Some(bridge), Ok(number)) = (self.pci, self.on_pci.binary_search(&index))
        {
            let mut cx = Context::new(at, 0, &mut self.emitted, memory);
            self.slots[bridge].device.forward(number, vectors, &mut cx);
        }
    }

    fn look_at_all(&mut self) {
        for index in 0..self.slots.len() {
            self.look_at(index);
        }
    }

    /// Looks at a device's outputs after it was called.
    fn look_at(&mut self, index: usize) {
        if self.slots[index].look() {
            self.lines = self.slots.iter().fold(0, |lines, slot| lines | slot.lines);
            self.next_event = self.slots.iter().filter_map(|slot| slot.next_event).min();
        }
    }
}

impl Slot {
    fn new(name: &'static str, kind: Kind, wires: &'static [Wire], definition: &Definition) -> Slot {
        Slot {
            name,
            kind,
            wires,
            device: kind.build(definition),
            nic: kind.nic(definition),
            serial_port: match kind.occupant(definition) {
                Some(Occupant::Agent) => Some(AGENT_PORT),
                _ => kind.serial_port(),
            },
            unheard: 0,
            is_added: kind.is_added(definition),
            lines: 0,
            next_event: None,
        }
    }

    /// The number by which its outputs name it.
    fn port(&self) -> u8 {
        self.serial_port.or(self.nic).unwrap_or(0)
    }

    /// Looks at the device's outputs; true if they changed.
    fn look(&mut self) -> bool {
        let before = (self.lines, self.next_event);
        let levels = self.device.irq_levels();
        let wired = |lines, wire: &Wire| lines | (levels >> wire.output & 1) << wire.line;
        self.lines = self.wires.iter().fold(0, wired);
        self.next_event = self.device.next_event();
        before != (self.lines, self.next_event)
    }
}
