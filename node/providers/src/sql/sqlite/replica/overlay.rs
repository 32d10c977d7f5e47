//! The pages in which a [view](super::view) differs from its database, in a scratch file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;

use xxhash_rust::xxh3::xxh3_64;

use super::effect::Page;
use super::file::offset;

pub(super) struct Overlay {
    file: File,
    /// The size of the view, in pages.
    size: u32,
    /// The slot in the file and the checksum of each page.
    pages: BTreeMap<u32, (u32, u64)>,
    free_slots: Vec<u32>,
}

impl Overlay {
    pub(super) fn new(file: File, size: u32) -> Self {
        Self { file, size, pages: BTreeMap::new(), free_slots: Vec::new() }
    }

    pub(super) fn size(&self) -> u32 {
        self.size
    }

    /// Whether the view reads this page from the database.
    pub(super) fn shares(&self, number: u32) -> bool {
        number < self.size && !self.pages.contains_key(&number)
    }

    /// Reads a page that is not shared. `InvalidData` if it is damaged.
    pub(super) fn read(&self, number: u32, page: &mut Page) -> io::Result<()> {
        let Some((slot, checksum)) = self.pages.get(&number) else {
            page.fill(0);
            return Ok(());
        };
        self.file.read_exact_at(page, offset(*slot))?;
        if xxh3_64(page) == *checksum { Ok(()) } else { Err(ErrorKind::InvalidData.into()) }
    }

    /// Stores a page. If it is not sound, reading it fails.
    pub(super) fn insert(&mut self, number: u32, page: &Page, is_sound: bool) -> io::Result<()> {
        let slot = match self.pages.get(&number) {
            Some((slot, _)) => *slot,
            None => self.free_slots.pop().unwrap_or(self.pages.len() as u32),
        };
        self.pages.insert(number, (slot, xxh3_64(page) ^ u64::from(!is_sound)));
        self.file.write_all_at(page, offset(slot))
    }

    /// Drops the page if it has the checksum that the database's page has now.
    pub(super) fn share_if_equal(&mut self, number: u32, checksum: u64) -> io::Result<()> {
        match self.pages.get(&number) {
            Some((_, own)) if *own == checksum => self.share(number),
            _ => Ok(()),
        }
    }

    /// Drops the page, so that the view reads the database's.
    pub(super) fn share(&mut self, number: u32) -> io::Result<()> {
        let Some((slot, _)) = self.pages.remove(&number) else { return Ok(()) };
        self.free_slots.push(slot);
        if self.pages.is_empty() {
            self.free_slots = Vec::new();
            self.file.set_len(0)?;
        }
        Ok(())
    }

    pub(super) fn resize(&mut self, size: u32) -> io::Result<()> {
        self.size = size;
        while let Some((&number, _)) = self.pages.range(size..).next() {
            self.share(number)?;
        }
        Ok(())
    }
}
