//! Which frames a driver wants (virtio 1.2 5.1.6.5.1 and 5.1.6.5.2).

use serde::{Deserialize, Serialize};

pub(super) type Mac = [u8; 6];

/// A longer table lets all addresses of its kind pass.
pub(super) const TABLE_MAX: usize = 128;

/// Every field is state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Filter {
    pub mac: Mac,
    pub is_promiscuous: bool,
    pub has_all_multicast: bool,
    /// The further unicast addresses, and the multicast ones. `None`: the driver has named too many.
    pub tables: [Option<Vec<Mac>>; 2],
}

impl Filter {
    /// All frames pass until the driver says otherwise: it may not know of filters.
    pub(super) fn new(mac: Mac) -> Filter {
        Filter {
            mac,
            is_promiscuous: true,
            has_all_multicast: false,
            tables: [Some(Vec::new()), Some(Vec::new())],
        }
    }

    pub(super) fn passes(&self, frame: &[u8]) -> bool {
        let Some(to) = frame.first_chunk::<6>().filter(|_| !self.is_promiscuous) else {
            return true;
        };
        let is_group = to[0] & 1 != 0;
        let is_listed = self.tables[usize::from(is_group)]
            .as_ref()
            .is_none_or(|table| table.contains(to));
        is_listed || [self.mac, [0xff; 6]].contains(to) || is_group && self.has_all_multicast
    }

    pub(super) fn is_sound(&self) -> bool {
        self.tables.iter().flatten().all(|table| table.len() <= TABLE_MAX)
    }
}
