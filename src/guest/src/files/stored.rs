//! Copies the guest's files to other hosts. They go through the database, because every node can reach it.
//!
//! They are stored as a checkpoint of a machine `NAME/files`: each file is a disk there, and blocks of zeroes take no
//! space. Evidence of evicted nodes is stored in the same way (see [`crate::checkpoint::evidence`]).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use diskimage::{Contents, OnDisk};
use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_store::transfer::{Local, Page, Pages, Stopped, Whole, ZSTD_LEVEL, store_whole, transfer};
use quorate_store::{AGREED, AnyLog, Header, Place, STORING, Store, WHOLE};
use serde::{Deserialize, Serialize};

use super::progress;

/// All files are one checkpoint, at this index.
const INDEX: Index = Index(0);
/// In version 2 of the description, the digest of a longer file leaves out its empty space.
const PLAIN_BYTES_MAX: u64 = 1 << 30;
/// It follows the list of files if there is such a file. Otherwise the description is of version 1.
const VERSION: u8 = 2;

/// The name in the database for the files of `machine`.
#[must_use]
pub fn name(machine: &str) -> String {
    format!("{machine}/files")
}

/// Why files were not copied.
#[derive(Debug, thiserror::Error)]
pub enum StoredError {
    /// A file.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// The database.
    #[error(transparent)]
    Log(#[from] LogError),
    /// What the database has is not what was sent there.
    #[error("{0}")]
    Files(String),
}

pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> StoredError {
    |error| StoredError::File {
        path: path.to_owned(),
        error,
    }
}

/// A file of the guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestFile {
    #[serde(skip)]
    path: PathBuf,
    /// Its name.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// BLAKE3 of it; above 1 GiB, its [identity](diskimage::Hashes::identity).
    pub digest: [u8; 32],
    /// Blocks that are not all zeroes.
    blocks: u64,
}

impl GuestFile {
    /// Reads a file through.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn read(path: &Path) -> io::Result<GuestFile> {
        GuestFile::read_as(path, VERSION)
    }

    fn read_as(path: &Path, version: u8) -> io::Result<GuestFile> {
        let (mut all, meter) = (Blocks::of(path)?, progress::begin("hashing", path));
        let (bytes, mut blocks) = (all.file.bytes(), 0);
        while all.next()?.is_some() {
            blocks += 1;
            meter(all.at / 2);
        }
        let is_plain = version == 1 || bytes <= PLAIN_BYTES_MAX;
        let hashes = diskimage::hash(&all.file, is_plain, |_, _| Ok(()), &|at| meter((bytes + at) / 2))?;
        Ok(GuestFile {
            path: path.to_owned(),
            name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            bytes,
            digest: hashes.blake3.unwrap_or(hashes.identity),
            blocks,
        })
    }
}

type Block = [u8; BLOCK_BYTES];
type Placed = Result<(Place, Vec<u8>), StoredError>;
const ZEROES: Block = [0; BLOCK_BYTES];

/// The blocks of a file that are not all zeroes. Its holes are not read.
struct Blocks {
    file: OnDisk,
    at: u64,
}

impl Blocks {
    fn of(path: &Path) -> io::Result<Blocks> {
        Ok(Blocks {
            file: OnDisk::open(path)?,
            at: 0,
        })
    }

    /// A block and its number. Zeroes follow the file's end.
    fn next(&mut self) -> io::Result<Option<(i64, Block)>> {
        const BLOCK: u64 = BLOCK_BYTES as u64;
        while self.at < self.file.bytes() {
            let (mut block, at) = (ZEROES, self.at);
            self.file
                .read(at, &mut block[..(self.file.bytes() - at).min(BLOCK) as usize])?;
            self.at += BLOCK;
            if block != ZEROES {
                return Ok(Some(((at / BLOCK) as i64, block)));
            }
            self.at += self.file.zeroes(self.at)? / BLOCK * BLOCK;
        }
        Ok(None)
    }
}

impl GuestFile {
    /// Writes it to `path`, with holes. `progress` is told of each further so many bytes.
    pub(super) fn copy_to(&self, path: &Path, mut progress: impl FnMut(u64)) -> Result<(), StoredError> {
        let (mut blocks, file) = (
            Blocks::of(&self.path).map_err(at(&self.path))?,
            File::create_new(path).map_err(at(path))?,
        );
        while let Some((number, bytes)) = blocks.next().map_err(at(&self.path))? {
            file.write_all_at(&bytes, number.cast_unsigned() * BLOCK_BYTES as u64)
                .map_err(at(path))?;
            progress(BLOCK_BYTES as u64);
        }
        file.set_len(self.bytes).map_err(at(path))
    }

    /// Its blocks that are not all zeroes, as those of `space`.
    fn placed(&self, space: i64) -> impl Iterator<Item = Placed> {
        let (mut open, failure) =
            Blocks::of(&self.path).map_or_else(|error| (None, Some(Err(error))), |it| (Some(it), None));
        let blocks = std::iter::from_fn(move || open.as_mut()?.next().transpose());
        failure.into_iter().chain(blocks).map(move |block| {
            let (number, bytes) = block.map_err(|error| at(&self.path)(error))?;
            let hash = *blake3::hash(&bytes).as_bytes();
            Ok((Place { space, number, hash }, bytes.to_vec()))
        })
    }
}

/// Each file is a space. It is boxed, because a future that holds the closure would not be `Send`.
fn blocks_of(files: &[GuestFile]) -> Box<dyn Iterator<Item = Placed> + Send + Sync + '_> {
    Box::new((0..).zip(files).flat_map(|(space, file)| file.placed(space)))
}

/// Put the files into the database, unless they are there.
///
/// # Errors
/// The database, a file, or other files are there.
pub async fn send(store: &AnyLog, files: &[GuestFile], mut progress: impl FnMut(u64)) -> Result<(), StoredError> {
    let mut description = postcard::to_stdvec(files).expect("names and numbers can be encoded");
    description.extend(files.iter().any(|file| file.bytes > PLAIN_BYTES_MAX).then_some(VERSION));
    let digest = *blake3::hash(&description).as_bytes();
    let header = Header {
        index: INDEX,
        state: STORING,
        uploader: NodeId(0),
        at_ns: 0,
        digest,
        description: zstd::bulk::compress(&description, ZSTD_LEVEL).map_err(broken)?,
        blocks: files.iter().map(|file| file.blocks).sum(),
        bytes: files.iter().map(|file| file.blocks * BLOCK_BYTES as u64).sum(),
    };
    let blocks = Local::with_contents(blocks_of(files));
    let sent = store_whole(store, (&header, None), blocks, |blocks| {
        progress(blocks * BLOCK_BYTES as u64)
    });
    match sent.await {
        Err(Stopped::Contended) => match store.header(INDEX).await? {
            // It was interrupted, perhaps before its last step.
            Some(there) if there.state >= WHOLE && there.digest == digest => Ok(store.raise(INDEX, AGREED).await.map(drop)?),
            Some(there) if there.state >= WHOLE => Err(StoredError::Files(
                "the database has other files for a machine of this name: choose another name; or, if an earlier `quorate init` \
                 was interrupted, remove its files with `quorate db remove NAME/files --yes --store URL`"
                    .into(),
            )),
            _ => Err(taken()),
        },
        sent => sent.map_err(|why| why.into_error(StoredError::Files, taken())),
    }
}

/// Writes the files from the database into `folder`.
///
/// # Errors
/// The database or a file cannot be accessed, or the stored data is damaged.
pub async fn fetch(store: &AnyLog, folder: &Path, mut progress: impl FnMut(u64)) -> Result<Vec<PathBuf>, StoredError> {
    let agreed = store.agreed().await?;
    let Some(header) = agreed.last() else {
        return Err(StoredError::Files("the database has no files for this machine".into()));
    };
    let header = store.header(header.index).await?.ok_or_else(taken)?;
    let damaged = |what: String| StoredError::Files(format!("the guest's files in the database are damaged: {what}"));
    let description = quorate_store::checkpoints::description(&header).map_err(|error| damaged(error.to_string()))?;
    let (files, rest): (Vec<GuestFile>, _) =
        postcard::take_from_bytes(&description).map_err(|error| damaged(error.to_string()))?;
    let version = rest.first().copied().unwrap_or(1);
    let mut written = Vec::new();
    for file in &files {
        if Path::new(&file.name).file_name() != Some(file.name.as_ref()) {
            return Err(damaged(format!("{:?} is not a file name", file.name)));
        }
        let path = folder.join(&file.name);
        let open = File::create(&path).and_then(|open| open.set_len(file.bytes).map(|()| open));
        written.push((open.map_err(at(&path))?, path));
    }
    let take = |page: Page| {
        progress((page.len() * BLOCK_BYTES) as u64);
        for (place, bytes) in page.into_iter().filter_map(|(place, bytes)| Some((place, bytes?))) {
            let space = usize::try_from(place.space).ok().filter(|space| *space < files.len());
            let Some((space, number)) = space.zip(u64::try_from(place.number).ok()) else {
                return Err(damaged("a block belongs to no file".into()));
            };
            let (start, (file, path)) = (number.saturating_mul(BLOCK_BYTES as u64), &written[space]);
            let length = files[space].bytes.saturating_sub(start).min(BLOCK_BYTES as u64);
            file.write_all_at(&bytes[..length as usize], start).map_err(at(path))?;
        }
        Ok(())
    };
    let fetched = transfer(Whole::new(store, header.index), &mut Pages::new(take)).await;
    fetched.map_err(|why| why.into_error(damaged, taken()))?;
    for (expected, (_, path)) in files.iter().zip(&written) {
        if GuestFile::read_as(path, version).map_err(at(path))?.digest != expected.digest {
            return Err(damaged(format!(
                "{} differs from the file that was stored",
                expected.name
            )));
        }
    }
    Ok(written.into_iter().map(|(_, path)| path).collect())
}

/// The piece with this `number` of the file `name`. The caller knows its hash.
pub(super) async fn piece(store: &AnyLog, name: &str, number: u64) -> Option<Vec<u8>> {
    const BLOCKS: u32 = (quorate_store::checked::PIECE_BYTES / BLOCK_BYTES as u64) as u32;
    let description = quorate_store::checkpoints::description(&store.header(INDEX).await.ok()??).ok()?;
    let files: Vec<GuestFile> = postcard::from_bytes(&description).ok()?;
    let (space, first) = (
        files.iter().position(|file| file.name == name)? as i64,
        number.cast_signed() * i64::from(BLOCKS),
    );
    let mut piece = vec![ZEROES; BLOCKS as usize];
    for block in store.blocks(INDEX, Some((space, first - 1)), BLOCKS).await.ok()? {
        if let Some(place) = piece
            .get_mut((block.place.number - first) as usize)
            .filter(|_| block.place.space == space)
        {
            *place = quorate_store::checkpoints::contents(&block).ok()?.unwrap_or(ZEROES);
        }
    }
    Some(piece.into_flattened())
}

fn broken(error: io::Error) -> StoredError {
    StoredError::Log(LogError::Unavailable(format!("compression failed: {error}")))
}

fn taken() -> StoredError {
    StoredError::Files("another process is uploading files for a machine of this name".into())
}

#[cfg(test)]
mod tests {
    use quorate_store::Memory;

    use super::*;

    #[tokio::test]
    async fn holes_take_no_time_and_version_1_has_hashed_them() {
        let (here, there) = (tempfile::NamedTempFile::new().unwrap(), tempfile::tempdir().unwrap());
        here.as_file().write_all_at(b"x", PLAIN_BYTES_MAX).unwrap();
        let plain = blake3::Hasher::new().update_reader(here.as_file()).unwrap().finalize();
        assert_eq!(plain, GuestFile::read_as(here.path(), 1).unwrap().digest);

        here.as_file().write_all_at(b"end", 4 << 40).unwrap();
        let store = AnyLog::Memory(Memory::new());
        send(&store, &[GuestFile::read(here.path()).unwrap()], |_| ())
            .await
            .unwrap();
        let (written, mut end) = (fetch(&store, there.path(), |_| ()).await.unwrap(), [0; 3]);
        File::open(&written[0])
            .unwrap()
            .read_exact_at(&mut end, 4 << 40)
            .unwrap();
        assert_eq!(&end, b"end");
    }

    #[tokio::test]
    async fn files_arrive_as_they_were() {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let contents: [(&str, Vec<u8>); 3] = [
            (
                "disk",
                [vec![0; 3 * BLOCK_BYTES], vec![7; BLOCK_BYTES + 5], vec![0; 9000]].concat(),
            ),
            ("empty", vec![]),
            ("kernel", (0..2_000_000_u32).map(|n| (n / 3) as u8).collect()),
        ];
        let file = |(name, bytes): &(&str, Vec<u8>)| {
            let path = here.path().join(name);
            std::fs::write(&path, bytes).unwrap();
            GuestFile::read(&path).unwrap()
        };
        let files: Vec<GuestFile> = contents.iter().map(file).collect();
        let store = AnyLog::Memory(Memory::new());
        assert!(fetch(&store, there.path(), |_| ()).await.is_err(), "nothing was sent");
        send(&store, &files, |_| ()).await.unwrap();
        send(&store, &files, |_| ()).await.unwrap(); // again: `quorate init` was interrupted
        assert!(send(&store, &files[1..], |_| ()).await.is_err(), "other files");
        fetch(&store, there.path(), |_| ()).await.unwrap();
        for (name, bytes) in &contents {
            assert!(std::fs::read(there.path().join(name)).unwrap() == *bytes, "{name}");
        }
    }
}
