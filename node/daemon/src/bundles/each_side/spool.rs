//! The differences that this node has packed. The parts of one belong to one snapshot, so they are kept in a file until
//! the other end has them all. A lost file only makes the transfer start over.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use wattle_contracts::id::{CellName, ComponentId, Digest};
use wattle_contracts::wire;
use wattle_mesh_core::merge::{Difference, Part};
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_providers::each_side::Stored;
use wattle_node_storage::state::{MergeSnapshot, MergeStep, Reserve};

/// The folder of all spools. A node's backup omits it.
const FOLDER: &str = ".tmp-each-side";

/// The size at which a part ends: of its rows, or of the blobs that they name. A cut bundle makes progress in whole parts.
const PART_BYTES: usize = 256 << 10;
const PART_BLOB_BYTES: u64 = 4 << 20;

/// The spools of one store for one cell. Everything here blocks.
#[derive(Clone)]
pub(super) struct Spools(PathBuf);

/// The parts of one difference that have not been read yet.
pub(super) struct Spool {
    pub(super) difference: Difference,
    file: BufReader<File>,
    path: PathBuf,
}

impl Spools {
    pub(super) fn of(bundles: &Path, peer: &CellName, store: &ComponentId) -> Self {
        Self(bundles.join(FOLDER).join(Digest::of(format!("{peer} {store}").as_bytes()).hex()))
    }

    /// Opens the spool `id` if it exists, and deletes all others.
    pub(super) fn keep_only(&self, id: Option<u64>) -> Option<Spool> {
        let kept = id.map(|id| self.path(id));
        for entry in fs::read_dir(&self.0).ok()?.flatten() {
            if Some(entry.path()) != kept {
                _ = fs::remove_file(entry.path());
            }
        }
        let path = kept?;
        Spool::open(File::open(&path).ok()?, path).ok()
    }

    /// Writes all parts of `difference`, which `snapshot` has offered.
    pub(super) fn write(
        &self,
        snapshot: &MergeSnapshot,
        difference: &Difference,
        has_blobs: bool,
    ) -> Result<Spool> {
        make_private_folder(&self.0)?;
        let (draft, reserve) = (NamedTempFile::new_in(&self.0)?, Reserve::of(&self.0));
        let (mut out, mut next, mut parts) =
            (BufWriter::new(draft.as_file()), Some(String::new()), 0);
        put(&mut out, difference, &[])?;
        while let Some(from) = next {
            let part = snapshot.read(|step| match has_blobs {
                true => blob_part(step, difference, &from),
                false => step.part(difference, &from, PART_BYTES),
            })?;
            // A single part must travel also from a disk that is nearly full.
            if parts > 0 {
                reserve.check(part.rows.len() as u64)?;
            }
            put(&mut out, &(&part.from, &part.next), &part.rows)?;
            (next, parts) = (part.next, parts + 1);
        }
        out.flush()?;
        drop(out);
        let path = self.path(difference.id);
        let mut file = if parts > 1 { draft.persist(&path)? } else { draft.into_file() };
        file.rewind()?;
        Spool::open(file, path)
    }

    fn path(&self, id: u64) -> PathBuf {
        self.0.join(format!("{id:016x}"))
    }
}

impl Spool {
    fn open(file: File, path: PathBuf) -> Result<Self> {
        let mut file = BufReader::new(file);
        Ok(Self { difference: get(&mut file)?.0, file, path })
    }

    /// The next part. There must be one.
    pub(super) fn next_part(&mut self) -> Result<Part> {
        let read = get(&mut self.file).inspect_err(|_| _ = fs::remove_file(&self.path));
        let ((from, next), rows) = read?;
        Ok(Part { from, next, rows: rows.into() })
    }
}

/// The blobs that the receiver of `part` lacks.
pub(super) fn new_blobs(part: &Part, difference: &Difference) -> Result<Vec<Stored>> {
    Ok(part.new_values(difference)?.iter().filter_map(|value| Stored::of(value)).collect())
}

/// A part of a blob store, collected key by key.
fn blob_part(step: &MergeStep<'_>, difference: &Difference, from: &str) -> Result<Part> {
    let (mut rows, mut blobs, mut next) = (Vec::new(), 0u64, Some(from.to_owned()));
    while let Some(cursor) =
        next.as_deref().filter(|_| rows.len() < PART_BYTES && blobs < PART_BLOB_BYTES)
    {
        let key = step.part(difference, cursor, 1)?;
        let sizes = new_blobs(&key, difference)?.into_iter().map(|blob| blob.info.size);
        blobs = sizes.fold(blobs, u64::saturating_add);
        rows.extend_from_slice(&key.rows);
        next = key.next;
    }
    Ok(Part { from: from.into(), next, rows: rows.into() })
}

/// Writes a header and its bytes, after their length and digest.
fn put(out: &mut BufWriter<&File>, header: &impl Serialize, data: &[u8]) -> Result<()> {
    let entry = [wire::encode(header)?.as_slice(), data].concat();
    out.write_all(&(entry.len() as u64).to_le_bytes())?;
    out.write_all(Digest::of(&entry).as_bytes())?;
    Ok(out.write_all(&entry)?)
}

fn get<T: DeserializeOwned>(file: &mut BufReader<File>) -> Result<(T, Vec<u8>)> {
    let (mut length, mut digest, mut entry) = ([0; 8], [0; 32], Vec::new());
    file.read_exact(&mut length)?;
    file.read_exact(&mut digest)?;
    file.take(u64::from_le_bytes(length)).read_to_end(&mut entry)?;
    ensure!(
        *Digest::of(&entry).as_bytes() == digest,
        "the collected changes are damaged: pack again"
    );
    let (header, data) = wire::decode_first(&entry)?;
    Ok((header, data.to_vec()))
}
