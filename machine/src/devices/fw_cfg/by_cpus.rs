//! The device of a PC whose number of vCPUs can change: firmware reads the items for the number that was wanted at the last reset.

use super::{FwCfg, Items, View};
use crate::Cpus;
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state};

/// Version 1: both numbers, and the state of the device that is in use.
const VERSION: u8 = 1;

pub(crate) struct ByCpus {
    /// For one vCPU, for two, and so on.
    each: Vec<FwCfg>,
    started: u8,
    wanted: u8,
}

impl ByCpus {
    pub(crate) fn new(cpus: Cpus, items: impl Fn(Cpus) -> Items) -> Self {
        let device = |boot| FwCfg::new(View::Ports, items(Cpus { boot, ..cpus }));
        ByCpus {
            each: (1..=cpus.max).map(device).collect(),
            started: cpus.boot,
            wanted: cpus.boot,
        }
    }

    fn used(&self) -> &FwCfg {
        &self.each[usize::from(self.started) - 1]
    }

    fn used_mut(&mut self) -> &mut FwCfg {
        &mut self.each[usize::from(self.started) - 1]
    }

    fn has(&self, count: u8) -> bool {
        (1..=self.each.len()).contains(&count.into())
    }
}

impl Device for ByCpus {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        self.used_mut().read(offset, size, cx)
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        self.used_mut().write(offset, size, value, cx);
    }

    fn next_event(&self) -> Option<crate::AgreedTime> {
        self.used().next_event()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.used_mut().run_events(cx);
    }

    fn accept(&mut self, input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        match input {
            DeviceInput::Processors(count) if self.has(count) => self.wanted = count,
            _ => return false,
        }
        true
    }

    fn reset(&mut self) {
        self.started = self.wanted;
        self.used_mut().reset();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &(self.started, self.wanted, self.used().save()))
    }

    fn describe(&self) -> serde_json::Value {
        serde_json::json!({ "started": self.started, "wanted": self.wanted, "registers": self.used().describe() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (started, wanted, used): (u8, u8, Vec<u8>) = decode_state(VERSION, saved)?;
        if !self.has(started) || !self.has(wanted) {
            return Err(DeviceStateError::Impossible(format!("{started} or {wanted} vCPUs")));
        }
        (self.started, self.wanted) = (started, wanted);
        self.used_mut().restore(&used)
    }
}
