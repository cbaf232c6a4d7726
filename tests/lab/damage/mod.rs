//! Disks that rot and run full, under a guest that reads all its data after each step.

mod lost;
mod matrix;
mod share;
pub mod site;

use std::fs;

use harness::hosts::Lab;
use harness::network::Layout;
use harness::shell::sh;

use crate::procedures::refuses;
use site::{Site, files_below, flip};

const IMAGE: &str = "door.guest/ledger.img";
/// The store soon gives up the checkpoint of a host that is away.
const FORGETFUL: &str = r"every_s = 1\nkeep = 2\nkeep_s = 0";

/// Host a is off until only the witness and b have the log that it lacks. Then b is lost.
fn lose_b_while_a_is_away(site: &mut Site, until: &str) {
    site.checkpoint(&["a", "b"]);
    site.lab.power_off("a");
    site.says("b", "one more host");
    site.works("b", "23");
    let has_backlog = |lab: &Lab| {
        // Keys would change the ledger. Frames only make the log longer.
        sh(&format!(
            "ip netns exec client ping -qfc 300 -w 1 -i 0.003 {} >/dev/null || true",
            harness::network::FLOATING[0]
        ));
        lab.try_on("c", &format!("ls /var/lib/quorate/door/door.store/backlog/{until}"))
            .is_ok()
    };
    site.lab.wait("the witness's backlog", has_backlog);
    (0..2).for_each(|_| site.checkpoint(&["b"]));
    site.works("b", "4");
    site.lab.power_off("b");
    site.lab.power_on("a");
}

#[test]
fn two_hosts_and_a_witness_lose_nothing() {
    let Some(mut site) = Site::start(2, FORGETFUL) else {
        return;
    };
    site.works("a", "01");
    flip(&site.file("a", IMAGE), 5000);
    site.works("a", "r");
    lose_b_while_a_is_away(&mut site, "*-*");
    site.works("a", "5");
    site.checkpoint(&["a"]);

    // Nobody can mend this now, and the guest must not see it.
    site.flip_page("a", 0);
    refuses(&site.lab, "a", "quorate backup /root/backups", "damaged");
    site.says("c", "blocks of its copy are damaged");
    flip(&site.file("a", IMAGE), 1_500_000);
    assert_eq!(site.ledger.press(&site.lab, "a", 'r'), "");
    site.lab.wait("a to refuse the read", |lab| {
        lab.try_on("a", "journalctl -u quorate@door | grep 'damaged in MiB 1'")
            .is_ok()
    });
    site.lab.power_on("b");
    site.heals();
    site.works("a", "6");
    site.has_sound_copy("a");
    site.lab.wait("the backlog to go", |_| {
        files_below(&site.file("c", "door/door.store/backlog")).is_empty()
    });
}

/// Hosts of which one has a file system of its own for the machine.
fn with_small_disk(host: &str, megabytes: u32) -> Option<Lab> {
    let mut lab = Lab::boot_all(Layout::Floating)?;
    let at = lab.root(host).join("var/lib/quorate");
    lab.power_off(host);
    sh(&format!(
        "mkdir -p {at:?}; mount -t tmpfs -o size={megabytes}m,mode=755 disk {at:?}"
    ));
    lab.power_on(host);
    lab.wait("a boot", |lab| {
        lab.try_on(host, "systemctl is-active -q multi-user.target").is_ok()
    });
    Some(lab)
}

#[test]
#[ignore = "make test-all"]
fn beyond_the_witnesss_bound_the_verdict_says_so_and_a_recovery_helps() {
    let Some(lab) = with_small_disk("c", 600) else { return };
    let mut site = Site::install(lab, 2, FORGETFUL);
    site.works("a", "01");
    let before = site.ledger.clone();
    lose_b_while_a_is_away(&mut site, "overrun");
    site.says("c", "has no room for the log");
    site.lab.wait("the check to fail", |lab| {
        lab.try_on("a", "quorate check --json")
            .is_err_and(|said| said.contains("only hosts that do not answer"))
    });
    refuses(&site.lab, "a", "quorate db recover --timeout 5", "--accept-data-loss");
    site.lab.on("a", "quorate db recover --accept-data-loss --timeout 5");
    site.ledger = before;
    site.works("a", "7");
}

#[test]
#[ignore = "make test-all"]
fn a_new_host_gets_sound_data_past_a_damaged_one() {
    let Some(mut site) = Site::start(3, "") else {
        return;
    };
    site.works("a", "01");
    site.checkpoint(&["a", "b"]);
    site.lab.exchange("c");
    let said = site.lab.on("b", "quorate node replace c");
    site.of_copy("a", ".index$").iter().for_each(|run| flip(run, 20));
    flip(&site.file("a", IMAGE), 5000);
    crate::hosts::join(&site.lab, &said, "c");
    site.heals();
    site.works("c", "2");
    // As at the first start after 0.3.0, which had no hashes.
    site.lab.on(
        "a",
        "systemctl stop quorate@door quorate-store@door; rm -r /var/lib/quorate/door/door.checks",
    );
    site.run("a");
    site.works("a", "3");
    site.has_sound_copy("a");
}

#[test]
fn the_only_host_outlives_a_full_disk_and_damage() {
    let Some(lab) = with_small_disk("a", 800) else { return };
    let mut site = Site::install(lab, 1, "every_s = 1");
    site.works("a", "01");
    site.checkpoint(&["a"]);
    history_gives_way(&mut site);
    let blocks = site.of_copy("a", ".blocks$").remove(0);
    fs::remove_file(&blocks).unwrap();
    site.lab.wait("the node to write it again", |_| blocks.exists());
    site.works("a", "r");

    site.of_copy("a", ".index$").iter().for_each(|run| flip(run, 6));
    site.has_sound_copy("a");
    site.works("a", "23");
    site.checkpoint(&["a"]);
    refuses(
        &site.lab,
        "a",
        "quorate backup mend /root/backups",
        "systemctl stop quorate@door",
    );
    site.lab.on("a", "systemctl stop quorate@door");
    flip(&site.file("a", IMAGE), 1_500_000);
    refuses(
        &site.lab,
        "a",
        "quorate backup /root/second --force",
        "damaged in MiB 1",
    );
    [0, 2].into_iter().for_each(|page| site.flip_page("a", page));
    refuses(
        &site.lab,
        "a",
        "quorate backup mend /root/backups",
        "lack 1 of the damaged blocks",
    );

    let said = site
        .lab
        .on("a", "quorate guest export /root/out --format raw --skip-damaged");
    assert!(!said.contains("are lost"), "the log gives that block again: {said}");
    assert!(fs::read(site.lab.root("a").join("root/out/door-disk0.raw")).unwrap() == site.ledger.disk);
    site.run("a");
    site.works("a", "r");
    site.heals();
}

#[test]
#[ignore = "make test-all"]
fn a_machine_that_begins_anew_may_have_another_image_under_the_same_name() {
    let Some(mut site) = Site::start(1, "") else {
        return;
    };
    site.lab.on("a", "systemctl stop quorate@door");
    site.lab.wait("the removal", |lab| {
        lab.try_on("a", "quorate db remove door --yes")
            .inspect_err(|why| eprintln!("{why}"))
            .is_ok()
    });
    site.lab
        .on("a", "cd /var/lib/quorate/door; rm -r door.copy door.log-id");
    site.ledger.disk[5000] ^= 1;
    fs::write(site.file("a", IMAGE), &site.ledger.disk).unwrap();
    site.run("a");
    site.boots();
}

fn history_gives_way(site: &mut Site) {
    let (filler, kept) = (site.file("a", "filler"), |site: &Site| {
        site.of_copy("a", "/checkpoint.").len()
    });
    for is_running in [true, false] {
        site.lab.wait("a history", |_| kept(site) > 4);
        if !is_running {
            site.stop("a");
        }
        sh(&format!(
            "head -c {}M /dev/zero >{filler:?} || true",
            if is_running { 300 } else { 800 }
        ));
        site.lab.on("a", "systemctl start --no-block quorate@door");
        site.lab.wait("the history to go", |_| kept(site) <= 2);
        fs::remove_file(&filler).unwrap();
        site.run("a");
        site.works("a", "r");
    }
}

/// The host that stops last has the only copy of the final checkpoint.
#[test]
#[ignore = "make test-all"]
fn a_final_checkpoint_that_rots_stops_nobody() {
    let Some(mut site) = Site::start(2, "") else { return };
    for (part, key) in [("/checkpoint.", "0"), (".index$", "1")] {
        site.works("a", key);
        site.checkpoint(&["a", "b"]);
        ["a", "b"].iter().for_each(|host| site.stop(host));
        for file in site.of_copy("b", part) {
            flip(&file, file.metadata().unwrap().len() - 20);
        }
        ["a", "b"].iter().for_each(|host| site.run(host));
        site.heals();
        site.works("b", "r");
    }
}

#[test]
#[ignore = "make test-all"]
fn a_member_finds_others_that_have_lost_their_certificates_and_history() {
    let Some(site) = Site::start(2, "every_s = 1") else {
        return;
    };
    for _ in 0..12 {
        matrix::make_payloads(&site, "a");
        site.checkpoint(&["a", "b"]);
    }
    for host in ["a", "b"] {
        site.lab.on(
            host,
            "cd /var/lib/quorate/door/door.store; rm -r tls; find payloads -type f -delete",
        );
    }
    for host in ["c", "a", "b"] {
        site.stop(host);
        site.run(host);
        site.heals();
    }
    site.lab.wait("a history that can be verified", |lab| {
        lab.try_on("a", "quorate log verify").is_ok()
    });
    site.heals();
}
