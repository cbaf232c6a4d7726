//! Harms each kind of file that a host has, in each way, at each moment, on one host and on two.
//!
//! The kinds are found by walking a host's directories. `QUORATE_CELLS='archive|blocks,Cut'` keeps only some cells. A **batch** has cells
//! whose files different code looks after, and these are harmed together.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::site::{Site, files_below, flip};
use crate::nemesis::DAMAGE_SHOWS_WITHIN;
use harness::by_seed;

/// Batches in a run of one round.
const SAMPLE: usize = 2;
const PAYLOADS: &str = "/payloads/";

#[derive(Debug, Clone, Copy)]
pub enum Harm {
    Flipped,
    Cut,
    Zeroed,
    Deleted,
    Older,
}

pub const HARMS: [Harm; 5] = [Harm::Flipped, Harm::Cut, Harm::Zeroed, Harm::Deleted, Harm::Older];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Moment {
    Running,
    Stopped,
    Joining,
}

#[derive(Debug)]
struct Cell {
    kind: String,
    harm: Harm,
    moment: Moment,
    /// The first one has this kind.
    hosts: &'static [&'static str],
}

impl Harm {
    /// It stays the same file, as on a disk that fails. A bit is flipped where the file has data.
    pub fn apply(self, path: &Path, older: &[u8], random: usize) {
        let (Ok(bytes), Ok(file)) = (fs::read(path), fs::File::options().write(true).open(path)) else {
            return; // its owner has just replaced it
        };
        let used = used(&bytes);
        match self {
            Harm::Flipped if used > 0 => flip(path, (random % used) as u64),
            Harm::Flipped => file.write_all_at(&[4], 0).unwrap(),
            Harm::Cut => file.set_len(used as u64 / 2).unwrap(),
            Harm::Zeroed => file.write_all_at(&vec![0; used], 0).unwrap(),
            Harm::Deleted => drop(fs::remove_file(path)),
            Harm::Older => file
                .write_all_at(older, 0)
                .and_then(|()| file.set_len(older.len() as u64))
                .unwrap(),
        }
    }
}

/// The length without the zeroes at the end.
fn used(bytes: &[u8]) -> usize {
    let end = bytes
        .chunks(4096)
        .rposition(|block| block != [0; 4096])
        .map_or(0, |last| bytes.len().min(4096 * (last + 1)));
    bytes[..end]
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}

/// The path of `file` below `root`, with `#` for each number or hash.
pub fn kind(root: &Path, file: &Path) -> String {
    let word = |word: &str| {
        let (stem, end) = word.split_at(word.trim_end_matches(['/', '.']).len());
        let is_number = word != "db" && stem.chars().all(|it| it.is_ascii_hexdigit() || "-_TZ".contains(it));
        format!("{}{end}", if is_number { "#" } else { stem })
    };
    file.strip_prefix(root)
        .unwrap()
        .to_str()
        .unwrap()
        .split_inclusive(['/', '.'])
        .map(word)
        .collect()
}

/// Two hosts that lose these lose the quorum, which only `quorate db recover` brings back.
fn is_of_quorum(kind: &str) -> bool {
    kind.contains(".store/") && !kind.contains("/archive") && !kind.contains(PAYLOADS)
}

/// Damage in one part of a host does not make it replace another.
fn part(kind: &str) -> Option<usize> {
    let parts: [&[&str]; 6] = [
        &[".copy/"],
        &[".guest/", ".checks/"],
        &["/archive", PAYLOADS],
        &["/tls/"],
        &["/etcd"],
        &[".store/"],
    ];
    parts
        .iter()
        .position(|words| words.iter().any(|word| kind.contains(word)))
}

fn batches(cells: Vec<Cell>) -> Vec<Vec<Cell>> {
    let mut batches: Vec<Vec<Cell>> = Vec::new();
    let setting = |cell: &Cell| {
        (
            cell.moment,
            cell.hosts,
            cell.hosts.len() == 2 && is_of_quorum(&cell.kind),
        )
    };
    for cell in cells {
        let fits = |other: &Cell| setting(other) == setting(&cell) && part(&other.kind) != part(&cell.kind);
        match batches.iter_mut().find(|batch| batch.iter().all(fits)) {
            Some(batch) => batch.push(cell),
            None => batches.push(vec![cell]),
        }
    }
    batches
}

struct Matrix {
    site: Site,
    random: StdRng,
    /// An etcd may vote with damaged data. It must have noticed that before another one is harmed.
    is_hidden: bool,
    /// What each host's newest file of each kind held at first.
    older: BTreeMap<(&'static str, String), Vec<u8>>,
}

/// The newest file of each kind.
fn kinds(site: &Site, host: &str) -> BTreeMap<String, PathBuf> {
    let (root, mut files) = (site.file(host, ""), files_below(&site.file(host, "")));
    files.sort_by_cached_key(|file| file.metadata().and_then(|it| it.modified()).ok());
    files
        .into_iter()
        .map(|file| (kind(&root, &file), file))
        .filter(|it| !it.0.ends_with(".new"))
        .collect()
}

/// Returns the kinds at a moment at which `host` has payloads.
pub fn make_payloads(site: &Site, host: &str) -> BTreeMap<String, PathBuf> {
    let found = OnceCell::new();
    site.lab.wait("a payload", |_| {
        crate::ledger::flood();
        let kinds = kinds(site, host);
        kinds.keys().any(|kind| kind.contains(PAYLOADS)) && found.set(kinds).is_ok()
    });
    found.into_inner().unwrap()
}

impl Matrix {
    fn strike(&mut self, host: &'static str, kind: &str, harm: Harm) {
        // SQLite removes its log when it stops.
        if let Some(file) = kinds(&self.site, host).get(kind) {
            eprintln!("  {host}: {harm:?} {}", file.file_name().unwrap().display());
            self.is_hidden |= kind.ends_with("snap/db") && matches!(harm, Harm::Flipped);
            let older = self.older.get(&(host, kind.to_owned())).map_or(&[][..], Vec::as_slice);
            harm.apply(file, older, self.random.random::<u32>() as usize);
        } else {
            eprintln!("  {host}: has no {kind} now");
        }
    }

    /// The same kind, if a third host still has it. Otherwise one of the quorum for one of the data, or the other way round.
    fn second_kind(&mut self, cell: &Cell) -> String {
        if self.site.lab.nodes.len() == 3 && !is_of_quorum(&cell.kind) {
            return cell.kind.clone();
        }
        let others = self
            .older
            .keys()
            .map(|(_, kind)| kind)
            .filter(|it| is_of_quorum(it) != is_of_quorum(&cell.kind));
        (*Vec::from_iter(others).choose(&mut self.random).unwrap()).clone()
    }

    fn run(&mut self, batch: &[Cell]) {
        let cell = &batch[0];
        let (hosts, page) = (cell.hosts, self.random.random_range(0..8).to_string());
        self.site.works("b", &page);
        self.site.checkpoint(self.site.lab.nodes);
        let invitation = (cell.moment == Moment::Joining).then(|| {
            self.site.lab.exchange("c");
            self.site.lab.on("b", "quorate node replace c")
        });
        if batch.iter().any(|cell| cell.kind.contains(PAYLOADS)) {
            make_payloads(&self.site, hosts[0]);
        }
        hosts
            .iter()
            .filter(|_| cell.moment == Moment::Stopped)
            .for_each(|host| self.site.stop(host));
        let mut parts = BTreeSet::new();
        for cell in batch {
            self.strike(hosts[0], &cell.kind, cell.harm);
            let kind = self.second_kind(cell);
            if hosts.len() == 2 && parts.insert(part(&kind)) {
                self.strike("b", &kind, HARMS[(cell.harm as usize + 1) % HARMS.len()]);
            }
        }
        invitation
            .iter()
            .for_each(|said| crate::hosts::join(&self.site.lab, said, "c"));
        // Some damage shows when the guest reads, and some only at the next start.
        if cell.moment != Moment::Stopped {
            // Node b ends its consoles when it misses one of these files, and a key would get no answer.
            let is_back = |name: &&str| !self.site.of_copy("b", name).is_empty();
            self.site.lab.wait("b's files", |_| {
                [".blocks$", "/genesis$", "/reached$"].iter().all(is_back)
            });
            self.site.heals();
            self.site.works("b", "r");
            hosts.iter().for_each(|host| self.site.stop(host));
        }
        hosts.iter().for_each(|host| self.site.run(host));
        if std::mem::take(&mut self.is_hidden) {
            self.site.heals();
            std::thread::sleep(DAMAGE_SHOWS_WITHIN);
        }
        for host in hosts {
            // What the nodes know of a witness may still be from before its restart.
            self.site.says(host, "any one host may fail\n");
            let host = if self.site.lab.nodes.contains(host) { host } else { "a" };
            self.site.heals();
            self.site.has_sound_copy(host);
            self.site.works(host, "r");
        }
    }
}

fn cells(kinds: impl Iterator<Item = String>, places: &[&'static [&'static str]]) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (kind, harm) in kinds.flat_map(|kind| HARMS.map(|harm| (kind.clone(), harm))) {
        for moment in [Moment::Running, Moment::Stopped, Moment::Joining] {
            cells.extend(places.iter().map(|hosts| Cell {
                kind: kind.clone(),
                harm,
                moment,
                hosts,
            }));
        }
    }
    // A host that joins has neither a vote nor data yet.
    cells.retain(|it| it.moment != Moment::Joining || it.hosts == ["a"] && !is_of_quorum(&it.kind));
    let words = std::env::var("QUORATE_CELLS").unwrap_or_default();
    cells.retain(|cell| {
        words
            .split(',')
            .all(|either| either.split('|').any(|word| format!("{cell:?}").contains(word)))
    });
    cells
}

#[test]
#[ignore = "make test-all"]
fn the_hosts_heal() {
    let nodes = by_seed([2, 3]);
    let Some(site) = Site::start(nodes, "every_s = 1") else {
        return;
    };
    site.checkpoint(site.lab.nodes);
    crate::age::etcd(&site.lab, "a").compact();
    let (mut older, mut all) = (BTreeMap::new(), Vec::new());
    let of_witness: &[&[&str]] = if nodes == 2 { &[&["c"]] } else { &[] };
    for (host, places) in [("a", &[&["a"][..], &["a", "b"]][..]), ("b", &[]), ("c", of_witness)] {
        let kinds = make_payloads(&site, host);
        all.extend(cells(kinds.keys().cloned(), places));
        older.extend(
            kinds
                .into_iter()
                .map(|(kind, file)| ((host, kind), fs::read(file).unwrap_or_default())),
        );
    }
    let seed = harness::seed();
    let (mut cells, mut random) = (all, StdRng::seed_from_u64(seed));
    assert!(!cells.is_empty(), "no cell matches QUORATE_CELLS");
    cells.shuffle(&mut random);
    let mut matrix = Matrix {
        site,
        random,
        older,
        is_hidden: false,
    };
    let batches = batches(cells);
    for (number, batch) in batches.iter().take(SAMPLE * harness::lab::rounds(1)).enumerate() {
        eprintln!(
            "QUORATE_SEED={seed}: batch {} of {}: {batch:?}",
            number + 1,
            batches.len()
        );
        let begun = std::time::Instant::now();
        matrix.run(batch);
        eprintln!("  healed after {:.0?}", begun.elapsed());
    }
}
