//! What the users of a Debian PC see after outages, and docs/how-to/outages.md. Host d is an office's computer, with real time.

use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use harness::hosts::Lab;
use harness::lab::{built, debian_on, rounds};
use harness::network::{FLOATING, HOSTS, Layout, set_silent};
use harness::webhook::Webhook;

use crate::events::{MINUTE, add_targets, recorded};
use crate::manual::steps;
use crate::outages::{answer, wait_for_boot};

const PAGE: &str = "how-to/outages";
const PACKAGES: &str = "nut,krb5-kdc,krb5-admin-server,mosquitto-clients,openssh-client";
/// The broker drops a client that is silent for one and a half times that.
const KEEPALIVE_S: u64 = 10;
/// For whoever asks again and again.
const SOON: &str = "-o ConnectTimeout=3";

/// Neither side corrects for a wrong clock, and the KDC allows five seconds instead of five minutes.
const KRB5_CONF: &str =
    "[libdefaults]\ndefault_realm = LAB\nkdc_timesync = 0\nclockskew = 5\n[realms]\nLAB = {\nkdc = 10.9.0.14\n}\n";

/// chrony only slews, as Debian's does after its first three updates. Our own program would set the clock by the RTC.
/// Without udev, the agent needs the name of its port.
const IN_GUEST: &str = r#"set -e
sed -i 's/ minpoll.*maxsamples 4//; s/"makestep 1 -1"//' /usr/lib/quorate/time
printf 'listener 1883\nallow_anonymous true\nuser root\nlog_dest file /var/log/mosquitto\n' >/etc/mosquitto.conf
echo '::respawn:/usr/sbin/mosquitto -c /etc/mosquitto.conf' >>/etc/inittab
port=$(basename $(dirname $(grep -l org.qemu.guest_agent.0 /sys/class/virtio-ports/*/name)))
echo "::respawn:/usr/sbin/qemu-ga -t /run -p /dev/$port" >>/etc/inittab
sed -i /quorate-clock/d /etc/inittab
kill -HUP 1; pkill chronyd; sync
while pidof quorate-clock; do sleep 1; done"#;

struct Office {
    lab: Lab,
    hook: Webhook,
}

impl Office {
    fn start() -> Option<Office> {
        debian_on("pc-x86-64");
        let programs = built("tests/guests/debian/services");
        let mut lab = Lab::boot_with(Layout::Floating, PACKAGES)?;
        let key = harness::pc::install(&mut lab, "");
        lab.timeout = 3 * MINUTE;
        lab.add_host("d");
        lab.copy("d", &programs, "services.tar");
        for host in ["b", "d"] {
            std::fs::create_dir(lab.root(host).join("root/.ssh")).ok();
            lab.copy(host, &key, ".ssh/id_ed25519");
            let options = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\nConnectTimeout 90\n";
            std::fs::write(lab.root(host).join("root/.ssh/config"), options).unwrap();
        }
        std::fs::write(lab.root("d").join("etc/krb5.conf"), KRB5_CONF).unwrap();
        let hook = add_targets(&lab, "ops");
        let office = Office { lab, hook };
        office.wait_for_guest();
        let (guest, lab) = (FLOATING[0], &office.lab);
        lab.on(
            "d",
            &format!(
                "set -e; ssh {guest} tar -xC / </root/services.tar; ssh {guest} 'cat >/etc/krb5.conf' </etc/krb5.conf
                 kdb5_util create -s -P master; kadmin.local addprinc -pw secret +requires_preauth ann; systemctl restart krb5-kdc
                 systemd-run -p Restart=always -p StartLimitIntervalSec=0 mosquitto_sub -h {guest} -i sensor -k {KEEPALIVE_S} -t all"
            ),
        );
        office.run(IN_GUEST);
        office.wait_for_status("answers; the guest's host name is");
        Some(office)
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        std::fs::write(self.lab.root("d").join("root/script"), script).unwrap();
        self.lab.try_on("d", &format!("ssh {} sh </root/script", FLOATING[0]))
    }

    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    fn wait_for_guest(&self) {
        let probe = format!("ssh {SOON} {} true", FLOATING[0]);
        self.lab.wait("the guest", |lab| lab.try_on("d", &probe).is_ok());
    }

    fn wait_for_status(&self, text: &str) -> String {
        let status = || self.lab.try_on("a", "quorate status").unwrap_or_default();
        self.lab.wait(text, |_| status().contains(text));
        status()
    }

    fn boot_id(&self) -> String {
        self.run("cat /proc/sys/kernel/random/boot_id")
    }

    /// The most that the guest's wall clock can be wrong by. Only a quick answer makes that small.
    fn clock_error_s(&self) -> Option<f64> {
        let said = format!("ssh {SOON} {} 'read line; date +%s.%N'", FLOATING[0]);
        let both = self
            .lab
            .try_on(
                "d",
                &format!("(sleep 2; date +%s.%N >&3; echo) 3>/root/asked | {said}; cat /root/asked"),
            )
            .ok()?;
        let after = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        let [shown, before] = Vec::from_iter(both.lines().filter_map(|it| it.parse::<f64>().ok()))
            .try_into()
            .ok()?;
        Some((shown - before).abs().max((shown - after).abs()))
    }

    /// The switch has no power for so long.
    fn pause(&self, length: Duration) {
        HOSTS.iter().for_each(|host| set_silent(Layout::Floating, host, true));
        sleep(length);
        HOSTS.iter().for_each(|host| set_silent(Layout::Floating, host, false));
    }

    fn is_all_well(&self, after: &str) {
        self.lab.wait_answering(FLOATING[0]);
        let back = Instant::now();
        while !self.clock_error_s().is_some_and(|it| it < 2.0) {
            assert!(
                back.elapsed() < MINUTE,
                "{after}: {}",
                self.lab.on("a", "quorate status")
            );
        }
        eprintln!(
            "{after}: the clock is right {:?} after the first answer",
            back.elapsed()
        );
        self.run("echo secret | kinit ann");
        let of_sensor = || self.run("grep sensor /var/log/mosquitto");
        let sensor = "ss -Htn state established dport = 1883";
        self.lab.wait("the MQTT client", |lab| {
            // A client that is about to give up has an unanswered ping.
            let before = (lab.on("d", sensor), of_sensor());
            sleep(Duration::from_secs(KEEPALIVE_S + 2));
            !before.0.is_empty() && before == (lab.on("d", sensor), of_sensor())
        });
        let connected = of_sensor();
        assert!(back.elapsed() < MINUTE + MINUTE / 4, "{after}: {connected}");
        sleep(Duration::from_secs(3 * KEEPALIVE_S));
        assert_eq!(of_sensor(), connected, "{after}");
    }

    fn lose_all_power(&mut self) {
        HOSTS.iter().for_each(|host| self.lab.power_off(host));
        sleep(Duration::from_secs(20));
        HOSTS.iter().for_each(|host| self.lab.power_on(host));
    }

    fn wait_until_told(&self, event: &str) {
        self.lab.wait(event, |_| self.hook.has_told("ops", event));
    }
}

#[test]
#[ignore = "make test-all"]
fn clients_and_clock_are_well_after_pauses_and_the_loss_of_all_power() {
    let Some(mut office) = Office::start() else { return };
    let boot = office.boot_id();
    office.pause(Duration::from_secs(5));
    office.is_all_well("a short pause");
    office.lose_all_power();
    office.is_all_well("the loss of all power");
    office.lab.on(
        "b",
        "quorate snapshot create old && sleep 15 && quorate snapshot revert old",
    );
    office.is_all_well("a revert");
    assert_eq!(office.boot_id(), boot);
    assert_eq!(recorded(&office.lab, "a", "guest-clock"), 0);

    office.run("sed -i /qemu-ga/d /etc/inittab; kill -HUP 1; sleep 1; ! pgrep qemu-ga");
    office.pause(Duration::from_secs(90));
    office.wait_until_told("guest-clock");
    assert!(office.run("! echo secret | kinit ann 2>&1").contains("Clock skew"));
    let checked = office.lab.on("c", "quorate check --plugin; test $? = 1");
    assert!(checked.contains("the guest's clock is"), "{checked}");
    office.run("qemu-ga -d -t /run -p /dev/vport*p1");
    office.wait_until_told("guest-clock-right");
    office.run("echo secret | kinit ann");
}

/// The pause is longer than any that the guest's clock makes up for, and than Linux retransmits on a TCP connection.
#[test]
#[ignore = "make test-all"]
fn clients_and_clock_are_well_after_a_long_pause() {
    let Some(office) = Office::start() else { return };
    office.pause(16 * MINUTE * u32::try_from(rounds(1)).unwrap());
    office.is_all_well("a long pause");
}

#[test]
#[ignore = "make test-all"]
fn the_guest_is_started_checked_and_reset() {
    let Some(mut office) = Office::start() else { return };
    let status = office.wait_for_status("/ (ext4)");
    assert!(status.contains("10.77.0.2") && status.contains(FLOATING[0]), "{status}");
    office.run("head -c 40M /dev/urandom >/large; sync; rm /large; sync");
    let trimmed: serde_json::Value = serde_json::from_str(&office.lab.on("c", "quorate guest trim --json")).unwrap();
    let freed = trimmed["written_bytes_before"].as_u64().unwrap() - trimmed["written_bytes"].as_u64().unwrap();
    assert!(freed > 30 << 20, "{trimmed}");

    let check = "[guest.check]\ntype = 'tcp'\nport = 1883\nreset_after_s = 70";
    office.lab.on(
        "b",
        &format!("cd; quorate config show >new; echo \"{check}\" >>new; quorate config apply new"),
    );
    office.wait_for_status("TCP port 1883 answers");
    let boot = office.boot_id();
    office.run(
        "echo 'Kernel panic - not syncing: only words' >/dev/console; cp /etc/inittab /etc/kept; sync
                sed -i /mosquitto/d /etc/inittab; kill -HUP 1; sleep 1; mv /etc/kept /etc/inittab; sync",
    );
    let status = office.wait_for_status("service is down");
    assert!(
        status.starts_with("door: the guest's service is down (TCP port 1883, connection refused)"),
        "{status}"
    );
    office.lab.on("c", "quorate check --plugin; test $? = 2");
    office.lab.on(
        "c",
        "quorate wait --timeout 60 2>&1 | grep \"warning: door: the guest's service\"",
    );
    office.wait_until_told("service-down");
    office.wait_for_status("TCP port 1883 answers");
    office.wait_for_guest();
    assert_ne!(office.boot_id(), boot);
    let count = |event| recorded(&office.lab, "b", event);
    assert_eq!([count("guest-restart"), count("guest-panic")], [1, 0]);

    // Otherwise the next fault belongs to the same incident.
    office.wait_until_told("service-up");
    drop(office.try_run("poweroff"));
    let status = office.wait_for_status("the guest is off");
    assert!(
        status.starts_with("door: the guest is off, because it has turned itself off"),
        "{status}"
    );
    office.wait_until_told("guest-down");
    office.lab.on("c", "quorate check --plugin; test $? = 2");
    office.lose_all_power();
    office.wait_for_guest();
    office.is_all_well("a start after an outage");
    office.wait_until_told("guest-up");

    office.lab.on("b", "quorate guest stop");
    office.lose_all_power();
    HOSTS.iter().for_each(|host| wait_for_boot(&office.lab, host));
    office.lab.settle();
    let status = office.lab.on("a", "sleep 3; quorate status");
    assert!(
        status.starts_with("door: the guest is off, because an operator"),
        "{status}"
    );
    office.lab.on("c", "quorate check --plugin; test $? = 1");
    assert_eq!(recorded(&office.lab, "b", "guest-down"), 1);
}

fn a_replay_is_shown_with_the_time_that_is_left(office: &mut Office) {
    office.run("timeout 100 sh -c 'while :; do head -c 80M /dev/urandom >/dev/shm/x; done' >/dev/null 2>&1 &");
    sleep(Duration::from_secs(20));
    let age_ms = |lab: &Lab| lab.status("a")?.checkpoint?.age_ms;
    office
        .lab
        .wait("work since the checkpoint", |lab| age_ms(lab) > Some(15_000));
    office.lose_all_power();
    let all = "quorate status | head -n 1; systemctl show -P StatusText quorate@door; quorate check; quorate wait --timeout 1 2>&1; true";
    let shown = std::cell::RefCell::new(String::new());
    office.lab.wait("the replay", |lab| {
        let is_timed = lab
            .try_on("a", "quorate status")
            .is_ok_and(|it| it.contains("replaying") && it.contains(" left"));
        is_timed && shown.replace(lab.on("a", all)).is_empty()
    });
    let shown = shown.take();
    let lines = Vec::from_iter(shown.lines().map(|it| it.contains("replaying the log")));
    assert!(
        lines[0] && lines[1] && lines[lines.len() - 3..].contains(&true),
        "{shown}"
    );
    assert!(!shown.contains("repair") && !shown.contains("WRONG"), "{shown}");
    eprintln!("{shown}");
    office.wait_for_guest();
}

fn one_command_adds_a_nic_also_for_a_host_that_is_off(office: &mut Office) {
    let [add] = steps("how-to/network", "Several NICs");
    office.lab.power_off("c");
    for _ in 0..2 {
        office.lab.on("b", &add);
    }
    office.run("echo 1 >/sys/bus/pci/rescan; sleep 2; ip link set eth1 up");
    let shown: toml::Table = office.lab.on("a", "quorate config show").parse().unwrap();
    let [_, new] = &shown["network"].as_array().unwrap()[..] else {
        panic!("{shown}")
    };
    let [own, gateway] = ["guest", "gateway"].map(|key| new[key].as_str().unwrap());
    office.run(&format!(
        "ip address add {own} dev eth1; ip rule add from {own} table 7; ip route add default via {gateway} table 7"
    ));
    office.lab.wait_answering("10.9.0.52");
    office.lab.power_on("c");
    wait_for_boot(&office.lab, "c");
    office.lab.settle();
    office.lab.reboot("a");
    wait_for_boot(&office.lab, "a");
    office.lab.on("c", "quorate wait --any --timeout 90 && quorate check");
    for host in HOSTS {
        office.lab.on(host, "quorate wait --timeout 90 && quorate node drain");
        office.lab.wait_answering("10.9.0.52");
        office.lab.on(host, "quorate node undrain");
    }
}

fn one_file_comes_out_of_a_backup(office: &Office) {
    let [back_up] = steps("how-to/backups", "Back up");
    let [fetch] = steps("how-to/backups", "Get one file back");
    office.run("mkdir -p /srv; echo precious >/srv/report.odt");
    office.lab.on("b", &back_up);
    office.run("rm /srv/report.odt");
    crate::manual::at_terminal(&office.lab, "b", &fetch, "door-old").unwrap();
    assert_eq!(
        office.lab.on("b", "cat /root/report.odt; ls /etc/quorate"),
        "precious\ndoor\n"
    );
    office.run("test ! -e /srv/report.odt");
}

#[test]
#[ignore = "make test-all"]
fn a_ups_shuts_the_hosts_down_and_the_guest_goes_on_with_the_power() {
    let Some(mut lab) = Lab::boot_with(Layout::Floating, PACKAGES) else {
        return;
    };
    lab.install();
    let [primary, secondary] = steps(PAGE, "Shut down on a UPS");
    let battery = lab.root("a").join("etc/nut/battery.dev");
    let set_ups = |status: &str| std::fs::write(&battery, format!("ups.status: {status}\n")).unwrap();
    set_ups("OL");
    lab.on(
        "a",
        &primary
            .replace("usbhid-ups", "dummy-ups")
            .replace("= auto", "= battery.dev"),
    );
    for host in ["b", "c"] {
        lab.on(host, &secondary.replace("10.9.0.1 ", "10.9.0.11 "));
    }
    lab.wait("three monitors", |lab| {
        lab.try_on("a", "upsc -c ups@127.0.0.1")
            .is_ok_and(|it| it.lines().count() == 3)
    });
    let before = answer(&lab);
    lab.survives(FLOATING[0], "the battery is low", |lab, _, _| {
        set_ups("OB LB");
        let warned = Instant::now();
        lab.wait("the shutdown", |lab| !HOSTS.iter().any(|host| lab.is_on(host)));
        eprintln!("all hosts are off after {:?}", warned.elapsed());
        assert!(warned.elapsed() < 2 * MINUTE, "a battery warns two minutes ahead");
        set_ups("OL");
        HOSTS.iter().for_each(|host| lab.power_off(host));
        HOSTS.iter().for_each(|host| lab.power_on(host));
    });
    assert_eq!(answer(&lab), before + 1);
    lab.on("b", "quorate wait --any --timeout 90");
    let boots = harness::webhook::events(&lab.on("b", "quorate events --json"), "host-boot b");
    assert_eq!(boots[0]["was_shut_down"], true);
}

#[test]
#[ignore = "make test-all"]
fn a_file_is_fetched_a_nic_is_added_and_a_replay_is_shown() {
    let Some(mut office) = Office::start() else { return };
    one_file_comes_out_of_a_backup(&office);
    one_command_adds_a_nic_also_for_a_host_that_is_off(&mut office);
    a_replay_is_shown_with_the_time_that_is_left(&mut office);
}
