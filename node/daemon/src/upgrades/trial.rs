//! The trial of a new program: its proof, and the previous program's judgement of a rollback.

use tokio::time::sleep;
use wattle_contracts::record::{Hlc, UpgradeState};
use wattle_mesh_core::upgrade::{Attempts, ContactWatch, Programs, Proof, Retrial, Trial};

use super::{CHECK_INTERVAL, RETRY_DELAY, Upgrader};

impl Upgrader {
    /// Runs the trial of this program. Returns `None` if the node is stopped first, as it is at the deadline.
    pub(super) async fn prove(&mut self, trial: &Trial) -> Option<()> {
        let mut attempts = self.own.folder.attempts(trial.upgrade);
        let mut watch = None;
        if let Some(attempts) = &mut attempts {
            attempts.note_start();
            self.own.folder.save_attempts(attempts);
            watch = Some(attempts.watch(self.state.now(), trial.healthy_seconds));
        }

        let stopping = self.state.stopping().clone();
        let proven = stopping.run_until_cancelled(self.await_proof(trial, &mut watch)).await;
        if proven.is_none()
            && let Some(attempts) = &mut attempts
            && let Some(watch) = &watch
        {
            attempts.note_stop(self.state.now(), watch);
            self.own.folder.save_attempts(attempts);
        }
        proven
    }

    /// Waits until the running program has been healthy for long enough. The launcher enforces the deadline.
    async fn await_proof(&mut self, trial: &Trial, watch: &mut Option<ContactWatch>) {
        self.report(trial.upgrade, UpgradeState::OnTrial, None).await;
        let mut proof = Proof::default();
        loop {
            if let Some(watch) = watch {
                watch.observe(self.state.now(), self.contact());
            }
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

    /// Finds out whether the release or the line was at fault, if the upgrade `id` was rolled back for lack of contact.
    /// Unless it was the release, the rollback is forgotten.
    pub(super) async fn judge_rollback(
        &mut self,
        id: Hlc,
        attempts: &mut Attempts,
        watch: &mut ContactWatch,
    ) {
        let Some(why) = self.own.programs.failure(id).filter(|_| attempts.is_in_doubt()) else {
            return;
        };
        // The node keeps its turn, so that its peers don't try a release that may be broken.
        let reason = format!("{why}; it checks whether the previous program has contact");
        self.report(id, UpgradeState::OnTrial, Some(reason)).await;

        let retrial = loop {
            watch.observe(self.state.now(), self.contact());
            if let Some(retrial) = attempts.judge(self.state.now(), watch) {
                break retrial;
            }
            sleep(CHECK_INTERVAL).await;
        };

        // In the other order, a power cut in between would condemn the release.
        while retrial == Retrial::Due
            && let Err(error) = self.own.change(Programs::forget_failure)
        {
            tracing::warn!("can't save the state of the upgrade: {error:#}");
            sleep(RETRY_DELAY).await;
        }
        self.own.folder.save_attempts(attempts);
    }
}
