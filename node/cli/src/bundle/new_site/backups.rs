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

    /// Replaces them with the office's copies of the stores that wait, and returns those stores.
    pub(super) async fn write(&self, code: Option<&SetupCode>) -> Result<Vec<ComponentId>> {
        let failed = || format!("can't write {}", self.folder.display());
        // Earlier ones have another code.
        match fs::remove_dir_all(&self.folder) {
            Err(why) if why.kind() == ErrorKind::NotFound => {}
            removed => removed.with_context(failed)?,
        }

        let mut written = Vec::new();
        for awaited in AwaitedStore::all(self.node, self.site).await? {
            // The plain text never touches the stick.
            let plain = NamedTempFile::new().context("can't create a temporary file")?;
            let saved = awaited.back_up(plain.path()).await;
            saved.with_context(|| format!("can't add the copy of `{}`", awaited.store))?;

            fs::create_dir_all(&self.folder).with_context(failed)?;
            let file = File::open(plain.path())?;
            for path in self.parts(&awaited) {
                let mut part = Vec::new();
                if (&file).take(PART_BYTES as u64).read_to_end(&mut part)? == 0 {
                    break;
                }
                let sealed = code.map(|code| code.encrypt(&part)).transpose()?;
                write_file(&path, &sealed.unwrap_or(part))?;
            }
            written.push(awaited.store);
        }
        Ok(written)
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
                    "can't restore `{}`; repeat this command, if need be with a new stick from the office (wattle bundle \
                     pack STICK --new-site cell={} --labels LABELS)",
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
        let paths: Vec<PathBuf> = self.parts(awaited).take_while(|path| path.exists()).collect();
        ensure!(!paths.is_empty(), "the stick lacks its backup");

        let failed = || format!("can't write to {}", scratch.display());
        let mut plain = NamedTempFile::new_in(scratch).with_context(failed)?;
        for path in paths {
            let part = read_file(&path, 2 * PART_BYTES)
                .with_context(|| format!("can't read {}", path.display()))?;
            let part =
                if SetupCode::is_needed_for(&part) { code()?.decrypt(&part)? } else { part.into() };
            plain.write_all(&part).with_context(failed)?;
        }
        Ok(plain)
    }

    /// The paths of a backup's parts, without an end. A stick of an earlier rebuild has none of them.
    fn parts(&self, awaited: &AwaitedStore) -> impl Iterator<Item = PathBuf> {
        let AwaitedStore { store, ordered, .. } = awaited;
        let stem = format!("{}.{}.{}", ordered.0, store.app, store.name);
        (0..u32::MAX).map(move |number| self.folder.join(format!("{stem}.{number}")))
    }
}
