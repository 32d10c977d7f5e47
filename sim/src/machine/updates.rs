//! Drives the rollouts of `mesh::core`.

use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::{App, RecordBody, RecordKey, UpdatePolicy};
use wattle_mesh_core::reconciler::RolloutInputs;
use wattle_mesh_core::rollout::{InForce, Outcome, Output, Rollouts, UpdateRequest, on_trial};
use wattle_mesh_core::routing::{KnownNode as _, MeshView as _};
use wattle_mesh_core::stores::keep_groups;
use wattle_mesh_core::time::Time;

use super::{Cx, Effect, Machine, Then, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::disk::{DiskContents, Op};
use crate::simulated_mesh::event::SimEvent;

/// The updates in which a node takes part.
#[derive(Debug)]
pub(super) struct Updates {
    pub(super) rollouts: Rollouts,
    wakes: Time,
}

impl Updates {
    pub(super) fn load(me: NodeId, disk: &DiskContents) -> Self {
        let mut rollouts = Rollouts::new(me);
        disk.app_versions().iter().for_each(|(app, kept)| rollouts.handle_kept(app, kept.clone()));
        Self { rollouts, wakes: Time::NEVER }
    }
}

impl Machine {
    /// Declares an app here. A running app is updated, if every node can read the update's record.
    pub(crate) fn declare(&mut self, app: &App, policy: &UpdatePolicy, cx: &mut Cx<'_>) {
        let key = RecordKey::App(app.name.clone());
        let record = self.records().and_then(|set| set.get(&key)).map(|record| &**record);
        let mut app = app.clone();
        keep_groups(&mut app, record.and_then(|record| record.app()), |_| false);

        let known: Vec<_> = self.node.known_nodes().collect();
        let nodes = known.iter().map(|node| (node.labels(), node.is_alive()));
        let nodes: Vec<_> = nodes.chain([(&*self.labels, true)]).collect();
        let (only, now) = (&LabelSelector::new(), cx.wall);
        let offline = self.desired.offline_sites();
        let request = UpdateRequest {
            policy,
            is_paused: false,
            skips_window: None,
            only,
            nodes: &nodes,
            offline,
            now,
        };
        let update =
            self.updates.rollouts.plan(record, &app, &request).filter(|_| self.mixed.is_none());
        drop(known);
        let app = App { update: update.map(Box::new), ..app };
        self.edit(key, RecordBody::of_app(app), cx);
    }

    /// The version of an app that is in force here, if it has two.
    pub(super) fn in_force(&self, app: &App) -> Option<InForce> {
        let in_force = self.updates.rollouts.in_force(app)?;
        if self.is_broken(Mutant::NeverGoBack) && self.runs_new(app) {
            return Some(InForce::finished(app));
        }
        // A simulated node has one desired state for probes and for other calls.
        Some(InForce { app: self.updates.rollouts.in_force_for_probe(app)?.app, ..in_force })
    }

    /// Registers the declared updates, before the desired state is built from them.
    pub(super) fn register_updates(&mut self) {
        let Some(records) = self.replicator.records() else { return };
        for (record, app) in records.iter().filter_map(|record| Some((record, record.app()?))) {
            let get = |key: &RecordKey| records.get(key).map(|record| &**record);
            self.updates.rollouts.handle_record(record, &self.labels, get);
            let statuses = &self.scheduler.replicas.statuses;
            self.updates.rollouts.handle_declared(app, |name| {
                statuses.contains_key(&ComponentId::new(app.name.clone(), name.clone()))
            });
        }
    }

    /// Whether a component of the new version runs here.
    fn runs_new(&self, app: &App) -> bool {
        let mut on_trial = app.update.iter().flat_map(|update| on_trial(app, update));
        on_trial.any(|(name, spec)| {
            let id = ComponentId::new(app.name.clone(), name.clone());
            self.version_of(&id) == Some(spec.digest)
        })
    }

    /// Reads the nodes' verdicts on new versions.
    pub(super) fn read_verdicts(&mut self, keys: &[RecordKey], cx: &Cx<'_>) {
        let mut is_news = false;
        for key in keys {
            let record = self.replicator.records().and_then(|set| set.get(key));
            let Some(record) = record else { continue };
            is_news |= self.updates.rollouts.handle_report(record) == Some(true);
        }
        if is_news {
            self.refresh_desired_state(cx.now);
            self.changed = true;
        }
    }

    /// Executes the rollouts' due actions.
    pub(super) fn step_updates(&mut self, cx: &mut Cx<'_>) {
        if self.updates.wakes <= cx.now {
            self.updates.wakes = Time::NEVER;
        }
        if self.desired.updates().next().is_none() {
            return;
        }
        self.take_outcomes(cx.now);
        let is_only_member = self.is_only_member(cx.now);
        let downloads = self.downloads(cx.now);
        let inputs = RolloutInputs {
            desired: &self.desired,
            nodes: &self.node.live_nodes(),
            replicas: &self.scheduler.replicas,
            replica_count: &|id, spec| self.scheduler.reconciler.scaling().replicas(id, spec),
            call_counts: &|id| {
                // The calls of a stub component are not counted.
                let real = self.guests.as_ref().zip(self.desired.digest(id));
                let stats = real.map(|(guests, version)| guests.stats(id, version));
                stats.map_or((0, 0), |stats| (stats.calls, stats.failures))
            },
            // A mixed mesh has no updates here.
            older_nodes: &[],
            // Fetching is only the time that it takes.
            has_files: &|_| true,
            lacks_provider_file: &|_| false,
            is_arriving: &|digest| downloads.contains(&digest),
            is_only_member: &|| is_only_member,
        };
        let rollouts = &mut self.updates.rollouts;
        let outcomes = &self.outcomes.outcomes;
        let out = inputs.advance(rollouts, (cx.now, cx.wall), outcomes, inputs.has_joined(cx.now));
        let due = rollouts.next_deadline();
        if due < self.updates.wakes {
            self.updates.wakes = due;
            cx.wake(due, Wake::Updates);
        }
        for output in out {
            match output {
                Output::Write(report) => {
                    let (key, body) = report.to_record(self.me);
                    self.put_record(key, body, cx);
                }
                Output::WritePilot(report) => {
                    let (key, body) = report.to_record(self.me);
                    self.put_record(key, body, cx);
                }
                Output::Keep(app, kept) => {
                    let ops = vec![Op::AppVersions(app, kept)];
                    cx.out.push(Effect::Write { ops, then: Then::Nothing });
                }
                Output::Changed(_) => {
                    self.refresh_desired_state(cx.now);
                    self.changed = true;
                }
                Output::Ended { outcome: Outcome::UnderWay, .. } => {}
                Output::Ended { app, outcome } => {
                    cx.happens(SimEvent::UpdateEnded { app, outcome });
                }
            }
        }
    }
}
