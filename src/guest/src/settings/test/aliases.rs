use super::*;

/// A node's and a cluster's settings with every key that has an alias, as `<name|alias>`.
const SETTINGS: &str = r#"node = "a"
state_dir = "state"

[tap]
name = "tap0"
<refuse|deny_outbound> = ["10.0.0.0/8"]
<reach|allow_outbound> = ["10.1.0.0/16"]

[cluster]
machine = "door"
store = "sqlite:door.db"
key_file = "cluster.key"
node = [{ name = "a", peer = "192.0.2.1:7100" }]
<detect|failure_detection> = { status_max_ms = 900 }
<apart|wan> = { appends_max = 7 }
web = { certificate = "/c", key_file = "/k", <past_s|history_s> = 5 }

[cluster.guest]
board = "virt-arm64"
kernel = "vmlinuz"
<aware|cluster_info> = true
disk = [{ image = "root.raw", <written_max_mb|write_quota_mb> = 64 }]

[cluster.network]
guest = "10.77.0.2/24"
gateway = "10.77.0.1"
external = ["203.0.113.10"]
egress = "<leader|first-ready>"
<release|output_commit> = "vote"
"#;

#[test]
fn an_alias_means_the_same_and_is_printed_under_the_first_name() {
    let [names, aliases] = [0, 1].map(|which| {
        let parts = SETTINGS.split(['<', '>']);
        let text: String = parts.map(|part| part.split('|').nth(which).unwrap_or(part)).collect();
        let mut config = node(&text).expect("valid");
        (config.shared, config.own) = Default::default(); // these are as they were written
        config
    });
    assert_eq!(names, aliases);
    let printed = toml::to_string(&aliases).expect("printable");
    for (name, rest) in SETTINGS.split('<').filter_map(|part| part.split_once('|')) {
        let (alias, _) = rest.split_once('>').expect("closed");
        assert!(printed.contains(name) && !printed.contains(alias), "{name}: {printed}");
    }
}
