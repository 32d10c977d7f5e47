//! The files that backends keep on this node: a folder for each provider, with a subfolder for each of its databases
//! or blob containers.

mod arrival;
mod earlier;
mod identity;

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use wattle_contracts::id::ComponentId;
use wattle_node_local::store_report::StoreSize;

pub use self::arrival::{CHECKSUM_ATTRIBUTE, FilePiece};
pub use self::earlier::FileProbe;
use super::StoreWrite;

/// A marker file: each file in its folder is complete, and immutable once it has its name. Such folders are copied as
/// they are.
pub const PLAIN_FILES: &str = "container";

/// Learns of the files that a node removes on purpose, to tell them from lost ones.
pub trait RemovalObserver: Send + Sync {
    /// Called before any file of `store` is removed. Blocks.
    fn begin_removal(&self, store: &ComponentId);

    /// Called afterwards, also after an error. Blocks.
    fn end_removal(&self, store: &ComponentId);
}

/// The folders of all providers.
#[derive(Clone)]
pub struct ProviderFiles {
    root: PathBuf,
    observer: Option<Arc<dyn RemovalObserver>>,
}

impl ProviderFiles {
    /// Refers to the providers' folders below `root`, without accessing the disk.
    pub fn new(root: PathBuf) -> Self {
        Self { root, observer: None }
    }

    /// Reports all removals to `observer`.
    #[must_use]
    pub fn observed_by(self, observer: Arc<dyn RemovalObserver>) -> Self {
        Self { observer: Some(observer), ..self }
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
        self.remove_with(from, |folder| {
            let write = StoreWrite::begin();
            write.discard(folder);
            fs::rename(folder, self.of(to))?;
            fs::File::open(self.root.join(to.app.as_str()))?.sync_all()
        })
    }

    /// Deletes all files of `provider`. Succeeds if it has none.
    pub fn delete(&self, provider: &ComponentId) -> io::Result<()> {
        self.delete_arriving(provider)?;
        self.remove_with(provider, |folder| {
            if !folder.exists() {
                return Ok(());
            }
            let write = StoreWrite::begin();
            write.discard(folder);
            fs::remove_dir_all(folder)
        })
    }

    /// Lets `remove` take away the folder of `provider`, or databases in it. Those that go in any other way count as lost.
    pub fn remove_with<T>(&self, provider: &ComponentId, remove: impl FnOnce(&Path) -> T) -> T {
        let folder = self.of(provider);
        let Some(observer) = &self.observer else { return remove(&folder) };

        observer.begin_removal(provider);
        // The files that remain may get another name, or be accepted in a repair.
        self.clear_id(provider);
        let outcome = remove(&folder);
        observer.end_removal(provider);
        outcome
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
