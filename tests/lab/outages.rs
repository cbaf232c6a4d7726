//! What the tests with seeded outages share: hosts whose disks forget at a power cut, and a guest that counts its requests.

use std::net::SocketAddr;

use harness::disk::Disk;
use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS};
use quorate_demo::client::get;

pub const STATE: &str = "/var/lib/quorate/door";

pub fn web_server() -> SocketAddr {
    SocketAddr::new(FLOATING[0].parse().unwrap(), 80)
}

/// How many requests the guest has answered before this one.
pub fn ask() -> Option<u64> {
    let (_, body) = get(web_server(), "/status.json").ok()?;
    serde_json::from_slice::<serde_json::Value>(&body).ok()?["http_requests"].as_u64()
}

/// The same, as soon as the guest answers.
pub fn answer(lab: &Lab) -> u64 {
    let count = std::cell::Cell::new(None);
    lab.wait("the guest to answer", |_| {
        count.set(ask());
        count.get().is_some()
    });
    count.get().unwrap()
}

pub fn wait_for_boot(lab: &Lab, host: &str) {
    lab.wait("a boot", |lab| {
        lab.try_on(host, "systemctl is-active -q multi-user.target").is_ok()
    });
}

/// Without a quorum, the boot does not end.
pub fn wait_for_member(lab: &Lab, host: &str) {
    lab.wait("its member to start", |lab| {
        lab.try_on(host, "systemctl is-active -q quorate-store@door").is_ok()
    });
}

pub fn new_disk(lab: &Lab, host: &str) -> Disk {
    let image = lab.folder.path().join(format!("{host}.img"));
    Disk::new(image, lab.root(host).join(&STATE[1..]))
}

/// Gives each host a disk for its `state_dir`, before anything is installed.
pub fn add_disks(lab: &mut Lab) -> [Disk; 3] {
    let disks = HOSTS.map(|host| {
        lab.power_off(host);
        let disk = new_disk(lab, host);
        lab.power_on(host);
        disk
    });
    HOSTS.iter().for_each(|host| wait_for_boot(lab, host));
    disks
}
