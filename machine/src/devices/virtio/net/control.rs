//! The NIC of hardware version 3: a [`Net`] with a control queue (virtio 1.2 5.1.6.5), and jumbo frames.
//!
//! The driver sets address filters and the MAC address, and switches the offloads of received frames. There is no filter for VLANs, so all
//! pass. The NIC names no MTU: drivers would begin with that, and only the guest's operator knows what its network takes.

use super::filter::{Filter, Mac, TABLE_MAX};
use super::{FEATURE_GUEST_CSUM, FEATURE_GUEST_ECN, FEATURE_GUEST_TSO4, FEATURE_GUEST_TSO6, FEATURE_MTU, Net, RECEIVE};
use crate::devices::nic::{Loss, Losses, Offered};
use crate::devices::tso::Mtu;
use crate::devices::virtio::chain::Chain;
use crate::devices::virtio::error::QueueError;
use crate::devices::virtio::{Served, VirtioDevice};
use crate::devices::{Context, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use serde::{Deserialize, Serialize};

#[cfg(test)]
mod test;

const CONTROL: usize = 2;
const FEATURE_CTRL_GUEST_OFFLOADS: u64 = 1 << 2;
const FEATURE_CTRL_VQ: u64 = 1 << 17;
const FEATURE_CTRL_RX: u64 = 1 << 18;
const FEATURE_CTRL_MAC_ADDR: u64 = 1 << 23;
const GUEST_OFFLOADS: u64 = FEATURE_GUEST_CSUM | FEATURE_GUEST_TSO4 | FEATURE_GUEST_TSO6 | FEATURE_GUEST_ECN;

/// Class and number of each command.
const PROMISCUOUS: [u8; 2] = [0, 0];
const ALL_MULTICAST: [u8; 2] = [0, 1];
const SET_TABLES: [u8; 2] = [1, 0];
const SET_MAC: [u8; 2] = [1, 1];
const SET_OFFLOADS: [u8; 2] = [5, 0];
/// A longer command is refused. Linux names all its addresses, however many there are.
const COMMAND_BYTES_MAX: u64 = 64 << 10;

/// Version 1: [`Settings`], then the state of the [`Net`].
const VERSION: u8 = 1;

/// The NIC.
#[derive(Debug)]
pub(crate) struct Controlled {
    net: Net,
    /// Its MAC address after a reset.
    mac: Mac,
    settings: Settings,
    /// Frames that the driver did not want. It is no state.
    filtered: u64,
}

/// What the driver has set. Every field is state.
#[derive(Debug, Serialize, Deserialize)]
struct Settings {
    filter: Filter,
    /// The features that it has switched off.
    disabled: u64,
}

impl Controlled {
    pub(crate) fn new(mac: Mac) -> Self {
        Controlled {
            net: Net {
                mtu: Mtu::Jumbo,
                ..Net::new(mac)
            },
            mac,
            settings: Settings {
                filter: Filter::new(mac),
                disabled: 0,
            },
            filtered: 0,
        }
    }

    /// Those of the driver's `features` that are switched on.
    fn enabled(&self, features: u64) -> u64 {
        features & !self.settings.disabled
    }

    fn set_mac(&mut self, mac: Mac) {
        self.settings.filter.mac = mac;
        self.net.config[..6].copy_from_slice(&mac);
    }

    fn control(&mut self, chain: &Chain, features: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        let length = Some(chain.readable_bytes()).filter(|length| *length <= COMMAND_BYTES_MAX);
        let mut command = vec![0; length.unwrap_or(0) as usize];
        chain.reader().read(cx.memory(), &mut command)?;
        let work = self.execute(&command, features);
        chain.writer().write(cx.memory(), &[u8::from(work.is_none())])?;
        Ok(Served {
            written: 1,
            moved: (command.len() + work.unwrap_or(0)) as u64,
        })
    }

    /// Returns how many bytes of frames that has moved. `None`: the command is refused.
    fn execute(&mut self, command: &[u8], features: u64) -> Option<usize> {
        let filter = &mut self.settings.filter;
        match command.split_first_chunk::<2>()? {
            (&PROMISCUOUS, [on]) => filter.is_promiscuous = *on != 0,
            (&ALL_MULTICAST, [on]) => filter.has_all_multicast = *on != 0,
            (&SET_MAC, mac) => self.set_mac(mac.try_into().ok()?),
            (&SET_TABLES, mut data) => filter.tables = [take_table(&mut data)?, take_table(&mut data)?],
            (&SET_OFFLOADS, data) => {
                let wanted = u64::from_le_bytes(data.try_into().ok()?);
                if wanted & !(features & GUEST_OFFLOADS) != 0 {
                    return None;
                }
                self.settings.disabled = GUEST_OFFLOADS & !wanted;
                // The driver may no longer take the large segments that wait.
                let waiting = std::mem::take(&mut self.net.nic.waiting);
                waiting
                    .iter()
                    .for_each(|frame| self.net.queue(frame, features & !self.settings.disabled));
                return Some(waiting.iter().map(Vec::len).sum());
            }
            _ => return None,
        }
        Some(0)
    }
}

/// Takes a table of addresses from the start of `data`; see [`Filter::tables`].
fn take_table(data: &mut &[u8]) -> Option<Option<Vec<Mac>>> {
    let (count, rest) = data.split_first_chunk()?;
    let (addresses, rest) = rest.split_at_checked((u32::from_le_bytes(*count) as usize).checked_mul(6)?)?;
    *data = rest;
    Some(Some(addresses.as_chunks().0.to_vec()).filter(|table| table.len() <= TABLE_MAX))
}

impl VirtioDevice for Controlled {
    const ID: u32 = Net::ID;
    const QUEUES: &'static [u16] = &[256, 256, 64];

    fn features(&self) -> u64 {
        let control = FEATURE_CTRL_VQ | FEATURE_CTRL_RX | FEATURE_CTRL_MAC_ADDR | FEATURE_CTRL_GUEST_OFFLOADS;
        self.net.features() & !FEATURE_MTU | control
    }

    fn config(&self) -> &[u8] {
        self.net.config()
    }

    /// Older drivers set the MAC address here.
    fn write_config(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let mut mac = self.settings.filter.mac;
        let place = mac.get_mut(offset..offset + bytes.len());
        let is_mac = place.map(|place| place.copy_from_slice(bytes)).is_some();
        self.set_mac(mac);
        is_mac
    }

    fn wants(&self, queue: usize) -> bool {
        queue == CONTROL || self.net.wants(queue)
    }

    fn room_wanted(&self, queue: usize, features: u64) -> u64 {
        self.net.room_wanted(queue, features)
    }

    fn serve(
        &mut self,
        queue: usize,
        chain: &Chain,
        features: u64,
        cx: &mut Context<'_>,
    ) -> Result<Served, QueueError> {
        match queue {
            CONTROL => self.control(chain, features, cx),
            _ => self.net.serve(queue, chain, self.enabled(features), cx),
        }
    }

    fn accept(&mut self, input: DeviceInput<'_>, features: Option<u64>) -> Option<usize> {
        if matches!(input, DeviceInput::Frame(frame) if !self.settings.filter.passes(frame)) {
            self.filtered += 1;
            return Some(RECEIVE);
        }
        self.net.accept(input, features.map(|features| self.enabled(features)))
    }

    fn room_for(&self, frames: Offered<'_, '_>, features: u64) -> usize {
        self.net.room_for(frames, self.enabled(features))
    }

    fn losses(&self) -> Losses {
        let mut losses = self.net.losses();
        losses[Loss::Filtered as usize] = self.filtered;
        losses
    }

    fn reset(&mut self) {
        self.net.reset();
        self.settings = Controlled::new(self.mac).settings;
        self.set_mac(self.mac);
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &(&self.settings, self.net.save()))
    }

    fn describe(&self) -> serde_json::Value {
        let mut named = self.net.describe();
        named["control"] = name_state(&self.settings);
        named
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (settings, net): (Settings, Vec<u8>) = decode_state(VERSION, saved)?;
        if !settings.filter.is_sound() || settings.disabled & !GUEST_OFFLOADS != 0 {
            return Err(DeviceStateError::Impossible(
                "filters or offloads that no driver can set".into(),
            ));
        }
        self.set_mac(settings.filter.mac);
        self.settings = settings;
        self.net.restore(&net)
    }
}
