//! The backups on a stick with which the stores of a rebuilt site continue.
//!
//! Each is cut into parts that fit into memory and onto FAT, and the setup code encrypts each part. A part that is missing
//! or misplaced fails the backup's own checksum.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tempfile::NamedTempFile;
use wattle_contracts::id::{CellName, ComponentId};
use wattle_node_bundle::Stick;
use wattle_node_local::input::read_file;

use super::kit::sync_parent;
use super::{SetupCode, write_file};
use crate::NodeArgs;
use crate::store::awaited::AwaitedStore;

/// Size of a part before its encryption, in bytes.
const PART_BYTES: usize = 16 << 20;

/// The backups for one site.
pub(in crate::bundle) struct Backups<'a> {
    folder: PathBuf,
    site: &'a CellName,
    node: &'a NodeArgs,
}

impl<'a> Backups<'a> {
    pub(in crate::bundle) fn on(stick: &Stick, site: &'a CellName, node: &'a NodeArgs) -> Self {
        Self { folder: stick.folder().join(format!("{site}.backups")), site, node }
    }

    /// Drafts new ones from the office's copies of the stores that wait, and returns those stores too.
    pub(super) async fn draft(
        &self,
        code: Option<&SetupCode>,
    ) -> Result<(Draft, Vec<ComponentId>)> {
        let mut draft = Draft::beside(&self.folder)?;
        let mut written = Vec::new();
        for awaited in AwaitedStore::all(self.node, self.site).await? {
            // The plain text never touches the stick.
            let plain = NamedTempFile::new().context("can't create a temporary file")?;
            let saved = awaited.back_up(plain.path()).await;
            let added = saved.and_then(|()| draft.add(&stem(&awaited), plain.path(), code));
            added.with_context(|| format!("can't add the copy of `{}`", awaited.store))?;
            written.push(awaited.store);
        }
        Ok((draft, written))
    }

    /// Restores the stores that wait and have a machine, and returns them. `scratch` is a folder with room for one.
    pub(in crate::bundle) async fn restore(
        &self,
        scratch: &Path,
        code: impl Fn() -> Result<SetupCode>,
    ) -> Result<Vec<ComponentId>> {
        let mut restored = Vec::new();
        for awaited in AwaitedStore::all(self.node, self.site).await? {
            if !awaited.has_machine().await? {
                continue;
            }

            let restore = async {
                let plain = self.decrypt(&awaited, scratch, &code)?;
                awaited.restore(plain.path(), true).await
            };
            restore.await.with_context(|| {
                format!(
                    "can't restore `{}`; stop the site's other machines and repeat this command, if need be with a new \
                     stick from the office (wattle bundle pack STICK --new-site cell={} --labels LABELS)",
                    awaited.store, self.site
                )
            })?;
            restored.push(awaited.store);
        }
        Ok(restored)
    }

    fn decrypt(
        &self,
        awaited: &AwaitedStore,
        scratch: &Path,
        code: &impl Fn() -> Result<SetupCode>,
    ) -> Result<NamedTempFile> {
        let stem = stem(awaited);
        let paths = part_names(&stem).map(|name| self.folder.join(name));
        let paths: Vec<PathBuf> = paths.take_while(|path| path.exists()).collect();
        ensure!(!paths.is_empty(), "the stick lacks its backup");

        let failed = || format!("can't write to {}", scratch.display());
        let mut plain =
            NamedTempFile::with_prefix_in("backup-from-stick-", scratch).with_context(failed)?;
        for path in paths {
            let part = read_file(&path, 2 * PART_BYTES)
                .with_context(|| format!("can't read {}", path.display()))?;
            let part =
                if SetupCode::is_needed_for(&part) { code()?.decrypt(&part)? } else { part.into() };
            plain.write_all(&part).with_context(failed)?;
        }
        Ok(plain)
    }
}

/// New backups beside the earlier ones, which stay usable meanwhile. Dropping it deletes the new ones.
pub(super) struct Draft {
    folder: PathBuf,
    /// The folder of the earlier backups.
    target: PathBuf,
    /// The file names of the parts.
    names: Vec<String>,
}

impl Draft {
    fn beside(target: &Path) -> Result<Self> {
        let folder = target.with_added_extension("tmp");
        // An interrupted command may have left one.
        remove_folder(&folder)?;
        Ok(Self { folder, target: target.into(), names: Vec::new() })
    }

    /// Adds the backup in the file `plain`. It is on the medium when this returns.
    fn add(&mut self, stem: &str, plain: &Path, code: Option<&SetupCode>) -> Result<()> {
        fs::create_dir_all(&self.folder)
            .with_context(|| format!("can't create {}", self.folder.display()))?;

        let file = File::open(plain)?;
        for name in part_names(stem) {
            let mut part = Vec::new();
            if (&file).take(PART_BYTES as u64).read_to_end(&mut part)? == 0 {
                break;
            }
            let sealed = code.map(|code| code.encrypt(&part)).transpose()?;
            write_file(&self.folder.join(&name), &sealed.unwrap_or(part))?;
            self.names.push(name);
        }
        Ok(())
    }

    /// Replaces the earlier backups, which have another code.
    pub(super) fn commit(self) -> Result<()> {
        remove_folder(&self.target)?;

        // One by one, since some FAT drivers lose the content of a folder that is renamed.
        let failed = || format!("can't write {}", self.target.display());
        for name in &self.names {
            let path = self.target.join(name);
            fs::create_dir_all(&self.target).with_context(failed)?;
            fs::rename(self.folder.join(name), &path).with_context(failed)?;
            sync_parent(&path);
        }
        sync_parent(&self.target);
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // The next draft deletes what stays.
        let _ = remove_folder(&self.folder);
    }
}

/// The common name of a backup's parts. A stick of an earlier rebuild has none of them.
fn stem(awaited: &AwaitedStore) -> String {
    let AwaitedStore { store, ordered, .. } = awaited;
    format!("{}.{}.{}", ordered.0, store.app, store.name)
}

/// The file names of a backup's parts, without an end.
fn part_names(stem: &str) -> impl Iterator<Item = String> {
    (0..u32::MAX).map(move |number| format!("{stem}.{number}"))
}

fn remove_folder(folder: &Path) -> Result<()> {
    match fs::remove_dir_all(folder) {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("can't delete {}", folder.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_backups_stay_until_the_new_ones_are_complete() {
        let stick = tempfile::tempdir().unwrap();
        let target = stick.path().join("ship.backups");
        let draft = |content: &[u8]| {
            let plain = NamedTempFile::new().unwrap();
            fs::write(&plain, content).unwrap();
            let mut draft = Draft::beside(&target).unwrap();
            draft.add("shop", plain.path(), None).unwrap();
            draft
        };
        let read = || -> Vec<Vec<u8>> {
            part_names("shop").map_while(|name| fs::read(target.join(name)).ok()).collect()
        };

        draft(&vec![7; PART_BYTES + 1]).commit().unwrap();
        drop(draft(b"failed"));
        assert_eq!(read().iter().map(Vec::len).collect::<Vec<_>>(), [PART_BYTES, 1]);
        assert_eq!(fs::read_dir(&stick).unwrap().count(), 1);

        draft(b"new").commit().unwrap();
        assert_eq!(read(), [b"new"]);

        Draft::beside(&target).unwrap().commit().unwrap();
        assert_eq!(fs::read_dir(&stick).unwrap().count(), 0);
    }
}
