//! The database's hosts are sick, one way after the other, while a client talks to the guest: it must not notice more than a
//! pause.

use std::time::{Duration, Instant};

use harness::gateway::Fault;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT};
use quorate_demo::client::Transcript;

/// An append, as the gateways see it.
const APPEND: &[u8] = b"INSERT INTO log";
/// How long each illness lasts.
const ILL: Duration = Duration::from_secs(4);
/// A host that is sick is left after 0.3 s, and a lost sequencer replaced after a second.
const GAP_MAX: Duration = Duration::from_millis(2500);

/// One way to be sick, at the host that is used, and what ends it.
struct Illness {
    name: &'static str,
    begin: fn(&mut Lab, usize),
    end: fn(&mut Lab, usize),
}

const ILLNESSES: [Illness; 8] = [
    Illness {
        name: "it hangs with all its connections",
        begin: |lab, host| lab.gateways[host].set_silent(true),
        end: |lab, host| lab.gateways[host].set_silent(false),
    },
    Illness {
        name: "it is gone",
        begin: |lab, host| lab.gateways[host].set_cut(true),
        end: |lab, host| lab.gateways[host].set_cut(false),
    },
    Illness {
        name: "it lets everybody in and cannot write",
        begin: |lab, host| {
            lab.gateways[host].set_cut(true);
            lab.gateways[host].arm(Fault::Hangs, b"pg_logical_emit_message", usize::MAX);
            lab.gateways[host].arm(Fault::Hangs, b"INSERT", usize::MAX);
            lab.gateways[host].set_cut(false);
        },
        end: |lab, host| lab.gateways[host].disarm(),
    },
    Illness {
        name: "the log's range has no leaseholder there, and all others answer",
        begin: |lab, host| lab.gateways[host].arm(Fault::Hangs, APPEND, usize::MAX),
        end: |lab, host| lab.gateways[host].disarm(),
    },
    Illness {
        name: "transactions conflict (40001)",
        begin: |lab, host| lab.gateways[host].arm(Fault::Refused("40001"), b"", 200),
        end: |lab, host| lab.gateways[host].disarm(),
    },
    Illness {
        name: "nobody knows whether appends were carried out (40003)",
        begin: |lab, host| lab.gateways[host].arm(Fault::Refused("40003"), APPEND, 20),
        end: |lab, host| lab.gateways[host].disarm(),
    },
    Illness {
        name: "it is drained (57P01)",
        begin: |lab, host| lab.gateways[host].arm(Fault::Refused("57P01"), b"", usize::MAX),
        end: |lab, host| lab.gateways[host].disarm(),
    },
    Illness {
        name: "connections break after appends",
        begin: |lab, host| lab.gateways[host].arm(Fault::After, APPEND, 20),
        end: |lab, host| lab.gateways[host].disarm(),
    },
];

#[test]
fn a_client_does_not_notice_a_sick_host_of_the_database() {
    let Some(mut lab) = Lab::start(&Setup::on(StoreKind::Hosts)) else {
        return;
    };
    let conversation = lab.converse();
    let mut phases = Vec::new();
    for illness in &ILLNESSES {
        let host = lab.busiest_host();
        let (start, struck) = (Instant::now(), lab.gateways[host].struck());
        (illness.begin)(&mut lab, host);
        std::thread::sleep(ILL);
        let struck = lab.gateways[host].struck() - struck;
        (illness.end)(&mut lab, host);
        lab.wait_ready();
        phases.push((illness.name, host, struck, start, Instant::now()));
    }
    let transcript = conversation.finish();
    assert_eq!(transcript.broken, None);
    assert_eq!(transcript.bytes_lost(), 0);
    for (name, host, struck, start, end) in phases {
        let echoes = transcript
            .echoes
            .iter()
            .copied()
            .filter(|echo| echo.at <= end)
            .collect();
        let gap = Transcript {
            echoes,
            ..Transcript::default()
        }
        .longest_gap(Some(start));
        eprintln!("host {host}: {name}: {struck} statements, longest gap {gap:.0?}");
        assert!(gap < GAP_MAX, "{name}: {gap:?}");
    }
    lab.assert_digests_equal();
}

/// The hosts are in three cities: nodes talk to the nearest, and when it is gone to the next one.
#[test]
fn nodes_talk_to_the_nearest_host_of_the_database() {
    let Some(lab) = Lab::start(&Setup::on(StoreKind::Hosts)) else {
        return;
    };
    let nearest = (lab.busiest_host() + 1) % 3;
    for (host, gateway) in lab.gateways.iter().enumerate() {
        let away_ms = [0, 8, 20][(host + 3 - nearest) % 3];
        gateway.set_delay(Duration::from_millis(away_ms));
    }
    let moved = |to: usize| {
        lab.cluster
            .wait_for("the nearest host", TIMEOUT, || lab.busiest_host() == to)
    };
    moved(nearest).unwrap();
    lab.gateways[nearest].set_cut(true);
    moved((nearest + 1) % 3).unwrap();
    lab.wait_ready();
    lab.assert_digests_equal();
}
