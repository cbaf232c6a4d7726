//! `quorate guest cdrom`: a short form of a change of the settings.

use std::path::Path;

use quorate_guest::files::images::is_file_only_for_usb;
use quorate_guest::settings::{Guest, path_text};
use toml::{Table, Value};

use super::{Change, Changed};
use crate::install::at;
use crate::{Exit, Failure};

const KEY: &str = "cdrom";

/// Inserts `image`, from which the guest is to `boot` first, or ejects the CD.
pub fn change(change: &mut Change<'_>, image: Option<&Path>, boot: bool) -> Result<Changed, Failure> {
    let eject = image.is_none();
    let (mut wanted, present) = (change.present.clone(), change.present.cluster()?.guest);
    // The boot order cannot change under a running guest, and an empty drive in it does no harm.
    let keeps_order =
        eject && present.has(machine::Capability::BuiltInCdDrive) && change.status()?.activity != "stopped";
    let image = image.map(|image| std::path::absolute(image).map_err(at(image)));
    let image = image.transpose()?;
    let is_for_usb =
        present.has(machine::Capability::BuiltInCdDrive) && image.as_deref().is_some_and(is_file_only_for_usb);
    if let Some(Value::Table(guest)) = wanted.0.get_mut("guest") {
        if guest.remove(KEY).is_none() && (eject || is_for_usb || present.cd().is_some()) {
            remove_table(guest, &present)?;
        }
        let name = image.map_or(KEY.into(), |image| insert(guest, &image, is_for_usb));
        if boot || eject && !keeps_order {
            let order = guest
                .remove("boot_order")
                .and_then(|it| it.try_into::<Vec<Value>>().ok());
            let others = order.into_iter().flatten().filter(|other| *other != name);
            let order: Vec<Value> = boot.then(|| name.clone()).into_iter().chain(others).collect();
            guest.extend((!order.is_empty()).then(|| ("boot_order".to_owned(), order.into())));
        }
    }
    if eject && wanted.0 == change.present.0 {
        change.say("the guest has no CD\n")?;
    }
    let changed = change.make(wanted, Path::new(""))?;
    let is_first = present.boot_order.first().is_some_and(|first| first.to_string() == KEY);
    if is_first && !boot && (keeps_order || !eject) {
        change.say("the CD drive stays first in the boot order; `quorate guest cdrom --eject` changes that while the guest is off\n")?;
    }
    Ok(changed)
}

/// Removes a CD that is the last `[[guest.disk]]` of hardware version 3.
fn remove_table(guest: &mut Table, present: &Guest) -> Result<(), Failure> {
    let Some(number) = present.disks.iter().rposition(|disk| disk.media.is_some()) else {
        return Ok(());
    };
    match guest.get_mut("disk").and_then(Value::as_array_mut) {
        Some(disks) if present.has(machine::Capability::BuiltInCdDrive) && number + 1 == disks.len() => disks.pop(),
        _ => {
            return Err(Failure::new(
                Exit::Config,
                format!("the CD is disk {number} of [[guest.disk]], and this command changes only the key cdrom"),
                "remove that table with `quorate config edit`",
            ));
        }
    };
    if let Some(Value::Array(order)) = guest.get_mut("boot_order") {
        let (name, has_drive) = (Value::from(format!("disk{number}")), order.contains(&KEY.into()));
        order.retain(|it| !has_drive || *it != name);
        order
            .iter_mut()
            .filter(|it| **it == name)
            .for_each(|it| *it = KEY.into());
    }
    Ok(())
}

/// Returns its name in a boot order. The built-in drive cannot boot an image that `is_for_usb`, so that gets a drive of its own.
fn insert(guest: &mut Table, image: &Path, is_for_usb: bool) -> Value {
    let image = path_text(image);
    if is_for_usb && let Value::Array(disks) = guest.entry("disk").or_insert(Value::Array(Vec::new())) {
        let keys = [("image", image.as_str()), ("media", KEY), ("bus", "ahci")];
        disks.push(Table::from_iter(keys.map(|(key, value)| (key.to_owned(), value.into()))).into());
        return format!("disk{}", disks.len() - 1).into();
    }
    guest.insert(KEY.into(), image.into());
    KEY.into()
}
