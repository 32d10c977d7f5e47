//! The integrity check of one container, its repair, and its number of objects.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use wattle_node_local::store_report::Damage;
use wattle_node_storage::state::{IsCancelled, PLAIN_FILES};

use super::checksums::{Hasher, Object};
use super::container::{delete, open_object, shards};
use super::draft::{Draft, sync_folder_of};
use super::header::Header;
use super::{DRAFTS, names_in};

/// The number of damaged objects that a report names.
const MAX_NAMED: usize = 5;

/// Visits the file of each object.
fn for_each_object(container: &Path, mut visit: impl FnMut(PathBuf) -> Result<()>) -> Result<()> {
    for shard in shards(container)? {
        let shard = container.join(shard);
        names_in(&shard)?.into_iter().try_for_each(|name| visit(shard.join(name)))?;
    }
    Ok(())
}

pub(crate) fn count_objects(container: &Path) -> Result<u64> {
    let count = |shard| Ok(names_in(&container.join(shard))?.len() as u64);
    shards(container)?.into_iter().map(count).sum()
}

/// Reads a whole file, and adds the checksums if it has none.
fn is_sound(opened: io::Result<Object>, is_cancelled: &IsCancelled) -> Result<bool> {
    let verified = opened.and_then(|mut object| {
        let mut hasher = (!object.has_checksums()).then(|| Hasher::new(&object.header));
        object.read_all(|part| {
            hasher.iter_mut().for_each(|hasher| hasher.update(part));
            if is_cancelled() { Err(ErrorKind::Interrupted.into()) } else { Ok(()) }
        })?;
        hasher.map_or(Ok(true), |hasher| hasher.store(&object.file))
    });
    ensure!(!is_cancelled(), "the check was cancelled");
    match verified {
        Ok(has_checksums) => {
            ensure!(
                has_checksums,
                "blobs have no checksums on a file system without extended attributes"
            );
            Ok(true)
        }
        // Deleted since its folder was read.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn is_description_sound(container: &Path, is_cancelled: &IsCancelled) -> Result<bool> {
    is_sound(File::open(container.join(PLAIN_FILES)).and_then(Object::open), is_cancelled)
}

pub(crate) fn check(
    store: &str,
    container: &Path,
    is_cancelled: &IsCancelled,
) -> Result<Vec<Damage>> {
    let mut damage = Vec::new();
    if !is_description_sound(container, is_cancelled)? {
        damage.push(Damage::repairable(
            store,
            "the description of a container differs from its checksum",
        ));
    }
    let (mut count, mut names) = (0, Vec::new());
    for_each_object(container, |path| {
        if !is_sound(open_object(&path), is_cancelled)? {
            count += 1;
            if names.len() < MAX_NAMED {
                let header = File::open(&path).and_then(|mut file| Header::read(&mut file));
                names
                    .push(header.map_or("one without a name".into(), |header| {
                        format!("{:?}", header.name)
                    }));
            }
        }
        Ok(())
    })?;
    if count > 0 {
        let problem =
            format!("objects that differ from their checksums: {count} ({})", names.join(", "));
        damage.push(Damage::lost(store, problem));
    }
    Ok(damage)
}

/// Deletes the damaged objects, and rewrites a damaged description.
pub(crate) fn repair(container: &Path, is_cancelled: &IsCancelled) -> Result<()> {
    let drafts = container.parent().context("the container has no store")?.join(DRAFTS);
    if !is_description_sound(container, is_cancelled)? {
        // A container is found by the name of its folder, so the name in here is not needed.
        let (file, draft) = Draft::new(&drafts, &Header::new(""), container.join(PLAIN_FILES))?;
        draft.keep(&file)?;
    }
    for_each_object(container, |path| {
        // Checked twice: an app may have replaced the object during a long first read.
        if !is_sound(open_object(&path), is_cancelled)?
            && !is_sound(open_object(&path), is_cancelled)?
        {
            // A running backup must fail on the object, and not omit it.
            delete(&path, &drafts)?;
            sync_folder_of(&path)?;
            tracing::warn!(file = %path.display(), "a damaged object was deleted");
        }
        Ok(())
    })
}
