//! `backup/index.yaml` in what `incus export` and `lxc export` write. Programs write it, with one key on each line.

use std::collections::BTreeMap;

use super::{Controller, Description, Drive, Nic, SECURE_BOOT, TPM, UNCLEAR, hexadecimal, is_among, size};
use crate::ImageError;

/// Keys that are read here, or say how the host runs the machine.
const KNOWN_KEYS: &str = "image.* volatile.* boot.* snapshots.* migration.* limits.* security.* user.*";

pub(super) fn is_one(text: &str) -> bool {
    text.lines().any(|line| line == "type: virtual-machine")
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// The lines below the first key with one of these `names`.
fn below<'a>(lines: &'a [&'a str], names: &[&str]) -> &'a [&'a str] {
    let is_it = |line: &&str| line.trim().strip_suffix(':').is_some_and(|key| names.contains(&key));
    let Some(at) = lines.iter().position(is_it) else {
        return &[];
    };
    let count = lines[at + 1..]
        .iter()
        .take_while(|line| indentation(line) > indentation(lines[at]))
        .count();
    &lines[at + 1..][..count]
}

/// The keys on the outermost level of `lines`, with their values.
fn keys<'a>(lines: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
    let outermost = lines.iter().filter(|line| indentation(line) == indentation(lines[0]));
    let pairs = outermost.filter_map(|line| line.split_once(':'));
    pairs
        .map(|(key, value)| (key.trim(), value.trim().trim_matches(['"', '\''])))
        .collect()
}

/// How many of the host's processors a set like `0-3,6` has.
fn count(set: &str) -> Option<u64> {
    set.split(',').try_fold(0_u64, |count, range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        count.checked_add(u64::from(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)?) + 1)
    })
}

pub(super) fn parse(text: &str) -> Result<Description, ImageError> {
    let lines: Vec<&str> = text.lines().collect();
    let machine = below(&lines, &["container", "instance"]);
    let (config, devices) = (
        keys(below(machine, &["expanded_config"])),
        below(machine, &["expanded_devices"]),
    );
    let get = |key: &str| config.get(key).copied();
    let mut read = Description {
        ram_mb: get("limits.memory")
            .map(|it| size(it, true).ok_or(UNCLEAR))
            .transpose()?
            .map(|it| it.div_ceil(1 << 20)),
        cpus: get("limits.cpu").and_then(|it| it.parse().ok().or_else(|| count(it))),
        has_uefi: !machine.is_empty() && get("security.csm") != Some("true"),
        uuid: get("volatile.uuid").and_then(hexadecimal),
        drives: vec![Drive {
            is_raw: true,
            controller: Controller::Other("SCSI"),
            ..Drive::of("virtual-machine.img")
        }],
        ..Description::default()
    };
    if read.has_uefi && get("security.secureboot") != Some("false") {
        read.leave_out(SECURE_BOOT);
    }
    read.unused.extend(
        get("limits.cpu")
            .filter(|_| read.cpus.is_none())
            .map(|set| format!("the processors {set}")),
    );
    read.unused.extend(
        config
            .keys()
            .filter(|key| !is_among(key, KNOWN_KEYS))
            .map(|key| (*key).to_owned()),
    );
    // Each is looked up in all lines.
    for name in keys(devices).into_keys().take(super::DRIVES_MAX) {
        let device = keys(below(devices, &[name]));
        let mac = device
            .get("hwaddr")
            .copied()
            .or(get(&format!("volatile.{name}.hwaddr")));
        match device.get("type").copied() {
            Some("nic") => read.nics.push(Nic::new(mac, Some("virtio"))),
            Some("disk") if device.get("path") == Some(&"/") => {}
            Some("tpm") => read.leave_out(TPM),
            _ => read.leave_out(format!("the device {name}")),
        }
    }
    Ok(read)
}
