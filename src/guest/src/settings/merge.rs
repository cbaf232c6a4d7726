//! Merges the edits of a host's `cluster.toml` with the settings in the log.
//!
//! Disks and NICs have no names, so their tables are matched by position. Keys are merged only among tables with the same
//! [`identity`], so that an edit does not land on a disk whose image has replaced the one in the file.

use std::ffi::OsStr;
use std::path::Path;

use toml::{Table, Value};

use super::shared::{APPROVAL, REVISION};

/// The keys that have a table for each device.
const DEVICES: [&str; 2] = ["disk", "network"];

/// `logged` with the keys that differ between the host's own settings `before` and `now`.
pub(super) fn merge(before: &Table, now: &Table, mut logged: Table) -> Table {
    let removed = before.keys().filter(|key| !now.contains_key(*key));
    let edited = now.keys().filter(|key| before.get(*key) != now.get(*key));
    for key in removed
        .chain(edited)
        .filter(|key| ![REVISION, APPROVAL].contains(&key.as_str()))
    {
        let merged = match (before.get(key), now.get(key), logged.remove(key)) {
            (before, Some(now), Some(logged)) if DEVICES.contains(&key.as_str()) => {
                let all = [before, Some(now), Some(&logged)].map(devices);
                Some(written_like(now, merge_devices(all)))
            }
            (before, Some(Value::Table(now)), Some(Value::Table(logged))) => {
                let before = before.and_then(Value::as_table).cloned().unwrap_or_default();
                Some(Value::Table(merge(&before, now, logged)))
            }
            // A node that does not know all others could not read the log.
            (_, Some(Value::Array(now)), Some(Value::Array(logged))) if key == "node" && !covers(now, &logged) => {
                Some(Value::Array(logged))
            }
            (_, now, _) => now.cloned(),
        };
        logged.extend(merged.map(|value| (key.clone(), value)));
    }
    logged
}

/// [`merge`] for each device. If the file or the log has lost one, positions mean nothing, and the file's list wins.
fn merge_devices([before, now, logged]: [&[Value]; 3]) -> Vec<Value> {
    if now.len().min(logged.len()) < before.len() {
        return now.to_vec();
    }
    let at = |position: usize| match [before, now, logged].map(|list| list.get(position)) {
        [before, now, logged] if before == now => logged.cloned(),
        [
            Some(Value::Table(before)),
            Some(Value::Table(now)),
            Some(Value::Table(logged)),
        ] if identity(now) == identity(logged) => Some(merge(before, now, logged.clone()).into()),
        [_, now, _] => now.cloned(),
    };
    (0..).map_while(at).collect()
}

/// The host's `own` settings, with the `known` value of each key that was edited, is not in force, and is the same `before` and in the
/// `logged` settings. So a change of something else does not swallow that edit.
pub(super) fn without_waiting_edits(all @ [known, own, _, _]: [&Table; 4]) -> Table {
    let value = |key: &String| match all.map(|table| table.get(key)) {
        all @ [Some(_), Some(own), ..] if DEVICES.contains(&key.as_str()) && keep_positions(all.map(devices)) => {
            let at = |position: usize| without_waiting_edit(all.map(|list| devices(list).get(position)));
            Some(written_like(own, (0..).map_while(at).collect()))
        }
        all => without_waiting_edit(all),
    };
    known
        .keys()
        .chain(own.keys())
        .filter_map(|key| Some((key.clone(), value(key)?)))
        .collect()
}

/// The same for one value.
fn without_waiting_edit(all: [Option<&Value>; 4]) -> Option<Value> {
    match all {
        [
            Some(Value::Table(known)),
            Some(Value::Table(own)),
            Some(Value::Table(before)),
            Some(Value::Table(logged)),
        ] if identity(before) == identity(logged) => Some(without_waiting_edits([known, own, before, logged]).into()),
        [known, own, before, logged] if before == logged && own != logged => known.cloned(),
        [_, own, ..] => own.cloned(),
    }
}

/// Whether neither the file nor the log has lost a device.
fn keep_positions([known, own, before, logged]: [&[Value]; 4]) -> bool {
    known.len() <= own.len() && known.len().max(before.len()) <= logged.len()
}

/// What tells devices apart: the name of a disk's image, which the log may have by its hash, and whether a NIC is bridged.
fn identity(device: &Table) -> (Option<&OsStr>, bool) {
    let text = |key: &str| device.get(key).and_then(Value::as_str);
    let image = text("image").and_then(|path| Path::new(path).file_name());
    (image, text("mode") == Some("l2"))
}

/// `[network]` is short for a single `[[network]]`.
pub(super) fn devices(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(several)) => several,
        Some(one) => std::slice::from_ref(one),
        None => &[],
    }
}

/// The reverse of [`devices`], in the form that the file's `own` value has.
fn written_like(own: &Value, devices: Vec<Value>) -> Value {
    match &devices[..] {
        [one] if !own.is_array() => one.clone(),
        _ => Value::Array(devices),
    }
}

/// Whether the nodes of a file have all places of the `logged` ones, and have lost the same ones.
fn covers(nodes: &[Value], logged: &[Value]) -> bool {
    let is_alike = |(one, other): (&Value, &Value)| one.get("removed") == other.get("removed");
    nodes.len() >= logged.len() && nodes.iter().zip(logged).all(is_alike)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_waits_until_it_is_applied_or_the_log_changes_its_key() {
        let table = |keys: &str| format!("network = {{{keys}}}").parse::<Table>().unwrap();
        let known = table("waits=1, applied=1, overruled=1, logged=1, removed=1");
        let own = table("waits=2, applied=2, overruled=2, logged=1, added=2");
        let logged = table("waits=1, applied=2, overruled=3, logged=3, removed=1");
        let kept = without_waiting_edits([&known, &own, &known, &logged]);
        assert_eq!(without_waiting_edits([&kept, &own, &logged, &logged]), kept);
        assert_eq!(
            merge(&kept, &own, logged),
            table("waits=2, applied=2, overruled=3, logged=3, added=2")
        );
    }

    #[test]
    fn a_further_disk_in_the_file_leaves_the_size_that_the_log_has_given_another() {
        let table = |disks: &str| format!("guest.disk = [{disks}]").parse::<Table>().unwrap();
        let (before, logged) = (table("{image='a'}"), table("{image='a', size_mb=9}"));
        let merged = |now| merge(&before, &table(now), logged.clone());
        assert_eq!(
            merged("{image='a'}, {size_mb=1}"),
            table("{image='a', size_mb=9}, {size_mb=1}")
        );
        assert_eq!(merged("{image='a', size_mb=20}"), table("{image='a', size_mb=20}"));
        assert_eq!(merged(""), table(""));
        let with_further = merge(&before, &table("{image='b'}"), table("{image='a'}, {size_mb=1}"));
        assert_eq!(with_further, table("{image='b'}, {size_mb=1}"));
    }

    #[test]
    fn a_key_that_is_edited_in_the_file_wins_and_all_others_follow_the_log() {
        let table = |text: &str| text.parse::<Table>().unwrap();
        let before = table("node = [{name='a'}]\noperator = [{name='x'}]\nguest = {ram_mb=1, cpus=1}\nweb = {port=1}");
        let logged =
            "node = [{name='a'}, {name='b'}]\noperator = [{name='y'}]\nguest = {ram_mb=2, cpus=1}\nweb = {port=2}";
        assert_eq!(merge(&before, &before, table(logged)), table(logged));
        let now = table("node = [{name='c'}]\noperator = [{name='z'}]\nguest = {ram_mb=1, cpus=4}");
        let merged = "node = [{name='a'}, {name='b'}]\noperator = [{name='z'}]\nguest = {ram_mb=2, cpus=4}";
        assert_eq!(merge(&before, &now, table(logged)), table(merged));
    }

    fn disks(list: &str) -> Table {
        format!("guest.disk = [{list}]").parse().unwrap()
    }

    fn nics(value: &str) -> Table {
        format!("network = {value}").parse().unwrap()
    }

    #[test]
    fn an_edit_does_not_land_on_a_disk_with_another_image() {
        let (before, now) = (disks("{image='/x/a'}"), disks("{image='/x/a', size_mb=9}"));
        assert_eq!(merge(&before, &now, disks("{image='blake3:00/b'}")), now);
        let by_hash = merge(&before, &now, disks("{image='blake3:00/a'}"));
        assert_eq!(by_hash, disks("{image='blake3:00/a', size_mb=9}"));
        assert_eq!(merge(&before, &disks("{image='b'}"), now), disks("{image='b'}"));
        let further = merge(&before, &disks("{image='/x/a'}, {size_mb=1}"), disks("{image='b'}"));
        assert_eq!(further, disks("{image='b'}, {size_mb=1}"));
    }

    #[test]
    fn a_nic_with_another_mode_gets_no_keys_of_the_former_one() {
        let (before, bridged) = (nics("{mtu=1}"), nics("{mode='l2', bridge='br0'}"));
        assert_eq!(merge(&before, &bridged, nics("{mtu=1, dns=[]}")), bridged);
        assert_eq!(merge(&before, &nics("{mtu=2}"), bridged), nics("{mtu=2}"));
    }

    #[test]
    fn a_second_nic_leaves_the_first_one_as_it_is() {
        let (before, both) = (nics("{mtu=1}"), nics("[{mtu=2}, {mtu=3}]"));
        let (edited, further) = (nics("{mtu=2}"), nics("[{mtu=1}, {mtu=3}]"));
        assert_eq!(merge(&before, &further, edited.clone()), both);
        assert_eq!(merge(&before, &edited, further.clone()), both);
        assert_eq!(merge(&before, &further, both.clone()), both);
    }

    #[test]
    fn an_edit_of_a_disk_waits_until_the_log_changes_its_key_or_replaces_the_disk() {
        let (known, own) = (disks("{image='a'}"), disks("{image='a', bus='ahci'}, {size_mb=1}"));
        let after = |logged: &str| {
            let logged = disks(logged);
            merge(&without_waiting_edits([&known, &own, &known, &logged]), &own, logged)
        };
        assert_eq!(
            after("{image='a', size_mb=9}"),
            disks("{image='a', size_mb=9, bus='ahci'}, {size_mb=1}")
        );
        assert_eq!(after("{image='b'}"), disks("{image='b'}, {size_mb=1}"));
        assert_eq!(after("{image='b'}, {size_mb=2}"), disks("{image='b'}, {size_mb=2}"));
        assert_eq!(after(""), disks(""));
    }
}
