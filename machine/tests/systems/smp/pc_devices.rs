//! Linux' drivers for the e1000 and the watchdog, on two vCPUs.

use super::linux::PROMPT;
use super::{Host, Run};
use crate::support::script::typed;
use machine::{Definition, Disturbance, Entry, Flush, FrameOut, Input};

/// An IPv4 packet comes back with its addresses exchanged, which changes no checksum. So the guest is its own peer.
fn mirrored(frame: &FrameOut) -> Option<Input> {
    let mut bytes = Some(frame.bytes.clone()).filter(|bytes| bytes[12..14] == [8, 0])?;
    bytes[26..34].rotate_left(4);
    Some(Input::Frame { nic: 0, bytes })
}

fn session(definition: &Definition, host: Host) -> Run<'_> {
    let mut run = Run::new(definition, host, 20_000_000, 59);
    run.until(vec![], PROMPT);
    run.until(
        vec![typed(
            "ifconfig eth0 10.0.0.1 -arp; nc -l -p 7 -e md5sum & sleep 3; readlink /sys/class/net/eth0/device/driver\n",
        )],
        PROMPT,
    );
    run.entry(vec![typed(
        "[ \"$(nc 10.0.0.2 7 </bin/busybox)\" = \"$(md5sum </bin/busybox)\" ]; echo status $?.\n",
    )]);
    let mut longest = 0;
    while !run.text.contains("status 0.") {
        assert!(run.history.len() < 1000, "{}", run.text);
        let frames = &run.history.last().unwrap().0.frames;
        longest = frames.iter().map(|frame| frame.bytes.len()).fold(longest, usize::max);
        run.entry(frames.iter().filter_map(mirrored).collect());
    }
    assert!(
        run.text.contains("/e1000") && longest > 20_000,
        "{longest}: {}",
        run.text
    );

    // Without Bus Master Enable, no frame reaches memory.
    run.until(
        vec![typed(
            "printf '\\3' | dd of=/sys/class/net/eth0/device/config bs=1 seek=4\n",
        )],
        PROMPT,
    );
    let before = run.machine.devices();
    run.machine.apply(&Entry {
        inputs: vec![Input::Frame {
            nic: 0,
            bytes: vec![0xff; 60],
        }],
        ..Entry::default()
    });
    assert!(run.machine.devices() == before);

    run.entry(vec![typed("for i in $(seq 50000); do :; done; echo spun $?.\n")]);
    let mut has_run_user_code = false;
    while !run.text.contains("spun 0.") {
        assert!(run.history.len() < 3000, "{}", run.text);
        run.entry(vec![]);
        has_run_user_code |= run.machine.runs_user_code();
    }
    assert!(has_run_user_code);

    let load = "cd /modules/watchdog; gunzip *; for m in *; do insmod $m heartbeat=2; done";
    let feed = "for i in 1 2 3 4; do echo; sleep 1; done >/dev/watchdog";
    run.until(
        vec![typed(&format!("{load}; {feed}; echo c >/proc/sysrq-trigger\n"))],
        "Kernel panic",
    );
    let crashed = run.machine.time();
    assert_eq!(run.machine.counters().resets, 0);
    assert!(!run.machine.runs_user_code());
    run.until(vec![], "SeaBIOS");
    assert_eq!((run.machine.time().0 - crashed.0) / 1_000_000_000, 2);
    run
}

#[test]
fn linux_talks_through_the_e1000_and_is_reset_when_it_hangs() {
    let Some(mut definition) = super::pc::debian() else {
        return;
    };
    definition.options.pc.as_mut().unwrap().e1000 = 1;
    let disturbance = Some(Disturbance {
        seed: 5,
        stop_every: 1_000_000,
        flush: Flush::Nothing,
    });
    session(
        &definition,
        Host {
            disturbance,
            restores: true,
            ..Host::default()
        },
    )
    .assert_is_like(&session(&definition, Host::default()));
}
