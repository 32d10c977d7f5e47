//! The files that backends keep on this node: a folder for each provider, with a subfolder for each of its databases
//! or blob containers.

mod arrival;
mod earlier;

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

use wattle_contracts::id::ComponentId;
use wattle_node_local::store_report::StoreSize;

pub use self::arrival::{CHECKSUM_ATTRIBUTE, FilePiece};
pub use self::earlier::FileProbe;
use super::StoreWrite;

/// A marker file: each file in its folder is complete, and immutable once it has its name. Such folders are copied as
/// they are.
pub const PLAIN_FILES: &str = "container";

/// The folders of all providers.
#[derive(Clone)]
pub struct ProviderFiles {
    root: PathBuf,
}

impl ProviderFiles {
    /// Refers to the providers' folders below `root`, without accessing the disk.
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// The folder of a provider, which need not exist.
    pub fn of(&self, provider: &ComponentId) -> PathBuf {
        self.root.join(provider.app.as_str()).join(provider.name.as_str())
    }

    /// The providers that have files.
    pub fn providers(&self) -> io::Result<Vec<ComponentId>> {
        let mut found = Vec::new();
        for app in entries(&self.root)? {
            for provider in entries(&app.path())? {
                let (app, name) = (app.file_name(), provider.file_name());
                let id = format!("{}/{}", app.to_string_lossy(), name.to_string_lossy());
                found.extend(id.parse::<ComponentId>());
            }
        }
        Ok(found)
    }

    /// The number and total size of a provider's databases or containers on this node.
    pub fn size(&self, provider: &ComponentId) -> io::Result<StoreSize> {
        let mut size = StoreSize::default();
        for folder in entries(&self.of(provider))? {
            // Names of incomplete entries, and of those being deleted, begin with a dot.
            if !folder.file_name().as_encoded_bytes().starts_with(b".") {
                size.entries += 1;
                size.bytes += bytes_below(&folder.path())?;
            }
        }
        Ok(size)
    }

    /// Gives the files of `from` to `to`, a provider of the same app that has none, durably.
    pub fn rename(&self, from: &ComponentId, to: &ComponentId) -> io::Result<()> {
        let write = StoreWrite::begin();
        write.discard(&self.of(from));
        fs::rename(self.of(from), self.of(to))?;
        fs::File::open(self.root.join(to.app.as_str()))?.sync_all()
    }

    /// Deletes all files of `provider`. Succeeds if it has none.
    pub fn delete(&self, provider: &ComponentId) -> io::Result<()> {
        self.delete_arriving(provider)?;
        let folder = self.of(provider);
        if !folder.exists() {
            return Ok(());
        }
        let write = StoreWrite::begin();
        write.discard(&folder);
        fs::remove_dir_all(folder)
    }
}

fn bytes_below(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in entries(folder)? {
        bytes += if entry.file_type()?.is_dir() {
            bytes_below(&entry.path())?
        } else {
            entry.metadata().map_or(0, |file| file.len())
        };
    }
    Ok(bytes)
}

fn entries(folder: &Path) -> io::Result<Vec<DirEntry>> {
    match fs::read_dir(folder) {
        Ok(entries) => entries.collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provider_files_are_found_counted_and_deleted() {
        let root = tempfile::tempdir().unwrap();
        let files = ProviderFiles::new(root.path().join("providers"));
        assert!(files.providers().unwrap().is_empty());
        let orders: ComponentId = "shop/orders".parse().unwrap();
        for database in ["default", "archive"] {
            let folder = files.of(&orders).join(database);
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join("data"), [1; 100]).unwrap();
        }
        // One of them has more folders, and one is only on its way.
        fs::create_dir_all(files.of(&orders).join("default/a")).unwrap();
        fs::write(files.of(&orders).join("default/a/more"), [1; 10]).unwrap();
        fs::create_dir_all(files.of(&orders).join(".new")).unwrap();
        fs::write(files.of(&orders).join(".new/data"), [1; 100]).unwrap();
        assert_eq!(files.providers().unwrap(), std::slice::from_ref(&orders));
        assert_eq!(files.size(&orders).unwrap(), StoreSize { entries: 2, bytes: 210 });
        files.delete(&orders).unwrap();
        files.delete(&orders).unwrap();
        assert_eq!(files.size(&orders).unwrap(), StoreSize::default());
        assert!(files.providers().unwrap().is_empty());
    }
}
