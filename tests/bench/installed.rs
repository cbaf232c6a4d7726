//! What a client notices of whole hosts on which the package is installed (tests/lab): it has one message under way, and waits for its
//! answer. A packet that is lost costs its own timer, 200 ms on Linux.

use harness::hosts::Lab;
use harness::network::{ANYCAST, HOSTS, Layout};

use crate::Figures;

/// What happens, and how often.
type Fault = (&'static str, usize, fn(&mut Lab, &'static str));

const FAULTS: [Fault; 5] = [
    ("drained", 9, |lab, host| drop(lab.on(host, "quorate node drain"))),
    ("rebooted", 9, |lab, host| drop(lab.try_on(host, "systemctl reboot"))),
    ("stopped", 5, |lab, host| {
        drop(lab.on(host, "systemctl stop quorate@door"))
    }),
    ("hangs", 3, |lab, host| {
        lab.on(host, "systemctl kill --kill-whom=main -s STOP quorate@door");
    }),
    ("powered_off", 5, |lab, host| lab.power_off(host)),
];

pub fn measure(figures: &mut Figures) {
    let Some(mut lab) = Lab::start(Layout::Anycast) else {
        return;
    };
    figures.add("install_to_answer_s", lab.installed_after.as_secs_f64());
    for (name, rounds, strike) in FAULTS {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            let mut struck = HOSTS[0];
            let gap = lab.survives(ANYCAST, name, |lab, host, _| {
                struck = host;
                strike(lab, host);
            });
            gaps.push(gap);
            match name {
                "drained" => drop(lab.on(struck, "quorate node undrain")),
                // systemd takes so many starts in a minute for crashes.
                "stopped" => drop(lab.on(
                    struck,
                    "systemctl reset-failed quorate@door; systemctl start quorate@door",
                )),
                "powered_off" => lab.power_on(struck),
                _ => {} // it comes back by itself
            }
            lab.settle();
        }
        figures.add(&format!("rounds_host_{name}"), rounds as f64);
        figures.add_gaps(&format!("gap_host_{name}"), &gaps);
    }
}
