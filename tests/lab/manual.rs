//! Runs the manual's commands as they stand in its pages, and looks at what is left on a host.

use harness::hosts::Lab;
use harness::network::number;

/// The blocks of commands under a `heading`, with the lab's addresses. A page that gets another step fails its test.
pub fn steps<const COUNT: usize>(page: &str, heading: &str) -> [String; COUNT] {
    let mut text = std::fs::read_to_string(harness::source(&format!("docs/{page}.md"))).unwrap();
    for (last, host) in (1..).zip(["a", "b", "c", "d"]) {
        text = text.replace(
            &format!("{host}=192.0.2.{last}"),
            &format!("{host}=10.9.0.{}", number(host)),
        );
    }
    let section = text
        .split("\n## ")
        .find(|it| it.lines().next() == Some(heading))
        .unwrap();
    let blocks = section
        .split("```sh\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap().replace("192.0.2.", "10.9.0."));
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Runs a `step` at a terminal of `host`, at which somebody types the line `typed`.
pub fn at_terminal(lab: &Lab, host: &str, step: &str, typed: &str) -> Result<String, String> {
    std::fs::write(lab.root(host).join("root/step"), step).unwrap();
    lab.try_on(
        host,
        &format!(
            "cd; echo {typed} | script -qec 'sh -e step' /dev/null >said; code=$?; tee /dev/stderr <said; exit $code"
        ),
    )
}

/// Runs a `step` that removes `machine` from `host`.
pub fn clear(lab: &Lab, host: &str, step: &str, machine: &str) -> String {
    let said = at_terminal(lab, host, step, machine).unwrap();
    let named = format!(
        "find /etc /var/lib /run/systemd/units -name '*{machine}*'; systemctl list-units --all --plain --no-legend '*@{machine}.*'
         ip -o link | grep {machine}; pgrep -af '[/ ][{}]{}'; true", &machine[..1], &machine[1..]
    );
    std::fs::write(lab.root(host).join("root/step"), named).unwrap();
    assert_eq!(lab.on(host, "sh /root/step"), "", "{said}");
    said
}

/// The same for its only machine, so that no rule at all may be left.
pub fn clear_all(lab: &Lab, host: &str, step: &str) -> String {
    let said = clear(lab, host, step, "door");
    let left = "ls -A /etc/quorate; ls -A /var/lib/quorate; ip -o link show type tun; nft list ruleset; pgrep 'quorate|etcd'
                for family in -4 -6; do ip $family rule; ip $family route show table all; done | grep -E '(lookup|table) [0-9]'; true";
    assert_eq!(lab.on(host, left), "", "{said}");
    said
}

pub fn install_package(lab: &Lab, host: &str) {
    let [install] = steps("tutorial/install", "Install the package");
    lab.on(host, &format!("cd; ln -f quorate.deb quorate_0_all.deb; {install}"));
}

/// The invitation for `host` in what a command has `said`.
pub fn invitation<'a>(said: &'a str, host: &str) -> &'a str {
    let mut from = said
        .lines()
        .skip_while(|line| !line.starts_with(&format!("On {host} ")));
    from.nth(1)
        .unwrap_or_else(|| panic!("no invitation for {host}:\n{said}"))
        .trim()
}

/// Pastes that invitation into the `step` on its host.
pub fn paste(lab: &Lab, host: &str, step: &str, said: &str) {
    lab.on(host, &format!("echo {} | {step}", invitation(said, host)));
}

pub fn destroy(lab: &Lab, host: &str) -> String {
    let [destroy] = steps("how-to/operating", "Remove a machine");
    clear_all(lab, host, &destroy)
}
