//! What other settings mean for the guest: which files must reach the hosts, and whether its machine is made anew.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_guest::files::fetched;
use quorate_guest::files::images::{GuestFiles, networks};
use quorate_guest::files::stored::GuestFile;
use quorate_guest::settings::{
    Cluster, Config, Difference, Hardware, Revised, SharedSettings, all_external, by_hash, hash_in,
};
use quorate_guest::state::{DeviceConfig, DeviceConfigError, NetworkConfig};
use quorate_node::admin::{Client, Status};
use quorate_node::lan::{Floating, floating};
use quorate_protocol::log::EncodedDeviceConfig;
use toml::Value;

use super::{Change, Scope};
use crate::init::network::check_free;
use crate::install::{InstallError, at};
use crate::report::{note, progress};
use crate::verdict::{Past, judge_on_host};
use crate::waiting::runtime;
use crate::{Exit, Failure};

/// How a Linux guest finds a new device.
const RESCAN: &str = "the guest finds new devices when it boots, or when it scans its bus; in Linux:\n  \
    echo 1 > /sys/bus/pci/rescan   # on a PC, or with virtio = \"pci\"\n  \
    cd /sys/bus/platform; for d in devices/*virtio*; do echo ${d#*/} > drivers_probe; done   # otherwise\n";
const MODERNIZED: &str = "with open grants, a quiet guest makes its hosts write less, and revision 3 of a PC's processor switches between processes \
    faster\n";

/// The host on which the command runs.
pub struct Host {
    /// Its node.toml.
    pub file: PathBuf,
    /// With the pending edits, which a change may apply.
    pub config: Config,
}

/// Settings that are ready for the log.
pub(super) struct Planned {
    pub settings: SharedSettings,
    pub cluster: Cluster,
    pub device_config: Option<EncodedDeviceConfig>,
    pub is_rebuild: bool,
    /// The guest loses files that the entries before need.
    pub loses_files: bool,
    /// The files that are new, by their hashes.
    files: BTreeMap<String, GuestFile>,
    /// What they take on a disk.
    pub files_mib: u64,
    /// What the guest may write to its disks; 0: that does not change.
    pub written_mib: u64,
    /// How disks and NICs change although no key does.
    pub unapplied: Option<Difference>,
    /// Lines for people.
    pub notes: String,
    /// Why they cannot be put into force now.
    pub refusal: Option<Failure>,
}

/// A relative path in `wanted` is one from `directory`, unless the settings in force have it.
pub(super) fn plan(
    change: &Change<'_>,
    (socket, status): (&Path, &Status),
    mut wanted: SharedSettings,
    directory: &Path,
) -> Result<Planned, Failure> {
    let known = change.present.paths();
    let is_new = |path: &Path| !known.contains(path) && hash_in(path).is_none();
    wanted.replace_paths(|path| match is_new(path) {
        true => std::path::absolute(directory.join(path)).unwrap_or_default(),
        false => path.to_owned(),
    });
    let (before, cluster) = (change.present.cluster()?, wanted.cluster()?);
    let mut planned = Planned {
        device_config: Client::connect(socket)?.device_config()?,
        is_rebuild: false,
        loses_files: false,
        files: BTreeMap::new(),
        files_mib: 0,
        written_mib: 0,
        unapplied: None,
        notes: String::new(),
        refusal: None,
        settings: wanted,
        cluster,
    };
    let has_same_keys = before.has_guest_of(&planned.cluster);
    let present = planned.device_config.as_ref().map(DeviceConfig::decode).transpose()?;
    let edits = (change.host.as_ref().zip(present.as_ref()))
        .and_then(|(host, present)| host.unapplied_devices(&change.present, present));
    let applies_edits = match change.scope {
        Scope::ShortForm => false,
        Scope::Keys => edits.is_some(),
        Scope::Devices | Scope::Everything => present.is_some(),
    };
    if !has_same_keys || applies_edits {
        plan_devices(
            change,
            (socket, status),
            (&before, present),
            (has_same_keys, edits.is_some()),
            &mut planned,
        )?;
        planned.name_by_hash(is_new)?;
    } else if let Some(present) = &present {
        planned.refusal = other_addresses(&planned.cluster, present);
    }
    if let (Some(edits), false) = (edits, applies_edits) {
        return Err(planned
            .refusal
            .unwrap_or_else(|| started_with_edit(&format!("the disks or NICs ({edits})"))));
    }
    Ok(planned)
}

/// Compares the guest of the `planned` settings with that of the log. `before`: the settings that the node runs with.
fn plan_devices(
    change: &Change<'_>,
    (socket, status): (&Path, &Status),
    (before, present): (&Cluster, Option<DeviceConfig>),
    (has_same_keys, has_edits): (bool, bool),
    planned: &mut Planned,
) -> Result<(), Failure> {
    check_board(before, &planned.cluster)?;
    let host = change.host_with_files()?;
    let Some(present) = present else {
        let what = "the version that created this machine could not change [guest] or [network]";
        return Err(Failure::new(
            Exit::Config,
            what,
            "a fork of it can change: see docs/how-to/time-travel.md",
        ));
    };
    let config = Config::with(&host.file, &planned.settings)?;
    let files = judge_on_host(&config, Past::Known(&present))?;
    check_new_addresses(&config, &present)?;
    planned.written_mib = super::growth::written_mib(&config.cluster.guest.disks);
    let next = files.device_config(&config.cluster, Some(&present));
    if has_same_keys && change.scope == Scope::Devices && (next.says_the_same(&present) || next.continues(&present)) {
        return Ok(());
    }
    planned.device_config = Some(next.encode());
    match present.changes_to(&next) {
        Ok(lines) => {
            if has_same_keys {
                planned.unapplied = (!lines.is_empty()).then(|| Difference {
                    key: "the disks and NICs".to_owned(),
                    before: None,
                    after: Some(lines.join("; ")),
                });
            } else if change.scope == Scope::Everything || has_edits {
                planned.notes.extend(lines.iter().flat_map(|line| [line, "\n"]));
            }
            if next.devices() > present.devices() && status.activity != "stopped" {
                planned.notes += RESCAN;
            }
            if present.loses_cd_in(&next) {
                planned.lose_cd(before);
            }
        }
        // `guest apply` has this exit code for a machine that is set up by files.
        Err(why)
            if has_same_keys
                || change.scope == Scope::Everything && before.revision.is_none() && status.activity != "stopped" =>
        {
            return Err(why.into());
        }
        Err(why) => {
            let lost = planned.rebuild(host, &present, files)?;
            let lost: Vec<String> = lost.iter().map(|disk| disk_name(before, &present, *disk)).collect();
            planned.note_rebuild(before, &lost);
            planned.refusal = refusal(change, planned, (socket, status), (&why, &lost))?;
        }
    }
    Ok(())
}

fn external<'a>(networks: impl IntoIterator<Item = &'a NetworkConfig>) -> BTreeSet<IpAddr> {
    let translations = networks.into_iter().filter_map(NetworkConfig::translation);
    translations
        .flat_map(|(nat, options)| all_external(nat, options))
        .collect()
}

/// Another change must not spread settings that lack an address of the guest: hosts that boot or join would not route it.
fn other_addresses(cluster: &Cluster, present: &DeviceConfig) -> Option<Failure> {
    let lacks = !external(present.networks()).is_subset(&external(&networks(cluster)));
    lacks.then(|| started_with_edit("network.external"))
}

fn started_with_edit(edited: &str) -> Failure {
    let what = format!("this host's node has started with an edit of {edited} that is not applied");
    let fix = "run `quorate config apply` here first; or undo the edit and restart the node; or use another host";
    Failure::unchanged(Exit::Config, what, fix)
}

/// A new floating address must be free, as for `quorate init`.
fn check_new_addresses(config: &Config, present: &DeviceConfig) -> Result<(), Failure> {
    let old = external(present.networks());
    let nodes: Vec<IpAddr> = config.cluster.nodes.iter().map(|node| node.peer.ip()).collect();
    for Floating { interface, claim, .. } in floating(config) {
        let mut new = claim.addresses.into_iter().filter(|address| !old.contains(address));
        new.try_for_each(|address| check_free("network.external:", address, &interface, &nodes))?;
    }
    Ok(())
}

fn check_board(before: &Cluster, after: &Cluster) -> Result<(), Failure> {
    if (&before.guest.board, before.guest.mode) == (&after.guest.board, after.guest.mode) {
        return Ok(());
    }
    let fix = "restore them; for another board, export the disks with `quorate guest export`, and create a new machine";
    Err(Failure::new(
        Exit::Config,
        "guest.board and guest.mode can never change",
        fix,
    ))
}

/// The guest's writable disk `number`, for people. The settings do not list the disk for cloud-init, so only writable ones are counted.
fn disk_name(settings: &Cluster, present: &DeviceConfig, number: usize) -> String {
    let earlier = present.writable_before(number);
    let disk = settings.guest.disks.iter().filter(|disk| !disk.read_only).nth(earlier);
    let image = disk.and_then(|disk| disk.image.file_name());
    format!(
        "the present disk {number} ({})",
        image.unwrap_or("without an image".as_ref()).display()
    )
}

impl Planned {
    /// The guest's NICs get ports. Returns that change, unless they have them.
    pub(super) fn open_ports(&mut self) -> Result<Option<Difference>, Failure> {
        let device_config = self.device_config.as_ref().map(DeviceConfig::decode).transpose()?;
        let Some(device_config) = device_config.filter(|it| !it.has_ports()).map(DeviceConfig::with_ports) else {
            return Ok(None);
        };
        self.device_config = Some(device_config.encode());
        Ok(Some(Difference {
            key: "the ports of the NICs".to_owned(),
            before: None,
            after: Some("true".to_owned()),
        }))
    }

    /// The same for [`DeviceConfig::modernized`].
    pub(super) fn modernize(&mut self) -> Result<Vec<Difference>, Failure> {
        let Some(before) = self.device_config.as_ref().map(DeviceConfig::decode).transpose()? else {
            return Ok(Vec::new());
        };
        let after = before.clone().modernized(self.cluster.guest.is_pc());
        if after != before {
            self.device_config = Some(after.encode());
            self.notes += MODERNIZED;
        }
        let all = [
            (
                "the revision of the processor",
                "3",
                after.revision() != before.revision(),
            ),
            ("open grants", "true", !before.has_open_grants()),
        ];
        let changed = all.into_iter().filter(|(.., is_changed)| *is_changed);
        Ok(Vec::from_iter(changed.map(|(key, value, _)| Difference {
            key: key.to_owned(),
            before: None,
            after: Some(value.to_owned()),
        })))
    }

    /// From the entry of these settings on, nothing needs the present CD.
    fn lose_cd(&mut self, before: &Cluster) {
        let never = Hardware {
            entry: 0,
            seed: 0,
            nics: 0,
            disks: 0,
        };
        let hardware = Some(Hardware {
            entry: 0,
            ..before.hardware().unwrap_or(never)
        });
        self.settings = std::mem::take(&mut self.settings).with_revised(Some(Revised { entry: 0, hardware }));
        self.loses_files = true;
        self.refusal = lacks_checkpoints(before, &self.cluster);
    }

    /// The machine is made anew. Returns the writable disks that it loses.
    fn rebuild(&mut self, host: &Host, present: &DeviceConfig, mut files: GuestFiles) -> Result<Vec<usize>, Failure> {
        let (guest, random) = (&self.cluster.guest, getrandom::u32());
        let hardware = Hardware {
            entry: 0,
            seed: random.map_err(|error| Failure::new(Exit::Temporary, format!("random bytes: {error}"), ""))?,
            nics: guest.macs.len() as u8,
            disks: guest.disk_count() as u8,
        };
        let revised = Revised {
            entry: 0,
            hardware: Some(hardware),
        };
        self.settings = std::mem::take(&mut self.settings).with_revised(Some(revised));
        // It fits only the former hardware.
        let saved = self
            .settings
            .0
            .get_mut("guest")
            .and_then(Value::as_table_mut)
            .and_then(|guest| guest.remove("saved"));
        let cluster = Config::with(&host.file, &self.settings)?.cluster;
        if saved.is_some() {
            files = GuestFiles::open(&cluster)?;
        }
        let next = files.device_config(&cluster, Some(present));
        let lost = present.lost_in(&next)?;
        (self.device_config, self.is_rebuild, self.loses_files) = (Some(next.encode()), true, true);
        Ok(lost)
    }

    fn note_rebuild(&mut self, before: &Cluster, lost_disks: &[String]) {
        let [from, to] = [before, &self.cluster].map(|it| it.guest.hardware.unwrap_or(1));
        if from != to {
            self.notes += &format!("the PC's hardware changes from version {from} to version {to}\n");
        }
        for disk in lost_disks {
            self.notes += &format!("{disk} loses all that the guest has written to it\n");
        }
    }

    fn name_by_hash(&mut self, is_new: impl Fn(&Path) -> bool) -> Result<(), Failure> {
        let mut names = BTreeMap::new();
        for path in self.settings.paths().into_iter().filter(|path| is_new(path)) {
            let file = GuestFile::read(&path).map_err(at(&path))?;
            let hash = hex::encode(file.digest);
            self.files_mib += path.metadata().map_or(0, |about| about.blocks() >> 11);
            names.insert(path, by_hash(&hash, &file.name));
            self.files.insert(hash, file);
        }
        self.settings
            .replace_paths(|path| names.get(path).map_or(path, PathBuf::as_path).to_owned());
        Ok(())
    }
}

fn lacks_checkpoints(before: &Cluster, after: &Cluster) -> Option<Failure> {
    let what = "a change of hardware needs checkpoints";
    let lacks = before.checkpoint.every().and(after.checkpoint.every()).is_none();
    lacks.then(|| Failure::unchanged(Exit::Config, what, "first set every_s in [checkpoint]"))
}

/// Why the machine cannot be made anew now. `why`: a running guest cannot take the change. `lost`: its disks that do not stay.
fn refusal(
    change: &Change<'_>,
    planned: &Planned,
    (socket, status): (&Path, &Status),
    (why, lost): (&DeviceConfigError, &[String]),
) -> Result<Option<Failure>, Failure> {
    let refuse = |exit, what: String, fix: &str| Ok(Some(Failure::unchanged(exit, what, fix)));
    if status.activity != "stopped" {
        let keys = change
            .present
            .differences(&planned.settings)
            .into_iter()
            .map(|it| it.key);
        let is_device = |key: &String| {
            ["guest.disk", "guest.cdrom", "guest.mac", "network"]
                .iter()
                .any(|it| key.starts_with(it))
        };
        let keys = keys.filter(|key| key.starts_with("guest.") || is_device(key));
        let fixed = |Cluster { guest, .. }: &Cluster| {
            let others = guest
                .pc
                .map_or([0; 4], |pc| [pc.ahci, pc.cdroms, pc.e1000, guest.choices.scsi]);
            (others, guest.choices.serials.clone())
        };
        let ((before, serials), (after, next_serials)) = (fixed(&change.present.cluster()?), fixed(&planned.cluster));
        let is_fixed_device = before != after || serials != next_serials;
        let is_cause = |key: &String| is_fixed_device || is_device(key) != (*why == DeviceConfigError::Fixed);
        let keys: Vec<String> = keys.filter(|key| key != "guest.saved" && is_cause(key)).collect();
        let mut what = format!("{} can change in this way only while the guest is off", keys.join(", "));
        let count = |devices: [u8; 4]| devices.map(u8::count_ones).iter().sum::<u32>();
        if count(after) > count(before) {
            what += ": a running guest can get only virtio devices, and no disk on virtio-scsi";
        }
        return refuse(
            Exit::Temporary,
            what,
            "run `quorate guest stop`, and then this command again",
        );
    }
    if let Some(refusal) = lacks_checkpoints(&change.present.cluster()?, &planned.cluster) {
        return Ok(Some(refusal));
    }
    if let (Some(disk), false) = (lost.first(), change.discards) {
        let what = format!("{disk} would lose whatever the guest has written to it, also in snapshots");
        return refuse(
            Exit::Usage,
            what,
            "keep it with `quorate guest export` or `quorate backup`, and add --discard-disks",
        );
    }
    match Client::connect(socket)?
        .snapshots()?
        .into_iter()
        .find(|it| !it.complete)
    {
        Some(snapshot) => refuse(
            Exit::Temporary,
            format!("snapshot {} is being created", snapshot.name),
            "try again",
        ),
        None => Ok(None),
    }
}

impl Host {
    /// How the settings that the node is `running` with would change the `present` disks and NICs. A difference of keys does not show that.
    /// Files that cannot be read are no obstacle here, because the new settings may replace them.
    fn unapplied_devices(&self, running: &SharedSettings, present: &DeviceConfig) -> Option<String> {
        if self.config.logged_settings().have_guest_of(running) {
            return None; // without hashing the images
        }
        let config = Config::with(&self.file, running).ok()?;
        let own = GuestFiles::of_host(&config)
            .ok()?
            .device_config(&config.cluster, Some(present));
        let lines = present.changes_to(&own).ok()?;
        (!lines.is_empty() && !own.continues(present)).then(|| lines.join("; "))
    }

    /// Lets the nodes get the files of `planned`: the new ones, and those that the store has lost by a move or a recovery. The files stay
    /// while the returned locks are held.
    pub(super) fn send(&self, planned: &Planned) -> Result<Vec<File>, Failure> {
        let (runtime, directory, mut locks) = (runtime()?, self.config.logged_settings().fetched(), Vec::new());
        for hash in planned.settings.hashes() {
            let new = planned.files.get(&hash);
            let copying = progress("copying a file of the guest", new.map_or(0, |file| file.bytes));
            let offered = runtime.block_on(fetched::offer(&self.config, (&hash, new), &copying));
            drop(copying);
            if let Some(lock) = offered.map_err(InstallError::from)? {
                locks.push(lock);
                continue;
            }
            if runtime.block_on(fetched::is_sent(&self.config, &hash))? {
                continue;
            }
            let path = directory.join(&hash);
            let file = match planned.files.get(&hash) {
                Some(file) => file.clone(),
                None => GuestFile::read(&path).map_err(at(&path))?,
            };
            let progress = progress("copying a file of the guest to the database", file.bytes);
            let sent = runtime.block_on(fetched::send(&self.config, file, &progress));
            drop(progress);
            sent.map_err(InstallError::from)?;
        }
        Ok(locks)
    }

    /// Removes the files from the database that only the settings `before` name.
    pub(crate) fn withdraw(&self, before: &SharedSettings, now: &SharedSettings) {
        for hash in before.hashes().difference(&now.hashes()) {
            let removed = runtime().and_then(|runtime| Ok(runtime.block_on(fetched::remove(&self.config, hash))?));
            removed.unwrap_or_else(|failure| {
                note(format!(
                    "a former file of the guest stays in the database: {}",
                    failure.what()
                ))
            });
        }
    }
}
