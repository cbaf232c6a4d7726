//! User data, beside the parser of Debian's cloud-init.

use quorate_guest::settings::cloud_init::check_user_data;

use crate::{PC, Site};

/// Each has a mapping behind it.
const BEGINNINGS: &[&str] = &[
    "#cloud-config",
    "\n#cloud-config",
    "  #cloud-config",
    "#cloud-config remark",
    "#Cloud-Config",
    "#cloud-config\r",
    "#cloud-config\n---",
    "---\n#cloud-config",
    "# cloud-config",
    "#cloud_config",
    "# remark\n#cloud-config",
    "\u{feff}#cloud-config",
    "\t#cloud-config",
    "",
    "#!/bin/sh",
    "\n#!/bin/sh",
    "#cloud-boothook",
    "## template: jinja\n#cloud-config",
    "#cloud-config-archive",
    "Content-Type: text/cloud-config\n",
    "MIME-Version: 1.0\nContent-Type: text/cloud-config\n",
    "MIME-Version: 1.0\nContent-Type: text/yaml\n",
];
const YAML: &[&str] = &[
    "a: 1\n---\nb: 2",
    "a: 1\n---",
    "a: 1\n...",
    "password: !Secret1",
    "password: '!Secret1'",
    "password: *Secret1",
    "password: @x",
    "password: %x",
    "password: a: b",
    "password: =",
    "a: !!binary aGk=",
    "a: !!python/object:os.system x",
    "a: 1\na: 2",
    "a: &x {b: 1}\nc:\n  <<: *x",
    "a: &x 1\nb: &x 2",
    "a: &x 1\nc: {<<: *x}",
    "a: {{ name }}",
    "a: [\nb,\nc\n]",
    "a: \"b\nc\"",
    "a: [http://b:80/c]",
    "a: [http://b/c?d]",
    "a: grep [[:alpha:]] b",
    "a:\tb",
    "a: b\t",
    "a: 'b\tc' # d\te",
    "a: |\n  b\n  \tc",
    "a:\n\t- b",
    "a: \"C:\\Users\"",
    "a: 2030-02-30",
    "a: 1968-02-29",
    "a: \u{1b}",
    "- a",
    "a",
    "users:\n  - name: jürgen\n    sudo: ALL=(ALL) NOPASSWD:ALL\nruncmd:\n  - [sh, -c, \"echo 'a' > /b\"]\n  - echo a # b\nwrite_files:\n- content: |\n    x\n  path: /c",
];

#[test]
#[ignore = "make test-all"]
fn it_is_accepted_exactly_when_cloud_init_uses_it() {
    let mut texts: Vec<String> = BEGINNINGS
        .iter()
        .map(|start| format!("{start}\npackages: [curl]\n"))
        .collect();
    for yaml in YAML {
        let part = format!(
            "--b\nContent-Type: text/cloud-config; charset=utf-8\n\n{}\n--b--\n",
            yaml.replace('ü', "ue")
        );
        texts.push(format!(
            "Content-Type: multipart/mixed; boundary=\"b\"\nMIME-Version: 1.0\n\n{part}"
        ));
        texts.extend([
            format!("#cloud-config\n{yaml}"),
            format!("#cloud-config\n{yaml}\n").replace('\n', "\r\n"),
        ]);
    }
    // Every slip of one character in an ordinary file.
    let usual = YAML.last().unwrap();
    for (at, old) in usual.char_indices() {
        let slips = " \t\n:-'\"[]{},#!&*|>?%"
            .chars()
            .map(String::from)
            .chain([String::new()]);
        texts.extend(slips.map(|new| {
            format!(
                "#cloud-config\n{}{new}{}\n",
                &usual[..at],
                &usual[at + old.len_utf8()..]
            )
        }));
    }
    let site = Site::new();
    site.write("texts.json", serde_json::to_vec(&texts).unwrap());
    site.write("judge.py", include_str!("cloud_init.py"));
    // Installing it would let it configure this host.
    let verdicts = site.sh(&format!(
        "{:?} bookworm amd64 cloud-init p; PYTHONPATH=p/usr/lib/python3/dist-packages /usr/bin/python3 judge.py <texts.json",
        harness::source("tests/guests/unpack")
    ));
    let verdicts: Vec<bool> = serde_json::from_str(&verdicts).unwrap();
    assert_eq!(verdicts.len(), texts.len());
    let ours = texts.iter().map(|text| (text, check_user_data(text)));
    let differing: Vec<String> = ours
        .zip(verdicts)
        .filter(|(ours, is_used)| ours.1.is_ok() != *is_used)
        .map(|it| format!("{it:?}"))
        .collect();
    assert!(differing.is_empty(), "of {}:\n{}", texts.len(), differing.join("\n"));
}

#[test]
fn all_commands_name_the_line() {
    let site = Site::new();
    site.write("user", "#cloud-config\na: 1\n---\nb: 2\n");
    site.all_refuse(
        &format!("{PC}cloud_init.user_data_file = 'user'"),
        "user: line 3|second document",
    );
    site.all_refuse(
        &format!("{PC}cloud_init.user_data = \"#cloud-config\\npassword: !Secret1\""),
        "user_data: line 2|quotes",
    );
    site.write("user", format!("#cloud-config\na: {}", "[".repeat(100_000)));
    site.all_refuse(&format!("{PC}cloud_init.user_data_file = 'user'"), "100 levels");
}
