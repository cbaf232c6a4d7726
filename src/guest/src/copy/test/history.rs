//! Earlier checkpoints in the copy, shared slots, free space, and a fetch that is interrupted.

use std::os::unix::fs::MetadataExt;

use quorate_store::transfer::{At, Picked};

use super::*;

async fn listed() -> (Site, Node) {
    let (site, node) = Site::new().await;
    node.copy.is_listed.store(true, Ordering::Relaxed);
    (site, node)
}

/// The records of each checkpoint that the copy lists. All their blocks must be sound.
fn checked(site: &Site) -> Vec<Vec<index::Record>> {
    let check = |(index, listing): (Index, quorate_store::copies::Listing)| {
        let file = fs::File::open(site.directory.path().join(format!("{}.blocks", listing.id))).unwrap();
        let runs = site.directory.checkpoints().runs(&listing.runs).unwrap();
        let records: Vec<_> = runs.from(0).unwrap().map(Result::unwrap).collect();
        for record in records.iter().filter(|record| record.is_filled()) {
            let mut bytes = [0; BLOCK_BYTES];
            file.read_exact_at(&mut bytes, u64::from(record.slot) * BLOCK_BYTES as u64)
                .unwrap();
            assert_eq!(blake3::hash(&bytes), record.place.hash, "{index:?}: {record:?}");
        }
        records
    };
    site.directory.listings().into_iter().map(check).collect()
}

async fn keep_last(site: &Site, node: &Node, count: usize) {
    let agreed = site.store.agreed().await.unwrap();
    node.copy
        .retire(Some(&agreed[agreed.len().saturating_sub(count)..]))
        .unwrap();
    node.copy
        .slots
        .shrink(0, usize::MAX, |numbers| node.copy.file.discard(numbers));
}

fn blocks_on_disk(site: &Site) -> usize {
    let sectors = site
        .files(".blocks")
        .into_iter()
        .map(|file| file.metadata().unwrap().blocks());
    sectors.sum::<u64>() as usize / 8
}

#[tokio::test]
async fn earlier_checkpoints_outlast_writes_and_restarts_and_then_give_their_space_back() {
    let (mut site, mut node) = listed().await;
    for round in 0..14 {
        site.write(&mut node, round * 20..round * 20 + 1000);
        let (taken, digest) = site.draft(&mut node).await;
        let state = (digest, all_of(&mut node).1);
        node.copy.prepare(&taken).unwrap();
        // The power fails before or after the node learns of the confirmation.
        if round % 4 != 1 {
            node.copy.keep(taken.clone()).unwrap();
        }
        drop(taken);
        if round % 4 == 1 || round == 7 {
            site.write(&mut node, 0..DISK_BLOCKS);
            node.guest.machine_mut().spill_to(&node.copy.slots);
            drop(node);
            node = site.start(&site.store).await.unwrap();
            assert_eq!(all_of(&mut node), state);
            node.guest.apply(&site.story.last);
        }
        keep_last(&site, &node, 3).await;
        assert_eq!(checked(&site).len(), (round as usize + 1).min(3));
    }
    let before = blocks_on_disk(&site);
    assert_eq!(site.files(".blocks").len(), 1, "each start has used the copy");
    site.checkpoint(&mut node).await;
    keep_last(&site, &node, 1).await;
    let needed = checked(&site)[0].iter().filter(|it| it.is_filled()).count();
    // The newest checkpoint's holds also cover the pages that it has replaced.
    let (after, bound) = (blocks_on_disk(&site), needed + 12_288 + 100);
    assert!(after < bound && bound < before, "{before}, then {after} for {needed}");
}

#[tokio::test]
async fn a_page_and_a_block_share_a_slot_until_both_are_gone() {
    share(false).await;
    share(true).await;
}

async fn share(is_page_first: bool) {
    let (mut site, mut node) = listed().await;
    site.run(&mut node, Vec::new());
    node.guest.current_digest();
    let page = node
        .guest
        .changed_since(None)
        .find_map(|block| Some(*block.contents?.bytes()))
        .unwrap();
    if is_page_first {
        site.checkpoint(&mut node).await;
    }
    node.guest.machine_mut().disk_mut(0).unwrap().write(0, &page).unwrap();
    site.checkpoint(&mut node).await;
    let owners = |site: &Site| {
        let all = checked(site).pop().unwrap().into_iter();
        Vec::from_iter(all.filter(|it| blake3::hash(&page) == it.place.hash).map(|it| it.slot))
    };
    let [in_memory, on_disk] = owners(&site)[..] else {
        panic!("{:?}", owners(&site))
    };
    assert_eq!(in_memory, on_disk);
    // Only the store has the checkpoint in which the block has changed.
    site.write(&mut node, 0..1);
    let state = (site.draft(&mut node).await.1, all_of(&mut node).1);
    drop(node);
    let mut node = site.start(&site.store).await.unwrap();
    assert_eq!(all_of(&mut node), state);
    node.guest.apply(&site.story.last);
    for _ in 0..2 {
        site.write(&mut node, 0..DISK_BLOCKS);
        site.checkpoint(&mut node).await;
        keep_last(&site, &node, 1).await;
    }
    assert_eq!(owners(&site), [in_memory]);
}

#[tokio::test]
async fn a_fetch_goes_on_where_it_has_stopped_also_for_a_later_checkpoint() {
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..DISK_BLOCKS);
    let StateDigest { index, digest } = site.checkpoint(&mut node).await;
    site.write(&mut node, 10..20);
    site.write(&mut node, 2000..2010);
    let state = (site.draft(&mut node).await.1, all_of(&mut node).1);
    drop(node);
    site.directory.forget_checkpoint().unwrap();

    let (copy, packed) = (LocalCopy::empty(&site.directory).unwrap(), Vec::new());
    let (id, wanted) = (copy.id.clone(), fetching::Wanted { index, digest, packed });
    let mut blocks = site.store.blocks(index, None, u32::MAX).await.unwrap();
    blocks.retain(|it| (it.place.space, it.place.number) <= (0, 999));
    let mut to = fetching::Fetching::new(copy, &wanted, Runs::default(), Default::default());
    let places = blocks.iter().map(|it| it.place);
    to.take(Picked(At(&site.store, index), places), true).await.unwrap();
    drop(to);
    let mut node = site.start(&site.store).await.unwrap();
    assert_eq!((all_of(&mut node), &node.copy.id), (state, &id));
    assert!(site.directory.partial().is_none());
}

#[tokio::test]
async fn changes_of_a_checkpoint_that_is_removed_meanwhile_are_not_fetched_again() {
    let (mut site, mut node) = Site::new().await;
    site.checkpoint(&mut node).await;
    site.write(&mut node, 0..DISK_BLOCKS);
    let first = site.draft(&mut node).await.1.index;
    site.write(&mut node, 10..20);
    let last = site.draft(&mut node).await.1;
    drop(node);
    let definition = restless();
    let loader = site.loader(&site.store, &definition);
    let (head, wanted, mut begun) = (
        site.directory.head().unwrap(),
        loader.wanted(first).await.unwrap(),
        None,
    );
    site.store
        .remove(quorate_store::Page::Checkpoints, last.index, 10)
        .await
        .unwrap();
    assert!(loader.by_copy(&head, &wanted, &mut begun).await.is_err());
    let slot_of_first = |runs: &Runs| {
        runs.from(0)
            .unwrap()
            .flatten()
            .find(|it| it.place.space == 0)
            .unwrap()
            .slot
    };
    let fetched = slot_of_first(&begun.as_ref().unwrap().runs);
    let wanted = loader.wanted(last.index).await.unwrap();
    let (mut loaded, copy) = loader.by_copy(&head, &wanted, &mut begun).await.unwrap().unwrap();
    assert_eq!(loaded.guest.current_digest(), last);
    assert_eq!(slot_of_first(&copy.state().runs), fetched);
}

#[tokio::test]
async fn after_a_restart_each_checkpoint_gives_its_own_space_back() {
    let (mut site, mut node) = listed().await;
    for _ in 0..4 {
        site.write(&mut node, 0..500);
        site.checkpoint(&mut node).await;
    }
    drop(node);
    let node = site.start(&site.store).await.unwrap();
    let mut before = usize::MAX;
    for count in (1..=4).rev() {
        keep_last(&site, &node, count).await;
        assert_eq!(checked(&site).len(), count);
        assert!(
            std::mem::replace(&mut before, blocks_on_disk(&site)) >= before + 490,
            "{count}"
        );
    }
}

#[tokio::test]
async fn damage_in_an_index_is_not_passed_on_and_only_its_checksums_need_no_other_host() {
    let (mut site, mut node) = listed().await;
    site.write(&mut node, 0..300);
    let state = site.checkpoint(&mut node).await;
    drop(node);
    let is_readable = || {
        site.directory
            .kept()
            .is_some_and(|it| it.blocks().unwrap().all(|block| block.is_ok()))
    };
    let (run, bare) = (site.files(".index").remove(0), site.bare_store().await.unwrap());
    let sound = fs::read(&run).unwrap();
    for damaged in [
        &sound[48..],
        &sound[..128 * 48],
        &[&sound[..7], &[!sound[7]], &sound[8..]].concat(),
    ] {
        fs::write(&run, damaged).unwrap();
        assert!(!is_readable());
    }
    fs::write(run, sound).unwrap();
    // Release 0.3.0 has written none.
    for harm in [
        |file: &PathBuf| garble(file, 0),
        |file: &PathBuf| fs::remove_file(file).unwrap(),
    ] {
        site.files(".sums").iter().for_each(harm);
        assert_eq!(site.start(&bare).await.unwrap().guest.current_digest(), state);
        assert!(is_readable() && site.files(".sums").len() == 1);
    }
}

#[tokio::test]
async fn a_recovery_takes_the_entries_that_only_the_store_has() {
    let (mut site, mut node) = listed().await;
    site.checkpoint(&mut node).await;
    let (file, before) = (site.files("journal.0").remove(0), site.story.last.index);
    let journal = fs::read(&file).unwrap();
    let last = (0..3).map(|_| site.run(&mut node, vec![])).last().unwrap();
    site.store.overwrite(site.story.entry(vec![]).to_row()); // nobody has signed it
    fs::write(file, journal).unwrap();
    let end = || Plan::best(&site.directory, &site.genesis, None).last.index;
    assert_eq!(end(), before);
    let log = quorate_store::AnyLog::Memory(site.bare_store().await.unwrap());
    crate::recovery::salvage::salvage(&log, &site.directory, (&site.genesis, site.keys.public()))
        .await
        .unwrap();
    assert_eq!(end(), last.index);
}
