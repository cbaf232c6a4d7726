//! A real guest on a real file system, with a store in memory: restarts, damage, and what a power cut may leave.

mod backups;
mod drafts;
mod history;

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;

use machine::Boot;
use machine::disk::Disk;
use quorate_protocol::log::signing::{NodeKey, PublicKeys};
use quorate_protocol::log::{Entry, Keys, Log, LogError, NodeId, Payload, StateDigest};
use quorate_store::{AGREED, Memory, Store};

use super::builder::Here;
use super::journal::{self, Journal};
use super::load::Loader;
use super::*;
use crate::checkpoint::{Record, Trust, store_draft};
use crate::recovery::restore::{Plan, Writer};
use crate::state::test::{Story, definition};
use crate::state::{Guest, NetworkConfig};

const DISK_BLOCKS: u64 = 2048;
const NETWORKS: &[NetworkConfig] = &[NetworkConfig::L2];

/// A guest that writes a new number into each page of 48 MiB, again and again.
fn restless() -> Definition {
    const PROGRAM: [u32; 9] = [
        0xd280_0022, // mov x2, #1
        0xd2a8_0801, // mov x1, #0x40400000
        0xd286_0003, // mov x3, #12288
        0xf900_0022, // str x2, [x1]
        0x9140_0421, // add x1, x1, #4096
        0x9100_0442, // add x2, x2, #1
        0xf100_0463, // subs x3, x3, #1
        0x54ff_ff81, // b.ne .-16
        0x17ff_fff9, // b .-28
    ];
    let mut definition = definition();
    let Boot::Linux { kernel, .. } = &mut definition.boot else {
        unreachable!()
    };
    let program = PROGRAM.iter().flat_map(|instruction| instruction.to_le_bytes());
    *kernel = kernel[..64].iter().copied().chain(program).collect::<Vec<u8>>().into();
    definition.ram_bytes = 64 << 20;
    definition.disks = vec![Disk::from_bytes(vec![0; DISK_BLOCKS as usize * BLOCK_BYTES], false)];
    definition
}

/// The only node of a machine.
struct Node {
    guest: Guest,
    copy: Arc<LocalCopy>,
    mark: Option<(Index, machine::state::parts::Mark)>,
    ahead: Ahead,
}

struct Site {
    _root: tempfile::TempDir,
    directory: Directory,
    store: Memory,
    story: Story,
    genesis: Entry,
    keys: Keys,
    journal: Journal,
    written: AtomicUsize,
}

impl Site {
    async fn new() -> (Site, Node) {
        let (root, story, store) = (tempfile::tempdir().unwrap(), Story::new(), Memory::new());
        let (directory, genesis) = (Directory::of(root.path(), "door"), story.last.clone());
        directory.begin(&genesis).unwrap();
        store.genesis(genesis.to_row()).await.unwrap();
        let copy = LocalCopy::empty(&directory).unwrap();
        let node = Node {
            guest: Guest::new(&copy.fitted(&restless()), NETWORKS, None, &genesis).unwrap(),
            copy,
            mark: None,
            ahead: Ahead::default(),
        };
        let own = (NodeId(0), NodeKey::derived(&[3; 32], NodeId(0)));
        let site = Site {
            keys: Keys::new(own, PublicKeys::derived(&[3; 32], 1), genesis.chain.0),
            journal: Journal::open(&directory, &genesis, 1).unwrap(),
            written: AtomicUsize::new(0),
            _root: root,
            directory,
            store,
            story,
            genesis,
        };
        (site, node)
    }

    fn run(&mut self, node: &mut Node, payloads: Vec<Payload>) -> Entry {
        let mut entry = self
            .story
            .entry(payloads.into_iter().map(|payload| (0, payload)).collect());
        self.keys.sign_entry(&mut entry, Vec::new());
        self.store.overwrite(entry.to_row());
        self.journal.append(&entry);
        node.guest.apply(&entry);
        entry
    }

    /// Gives these blocks of the disk contents that none has had.
    fn write(&self, node: &mut Node, blocks: std::ops::Range<u64>) {
        for block in blocks {
            let contents = (self.written.fetch_add(1, Ordering::Relaxed) + 1)
                .to_le_bytes()
                .repeat(BLOCK_BYTES / 8);
            let disk = node.guest.machine_mut().disk_mut(0).unwrap();
            disk.write(block * BLOCK_BYTES as u64, &contents).unwrap();
        }
    }

    /// A draft that the database gets, and confirms. The node's copy does not have it yet.
    async fn draft(&mut self, node: &mut Node) -> (Taken, StateDigest) {
        let uploader = NodeId(0);
        let entry = self.run(node, vec![Payload::Snapshot { uploader }]);
        let state = node.guest.current_digest();
        let base = node.mark.as_ref().map(|(index, mark)| (*index, mark));
        let at = (&mut node.guest, &entry);
        let begun = super::ahead::Begun::new(&node.copy, at, move || Some(state), base, &mut Record::default());
        let taken = node.ahead.finish(&node.copy, begun, || true, || true).unwrap();
        node.mark = Some((entry.index, node.guest.mark()));
        assert!(store_draft(&self.store, uploader, &taken.snapshot).await.unwrap());
        assert!(self.store.raise(entry.index, AGREED).await.unwrap());
        let StateDigest { index, digest } = state;
        self.run(
            node,
            vec![Payload::Digest {
                index,
                digest,
                nodes: 1,
            }],
        );
        (taken, state)
    }

    async fn checkpoint(&mut self, node: &mut Node) -> StateDigest {
        let (taken, state) = self.draft(node).await;
        node.copy.keep(taken).unwrap();
        state
    }

    fn loader<'a>(&'a self, store: &'a Memory, definition: &'a Definition) -> Loader<'a, Memory, Here> {
        Loader {
            builder: Here,
            directory: &self.directory,
            store,
            definition,
            networks: NETWORKS,
            trust: Trust {
                keys: &self.keys,
                inviter: None,
            },
        }
    }

    /// Starts from the files and `store`.
    async fn start(&self, store: &Memory) -> Result<Node, crate::checkpoint::LoadError> {
        let (mut loaded, copy) = self.loader(store, &restless()).newest().await?.expect("a checkpoint");
        copy.is_listed
            .store(!self.directory.listings().is_empty(), Ordering::Relaxed);
        copy.settle().unwrap();
        Ok(Node {
            mark: Some((loaded.guest.applied(), loaded.guest.mark())),
            guest: loaded.guest,
            copy,
            ahead: Ahead::default(),
        })
    }

    /// A store with the same log and no checkpoint: what starts from it has come from the copy.
    async fn bare_store(&self) -> Result<Memory, LogError> {
        let store = Memory::new();
        let rows = self.store.tail(Index(0), 1000).await?;
        rows.into_iter().for_each(|row| store.overwrite(row));
        Ok(store)
    }

    fn files(&self, ending: &str) -> Vec<PathBuf> {
        let names = self.directory.names().into_iter().filter(|name| name.ends_with(ending));
        names.map(|name| self.directory.path().join(name)).collect()
    }
}

/// The digest, and all that the disk holds.
fn all_of(node: &mut Node) -> (StateDigest, blake3::Hash) {
    let mut bytes = vec![0; DISK_BLOCKS as usize * BLOCK_BYTES];
    node.guest
        .machine()
        .disks()
        .next()
        .unwrap()
        .read(0, &mut bytes)
        .unwrap();
    (node.guest.current_digest(), blake3::hash(&bytes))
}

fn garble(file: &PathBuf, at: u64) {
    OpenOptions::new()
        .write(true)
        .open(file)
        .unwrap()
        .write_all_at(b"garbled", at)
        .unwrap();
}

#[tokio::test]
async fn the_checkpoint_stays_whatever_the_guest_writes_afterwards() {
    let (mut site, mut node) = Site::new().await;
    let mut kept = None;
    for round in 0..12 {
        site.write(&mut node, round * 50..round * 50 + 200);
        let (taken, state) = site.draft(&mut node).await;
        kept = Some((state, all_of(&mut node).1));
        node.copy.keep(taken).unwrap();
    }
    assert!(site.files(".index").len() <= 5, "{:?}", site.directory.names());
    for _ in 0..5 {
        site.write(&mut node, 0..DISK_BLOCKS);
        drop(site.draft(&mut node).await);
    }
    let blocks = fs::metadata(&site.files(".blocks")[0]).unwrap().len() / BLOCK_BYTES as u64;
    assert!(
        blocks < 2 * (12_288 + 2 * DISK_BLOCKS),
        "{blocks}: free slots are used again"
    );
    drop(node);
    let mut node = site.start(&site.bare_store().await.unwrap()).await.unwrap();
    assert_eq!(Some(all_of(&mut node)), kept);
}

#[tokio::test]
async fn a_restart_fetches_only_what_has_changed() {
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..1000);
    site.checkpoint(&mut node).await;
    let first = site
        .store
        .blocks(node.copy.checkpoint().unwrap(), Some((0, 99)), 900)
        .await
        .unwrap();
    site.write(&mut node, 0..100);
    let (_, state) = site.draft(&mut node).await;
    let disk = all_of(&mut node).1;
    drop(node);
    // The database could not give the others.
    let index = Index(1000);
    let header = quorate_store::Header {
        index,
        ..site.store.header(state.index).await.unwrap().unwrap()
    };
    assert!(site.store.begin(&header, Some(state.index)).await.unwrap());
    let ruined = |block: &quorate_store::StoredBlock| quorate_store::Content {
        hash: block.place.hash,
        data: vec![],
    };
    assert!(
        site.store
            .put_contents(index, first.iter().map(ruined).collect())
            .await
            .unwrap()
    );
    assert_eq!(all_of(&mut site.start(&site.store).await.unwrap()), (state, disk));
    let bare = site.bare_store().await.unwrap();
    assert_eq!(
        all_of(&mut site.start(&bare).await.unwrap()),
        (state, disk),
        "the copy has it now"
    );
}

#[tokio::test]
async fn a_shadow_leaves_less_than_a_piece_to_write_at_the_cutover() {
    use write_back::WRITE_BACK_BYTES;
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..DISK_BLOCKS);
    site.checkpoint(&mut node).await;
    let loaded = site.loader(&site.store, &restless()).of_any_version().await;
    let ((_shadow, copy), _) = loaded.unwrap().unwrap();
    assert!(copy.unsynced_bytes() < WRITE_BACK_BYTES);

    let blocks = vec![&[1; BLOCK_BYTES][..]; DISK_BLOCKS as usize];
    copy.write(&copy.slots.reserve(blocks.len()), &blocks).unwrap();
    assert!(copy.unsynced_bytes() >= WRITE_BACK_BYTES);
    let ((_until_cutover, cutover), begun) = (std::sync::mpsc::channel(), std::time::Instant::now());
    copy.write_back_until(cutover).unwrap();
    while copy.unsynced_bytes() > 0 {
        assert!(begun.elapsed().as_secs() < 60, "nothing is written back");
        tokio::time::sleep(write_back::WRITE_BACK_EVERY).await;
    }
}

#[tokio::test]
async fn a_damaged_or_missing_copy_is_fetched_again() {
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..300);
    let right = (site.checkpoint(&mut node).await, all_of(&mut node).1);
    let page = node.copy.state().own.values().next().unwrap().number();
    drop(node);
    let cut = |file: &PathBuf| {
        let length = fs::metadata(file).unwrap().len();
        OpenOptions::new()
            .write(true)
            .open(file)
            .unwrap()
            .set_len(length / 2)
            .unwrap();
    };
    type Damage<'a> = &'a dyn Fn(&PathBuf);
    let damages: [(&str, Damage<'_>); 8] = [
        (".blocks", &|file| garble(file, u64::from(page) * BLOCK_BYTES as u64)),
        (".blocks", &cut),
        (".blocks", &|file| fs::remove_file(file).unwrap()),
        (".index", &|file| garble(file, 20)),
        (".index", &|file| garble(file, 48)),
        (".index", &cut),
        ("checkpoint", &cut),
        ("checkpoint", &|file| fs::remove_file(file).unwrap()),
    ];
    for (number, (ending, damage)) in damages.into_iter().enumerate() {
        site.files(ending).iter().for_each(damage);
        assert_eq!(
            all_of(&mut site.start(&site.store).await.unwrap()),
            right,
            "damage {number}"
        );
        assert_eq!(site.files(".blocks").len(), 1, "damage {number}");
    }
    let bare = site.bare_store().await.unwrap();
    assert_eq!(all_of(&mut site.start(&bare).await.unwrap()), right);
}

#[tokio::test]
async fn a_draft_of_much_memory_copies_little() {
    let (mut site, mut node) = Site::new().await;
    while node.guest.current_digest().index < Index(1000) && node.guest.changed_since(None).count() < 12_288 {
        site.run(&mut node, vec![]);
        node.guest.current_digest();
    }
    let (taken, state) = site.draft(&mut node).await;
    assert!(taken.snapshot.bytes() >= 48 << 20 && taken.snapshot.contents.len() <= 8 << 20);
    node.copy.keep(taken).unwrap();
    drop(node);
    let mut node = site.start(&site.bare_store().await.unwrap()).await.unwrap();
    assert_eq!(node.guest.current_digest(), state);
}

#[tokio::test]
async fn a_draft_keeps_its_moment_while_the_guest_overwrites_its_memory() {
    let (mut site, mut node) = Site::new().await;
    let mut drafter = drafter::Drafter::start(Arc::clone(&node.copy));
    let (mut entry, mut state) = (site.genesis.clone(), node.guest.current_digest());
    while node.guest.changed_since(None).count() < 6000 {
        (entry, state) = (site.run(&mut node, vec![]), node.guest.current_digest());
    }
    let mut twin = Site::new().await;
    (0..entry.index.0 + 9).for_each(|_| drop(twin.0.run(&mut twin.1, vec![])));
    (0..9).for_each(|_| entry = site.run(&mut node, vec![]));
    twin.1.guest.current_digest();
    assert_ne!(state, node.guest.digest());
    let expected = Draft::take(&twin.1.guest, node.guest.digest(), None, &mut Record::default());
    let digest = node.guest.begin_digest(machine::state::Part::ALL);
    let begun = drafter::Begun::new(
        &node.copy,
        (&mut node.guest, &entry),
        move || digest.get(),
        None,
        &mut Record::default(),
    );
    (0..3 * entry.index.0).for_each(|_| drop(site.run(&mut node, vec![])));
    drafter.finish(begun, true);
    let taken = loop {
        site.run(&mut node, vec![]);
        node.guest.machine_mut().hash_some(300);
        if let Some(taken) = drafter.collect(drafter::Wait::Never) {
            break taken;
        }
    };
    let blocks = |draft: &Draft| {
        BTreeMap::from_iter(
            draft
                .blocks()
                .map(|(at, it)| (at.number, (at.hash, it.bytes().to_vec()))),
        )
    };
    assert!(blocks(&taken.snapshot) == blocks(&expected) && taken.snapshot.digest == expected.digest);
    assert_eq!(node.guest.current_digest(), node.guest.digest());
}

#[tokio::test]
async fn an_empty_store_gets_the_checkpoint_and_what_a_power_cut_has_left_of_the_journal() {
    let (mut site, mut node) = Site::new().await;
    site.write(&mut node, 0..300);
    let state = site.checkpoint(&mut node).await;
    let disk = all_of(&mut node).1;
    let last = (0..5).map(|_| site.run(&mut node, vec![])).last().unwrap();
    site.journal.sync().unwrap();
    drop(node);
    assert_eq!(Plan::best(&site.directory, &site.genesis, None).last, last);
    // The last entry is torn, and so is the place in which it was noted first.
    let file = &site.files("journal.0")[0];
    garble(file, fs::metadata(file).unwrap().len() - 30);
    garble(&site.files("reached")[0], 8);
    let (plan, reached) = (
        Plan::best(&site.directory, &site.genesis, None),
        Reached::read(&site.directory).unwrap(),
    );
    assert_eq!((plan.last.index.next(), reached.index), (last.index, last.index));
    let store = Memory::new();
    store.genesis(site.genesis.to_row()).await.unwrap();
    let writer = Writer {
        directory: &site.directory,
        me: NodeId(0),
        nodes: 1,
        reached,
        accepts_loss: true,
        replaces_contents: false,
    };
    for _ in 0..2 {
        writer
            .write(&store, (&plan, plan.check().unwrap()), drop)
            .await
            .unwrap();
    }
    assert_eq!(store.head().await.unwrap().index, plan.last.index);
    let standing = crate::recovery::judge(&store, &reached, journal::entries(&site.directory)).await;
    assert_eq!(standing, Ok(crate::recovery::Standing::GivenUp));
    garble(&site.files(".blocks")[0], 0);
    assert!(plan.check().is_err());
    fs::remove_file(&site.files("checkpoint")[0]).unwrap();
    assert_eq!(all_of(&mut site.start(&store).await.unwrap()), (state, disk));
}

#[test]
fn the_journal_keeps_what_no_checkpoint_covers_and_little_else() {
    let (root, mut story) = (tempfile::tempdir().unwrap(), Story::new());
    let directory = Directory::of(root.path(), "door");
    directory.begin(&story.last).unwrap();
    let journal = Journal::open(&directory, &story.last, 1).unwrap();
    let oldest = || journal::entries(&directory).next().unwrap().index.0;
    // An entry takes 0.3 s, so a hundred are 30 s.
    for (entries, checkpoints) in [(1..=300, false), (301..=600, true)] {
        for index in entries {
            journal.append(&story.entry(vec![]));
            journal
                .trim(checkpoints.then_some(Index(index / 20 * 20)), true)
                .unwrap();
        }
        assert_eq!(oldest(), if checkpoints { 481 } else { 1 });
    }
    assert!(Reached::read(&directory).is_some_and(|reached| reached.index.0 == 600 && reached.is_certain()));
}

#[test]
fn a_node_leaves_the_new_files_of_its_successor_alone() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::of(root.path(), "door");
    directory.begin(&Story::new().last).unwrap();
    let node = LocalCopy::empty(&directory).unwrap();
    std::thread::scope(|scope| {
        // A successor is held up between creating its file and locking it.
        let lock = fs::File::open(directory.path()).unwrap();
        lock.lock().unwrap();
        let file = directory.create("new.blocks").unwrap();
        let before = directory.names();
        let tidies = scope.spawn(|| node.settle().unwrap());
        scope.spawn(|| drop(LocalCopy::empty(&directory).unwrap()));
        std::thread::sleep(std::time::Duration::from_millis(200));
        assert_eq!(directory.names(), before, "nobody creates or removes a file meanwhile");
        file.lock().unwrap();
        drop(lock);
        tidies.join().unwrap();
        assert!(directory.path().join("new.blocks").exists());
    });
}
