//! Drives the replicator of `mesh::core` on the simulated disk, and reports record changes to the oracles.

use std::sync::Arc;

use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::NodeId;
use wattle_contracts::record::{
    Hlc, HomeClaims, OfflineSite, Record, RecordBody, RecordKey, Site, SiteRecord as _, SiteValues,
    StoreEpochs, TimerRuns,
};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::outbox::Subscriptions;
use wattle_mesh_core::records::{Output as SetOutput, RecordScope, Records};
use wattle_mesh_core::replicator::{Output, Put, PutError, StoreError};
use wattle_mesh_core::time::Time;

use super::versions::Readers;
use super::{Cx, Effect, Machine, Then, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::disk::Op;
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::observation::Observation;

impl Machine {
    /// The records, unless the disk has failed.
    pub(crate) fn records(&self) -> Option<&Records> {
        self.replicator.records()
    }

    /// The current record of `key`.
    pub(super) fn record_of(&self, key: &RecordKey) -> Option<&Record> {
        self.records()?.get(key).map(|record| &**record)
    }

    /// Whether this node can expect no other to connect.
    pub(super) fn is_only_member(&self, now: Time) -> bool {
        self.desired.is_only_member(now, self.members.iter().copied(), |key| self.record_of(key))
    }

    /// The hash of all records of this node.
    pub(crate) fn records_root(&mut self) -> Option<[u8; 32]> {
        self.replicator.root()
    }

    /// The hash of this node's records within `scope`.
    pub(crate) fn records_root_within(&mut self, scope: &RecordScope) -> Option<[u8; 32]> {
        self.replicator.root_within(scope)
    }

    /// Reads the records from the disk.
    pub(crate) fn load_records(&mut self, cx: &mut Cx<'_>) {
        let mut stored = cx.disk.records();
        if self.is_broken(Mutant::ForgetTombstones) {
            stored.retain(|stored| !stored.record.is_tombstone());
        }
        let mut out = Vec::new();
        let set = Records::load(self.me, self.settings.records, stored, &mut out);
        self.replicator.handle_loaded(cx.now, Some(set));
        self.refresh_desired_state(cx.now);
        self.read_declarations();
        self.read_summaries();
        self.read_histories();
        let reports = self.records().into_iter().flat_map(Records::iter).map(|record| &record.key);
        let reports = reports.filter(|key| matches!(key, RecordKey::Other(_))).cloned();
        let reports: Vec<RecordKey> = reports.collect();
        self.read_verdicts(&reports, cx);
        self.read_timer_runs(reports, cx);
        self.changed = true;
        self.publish_records(out, cx);
        self.advance_replicator(cx);
    }

    /// Rebuilds the desired state from the records.
    pub(super) fn refresh_desired_state(&mut self, now: Time) {
        self.register_updates();
        let records = self.replicator.records().into_iter().flat_map(Records::iter);
        // A scenario's configuration records are only load for replication: no component reads them.
        let records = records.filter(|record| !matches!(record.key, RecordKey::Config(_)));
        let records = records.map(|record| &**record);
        let desired =
            DesiredState::of_node(Some(self.me), records, &self.labels, |app| self.in_force(app));
        self.desired = Arc::new(desired.after(&self.desired, now));
        self.refresh_subscriptions();
        self.declare_timers();
    }

    fn refresh_subscriptions(&mut self) {
        let records = || self.records().into_iter().flat_map(Records::iter).map(|record| &**record);
        let get = |key: &RecordKey| self.records()?.get(key).map(|record| &**record);
        self.subscriptions =
            Subscriptions::declared(records).with_versions(&self.subscriptions, get);
    }

    /// Hands the state machine the summaries of the cells.
    fn read_summaries(&mut self) {
        let records = self.replicator.records().into_iter().flat_map(Records::iter);
        self.node.handle_summaries(records);
    }

    /// Hands the state machine the apps, from which it decides the role of its cell.
    fn read_declarations(&mut self) {
        let records = self.replicator.records().into_iter().flat_map(Records::iter);
        self.node.handle_declarations(records);
    }

    /// Handles a change in the set of replication peers.
    pub(super) fn record_peers_changed(&mut self, cx: &mut Cx<'_>) {
        self.replicator.handle_peers(self.node.record_peers().collect());
        self.advance_replicator(cx);
    }

    pub(super) fn replicator_due(&mut self, cx: &mut Cx<'_>) {
        if self.replicator_wakes <= cx.now {
            self.replicator_wakes = Time::NEVER;
        }
        self.advance_replicator(cx);
    }

    pub(super) fn records_from(
        &mut self,
        from: NodeId,
        mut message: RecordMessage,
        cx: &mut Cx<'_>,
    ) {
        let is_comparison = !matches!(message, RecordMessage::Push { .. });
        if is_comparison && self.is_broken(Mutant::NoReconciliation) {
            return;
        }
        // Only occasionally: always rewriting the older record would never terminate.
        if self.is_broken(Mutant::OlderWins) && cx.wall.0.is_multiple_of(8) {
            self.renew_older(&mut message);
        }
        self.replicator.handle_round_trip(from, self.node.round_trip(from).unwrap_or_default());
        self.replicator.handle_message(from, message);
        self.advance_replicator(cx);
    }

    /// The injected bug: rewrites an older record as if it were newer than the current one.
    fn renew_older(&self, message: &mut RecordMessage) {
        let RecordMessage::Push { current, .. } = message else { return };
        for old in current {
            let held = self.records().and_then(|set| set.get(&old.key));
            let Some(newer) = held.filter(|held| held.version > old.version) else { continue };
            let at = newer.version.at;
            let at = Hlc { counter: at.counter.saturating_add(1), ..at };
            let (key, body) = (old.key.clone(), old.body.clone());
            if let Ok(record) = Record::sign_after(&self.key, key, at, Some(newer.as_ref()), body) {
                *old = record;
            }
        }
    }

    pub(super) fn put_record(&mut self, key: RecordKey, body: RecordBody, cx: &mut Cx<'_>) {
        if self.is_broken(Mutant::NeedMajority) {
            let (known, alive) = self.member_counts();
            if alive * 2 <= known {
                let why = "there is no majority".into();
                return cx.happens(SimEvent::EditRefused { why, by_disk: false });
            }
        }
        self.replicator.handle_put(Put::Sign { key, body, answer: () });
        self.advance_replicator(cx);
    }

    /// Inserts the records of a bundle.
    pub(crate) fn import(&mut self, records: RecordBatch, cx: &mut Cx<'_>) {
        self.replicator.handle_put(Put::Import { records, answer: () });
        self.advance_replicator(cx);
        self.settle(cx);
    }

    pub(super) fn records_written(&mut self, is_done: bool, cx: &mut Cx<'_>) {
        let written = if is_done { Ok(()) } else { Err(StoreError("the disk is full".into())) };
        self.replicator.handle_written(cx.now, written);
        self.advance_replicator(cx);
    }

    /// Passes pending input to the replicator, and executes its outputs.
    fn advance_replicator(&mut self, cx: &mut Cx<'_>) {
        self.perform_replicator_outputs(cx);
        loop {
            let readers = Readers { mixed: self.mixed.as_ref(), node: &self.node };
            self.replicator.handle_timeout(cx.now, cx.wall, cx.rng, &readers);
            self.perform_replicator_outputs(cx);
            if !self.replicator.has_input() {
                break;
            }
        }
        let due = self.replicator.next_deadline().max(cx.now);
        if due < self.replicator_wakes {
            self.replicator_wakes = due;
            cx.wake(due, Wake::RecordReplicator);
        }
    }

    fn perform_replicator_outputs(&mut self, cx: &mut Cx<'_>) {
        while let Some(output) = self.replicator.poll_output() {
            match output {
                Output::Load => cx.out.push(Effect::Reload),
                Output::Write(writes) => {
                    for record in self.replicator.unacknowledged() {
                        let (key, version) = (record.key.clone(), record.version);
                        cx.happens(SimEvent::Wrote { key, version });
                    }
                    let ops = writes.into_iter().map(Op::Record).collect();
                    cx.out.push(Effect::Write { ops, then: Then::Records });
                }
                Output::Publish(mut batch) => {
                    self.postpone_changes(cx.now, &mut batch.outputs);
                    self.publish_records(batch.outputs, cx);
                    for ((), record) in batch.taken {
                        let is_tombstone = record.is_tombstone();
                        let (key, version) = (record.key, record.version);
                        cx.happens(SimEvent::Acknowledged { key, version, is_tombstone });
                    }
                }
                Output::Refuse { why, .. } => {
                    let by_disk = matches!(why, PutError::Store(_));
                    cx.happens(SimEvent::EditRefused { why: reason(why), by_disk });
                }
                Output::CausalContext { .. } | Output::Imported { .. } => {}
            }
        }
    }

    pub(super) fn publish_records(&mut self, outputs: Vec<SetOutput>, cx: &mut Cx<'_>) {
        let (mut declares, mut has_new_summaries) = (false, false);
        let mut reports = Vec::new();
        for output in outputs {
            match output {
                SetOutput::Changed { key, .. } => {
                    let current = self.records().and_then(|set| set.get(&key));
                    let version = current.map(|record| record.version);
                    let is_tombstone = current.is_some_and(|record| record.is_tombstone());
                    let own = current.filter(|record| record.version.writer == self.me);
                    if let Some(runs) = own.and_then(|record| TimerRuns::of(record)) {
                        cx.observes(Observation::Timers(runs));
                    }
                    declares |= matches!(key, RecordKey::App(_) | RecordKey::Link(_));
                    declares |= HomeClaims::is_key(&key) || OfflineSite::cell_of(&key).is_some();
                    declares |= SiteValues::site_of(&key).or_else(|| Site::site_of(&key)).is_some();
                    has_new_summaries |= matches!(key, RecordKey::Cell(_));
                    if matches!(key, RecordKey::Other(_)) {
                        reports.push(key.clone());
                    }
                    cx.happens(SimEvent::Current { key, version, is_tombstone });
                }
                SetOutput::Send { to, message } => {
                    // The next comparison repairs any loss.
                    let message = self.for_reader(to, message);
                    self.tell(to, message, cx);
                }
                SetOutput::Refused { reason, .. } if reason.is_fault() => {
                    cx.happens(SimEvent::Fault(format!("a record: {reason}")));
                }
                _ => {}
            }
        }
        if has_new_summaries {
            self.read_summaries();
            self.changed |= !self.desired.offline_sites().is_empty();
        }
        if declares {
            self.read_declarations();
            self.refresh_desired_state(cx.now);
            self.changed = true;
        }
        if reports.iter().any(StoreEpochs::is_key) {
            self.read_histories();
        }
        if !reports.is_empty() {
            self.refresh_subscriptions();
            self.read_verdicts(&reports, cx);
            self.read_timer_runs(reports, cx);
        }
    }
}

/// The reason for refusing a change, short enough for a timeline.
fn reason(why: PutError) -> String {
    match why {
        PutError::Refused(why) | PutError::Store(StoreError(why)) => why,
        PutError::Behind(nodes, _) => {
            let nodes: Vec<String> = nodes.iter().map(|node| node.short()).collect();
            format!("nodes that can't read it: {}", nodes.join(", "))
        }
        why => why.to_string(),
    }
}
