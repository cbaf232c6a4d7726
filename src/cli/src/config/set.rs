//! `quorate guest set`: a short form of a change of `ram_mb` and `cpus` in the settings.
//!
//! A size that the guest can hot-plug needs no other settings. It is an input, like a press of the power button: the command checks it
//! against a node's status, and watches the status until the guest has followed. The machine itself drops a size that it cannot have.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use machine::CpuCount;
use machine::devices::virtio::mem::BLOCK_BYTES;
use quorate_guest::settings::{Config, spelling};
use quorate_manage::change::{Change, ChangeOptions};
use quorate_manage::room;
use quorate_membership::budget::{self, Work};
use quorate_membership::report::Resources;
use quorate_node::admin::{Client, MemoryStatus, Status};
use quorate_protocol::log::{Act, Size};
use toml::Value;

use crate::admin::SocketArgs;
use crate::operator::OperatorArgs;
use crate::output::print;
use crate::values::seconds;
use crate::{Exit, Failure};

/// How often the command asks whether the guest has followed.
const LOOK_EVERY: Duration = Duration::from_millis(50);
const NOT_REACHED: &str = "the request has not reached the guest yet, or a later one replaced it; see `quorate status`";

/// Arguments of `guest set`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("size").required(true).multiple(true)))]
pub(crate) struct SetArgs {
    /// The guest's total memory, as in 768M or 2G; while the guest runs, the size must be between the settings ram_mb
    /// and ram_max_mb
    #[arg(long, value_name = "SIZE", value_parser = mebibytes, group = "size")]
    ram: Option<u32>,
    /// The guest's total number of vCPUs; while the guest runs, the number must be between 1 and the setting cpus_max
    #[arg(long, value_name = "COUNT", group = "size")]
    cpus: Option<u8>,
    /// Continue even if a host has too little free memory or does not answer
    #[arg(long)]
    force: bool,
    /// How long to wait for the guest to apply the change
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "30")]
    wait: Duration,
    #[command(flatten)]
    socket: SocketArgs,
    #[command(flatten)]
    operator: OperatorArgs,
}

pub(crate) fn set(arguments: &SetArgs, node_file: impl Fn() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let socket = arguments.socket.path(|| Ok(Config::in_force(&node_file()?)?))?;
    let status = Client::connect(&socket)?.status()?;
    let plugs_ram = |mib: u32| {
        status
            .memory
            .as_ref()
            .is_some_and(|it| check_ram(it, u64::from(mib) << 20).is_ok())
    };
    let plugs_cpus = |count| status.cpus.is_some_and(|it| check_cpus(it, count).is_ok());
    match status.activity != "stopped" || arguments.ram.is_none_or(plugs_ram) && arguments.cpus.is_none_or(plugs_cpus) {
        true => hot_plug(arguments, &socket),
        false => propose(arguments, node_file),
    }
}

fn propose(arguments: &SetArgs, node_file: impl FnOnce() -> Result<PathBuf, Failure>) -> Result<(), Failure> {
    let mut options = ChangeOptions::by(&arguments.operator.key());
    (options.socket, options.wait) = (arguments.socket.socket.clone(), options.wait.max(arguments.wait));
    options.force = arguments.force;
    let mut change = Change::begin(&options, node_file)?;
    let mut wanted = change.present.clone();
    if let Some(Value::Table(guest)) = wanted.0.get_mut("guest") {
        guest.extend(arguments.ram.map(|mib| ("ram_mb".to_owned(), mib.into())));
        guest.extend(arguments.cpus.map(|count| ("cpus".to_owned(), count.into())));
    }
    let changed = change.make(wanted, Path::new(""))?;
    super::change::tell(&changed, false)
}

fn hot_plug(arguments: &SetArgs, socket: &Path) -> Result<(), Failure> {
    let size = Size {
        ram_mb: arguments.ram,
        cpus: arguments.cpus,
    };
    let ram_bytes = size.ram_mb.map(|mb| u64::from(mb) << 20);
    if let Some(bytes) = ram_bytes {
        let (memory, status) = (memory(socket)?, room::fresh_status(socket)?);
        room::needs_running_guest(&status)?;
        check_ram(&memory, bytes)?;
        if !arguments.force {
            check_room(&memory, &budget::hosts(&status.reports), bytes)?;
        }
    }
    if let Some(count) = size.cpus {
        check_cpus(cpus(socket)?, count)?;
    }
    let signer = arguments.operator.key().signer(socket)?;
    let order = signer.map(|mut signer| signer.sign(Act::Resize(size)));
    Client::connect(socket)?.resize(size, order)?;
    if let Some(bytes) = ram_bytes {
        wait_for_ram(socket, bytes, arguments.wait)?;
    }
    if let Some(count) = size.cpus {
        wait_for_cpus(socket, count, arguments.wait)?;
    }
    Ok(())
}

/// `768M` or `2G`, in MiB.
fn mebibytes(text: &str) -> Result<u32, String> {
    u32::try_from(spelling::mebibytes(text)?).map_err(|_| "no guest has that much memory".to_owned())
}

fn memory(socket: &Path) -> Result<MemoryStatus, Failure> {
    let mut status = Client::connect(socket)?.status()?;
    status
        .memory
        .take()
        .ok_or_else(|| cannot_change(&status, "memory", "ram_max_mb"))
}

fn cpus(socket: &Path) -> Result<CpuCount, Failure> {
    let status = Client::connect(socket)?.status()?;
    status.cpus.ok_or_else(|| cannot_change(&status, "vCPUs", "cpus_max"))
}

/// Why `status` says nothing of `what`, which the setting `key` lets change.
fn cannot_change(status: &Status, what: &str, key: &str) -> Failure {
    match status.activity.as_str() {
        "off" => Failure::new(
            Exit::Temporary,
            "this node is not running the guest yet",
            "see `quorate status`",
        ),
        _ => Failure::new(
            Exit::Config,
            format!("the {what} of this guest cannot change while it runs"),
            format!(
                "run `quorate guest stop` first; for hot-plug, {key} must be set in [guest], and its board must allow that"
            ),
        ),
    }
}

fn check_cpus(cpus: CpuCount, count: u8) -> Result<(), Failure> {
    if (1..=cpus.max).contains(&count) {
        return Ok(());
    }
    let what = format!("the guest cannot have {count} vCPUs");
    Err(Failure::new(
        Exit::Usage,
        what,
        format!(
            "choose from 1 to {}, or raise cpus_max with `quorate config edit` while the guest is off",
            cpus.max
        ),
    ))
}

fn wait_for_cpus(socket: &Path, count: u8, time_limit: Duration) -> Result<(), Failure> {
    let start = Instant::now();
    loop {
        let CpuCount { on, wanted, .. } = cpus(socket)?;
        let has = format!("the guest has {on} vCPU{}", if on == 1 { "" } else { "s" });
        if (on, wanted) == (count, count) {
            return print(format!("{has}\n").as_bytes());
        }
        if start.elapsed() >= time_limit {
            let fix = match wanted == count {
                true if on == 0 => "the request stays pending; the guest is off, and `quorate guest start` starts it",
                true => {
                    "the request stays pending; bring the vCPUs online or offline in the guest (Linux: \
                     /sys/devices/system/cpu/cpu*/online)"
                }
                false => NOT_REACHED,
            };
            return Err(Failure::new(Exit::Temporary, format!("{has}, not {count}"), fix));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Whether the guest can have so much.
fn check_ram(memory: &MemoryStatus, bytes: u64) -> Result<(), Failure> {
    let size = memory.size;
    let [mib, min, max, step] = [bytes, size.boot_bytes, size.max_bytes, BLOCK_BYTES].map(|bytes| bytes >> 20);
    if !(min..=max).contains(&mib) || !(mib - min).is_multiple_of(step) {
        let fix = format!("choose from {min}M (ram_mb) to {max}M (ram_max_mb), in steps of {step}M");
        return Err(Failure::new(
            Exit::Usage,
            format!("the guest cannot have {mib} MiB"),
            fix,
        ));
    }
    Ok(())
}

/// Whether all hosts can give the guest so many `bytes`, by what they have `reported`.
fn check_room(memory: &MemoryStatus, reported: &[(&str, &Resources)], bytes: u64) -> Result<(), Failure> {
    let (what, had) = (
        format!("{} MiB", bytes >> 20),
        memory.size.bytes.max(memory.size.wanted_bytes),
    );
    // To ask for less than before helps a host that is short.
    if bytes <= had {
        return Ok(());
    }
    if let Some(host) = memory.hosts.iter().find(|host| host.room.is_none()) {
        let what = format!(
            "the guest cannot get {what}: {} does not report its free memory",
            host.node
        );
        return Err(Failure::new(
            Exit::Temporary,
            what,
            "wait for that host, or add --force",
        ));
    }
    let refused = room::refuse(&what, &budget::lacks(reported, Work::MoreMemory((bytes - had) >> 20)));
    // Releases have had this exit code here.
    refused.map_err(|it| Failure::new(Exit::Temporary, it.what(), it.fix()))
}

fn wait_for_ram(socket: &Path, bytes: u64, time_limit: Duration) -> Result<(), Failure> {
    let start = Instant::now();
    let size = loop {
        let size = memory(socket)?.size;
        if (size.bytes, size.wanted_bytes) == (bytes, bytes) {
            return print(format!("the guest has {} MiB\n", bytes >> 20).as_bytes());
        }
        if start.elapsed() >= time_limit {
            break size;
        }
        std::thread::sleep(LOOK_EVERY);
    };
    let fix = if size.wanted_bytes != bytes {
        NOT_REACHED
    } else if size.bytes < bytes {
        "the request stays pending; the guest must be running, with a virtio-mem driver (Linux: modprobe virtio_mem)"
    } else {
        "the request stays pending; the guest releases the rest when it can free it"
    };
    let what = format!("the guest has {} MiB, not {}", size.bytes >> 20, bytes >> 20);
    Err(Failure::new(Exit::Temporary, what, fix))
}

#[cfg(test)]
mod tests {
    use quorate_membership::budget::MEMORY_FLOOR;
    use quorate_membership::report::{Resource, Stock};
    use quorate_node::admin::HostStatus;
    use quorate_protocol::replica::Room;

    use super::*;

    /// What a node reports of a host with this `room`, if its guest may still fill 724 MiB.
    fn resources(room: Room) -> Resources {
        let free = [
            (Resource::Memory, Some(room.free_bytes)),
            (Resource::Cgroup, room.allowed_bytes),
        ];
        let stock = |(resource, bytes): (Resource, Option<u64>)| {
            Some(Stock {
                resource,
                free: bytes? >> 20,
                floor: MEMORY_FLOOR,
                claimed: 724,
                ..Stock::default()
            })
        };
        Resources {
            kernel: room.host,
            stocks: free.into_iter().filter_map(stock).collect(),
            ..Resources::default()
        }
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!(["768M", "2G", "3gib"].map(mebibytes), [Ok(768), Ok(2048), Ok(3072)]);
        for wrong in ["", "G", "1.5M", "-1G", "4194304G", "2é"] {
            assert!(mebibytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_refusal_says_which_host_lacks_what() {
        let room = |host, free: u64, allowed: Option<u64>| {
            Some(Room {
                host,
                free_bytes: free << 20,
                allowed_bytes: allowed.map(|mib| mib << 20),
            })
        };
        let rooms = [
            room(1, 1892, None),
            room(2, 1891, None),
            room(3, 3000, None),
            room(3, 3000, Some(900)),
            None,
        ];
        let reported = Vec::from_iter(rooms.into_iter().flatten().map(resources));
        let reported = Vec::from_iter(["a", "b", "c", "d"].into_iter().zip(&reported));
        let hosts = ('a'..).zip(rooms).map(|(name, room)| HostStatus {
            node: name.into(),
            room,
        });
        let mut memory = MemoryStatus {
            size: machine::RamSize {
                bytes: 1 << 30,
                wanted_bytes: 1 << 30,
                boot_bytes: 512 << 20,
                max_bytes: 4 << 30,
            },
            used_bytes: 300 << 20,
            hosts: hosts.collect(),
        };
        let refusal = |memory: &MemoryStatus, mib: u64| {
            check_room(memory, &reported, mib << 20).map_err(|it| it.what().to_owned())
        };
        assert!(
            refusal(&memory, 2000)
                .unwrap_err()
                .ends_with("e does not report its free memory")
        );
        assert_eq!(refusal(&memory, 512), Ok(()));
        memory.hosts.pop();
        let said = refusal(&memory, 2000).unwrap_err();
        let named = [
            "a lacks",
            "b lacks 1 MiB",
            "c lacks 592 MiB",
            "d lacks 992 MiB of memory in the node's cgroup",
        ];
        assert_eq!(
            named.map(|words| said.contains(words)),
            [false, true, true, true],
            "{said}"
        );
        let exit = |mib: u64| check_ram(&memory, mib << 20).err().map(|failure| failure.exit);
        assert_eq!([510, 513, 4098].map(exit), [Some(Exit::Usage); 3]);
    }
}
