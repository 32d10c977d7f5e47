//! Writes the records of a store's backup to a file, and computes their id. Everything here blocks.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tempfile::NamedTempFile;
use wattle_contracts::id::Digest;
use wattle_node_storage::state::Reserve;

use super::{
    About, Generation, KEPT_GENERATIONS, Splitter, TEMPORARY, generation_path, generations,
};
use crate::data_access::Section;

/// Records that are being written. Dropping it deletes them.
pub struct Draft {
    folder: PathBuf,
    file: NamedTempFile,
    splitter: Splitter,
    reserve: Reserve,
}

/// A finished [`Draft`].
pub struct Records {
    /// Their digest, by [`Splitter`].
    pub id: Digest,
    folder: PathBuf,
    file: NamedTempFile,
}

impl Draft {
    /// Begins a temporary file in `folder`.
    pub fn new(folder: &Path) -> Result<Self> {
        Ok(Self {
            folder: folder.to_owned(),
            file: NamedTempFile::with_prefix_in(TEMPORARY, folder)?,
            splitter: Splitter::new(),
            reserve: Reserve::of(folder),
        })
    }

    /// Appends bytes of its records.
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.reserve.check(bytes.len() as u64).context("there is no room for the copy")?;
        self.file.write_all(bytes)?;
        self.splitter.push(bytes, &mut |_, _| Ok(()))
    }

    /// Appends a `range` of other records.
    pub fn copy(&mut self, mut range: Section) -> Result<()> {
        while let Some(bytes) = range.next_part()? {
            self.write(&bytes)?;
        }
        Ok(())
    }

    /// Ends its records.
    pub fn finish(self) -> Result<Records> {
        let id = self.splitter.finish(&mut |_, _| Ok(()))?;
        Ok(Records { id, folder: self.folder, file: self.file })
    }
}

impl Records {
    /// Their bytes, in a file without a name.
    pub(crate) fn into_section(self) -> Result<Section> {
        Ok(Section::of(self.file.into_file())?)
    }

    /// Makes them the only generation of a temporary copy.
    pub(crate) fn into_temporary(self, about: About) -> Result<Generation> {
        let records = Section::of(self.file.persist(generation_path(&self.folder, 0))?)?;
        Ok(Generation { about, records, folder: self.folder, number: 0 })
    }

    /// Makes them the current generation in one step, and deletes those that no bundle can build on any more.
    pub fn commit(self, about: &About, base: Option<&Generation>) -> Result<()> {
        let Self { id, folder, mut file } = self;
        ensure!(id == about.id, "the copy differs from its checksum");

        let about = serde_json::to_vec(about)?;
        file.write_all(&about)?;
        file.write_all(&(about.len() as u64).to_le_bytes())?;
        file.as_file().sync_all()?;

        let earlier = generations(&folder);
        file.persist(generation_path(&folder, earlier.first().map_or(0, |last| last + 1)))?;
        // The folders of the first generation are new, too.
        for folder in folder.ancestors().take(if earlier.is_empty() { 4 } else { 1 }) {
            File::open(folder)?.sync_all()?;
        }

        let base = base.map(|base| base.number);
        for (rank, number) in (1..).zip(earlier) {
            if Some(number) < base || (rank >= KEPT_GENERATIONS && Some(number) != base) {
                _ = fs::remove_file(generation_path(&folder, number));
            }
        }
        Ok(())
    }
}
