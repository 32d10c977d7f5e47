//! Upgrades this node's own program: fetches the release that an admin has named, waits for the node's turn, and judges
//! the new program's trial. The launcher (`process::Launcher`) starts that program, and rolls it back.

mod describe;
mod facts;
mod folder;
mod identity;
mod outcome;
mod trial;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wattle_contracts::artifact;
use wattle_contracts::id::{CellName, ComponentId, Digest, NodeId};
use wattle_contracts::record::{
    Hlc, ReleaseFile, Revoked, Upgrade, UpgradePlace, UpgradeReport, UpgradeState, WindowWaiver,
};
use wattle_mesh_core::upgrade::{
    Attempts, ContactWatch, Delay, Release, Standing, Surroundings, Trial, Turn, Turns,
};
use wattle_mesh_net::{Mesh, RecordSnapshot, WallClock};
use wattle_node_base::running::Running;
use wattle_node_base::state::NodeState;
use wattle_node_local::data_dir::DataDirLock;

pub(crate) use self::describe::describe;
pub(crate) use self::folder::{
    FIRST_READERS, OwnProgram, ProgramFolder, RELEASE_VARIABLE, launched_release,
};
pub(crate) use self::identity::own_version;
pub use self::identity::{NotARelease, ReleaseIdentity};
use crate::apps::Replicas;
use crate::artifacts::{ArtifactLoader, FailedSources, fetch, wait_for_holder};
use crate::providers::ProviderHost;

/// Interval between two checks, while the node waits for its turn or is on trial.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between two checks while no record changes, and the node may wait for days.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time for which the first report waits for a program that only has to be unpacked.
const UNPACK_TIME: Duration = Duration::from_secs(10);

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

/// The program of a release, or the reason why it is not on the disk yet.
type Obtained = Result<Release, MissingProgram>;

/// The reason why the program of a release is not on the disk yet. Each text is part of the node's report.
#[derive(Debug, Clone, thiserror::Error)]
enum MissingProgram {
    #[error("it is fetching the program")]
    Fetching,
    #[error("it can't fetch the program: {0:#}")]
    FetchFailed(Arc<anyhow::Error>),
    #[error("it can't unpack the program: {0:#}")]
    UnpackFailed(Arc<anyhow::Error>),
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

/// The last permission to switch outside a window.
fn waiver_of(records: &RecordSnapshot) -> Option<WindowWaiver> {
    WindowWaiver::of(records.get(&WindowWaiver::key())?)
}

impl Upgrader {
    /// Runs until the node stops, or is to switch. Returns the trial to begin once it has drained.
    pub(crate) async fn run(mut self) -> Option<(OwnProgram, Trial)> {
        let state = self.state.clone();
        let mesh = self.mesh.clone();
        let upgrade = async {
            if let Some(trial) = self.own.programs.trial().cloned() {
                self.prove(&trial).await?;
            }
            state.stopping().run_until_cancelled(self.follow()).await
        };

        let trial = tokio::select! {
            trial = upgrade => trial?,
            never = outcome::keep_stated(&state, &mesh) => match never {},
        };
        Some((self.own, trial))
    }

    async fn follow(&mut self) -> Trial {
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

    /// Does this node's part in `upgrade`. Returns the trial once it is the node's turn.
    async fn take_part(&mut self, upgrade: Option<(Hlc, Upgrade)>) -> Option<Trial> {
        let Some((id, upgrade)) = upgrade.filter(|(_, upgrade)| upgrade.covers(&self.cell()))
        else {
            // The last report may still claim a turn.
            let id = report_of(&self.mesh.records(), self.state.id())?.upgrade;
            let why = self.own.programs.failure(id).map(String::from);
            let state = if why.is_some() { UpgradeState::RolledBack } else { UpgradeState::Idle };
            self.report(id, state, why).await;
            return None;
        };

        let mut attempts = self.own.folder.attempts(id);
        let mut watch =
            attempts.as_ref().map(|it| it.watch(self.state.now(), upgrade.healthy_seconds));
        if let Some(attempts) = &mut attempts
            && let Some(watch) = &mut watch
        {
            self.judge_rollback(id, attempts, watch).await;
        }

        let file = match self.own.programs.standing(&self.own.node, id, &upgrade) {
            Standing::Due(file) => file,
            Standing::Final(state, why) => {
                self.report(id, state, why).await;
                return None;
            }
        };
        if let Some(why) = attempts.as_ref().and_then(|it| it.exhaustion(&upgrade)) {
            self.report(id, UpgradeState::Unable, Some(why)).await;
            return None;
        }

        // Peers need this node's answers also while it downloads.
        let (progress, obtained) = watch::channel(Err(MissingProgram::Fetching));
        let release = tokio::select! {
            release = self.await_turn(id, &upgrade, file, obtained, watch) => release?,
            never = self.obtain(&upgrade, file, &progress) => match never {},
        };

        self.own.folder.save_attempts(&Attempts::begin(attempts.as_ref(), id, self.contact()));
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

    /// Reports this node's place until it is to switch. Returns the release, unless the node may not run it.
    ///
    /// `watch` has the contact that an earlier trial has lost.
    async fn await_turn(
        &self,
        id: Hlc,
        upgrade: &Upgrade,
        file: ReleaseFile,
        mut obtained: watch::Receiver<Obtained>,
        mut watch: Option<ContactWatch>,
    ) -> Option<Release> {
        // If it stood aside for that moment, the nodes after it would begin.
        if self.loader.artifacts().holds(file.digest) {
            _ = timeout(UNPACK_TIME, obtained.changed()).await;
        }

        let mut turns = Turns::new(self.state.id(), id, upgrade, WallClock::default().now().0);
        let mut records = self.mesh.watch_records();
        loop {
            if self.mesh.rights().revoked(&Revoked::Publisher(file.publisher)) {
                let why = format!("the program's publisher {} was revoked", file.publisher);
                self.report(id, UpgradeState::Unable, Some(why)).await;
                return None;
            }

            records.mark_unchanged();
            let now = self.state.now();
            let release = obtained.borrow().clone();
            if let Some(watch) = &mut watch {
                watch.observe(now, self.contact());
            }
            let around = Surroundings {
                missing_program: release.as_ref().err().map(ToString::to_string),
                is_cut_off: watch.is_some_and(|watch| !watch.is_steady(now)),
                ..self.surroundings(id, upgrade)
            };

            let turn = turns.next(now, &around);
            let (state, reason) = match &turn {
                Turn::Wait(why) => (UpgradeState::Waiting, Some(why.to_string())),
                Turn::Claim => (UpgradeState::Switching, pause_warning(&turns)),
                Turn::Switch => return release.ok(),
            };
            self.report_at(id, state, reason, Some(turns.place().clone())).await;

            sleep(CHECK_INTERVAL).await;
            if matches!(
                turn,
                Turn::Wait(Delay::Failed | Delay::Pilots | Delay::Window | Delay::NoZone)
            ) {
                _ = timeout(IDLE_CHECK_INTERVAL, records.changed()).await;
            }
        }
    }

    /// Fetches, verifies and unpacks the program, however many attempts that takes. Each result goes to `progress`.
    async fn obtain(
        &self,
        upgrade: &Upgrade,
        file: ReleaseFile,
        progress: &watch::Sender<Obtained>,
    ) -> Infallible {
        let failed_sources = FailedSources::default();
        loop {
            let (error, delay) = match self.fetch(file, &failed_sources).await {
                Ok(()) => match self.unpack(upgrade, file).await {
                    Ok(release) => {
                        _ = progress.send(Ok(release));
                        std::future::pending::<!>().await;
                    }
                    Err(error) => {
                        (MissingProgram::UnpackFailed(Arc::new(error)), UNPACK_RETRY_DELAY)
                    }
                },
                Err(error) => (MissingProgram::FetchFailed(Arc::new(error)), RETRY_DELAY),
            };
            _ = progress.send(Err(error));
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

    /// Writes the report of a node that does not wait for a turn.
    async fn report(&self, upgrade: Hlc, state: UpgradeState, reason: Option<String>) {
        self.report_at(upgrade, state, reason, None).await;
    }

    /// Writes this node's report, unless it is unchanged. Peers rely on it, so nothing proceeds until that succeeds.
    async fn report_at(
        &self,
        upgrade: Hlc,
        state: UpgradeState,
        reason: Option<String>,
        place: Option<UpgradePlace>,
    ) {
        let me = self.state.id();
        let report = UpgradeReport {
            upgrade,
            state,
            reason,
            version: self.own.node.version.clone(),
            processor: self.own.node.processor.into(),
            cell: self.cell(),
            name: self.mesh.view().node(me).and_then(|node| node.name.clone()),
            place,
        };
        let last = report_of(&self.mesh.records(), me);
        if last.as_ref() == Some(&report) {
            return;
        }

        if last
            .is_none_or(|it| (it.upgrade, it.state, &it.reason) != (upgrade, state, &report.reason))
        {
            tracing::info!(%state, reason = report.reason.as_deref(), "upgrade of Wattle");
        }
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

/// The reason to report with a switch that pauses the stores of other sites.
fn pause_warning(turns: &Turns) -> Option<String> {
    let mut stores = turns.paused_stores();
    let first = stores.next()?;
    let more = match stores.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!("its restart pauses the store {first}{more}, where another node does not work"))
}
