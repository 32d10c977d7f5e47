//! Keeps the node's [`DataLedger`] on disk, and tells which stores it must not serve.

mod files;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::record::StoreInstance;
use wattle_contracts::store_identity::Incarnation;
use wattle_mesh_core::desired_state::Target;
use wattle_mesh_core::stores::{DataLedger, StoreHold};
use wattle_mesh_net::WallClock;
use wattle_mesh_net::gossip::was_run_before_0_4;
use wattle_node_local::data_dir::{DataDir, replace_file};
use wattle_node_storage::state::ProviderFiles;

pub use self::files::{FileLoss, Survey, lacks_database, missing_files};
use crate::lock;
use crate::state::NodeState;

/// The time after its start in which a restored node usually catches up. Calls wait for that.
const START_PATIENCE: Duration = Duration::from_secs(10);

/// The time for which a call waits for a hold that the node is about to lift by itself.
const PATIENCE: Duration = Duration::from_secs(3);

/// The ledger of one data folder.
pub struct Holds {
    path: PathBuf,
    /// The ledger as it is on disk. Locked during a change.
    saved: Mutex<Vec<u8>>,
    ledger: watch::Sender<DataLedger>,
    /// [`DataLedger::may_hold`], which is all that a call usually reads.
    may_hold: AtomicBool,
    awaits_records: Arc<AtomicBool>,
    folders: ProviderFiles,
    survey_due: Notify,
}

impl Holds {
    /// Reads the ledger. Call it before the mesh starts, which removes the sign of an earlier release, and before the
    /// database is opened, which replaces a lost one.
    pub fn open(data_dir: &DataDir) -> Result<Self> {
        let folders = ProviderFiles::new(data_dir.providers());
        let mut ledger = read_ledger(data_dir)?;
        ledger.files.review(files::lacks(&folders));

        let holds = Self {
            path: data_dir.store_ledger(),
            saved: Mutex::new(serde_json::to_vec(&ledger)?),
            may_hold: AtomicBool::new(ledger.may_hold()),
            awaits_records: Arc::new(AtomicBool::new(ledger.awaits_records())),
            ledger: watch::Sender::new(ledger),
            folders,
            survey_due: Notify::new(),
        };
        if was_run_before_0_4(data_dir.root()) {
            holds.note(DataLedger::follow_earlier_release);
            holds.adopt_folders();
        } else if files::is_lost(&data_dir.database()) {
            holds.change(|ledger| ledger.files.lose_database())?;
        }
        Ok(holds)
    }

    /// Whether any store can have a hold.
    pub fn may_hold(&self) -> bool {
        self.may_hold.load(Ordering::Acquire)
    }

    /// A flag that follows [`DataLedger::awaits_records`].
    pub fn awaits_records(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.awaits_records)
    }

    /// Calls `read` with the ledger.
    pub fn read<T>(&self, read: impl FnOnce(&DataLedger) -> T) -> T {
        read(&self.ledger.borrow())
    }

    /// Makes a change that takes effect only once it is on disk. Blocks.
    pub fn change(&self, change: impl FnOnce(&mut DataLedger)) -> Result<()> {
        self.write(change, |error| Err(error.context("can't save the ledger of stores")))
    }

    /// Makes a change that takes effect even on a full disk, which must not keep records from a node. Blocks.
    pub fn note(&self, change: impl FnOnce(&mut DataLedger)) {
        _ = self.write(change, |error| {
            tracing::warn!(error = format!("{error:#}"), "can't save the ledger of stores");
            Ok(())
        });
    }

    fn write(
        &self,
        change: impl FnOnce(&mut DataLedger),
        on_error: fn(anyhow::Error) -> Result<()>,
    ) -> Result<()> {
        let mut saved = lock(&self.saved);
        let mut next = self.read(DataLedger::clone);
        change(&mut next);
        let has_changed = self.read(|ledger| *ledger != next);

        // This also saves the notes that a full disk has refused before.
        let bytes = serde_json::to_vec(&next)?;
        if *saved != bytes {
            match replace_file(&self.path, &bytes) {
                Ok(()) => *saved = bytes,
                Err(error) if has_changed => on_error(error)?,
                Err(_) => {}
            }
        }

        if has_changed {
            self.ledger.send_replace(next);
            self.may_hold.store(self.read(DataLedger::may_hold), Ordering::Release);
            self.awaits_records.store(self.read(DataLedger::awaits_records), Ordering::Release);
        }
        Ok(())
    }
}

fn read_ledger(data_dir: &DataDir) -> Result<DataLedger> {
    let path = data_dir.store_ledger();
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            tracing::warn!(%error, "{} is damaged, so the data of all stores counts as current", path.display());
            DataLedger::default()
        })),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(DataLedger::default()),
        Err(error) => Err(error).context(format!("can't read {}", path.display())),
    }
}

impl NodeState {
    /// The incarnation of the data that this node has or creates for `instance`.
    pub fn data_incarnation(&self, instance: &StoreInstance) -> Incarnation {
        self.holds().read(|ledger| ledger.incarnation(instance))
    }

    /// The reason not to serve this node's data of `instance`, if there is one.
    pub fn hold(&self, instance: &StoreInstance) -> Option<StoreHold> {
        let desired = self.holds().may_hold().then(|| self.published())?;
        self.holds().read(|ledger| ledger.hold(&desired, instance))
    }

    /// The same for this node's [instance](Self::own_instance) of `store`.
    pub fn hold_of(&self, store: &ComponentId) -> Option<StoreHold> {
        if !self.holds().may_hold() {
            return None;
        }
        self.hold(&self.own_instance(store)?)
    }

    /// Waits for the end of any hold of `store`, as long as that is likely to come soon.
    pub async fn released(&self, store: &ComponentId) -> Result<(), StoreHold> {
        let mut changes = self.holds().ledger.subscribe();
        let begun = Instant::now();
        while let Some(hold) = self.hold_of(store) {
            if hold == StoreHold::Missing {
                return Err(hold);
            }

            let is_ending = hold == StoreHold::Deleted || self.has_current_records();
            let until = if is_ending { begun + PATIENCE } else { begun };
            let until = until.max(self.started() + START_PATIENCE);
            if !matches!(timeout_at(until, changes.changed()).await, Ok(Ok(()))) {
                return Err(hold);
            }
        }
        Ok(())
    }

    /// Serves the restored data of `store` on an operator's word. Returns whether this node has held it as its home.
    pub fn confirm_restored(&self, store: &ComponentId) -> Result<bool> {
        let is_held = self.hold_of(store) == Some(StoreHold::Restored)
            && self.own_homes().iter().any(|own| own.store == *store);
        if is_held {
            self.holds().change(|ledger| ledger.confirm(store))?;
            self.wake_scheduler();
        }
        Ok(is_held)
    }

    /// Whether this node has learnt what has happened since the backup from which it was restored. A bundle does not
    /// tell: it has only changes, from a side that may not know where this one has moved a store.
    pub fn has_current_records(&self) -> bool {
        if !self.holds().read(DataLedger::awaits_records) {
            return true;
        }
        let Some(mesh) = self.mesh() else { return false };
        let records = mesh.records();
        if records.has_caught_up() {
            return true;
        }

        self.published().is_only_member(self.now(), self.possible_members(), |key| records.get(key))
    }

    /// The members of a restored node's mesh. Expired certificates count, since the backup lacks their renewals.
    pub fn possible_members(&self) -> BTreeSet<NodeId> {
        let Some(mesh) = self.mesh() else { return BTreeSet::new() };
        let certificates = mesh.certificates(WallClock::default().now());
        let members = certificates.iter().map(|certificate| mesh.present(certificate.node()));
        members.filter(|node| *node == self.id() || !self.is_gone(*node)).collect()
    }

    /// The instance that this node's data of the declared embedded store `store` belongs to.
    pub fn own_instance(&self, store: &ComponentId) -> Option<StoreInstance> {
        let desired = self.published();
        let Ok(Target::Provider(spec)) = desired.target(store) else { return None };
        // A relabelled home still has the data of its former site.
        let claimed = desired
            .homes()
            .held_by(self.id(), store)
            .filter(|_| spec.per.is_some() && spec.replication.is_none());
        let own = claimed
            .cloned()
            .or_else(|| StoreInstance::of(store.clone(), spec.per.as_deref(), desired.labels()));
        own.filter(|_| spec.kind.is_stateful())
    }

    /// The declared stores whose home this node is.
    pub fn own_homes(&self) -> Vec<StoreInstance> {
        let desired = self.published();
        let mut homes = Vec::new();
        for app in desired.apps() {
            for (name, spec) in &app.providers {
                let store = ComponentId::new(app.name.clone(), name.clone());
                if spec.node == Some(self.id())
                    || desired.homes().held_by(self.id(), &store).is_some()
                {
                    homes.extend(self.own_instance(&store));
                }
            }
        }
        homes
    }
}
