//! Backups of that guest, and what comes back from them.

use std::cell::RefCell;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use quorate_store::AnyLog;

use super::*;
use crate::backup::{BackupError, Backups, Origin};
use crate::checkpoint::load;

fn origin<'a>(copy: &'a Directory, image: &Path) -> Origin<'a> {
    Origin {
        machine: "door",
        node: "a",
        keys: PublicKeys::derived(&[3; 32], 1),
        copy,
        texts: vec![("settings".into(), b"machine = 'door'".to_vec())],
        files: vec![("image".into(), image.to_owned())],
    }
}

/// A directory of backups, and an image with a long hole.
fn prepare(site: &Site) -> (Backups, PathBuf) {
    let image = site._root.path().join("image");
    let file = fs::File::create(&image).unwrap();
    file.write_all_at(&[5; 300_000], 100).unwrap();
    file.write_all_at(b"the end", 1 << 40).unwrap();
    (Backups::create(&site._root.path().join("backups")).unwrap(), image)
}

fn chunks(site: &Site) -> Vec<PathBuf> {
    let below = |path: PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    below(site._root.path().join("backups/chunks"))
        .flat_map(below)
        .collect()
}

/// The guest at the end of the backup called `name`, as a new host gets it.
async fn restored(site: &Site, backups: &Backups, name: &str) -> (StateDigest, blake3::Hash) {
    let store = AnyLog::Memory(Memory::new());
    for _ in 0..2 {
        backups
            .restore(&backups.manifest(name).unwrap(), &store, drop)
            .await
            .unwrap();
    }
    let trust = Trust {
        keys: &site.keys,
        inviter: None,
    };
    let loaded = load::newest(&store, &restless(), NETWORKS, None, Some(trust))
        .await
        .unwrap();
    let new = || Guest::new(&restless(), NETWORKS, None, &site.genesis).unwrap();
    let mut guest = loaded.map_or_else(new, |loaded| loaded.guest);
    for row in store.tail(guest.applied().next(), 1000).await.unwrap() {
        guest.apply(&Entry::decode(&row).unwrap());
    }
    let mut bytes = vec![0; DISK_BLOCKS as usize * BLOCK_BYTES];
    guest.machine().disks().next().unwrap().read(0, &mut bytes).unwrap();
    (guest.current_digest(), blake3::hash(&bytes))
}

#[tokio::test]
async fn each_backup_gives_its_own_moment_and_adds_only_what_has_changed() {
    let (mut site, mut node) = Site::new().await;
    let ((backups, image), copy) = (prepare(&site), site.directory.clone());
    let take = |node: &mut Node| (backups.take(&origin(&copy, &image), drop).unwrap(), all_of(node));
    site.run(&mut node, Vec::new());
    let before_any_checkpoint = take(&mut node);
    site.write(&mut node, 0..DISK_BLOCKS);
    site.checkpoint(&mut node).await;
    let (full, count) = (take(&mut node), chunks(&site).len());
    site.run(&mut node, Vec::new());
    let later = take(&mut node);
    assert_eq!(chunks(&site).len(), count + 1, "only that of the log");
    site.write(&mut node, 70..71);
    site.checkpoint(&mut node).await;
    let last = take(&mut node);

    let all = [before_any_checkpoint, full, later, last];
    let names = backups.names().unwrap();
    assert!(all.iter().map(|(taken, _)| &taken.name).eq(&names));
    assert!(backups.verify(&names, drop).iter().all(Option::is_none));
    for (taken, state) in &all {
        assert_eq!(restored(&site, &backups, &taken.name).await, *state, "{}", taken.name);
    }
    let before = chunks(&site).len();
    assert_eq!(backups.keep(1).unwrap(), names[..3]);
    assert!(
        chunks(&site).len() < before
            && chunks(&site)
                .iter()
                .all(|file| file.metadata().unwrap().mode() & 0o77 == 0)
    );
    assert_eq!(restored(&site, &backups, &names[3]).await, all[3].1);

    let (files, again) = (&all[3].0.manifest.files, image.with_extension("again"));
    assert_eq!(backups.read(&files[0]).unwrap(), b"machine = 'door'");
    backups.extract(&files[1], &again, drop).unwrap();
    let (file, mut start, mut end) = (fs::File::open(again).unwrap(), vec![9; 300_200], [0; 7]);
    file.read_exact_at(&mut start, 0)
        .and_then(|()| file.read_exact_at(&mut end, 1 << 40))
        .unwrap();
    assert!(start == [vec![0; 100], vec![5; 300_000], vec![0; 100]].concat() && end == *b"the end");
    assert!(file.metadata().unwrap().blocks() < 2000 && file.metadata().unwrap().len() == (1 << 40) + 7);
}

#[tokio::test]
async fn a_backup_from_a_wrong_clock_changes_neither_the_names_nor_the_order_of_later_ones() {
    let (site, _node) = Site::new().await;
    let (backups, image) = prepare(&site);
    let take = || backups.take(&origin(&site.directory, &image), drop).unwrap().name;
    let file = |name: &str| site._root.path().join(format!("backups/{name}.backup"));
    let (first, future) = (take(), "2999-01-01T00-00-00Z");
    fs::rename(file(&first), file(future)).unwrap();
    let later = [take(), take()];
    assert!(later.iter().all(|name| name[..4] != future[..4]), "{later:?}");
    assert_eq!(backups.names().unwrap(), [future, &later[0], &later[1]]);
    assert_eq!(backups.keep(2).unwrap(), [future]);
    let last = take();
    assert_eq!(backups.names().unwrap(), [&*later[0], &later[1], &last]);
    assert!(!file("").with_file_name("order").exists());
}

#[tokio::test]
async fn damage_is_found_and_the_next_backup_mends_it() {
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..200);
    site.checkpoint(&mut node).await;
    let (backups, image) = prepare(&site);
    let take = || backups.take(&origin(&site.directory, &image), drop);
    let names = [take().unwrap().name];
    for chunk in chunks(&site) {
        garble(&chunk, chunk.metadata().unwrap().len() / 2);
    }
    let store = AnyLog::Memory(Memory::new());
    let refused = backups
        .restore(&backups.manifest(&names[0]).unwrap(), &store, drop)
        .await;
    assert!(matches!(refused, Err(BackupError::Damaged { .. })), "{refused:?}");
    assert!(matches!(
        backups.verify(&names, drop)[..],
        [Some(BackupError::Damaged { .. })]
    ));
    take().unwrap();
    assert!(backups.verify(&names, drop)[0].is_none());

    garble(&site._root.path().join(format!("backups/{}.backup", names[0])), 20);
    assert!(backups.verify(&names, drop)[0].is_some() && backups.keep(2).is_err());
    let other = Origin {
        machine: "gate",
        ..origin(&site.directory, &image)
    };
    assert!(matches!(backups.take(&other, drop), Err(BackupError::OtherMachine(_))));
    assert!(matches!(
        Backups::open(&site._root.path().join("backups")),
        Err(BackupError::Busy)
    ));
}

#[test]
fn a_backup_begins_again_when_the_node_reuses_the_space_of_its_checkpoint() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let (mut site, mut node) = runtime.block_on(Site::new());
    site.write(&mut node, 0..DISK_BLOCKS);
    let first = runtime.block_on(site.checkpoint(&mut node)).index;
    let ((backups, image), copy) = (prepare(&site), site.directory.clone());
    let without_files = Origin {
        files: Vec::new(),
        ..origin(&copy, &image)
    };
    let running = RefCell::new((site, node, 0..4));
    let meanwhile = |_| {
        let (site, node, rounds) = &mut *running.borrow_mut();
        for _ in rounds {
            site.write(node, 0..DISK_BLOCKS);
            runtime.block_on(site.checkpoint(node));
        }
    };
    let taken = backups.take(&without_files, meanwhile).unwrap();
    let (site, mut node, _) = running.into_inner();
    assert!(taken.manifest.entry > first.next());
    assert_eq!(
        runtime.block_on(restored(&site, &backups, &taken.name)),
        all_of(&mut node)
    );
}
