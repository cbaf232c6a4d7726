//! The transport as a device on the bus: lets driver, queues and device meet.

use super::registers::{CONFIG, CONFIG_GENERATION, Effect, Identity, Registers, interrupt};
use super::state;
use crate::devices::nic::{Losses, Offered};
use crate::devices::pace::REQUEST_BYTES_MAX;
use crate::devices::virtio::chain::Chain;
use crate::devices::virtio::error::QueueError;
use crate::devices::virtio::{
    FEATURE_ANY_LAYOUT, FEATURE_EVENT_IDX, FEATURE_INDIRECT, FEATURE_VERSION_1, VirtioDevice,
};
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, name_state};
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, RamSize, Scanout};

/// A virtio device on the bus: a region of 0x200 bytes (anything larger reads as configuration space that is not there)
/// and one interrupt output.
#[derive(Debug)]
pub struct Mmio<D> {
    device: D,
    identity: Identity,
    registers: Registers,
    /// Not state: its memory is used again for each chain.
    chain: Chain,
    /// Not state: the queues that have interrupted. A view with MSI-X takes them after each call.
    pub(in crate::devices::virtio) used: u32,
}

impl<D: VirtioDevice> Mmio<D> {
    /// Interrupt output, high while any bit of InterruptStatus is set.
    pub const IRQ: u8 = 0;

    /// A device after power on.
    pub fn new(device: D) -> Self {
        Self::with_features(device, FEATURE_VERSION_1 | FEATURE_EVENT_IDX)
    }

    /// The same for a driver that does not know version 1 of the standard.
    pub(in crate::devices::virtio) fn before_version_1(device: D) -> Self {
        Self::with_features(device, FEATURE_ANY_LAYOUT | FEATURE_EVENT_IDX)
    }

    /// The same for both kinds of drivers.
    pub(in crate::devices::virtio) fn transitional(device: D) -> Self {
        Self::with_features(
            device,
            FEATURE_VERSION_1 | FEATURE_ANY_LAYOUT | FEATURE_EVENT_IDX | FEATURE_INDIRECT,
        )
    }

    /// One that offers these features besides its own.
    fn with_features(device: D, features: u64) -> Self {
        let identity = Identity {
            id: D::ID,
            features: device.features() | features,
            queues: D::QUEUES,
        };
        Mmio {
            device,
            identity,
            registers: Registers::new(D::QUEUES.len()),
            chain: Chain::default(),
            used: 0,
        }
    }

    /// The registers, for another view of them.
    pub(in crate::devices::virtio) fn view(&self) -> (&Registers, &Identity) {
        (&self.registers, &self.identity)
    }

    /// The device behind the transport.
    pub fn device(&self) -> &D {
        &self.device
    }

    /// The driver's error, if the device waits for a reset because of it.
    pub fn fault(&self) -> Option<QueueError> {
        self.registers.fault
    }

    /// Accesses that no driver should make.
    #[cfg(test)]
    pub(crate) fn guest_errors(&self) -> u64 {
        self.registers.guest_errors
    }

    /// Goes on with queue `index`, and then with those for which the device has news.
    fn run(&mut self, index: usize, cx: &mut Context<'_>) {
        self.run_one(index, cx);
        for other in 0..D::QUEUES.len() {
            if other != index && self.device.has_news(other) {
                self.run_one(other, cx);
            }
        }
    }

    /// Goes on with queue `index`, if that is possible.
    fn run_one(&mut self, index: usize, cx: &mut Context<'_>) {
        if !self.registers.serves(&self.identity) || !self.registers.queues[index].ready {
            return;
        }
        match self.serve(index, cx) {
            Ok(true) => {
                self.registers.interrupts |= interrupt::USED;
                self.used |= 1 << index;
            }
            Ok(false) => {}
            Err(fault) => self.registers.fail(fault),
        }
    }

    /// Serves a queue as far as driver, device and pace allow; true: the driver wants an interrupt.
    fn serve(&mut self, index: usize, cx: &mut Context<'_>) -> Result<bool, QueueError> {
        let event_idx = self.registers.event_idx();
        let features = self.registers.driver_features;
        let Registers { queues, pace, .. } = &mut self.registers;
        let queue = &mut queues[index];
        let before = queue.next_used();
        queue.stalled = false;
        // More than that cannot come meanwhile: the guest does not execute.
        let (mut waiting, mut too_few) = (queue.waiting(cx.memory())?, 0);
        while waiting > 0 && self.device.wants(index) {
            if !pace.is_open(cx.at()) {
                queue.stalled = true;
                break;
            }
            let room = self.device.room_wanted(index, features);
            let taken = queue.take(
                cx.memory(),
                &mut self.chain,
                waiting,
                room,
                features & FEATURE_INDIRECT != 0,
            );
            let Ok(Some(taken)) = taken else {
                pace.charge(cx.at(), 0, self.chain.segments()); // also looking costs time
                taken?;
                too_few = waiting;
                break;
            };
            waiting -= taken;
            let served = self.device.serve(index, &self.chain, features, cx);
            // A fault may come with the last byte.
            let all = (self.chain.readable_bytes() + self.chain.writable_bytes()).min(REQUEST_BYTES_MAX);
            let moved = served.as_ref().map_or(all, |served| served.moved);
            pace.charge(cx.at(), moved, self.chain.segments());
            for (head, written) in self.chain.share_out(served?.written) {
                queue.give_back(cx.memory(), head, written)?;
            }
        }
        queue.ask_for_notifications(cx.memory(), self.device.wants(index), too_few, event_idx)?;
        if queue.next_used() == before {
            return Ok(false);
        }
        queue.publish(cx.memory(), before, event_idx)
    }

    fn read_config(&self, offset: u32, size: u8) -> u32 {
        let config = self.device.config();
        let byte = |place: u32| config.get(place as usize).copied().unwrap_or(0);
        (0..u32::from(size)).fold(0, |value, place| value | u32::from(byte(offset + place)) << (8 * place))
    }
}

impl<D: VirtioDevice> Device for Mmio<D> {
    fn read(&mut self, offset: u32, size: u8, _cx: &mut Context<'_>) -> u32 {
        match offset.checked_sub(CONFIG) {
            Some(offset) => self.read_config(offset, size),
            None if size == 4 && offset == CONFIG_GENERATION => self.device.generation(),
            None if size == 4 => self.registers.read(offset, &self.identity),
            // virtio 1.2 4.2.2.2: only 32 bits wide.
            None => {
                self.registers.guest_error();
                0
            }
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        if let (Some(offset), Some(bytes)) = (offset.checked_sub(CONFIG), value.to_le_bytes().get(..size.into()))
            && self.device.write_config(offset as usize, bytes)
        {
            return;
        }
        if offset >= CONFIG || size != 4 {
            return self.registers.guest_error();
        }
        match self.registers.write(offset, value, &self.identity) {
            Effect::None => {}
            Effect::Notify(index) => self.run(index, cx),
            Effect::Reset => {
                self.registers.reset();
                self.device.reset();
            }
        }
    }

    fn irq_levels(&self) -> u32 {
        u32::from(self.registers.interrupts != 0) << Self::IRQ
    }

    fn next_event(&self) -> Option<AgreedTime> {
        let stalled = self.registers.serves(&self.identity) && self.registers.queues.iter().any(|queue| queue.stalled);
        let opens_at = stalled.then(|| self.registers.pace.opens_at());
        opens_at.into_iter().chain(self.device.next_event()).min()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        if self.device.next_event().is_some_and(|event| event <= cx.at()) {
            self.device.run_event(cx);
        }
        for index in 0..self.registers.queues.len() {
            if self.registers.queues[index].stalled {
                self.run(index, cx);
            }
        }
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        if let (DeviceInput::DiskPause(ns), Some(_)) = (input, self.device.disk()) {
            self.registers.pace.pause(cx.at(), ns);
            return true;
        }
        let features = self.registers.is_running().then_some(self.registers.driver_features);
        let generation = self.device.generation();
        match self.device.accept(input, features) {
            Some(queue) => {
                if features.is_some() && self.device.generation() != generation {
                    self.registers.interrupts |= interrupt::CONFIG;
                }
                self.run(queue, cx);
                true
            }
            None => false,
        }
    }

    fn room_for(&self, frames: Offered<'_, '_>) -> usize {
        match self.registers.is_running() {
            true => self.device.room_for(frames, self.registers.driver_features),
            false => frames.count(),
        }
    }

    fn losses(&self) -> Losses {
        self.device.losses()
    }

    fn reset(&mut self) {
        self.registers.reset();
        self.device.reset();
        self.device.restart();
    }

    fn scanout(&self) -> Option<Scanout<'_>> {
        self.device.scanout()
    }

    fn ram_size(&self) -> Option<RamSize> {
        self.device.ram_size()
    }

    fn disk(&self) -> Option<&Overlay> {
        self.device.disk()
    }

    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        self.device.disk_mut()
    }

    fn enlarge(&mut self, disk: &Disk) {
        let generation = self.device.generation();
        self.device.enlarge(disk);
        for (index, queue) in self.registers.queues.iter_mut().enumerate() {
            queue.stalled |= queue.ready && self.device.has_news(index);
        }
        if self.registers.is_running() && self.device.generation() != generation {
            self.registers.interrupts |= interrupt::CONFIG;
        }
    }

    fn save(&self) -> Vec<u8> {
        state::save(&self.registers, &self.device.save())
    }

    fn describe(&self) -> serde_json::Value {
        serde_json::json!({ "transport": name_state(&self.registers), "device": self.device.describe() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (registers, device) = state::restore(saved, &self.identity)?;
        self.device.restore(&device)?;
        self.registers = registers;
        Ok(())
    }
}
