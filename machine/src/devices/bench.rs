//! A device on a bench, for tests: accesses of any kind, and time that passes event by event.

use super::{Context, Device, DeviceInput, Emitted};
use crate::{AgreedTime, TIME_MAX};
use proptest::prelude::*;

/// A device alone.
pub(crate) struct Bench<D> {
    pub(crate) device: D,
    pub(crate) now: AgreedTime,
    /// What it reaches by DMA.
    pub(crate) memory: Vec<u8>,
    /// What it sent.
    pub(crate) emitted: Emitted,
}

/// What happens to a device.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// Offset and size.
    Read(u32, u8),
    /// The same, and the value.
    Write(u32, u8, u32),
    /// Nanoseconds.
    Pass(u64),
    Serial(Vec<u8>),
    Reset,
}

impl<D: Device> Bench<D> {
    pub(crate) fn new(device: D, now: AgreedTime) -> Self {
        Bench {
            device,
            now,
            memory: Vec::new(),
            emitted: Emitted::default(),
        }
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut D, &mut Context<'_>) -> T) -> T {
        let mut cx = Context::new(self.now, 0, &mut self.emitted, &mut self.memory);
        act(&mut self.device, &mut cx)
    }

    pub(crate) fn read(&mut self, offset: u32, size: u8) -> u32 {
        self.with(|device, cx| device.read(offset, size, cx))
    }

    pub(crate) fn write(&mut self, offset: u32, size: u8, value: u32) {
        self.with(|device, cx| device.write(offset, size, value, cx));
    }

    pub(crate) fn accept(&mut self, input: DeviceInput<'_>) -> bool {
        self.with(|device, cx| device.accept(input, cx))
    }

    /// Time passes, event by event; returns how often the interrupt's level rose.
    pub(crate) fn pass(&mut self, duration_ns: u64) -> usize {
        let until = AgreedTime((self.now.0 + duration_ns).min(TIME_MAX.0));
        let mut rose = 0;
        while let Some(event) = self.device.next_event().filter(|event| *event <= until) {
            self.now = self.now.max(event);
            let before = self.device.irq_levels();
            self.with(|device, cx| device.run_events(cx));
            rose += usize::from(before == 0 && self.device.irq_levels() != 0);
            assert!(self.device.next_event().is_none_or(|next| next > self.now));
        }
        self.now = until;
        rose
    }

    /// Goes on with `new`, into which the device's state is restored.
    pub(crate) fn restore_into(&mut self, mut new: D) {
        new.restore(&self.device.save()).unwrap();
        self.device = new;
    }

    /// Of the device's state and the memory.
    pub(crate) fn digest(&self) -> blake3::Hash {
        blake3::hash(&[&self.device.save()[..], &self.memory].concat())
    }

    fn step(&mut self, step: &Step) -> u32 {
        match step {
            Step::Read(offset, size) => return self.read(*offset, *size),
            Step::Write(offset, size, value) => self.write(*offset, *size, *value),
            Step::Pass(ns) => return self.pass(*ns) as u32,
            Step::Serial(bytes) => return self.accept(DeviceInput::Serial(bytes)).into(),
            Step::Reset => self.device.reset(),
        }
        0
    }
}

/// Steps with accesses of one byte to offsets below `offsets`.
pub(crate) fn steps(offsets: u32) -> impl Strategy<Value = Vec<Step>> {
    let value = || prop_oneof![any::<u8>(), (0..8u32).prop_map(|bit| 1 << bit)];
    let step = prop_oneof![
        10 => (0..offsets).prop_map(|offset| Step::Read(offset, 1)),
        20 => (0..offsets, value()).prop_map(|(offset, value)| Step::Write(offset, 1, value.into())),
        5 => prop_oneof![0..10_000u64, 0..5_000_000u64].prop_map(Step::Pass),
        2 => prop::collection::vec(any::<u8>(), 0..20).prop_map(Step::Serial),
        1 => Just(Step::Reset),
    ];
    prop::collection::vec(step, 1..200)
}

/// Whatever happens: no panic, and a copy that is made anew before each step goes on identically.
pub(crate) fn same_when_restored<D: Device>(make: impl Fn() -> D, start: AgreedTime, steps: &[Step]) {
    same_with_memory(make, start, &[], steps);
}

/// The same, of a device in front of `memory`.
pub(crate) fn same_with_memory<D: Device>(make: impl Fn() -> D, start: AgreedTime, memory: &[u8], steps: &[Step]) {
    let mut bench = Bench::new(make(), start);
    bench.memory = memory.to_vec();
    for step in steps {
        let mut copy = Bench::new(make(), bench.now);
        copy.memory.clone_from(&bench.memory);
        if let (Some(disk), Some(other)) = (bench.device.disk(), copy.device.disk_mut()) {
            let mut saved = Vec::new();
            disk.save(&mut |part| saved.extend_from_slice(part));
            other.restore(&saved).unwrap();
        }
        copy.device.restore(&bench.device.save()).unwrap();
        assert_eq!(copy.step(step), bench.step(step), "{step:?}");
        assert_eq!(copy.device.save(), bench.device.save(), "{step:?}");
        assert_eq!(copy.device.irq_levels(), bench.device.irq_levels(), "{step:?}");
        assert_eq!(copy.device.next_event(), bench.device.next_event(), "{step:?}");
        assert!(copy.memory == bench.memory, "{step:?}");
    }
}

/// Saved bytes from anywhere: refused, or good for everything.
pub(crate) fn survives<D: Device>(mut device: D, saved: &[u8], steps: &[Step]) {
    let _ = device.restore(saved);
    let mut bench = Bench::new(device, AgreedTime(1_000_000_000));
    for step in steps {
        bench.step(step);
    }
}
