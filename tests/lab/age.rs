//! Gives a new installation the indexes and revisions of a year. Its guest boots again.

use std::path::Path;

use harness::age::{Etcd, YEAR, add_revisions};
use harness::hosts::{Lab, TIMEOUT};
use harness::network::{HOSTS, number};
use quorate_guest::copy::{Directory, Reached, open_store};
use quorate_guest::files::images::{GuestFiles, networks};
use quorate_guest::recovery::restore::{Plan, Writer};
use quorate_guest::settings::Config;
use quorate_guest::state::Guest;
use quorate_protocol::log::{Entry, Index};
use quorate_store::Missing;

pub fn etcd(lab: &Lab, host: &str) -> Etcd {
    Etcd {
        directory: lab.root(host).join("var/lib/quorate/door/door.store"),
        address: format!("10.9.0.{}:7200", number(host)),
        enter: format!("ip netns exec {host}"),
    }
}

pub fn by_a_year(lab: &Lab) {
    let on = |hosts: &[&str], command| hosts.iter().for_each(|host| drop(lab.on(host, command)));
    let all = HOSTS.map(|host| etcd(lab, host));
    on(lab.nodes, "systemctl stop quorate@door");
    all[2].compact();
    on(&HOSTS, "systemctl stop quorate-store@door");
    add_revisions(&all);
    on(&HOSTS, "systemctl start --no-block quorate-store@door");
    lab.inside("a", skip_entries);
    on(lab.nodes, "systemctl start --no-block quorate@door");
    lab.settle();
    assert!(lab.status("b").unwrap().applied > YEAR && all[0].revision("current") > YEAR);
}

#[tokio::main(flavor = "current_thread")]
async fn skip_entries() {
    let config = Config::in_force(Path::new("/etc/quorate/door/node.toml")).unwrap();
    let (cluster, directory) = (&config.cluster, Directory::of(&config.state_dir, "door"));
    let genesis = directory.genesis().unwrap();
    let definition = GuestFiles::of_host(&config).unwrap().definition(cluster, &genesis);
    let last = Entry {
        index: Index(YEAR),
        ..genesis.clone()
    };
    let guest = Guest::new(&definition, &networks(cluster), None, &last).unwrap();
    let writer = Writer {
        directory: &directory,
        me: config.me,
        nodes: cluster.nodes.len() as u16,
        reached: Reached::read(&directory).unwrap(),
        accepts_loss: true,
        replaces_contents: true,
    };
    let store = open_store(&config, TIMEOUT, Missing::Refuse).await.unwrap();
    let claim = writer
        .begin(&store, &Plan::best(&directory, &genesis, None))
        .await
        .unwrap();
    let keys = config.keys(genesis.chain.0).unwrap();
    writer.resume((&store, claim), (guest, last), &keys).await.unwrap();
}
