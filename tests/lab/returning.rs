//! A host that has lost its `state_dir` needs only its keys and one running peer, however old its files are.

use harness::by_seed;
use harness::hosts::Lab;
use harness::network::number;
use harness::shell::sh;

use crate::changes::{start, wait_until_protected};
use crate::hosts::join;
use crate::ledger::serves;
use crate::outages::{STATE, answer};

/// Returns when the `host` has a new checkpoint, so that nobody starts from the log's beginning.
pub fn wait_for_checkpoint(lab: &Lab, host: &str) {
    let now = lab.status(host).unwrap().committed;
    lab.wait("a checkpoint", |lab| {
        let checkpoint = lab.status(host).and_then(|status| status.checkpoint);
        checkpoint.is_some_and(|checkpoint| checkpoint.index > now)
    });
}

/// The `host` loses all but its settings, and must serve again.
pub fn loses_its_state(lab: &mut Lab, host: &str) {
    let shown = lab.on(host, "quorate config show");
    lab.power_off(host);
    sh(&format!(
        "find {:?} -mindepth 1 -delete",
        lab.root(host).join(&STATE[1..])
    ));
    lab.power_on(host);
    serves(lab, host);
    lab.wait("the settings in force", |lab| {
        lab.on(host, "quorate config show") == shown
    });
    wait_until_protected(lab, host);
}

/// The same program with another hash.
fn change_firmware(lab: &Lab) {
    let edit = "EDITOR='sed -i s,^firmware.*,firmware=\\\"/root/freertos.elf\\\",' quorate config edit";
    lab.on(
        "a",
        &format!("echo >>/root/freertos.elf; quorate guest stop --force && {edit} && quorate guest start"),
    );
}

fn readdress(lab: &Lab, host: &str) {
    let [old, new] = [0, 30].map(|more| format!("10.9.0.{}", number(host) + more));
    let promote = "echo 1 >/proc/sys/net/ipv4/conf/m0/promote_secondaries";
    lab.on(host, &format!("{promote}; ip addr add {new}/24 dev m0"));
    for on in [host]
        .into_iter()
        .chain((!lab.nodes.contains(&host)).then_some("a"))
        .rev()
    {
        lab.on(on, &format!("quorate node readdress {host}={new}"));
    }
    lab.on(host, &format!("ip addr del {old}/24 dev m0"));
}

fn keep_few_checkpoints(lab: &Lab) {
    let edit = "quorate config show | sed '/^\\[checkpoint/a every_s = 2\\nkeep = 2\\nkeep_s = 0' >/root/new.toml";
    lab.on("a", &format!("{edit}; quorate config apply /root/new.toml"));
}

#[test]
fn a_node_returns_when_the_others_have_new_addresses() {
    let Some(mut lab) = by_seed([|| start(2), Lab::start_beside_database])() else {
        return;
    };
    keep_few_checkpoints(&lab);
    for host in ["b", "c"] {
        readdress(&lab, host);
        wait_until_protected(&lab, "a");
    }
    (0..3).for_each(|_| wait_for_checkpoint(&lab, "b"));
    let before = answer(&lab);
    loses_its_state(&mut lab, "a");
    lab.power_off("b");
    assert!(answer(&lab) > before);
}

/// The files of a have no key of a present node, and those of b name an image that no host has.
#[test]
#[ignore = "make test-all"]
fn a_node_returns_when_the_other_hosts_and_the_image_were_replaced() {
    let Some(mut lab) = start(3) else { return };
    keep_few_checkpoints(&lab);
    for host in ["b", "c"] {
        change_firmware(&lab);
        lab.exchange(host);
        join(&lab, &lab.on("a", &format!("quorate node replace {host}")), host);
        wait_until_protected(&lab, "a");
    }
    let count_files = |lab: &Lab| lab.on("c", &format!("ls {STATE}/door.files | wc -l"));
    (0..3).for_each(|_| wait_for_checkpoint(&lab, "b"));
    assert_eq!(count_files(&lab), "1\n");
    let before = answer(&lab);
    for host in ["b", "a"] {
        loses_its_state(&mut lab, host);
    }
    lab.power_off("c");
    assert!(answer(&lab) > before);
}
