//! Upgrades this node's own program: fetches the release that an admin has named, waits for the node's turn, and judges
//! the new program's trial. The launcher (`process::Launcher`) starts that program, and rolls it back.

mod describe;
mod facts;
mod folder;
mod identity;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;
use wattle_contracts::artifact;
use wattle_contracts::id::{CellName, ComponentId, Digest, NodeId};
use wattle_contracts::record::{Hlc, ReleaseFile, Revoked, Upgrade, UpgradeReport, UpgradeState};
use wattle_mesh_core::upgrade::{Proof, Release, Standing, Trial, Turn, Turns};
use wattle_mesh_net::{Mesh, RecordSnapshot};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDirLock;

pub(crate) use self::describe::describe;
pub(crate) use self::folder::{OwnProgram, ProgramFolder, RELEASE_VARIABLE, launched_release};
pub(crate) use self::identity::own_version;
pub use self::identity::{NotARelease, ReleaseIdentity};
use crate::apps::Replicas;
use crate::artifacts::{ArtifactLoader, FailedSources, fetch, wait_for_holder};
use crate::providers::ProviderHost;

/// Interval between two checks, while the node waits for its turn or is on trial.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Delay before a failed fetch or report is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Delay before a program that could not be unpacked is tried again.
const UNPACK_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The task that upgrades this node.
pub(crate) struct Upgrader {
    pub(crate) state: Arc<NodeState>,
    pub(crate) loader: Arc<ArtifactLoader>,
    pub(crate) providers: Arc<ProviderHost>,
    pub(crate) running: Arc<Running>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) mesh: Mesh,
    pub(crate) lock: Arc<DataDirLock>,
    pub(crate) socket: PathBuf,
    pub(crate) own: OwnProgram,
}

/// The declared upgrade, with its id.
pub(crate) fn declared(records: &RecordSnapshot) -> Option<(Hlc, Upgrade)> {
    let record = records.get(&Upgrade::key())?;
    Some((record.version.at, Upgrade::of(record)?))
}

/// The last report of `node`.
fn report_of(records: &RecordSnapshot, node: NodeId) -> Option<UpgradeReport> {
    UpgradeReport::of(records.get(&UpgradeReport::key(node))?)
}

impl Upgrader {
    /// Runs until the node stops, or is to switch. Returns the trial to begin once it has drained.
    pub(crate) async fn run(mut self) -> Option<(OwnProgram, Trial)> {
        let stopping = self.state.stopping().clone();
        let trial = stopping.run_until_cancelled(self.follow()).await?;
        Some((self.own, trial))
    }

    async fn follow(&mut self) -> Trial {
        if let Some(trial) = self.own.programs.trial().cloned() {
            self.prove(&trial).await;
        }
        self.own.remove_unused();
        let (mut records, key) = (self.mesh.watch_records(), Upgrade::key());
        loop {
            let id = |records: &RecordSnapshot| records.get(&key).map(|record| record.version);
            let (known, upgrade) = {
                let records = self.mesh.records();
                (id(&records), declared(&records))
            };
            let replaced = async {
                if records.wait_for(|records| id(records) != known).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                biased;
                () = replaced => {}
                Some(trial) = self.take_part(upgrade) => return trial,
            }
        }
    }

    /// Waits until the running program has been healthy for long enough. The launcher enforces the deadline.
    async fn prove(&mut self, trial: &Trial) {
        self.report(trial.upgrade, UpgradeState::OnTrial, None).await;
        let mut proof = Proof::default();
        loop {
            let obstacle = self.obstacle(&trial.baseline).await;
            let is_proven = proof.observe(self.state.now(), trial, obstacle.is_none());
            let saved = self.own.change(|programs| match &obstacle {
                Some(obstacle) => programs.note_obstacle(obstacle),
                None if is_proven => programs.prove(),
                None => {}
            });
            match saved {
                Ok(()) if is_proven => break,
                Ok(()) => {}
                Err(error) => tracing::warn!("can't save the state of the trial: {error:#}"),
            }
            sleep(CHECK_INTERVAL).await;
        }
        tracing::info!(version = %trial.release.version, "the new program has proven itself");
        if let Err(error) = self.lock.end_trial() {
            tracing::warn!("can't record the formats of the data folder: {error:#}");
        }
        self.mesh.say_reads(self.own.reads()).await;
    }

    /// Does this node's part in `upgrade`. Returns the trial once it is the node's turn.
    async fn take_part(&self, upgrade: Option<(Hlc, Upgrade)>) -> Option<Trial> {
        let Some((id, upgrade)) = upgrade.filter(|(_, upgrade)| upgrade.covers(&self.cell()))
        else {
            // The last report may still claim a turn.
            let id = report_of(&self.mesh.records(), self.state.id())?.upgrade;
            let why = self.own.programs.failure(id).map(String::from);
            let state = if why.is_some() { UpgradeState::RolledBack } else { UpgradeState::Idle };
            self.report(id, state, why).await;
            return None;
        };
        let file = match self.own.programs.standing(&self.own.node, id, &upgrade) {
            Standing::Due(file) => file,
            Standing::Final(state, why) => {
                self.report(id, state, why).await;
                return None;
            }
        };
        let release = self.obtain(id, &upgrade, file).await;
        let mut turns = Turns::new(self.state.id());
        loop {
            if self.mesh.rights().revoked(&Revoked::Publisher(file.publisher)) {
                let why = format!("the program's publisher {} was revoked", file.publisher);
                self.report(id, UpgradeState::Unable, Some(why)).await;
                return None;
            }
            match turns.next(self.state.now(), id, &upgrade, &self.surroundings(id, &upgrade)) {
                Turn::Wait(why) => {
                    self.report(id, UpgradeState::Waiting, Some(why.to_string())).await;
                }
                Turn::Claim => self.report(id, UpgradeState::Switching, None).await,
                Turn::Switch => break,
            }
            sleep(CHECK_INTERVAL).await;
        }
        Some(Trial {
            upgrade: id,
            release,
            fallback: self.own.node.version.clone(),
            baseline: self.baseline(),
            healthy_seconds: upgrade.healthy_seconds,
            deadline_seconds: upgrade.deadline_seconds,
            starts: 0,
            obstacle: None,
        })
    }

    /// Fetches, verifies and unpacks the program, however many attempts that takes.
    async fn obtain(&self, id: Hlc, upgrade: &Upgrade, file: ReleaseFile) -> Release {
        self.report(id, UpgradeState::Waiting, Some("it is fetching the program".into())).await;
        let failed_sources = FailedSources::default();
        loop {
            let (error, delay) = match self.fetch(file, &failed_sources).await {
                Ok(()) => match self.unpack(upgrade, file).await {
                    Ok(release) => return release,
                    Err(error) => {
                        (error.context("it can't unpack the program"), UNPACK_RETRY_DELAY)
                    }
                },
                Err(error) => (error.context("it can't fetch the program"), RETRY_DELAY),
            };
            self.report(id, UpgradeState::Waiting, Some(format!("{error:#}"))).await;
            sleep(delay).await;
        }
    }

    async fn fetch(&self, file: ReleaseFile, failed_sources: &FailedSources) -> Result<()> {
        // No app has this file, so the name only appears in logs.
        let (artifacts, name) = (self.loader.artifacts(), "wattle/program".parse::<ComponentId>()?);
        if !artifacts.holds(file.digest) {
            wait_for_holder(&self.mesh, &name, file.digest).await;
        }
        fetch(artifacts, &self.mesh, failed_sources, &name, file.digest, &[file.publisher]).await?;
        artifacts.set_aside(file.digest);
        self.state.wake_scheduler();
        Ok(())
    }

    async fn unpack(&self, upgrade: &Upgrade, file: ReleaseFile) -> Result<Release> {
        self.own.remove_unused();
        let (artifacts, folder) = (self.loader.artifacts().clone(), self.own.folder.clone());
        let version = upgrade.version.clone();
        let unpack = move || {
            let loaded = artifacts.load(file.digest, &[file.publisher])?;
            let (signed, _) = loaded.context("its file is missing or damaged")?;
            let program = artifact::program(&signed).context("its file is not a program")?;
            let found = ReleaseIdentity::of(program)?.version;
            ensure!(found == version, "it is Wattle {found}, not {version}");
            let release = Release { version, digest: file.digest, checksum: Digest::of(program) };
            folder.add(&release, program)?;
            Ok(release)
        };
        tokio::task::spawn_blocking(unpack).await?
    }

    /// Writes this node's report, unless it is unchanged. Peers rely on it, so nothing proceeds until that succeeds.
    async fn report(&self, upgrade: Hlc, state: UpgradeState, reason: Option<String>) {
        let me = self.state.id();
        let report = UpgradeReport {
            upgrade,
            state,
            reason,
            version: self.own.node.version.clone(),
            processor: self.own.node.processor.into(),
            cell: self.cell(),
            name: self.mesh.view().node(me).and_then(|node| node.name.clone()),
        };
        if report_of(&self.mesh.records(), me).as_ref() == Some(&report) {
            return;
        }
        tracing::info!(%state, reason = report.reason.as_deref(), "upgrade of Wattle");
        while let Err(error) = self.mesh.put_record(UpgradeReport::key(me), report.to_body()).await
        {
            tracing::warn!(%error, "failed to report on the upgrade; trying again");
            sleep(RETRY_DELAY).await;
        }
    }

    fn cell(&self) -> CellName {
        self.mesh.view().node(self.state.id()).map(|node| node.cell.clone()).unwrap_or_default()
    }
}
