//! One container on the disk. Everything here may block.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use wattle_contracts::id::Digest;
use wattle_node_local::data_dir::make_private_folder;
use wattle_node_storage::state::{PLAIN_FILES, StoreWrite, note_damage};

use super::checksums::{Object, damaged};
use super::draft::{Draft, deleted, sync_folder_of};
use super::header::Header;
use super::{DRAFTS, names_in};
use crate::blobstore::{ObjectPage, PAGE, no_container};
use crate::error::{BackendError, Variant};

/// The number of leading digits of a file's name that select its subfolder. A single folder for all objects would be
/// slow to list in pages.
pub(super) const SHARD: usize = 2;

/// A container, which may not exist.
pub(super) struct Container {
    name: String,
    folder: PathBuf,
    drafts: PathBuf,
}

/// Converts the I/O error of the operation `what` on an object or container.
pub(super) fn failed(what: &str, name: &str, error: &io::Error) -> BackendError {
    let variant: Variant = match error.kind() {
        ErrorKind::InvalidData => {
            note_damage();
            BackendError::Damaged
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => BackendError::Full,
        _ => BackendError::Other,
    };
    variant(format!("can't {what} `{name}`: {error}").into())
}

pub(super) fn file_name(name: &str) -> String {
    Digest::of(name.as_bytes()).hex()
}

/// Opens the file of an object, which must be named after the name in its header.
pub(super) fn open_object(path: &Path) -> io::Result<Object> {
    object_in(File::open(path)?, path)
}

/// The same for a `file` that is open, and whose place is `path`.
pub(super) fn object_in(file: File, path: &Path) -> io::Result<Object> {
    let object = Object::open(file)?;
    if path.ends_with(file_name(&object.header.name)) { Ok(object) } else { Err(damaged()) }
}

/// The sorted subfolders that hold a container's objects.
pub(super) fn shards(container: &Path) -> io::Result<Vec<String>> {
    let names = names_in(container)?.into_iter();
    let mut shards: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    shards.retain(|name| name.len() == SHARD);
    shards.sort_unstable();
    Ok(shards)
}

/// The sorted names of the containers in the provider's folder `root`.
pub(super) fn names(root: &Path) -> Result<Vec<String>, BackendError> {
    let failed =
        |error: io::Error| failed("list the containers in", &root.to_string_lossy(), &error);
    let mut names = Vec::new();
    for folder in names_in(root).map_err(failed)? {
        match File::open(root.join(&folder).join(PLAIN_FILES)).and_then(Object::open) {
            Ok(Object { header, .. }) if folder == *file_name(&header.name) => {
                names.push(header.name)
            }
            Ok(_) => return Err(nameless()),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// The error for a container whose folder does not fit the name in its description.
pub(super) fn nameless() -> BackendError {
    BackendError::other(
        "a container has lost its name in a repair: copy its objects to another one, and delete it",
    )
}

impl Container {
    /// The container `name` in the provider's folder `root`.
    pub(super) fn of(root: &Path, name: &str) -> Self {
        let (folder, drafts) = (root.join(file_name(name)), root.join(DRAFTS));
        Self { name: name.to_owned(), folder, drafts }
    }

    /// The container whose folder in `root` is named `hash`.
    pub(super) fn at(root: &Path, hash: &str) -> Self {
        Self { name: hash.to_owned(), folder: root.join(hash), drafts: root.join(DRAFTS) }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn path(&self, object: &str) -> PathBuf {
        let name = file_name(object);
        let shard = name.get(..SHARD).unwrap_or_default();
        self.folder.join(shard).join(&name)
    }

    pub(super) fn create(&self) -> Result<(), BackendError> {
        let create = || {
            let own = self.folder.join(PLAIN_FILES);
            if own.exists() {
                return Ok(());
            }
            make_private_folder(&self.folder)?;
            let (file, draft) = Draft::new(&self.drafts, &Header::new(&self.name), own)?;
            draft.keep(&file)?;
            sync_folder_of(&self.folder)
        };
        create().map_err(|error| failed("create the container", &self.name, &error))
    }

    pub(super) fn created_at(&self) -> Result<Option<u64>, BackendError> {
        let read = || Object::open(File::open(self.folder.join(PLAIN_FILES))?);
        match read() {
            Ok(description) => Ok(Some(description.header.created_at)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read the container", &self.name, &error)),
        }
    }

    pub(super) fn check_exists(&self) -> Result<(), BackendError> {
        if self.folder.join(PLAIN_FILES).exists() { Ok(()) } else { Err(no_container(&self.name)) }
    }

    pub(super) fn remove(&self) -> Result<(), BackendError> {
        let remove = || {
            let place = deleted(&self.drafts)?;
            let write = StoreWrite::begin();
            if write.is_in_snapshot(&self.folder) {
                write.preserve(&self.folder.join(PLAIN_FILES), &self.drafts);
                for shard in shards(&self.folder)?.into_iter().map(|shard| self.folder.join(shard))
                {
                    for name in names_in(&shard)? {
                        write.preserve(&shard.join(name), &self.drafts);
                    }
                }
            }
            let renamed = fs::rename(&self.folder, place.path().join(PLAIN_FILES));
            drop(write);
            match renamed {
                Ok(()) => sync_folder_of(&self.folder)?,
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
            place.close()
        };
        remove().map_err(|error| failed("delete the container", &self.name, &error))
    }

    pub(super) fn clear(&self) -> Result<(), BackendError> {
        self.check_exists()?;
        let clear = || -> io::Result<()> {
            for shard in shards(&self.folder)? {
                let shard = self.folder.join(shard);
                for name in names_in(&shard)? {
                    delete(&shard.join(name), &self.drafts)?;
                }
            }
            Ok(())
        };
        clear().map_err(|error| failed("clear the container", &self.name, &error))
    }

    /// Lists objects in the order of their file names. `after` is the last file name of the previous page.
    pub(super) fn list(&self, after: Option<&str>) -> Result<ObjectPage, BackendError> {
        self.check_exists()?;
        self.page(after).map_err(|error| failed("list the container", &self.name, &error))
    }

    fn page(&self, after: Option<&str>) -> io::Result<ObjectPage> {
        let (mut names, mut last) = (Vec::new(), None);
        let after = after.unwrap_or_default();
        for shard in shards(&self.folder)? {
            if after.get(..SHARD).is_some_and(|begun| shard.as_str() < begun) {
                continue;
            }
            let shard = self.folder.join(shard);
            let files = names_in(&shard)?.into_iter().filter_map(|name| name.into_string().ok());
            let mut files: Vec<String> = files.filter(|name| name.as_str() > after).collect();
            files.sort_unstable();
            for file in files {
                if names.len() == PAGE {
                    return Ok((names, last));
                }
                match open_object(&shard.join(&file)) {
                    Ok(object) => names.push(object.header.name),
                    // Deleted since the folder was read.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
                last = Some(file);
            }
        }
        Ok((names, None))
    }

    /// `None` if there is no such object.
    pub(super) fn open(&self, object: &str) -> Result<Option<Object>, BackendError> {
        match open_object(&self.path(object)) {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.kind() == ErrorKind::NotFound => self.check_exists().map(|()| None),
            Err(error) => Err(failed("read", object, &error)),
        }
    }

    /// Creates a draft file for an object that is about to be written.
    pub(super) fn draft(&self, object: &str) -> Result<(File, Draft), BackendError> {
        self.check_exists()?;
        Draft::new(&self.drafts, &Header::new(object), self.path(object))
            .map_err(|error| failed("write", object, &error))
    }

    /// Commits a written object. This fails if its container was deleted meanwhile, and does not recreate it.
    pub(super) fn keep(&self, file: &File, draft: Draft) -> Result<(), BackendError> {
        let keep = || {
            let shard = draft.folder();
            match fs::create_dir(shard) {
                Ok(()) => sync_folder_of(shard)?,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            draft.keep(file)
        };
        keep().map_err(|error| match error.kind() {
            ErrorKind::NotFound => no_container(&self.name),
            _ => failed("write to the container", &self.name, &error),
        })
    }

    pub(super) fn delete(&self, objects: &[String]) -> Result<(), BackendError> {
        self.check_exists()?;
        for object in objects {
            delete(&self.path(object), &self.drafts)
                .map_err(|error| failed("delete", object, &error))?;
        }
        Ok(())
    }
}

/// Checks the `file` of an object or a container, whose place is `path`: its header, and its checksums if it has any.
pub(crate) fn check_file(mut file: File, path: &Path) -> io::Result<()> {
    io::Seek::rewind(&mut file)?;
    let mut object = Object::open(file)?;
    if !path.ends_with(PLAIN_FILES) && !path.ends_with(file_name(&object.header.name)) {
        return Err(damaged());
    }
    if object.has_checksums() { object.read_all(|_| Ok(())) } else { Ok(()) }
}

/// Deletes a file, unless it is gone.
pub(super) fn delete(path: &Path, drafts: &Path) -> io::Result<()> {
    let write = StoreWrite::begin();
    write.preserve(path, drafts);
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
