//! Hosts come and go, with the commands of docs/how-to/nodes.md. The members of the built-in store follow.

use harness::hosts::Lab;
use harness::network::{FLOATING, Layout, number};

/// Runs `command` on `a`, and gives the invitation that it prints to `host`, which is new.
fn invite(lab: &Lab, command: &str, host: &str) {
    let said = lab.on("a", command);
    if said.contains("systemctl restart quorate@door") {
        lab.on("a", "systemctl restart quorate@door");
    }
    join(lab, &said, host);
}

/// The new `host` gets the invitation in what a command has `said`.
pub fn join(lab: &Lab, said: &str, host: &str) {
    let invitation = said.lines().find(|line| line.starts_with("quorate1-"));
    let invitation = invitation.unwrap_or_else(|| panic!("no invitation:\n{said}"));
    lab.on(
        host,
        &format!("dpkg -i /root/quorate.deb && echo {invitation} | quorate join"),
    );
}

/// Waits until there are so many nodes and members of the store, and all of them work.
pub fn wait_for_nodes(lab: &Lab, count: usize) {
    lab.wait(&format!("{count} nodes"), |lab| {
        let are_ready = lab.try_on("a", "quorate list");
        let members = lab.status("a").map(|status| status.store_members).unwrap_or_default();
        are_ready.is_ok_and(|text| text.contains(&format!("{count} of {count}")))
            && members.len() == count
            && members.iter().all(|member| member.state.is_up())
    });
}

pub fn add(lab: &mut Lab, host: &'static str) {
    lab.add_host(host);
    invite(lab, &format!("quorate node add {host}=10.9.0.{}", number(host)), host);
}

/// Also runs on `host` what the command prints for it.
pub fn remove(lab: &Lab, host: &str) {
    let said = lab.on("b", &format!("quorate node remove {host}"));
    let command = said.rsplit('`').nth(1).unwrap();
    lab.wait("the node to know", |lab| {
        lab.on(host, "quorate list").contains("removed")
    });
    lab.on(host, "systemctl restart quorate@door"); // a start that fails would be repeated for ever
    assert!(lab.try_on(host, "quorate check").unwrap_err().contains("was removed"));
    crate::manual::clear_all(lab, host, command);
}

/// `host` burns down, and a new one takes its name and address.
pub fn replace(lab: &mut Lab, host: &'static str) {
    lab.exchange(host);
    invite(lab, &format!("quorate node replace {host}"), host);
}

pub fn wait_for_verdict(lab: &Lab, verdict: &str) {
    let says = |lab: &Lab, command| lab.try_on("a", command).is_ok_and(|text| text.contains(verdict));
    lab.wait(verdict, |lab| says(lab, "quorate status") && says(lab, "quorate list"));
}

#[test]
fn hosts_are_lost_after_a_change_of_the_settings_and_there_is_a_way_back() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };
    lab.on(
        "a",
        "quorate config show | sed s,tcp/80,tcp/81, >/root/new.toml && quorate config apply /root/new.toml",
    );
    wait_for_verdict(&lab, "any one host may fail");
    lab.on("c", "systemctl disable quorate@door");
    wait_for_verdict(
        &lab,
        "no further host may fail. On c, quorate@door.service would not start at boot",
    );
    lab.on("c", "systemctl stop quorate-store@door");
    let refusal = lab.try_on("a", "quorate node remove b").unwrap_err();
    assert!(
        refusal.contains("would stop without b (c: its member is unreachable)"),
        "{refusal}"
    );

    lab.exchange("c");
    lab.power_off("b");
    lab.on("a", "quorate db recover --accept-data-loss --timeout 5");
    lab.wait_answering(FLOATING[0]);
    lab.add_host("d");
    let command = format!("quorate node replace b=10.9.0.{}", number("d"));
    lab.on("a", &command);
    let refusal = lab.try_on("a", "quorate node replace c").unwrap_err();
    assert!(refusal.contains("node b has got a new host"), "{refusal}");
    invite(&lab, &command, "d");
    lab.wait("the new b", |lab| {
        lab.try_on("a", "quorate list")
            .is_ok_and(|text| text.contains("2 of 3"))
    });
    // The former b learns that it is no member, and does not shut the new one out.
    lab.power_on("b");
    let has_ended = |lab: &Lab, unit| lab.try_on("b", unit).is_ok_and(|text| text.contains("was removed"));
    lab.wait("its services to end", |lab| {
        has_ended(lab, "journalctl -u quorate-store@door") && has_ended(lab, "journalctl -u quorate@door")
    });
    assert!(
        lab.try_on("b", "quorate check")
            .unwrap_err()
            .contains("runs on another host now")
    );
    invite(&lab, "quorate node replace c", "c");
    wait_for_nodes(&lab, 3);
    wait_for_verdict(&lab, "any one host may fail");
    lab.survives(FLOATING[0], "powered off", |lab, _, _| lab.power_off("a"));
}
