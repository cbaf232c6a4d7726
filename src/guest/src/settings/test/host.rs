//! A host's files, and what its node keeps beside them.

use std::fs;
use std::path::PathBuf;

use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Index, Term};

use super::*;

struct Host {
    directory: tempfile::TempDir,
    file: PathBuf,
}

impl Host {
    fn new() -> Host {
        let directory = tempfile::tempdir().unwrap();
        let host = Host {
            file: directory.path().join("node.toml"),
            directory,
        };
        fs::create_dir(host.directory.path().join("state")).unwrap();
        create_key_file(&host.directory.path().join(ROOT_KEY)).unwrap();
        for (name, text) in [("node.toml", NODE), ("cluster.toml", CLUSTER), ("guest.elf", "")] {
            host.write(name, text);
        }
        host.write(ROOT_PUB, &host.files().root_pub().unwrap());
        Config::at_start(&host.file).unwrap().record_start().unwrap();
        host
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }

    fn files(&self) -> Files {
        Files::read(&self.file).unwrap()
    }

    fn in_force(&self) -> Config {
        Config::in_force(&self.file).unwrap()
    }

    /// The next settings of the log, with `new` in the place of `old`.
    fn changed(&self, old: &str, new: &str) -> SharedSettings {
        let present = self.in_force().shared;
        let settings: SharedSettings = present.to_string().replace(old, new).parse().unwrap();
        assert_ne!(settings, present);
        settings.with_revised(Some(Revised {
            entry: present.entry() + 1,
            hardware: None,
        }))
    }

    fn keep(&self, settings: &SharedSettings) {
        Config::with(&self.file, settings)
            .unwrap()
            .record_cutover(&self.in_force())
            .unwrap();
    }

    fn of_root(&self) -> SharedSettings {
        Config::for_root(&self.file).unwrap().shared
    }
}

#[test]
fn commands_see_no_edit_unless_it_follows_a_renamed_file() {
    let host = Host::new();
    let before = host.in_force().cluster;
    let second_nic = CLUSTER.replace("[network]", "[[network]]") + "[[network]]\nmode = 'l2'";
    host.write("cluster.toml", &second_nic.replace("guest.elf", "new.elf"));
    host.write(
        "node.toml",
        &(NODE.replace("[tap]", "[[tap]]") + "[[tap]]\nname = 'tap1'"),
    );
    let Settings { in_force, pending } = Settings::load(&host.file).unwrap();
    assert_eq!((in_force.cluster, in_force.taps.len()), (before, 1));
    assert_eq!((pending.next.taps.len(), pending.edits.len()), (2, 2));
    fs::remove_file(host.file.with_file_name("guest.elf")).unwrap();
    assert!(pending.forced.is_empty());
    let Settings { in_force, pending } = Settings::load(&host.file).unwrap();
    let Config { cluster, taps, .. } = in_force;
    assert_eq!(pending.forced, ["guest"]);
    assert_eq!(cluster.guest.boot, pending.next.cluster.guest.boot);
    assert_eq!(
        (cluster.networks.len(), taps.len()),
        (1, 1),
        "the second NIC is pending"
    );
}

#[test]
fn an_edit_that_follows_node_toml_puts_no_other_edit_into_force() {
    let host = Host::new();
    let before = host.in_force().cluster;
    let edited = CLUSTER.replace("203.0.113.10", "203.0.113.20") + "[timing]\nlease_ms = 2000";
    host.write("cluster.toml", &edited);
    let uplink = "[[uplink]]\nlink = 'eth1'\ngateway = '192.0.2.254'\nexternal = ['203.0.113.20']";
    host.write("node.toml", &format!("{NODE}{uplink}"));
    let Settings { in_force, pending } = Settings::load(&host.file).unwrap();
    assert_eq!(pending.forced, ["network"]);
    assert_eq!(in_force.cluster.networks, pending.next.cluster.networks);
    assert_eq!(in_force.cluster.timing, before.timing);
    assert_ne!(pending.next.cluster.timing, before.timing);
}

#[test]
fn root_follows_only_what_a_root_has_approved() {
    for (old, new) in [
        ("203.0.113.20", "203.0.113.99"),
        ("203.0.113.11", "203.0.113.99"),
        ("[network]", "[network]\nprefix = '2001:db8::/64'"),
    ] {
        let host = Host::new();
        let (own, wanted) = (host.of_root(), host.changed("203.0.113.10", "203.0.113.20"));
        assert!(!host.files().root_follows(&own, &wanted).unwrap());
        let approved = wanted.approved(&own, Some(&host.files())).unwrap();
        assert!(host.files().root_follows(&own, &approved).unwrap());
        host.keep(&approved);
        assert_eq!(host.of_root(), approved);

        // Other keys can change from anywhere.
        let harmless = host.changed("tcp/7", "tcp/8").approved(&approved, None).unwrap();
        host.keep(&harmless);
        assert_eq!(host.of_root(), harmless);

        let forged = host.changed(old, new);
        assert!(
            !host.files().root_follows(&harmless, &forged).unwrap()
                && forged.clone().approved(&harmless, None).is_err()
        );
        host.keep(&forged);
        assert_eq!(host.of_root(), own);
        assert!(host.files().check_copy(&forged).is_err());
        let after = |old, new| host.changed(old, new).approved(&forged, Some(&host.files()));
        assert!(host.files().check_believed(&after("tcp/8", "tcp/9").unwrap()).is_err());
        assert!(after("[network]", "[network]\nbypass_firewall = true").is_err());
        assert!(own.approved(&forged, Some(&host.files())).is_ok());

        // A host of an earlier release has no key.
        fs::remove_file(host.file.with_file_name(ROOT_PUB)).unwrap();
        assert_eq!(host.of_root(), forged);
    }
}

#[test]
fn a_pending_edit_of_an_address_holds_up_no_other_change() {
    let host = Host::new();
    host.write("cluster.toml", &CLUSTER.replace("203.0.113.10", "203.0.113.20"));
    let present = host.in_force().shared;
    host.files().check_believed(&present).unwrap();
    let other = host
        .changed("tcp/7", "tcp/8")
        .approved(&present, Some(&host.files()))
        .unwrap();
    assert!(host.files().root_follows(&present, &other).unwrap());
}

#[test]
fn no_node_agrees_to_an_approval_with_another_key() {
    let (host, other) = (Host::new(), Host::new());
    let (present, wanted) = (host.of_root(), host.changed("203.0.113.10", "203.0.113.20"));
    let approved = || wanted.clone().approved(&present, Some(&other.files()));
    assert!(!host.files().root_follows(&present, &approved().unwrap()).unwrap());
    fs::copy(host.file.with_file_name(ROOT_PUB), other.file.with_file_name(ROOT_PUB)).unwrap();
    assert!(approved().is_err() && other.files().check_root_key().is_err());
    host.files().check_root_key().unwrap();
    host.keep(&wanted.approved(&present, Some(&Host::new().files())).unwrap());
    assert!(host.files().check_root_key().is_err());
}

#[test]
fn root_copies_no_path_and_follows_no_link_of_the_node() {
    let (host, other) = (Host::new(), Host::new());
    assert!(
        host.files()
            .check_copy(&host.changed("guest.elf", "/etc/shadow"))
            .is_err()
    );
    let mut listed = host.of_root();
    listed.0["node"][1] = "['b', '192.0.2.2:7100', [], ['203.0.113.99']]".parse().unwrap();
    assert!(host.files().check_copy(&listed).is_err());
    other.keep(&other.changed("tcp/7", "tcp/8"));
    let [own, others] = [&host, &other].map(|it| it.file.with_file_name("state/door.settings"));
    std::os::unix::fs::symlink(others, &own).unwrap();
    assert!(Config::for_root(&host.file).is_err());
    fs::remove_file(&own).unwrap();
    nix::unistd::mkfifo(&own, nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert!(Config::for_root(&host.file).is_err());
}

#[test]
fn root_opens_no_store_that_the_node_has_made_up() {
    let host = Host::new();
    if std::os::unix::fs::chown(host.file.with_file_name("state"), Some(65534), None).is_err() {
        return skip::skip("it needs root");
    }
    let before = host.in_force();
    let moves = Moves::of(&before);
    let after = |notice: &MoveNotice| {
        moves.announce(notice).unwrap();
        moves.follow(&before.cluster.store, notice).unwrap();
        Config::in_force(&host.file).map(|it| it.cluster.store)
    };
    let mut notice = MoveNotice {
        after: Index(5),
        term: Term(1),
        url: "postgresql://db/q?sslrootcert=store-1.pem".into(),
        files: vec![("store-1.pem".into(), "text".into())],
        signature: None,
    };
    let mut forged = vec![notice.clone(); 2];
    Host::new().files().approve_move(&mut forged[1]).unwrap();
    host.files().approve_move(&mut notice).unwrap();
    forged.extend([notice.clone(), notice.clone()]);
    forged[2].url = "sqlite:/etc/passwd".into();
    forged[3].files[0].1.push('2');
    for notice in &forged {
        assert!(after(notice).unwrap_err().to_string().contains("no root has approved"));
        Config::for_root(&host.file).unwrap();
    }
    let store = after(&notice).unwrap();
    assert_eq!(store, moves.store(&notice).unwrap());
    let _ = store.with_files(|file| {
        fs::remove_file(file).unwrap();
        std::os::unix::fs::symlink(&host.file, file).unwrap();
        file.to_owned()
    });
    assert!(
        Config::in_force(&host.file)
            .unwrap_err()
            .to_string()
            .contains("have changed")
    );
}

#[test]
fn an_edit_that_only_this_node_has_started_with_is_known() {
    let host = Host::new();
    host.keep(&host.changed("tcp/7", "tcp/8"));
    let unshared = || {
        let config = host.in_force();
        Vec::from_iter(
            config
                .logged_settings()
                .unshared(&config.shared, 1)
                .into_iter()
                .map(|it| it.key),
        )
    };
    host.write("cluster.toml", &(CLUSTER.to_owned() + "[checkpoint]\nkeep = 9"));
    assert!(unshared().is_empty());
    Config::at_start(&host.file).unwrap().record_start().unwrap();
    assert_eq!(unshared(), ["checkpoint.keep"]);
}
