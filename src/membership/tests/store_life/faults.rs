//! What happens to the hosts, and what impatient operators do meanwhile.

use std::time::Duration;

use quorate_membership::change::Wish;

use crate::commands::has_node;
use crate::etcd::Op;
use crate::rules::Broken;
use crate::world::{Disk, World};

/// Hosts in a run, lost ones included.
const HOSTS_MAX: usize = 10;

impl World {
    /// One small step of anybody.
    pub fn stir(&mut self) -> Result<(), Broken> {
        let Some(at) = self.any(|host| host.is_on) else {
            return Ok(());
        };
        let passed = Duration::from_millis([20, 100, 500, 3000][self.below(4)]);
        self.hosts.iter_mut().for_each(|host| host.clock += passed);
        match self.below(16) {
            0 | 1 => self.survey(at),
            2 => self.archive(at),
            3 => self.node(at)?,
            4 => _ = self.append(at, None),
            5 => self.go_on_with_recovery(at),
            7 => _ = self.go_on_with_change(at),
            6 => self.deliver(),
            _ => self.turn(at, true)?,
        }
        Ok(())
    }

    /// A late request arrives, if its server still runs.
    pub fn deliver(&mut self) {
        if let Some((at, id, op)) = self.late.pop()
            && self.etcds.running(at).is_some_and(|data| data.id == id)
        {
            self.events += 1;
            self.say(at, format!("gets late: {op:?}"));
            self.etcds.apply(at, op);
        }
    }

    /// One fault or command.
    pub fn strike(&mut self) {
        let (Some(at), kind) = (self.any(|host| !host.is_lost), self.below(20)) else {
            return;
        };
        let is_on = self.hosts[at].is_on;
        self.events += 1;
        match kind {
            0..=2 if is_on => self.power_off(at),
            0..=5 => self.power_on(at),
            6 => {
                let side = self.below(2) as u8;
                self.say(at, format!("is on side {side}"));
                self.etcds.servers[at].side = side;
            }
            7 => self.heal(),
            8 if is_on => {
                self.say(at, "restarts its member");
                self.stop_member(at);
                self.start_member(at);
            }
            9 => {
                let image = self.image(at);
                self.hosts[at].images.push(image);
            }
            10 => self.strike_disk(at),
            11 => {
                self.say(at, "interrupts its command");
                (self.hosts[at].recovery, self.hosts[at].change) = (None, None);
            }
            12 if self.etcds.apply(at, Op::Alarm(true)) => self.say(at, "raises an alarm"),
            13 => self.hosts[at].clock += Duration::from_secs(3600), // it was suspended
            _ if has_node(&self.hosts[at]) => self.command(at),
            _ => {}
        }
        self.etcds.settle();
    }

    pub fn heal(&mut self) {
        self.trace.push("all are connected, and have room".to_owned());
        for server in &mut self.etcds.servers {
            (server.side, server.is_full) = (0, false);
        }
        self.events += 1;
        self.etcds.settle();
    }

    fn strike_disk(&mut self, at: usize) {
        match (self.below(4), self.hosts[at].images.last().cloned()) {
            (0, _) => {
                self.say(at, "has a full disk");
                self.etcds.servers[at].is_full = true;
            }
            (1, _) => {
                self.say(at, "has a flipped bit");
                let damage = self.etcds.new_id();
                self.etcds.servers[at]
                    .data
                    .iter_mut()
                    .for_each(|data| data.damage = damage);
            }
            (2, Some(image)) => {
                self.power_off(at);
                self.put_back(at, image);
                self.may_lose = true;
            }
            _ => {
                self.power_off(at);
                let Disk {
                    settings, is_removed, ..
                } = self.hosts[at].disk.clone();
                let empty = Disk {
                    settings,
                    is_removed,
                    ..Disk::default()
                };
                self.put_back(at, (empty, None));
            }
        }
    }

    fn command(&mut self, at: usize) {
        let members = self.hosts[at].disk.settings.members.clone();
        let ((name, former), has_space) = (&members[self.below(members.len())], self.hosts.len() < HOSTS_MAX);
        let new = self.new_address();
        match self.below(9) {
            0 | 1 if name == "w" && !self.shares_witnesses => self.hosts[at].change = None, // that would put it into the log
            0 | 1 => self.begin_change(at, name, Wish::Remove),
            2 if has_space && members.len() < 5 => {
                self.begin_change(at, &format!("n{}", self.addresses), Wish::Add(new))
            }
            3 if has_space => self.begin_change(at, name, Wish::Replace(new)),
            5 if has_space => self.begin_change(at, name, Wish::Replace(*former)),
            6 if self.shares_witnesses && has_space => self.begin_change(at, "w", Wish::AddWitness(new)),
            7 if self.shares_witnesses => self.begin_change(at, "w", Wish::Remove),
            4 => self.begin_recovery(at, true),
            _ => self.begin_recovery(at, false),
        }
    }
}
