//! The site at which a node starts, and its move to another one.
//!
//! A node's site is fixed while it runs. So a node that an admin has moved first hands over what it has of the old site,
//! then saves the admin's binding, and restarts with those labels. The saved binding is only a copy of the record: a node
//! that loses it starts at the old site, and moves again.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use wattle_contracts::id::{CellName, Labels};
use wattle_contracts::record::MemberBinding;
use wattle_contracts::trust::NodeCertificate;
use wattle_mesh_core::rights::BoundLabels;
use wattle_mesh_net::{Mesh, Messenger};
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::{self, DataDir, DataDirLock, Release};
use wattle_node_storage::state::{Database, ReplicaLogs};
use wattle_node_stores::admin::StoreAdmin;

/// The first release that starts a moved node at its new site.
const FIRST_READER: Release = (0, 4);

/// Interval of the steps of a handover.
const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// Interval of the checks while there is nothing to hand over. No event tells that an upgrade's trial has ended.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// `site` in the data folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedSite {
    /// The label `cell` of the last start.
    #[serde(default)]
    cell: Option<String>,
    /// The binding with which the node starts.
    #[serde(default)]
    binding: Option<MemberBinding>,
}

impl SavedSite {
    pub(super) fn read(data_dir: &DataDir) -> Self {
        let read = match std::fs::read(Self::path(data_dir)) {
            Ok(json) => serde_json::from_slice(&json).map_err(anyhow::Error::from),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.into()),
        };
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load this node's site; its records have it too");
            Self::default()
        })
    }

    /// Applies the bound labels to those of the flags. A conflict with the invitation is an error, since other nodes would
    /// use the invitation's. The flags may be older than an admin's binding, so that just overrides them.
    pub(super) fn bind(&self, certificate: &NodeCertificate, labels: &mut Labels) -> Result<()> {
        let binding = self.binding.as_ref().filter(|binding| binding.applies_to(certificate));
        let bound = BoundLabels::new(Some(certificate), binding);
        for (key, value) in bound.labels() {
            let Some(said) = labels.insert(key.clone(), value.clone()).filter(|said| said != value)
            else {
                continue;
            };
            if binding.is_none_or(|binding| !binding.labels.contains_key(key)) {
                bail!(
                    "this node's invitation says {key}={value}, and --label says {key}={said}: ask \
                     for another invitation, or leave the label out"
                );
            }
            if key == CellName::LABEL
                && !said.parse::<CellName>().is_ok_and(|site| bound.is_moved_from(&site))
            {
                bail!(
                    "an admin has bound this node to {key}={value}, and --label says {key}={said}: \
                     leave the label out, or move the node: wattle site move NODE {said}"
                );
            }
            tracing::info!("an admin has bound this node to {key}={value}, instead of {said}");
        }
        Ok(())
    }

    /// Refuses `labels` that would take the node's replicas out of their site. Call it before a new certificate is kept.
    pub(super) fn check_relabelling(&self, data_dir: &DataDir, labels: &Labels) -> Result<()> {
        let invited = BoundLabels::new(data_dir.certificate()?.as_ref(), None).site();
        let Some(before) = self.cell.clone().or(invited.map(|site| site.to_string())) else {
            return Ok(());
        };
        let now = CellName::of(labels);
        if before == now.as_str() || !data_dir.database().exists() {
            return Ok(());
        }

        let replicas = ReplicaLogs::new(Database::open(&data_dir.database())?).list()?;
        let stranded = replicas.iter().filter(|(name, meta)| {
            // A tiebreaker keeps its data under another name, and belongs to no site.
            name.storage == name.store
                && meta.standing.owns_data()
                && name.instance().is_of_other_cell(now.as_str())
        });
        let stranded: Vec<String> = stranded.map(|(name, _)| name.store.to_string()).collect();
        if stranded.is_empty() {
            return Ok(());
        }
        bail!(
            "this node has a replica of {} for the site {before}, so it can't start at {now}, and \
             nothing was changed. Start it as before, with {}={before}. Then rename the site \
             (wattle site rename {before} NAME), or move the node (wattle site move NODE {now}). \
             If it was revoked, as when its site closed, move its data folder away and join again",
            stranded.join(", "),
            CellName::LABEL
        )
    }

    /// Notes the `labels` of this start.
    pub(super) fn note_start(data_dir: &DataDir, labels: &Labels) {
        let before = Self::read(data_dir);
        let now = Self { cell: labels.get(CellName::LABEL).cloned(), ..before.clone() };
        // A node with a full disk still starts.
        if now != before
            && let Err(error) = now.write(data_dir)
        {
            tracing::warn!(error = format!("{error:#}"), "failed to save this node's site");
        }
    }

    fn write(&self, data_dir: &DataDir) -> Result<()> {
        data_dir::replace_file(&Self::path(data_dir), &serde_json::to_vec(self)?)
    }

    fn path(data_dir: &DataDir) -> PathBuf {
        data_dir.root().join("site")
    }
}

/// Follows the record that binds this node.
#[derive(Clone)]
pub(super) struct SiteMover {
    pub(super) state: Arc<NodeState>,
    pub(super) stores: Arc<StoreAdmin>,
    pub(super) mesh: Mesh,
    pub(super) messenger: Messenger,
    pub(super) data_dir: DataDir,
    pub(super) lock: Arc<DataDirLock>,
    /// The site at which the node runs.
    pub(super) site: CellName,
}

impl SiteMover {
    /// Returns the binding to another site once the node can restart there, or `None` if it stops before.
    pub(super) async fn run(self) -> Option<MemberBinding> {
        let mut records = self.mesh.watch_records();
        let mut saved = SavedSite::read(&self.data_dir).binding;
        let mut logged = Vec::new();
        loop {
            records.mark_unchanged();
            let binding = self.binding();
            let target = self.target(binding.as_ref());
            let waits = self.step(binding.as_ref(), &target, &mut saved).await;
            let waits = waits.unwrap_or_else(|error| vec![format!("an error to pass: {error:#}")]);
            if target != self.site && waits.is_empty() {
                return binding;
            }

            if waits != logged && !waits.is_empty() {
                tracing::info!("this node belongs to {target}, and waits for {}", waits.join("; "));
            }
            let is_idle = waits.is_empty();
            logged = waits;
            let next = async {
                sleep(STEP_INTERVAL).await;
                if is_idle {
                    _ = tokio::time::timeout(IDLE_INTERVAL, records.changed()).await;
                }
            };
            self.state.stopping().run_until_cancelled(next).await?;
        }
    }

    /// Makes the next start one at the site of `binding`. Call it once the node has stopped serving: a message for the old
    /// site may have come meanwhile, and the node then starts there once more.
    pub(super) async fn finish(&self, binding: &MemberBinding) -> Result<()> {
        if !self.message_waits().is_empty() {
            return Ok(());
        }
        self.save(binding)?;
        self.stores.forget_other_sites(&self.target(Some(binding))).await
    }

    /// Advances the handover to `target`, and returns what it waits for.
    async fn step(
        &self,
        binding: Option<&MemberBinding>,
        target: &CellName,
        saved: &mut Option<MemberBinding>,
    ) -> Result<Vec<String>> {
        let is_moving = *target != self.site;
        // The launcher would take the restart for a failure of the trial.
        if self.lock.is_on_trial() || !self.state.reads_0_4(self.state.id()) {
            return Ok(Vec::from_iter(is_moving.then(|| "the end of its upgrade".to_owned())));
        }

        let mut waits = self.stores.hand_over_other_sites(&self.mesh, target).await?;
        if is_moving {
            waits.extend(self.message_waits());
            // Before the restart, so that a disk that can't be written causes none.
            self.lock.require(FIRST_READER)?;
            if waits.is_empty() {
                SavedSite::read(&self.data_dir).write(&self.data_dir)?;
            }
        } else if let Some(binding) = binding.filter(|binding| saved.as_ref() != Some(*binding)) {
            self.save(binding)?;
            *saved = Some(binding.clone());
        }
        Ok(waits)
    }

    /// The subscribers at the old site that have not got this node's messages. Another site can't deliver them.
    fn message_waits(&self) -> Vec<String> {
        let queues = self.messenger.status().into_iter().filter(|queue| {
            let site = queue.group.site.as_ref();
            queue.waiting > 0
                && site.is_some_and(|it| {
                    it.label() == CellName::LABEL && it.value() == self.site.as_str()
                })
        });
        queues.map(|queue| format!("{} to handle its messages", queue.group)).collect()
    }

    fn binding(&self) -> Option<MemberBinding> {
        let certificate = self.mesh.certificate(self.state.id())?;
        let rights = self.mesh.rights();
        let applies = |it: &&MemberBinding| it.applies_to(&certificate);
        let first = rights.first(self.state.id());
        let confirmed = rights.hardening().and_then(|it| it.confirmed_of(first)).filter(applies);

        let mut binding = rights.binding(first).filter(applies).or(confirmed)?.clone();
        for (key, value) in confirmed.iter().flat_map(|it| &it.labels) {
            binding.labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
        Some(binding)
    }

    fn target(&self, binding: Option<&MemberBinding>) -> CellName {
        BoundLabels::new(None, binding).site().unwrap_or_else(|| self.site.clone())
    }

    fn save(&self, binding: &MemberBinding) -> Result<()> {
        let cell = binding.labels.get(CellName::LABEL).cloned();
        let cell = cell.or(SavedSite::read(&self.data_dir).cell);
        let saved = SavedSite { cell, binding: Some(binding.clone()) };
        saved.write(&self.data_dir).context("can't save this node's labels")
    }
}
