//! What the hosts of a cluster have spent: nodes, members and etcd.

use std::fs;
use std::ops::Sub;
use std::path::PathBuf;

use harness::lab::Lab;

use crate::noise::{process_times, times_if_running};

/// The threads that run the guest's vCPUs.
const EXECUTORS: [&str; 2] = ["executor\n", "processor\n"];

/// The mean of the hosts.
#[derive(Debug, Default, Clone, Copy)]
pub struct Spent {
    pub executor_s: f64,
    pub member_s: f64,
    pub etcd_s: f64,
    pub all_s: f64,
    pub written_bytes: f64,
    pub member_bytes: f64,
    pub etcd_bytes: f64,
}

fn threads(pid: u32) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path())
}

fn with_children(pid: u32) -> Vec<u32> {
    let lists: String = threads(pid)
        .filter_map(|it| fs::read_to_string(it.join("children")).ok())
        .collect();
    let children = lists
        .split_whitespace()
        .flat_map(|child| with_children(child.parse().unwrap()));
    children.chain([pid]).collect()
}

fn processes(lab: &Lab, host: usize) -> impl Iterator<Item = u32> {
    [lab.cluster.pid(host), lab.cluster.member_pid(host)]
        .into_iter()
        .flatten()
        .flat_map(with_children)
}

fn written_bytes(pid: u32) -> f64 {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap();
    io.lines()
        .find_map(|line| line.strip_prefix("write_bytes: "))
        .unwrap()
        .parse()
        .unwrap()
}

impl Spent {
    pub fn by(lab: &Lab) -> Spent {
        let (mut spent, hosts) = (Spent::default(), lab.cluster.running());
        let seconds = |id: &str| process_times(id)[..2].iter().sum::<f64>() / hosts.len() as f64;
        for pid in hosts.iter().flat_map(|host| processes(lab, *host)) {
            spent.all_s += seconds(&pid.to_string());
            let runs_guest =
                |it: &PathBuf| fs::read_to_string(it.join("comm")).is_ok_and(|name| EXECUTORS.contains(&&*name));
            for thread in threads(pid).filter(runs_guest) {
                spent.executor_s += seconds(thread.strip_prefix("/proc").unwrap().to_str().unwrap());
            }
            spent.written_bytes += written_bytes(pid) / hosts.len() as f64;
        }
        for member in hosts.iter().filter_map(|host| lab.cluster.member_pid(*host)) {
            for pid in with_children(member) {
                let (time_s, bytes) = match pid == member {
                    true => (&mut spent.member_s, &mut spent.member_bytes),
                    false => (&mut spent.etcd_s, &mut spent.etcd_bytes),
                };
                *time_s += seconds(&pid.to_string());
                *bytes += written_bytes(pid) / hosts.len() as f64;
            }
        }
        spent
    }

    /// The processor time of another program and of its children, also of those that have ended.
    pub fn by_tree(pid: u32) -> Spent {
        // A child's time moves to its parent when it ends.
        loop {
            let tree = with_children(pid);
            let all_s = tree
                .iter()
                .filter_map(|it| times_if_running(&it.to_string()))
                .flatten()
                .sum();
            if tree == with_children(pid) {
                return Spent {
                    all_s,
                    ..Spent::default()
                };
            }
        }
    }
}

impl Sub for Spent {
    type Output = Spent;

    fn sub(self, before: Spent) -> Spent {
        Spent {
            executor_s: self.executor_s - before.executor_s,
            member_s: self.member_s - before.member_s,
            etcd_s: self.etcd_s - before.etcd_s,
            all_s: self.all_s - before.all_s,
            written_bytes: self.written_bytes - before.written_bytes,
            member_bytes: self.member_bytes - before.member_bytes,
            etcd_bytes: self.etcd_bytes - before.etcd_bytes,
        }
    }
}
