//! Spellings in settings files.

use proptest::prelude::*;
use quorate_guest::settings::{Config, spelling};

use crate::{CLUSTER, NODE, PC, SSH_KEY, Site, says};

/// The settings with `value` at `path`, which begins in node.toml.
fn with(site: &Site, path: &str, value: &str) -> Result<String, String> {
    let mut root: toml::Table = NODE.parse().unwrap();
    root.insert(
        "cluster".into(),
        format!("{CLUSTER}{PC}").parse::<toml::Table>().unwrap().into(),
    );
    let (tables, key) = path.rsplit_once('.').unwrap();
    let table = tables.split('.').fold(&mut root, |table, name| {
        match table.entry(name).or_insert(toml::Table::new().into()) {
            toml::Value::Array(all) => all[0].as_table_mut().unwrap(),
            one => one.as_table_mut().unwrap(),
        }
    });
    table.insert(key.into(), value.parse().unwrap());
    site.write("node.toml", root.to_string());
    let config = Config::at_start(&site.path("node.toml")).map_err(|error| format!("{error}; {}", error.fix()))?;
    Ok(toml::to_string(&config).unwrap())
}

const WORDS: [(&str, &str, &str); 13] = [
    ("cluster.guest.ram_mb", "2048", "'2G'"),
    ("cluster.guest.ram_mb", "1536", "'1.5 GiB'"),
    ("cluster.guest.board", "'virt-arm64'", "'Virt-ARM64'"),
    ("cluster.guest.board", "'pc-x86-64'", "'pc-x86_64'"),
    ("cluster.guest.mac", "'02:ab:00:00:00:01'", "'02-AB-00-00-00-01'"),
    ("cluster.guest.aware", "true", "'Yes'"),
    (
        "cluster.network.forward",
        "['tcp/80', 'udp/5-9']",
        "['80/tcp', '5-9/UDP']",
    ),
    ("cluster.network.egress", "'flow-hash'", "'Flow_Hash'"),
    ("cluster.timing.lease_ms", "2000", "'2s'"),
    ("cluster.checkpoint.keep_s", "7200", "'2h'"),
    ("limits.entry_bytes_max", "131072", "'128k'"),
    ("log.level", "'warn'", "'warning'"),
    ("log.format", "'json'", "'JSON'"),
];

#[test]
fn a_value_means_what_its_clean_form_means() {
    let site = Site::new();
    let (key, saved_key) = (format!("['{SSH_KEY}']"), format!("\"\u{feff}{SSH_KEY}\\r\\n\""));
    let others = [
        ("cluster.guest.ram_mb", "2048", "'2048'"),
        ("cluster.checkpoint.keep_mb", "10737", "'10GiB'"),
        ("cluster.network.mtu", "1400", "'1400'"),
        ("cluster.network.dns", "['192.0.2.53']", "' 192.0.2.53'"),
        ("cluster.node.peer", "'192.0.2.9:7100'", "'192.0.2.9'"),
        ("cluster.node.peer", "'[2001:db8::1]:7100'", "'2001:db8::1'"),
        ("cluster.node.peer", "'[2001:db8::1]:7100'", "'[2001:db8::1]'"),
        ("cluster.node.peer", "'127.0.0.1:7101'", "'localhost:7101'"),
        ("metrics.listen", "'127.0.0.1:9464'", "'localhost'"),
        ("metrics.listen", "'0.0.0.0:9'", "':9'"),
        (
            "log.level",
            "'info,quorate_node::peers=warn'",
            "'Info, quorate_node::peers=WARNING'",
        ),
        (
            "cluster.store",
            "'postgresql://q:pw@db/d'",
            "'host=db user=q password=pw dbname=d'",
        ),
        ("cluster.guest.cloud_init.ssh_keys", &key, &saved_key),
    ];
    for (path, clean, typed) in WORDS.into_iter().chain(others) {
        assert_eq!(
            with(&site, path, typed).unwrap(),
            with(&site, path, clean).unwrap(),
            "{path} = {typed}"
        );
    }
    proptest!(ProptestConfig::with_cases(64), |((path, clean, typed) in prop::sample::select(&WORDS[..]), capitals: u32)| {
        let letter = |(at, c): (usize, char)| if capitals >> at & 1 == 1 { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
        prop_assert_eq!(with(&site, path, &String::from_iter(typed.char_indices().map(letter))), with(&site, path, clean));
    });
}

#[test]
fn what_is_unclear_is_refused_at_its_key() {
    let site = Site::new();
    for (path, value, words) in [
        ("cluster.guest.ram_mb", "'1,5G'", "ram_mb|such as"),
        ("cluster.guest.ram_mb", "'2.000'", "ram_mb|such as"),
        ("cluster.guest.ram_mb", "'100k'", "ram_mb|whole MiB"),
        ("cluster.guest.cdrom", "''", "cdrom|empty"),
        ("cluster.network.external", "'192.0.2.50/24'", "external|prefix length"),
        ("cluster.network.forward", "'tcp/22, tcp/80'", "forward|a list"),
        ("cluster.guest.cpus", "'2G'", "cpus|whole number"),
        ("cluster.checkpoint.every_s", "'1500ms'", "every_s|whole seconds"),
        ("cluster.node.peer", "'192.0.2.010'", "peer|not an address"),
        ("cluster.node.peer", "'192.0.2.1/24'", "peer|not an address"),
        ("cluster.network.ram_mb", "1", "`ram_mb`|headline"),
        ("cluster.guest.disk", "{ image = 'x' }", "[[guest.disk]]"),
        ("log.level", "'verbose'", "log.level|not a level"),
    ] {
        says(with(&site, path, value), words, value);
    }
}

#[test]
fn text_files_may_come_from_windows() {
    for encoding in ["UTF-8", "UTF-16LE", "UTF-16BE"] {
        let site = Site::new();
        site.write("user", "#cloud-config\r\npackages: [curl]\r\n");
        let clean = site
            .digest(&format!("{PC}cloud_init.user_data_file = 'user'\n"))
            .unwrap();
        let printed = site.sh(&format!(
            "for f in *.toml cluster.key user; do sed '1s/^/\u{feff}/; s/\\r*$/\\r/' $f | iconv -f UTF-8 -t {encoding} >x; cat x >$f; done
             quorate -c node.toml check-config"
        ));
        assert!(printed.contains(&clean), "{encoding}");
    }
}

proptest! {
    #[test]
    fn a_size_has_many_spellings(gib in 0_u64..100_000, unit in " ?[gG]([iI]?[bB]?)", other in "\\PC{0,9}") {
        prop_assert_eq!(spelling::mebibytes(&format!("{gib}{unit}")), Ok(gib << 10));
        prop_assert!(spelling::mebibytes(&other).is_err() || other.contains(|c: char| c.is_ascii_digit()));
    }
}
