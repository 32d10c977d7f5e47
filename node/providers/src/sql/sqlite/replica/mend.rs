//! Replaces damaged pages with those of other replicas. Everything here blocks.
//!
//! A page is identified by its checksum, so the replicas need not be at the same index. Views read the pages that they share
//! from the file, and SQLite caches no page that it failed to read, so both see a mended page at once.

use std::io;
use std::os::unix::fs::FileExt as _;

use xxhash_rust::xxh3::xxh3_64;

use super::Store;
use super::file::offset;
use crate::replication::Extent;
use crate::sql::sqlite::checksums::PAGE_BYTES;

impl Store {
    pub(super) fn damaged_pages(&self, is_cancelled: &dyn Fn() -> bool) -> io::Result<Vec<Extent>> {
        let mut found = Vec::new();
        let mut page = [0; PAGE_BYTES];
        for database in self.databases() {
            let size = database.state.read().size;
            for number in 0..size {
                // Locked for each page, so that effects go on.
                let state = database.state.read();
                if !state.is_settled() || found.len() == Extent::MAX_FOUND || is_cancelled() {
                    break;
                }
                if !database.read(&state, number, &mut page)? {
                    found.push(Extent {
                        file: database.name.clone(),
                        offset: offset(number),
                        size: PAGE_BYTES as u64,
                        checksum: database.checksums.stored(offset(number))?,
                    });
                }
            }
        }
        Ok(found)
    }

    pub(super) fn page_for(&self, extent: &Extent, skipped: u64) -> io::Result<Vec<u8>> {
        let database = self.state.lock().databases.get(&extent.file).cloned();
        let Some(database) = database.filter(|_| skipped == 0) else { return Ok(Vec::new()) };

        let mut page = vec![0; PAGE_BYTES];
        let number = u32::try_from(extent.offset / PAGE_BYTES as u64).unwrap_or(u32::MAX);
        match database.state.read().deferred_page(number) {
            Some(deferred) => page.copy_from_slice(deferred),
            None => database.file.read_exact_at(&mut page, extent.offset)?,
        }
        Ok(if xxh3_64(&page) == extent.checksum { page } else { Vec::new() })
    }

    pub(super) fn mend(&self, extent: &Extent, page: &[u8]) -> io::Result<bool> {
        // Held during the write: a database that is opened again has another lock.
        let store = self.state.lock();
        let Some(database) = store.databases.get(&extent.file).cloned() else { return Ok(false) };
        let state = database.state.write();
        let is_expected = state.is_settled()
            && page.len() == PAGE_BYTES
            && xxh3_64(page) == database.checksums.stored(extent.offset)?;
        if !is_expected {
            return Ok(false);
        }

        database.file.write_all_at(page, extent.offset)?;
        drop((state, store));
        database.sync_mended().map(|()| true)
    }
}
