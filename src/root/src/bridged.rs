//! Lets the frames of a bridged guest through a host whose bridges pass IP packets to iptables, as Docker sets them up (br_netfilter).
//!
//! Nothing can take one port out of that, so the chain FORWARD gets a first rule for each direction. These concern only frames that stay
//! in the TAP's bridge. Firewalls of nftables, such as firewalld, let those pass unless connection tracking finds them invalid, so a table
//! of the family `bridge` keeps them from being tracked.

use std::process::Command;

use super::bypass;
use super::ways::is_quotable;

const PROGRAMS: [&str; 2] = ["iptables", "ip6tables"];
const DIRECTIONS: [&str; 2] = ["--physdev-in", "--physdev-out"];
/// An exit code of iptables(8).
const NO_SUCH_RULE: i32 = 1;

/// The programs whose rules the frames in this `bridge` meet.
pub fn filters(bridge: &str) -> Vec<&'static str> {
    let is_on = |file: String| std::fs::read(file).is_ok_and(|value| value.starts_with(b"1"));
    let is_loaded = std::path::Path::new("/proc/sys/net/bridge").exists();
    let is_called = |name: &&str| {
        is_on(format!("/proc/sys/net/bridge/bridge-nf-call-{name}"))
            || is_loaded && is_on(format!("/sys/class/net/{bridge}/bridge/nf_call_{name}"))
    };
    PROGRAMS.into_iter().filter(is_called).collect()
}

/// Adds the rules that are missing. A host without the program has no rules of it either. Returns the script for that table.
pub(super) fn allow(tap: &str, bridge: &str) -> String {
    let programs = filters(bridge);
    for program in &programs {
        for direction in DIRECTIONS {
            if run(program, "--check", direction, tap) == Some(NO_SUCH_RULE) {
                eprintln!("adding a rule for the TAP {tap} to the chain FORWARD of {program}");
                run(program, "--insert", direction, tap);
            }
        }
    }
    if programs.is_empty() || !is_quotable(tap) {
        return String::new();
    }
    // The bridge chooses a port only later, so the table learns the guest's MAC addresses as the bridge does.
    format!(
        "table bridge {} {{\nset guest {{ type ether_addr; size 2048; flags dynamic, timeout; timeout 5m; }}\n\
         chain untracked {{\ntype filter hook prerouting priority -100\n\
         iifname \"{tap}\" update @guest {{ ether saddr }}\nmeta pkttype != other accept\n\
         iifname \"{tap}\" notrack\nether daddr @guest notrack\n}}\n}}\n",
        bypass::name(tap)
    )
}

/// Removes them.
pub(super) fn forget(tap: &str) {
    for program in PROGRAMS {
        for direction in DIRECTIONS {
            while run(program, "--delete", direction, tap) == Some(0) {}
        }
    }
}

/// Its exit code. `None`: it is missing.
fn run(program: &str, verb: &str, direction: &str, tap: &str) -> Option<i32> {
    let mut command = Command::new(program);
    command.args([
        "--wait",
        "2",
        verb,
        "FORWARD",
        "--match",
        "physdev",
        "--physdev-is-bridged",
    ]);
    let output = command.args([direction, tap, "--jump", "ACCEPT"]).output();
    output.ok()?.status.code()
}
