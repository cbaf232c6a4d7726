//! Blocks that no host has any more.

use super::site::{Site, flip};
use super::{FORGETFUL, IMAGE};
use crate::hosts::join;
use crate::ledger::{IMAGE_BYTES, PAGE_BYTES};
use crate::procedures::refuses;

const SKIP: &str = "quorate db recover --skip-damaged --timeout 5";
const EXPORT: &str = "rm -rf /root/out; quorate guest export /root/out --format raw --skip-damaged";

/// The blocks at the `lost` offsets are zeroes.
fn exported_all_but(site: &Site, lost: &[usize]) {
    let mut expected = site.ledger.disk.clone();
    lost.iter().for_each(|at| expected[*at..][..4096].fill(0));
    assert!(std::fs::read(site.lab.root("a").join("root/out/door-disk0.raw")).unwrap() == expected);
}

/// Waits until the log cannot give again what the guest has written.
fn forget(site: &Site) {
    (0..4).for_each(|_| site.checkpoint(&["a"]));
}

/// The guest reads a damaged block, and never answers.
fn stumble(site: &mut Site) {
    assert_eq!(site.ledger.press(&site.lab, "a", 'r'), "");
    site.lab.on("a", "systemctl stop quorate@door");
}

/// Returns what the command says.
fn skip(site: &Site) -> String {
    let said = site.lab.on("a", &format!("{SKIP} --accept-data-loss"));
    refuses(&site.lab, "a", SKIP, "the store has a newer state");
    site.run("a");
    said
}

#[test]
fn the_last_of_three_hosts_gives_up_a_block_and_gets_company() {
    let Some(mut site) = Site::start(3, FORGETFUL) else {
        return;
    };
    site.works("a", "01");
    forget(&site);
    refuses(&site.lab, "a", SKIP, "systemctl stop quorate@door");
    site.lab.on("a", "systemctl stop quorate@door");
    refuses(&site.lab, "a", SKIP, "node b runs");
    site.run("a");
    site.heals();
    for host in ["c", "b", "a"] {
        site.lab.on(host, "systemctl stop quorate@door");
    }
    site.flip_page("a", 1);
    refuses(&site.lab, "a", SKIP, "no block that the guest needs is lost");

    site.flip_page("a", 1); // the command has mended it
    site.lab.exchange("b");
    site.lab.power_off("c");
    refuses(&site.lab, "a", SKIP, "would begin a new one");
    let lost = IMAGE_BYTES + PAGE_BYTES;
    assert!(skip(&site).contains(&format!("at offset {lost} of disk 0 are lost")));
    site.ledger.unreadable.push(lost);
    site.works("a", "2");
    site.lab.power_on("c");
    site.works("c", "3");
    join(&site.lab, &site.lab.on("a", "quorate node replace b"), "b");
    site.heals();
    site.works("b", "r");
    site.has_sound_copy("b");
    assert!(
        site.lab
            .on("b", "quorate guest export /root/out")
            .contains(&format!("at offset {lost} are lost"))
    );
    site.works("b", "1");
}

#[test]
#[ignore = "make test-all"]
fn one_lost_block_costs_one_block_wherever_it_lies() {
    let Some(mut site) = Site::start(1, "") else { return };
    site.checkpoint(&["a"]);
    site.works("a", "01");
    site.lab
        .on("a", "quorate backup /root/backups && systemctl stop quorate@door");
    site.flip_page("a", 0);
    site.lab.on("a", "quorate backup mend /root/backups");
    site.run("a");
    site.works("a", "r");

    site.set(FORGETFUL);
    site.flip_page("a", 0);
    site.works("a", "0");
    forget(&site);
    site.flip_page("a", 1);
    flip(&site.file("a", IMAGE), 40 * PAGE_BYTES as u64);
    stumble(&mut site);
    let said = site.lab.on("a", EXPORT);
    assert_eq!(said.matches("are lost").count(), 2, "{said}");
    exported_all_but(&site, &[40 * PAGE_BYTES, IMAGE_BYTES + PAGE_BYTES]);
    refuses(&site.lab, "a", SKIP, "--accept-data-loss");
    assert!(skip(&site).contains("the guest goes back by"));
    site.ledger.unreadable = vec![40 * PAGE_BYTES, IMAGE_BYTES + PAGE_BYTES];
    site.works("a", "z1"); // the last key may have been in the entry that was given up

    site.lab.on("a", "quorate snapshot create one");
    site.works("a", "0");
    forget(&site);
    site.lab.on("a", "systemctl stop quorate@door");
    site.flip_block("a", false, 0x6000);
    assert!(skip(&site).contains("the guest is reset"));
    site.ledger.keys = 0;
    site.ledger.boots(&site.lab);
    site.works("a", "2");
    assert!(site.lab.on("a", "quorate snapshot list").contains("one"));

    site.lab.on("a", "quorate snapshot create two");
    site.checkpoint(&["a"]);
    let slot = site.slot("a", true, IMAGE_BYTES + 2 * PAGE_BYTES);
    site.works("a", "2");
    forget(&site);
    site.lab.on("a", "systemctl stop quorate@door");
    site.flip_slot("a", slot);
    assert!(skip(&site).contains("so all are deleted"));
    site.works("a", "r");
}

#[test]
#[ignore = "make test-all"]
fn a_lost_block_and_a_silent_host_cost_no_further_block() {
    let Some(mut site) = Site::start(3, FORGETFUL) else {
        return;
    };
    site.works("a", "01");
    forget(&site);
    site.lab
        .on("a", "quorate config show | sed '/^keep/d' | quorate config apply -");
    site.heals();
    site.lab.power_off("c");
    site.works("a", "2");
    site.checkpoint(&["a", "b"]);
    for (host, pages) in [("b", 1..2), ("a", 0..2)] {
        site.lab.on(host, "systemctl stop quorate@door");
        pages.for_each(|page| site.flip_page(host, page));
    }
    site.lab.on("a", EXPORT);
    exported_all_but(&site, &[IMAGE_BYTES + PAGE_BYTES]);
    // Now only the archive has the log, and the copy what b has sent.
    site.lab.power_off("b");
    site.flip_page("a", 2);
    site.lab.on("a", EXPORT);
    exported_all_but(&site, &[IMAGE_BYTES + PAGE_BYTES]);
}
