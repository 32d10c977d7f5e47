//! The read-only copies of offline sites' stores that this node keeps. Everything here blocks.
//!
//! Each has a name like that of a provider, and a folder with numbered *generations*. The highest is current; the others
//! stay while a site may still build on them. A generation has the records of a store's backup, an [`About`] in JSON, and
//! the length of that. If the copy follows the store's log, the folder also has the archive from which the next one is made.

mod draft;
mod splitter;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::iter;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use wattle_contracts::id::{CellName, ComponentId, Digest};
use wattle_contracts::record::StoreInstance;
use wattle_mesh_core::following::Point;
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_node_api::OfficeCopy;
use wattle_node_local::data_dir::{DataDir, make_private_folder};
use wattle_node_local::store_report::StoreSize;
use wattle_node_local::timestamp;
use wattle_node_storage::state::Reserve;

pub use self::draft::{Draft, Records};
pub use self::splitter::{MAX_PIECE, Splitter};
use crate::asides::derived_name;
use crate::data_access::{BACKUP_VERSION, BackupHead, DataOrigin, Section};

/// The start of a copy's name within its app.
const PREFIX: &str = "office-copy-";

/// The number of generations that are kept besides the base of the newest.
const KEPT_GENERATIONS: usize = 3;

/// The start of the names of backups of replaced generations, and the number of those that are kept.
const REPLACED: &str = "replaced-";
const KEPT_REPLACED: usize = 4;

/// The same for the backups that a hardened office makes, and the minimum time between two of them.
const DAILY: &str = "daily-";
const KEPT_DAILY: usize = 7;
const DAILY_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of an [`About`], in bytes.
const MAX_ABOUT: u64 = 64 << 10;

/// The start of the names of drafts and extracted databases, which a node's backup omits.
const TEMPORARY: &str = ".tmp";

/// The folder of a copy's archive. A backup omits that too: without it, the site sends all data once more.
const ARCHIVE: &str = ".tmp-archive";

/// The folder of all copies.
#[derive(Clone)]
pub struct OfficeCopies(PathBuf);

/// The description of a generation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct About {
    /// The copied store, at its site.
    pub instance: StoreInstance,
    /// The offline cell that has sent it.
    pub cell: CellName,
    /// The contract of the store.
    pub contract: String,
    /// By the site's clock, in milliseconds since the Unix epoch.
    pub taken_ms: u64,
    /// The number of its entries.
    pub entries: u64,
    /// The digest of its records, by [`Splitter`].
    pub id: Digest,
    /// The identity of the store, unless the site runs Wattle 0.3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<DataOrigin>,
    /// The reports about the site's closing that had been made when it was taken.
    #[serde(default, skip_serializing_if = "ReportDates::is_empty")]
    pub reports: ReportDates,
    /// Its state in the store's log, if it was restored from segments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<Point>,
}

/// An open generation.
#[derive(Clone)]
pub struct Generation {
    /// Its description.
    pub about: About,
    /// Its data, as the records of a store backup.
    pub records: Section,
    folder: PathBuf,
    number: u64,
}

/// The numbers of the files in `folder`, highest first.
pub fn generations(folder: &Path) -> Vec<u64> {
    let mut all: Vec<u64> = names_in(folder).filter_map(|name| name.parse().ok()).collect();
    all.sort_by(|first, second| second.cmp(first));
    all
}

/// The file of a generation in a copy's `folder`.
pub fn generation_path(folder: &Path, number: u64) -> PathBuf {
    folder.join(number.to_string())
}

fn names_in(folder: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
}

impl OfficeCopies {
    /// The copies in a data folder.
    pub fn of(data_dir: &DataDir) -> Self {
        Self(data_dir.bundles().join("store-copies"))
    }

    /// The name of the copy of `instance` from `cell`.
    pub fn name_of(instance: &StoreInstance, cell: &CellName) -> Result<ComponentId> {
        let site = instance.site.as_ref().map(ToString::to_string).unwrap_or_default();
        let digest = Digest::of(format!("{} {cell} {site}", instance.store).as_bytes()).hex();
        let name = format!("{PREFIX}{}", digest.get(..24).unwrap_or_default());
        Ok(ComponentId::new(instance.store.app.clone(), name.parse()?))
    }

    /// Each copy with its current generation.
    pub fn all(&self) -> impl Iterator<Item = (ComponentId, Generation)> {
        let names = names_in(&self.0).flat_map(|app| {
            names_in(&self.0.join(&app))
                .filter_map(move |name| format!("{app}/{name}").parse::<ComponentId>().ok())
        });
        names.filter_map(|name| self.current(&name).map(|current| (name, current)))
    }

    /// The current generation of the copy `name`; `None` for any other name.
    pub fn current(&self, name: &ComponentId) -> Option<Generation> {
        self.kept(name).into_iter().next()
    }

    /// The readable generations of the copy `name`, newest first.
    pub fn kept(&self, name: &ComponentId) -> Vec<Generation> {
        if !name.name.as_str().starts_with(PREFIX) {
            return Vec::new();
        }
        let folder = self.folder(name);
        generations(&folder)
            .into_iter()
            .filter_map(|number| Generation::open(&folder, number).ok())
            .collect()
    }

    /// Begins a generation, and deletes what a crash or a query has left.
    pub fn draft(&self, name: &ComponentId) -> Result<Draft> {
        let folder = self.folder(name);
        make_private_folder(&folder)?;
        for name in names_in(&folder).filter(|name| name.starts_with(TEMPORARY) && name != ARCHIVE)
        {
            _ = fs::remove_file(folder.join(name));
        }
        Draft::new(&folder)
    }

    /// The folder of the segments from which the copy `name` is restored.
    pub fn archive(&self, name: &ComponentId) -> PathBuf {
        self.folder(name).join(ARCHIVE)
    }

    /// Makes the copy `name` of a deleted store that of an undeclared one, which it returns.
    pub(crate) fn set_aside(
        &self,
        name: &ComponentId,
        current: &Generation,
    ) -> Result<ComponentId> {
        let mut about = current.about.clone();
        let unused = (1..u16::MAX).find_map(|number| {
            let store = derived_name(&about.instance.store, &format!("fenced-{number}"))?;
            let instance = StoreInstance { store, site: about.instance.site.clone() };
            let folder = self.folder(&Self::name_of(&instance, &about.cell).ok()?);
            (!folder.exists()).then_some((instance, folder))
        });
        let (instance, folder) = unused.context("no name is left for its copy")?;
        about.instance = instance;

        // A generation names its store, so it is written again.
        current.verify()?;
        let mut draft = self.draft(name)?;
        draft.copy(current.records.clone())?;
        draft.finish()?.commit(&about, None)?;

        // Nothing continues it any more.
        _ = fs::remove_dir_all(self.archive(name));
        fs::rename(self.folder(name), folder)?;
        File::open(self.0.join(name.app.as_str()))?.sync_all()?;
        Ok(about.instance.store)
    }

    /// Deletes a copy with all its generations.
    pub fn remove(&self, name: &ComponentId) -> io::Result<()> {
        fs::remove_dir_all(self.folder(name))
    }

    fn folder(&self, name: &ComponentId) -> PathBuf {
        self.0.join(name.app.as_str()).join(name.name.as_str())
    }
}

impl Generation {
    fn open(folder: &Path, number: u64) -> Result<Self> {
        let file = Section::of(File::open(generation_path(folder, number))?)?;
        let (end, mut length) = (file.size().saturating_sub(8), [0; 8]);
        file.range(end, 8)?.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length).min(MAX_ABOUT);
        let (size, mut about) = (end.saturating_sub(length), Vec::new());
        file.range(size, length)?.read_to_end(&mut about)?;
        let (about, records) = (serde_json::from_slice(&about)?, file.range(0, size)?);
        Ok(Self { about, records, folder: folder.to_owned(), number })
    }

    /// Its description for operators. `name` is that of its copy.
    pub(crate) fn describe(&self, name: ComponentId) -> OfficeCopy {
        let About { instance, cell, taken_ms, entries, origin, reports, .. } = self.about.clone();
        OfficeCopy {
            name,
            instance,
            cell,
            taken_ms,
            size: StoreSize { entries, bytes: self.records.size() },
            log: origin.and_then(|it| it.last.map(|(term, index)| (it.epoch.0, term, index))),
            is_replica: false,
            is_history: false,
            reports,
        }
    }

    /// Reads all records, and sets the generation aside if they are damaged.
    pub fn verify(&self) -> Result<()> {
        let (mut rest, mut splitter) = (self.records.clone(), Splitter::new());
        while let Some(bytes) = rest.next_part()? {
            splitter.push(&bytes, &mut |_, _| Ok(()))?;
        }
        if splitter.finish(&mut |_, _| Ok(()))? != self.about.id {
            fs::rename(generation_path(&self.folder, self.number), self.folder.join("damaged"))?;
            bail!(
                "the copy of {} is damaged, and was set aside: an earlier one is used if there is one, and the next \
                 round trip of bundles replaces it",
                self.about.instance
            );
        }
        Ok(())
    }

    /// The first line of its backup.
    pub(crate) fn head(&self) -> BackupHead {
        let About { instance, contract, taken_ms, origin, .. } = self.about.clone();
        let taken_at = timestamp::rfc3339(taken_ms);
        BackupHead {
            version: BACKUP_VERSION,
            contract,
            store: instance.store.clone(),
            taken_at,
            origin,
            instance: Some(instance),
        }
    }

    /// Writes it to a file for `wattle store restore`, which outlasts the generation.
    pub fn save_as_backup(&self) -> Result<PathBuf> {
        self.save(REPLACED, KEPT_REPLACED)
    }

    /// The same at most once a day by this node's clock, so that no number of bundles displaces the earlier backups.
    pub fn save_daily(&self) -> Result<()> {
        let last = names_in(&self.folder).filter(|name| name.starts_with(DAILY)).max();
        let age = last.and_then(|name| {
            fs::metadata(self.folder.join(name)).ok()?.modified().ok()?.elapsed().ok()
        });
        if age.is_none_or(|age| age >= DAILY_INTERVAL) {
            self.save(DAILY, KEPT_DAILY)?;
        }
        Ok(())
    }

    /// Writes a backup whose name begins with `prefix`, and deletes all but the `kept` newest of those.
    fn save(&self, prefix: &str, kept: usize) -> Result<PathBuf> {
        self.verify()?;
        Reserve::of(&self.folder).check(self.records.size())?;
        let mut file = NamedTempFile::with_prefix_in(TEMPORARY, &self.folder)?;
        let head = Bytes::from(serde_json::to_string(&self.head())? + "\n");
        let mut rest = self.records.clone();
        let parts = iter::once(Ok(head)).chain(iter::from_fn(|| rest.next_part().transpose()));
        let write =
            |part: io::Result<Bytes>| part.and_then(|part| file.write_all(&part).map(|()| part));
        let digest = Digest::of_parts(parts.map(write))?;
        file.write_all(format!("\n{digest}\n").as_bytes())?;
        file.as_file().sync_all()?;
        let path = self.folder.join(format!("{prefix}{:08}.backup", self.number));
        file.persist(&path)?;
        let saved: BTreeSet<String> =
            names_in(&self.folder).filter(|name| name.starts_with(prefix)).collect();
        for old in saved.iter().rev().skip(kept) {
            _ = fs::remove_file(self.folder.join(old));
        }
        Ok(path)
    }

    /// A file with the `bytes` of the database `name`, which is kept until the next generation arrives.
    pub(crate) fn extract(&self, name: &str, mut bytes: Section) -> Result<PathBuf> {
        let digest = Digest::of(format!("{} {name}", self.about.id).as_bytes());
        let path = self.folder.join(format!("{TEMPORARY}-{}", digest.hex()));
        if !path.exists() {
            self.verify()?;
            Reserve::of(&self.folder)
                .check(bytes.size())
                .context("there is no room to open the copy")?;
            let mut file = NamedTempFile::with_prefix_in(TEMPORARY, &self.folder)?;
            while let Some(part) = bytes.next_part()? {
                file.write_all(&part)?;
            }
            file.as_file().sync_all()?;
            file.persist(&path)?;
        }
        Ok(path)
    }
}
