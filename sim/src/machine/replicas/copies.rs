//! The read-only `copies` of SQL stores. Drives [`SourceSearch`].
//!
//! Simulated logs have no effects to apply, so a copy takes a whole state where a real one takes the changes that lead to it.

mod reads;
mod sources;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{ReplicationMode, StoreInstance};
use wattle_mesh_core::following::{
    Point, Purpose, SourceReport, SourceRole, SourceSearch, Urgency,
};
use wattle_mesh_core::membership::NodeStatus;
use wattle_mesh_core::time::Time;

pub(super) use self::sources::Notices;
use super::FrameBody;
use crate::machine::{Cx, Effect, Machine, Then, Wake};
use crate::simulated_mesh::disk::Op;
use crate::wasm::{SimulatedStore, StoreSnapshot};

/// The pause after a round. It doubles with each failed one.
const PAUSE: Duration = Duration::from_millis(500);

/// The interval of rounds without news.
const POLL_INTERVAL: Duration = Duration::from_secs(300);

/// The time after which a request has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One state of a store that has copies.
#[derive(Debug, Clone, Serialize)]
pub struct CopiedState {
    point: Point,
    /// `None` if the store is a stub.
    #[serde(skip)]
    data: Option<StoreSnapshot>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) enum CopyMessage {
    /// A source has news.
    Notice,
    Noticed,
    /// Asks for a source's state. After a failed round, it also has the replicas look for a leader.
    Pull {
        doubts: bool,
    },
    Pulled(SourceRole, Option<CopiedState>),
}

/// The volatile part of one copy.
#[derive(Default)]
pub(super) struct SimCopy {
    /// Executes statements, and has the open transactions.
    reader: Option<Box<dyn SimulatedStore>>,
    /// The live sources, in the order in which they are asked.
    sources: Vec<NodeId>,
    round: Option<Round>,
    /// Number of consecutive rounds that have found no source.
    failures: u32,
    has_news: bool,
    /// The time of the last request, or the end of the last round.
    since: Time,
    wakes: Time,
}

struct Round {
    search: SourceSearch,
    asked: Option<NodeId>,
    remaining: std::vec::IntoIter<NodeId>,
}

impl SimCopy {
    fn next_deadline(&self) -> Time {
        self.since.plus(match self.failures {
            _ if self.round.is_some() => TIMEOUT,
            _ if self.has_news => PAUSE,
            0 => POLL_INTERVAL,
            failures => POLL_INTERVAL.min(PAUSE * 2_u32.saturating_pow(failures)),
        })
    }
}

impl std::fmt::Debug for SimCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sources.fmt(f)
    }
}

impl Machine {
    /// Writes `state` to this node's copy of `instance`, and returns whether that is older or still missing.
    pub(crate) fn take_state(
        &self,
        instance: &StoreInstance,
        state: &CopiedState,
        cx: &mut Cx<'_>,
    ) -> bool {
        let is_wanted = self.replicas.copies.contains_key(instance)
            && cx.disk.copies().get(instance).is_none_or(|own| state.is_newer_than(own));
        if is_wanted {
            let instance = Box::new(instance.clone());
            let ops = vec![Op::Copy(instance.clone(), Some(state.clone()))];
            cx.out.push(Effect::Write { ops, then: Then::Copied(instance) });
        }
        is_wanted
    }

    /// Passes a new state on, and asks for more.
    pub(in crate::machine) fn copy_written(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        if let Some(copy) = self.replicas.copies.get_mut(instance) {
            copy.round = None;
            copy.has_news = true;
        }
        self.tell_copies(instance, cx);
        self.advance_copy(instance, cx);
    }

    pub(super) fn reconcile_copies(&mut self, cx: &mut Cx<'_>) {
        let mut instances = self.declared_instances(ReplicationMode::Majority);
        for instance in &instances {
            self.reconcile_source(instance, cx);
        }

        instances.retain(|instance| self.is_copied_to(instance, self.me));
        for (instance, _) in self.replicas.copies.extract_if(.., |it, _| !instances.contains(it)) {
            let ops = vec![Op::Copy(Box::new(instance), None)];
            cx.out.push(Effect::Write { ops, then: Then::Nothing });
        }
        for instance in instances {
            let sources = self.sources_of(&instance);
            let copy = self.replicas.copies.entry(instance.clone()).or_default();
            copy.has_news |= copy.sources != sources;
            copy.sources = sources;
            self.advance_copy(&instance, cx);
        }
    }

    /// Begins a round or gives up on a source, if that is due.
    pub(super) fn advance_copy(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let Some(copy) = self.replicas.copies.get_mut(instance) else { return };
        let due = copy.next_deadline();
        if due <= cx.now {
            return self.ask_next_source(instance, cx);
        }
        if due < copy.wakes || copy.wakes <= cx.now {
            copy.wakes = due;
            cx.wake(due, Wake::Replica(Box::new(instance.clone())));
        }
    }

    pub(super) fn on_copy_message(
        &mut self,
        from: NodeId,
        instance: &StoreInstance,
        message: CopyMessage,
        cx: &mut Cx<'_>,
    ) {
        match message {
            CopyMessage::Notice => {
                self.send_frame(from, instance, FrameBody::Copy(CopyMessage::Noticed), cx);
                if let Some(copy) = self.replicas.copies.get_mut(instance) {
                    copy.has_news = true;
                }
                self.advance_copy(instance, cx);
            }
            CopyMessage::Noticed => self.on_noticed(from, instance),
            CopyMessage::Pull { doubts } => self.on_pull(from, instance, doubts, cx),
            CopyMessage::Pulled(role, state) => {
                // The write ends the round. On a full disk, the request times out instead.
                if !state.as_ref().is_some_and(|state| self.take_state(instance, state, cx)) {
                    let head = state.map(|state| state.point);
                    let is_near = self.is_at_site(from);
                    self.on_report(instance, SourceReport { node: from, role, is_near, head }, cx);
                }
            }
        }
    }

    fn on_report(&mut self, instance: &StoreInstance, report: SourceReport, cx: &mut Cx<'_>) {
        let round = self.replicas.copies.get_mut(instance).and_then(|copy| copy.round.as_mut());
        let Some(round) = round.filter(|round| round.asked == Some(report.node)) else { return };
        if round.search.settles(report, cx.disk.copies().get(instance).map(|own| own.point)) {
            self.end_round(instance, true, cx);
        } else {
            self.ask_next_source(instance, cx);
        }
    }

    fn ask_next_source(&mut self, instance: &StoreInstance, cx: &mut Cx<'_>) {
        let Some(copy) = self.replicas.copies.get_mut(instance) else { return };
        let round = copy.round.get_or_insert_with(|| {
            copy.has_news = false;
            let search = SourceSearch::new(self.me, Urgency::Routine);
            Round { search, asked: None, remaining: copy.sources.clone().into_iter() }
        });
        round.asked = round.remaining.next();
        let Some(source) = round.asked else { return self.end_round(instance, false, cx) };

        copy.since = cx.now;
        let pull = CopyMessage::Pull { doubts: copy.failures > 0 };
        self.send_frame(source, instance, FrameBody::Copy(pull), cx);
        self.advance_copy(instance, cx);
    }

    fn end_round(&mut self, instance: &StoreInstance, has_source: bool, cx: &mut Cx<'_>) {
        let Some(copy) = self.replicas.copies.get_mut(instance) else { return };
        let had_source = copy.failures == 0;
        copy.failures = if has_source { 0 } else { copy.failures.saturating_add(1) };
        copy.round = None;
        copy.since = cx.now;

        // Those that wait for this copy must find another source.
        if has_source != had_source {
            self.tell_copies(instance, cx);
        }
        self.advance_copy(instance, cx);
    }

    /// The live copies at this site, and then the live replicas.
    fn sources_of(&self, instance: &StoreInstance) -> Vec<NodeId> {
        let mut replicas = self.announcers(instance);
        replicas.retain(|node| self.node.status(*node) == Some(NodeStatus::Alive));
        let copies = self.other_copies(instance).into_iter();
        copies.filter(|node| self.is_at_site(*node)).chain(replicas).collect()
    }

    fn other_copies(&self, instance: &StoreInstance) -> BTreeSet<NodeId> {
        let others = self.node.everybody().filter(|node| *node != self.me);
        others
            .filter(|node| self.node.status(*node) == Some(NodeStatus::Alive))
            .filter(|node| self.is_copied_to(instance, *node))
            .collect()
    }

    fn is_copied_to(&self, instance: &StoreInstance, node: NodeId) -> bool {
        let spec = Purpose::Copy.declaration(&self.desired, &instance.store);
        let labels = if node == self.me { &*self.labels } else { self.node.labels(node) };
        spec.is_some_and(|spec| Purpose::Copy.selects(spec, instance, labels))
    }

    fn is_at_site(&self, node: NodeId) -> bool {
        self.node.labels(node).get(CellName::LABEL) == self.labels.get(CellName::LABEL)
    }
}

impl CopiedState {
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        self.point.rank() > other.point.rank()
    }
}
