//! What a node keeps of `quorate db move`, because it cannot write its settings.
//!
//! ```text
//!   STATE_DIR/MACHINE.moved/
//!     next      the newest notice of a store to which the node has not gone
//!     earlier   the notices that `next` has replaced: their moves may still be under way
//!     current   the notice that it has followed, and the stores that it has left; it is in force while the settings name one of them
//!     HASH/     the certificates and keys of a notice
//! ```

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;

use quorate_host::durable;
use quorate_protocol::log::moving::MoveNotice;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::kept::{read_kept, read_plain, write_kept};
use super::{Config, ConfigError, Files, Store};

const NEXT: &str = "next";
const EARLIER: &str = "earlier";
const EARLIER_MAX: usize = 4;
const CURRENT: &str = "current";
const LEFT_MAX: usize = 64;

/// The [`mark`] of each store that the settings may name, and the notice. A node does not see them change while it runs.
type Current = (Vec<[u8; 32]>, MoveNotice);

/// Tells `store` from others, also from a former one at the same addresses with another key.
fn mark(store: &Store) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(&store.id());
    let _ = store.clone().with_files(|file| {
        hasher.update(&fs::read(file).unwrap_or_default());
        PathBuf::new()
    });
    *hasher.finalize().as_bytes()
}

/// One machine's moves on this host.
#[derive(Debug, Clone)]
pub struct Moves {
    path: PathBuf,
}

impl Moves {
    /// Those of this node. No file is read.
    #[must_use]
    pub fn of(config: &Config) -> Moves {
        let path = config.state_dir.join(format!("{}.moved", config.cluster.machine));
        Moves { path }
    }

    /// The notice that the node has not followed.
    #[must_use]
    pub fn next(&self) -> Option<MoveNotice> {
        self.read(NEXT).ok()?
    }

    /// All notices that the node has not followed, the newest first. Several commands may copy at once, and any of them may finish.
    #[must_use]
    pub fn announced(&self) -> Vec<MoveNotice> {
        let earlier: Option<Vec<MoveNotice>> = self.read(EARLIER).unwrap_or_default();
        self.next().map_or(Vec::new(), |next| {
            [next].into_iter().chain(earlier.unwrap_or_default()).collect()
        })
    }

    /// The notice that has brought the node to `store`.
    #[must_use]
    pub fn that_led_to(&self, store: &Store) -> Option<MoveNotice> {
        let (_, notice) = self.read::<Current>(CURRENT).ok()??;
        (self.store(&notice).ok()?.id() == store.id()).then_some(notice)
    }

    /// The notice that takes the place of the store that is `written` in the settings.
    ///
    /// # Errors
    /// Its file is damaged.
    pub fn in_force(&self, written: &Store) -> Result<Option<MoveNotice>, ConfigError> {
        let current = self.read::<Current>(CURRENT).map_err(|error| self.damaged(&error))?;
        Ok(current.and_then(|(left, notice)| left.contains(&mark(written)).then_some(notice)))
    }

    /// The store of `notice`, with the files that [`Moves::announce`] has written.
    ///
    /// # Errors
    /// It has no URL.
    pub fn store(&self, notice: &MoveNotice) -> Result<Store, ConfigError> {
        let store = Store::try_from(notice.url.clone()).map_err(|what| self.damaged(&what))?;
        let directory = self.files_of(notice);
        Ok(store.with_files(|file| directory.join(file.file_name().unwrap_or_default())))
    }

    /// The same for a process that opens the store, and may have more rights than the node. `files`: this host's.
    pub fn believed(&self, notice: &MoveNotice, files: &Files) -> Result<Store, ConfigError> {
        let (store, directory) = (self.store(notice)?, self.files_of(notice));
        let is_kept =
            |(name, text): &(String, String)| read_plain(&directory.join(name)).is_ok_and(|it| it == text.as_bytes());
        let state_dir = self.path.with_file_name(".").metadata();
        let why = match state_dir.is_ok_and(|it| it.uid() == nix::unistd::geteuid().as_raw()) {
            false if !files.believes_move(notice)? => "no root has approved that with this host's key",
            false if !notice.files.iter().all(is_kept) => "the keys or certificates for that have changed",
            _ => return Ok(store),
        };
        Err(ConfigError::Unusable {
            file: self.path.clone(),
            what: format!("the node knows of a move to {:?}, but {why}", store.to_string()),
            fix: "if root.pub has changed since your move, put the former one back until `quorate db move --finish` has run; otherwise \
                  copy `store` in cluster.toml and its secrets from a sound host, remove this directory, restart the services, and run \
                  `quorate check`",
        })
    }

    /// Keeps `notice`, which was checked, as the next one.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn announce(&self, notice: &MoveNotice) -> io::Result<()> {
        if self.next().as_ref() == Some(notice) {
            return Ok(());
        }
        let directory = self.files_of(notice);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        for (name, text) in &notice.files {
            durable::replace(&directory.join(name), text.as_bytes(), |_| Ok(()))?;
        }
        let mut earlier = self.announced();
        // Two commands give the built-in store the same URL, and different keys.
        let id = |it: &MoveNotice| self.store(it).ok().map(|store| store.id());
        earlier.retain(|other| other.url != notice.url || id(other) != id(notice));
        earlier.truncate(EARLIER_MAX);
        self.write(EARLIER, &earlier)?;
        self.write(NEXT, notice)?;
        let current = self.read::<Current>(CURRENT).ok().flatten();
        let kept = earlier
            .iter()
            .chain([notice])
            .chain(current.iter().map(|(_, notice)| notice));
        let needed: Vec<PathBuf> = kept.map(|notice| self.files_of(notice)).collect();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if path.is_dir() && !needed.contains(&path) {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    /// The node leaves the store `from` for that of `notice`, which was announced.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn follow(&self, from: &Store, notice: &MoveNotice) -> io::Result<()> {
        let before = self.read::<Current>(CURRENT).ok().flatten();
        // The members of the built-in store change with the nodes.
        let is_from = |store: Store| store == *from || matches!(from, Store::Etcd(_)) && mark(&store) == mark(from);
        let before = before.filter(|(_, before)| self.store(before).is_ok_and(is_from));
        let (mut left, new) = (
            before.map_or(Vec::new(), |(left, _)| left),
            self.store(notice).map(|it| mark(&it)),
        );
        left.truncate(LEFT_MAX);
        left.push(mark(from));
        left.retain(|it| new.as_ref().ok() != Some(it));
        self.write(CURRENT, &(left, notice))?;
        fs::remove_file(self.path.join(NEXT))?;
        fs::remove_file(self.path.join(EARLIER)).or(Ok(())) // without `next`, it does not count
    }

    fn files_of(&self, notice: &MoveNotice) -> PathBuf {
        let files = postcard::to_stdvec(&notice.files).expect("a vector takes every byte");
        self.path.join(&blake3::hash(&files).to_hex()[..16])
    }

    fn damaged(&self, what: &impl ToString) -> ConfigError {
        ConfigError::Unusable {
            file: self.path.join(CURRENT),
            what: what.to_string(),
            fix: "remove this file, and set `store` in cluster.toml to the store that `quorate status` shows on another host",
        }
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        read_kept(&self.path.join(name))
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        write_kept(&self.path.join(name), value)?;
        File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::log::{Index, Term};

    use super::*;

    fn store(url: &str) -> Store {
        Store::try_from(url.to_owned()).unwrap()
    }

    fn go(moves: &Moves, from: &Store, host: &str) -> Store {
        let notice = MoveNotice {
            after: Index(5),
            term: Term(1),
            url: format!("postgresql://{host}/q?sslrootcert=store-1.pem"),
            files: vec![("store-1.pem".into(), host.into())],
            signature: None,
        };
        moves.announce(&notice).unwrap();
        assert_eq!(moves.next().as_ref(), Some(&notice));
        moves.follow(from, &notice).unwrap();
        assert_eq!(moves.next(), None);
        moves.store(&notice).unwrap()
    }

    #[test]
    fn built_in_stores_with_different_keys_are_all_kept() {
        let directory = tempfile::tempdir().unwrap();
        let moves = Moves {
            path: directory.path().join("door.moved"),
        };
        let notices = [(1, "1"), (2, "2"), (3, "1")].map(|(after, digit)| MoveNotice {
            after: Index(after),
            term: Term(1),
            url: "etcd://a=192.0.2.1?key_file=store.key".to_owned(),
            files: vec![("store.key".into(), digit.repeat(64))],
            signature: None,
        });
        notices.iter().for_each(|notice| moves.announce(notice).unwrap());
        assert_eq!(Vec::from_iter(moves.announced().iter().map(|it| it.after.0)), [3, 2]);
    }

    #[test]
    fn a_move_is_in_force_until_the_settings_name_another_store() {
        let directory = tempfile::tempdir().unwrap();
        let moves = Moves {
            path: directory.path().join("door.moved"),
        };
        let written = store("postgresql://a/q?sslrootcert=/etc/ca.crt");
        let in_force = |written: &Store| moves.in_force(written).unwrap().map(|it| moves.store(&it).unwrap());
        assert_eq!(in_force(&written), None);
        let second = go(&moves, &written, "b");
        let third = go(&moves, &second, "c");
        assert_eq!(in_force(&written).as_ref(), Some(&third));
        let in_service = store("postgresql://a/q?sslrootcert=/run/credentials/secrets_ca.crt");
        assert_eq!(in_force(&in_service).as_ref(), Some(&third));
        let with_contents = third
            .clone()
            .with_files(|file| fs::read_to_string(file).unwrap().into());
        assert_eq!(with_contents.url(), "postgresql://c/q?sslrootcert=c");

        // Settings as `--finish` writes them, which the running node has not read.
        let finished = |host: &str, contents: &str| {
            let file = directory.path().join(contents);
            fs::write(&file, contents).unwrap();
            store(&format!("postgresql://{host}/q?sslrootcert={}", file.display()))
        };
        assert_eq!(in_force(&finished("b", "b")).as_ref(), Some(&third));
        let back = go(&moves, &third, "b");
        assert_eq!(
            (in_force(&finished("b", "b")), in_force(&finished("c", "c"))),
            (None, Some(back.clone()))
        );
        go(&moves, &back, "c");

        let edited = finished("c", "c");
        assert_eq!(in_force(&edited), None);
        assert!(moves.that_led_to(&edited).is_some() && moves.that_led_to(&written).is_none());
        let fourth = go(&moves, &edited, "d");
        assert_eq!((in_force(&edited), in_force(&written)), (Some(fourth), None));
        assert_eq!(fs::read_dir(&moves.path).unwrap().count(), 3, "the files of b are gone");

        fs::write(moves.path.join(CURRENT), [1, 1]).unwrap();
        assert!(moves.in_force(&edited).unwrap_err().to_string().contains("damaged"));
    }
}
