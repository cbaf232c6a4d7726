//! What is said of mistakes in the settings, and where they are.

use super::*;

/// One mistake: what is replaced, by what; line and column it is found at; what the message must hold.
type Mistake = (&'static str, &'static str, usize, usize, &'static str);

fn check_mistakes(good: &str, mistakes: &[Mistake], parse: impl Fn(&str) -> Result<(), ConfigError>) {
    for (from, to, line, column, holds) in mistakes {
        assert!(good.contains(from), "{from:?} is in the example");
        let error = parse(&good.replacen(from, to, 1)).expect_err(to);
        let ConfigError::At { line: l, column: c, .. } = &error else {
            panic!("{error}")
        };
        let text = error.to_string();
        assert_eq!((*l, *c), (*line, *column), "{text}");
        assert!(text.contains(holds), "{text:?} holds {holds:?}");
        assert!(!error.fix().is_empty());
    }
}

#[test]
fn mistakes_in_the_cluster_are_named_with_line_column_and_key() {
    let mistakes: &[Mistake] = &[
        ("machine = ", "machin = ", 1, 1, "unknown field `machin`"),
        ("\"door\"\n", "\"door\n", 1, 16, "string"),
        (
            "\"door\"\n",
            "\"The Door\"\n",
            1,
            11,
            "machine: \"The Door\" is not a name",
        ),
        ("sqlite:door.db", "mysql://x", 2, 9, "store: write \"sqlite:PATH\""),
        ("key_file = \"cluster.key\"", "", 1, 1, "missing field `key_file`"),
        (
            "name = \"b\"",
            "name = \"a\"",
            11,
            8,
            "node.name: \"a\" is listed twice",
        ),
        (
            "192.0.2.2:7100",
            "192.0.2.1:7100",
            12,
            8,
            "node.peer: 192.0.2.1:7100 is listed twice",
        ),
        (
            "192.0.2.2:7100",
            "192.0.2",
            12,
            8,
            "node.peer: \"192.0.2\" is not an address",
        ),
        (
            "192.0.2.2:7100",
            "0.0.0.0:7100",
            12,
            8,
            "not an address that other nodes can connect to",
        ),
        (
            "firmware = \"guest.elf\"",
            "firmware = 5",
            16,
            12,
            "guest.firmware: invalid type",
        ),
        (
            "10.77.0.2/24",
            "10.77.0.0/24",
            19,
            9,
            "network.guest: 10.77.0.0/24 is not a host address",
        ),
        (
            "gateway = \"10.77.0.1\"",
            "gateway = \"10.78.0.1\"",
            20,
            11,
            "network.gateway: 10.78.0.1 is not another",
        ),
        (
            "gateway = \"10.77.0.1\"",
            "gateway = \"10.77.0.2\"",
            20,
            11,
            "network.gateway: 10.77.0.2 is not another",
        ),
        ("gateway = \"10.77.0.1\"", "", 18, 1, "network.gateway: missing"),
        (
            "203.0.113.10",
            "203.0.113.11",
            8,
            13,
            "node.external: 203.0.113.11 is listed twice",
        ),
        (
            "203.0.113.10",
            "10.77.0.9",
            21,
            13,
            "network.external: 10.77.0.9 cannot be",
        ),
        (
            "[network]\n",
            "[network]\nprefix = \"2001:db8::/48\"\n",
            19,
            10,
            "network.prefix: 2001:db8::/48 is not a routable /64 network",
        ),
        (
            "[network]\n",
            "[network]\ndns = [\"2001:db8::53\"]\n",
            19,
            8,
            "network.dns: 2001:db8::53 is of no use",
        ),
        ("tcp/1000-2000", "tcp/2000-1000", 22, 11, "network.forward"),
        ("tcp/1000-2000", "tcp/0", 22, 11, "network.forward"),
        ("tcp/1000-2000", "sctp/7", 22, 11, "network.forward"),
        (
            "[network]\n",
            "[network]\nmode = \"l2\"\n",
            20,
            9,
            "network.guest: has no meaning in mode \"l2\"",
        ),
        (
            "[network]\n",
            "[timing]\nlease_ms = 5\n[network]\n",
            19,
            12,
            "timing.lease_ms: 5 is not between 100 and 60000",
        ),
        (
            "[network]\n",
            "[timing]\nlease_ms = -1\n[network]\n",
            19,
            12,
            "timing.lease_ms: -1 is not between",
        ),
        (
            "[network]\n",
            "[network]\negress = \"some\"\n",
            19,
            10,
            "network.egress: unknown variant `some`",
        ),
        (
            "[network]\n",
            "[network]\nflows_max = 1\n",
            19,
            13,
            "network.flows_max: 1 is not between",
        ),
        (
            "[network]\n",
            "[detect]\nheartbeat_max_ms = 2000\n[network]\n",
            18,
            1,
            "detect.heartbeat_max_ms: 2000 ms are too short for a heartbeat every 1000 ms",
        ),
        (
            "board = ",
            "mac = \"01:00:00:00:00:00\"\nboard = ",
            15,
            7,
            "guest.mac: 01:00:00:00:00:00 is a multicast",
        ),
    ];
    check_mistakes(CLUSTER, mistakes, |text| cluster(text).map(drop));
}

#[test]
fn mistakes_in_the_node_are_named_with_line_column_and_key() {
    let mistakes: &[Mistake] = &[
        (
            "node = \"b\"",
            "node = \"z\"",
            1,
            8,
            "node: \"z\" is not a node of machine \"door\"",
        ),
        ("tap0", "a-name-that-is-too-long", 5, 8, "tap.name"),
        (
            "tap0\"",
            "tap0\"\nwatch_links = [\"eth0\", \"e/0\"]",
            6,
            24,
            "tap.watch_links: \"e/0\"",
        ),
        (
            "tap0\"",
            "tap0\"\nmac = \"02:00\"",
            6,
            7,
            "tap.mac: \"02:00\" is not a MAC address",
        ),
        ("[tap]", "[log]\nlevel = \"a=b=c\"\n[tap]", 5, 9, "log.level"),
        (
            "[tap]",
            "[log]\nformat = \"xml\"\n[tap]",
            5,
            10,
            "log.format: unknown variant `xml`",
        ),
        (
            "[tap]",
            "[limits]\npending_max = 1\n[tap]",
            5,
            15,
            "limits.pending_max: 1 is not between 16 and 65536",
        ),
        (
            "[tap]",
            "[limits]\nsource_bytes_per_s = 1\n[tap]",
            5,
            22,
            "limits.source_bytes_per_s: 1 is not between 10000 and 10000000000",
        ),
        // Line numbers hold inside the table, too.
        ("board = ", "bored = ", 21, 1, "cluster.guest: unknown field `bored`"),
    ];
    check_mistakes(&inline(), mistakes, |text| node(text).map(drop));
}

/// A service starts again after an unresolved name, and must not do so after another mistake.
#[test]
fn a_mistake_that_quotes_the_words_of_an_unresolved_name_is_none() {
    let error = cluster(&CLUSTER.replace("192.0.2.1:7100", "cannot be resolved")).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("node.peer: \"cannot be resolved\" is not an address"),
        "{error}"
    );
    assert!(!error.is_unresolved());
}
