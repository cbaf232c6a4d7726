//! The CPU engine of all nodes crashes at one instruction of the guest: first in its direct block, and then in portable code, too.

use std::fs;

use harness::by_seed;
use harness::network::HOSTS;
use harness::shell::printed;
use skip::skip;

use crate::greedy::Site;
use crate::ledger::serves;
use crate::returning::wait_for_checkpoint;

/// What the guest's IDIV calls in a direct block, and in portable code.
const DIRECT: &str = "divide";
const PORTABLE: &str = "helper_idivq_EAX_x86_64";

impl Site {
    /// Restarts each node with a program in which these `functions` crash.
    fn break_engine(&self, functions: &[&str]) {
        let symbols = printed(&format!("nm {:?}", harness::program()));
        let address = |name: &&str| {
            let line = symbols.lines().find(|line| line.split(' ').nth(2) == Some(name));
            line.unwrap().split(' ').next().unwrap()
        };
        let addresses = Vec::from_iter(functions.iter().map(address)).join("\n");
        for host in HOSTS {
            fs::write(self.file(host, "traps"), &addresses).unwrap();
        }
        for host in self.lab.nodes {
            self.lab.on(host, "systemctl restart quorate@door");
            serves(&self.lab, host);
            self.says("any one host may fail\n");
        }
    }

    fn divide(&mut self) {
        self.press('e');
        self.count -= 1;
    }

    fn restarts(&self) -> Vec<String> {
        let of = |host: &&str| self.lab.on(host, "systemctl show -P NRestarts quorate@door");
        self.lab.nodes.iter().map(|host| of(host).trim().to_owned()).collect()
    }
}

#[test]
#[ignore = "make test-all"]
fn there_is_a_way_out() {
    let nodes = by_seed([3, 2]);
    if !machine::host_lacks_for_v3().is_empty() {
        return skip("this host has no x86-64-v3, and so no direct blocks");
    }
    let Some(mut site) = Site::start(nodes) else { return };
    let maps = fs::read_to_string(format!("/proc/{}/maps", site.executor_pid("a"))).unwrap();
    assert!(!maps.contains(" rwx"), "{maps}");

    site.press('x');
    // The BIOS divides, too. A backup makes a checkpoint, so that no node executes the boot again.
    site.lab.on("a", "quorate backup /root/backup");
    site.break_engine(&[DIRECT]);
    site.divide();
    site.lab.wait("each engine's crash", |lab| {
        let said = lab.on("a", "quorate check; true");
        lab.nodes
            .iter()
            .all(|host| said.contains(&format!("CPU engine on {host}")))
    });
    site.lab.wait("the guest's reboot", |_| site.shown().contains('!'));
    site.has_answered();
    site.press('x');
    site.has_answered();
    assert_eq!(site.restarts(), vec!["1"; nodes]);

    // Behind a checkpoint, the nodes use direct blocks again.
    site.lab.on(
        "a",
        "quorate config show | sed '/^sql_blocks = false/a every_s = 2' | quorate config apply -",
    );
    site.lab
        .nodes
        .iter()
        .for_each(|host| wait_for_checkpoint(&site.lab, host));
    site.break_engine(&[DIRECT, PORTABLE]);
    site.divide();
    site.says("the CPU engine has crashed");
    site.lab.nodes.iter().for_each(|host| serves(&site.lab, host));
    assert_eq!(site.restarts(), vec!["2"; nodes]);
    site.lab.on("b", "quorate reset");
    site.lab
        .wait("the boot", |lab| lab.status("a").is_some_and(|it| it.stopped.is_none()));
    site.press('x');
    site.has_answered();
    site.says("any one host may fail\n");
    site.lab.on("b", "quorate log verify");
    assert_eq!(site.restarts(), vec!["2"; nodes]);
}
