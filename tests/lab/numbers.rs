//! No number makes a command panic. Each argument that `--help` lists gets the extreme values of each type, beside a running machine.

use harness::hosts::Lab;
use harness::network::{HOSTS, Layout};

const VALUES: [&str; 13] = [
    "0",
    "-1",
    "nan",
    "255",
    "65535",
    "4294967295",
    "9223372036854775807",
    "18446744073709551615",
    "1e19",
    "18446744073709551615s",
    "-500000000000y",
    "16777215T",
    "18446744073709551615+18446744073709551615",
];
/// They would take the machine away, or start another one, and have only the timeouts that other commands have.
const LEFT_OUT: [&str; 6] = ["help", "demo", "leave", "destroy", "run", "completions"];
/// The names of values that are no numbers.
const TEXTS: [&str; 9] = [
    "FILE",
    "PATH",
    "NAME",
    "URL",
    "DIRECTORY",
    "ADDRESS",
    "KEY",
    "MACHINE",
    "RIGHT",
];

/// The first word of each line of a section.
pub fn listed<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    let entries = lines.take_while(|line| line.is_empty() || line.starts_with(' '));
    let entries = entries.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    entries.filter_map(|line| line.split_whitespace().next()).collect()
}

/// The lines that try `command` and its subcommands.
fn lines(lab: &Lab, command: &str) -> Vec<String> {
    let help = lab.on("a", &format!("{command} -h"));
    let subcommands = listed(&help, "Commands:")
        .into_iter()
        .filter(|name| !LEFT_OUT.contains(name));
    let mut all = Vec::from_iter(subcommands.flat_map(|name| lines(lab, &format!("{command} {name}"))));
    let is_number = |name: &str| !TEXTS.iter().any(|text| name.contains(text));
    let arguments = listed(&help, "Arguments:");
    let with = |at: Option<usize>, value: &str| {
        let word = |(number, name): (usize, &&str)| match *name {
            _ if Some(number) == at => Some(value.to_owned()),
            "<DIRECTORY>" | "[DIRECTORY]" => Some("/root/backups".to_owned()),
            _ => name.starts_with('<').then(|| "1".to_owned()),
        };
        Vec::from_iter(arguments.iter().enumerate().filter_map(word)).join(" ")
    };
    let command = match command {
        "quorate boot" => "quorate boot --cluster /etc/quorate/door/cluster.toml --until SeaBIOS",
        other => other,
    };
    let words = Vec::from_iter(help.split_whitespace());
    let options = words
        .windows(2)
        .filter(|it| it[0].starts_with("--") && it[1].starts_with('<') && is_number(it[1]));
    for value in VALUES {
        all.extend(
            options
                .clone()
                .map(|it| format!("{command} {} {}={value}", with(None, ""), it[0])),
        );
        let numbers = (0..arguments.len()).filter(|at| is_number(arguments[*at]));
        all.extend(numbers.map(|at| format!("{command} -- {}", with(Some(at), value))));
    }
    all
}

#[test]
#[ignore = "make test-all"]
fn no_number_makes_a_command_or_a_service_panic() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.nodes = &HOSTS[..1];
    crate::ledger::Ledger::prepare(&lab);
    lab.init_and_join();
    crate::ledger::serves(&lab, "a");
    lab.on("a", "quorate backup /root/backups");
    let all = lines(&lab, "quorate");
    assert!(
        all.len() > 500 && all.iter().any(|line| line == "quorate check  --timeout=1e19"),
        "{all:#?}"
    );
    let mut panics = String::new();
    for some in all.chunks(VALUES.len()) {
        let run = |line: &String| {
            format!("(timeout -s KILL 2 {line} </dev/null 2>&1 | grep -aA1 panicked | sed 's,^,{line}: ,') &\n")
        };
        panics += &lab.on("a", &format!("cd; {} wait", String::from_iter(some.iter().map(run))));
        lab.on("a", "quorate node undrain; quorate guest start; true");
    }
    assert_eq!(panics + &lab.on("a", "journalctl | grep -A1 panicked; true"), "");
}
