//! docs/reference/metrics.md against the code.
//!
//! No running node shows every metric, key and drop reason at once. So the keys come from a status that has every part, and the
//! other names from the source.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, from_value, json};

use crate::{rows, same};

#[path = "../../src/node/src/admin/test/sample.rs"]
mod sample;

const PAGE: &str = include_str!("../../docs/reference/metrics.md");

fn section(heading: &str) -> &'static str {
    PAGE.split("\n## ").find(|text| text.starts_with(heading)).unwrap()
}

/// The names in a table's cell.
fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// A section's first two columns.
fn pairs(heading: &str) -> BTreeSet<String> {
    let pair = |cells: Vec<&str>| format!("{} {}", cells[0].trim_matches('`'), cells[1]);
    rows(section(heading)).map(pair).collect()
}

/// A file of the project without white space, so that its layout does not matter.
fn source(file: &str) -> String {
    let text = fs::read_to_string(format!("{}/{file}", env!("CARGO_MANIFEST_DIR")));
    text.unwrap().split_whitespace().collect()
}

/// The string literals from the first `from` to the next `to` that can be names.
fn literals(file: &str, from: &str, to: &str) -> Vec<String> {
    let source = source(file);
    let part = source.split_once(from).unwrap().1.split_once(to).unwrap().0;
    let is_name = |text: &&str| text.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-'));
    let quoted = part.split('"').skip(1).step_by(2);
    quoted.filter(is_name).map(str::to_owned).collect()
}

/// Each metric with its type.
fn metrics() -> BTreeSet<String> {
    let histograms = literals("src/node/src/metrics/mod.rs", "for(name,help,histogram)in[", "]");
    let histograms = histograms
        .iter()
        .map(|name| format!("quorate_{name}_seconds histogram"));
    let source = source("src/node/src/metrics/status.rs");
    // A call is `FUNCTION(to, "NAME", ...)`, and may name a unit.
    let calls: Vec<&str> = source.split("(to,\"").collect();
    let others = calls.windows(2).map(|pair| {
        let (before, (name, arguments)) = (pair[0], pair[1].split_once('"').unwrap());
        let suffix = if before.ends_with("counter") || before.ends_with("counters") {
            "_total counter"
        } else if arguments.contains("Unit::Seconds") {
            "_seconds gauge"
        } else if arguments.contains("Unit::Bytes") {
            "_bytes gauge"
        } else {
            " gauge"
        };
        format!("quorate_{name}{suffix}")
    });
    histograms.chain(others).collect()
}

#[test]
fn the_page_has_the_metrics_of_the_program() {
    let metrics = metrics();
    same(&pairs("Metrics"), &metrics);
    // What a running node once served shows that the source was read correctly.
    let recorded = include_str!("../released/offered.list").lines();
    let types = recorded.filter_map(|line| line.strip_prefix("metric ").filter(|rest| rest.contains(' ')));
    for metric in types.map(|line| line.replace(" counter", "_total counter")) {
        assert!(metrics.contains(&metric), "{metric}");
    }
}

#[test]
fn the_page_has_the_alerts_of_the_package() {
    let rules = include_str!("../../systemd/examples/quorate-alerts.yml").split("- alert: ");
    let word = |text: &'static str| text.split_whitespace().next().unwrap();
    let alerts = rules.skip(1).map(|rule| {
        let severity = rule.split_once("severity: ").unwrap().1;
        format!("{} {}", word(rule), word(severity))
    });
    same(&pairs("Alerts"), &alerts.collect());
}

#[test]
fn the_page_has_the_drop_reasons_of_the_program() {
    let mut reasons = literals("netbridge/src/counters.rs", "constNAMES", "fnposition");
    reasons.extend(literals("nat/src/contract.rs", "DropReason::Malformed=>", "}"));
    reasons.extend(literals(
        "nat/src/discard.rs",
        "Discard::Plain(reason)=>reason.name()",
        "}",
    ));
    reasons.extend(literals("src/node/src/node/network.rs", "letmutlater=", "]);"));
    reasons.extend(machine::devices::nic::Loss::ALL.map(|loss| loss.name().to_owned()));
    reasons.extend(quorate_guest::state::Port::LOSSES.map(str::to_owned));
    reasons.extend(literals("netbridge/src/limits.rs", "constGUEST_BUSY", ";"));
    reasons.extend(literals("src/node/src/node/edge.rs", "fnlosses(", "}"));
    for (file, call) in [
        ("admission.rs", "Verdict::Drop(\""),
        ("edge.rs", "=>Err(\""),
        ("edge.rs", "|Err(\""),
        ("executor/messages.rs", ".chain([\""),
    ] {
        let source = source(&format!("src/node/src/node/{file}"));
        let calls = source.split(call).skip(1);
        reasons.extend(calls.map(|rest| rest.split('"').next().unwrap().to_owned()));
    }
    // It stands for several exact ones.
    reasons.retain(|reason| reason != "not_admitted");
    let documented = rows(section("Drop reasons")).flat_map(|cells| names(cells[0]));
    same(
        &documented.map(str::to_owned).collect(),
        &reasons.iter().map(|reason| reason.replace('_', "-")).collect(),
    );
}

/// The sample, with the parts that it leaves out.
fn whole_status() -> Value {
    let mut status = sample::status();
    let room = json!({ "host": 1, "free_bytes": 1 });
    let memory = json!({ "bytes": 1, "wanted_bytes": 1, "boot_bytes": 1, "max_bytes": 1, "used_bytes": 1,
        "hosts": [{ "node": "a", "room": room }] });
    let trial =
        json!({ "version": "1", "since": 1, "of_settings": true, "nodes": [{ "node": "a", "is_ready": true }] });
    status.memory = from_value(memory).unwrap();
    status.upgrade.trial = from_value(trial).unwrap();
    status.stopped = from_value(json!({ "index": 1, "why": "" })).unwrap();
    status.cpus = from_value(json!({ "on": 1, "wanted": 1, "max": 2 })).unwrap();
    status.checkpoints = from_value(json!({ "every_s": 1, "age_ms": 1, "unstored_bytes": 1 })).unwrap();
    status.digest = from_value(json!({ "index": 1, "digest": "" })).unwrap();
    status.backup = status.checkpoint;
    status.speaker = Some("a".to_owned());
    status.edge.responder = true;
    status.store_members = vec![Default::default()];
    serde_json::to_value(status).unwrap()
}

/// The paths of the innermost keys.
fn leaves(path: &str, value: &Value) -> BTreeSet<String> {
    match value {
        Value::Array(items) if !items.is_empty() => leaves(&format!("{path}[]"), &items[0]),
        // The keys of these two are drop reasons.
        Value::Object(fields) if ![".edge.drops", ".edge.dropped"].contains(&path) => fields
            .iter()
            .flat_map(|(key, inner)| leaves(&format!("{path}.{key}"), inner))
            .collect(),
        _ => BTreeSet::from([path.to_owned()]),
    }
}

#[test]
fn the_page_has_the_keys_of_the_status() {
    let mut documented = BTreeSet::new();
    for part in section("Status as JSON").split("\n### ") {
        let heading = names(part.lines().next().unwrap()).next();
        let prefix = heading.map(|name| format!(".{name}")).unwrap_or_default();
        let keys = rows(part).flat_map(|cells| names(cells[0]));
        documented.extend(keys.map(|key| format!("{prefix}.{key}")));
    }
    same(&documented, &leaves("", &whole_status()));
}
