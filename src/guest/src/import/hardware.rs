//! What a description says of its machine, as far as a board can follow it. Differences name the rest.

use diskimage::Description;
use machine::board::{Board, RAM_STEP_BYTES};
use machine::{BoardOptions, Pc, PcChoices};

use super::{Difference, Proposal};
use crate::settings::Mac;

/// What most distributions need to boot and to install packages.
const RAM_MB: u64 = 1024;

/// Adds the lines of `[guest]` for memory, processors, UUID, SMBIOS and MAC addresses.
pub(super) fn add_keys(to: &mut Proposal, description: &Description, board: &str) {
    let is_pc = board == super::pc::BOARD;
    let newest = BoardOptions {
        pc: is_pc.then(Pc::default),
        ..BoardOptions::default()
    };
    let board = Board::find(board).expect("each platform names a board").with(newest);
    let (wanted_mb, wanted_cpus) = (description.ram_mb.unwrap_or(RAM_MB), description.cpus.unwrap_or(1));
    let ram_mb = wanted_mb.clamp(board.ram_bytes.start() >> 20, board.ram_bytes.end() >> 20);
    let ram_mb = (ram_mb << 20).next_multiple_of(RAM_STEP_BYTES) >> 20;
    let cpus = wanted_cpus.clamp(1, board.cpus_max().into());
    let uuid = description
        .uuid
        .map(uuid::Uuid::from_bytes)
        .filter(|it| !it.is_nil() && !it.is_max());
    let (nics, (macs, mut unused)) = (description.nics.len(), macs(description, *board.nics.end()));
    unused.extend(uuid.filter(|_| !is_pc).map(|_| "its UUID".to_owned()));
    unused.extend_from_slice(&description.unused);
    to.add(format!("ram_mb = {ram_mb}\n"));
    if cpus > 1 {
        to.add(format!("cpus = {cpus}\n"));
    }
    to.differ_if(ram_mb != wanted_mb, Difference::Memory { wanted_mb, ram_mb });
    to.differ_if(
        cpus != wanted_cpus,
        Difference::Cpus {
            wanted: wanted_cpus,
            cpus,
        },
    );
    if let Some(uuid) = uuid.filter(|_| is_pc) {
        to.add(format!("uuid = \"{uuid}\"\n"));
    }
    for (key, text) in description.smbios.iter().filter(|(_, text)| !text.is_empty()) {
        match is_pc && PcChoices::is_smbios_string(text) {
            true => to.add(format!("smbios.{key} = {}\n", toml::Value::from(text.as_str()))),
            false => unused.push(format!("its {key} in SMBIOS")),
        }
    }
    to.add_macs(macs);
    to.differ_if(
        nics > 1,
        Difference::Nics {
            wanted: nics,
            nics: None,
        },
    );
    to.differ_if(description.has_local_time, Difference::LocalTime);
    to.differ_if(!unused.is_empty(), Difference::Parts(unused));
}

/// The MAC addresses that the settings can have, which are those of the first NICs; and the others.
fn macs(description: &Description, nics_max: usize) -> (Vec<String>, Vec<String>) {
    let (mut kept, mut others) = (Vec::new(), Vec::new());
    for (number, nic) in description.nics.iter().enumerate() {
        match nic.mac.map(|mac| Mac(mac).to_string()) {
            Some(mac) if kept.len() == number && number < nics_max && !kept.contains(&mac) => kept.push(mac),
            mac => others.extend(mac.map(|mac| format!("the MAC address {mac} of NIC {number}"))),
        }
    }
    (kept, others)
}
