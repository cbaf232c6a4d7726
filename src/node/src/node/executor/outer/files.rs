//! Serves the files of an executor's guest: it reads their images, and writes their blocks into the node's copy.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use machine::Definition;
use machine::disk::{BLOCK_BYTES, Disk, Image};
use quorate_guest::copy::LocalCopy;
use quorate_guest::copy::lending::Lending;
use quorate_guest::state::NetworkConfig;
use serde::Serialize;

use crate::node::descriptors;
use crate::node::executor::frames::{frame, invalid, put_head};
use crate::node::executor::inner::READ_BYTES_MAX;
use crate::node::executor::supply::Supply;

pub(super) struct Files {
    /// Until the executor drops them.
    pub images: BTreeMap<u32, Arc<dyn Image>>,
    images_given: u32,
    pub lending: Arc<Lending>,
    pub crashes: Option<File>,
    buffer: Vec<u8>,
}

impl Files {
    /// Of a guest whose disks write into `copy`.
    pub(super) fn of(copy: Arc<LocalCopy>) -> Files {
        Files {
            images: BTreeMap::new(),
            images_given: 0,
            lending: Arc::new(Lending::of(copy)),
            crashes: None,
            buffer: Vec::new(),
        }
    }

    /// From now on, the executor can read the images of `definition`.
    pub(super) fn supply(
        &mut self,
        definition: &Definition,
        networks: &[NetworkConfig],
        builds_machine: bool,
    ) -> Supply {
        Supply::of(definition, networks, builds_machine, |disk: &Disk| {
            self.images.insert(self.images_given, Arc::clone(&disk.image));
            self.images_given += 1;
            self.images_given - 1
        })
    }

    pub(super) fn read_image(&mut self, mut to: &UnixStream, image: u32, offset: u64, bytes: u32) -> io::Result<()> {
        let is_inside =
            |image: &&Arc<dyn Image>| offset.checked_add(bytes.into()).is_some_and(|end| end <= image.bytes());
        let image = self.images.get(&image).filter(is_inside);
        let image = image
            .filter(|_| bytes as usize <= READ_BYTES_MAX)
            .ok_or_else(|| invalid("a read outside of its images"))?;
        self.buffer.clear();
        put_head(&mut self.buffer, &(), bytes as usize);
        let start = self.buffer.len();
        self.buffer.resize(start + bytes as usize, 0);
        image.read(offset, &mut self.buffer[start..]);
        to.write_all(&self.buffer)
    }

    pub(super) fn read_slot(&self, mut to: &UnixStream, slot: u32) -> io::Result<()> {
        let contents = self.lending.loans().contents(slot);
        let contents = contents.ok_or_else(|| invalid("a read outside of its disks"))?;
        to.write_all(&frame(&(), &contents.read()))
    }

    pub(super) fn store(&self, to: &UnixStream, hashes: &[[u8; 32]], contents: &[u8]) -> io::Result<()> {
        let (contents, _) = contents.as_chunks::<BLOCK_BYTES>();
        let blocks = Vec::from_iter(hashes.iter().copied().zip(contents));
        answer(to, &self.lending.store(&blocks))
    }

    pub(super) fn give_blocks(&self, to: &UnixStream) -> io::Result<()> {
        descriptors::give(to, Some(self.lending.reader()?.as_fd()))
    }

    pub(super) fn give_crashes(&mut self, to: &UnixStream) -> io::Result<()> {
        descriptors::give(to, self.crashes.take().as_ref().map(AsFd::as_fd))
    }
}

pub(super) fn answer(mut to: &UnixStream, value: &impl Serialize) -> io::Result<()> {
    to.write_all(&frame(value, &[]))
}
