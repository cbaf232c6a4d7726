//! Finds the process in which a node runs its guest.

use std::fs;

/// The executor of the node with this process id. A release up to 0.4.0 is its own.
pub fn of(node: u32) -> u32 {
    let tasks = fs::read_dir(format!("/proc/{node}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let children: String = tasks
        .filter_map(|it| fs::read_to_string(it.path().join("children")).ok())
        .collect();
    let is_executor =
        |pid: &&str| fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|it| it == "quorate-guest\n");
    children
        .split_whitespace()
        .find(is_executor)
        .map_or(node, |pid| pid.parse().unwrap())
}

/// The node and its executor.
pub fn with(node: u32) -> Vec<u32> {
    let mut both = vec![node, of(node)];
    both.dedup();
    both
}
