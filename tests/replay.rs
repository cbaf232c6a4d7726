//! The headline test: one log, applied twice, and cut and restored at every entry, gives one history.
//!
//! A real TCP/IP stack (smoltcp) is the client of the real firmware, through the translation. What it sends is recorded
//! as entries of a log; the log is then replayed in every way a node might: from the start, and from a state saved at
//! each of its entries.

#![allow(clippy::unwrap_used)] // whatever goes wrong here is a failed test

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use harness::conversation::{EXTERNAL, emitted, firmware, record};
use machine::Definition;
use quorate_guest::state::{Care, DeviceConfig, Effect, Guest, NetworkConfig};
use quorate_protocol::log::{AgreedTime, Entry, Grant, Input, InputId, Payload, StateDigest};

const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];

fn definition() -> Option<Definition> {
    let firmware = firmware().map_err(|reason| harness::skip(&reason)).ok()?;
    Some(Definition {
        board: "mps2-an385".into(),
        boot: machine::Boot::Firmware(std::fs::read(firmware).unwrap()),
        ram_bytes: 0,
        macs: vec![MAC],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [0; 32],
        start: machine::AgreedTime(1_000_000_000),
        options: machine::BoardOptions::default(),
    })
}

fn network() -> [NetworkConfig; 1] {
    let protocols = [nat::Protocol::Tcp, nat::Protocol::Udp, nat::Protocol::Icmp];
    let config = nat::Config {
        guest: "10.77.0.2/24".parse().unwrap(),
        guest_mac: MAC,
        gateway: Ipv4Addr::new(10, 77, 0, 1),
        gateway_mac: [2, 0, 0, 0, 0, 2],
        external: vec![EXTERNAL],
        prefix: None,
        forward: protocols
            .map(|protocol| nat::Forward {
                protocol,
                ports: (1, 65535),
            })
            .into(),
        dns: Vec::new(),
        flows_max: 1000,
    };
    [NetworkConfig::Translated(config, nat::Options::default())]
}

/// Effects and digests of entries `from..` of the log.
fn replay(guest: &mut Guest, entries: &[Entry]) -> Vec<(Vec<Effect>, StateDigest)> {
    entries
        .iter()
        .map(|entry| (guest.apply(entry).effects, guest.digest()))
        .collect()
}

/// What the guest sends leaves when it is sent, not when the grant is used up; that is never seen in the history.
#[test]
fn frames_leave_before_the_guest_goes_on() {
    let Some(definition) = definition() else { return };
    let network = network();
    let fresh = |genesis: &Entry| Guest::new(&definition, &network, None, genesis).unwrap();
    let genesis = Entry::genesis([7; 32], AgreedTime(1_000_000_000));
    let entries = record(&mut fresh(&genesis), genesis.clone(), &mut |_, _| {});
    let expected = replay(&mut fresh(&genesis), &entries[1..]);

    let mut guest = fresh(&genesis);
    // when the guest last touched a device
    let touched = Arc::new(AtomicU64::new(0));
    let seen = touched.clone();
    guest.machine_mut().set_trace(Some(Box::new(move |access| {
        seen.store(access.at.0, Ordering::Relaxed);
    })));
    let mut went_on = 0;
    for (entry, (effects, digest)) in entries[1..].iter().zip(expected) {
        let (mut shown, mut touched_before) = (Vec::new(), Vec::new());
        let outcome = guest.apply_with(entry, &mut |effect| {
            shown.push(effect.clone());
            if matches!(effect, Effect::Emit(_)) {
                touched_before.push(touched.load(Ordering::Relaxed));
            }
        });
        assert_eq!(
            (&shown, &outcome.effects),
            (&effects, &effects),
            "each one, once, in order"
        );
        assert_eq!(guest.digest(), digest);
        for (sent_at, touched_before) in outcome.emitted_at.iter().zip(touched_before) {
            assert!(touched_before <= sent_at.0, "nothing ran between sending and leaving");
            went_on += u32::from(touched.load(Ordering::Relaxed) > sent_at.0);
        }
    }
    assert!(went_on > 0, "the guest did something after it had sent");
}

#[test]
fn one_log_has_one_history() {
    let Some(definition) = definition() else { return };
    let network = network();
    let fresh = |genesis: &Entry| Guest::new(&definition, &network, None, genesis).unwrap();
    let genesis = Entry::genesis([7; 32], AgreedTime(1_000_000_000));
    let mut recorded = fresh(&genesis);
    let entries = record(&mut recorded, genesis.clone(), &mut |_, _| {});
    let log = &entries[1..];
    let moved = |effects: &[Effect]| effects.iter().any(|effect| matches!(effect, Effect::Moved { .. }));

    let first = replay(&mut fresh(&genesis), log);
    assert_eq!(
        first.last().unwrap().1,
        recorded.digest(),
        "the replay ends where the recording did"
    );
    assert!(
        first.iter().any(|(effects, _)| moved(effects)),
        "the flow moves between nodes in this log"
    );
    assert_eq!(replay(&mut fresh(&genesis), log), first, "twice");

    // cut at every entry: one guest goes on from its own save, the other from what was saved
    let mut running = fresh(&genesis);
    for (k, entry) in log.iter().enumerate() {
        running.apply(entry);
        let saved = running.save();
        assert_eq!(running.digest(), first[k].1, "saving changes nothing (entry {k})");
        let mut restored = Guest::restore(&definition, &network, &saved).unwrap();
        assert_eq!(restored.digest(), first[k].1, "restored at {k}");
        let next = log.get(k + 1..(k + 4).min(log.len())).unwrap_or_default();
        assert_eq!(
            replay(&mut restored, next),
            first[k + 1..k + 1 + next.len()],
            "after a cut at {k}"
        );
        running = if k % 2 == 0 {
            Guest::restore(&definition, &network, &saved).unwrap()
        } else {
            running
        };
    }
    assert_eq!(
        running.digest(),
        recorded.digest(),
        "a guest restored at every other entry"
    );
}

/// The entry after `last`, with so many pings and 10 ms.
fn pings(last: &Entry, count: u16) -> Entry {
    let ping = |number: u16| {
        let ip = etherparse::PacketBuilder::ipv4([198, 51, 100, 9], EXTERNAL.octets(), 64);
        let mut packet = Vec::new();
        ip.icmpv4_echo_request(1, number).write(&mut packet, &[]).unwrap();
        let id = InputId {
            incarnation: last.index.0 + 1,
            sequence: u64::from(number) + 1,
            ..InputId::default()
        };
        let payload = Payload::frame(packet);
        Input { id, payload }
    };
    let (ticks, until) = (250_000, AgreedTime(last.grant.until.0 + 10_000_000));
    let inputs = (0..count).map(ping).collect();
    Entry::after(last, last.term, last.id + 1, inputs, Grant { ticks, until })
}

/// The NIC holds 64 frames.
#[test]
fn a_burst_waits_in_the_port_and_a_machine_without_one_counts_what_it_loses() {
    const PINGS: u16 = 900;
    let Some(definition) = definition() else { return };
    let network = network();
    let without = DeviceConfig::of([0; 32], (&[], None, &[]), &[MAC], &network);
    for devices in [without.clone().with_ports(), without] {
        let genesis = Entry::genesis([7; 32], AgreedTime(1_000_000_000));
        let genesis = genesis.outlining("1".parse().unwrap(), devices.encode());
        let mut whole = Guest::new(&definition, &network, None, &genesis).unwrap();
        let mut last = genesis;
        // It boots, and learns the gateway's MAC address.
        for step in 0..300 {
            last = pings(&last, u16::from(step == 290));
            whole.apply(&last);
        }
        let lost = |guest: &Guest| guest.machine().losses(0).iter().sum::<u64>();
        let (mut cut, lost_before, mut answered) = (whole.save(), lost(&whole), 0);
        for count in [PINGS].into_iter().chain([0; 60]) {
            last = pings(&last, count);
            let effects = whole.apply(&last).effects;
            let mut restored = Guest::restore(&definition, &network, &cut).unwrap();
            assert_eq!(
                (&restored.apply(&last).effects, restored.digest()),
                (&effects, whole.digest())
            );
            cut = restored.save();
            answered += emitted(&effects).filter(|packet| packet[9] == 1).count() as u64;
        }
        let lost = lost(&whole) - lost_before;
        assert_eq!(
            (answered + lost, lost == 0),
            (PINGS.into(), devices.has_ports()),
            "{lost} were lost"
        );
    }
}

#[test]
fn what_a_port_learns_of_a_bridged_guest_is_the_same_twice_and_after_every_cut() {
    let Some(definition) = definition() else { return };
    let network = [NetworkConfig::L2];
    let devices = DeviceConfig::of([0; 32], (&[], None, &[]), &[MAC], &network).with_ports();
    let genesis = Entry::genesis([7; 32], AgreedTime(1_000_000_000));
    let mut last = genesis.outlining("1".parse().unwrap(), devices.encode());
    let [mut whole, mut cut] = [(); 2].map(|()| Guest::new(&definition, &network, None, &last).unwrap());
    for _ in 0..300 {
        last = pings(&last, 0);
        assert_eq!(cut.apply(&last).effects, whole.apply(&last).effects);
        cut = Guest::restore(&definition, &network, &cut.save()).unwrap();
        assert_eq!(cut.digest(), whole.digest());
    }
    let (_, port) = cut.ports().next().unwrap();
    assert_eq!(port.stations().macs().unwrap().collect::<Vec<_>>(), [MAC]);
    assert!(
        port.stations()
            .groups()
            .any(|group| group == [0x33, 0x33, 0xff, 0, 0, 1])
    );
}

#[test]
fn an_entry_that_fails_after_some_outputs_does_so_alike_twice_and_after_a_cut() {
    let Some(definition) = definition() else { return };
    let network = network();
    let genesis = Entry::genesis([7; 32], AgreedTime(1_000_000_000));
    // It boots, and learns the gateway's MAC address.
    let mut log = vec![pings(&genesis, 0)];
    for step in 1..300 {
        log.push(pings(log.last().unwrap(), u16::from(step == 290)));
    }
    let booted = || {
        let mut guest = Guest::new(&definition, &network, None, &genesis).unwrap();
        log.iter().for_each(|entry| drop(guest.apply(entry)));
        guest
    };
    let restored = |guest: &mut Guest| Guest::restore(&definition, &network, &guest.save()).unwrap();
    let fatal = pings(log.last().unwrap(), 8);
    let next = [pings(&fatal, 1)];
    let all = booted().apply(&fatal).effects;
    assert!(emitted(&all).count() > 3);
    for outputs in [0, 1, 3] {
        let histories = [booted(), booted(), restored(&mut booted())].map(|mut guest| {
            let effects = guest
                .apply_with_care(&fatal, Care::FailAfter(outputs), &mut |_| {})
                .effects;
            assert!(emitted(&effects).eq(emitted(&all).take(outputs as usize)), "{outputs}");
            assert_eq!(guest.stopped().map(|it| it.index), Some(fatal.index));
            let (digest, mut cut) = (guest.digest(), restored(&mut guest));
            let after = replay(&mut guest, &next);
            assert_eq!(replay(&mut cut, &next), after);
            (digest, after)
        });
        assert!(histories.iter().all(|it| *it == histories[0]), "{outputs}");
    }
}
