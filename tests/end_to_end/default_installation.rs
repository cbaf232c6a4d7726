//! What users install: three hosts on one switch, the built-in store, and Debian on a PC with x86-64-v3 and two vCPUs.

use std::io::{Write, read_to_string};
use std::net::{Ipv4Addr, Shutdown, TcpStream};

use crate::checkpoints::{assert_unbroken, goes_on};
use harness::lab::gray::{portable_tls_on, start_wrapped};
use harness::lab::guests::{directory_client, in_default_guest};
use harness::lab::{Lab, Setup, TIMEOUT, ip, python};
use quorate_demo::mail::{BUCKET, once};
use quorate_demo::s3::{self, S3};
use quorate_demo::topology::switch::{CLIENT, CLIENT_NIC, FLOATING};
use quorate_demo::topology::{inside, node};
use quorate_demo::transactions::{Client, MAIL, Transcript};

use crate::open_grants::wait_until_open;

const SMALL_MAIL_BYTES: &str = "10000";
/// The client sends it in pieces, with pauses that add up to more than half a second.
const LARGE_MAIL_BYTES: u64 = 4_000_000;

/// Gives the client's host a further address, which the hosts reach through the switch.
fn add_to_client(address: Ipv4Addr) {
    ip("client", &["addr", "add", &format!("{address}/32"), "dev", CLIENT_NIC]);
    for index in 0..3 {
        ip(
            &node(index),
            &["route", "add", &address.to_string(), "via", &CLIENT.to_string()],
        );
    }
}

fn bring_back(lab: &mut Lab, host: usize) {
    lab.power_on(host);
    lab.cluster.wait_members().unwrap();
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    wait_until_open(lab); // the PC's timers run in repeats, also on the node that was restored
    lab.assert_digests_equal();
}

fn directory_outlives_a_host(lab: &mut Lab) {
    let client = directory_client(&FLOATING.to_string());
    goes_on(lab, &client, 20);
    let host = lab.gather_roles();
    lab.power_off(host);
    goes_on(lab, &client, 50);
    let (acknowledged, found) = assert_unbroken(&client.finish());
    assert_eq!(found, Some(acknowledged), "every acknowledged write is there");
    bring_back(lab, host);
}

/// The host dies in the middle of the only large message. Returns the transcript, and that host.
fn send_mail_and_lose_a_host(lab: &mut Lab) -> (Transcript, usize) {
    let host = lab.gather_roles();
    let logged_bytes = |lab: &Lab| lab.cluster.status(host).unwrap().log_bytes;
    let (address, large, before) = (FLOATING.to_string(), LARGE_MAIL_BYTES.to_string(), logged_bytes(lab));
    let mut arguments = vec![&address, "25", "a@client.example", "b@example.org", &large];
    arguments.extend([SMALL_MAIL_BYTES; 100]);
    let client = Client::start(&python(), MAIL, &arguments).unwrap();
    lab.wait("a part of the mail", || {
        logged_bytes(lab) > before + LARGE_MAIL_BYTES / 10
    });
    assert_eq!(client.done(), 0, "the mail is under way");
    lab.power_off(host);
    goes_on(lab, &client, 2);
    (client.finish(), host)
}

fn mail_outlives_a_host(lab: &mut Lab) {
    add_to_client(s3::ADDRESS);
    let server = S3::start(&python()).unwrap();
    let (transcript, host) = send_mail_and_lose_a_host(lab);
    let (acknowledged, _) = assert_unbroken(&transcript);
    assert_eq!(transcript.counts().0, acknowledged, "no mail was refused");
    let objects = server.objects(&python(), BUCKET).unwrap();
    let objects = objects.into_iter().map(|object| object.sha256);
    assert_eq!(once(&transcript, objects), acknowledged, "in the bucket, once each");
    let kept = in_default_guest("sha256sum /srv/mail/new/* | cut -d ' ' -f 1");
    let kept = kept.lines().map(str::to_owned);
    assert_eq!(once(&transcript, kept), acknowledged, "in the Maildir, once each");
    bring_back(lab, host);
}

/// The guest answers with the end of a gzip file, which has the checksum.
fn uploads_in_short_gso_packets_arrive_whole(lab: &Lab) {
    in_default_guest(
        "busybox nc -ll -p 7 -e sh -c 'echo; gzip -1 | tail -c 8 | od -An -N4 -tx4' >/dev/null 2>&1 </dev/null & \
         until busybox nc 127.0.0.1 7 </dev/null; do sleep 0.1; done",
    );
    let connect = |_| {
        let stream = inside("client", || TcpStream::connect(lab.guest(7))).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let (mut streams, data) = (Vec::from_iter((0..12).map(connect)), harness::bulk::payload(400_000));
    for chunk in data.chunks(3000) {
        streams.iter_mut().for_each(|stream| stream.write_all(chunk).unwrap());
    }
    for stream in streams {
        stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!(
            read_to_string(stream).unwrap().trim(),
            format!("{:08x}", crc32fast::hash(&data))
        );
    }
}

/// Each time the host has the sequencer, etcd's leader and the guest's address. One host uses the portable TLS, as a small one would.
#[test]
fn a_host_loses_its_power_under_an_ldap_connection_and_then_under_a_mail() {
    python(); // installs it while this thread still reaches the packages
    let setup = Setup::default_installation();
    setup.guest.settings();
    let Some((mut lab, _files)) = start_wrapped(setup, &portable_tls_on(1)) else {
        return;
    };
    harness::terminal::Terminal::open(&lab, lab.cluster.console_node(None).unwrap()).wait("quorate: boot complete");
    let environment = std::fs::read(format!("/proc/{}/environ", lab.cluster.member_pid(1).unwrap())).unwrap();
    assert!(String::from_utf8_lossy(&environment).contains("QUORATE_TLS=portable"));
    let hardware = in_default_guest("nproc; /lib64/ld-linux-x86-64.so.2 --help | grep -c 'x86-64-v3 (supported'");
    assert_eq!(hardware, "2\n1\n", "two vCPUs with x86-64-v3");
    uploads_in_short_gso_packets_arrive_whole(&lab);
    directory_outlives_a_host(&mut lab);
    mail_outlives_a_host(&mut lab);
    let generations =
        in_default_guest("ls /sys/bus/acpi/drivers/vmgenid | grep -c QRTE; dmesg | grep -c 'machine fork' || true");
    assert_eq!(
        generations, "1\n0\n",
        "Linux watches the generation ID, which no failover changes"
    );
}
