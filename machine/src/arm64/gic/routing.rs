//! Makes one controller for several CPUs out of a [`Gic`] for each.
//!
//! SGIs, PPIs and the CPU interface are banked, so each [`Gic`] has its own. The rest of the distributor exists once: after each
//! access it is copied to the others. An SPI with several targets interrupts all of them, and the first acknowledge gets it
//! (IHI 0048B 1.4.3).
//!
//! Invariant: an SGI is latched in a [`Gic`] if, and only if, it has a sender here.

use super::cpu_interface::{AHPPIR, AIAR, HPPIR, IAR};
use super::distributor::{CPENDSGIR, ICFGR, ITARGETSR, SGIR, SGIS, SPENDSGIR, SPENDSGIR_END, TYPER};
use super::{FIRST_PPI, FIRST_SPI, Gic, INTERRUPTS};
use crate::access::Operation;
use serde::{Deserialize, Serialize};

/// The registers that only a controller for several CPUs has. In their bytes, bit n is CPU n.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Routing {
    /// GICD_ITARGETSR of each SPI (4.3.12).
    targets: Vec<u8>,
    /// GICD_SPENDSGIR of each CPU (4.3.17): who sent each SGI.
    senders: Vec<[u8; FIRST_PPI as usize]>,
    /// For each CPU the SPIs that are not for it: follows from `targets`.
    #[serde(skip)]
    elsewhere: Vec<u128>,
}

impl Routing {
    /// After reset. SPIs go to CPU 0, for firmware that knows no other.
    pub(crate) fn new(count: usize) -> Self {
        Routing {
            targets: vec![1; (INTERRUPTS - FIRST_SPI) as usize],
            senders: vec![[0; FIRST_PPI as usize]; count],
            elsewhere: Vec::new(),
        }
    }

    /// CPU `cpu`, whose part is `gic`, accesses the distributor. Returns what is read, or written. Call [`Routing::spread`] next.
    pub(crate) fn distributor(
        &mut self,
        cpu: usize,
        gic: &mut Gic,
        operation: Operation,
        offset: u32,
        size: u8,
    ) -> u32 {
        let bytes = (0..u32::from(size)).map(|byte| (offset + byte, 8 * byte));
        let is_ours = matches!(offset, ITARGETSR..ICFGR | CPENDSGIR..SPENDSGIR_END);
        let Operation::Write(value) = operation else {
            return match offset {
                TYPER => gic.distributor_read(offset, size) | (self.senders.len() as u32 - 1) << 5,
                _ if is_ours => bytes.map(|(at, shift)| u32::from(self.read(cpu, at)) << shift).sum(),
                _ => gic.distributor_read(offset, size),
            };
        };
        match offset {
            SGIR if size == 4 => self.send(cpu, value),
            _ if is_ours => bytes.for_each(|(at, shift)| self.write(cpu, at, (value >> shift) as u8)),
            _ => gic.distributor_write(offset, size, value),
        }
        value
    }

    /// The same for its CPU interface. The id of an SGI comes with the number of its sender (4.4.4).
    pub(crate) fn interface(&mut self, cpu: usize, gic: &mut Gic, operation: Operation, offset: u32, size: u8) -> u32 {
        if let Operation::Write(value) = operation {
            gic.cpu_write(offset, size, value);
            return value;
        }
        let value = gic.cpu_read(offset, size);
        if size != 4 || !matches!(offset, IAR | AIAR | HPPIR | AHPPIR) || value >= FIRST_PPI {
            return value;
        }
        let senders = &mut self.senders[cpu][value as usize];
        let sender = senders.trailing_zeros();
        if matches!(offset, IAR | AIAR) {
            *senders &= senders.wrapping_sub(1);
        }
        value | sender << 10
    }

    /// Brings the parts of `all` CPUs up to date; `changed` is a copy of the one that was accessed.
    pub(crate) fn spread<'a>(&mut self, changed: &Gic, all: impl Iterator<Item = &'a mut Gic>) {
        if self.elsewhere.is_empty() {
            let spis = (FIRST_SPI..).zip(&self.targets);
            let elsewhere = |cpu| {
                spis.clone()
                    .map(|(id, targets)| u128::from(!targets >> cpu & 1) << id)
                    .sum()
            };
            self.elsewhere = (0..self.senders.len()).map(elsewhere).collect();
        }
        for ((gic, senders), &elsewhere) in all.zip(&self.senders).zip(&self.elsewhere) {
            let sent: u16 = (0..)
                .zip(senders)
                .map(|(id, &senders)| u16::from(senders != 0) << id)
                .sum();
            gic.distributor.share(&changed.distributor);
            gic.distributor.latched = gic.distributor.latched & !SGIS | u128::from(sent);
            gic.distributor.elsewhere = elsewhere;
            gic.update();
        }
    }

    /// Whether it can be of a controller for `count` CPUs.
    pub(crate) fn is_sound(&self, count: usize) -> bool {
        let mut bytes = self.targets.iter().chain(self.senders.as_flattened());
        self.senders.len() == count
            && self.targets.len() == (INTERRUPTS - FIRST_SPI) as usize
            && bytes.all(|byte| byte & !self.all() == 0)
    }

    fn all(&self) -> u8 {
        u8::MAX >> (8 - self.senders.len())
    }

    fn read(&self, cpu: usize, offset: u32) -> u8 {
        match offset.checked_sub(ITARGETSR + FIRST_SPI) {
            None => 1 << cpu,
            _ if offset >= CPENDSGIR => self.senders[cpu][(offset % FIRST_PPI) as usize],
            Some(spi) => self.targets.get(spi as usize).copied().unwrap_or(0),
        }
    }

    fn write(&mut self, cpu: usize, offset: u32, value: u8) {
        let value = value & self.all();
        let senders = &mut self.senders[cpu][(offset % FIRST_PPI) as usize];
        if offset >= SPENDSGIR {
            *senders |= value;
        } else if offset >= CPENDSGIR {
            *senders &= !value;
        } else if let Some(spi) = offset.checked_sub(ITARGETSR + FIRST_SPI)
            && let Some(targets) = self.targets.get_mut(spi as usize)
        {
            *targets = value;
            let bit = 1 << (FIRST_SPI + spi);
            for (cpu, elsewhere) in self.elsewhere.iter_mut().enumerate() {
                *elsewhere = if value >> cpu & 1 == 0 {
                    *elsewhere | bit
                } else {
                    *elsewhere & !bit
                };
            }
        }
    }

    /// GICD_SGIR (4.3.15): to the CPUs of a list, to all others, or to the sender.
    fn send(&mut self, cpu: usize, value: u32) {
        let targets = [(value >> 16) as u8, !(1 << cpu), 1 << cpu, 0][(value >> 24 & 0b11) as usize];
        for (target, senders) in self.senders.iter_mut().enumerate() {
            senders[(value % FIRST_PPI) as usize] |= (targets >> target & 1) << cpu;
        }
    }
}
