use super::super::frozen::SAVED_MAX;
use super::*;

impl Tree {
    fn begin(&mut self, ram: &Ram, part: Part) -> LateHash {
        self.written.collect(ram, part);
        self.begin_update(ram, part)
    }

    fn update(&mut self, ram: &Ram) -> Vec<u32> {
        let pages = self.written.collect(ram, Part::ALL);
        self.begin_update(ram, Part::ALL);
        self.go_on(ram, &mut { usize::MAX });
        pages
    }
}

fn root(ram: &Ram) -> Option<Digest> {
    Some(super::root(ram))
}

/// A generator of numbers that is good enough to scatter writes (Vigna's xorshift64*).
fn random(state: &mut u64) -> usize {
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    (state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize
}

#[test]
fn updates_and_samples_follow_from_the_contents_at_their_beginning() {
    let run = |slice: usize| {
        let mut ram = Ram::new(1100 * PAGE_BYTES);
        let (mut tree, mut seed, mut begun) = (Tree::new(&ram), 7, Vec::new());
        for number in 0..300 {
            for _ in 0..random(&mut seed) % 80 {
                let (page, byte) = (random(&mut seed) % 1100, random(&mut seed) % PAGE_BYTES);
                // Often back to zero, and often the same again.
                ram.write(page * PAGE_BYTES + byte, &[(random(&mut seed) % 3) as u8]);
                if random(&mut seed).is_multiple_of(4) {
                    ram.write(page * PAGE_BYTES, &[0; PAGE_BYTES]);
                }
            }
            assert!(
                tree.go_on(&ram, &mut { slice })
                    .iter()
                    .all(|page| *ram.page(*page) == [0; PAGE_BYTES])
            );
            if slice == 30 {
                tree.written.collect(&ram, Part::ALL);
            }
            let part = if number % 5 == 4 {
                Part::ALL
            } else {
                Part {
                    number: number % 3,
                    of: 3,
                }
            };
            let expected = (part == Part::ALL).then(|| super::root(&ram));
            begun.push((tree.written.sample(&ram), tree.begin(&ram, part), expected));
        }
        tree.update(&ram);
        assert_eq!(tree.used_bytes(), (ram.nonzero_pages().count() * PAGE_BYTES) as u64);
        assert!(
            begun
                .iter()
                .all(|(_, hash, expected)| expected.is_none_or(|it| hash.get() == Some(&it)))
        );
        assert!(begun.iter().any(|([changed, _], ..)| *changed > 0));
        begun
    };
    assert!([0, 30].iter().all(|slice| run(*slice) == run(usize::MAX)));
}

#[test]
fn a_large_memory_has_hashes_only_where_it_is_used() {
    for bytes in [FLAT_BYTES_MAX, 64 << 30] {
        let mut ram = Ram::new(bytes);
        let mut tree = Tree::new(&ram);
        let pages = [0, BRANCH_PAGES - 1, BRANCH_PAGES, bytes / PAGE_BYTES - 1];
        for (value, page) in [1, 0].into_iter().flat_map(|value| pages.map(|page| (value, page))) {
            let (mark, before) = (tree.mark(), tree.root);
            ram.write(page * PAGE_BYTES, &[value]);
            tree.update(&ram);
            assert!(tree.root == root(&ram) && tree.root != before);
            assert!(tree.changed_since(Some(mark)).map(|(number, _)| number).eq([page]));
            assert!(
                tree.used_from(1)
                    .eq(ram.nonzero_pages().map(|it| it.0).filter(|page| *page >= 1))
            );
        }
        assert_eq!((tree.branches.len(), tree.root), (3, root(&Ram::new(PAGE_BYTES))));
    }
}

#[test]
fn the_longest_memory_of_released_versions_keeps_its_hash() {
    let mut ram = Ram::new(16 << 30);
    ram.write((1 << 30) + PAGE_BYTES, &[7; PAGE_BYTES]);
    let group = blake3::hash(&[&[1][..], blake3::hash(&[7; PAGE_BYTES]).as_bytes()].concat());
    let all = [b"quorate memory 1", &16384_u64.to_le_bytes()[..], group.as_bytes()].concat();
    assert_eq!(blake3::hash(&all), super::root(&ram));
}

#[test]
fn what_changed_since_a_mark_makes_the_later_memory() {
    let mut ram = Ram::new(64 * PAGE_BYTES);
    let mut tree = Tree::new(&ram);
    ram.write(3 * PAGE_BYTES, &[1]);
    ram.write(4 * PAGE_BYTES, &[1]);
    tree.update(&ram);
    let mark = tree.mark();
    ram.write(3 * PAGE_BYTES, &[0]);
    ram.write(9 * PAGE_BYTES, &[2]);
    ram.write(4 * PAGE_BYTES, &[1]); // as it was
    assert_eq!(tree.written.since_mark(&ram), [1, 2]);
    tree.update(&ram);
    let changed: Vec<_> = tree
        .changed_since(Some(mark))
        .map(|(number, hash)| (number, hash.is_some()))
        .collect();
    assert_eq!(changed, [(3, false), (9, true)]);
    let all: Vec<_> = tree.changed_since(None).map(|(number, _)| number).collect();
    assert_eq!(all, [4, 9]);
    let later = tree.mark();
    assert_eq!(tree.changed_since(Some(later)).count(), 0);
}

#[test]
fn a_page_is_given_back_once() {
    let mut ram = Ram::new(64 * PAGE_BYTES);
    ram.keep_pages_small();
    let mut tree = Tree::new(&ram);
    let mut zeroes = |ram: &Ram| {
        tree.begin(ram, Part::ALL);
        tree.go_on(ram, &mut { usize::MAX })
    };
    ram.write(0, &vec![1; 16 * PAGE_BYTES]);
    assert!(zeroes(&ram).is_empty());
    ram.clear();
    assert_eq!(zeroes(&ram), Vec::from_iter(0..16));
    ram.give_back(0..16);
    assert!(zeroes(&ram).is_empty());
}

#[test]
fn each_page_is_in_one_part() {
    let mut ram = Ram::new(700 * PAGE_BYTES);
    let (mut tree, mut before) = (Tree::new(&ram), None::<[LateHash; 4]>);
    for page in 0..700 {
        ram.write(page * PAGE_BYTES, &[1]);
        let parts = [0, 1, 2, 3].map(|number| tree.begin(&ram, Part { number, of: 4 }));
        tree.go_on(&ram, &mut { usize::MAX });
        assert!(before.is_none_or(|before| before.iter().zip(&parts).filter(|(a, b)| a != b).count() == 1));
        before = Some(parts);
    }
}

#[test]
fn a_scrub_finds_a_bit_that_has_flipped_by_itself() {
    let mut ram = Ram::new(64 * PAGE_BYTES);
    let mut tree = Tree::new(&ram);
    ram.write(0, &[1; 10 * PAGE_BYTES]);
    tree.update(&ram);
    for page in [9, 8] {
        // SAFETY: it is in the mapping, and nobody else uses that.
        unsafe { ram.as_ptr().add(page * PAGE_BYTES).write(3) };
        assert_eq!(tree.untracked(&ram), Some(page));
        let found = [(); 3].map(|()| {
            tree.scrub(&ram, 4);
            tree.update(&ram).len()
        });
        assert_eq!((found, tree.root), ([0, 0, 1], root(&ram)));
    }
}

#[test]
fn a_view_gives_no_flipped_bit_under_a_good_hash_and_sends_the_scrub_there() {
    let mut ram = Ram::new(64 * PAGE_BYTES);
    let mut tree = Tree::new(&ram);
    ram.write(0, &[1; 10 * PAGE_BYTES]);
    tree.update(&ram);
    // SAFETY: it is in the mapping, and nobody else uses that.
    unsafe { ram.as_ptr().add(7 * PAGE_BYTES).write(0) };
    assert!(
        tree.freeze(&ram, None)
            .flatten()
            .filter(|page| page.is_damaged)
            .map(|page| page.number)
            .eq([7])
    );
    tree.scrub(&ram, 1);
    assert_eq!(tree.update(&ram), [7]);
}

#[test]
fn a_view_has_its_moment_and_holds_a_fast_writer_back() {
    const PAGES: usize = SAVED_MAX + 500;
    let mut ram = Ram::new(PAGES * PAGE_BYTES);
    let (mut tree, pages) = (Tree::new(&ram), Arc::clone(&ram.pages));
    (0..PAGES).for_each(|page| ram.write(page * PAGE_BYTES, &[1]));
    tree.begin(&ram, Part::ALL);
    tree.go_on(&ram, &mut (PAGES / 2));
    let is_written = |page: usize| pages.written[page / LEAF_PAGES].load(Relaxed) & bit(page) != 0;
    let (view, hash) = (tree.freeze(&ram, None), page_hash(ram.page(0)));
    let mut found = std::thread::scope(|scope| {
        scope.spawn(move || (0..PAGES).for_each(|page| ram.write(page * PAGE_BYTES, &[2])));
        while !is_written(SAVED_MAX - 1) {
            std::thread::yield_now();
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
        assert!(!is_written(SAVED_MAX));
        Vec::from_iter(
            view.flatten()
                .map(|page| (page.number, page.hash, page.contents.unwrap()[0])),
        )
    });
    found.sort_unstable();
    assert!(found.into_iter().eq((0..PAGES as u64).map(|page| (page, hash, 1))));
}

#[test]
fn one_bit_anywhere_is_another_memory() {
    let mut ram = Ram::new(40 * PAGE_BYTES);
    let before = root(&ram);
    for place in [0, 17 * PAGE_BYTES + 4095, 40 * PAGE_BYTES - 1] {
        ram.write(place, &[0x10]);
        assert_ne!(root(&ram), before);
        ram.write(place, &[0]);
    }
    assert_eq!(root(&ram), before);
}
