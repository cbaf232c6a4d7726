//! Backups on a real sshfs, which reports a failed write only when the file is closed.

use std::fs;

use harness::hosts::Lab;
use harness::network::Layout;
use harness::shell::sh;

use super::matrix::{HARMS, kind};
use super::site::{Site, files_below};
use crate::procedures::refuses;

const BACKUP: &str = "quorate backup /mnt/door --keep 1";
const VERIFY: &str = "quorate backup verify /mnt/door";

#[test]
fn an_older_backup_goes_only_for_one_that_restores() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    let (nas, share) = (lab.root("b").join("mnt"), lab.root("a").join("mnt"));
    ["a", "b", "c"].iter().for_each(|host| lab.power_off(host));
    // sshfs talks to the server through pipes, and ends when the lab unmounts it.
    sh(&format!(
        "mount -t tmpfs -o size=32m nas {nas:?}; cd {:?}; mkfifo pipe
        (/usr/lib/openssh/sftp-server <pipe | sshfs -f -o passive,dir_cache=no,attr_timeout=0,entry_timeout=0 :{nas:?} {share:?} >pipe) >sshfs.log 2>&1 &
        timeout 60 sh -c 'until mountpoint -q {share:?}; do sleep 0.1; done'",
        lab.folder.path()
    ));
    lab.power_on("a");
    lab.wait("a boot", |lab| {
        lab.try_on("a", "systemctl is-active -q multi-user.target").is_ok()
    });
    let mut site = Site::install(lab, 1, "every_s = 1");
    site.lab.on("a", "echo 'nas:/ /srv/nas nfs noauto' >>/etc/fstab");
    refuses(
        &site.lab,
        "a",
        "quorate backup /srv/nas/door",
        "/srv/nas is not mounted",
    );
    site.lab.on("a", BACKUP);

    site.works("a", "01");
    site.checkpoint(&["a"]);
    sh(&format!("cat /dev/zero >{nas:?}/other || true"));
    refuses(&site.lab, "a", BACKUP, "make room");
    site.lab
        .on("a", &format!("{VERIFY} && rm /mnt/other && {BACKUP} && {VERIFY}"));
    each_harm_is_found(&site, &nas);

    let foreign = "chunks/.DS_Store incoming/.DS_Store ._2027-01-01T00-00-00Z.backup notes.backup";
    let said = site.lab.on(
        "a",
        &format!("cd /mnt/door; touch {foreign}; {BACKUP} && {VERIFY} && ls {foreign}"),
    );
    assert_eq!(
        (said.matches("removed: ").count(), said.matches("sound").count()),
        (1, 1),
        "{said}"
    );
    crate::manual::destroy(&site.lab, "a");
    site.lab.on("a", "quorate restore /mnt/door");
    site.works("a", "2");
}

/// The largest file of each kind is harmed in each way. The next backup is sound all the same.
fn each_harm_is_found(site: &Site, nas: &std::path::Path) {
    let kinds = std::collections::BTreeSet::from_iter(files_below(nas).iter().map(|file| kind(nas, file)));
    assert_eq!(kinds.len(), 2, "{kinds:?}");
    for (wanted, harm) in kinds.iter().flat_map(|kind| HARMS.map(|harm| (kind, harm))) {
        let mut files = files_below(nas);
        files.sort_by_key(|file| file.metadata().unwrap().len());
        let file = files.iter().rfind(|file| kind(nas, file) == *wanted).unwrap();
        // These files never change, so another one stands for an older self.
        harm.apply(
            file,
            &fs::read(files.iter().find(|it| *it != file).unwrap()).unwrap(),
            1 << 20,
        );
        // `verify` sets a damaged chunk aside. A backup must also find one by itself.
        if (harm as usize).is_multiple_of(2) {
            assert!(site.lab.try_on("a", VERIFY).is_err(), "{wanted}: {harm:?}");
        }
        site.lab.on("a", &format!("{BACKUP} && {VERIFY}"));
    }
}
