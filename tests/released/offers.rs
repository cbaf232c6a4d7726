//! What the latest release offers, this program offers, too. The same functions ask that release and this one; a line is one thing.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use harness::certificates::Certificates;
use serde_json::Value;

use crate::site::{Database, Site, said, until};

pub type Offered = BTreeSet<String>;

pub const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/offered.list");
/// Commands that no help lists. Units and nodes run them.
const HIDDEN: [&str; 5] = ["tap", "uplinks", "lan", "man", "guard"];
const WITH_JSON: [&str; 9] = [
    "status",
    "status --from-database",
    "node list",
    "log tail -n 1000",
    "log show 0",
    "log verify",
    "db check",
    "check",
    "replay --registers --console --memory 0x41000000:16",
];
const METRICS: &str = "http://127.0.0.1:9464";
const WEB: &str = "https://127.0.0.1:8443";

/// Commands and flags, from the help.
pub fn of_command_line(site: &Site) -> Offered {
    let mut offered = Offered::new();
    let mut commands: Vec<String> = HIDDEN.iter().map(|name| format!("{name} ")).collect();
    commands.push(String::new());
    while let Some(command) = commands.pop() {
        let done = site.command("door", &format!("{command}-h")).output().unwrap();
        if !done.status.success() {
            continue;
        }
        offered.insert(format!("command quorate {command}").trim_end().to_owned());
        let (help, mut section) = (said(&done), "");
        for line in help.lines() {
            let indent = line.len() - line.trim_start().len();
            let mut words = line.split_whitespace().map(|word| word.trim_end_matches([',', '.']));
            match (indent, section) {
                (0, _) => section = line,
                (2, "Commands:") => commands.extend(
                    words
                        .next()
                        .filter(|name| *name != "help")
                        .map(|name| format!("{command}{name} ")),
                ),
                (2 | 6, _) => {
                    let flags = words.take_while(|word| word.starts_with('-'));
                    offered.extend(flags.map(|flag| format!("flag quorate {command}{flag}")));
                }
                _ => {}
            }
        }
    }
    offered
}

/// The keys of both files. The program lists those of a table when it refuses an unknown one.
pub fn of_settings(site: &Site) -> Offered {
    let mut offered = Offered::new();
    let mut tables = vec![(Vec::<String>::new(), "X".to_owned())];
    while let Some((path, around)) = tables.pop() {
        let inner = match &path[..] {
            [] => "zzz = 1",
            _ => "{ zzz = 1 }",
        };
        let refusal = |around: &str| {
            fs::write(site.path("door/probe.toml"), around.replace('X', inner)).unwrap();
            said(&site.command("door", "-c probe.toml check-config").output().unwrap())
        };
        let (mut around, mut text) = (around.clone(), refusal(&around));
        if text.contains("expected a sequence") {
            around = around.replace('X', "[X]");
            text = refusal(&around);
        } else if path == ["cluster", "web", "node"] {
            around = around.replace('X', "{ a = X }");
            text = refusal(&around);
        }
        let Some((_, keys)) = text
            .lines()
            .next()
            .and_then(|line| line.split_once("unknown field `zzz`"))
        else {
            continue;
        };
        for key in keys.split('`').skip(1).step_by(2) {
            let within = match &path[..] {
                [] => format!("{key} = X"),
                _ => format!("{{ {key} = X }}"),
            };
            let path = [&path[..], &[key.to_owned()]].concat();
            offered.insert(format!("setting {}", path.join(".")));
            tables.push((path, around.replace('X', &within)));
        }
    }
    offered
}

/// The views, and their columns.
pub fn of_database(site: &Site) -> Offered {
    let statement = match site.postgres {
        Some(_) => {
            "SELECT 'view postgres ' || table_name || '.' || column_name FROM information_schema.columns
                JOIN information_schema.views USING (table_schema, table_name) WHERE table_schema = 'public'"
        }
        None => {
            "SELECT 'view sqlite ' || v.name || '.' || c.name FROM sqlite_master v, pragma_table_info(v.name) c
                WHERE v.type = 'view'"
        }
    };
    site.sql(statement).into_iter().collect()
}

/// Lets the first node of `tiny` serve metrics and the browser console.
pub fn serve(site: &Site) {
    Certificates::make(&site.path("tiny/tls"), "IP:127.0.0.1", "nobody");
    site.edit("tiny/a.toml", "[tap]", "[metrics]\nlisten = \"127.0.0.1:9464\"\n[tap]");
    let mut web = "[web]\ncertificate = \"tls/server.crt\"\nkey_file = \"tls/server.key\"\n".to_owned();
    web += "node = { b = { listen = \"127.0.0.1:8444\" }, c = { listen = \"127.0.0.1:8445\" } }\n[guest]";
    site.edit("tiny/cluster.toml", "[guest]", &web);
}

/// JSON keys, routes and metrics, while the nodes of `tiny` run.
pub fn of_nodes(site: &Site) -> Offered {
    let mut offered = Offered::new();
    for line in WITH_JSON {
        let printed = site.attempt("tiny", &format!("{line} --json")).stdout;
        let command = line.split(" -n").next().unwrap().split(" --registers").next().unwrap();
        for value in serde_json::Deserializer::from_slice(&printed).into_iter::<Value>() {
            keys(&format!("json {command}: "), &value.unwrap(), &mut offered);
        }
    }
    let routes = [
        (METRICS, "/metrics"),
        (METRICS, "/livez"),
        (METRICS, "/readyz"),
        (WEB, "/"),
        (WEB, "/socket"),
    ];
    for (server, path) in routes {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "--max-time",
            "10",
            "-w",
            "\n%{http_code}",
            "--cacert",
        ]);
        let done = curl
            .arg(site.path("tiny/tls/ca.crt"))
            .arg(format!("{server}{path}"))
            .output();
        let answer = String::from_utf8(done.unwrap().stdout).unwrap();
        let (body, status) = answer.rsplit_once('\n').unwrap();
        offered.insert(format!("route {server}{path} {status}"));
        offered.extend(body.lines().filter(|_| path == "/metrics").filter_map(metric));
    }
    offered
}

fn keys(path: &str, value: &Value, offered: &mut Offered) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| keys(&format!("{path}[]"), item, offered)),
        Value::Object(fields) => {
            for (key, inner) in fields {
                let path = format!("{path}.{key}");
                keys(&path, inner, offered);
                offered.insert(path);
            }
        }
        _ => {}
    }
}

/// A metric's type, or the name of a sample with the names of its labels.
fn metric(line: &str) -> Option<String> {
    if line.starts_with('#') {
        return Some(format!("metric {}", line.strip_prefix("# TYPE ")?));
    }
    let (sample, _) = line.rsplit_once(' ')?;
    Some(format!(
        "metric {}",
        sample.split('"').step_by(2).collect::<String>().replace('=', "")
    ))
}

/// What the release offers, of the kinds that begin with these words.
fn released(kinds: &[&str]) -> Offered {
    let list = fs::read_to_string(LIST).unwrap();
    let of_kind = |kind: &&str| {
        let found: Vec<String> = list
            .lines()
            .filter(|line| line.starts_with(kind))
            .map(str::to_owned)
            .collect();
        assert!(found.len() > 2, "the list has too few lines of the kind {kind}");
        found
    };
    kinds.iter().flat_map(of_kind).collect()
}

fn missing(released: &Offered, offered: &Offered) -> Result<(), String> {
    match released.difference(offered).cloned().collect::<Vec<_>>().join("\n") {
        lines if lines.is_empty() => Ok(()),
        lines => Err(format!(
            "the latest release offers these, and this program does not:\n{lines}"
        )),
    }
}

#[test]
fn commands_flags_and_settings_stay() {
    let Some(site) = Site::of(harness::lab::LATEST_RELEASE, Database::Sqlite) else {
        return;
    };
    let offered = &of_command_line(&site) | &of_settings(&site);
    let released = released(&["command", "flag", "setting"]);
    missing(&released, &offered).unwrap_or_else(|lines| panic!("{lines}"));
}

/// The tests of machines call this with their databases.
pub fn views_stay(site: &Site) {
    let kind = site.postgres.as_ref().map_or("view sqlite", |_| "view postgres");
    missing(&released(&[kind]), &of_database(site)).unwrap_or_else(|lines| panic!("{lines}"));
}

#[test]
fn json_keys_metrics_and_routes_stay() {
    let Some(site) = Site::of(harness::lab::LATEST_RELEASE, Database::Sqlite) else {
        return;
    };
    site.ends("tiny", "db migrate", 0);
    let mut released = released(&["json", "metric", "route"]);
    serve(&site);
    let mut nodes = site.start("tiny");
    nodes.type_in(b'd', "4 abcd");
    nodes.checkpoint();
    let mut offered = of_nodes(&site);
    if offered.contains(&format!("route {WEB}/ 503")) {
        harness::skip("the routes of the browser console: the program was built without its page");
        released.retain(|line| !line.contains(WEB));
    }
    // Some keys appear only with a vote, or with the next heartbeat.
    until(|| missing(&released, &offered).inspect_err(|_| offered.extend(of_nodes(&site))));
}
