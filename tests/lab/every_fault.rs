//! One LDAP connection to Debian on three bare hosts, through every fault of a host, its cable and its disk.

use std::time::{Duration, Instant};

use harness::disk::Disk;
use harness::hosts::{Lab, TIMEOUT};
use harness::lab::guests::{debian, directory_client, python};
use harness::network::{FLOATING, HOSTS, Layout, set_silent};
use quorate_demo::client::connect;
use quorate_demo::debian::Boot;
use quorate_demo::transactions::{Client, Transcript};
use quorate_store::etcd::status::MemberState;

const BOOTS_WITHIN: Duration = Duration::from_secs(900);
const TRANSACTIONS: usize = 100;

struct Site {
    client: Client,
    disks: [Disk; 3],
    lab: Lab,
}

fn goes_on(client: &Client) {
    let (before, begun) = (client.done(), Instant::now());
    while client.done() < before + TRANSACTIONS {
        assert!(
            client.alive() && begun.elapsed() < 2 * TIMEOUT,
            "{:?}",
            client.said().last()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Site {
    fn start() -> Option<Site> {
        let (mut guest, _) = (debian().settings(Boot::Services, None), python());
        let mut lab = Lab::boot_all(Layout::Floating)?;
        let disks = HOSTS.map(|host| {
            lab.power_off(host);
            let image = lab.folder.path().join(format!("{host}.img"));
            let disk = Disk::new(image, lab.root(host).join("var/lib/quorate/door"));
            lab.power_on(host);
            disk
        });
        let files: Vec<String> = guest
            .split('"')
            .filter(|it| it.starts_with('/'))
            .map(String::from)
            .collect();
        for (number, file) in files.iter().enumerate() {
            lab.copy("a", file.as_ref(), &number.to_string());
            guest = guest.replace(file, &number.to_string());
        }
        std::fs::write(lab.root("a").join("root/guest.toml"), guest.replace("[[guest.", "[[")).unwrap();
        let runs = |lab: &Lab, host| lab.try_on(host, "systemctl is-active -q multi-user.target").is_ok();
        lab.wait("the hosts to boot", |lab| HOSTS.iter().all(|host| runs(lab, host)));
        lab.install();
        let begun = Instant::now();
        while connect((FLOATING[0].parse::<std::net::IpAddr>().unwrap(), 389).into()).is_err() {
            assert!(begun.elapsed() < BOOTS_WITHIN, "{}", lab.describe());
            std::thread::sleep(Duration::from_secs(1));
        }
        let client = directory_client(FLOATING[0]);
        goes_on(&client);
        Some(Site { client, disks, lab })
    }

    fn leader(&self) -> usize {
        let members = self.lab.status("a").unwrap().store_members;
        members.iter().position(|it| it.state == MemberState::Leader).unwrap()
    }

    fn power_off(&mut self, at: usize) {
        self.lab.power_off(HOSTS[at]);
        self.disks[at].lose_power();
    }

    /// The client goes on after `strike`, and all hosts serve again after `mend`.
    fn survives(&mut self, what: &str, strike: impl FnOnce(&mut Site), mend: impl FnOnce(&mut Site)) {
        let begun = Instant::now();
        strike(self);
        goes_on(&self.client);
        let (struck, mended) = (self.longest_wait(begun), Instant::now());
        mend(self);
        self.lab.settle();
        goes_on(&self.client);
        eprintln!(
            "{what}: the client waited {struck:.1?}, and {:.1?} afterwards",
            self.longest_wait(mended)
        );
    }

    fn longest_wait(&self, since: Instant) -> Duration {
        let (said, errors) = (self.client.said(), String::new());
        Transcript { said, errors }.longest_gap(Some(since))
    }
}

#[test]
#[ignore = "make test-all"]
fn one_ldap_connection_lives_and_every_acknowledged_write_is_found() {
    let Some(mut site) = Site::start() else { return };
    let silent = |host, is_silent| move |_: &mut Site| set_silent(Layout::Floating, host, is_silent);
    let signal = |host, name| move |site: &mut Site| drop(site.lab.on(host, &format!("kill -s {name} -- -1")));
    site.survives("no fault", |_| (), |_| ());
    for (at, host) in HOSTS.into_iter().enumerate() {
        site.survives(
            &format!("{host} loses its power"),
            |site| site.power_off(at),
            |site| site.lab.power_on(host),
        );
        site.survives(
            &format!("{host} loses its cable"),
            silent(host, true),
            silent(host, false),
        );
        site.survives(&format!("{host} hangs"), signal(host, "STOP"), signal(host, "CONT"));
    }
    let host = HOSTS[site.leader()];
    site.survives("etcd's leader is alone", silent(host, true), silent(host, false));
    let host = HOSTS[site.leader()];
    site.survives("the leader hangs", signal(host, "STOP"), signal(host, "CONT"));
    let at = site.leader();
    let fill = |site: &mut Site| {
        site.disks[at].fill(true);
        let members = |lab: &Lab| lab.status(HOSTS[(at + 1) % 3]).map(|status| status.store_members);
        site.lab.wait("its etcd to fail", |lab| {
            members(lab).is_some_and(|it| !it[at].state.is_up())
        });
    };
    site.survives("the leader's disk is full", fill, |site| site.disks[at].fill(false));
    let at = site.leader();
    let slow = |Site { client, disks, .. }: &mut Site| disks[at].slow_during(|| (0..3).for_each(|_| goes_on(client)));
    site.survives("the leader's disk is slow", slow, |_| ());
    let empty = |site: &mut Site| {
        site.disks[1].replace();
        site.lab.power_on("b");
    };
    site.survives("b comes back with an empty disk", |site| site.power_off(1), empty);
    let outage = |site: &mut Site| {
        HOSTS.iter().for_each(|host| site.lab.power_off(host));
        site.disks.iter().for_each(Disk::lose_power);
        HOSTS.iter().for_each(|host| site.lab.power_on(host));
    };
    site.survives("all lose their power", outage, |_| ());

    let transcript = site.client.finish();
    let (transactions, acknowledged, found) = transcript.counts();
    eprintln!("{transactions} transactions, {found:?} of {acknowledged} writes found");
    assert_eq!((transcript.broken(), found), (None, Some(acknowledged)));
    site.lab.on("b", "quorate log verify");
}
