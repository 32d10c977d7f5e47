//! The stop of a node that leaves on purpose, in the stages of [`wattle_mesh_core::drain`].

use std::time::Duration;

use wattle_contracts::control::Control;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_mesh_core::drain::{
    Drain, DrainStep, GOODBYE_TIMEOUT, handover_timeout, local_work_timeout,
};
use wattle_mesh_core::membership::LEFT;
use wattle_mesh_core::node::Host as _;
use wattle_mesh_core::time::Time;

use super::{Cx, Effect, Machine, Wake};
use crate::mutant::Mutant;

/// The default of `wattle up --drain`.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which the end of local work, and of the connections, is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A stop in progress.
#[derive(Debug)]
pub(super) struct Shutdown {
    begun: Time,
    stage: ShutdownStage,
    /// Whether the node is started again as soon as it has stopped.
    restarts: bool,
}

#[derive(Debug)]
enum ShutdownStage {
    LocalWork,
    Calls(Drain<u64>),
    Goodbye { until: Time },
}

impl Machine {
    /// Begins a graceful shutdown.
    pub(crate) fn leave(&mut self, cx: &mut Cx<'_>) {
        let (begun, stage) = (cx.now, ShutdownStage::LocalWork);
        match &mut self.shutdown {
            Some(shutdown) => shutdown.restarts = false,
            None => {
                self.shutdown = Some(Shutdown { begun, stage, restarts: false });
                cx.wake(begun, Wake::Shutdown);
                self.stop_groups(cx);
            }
        }
    }

    /// Starts the node again after its stop, if one is in progress.
    pub(crate) fn restart_after_stop(&mut self) {
        self.shutdown.iter_mut().for_each(|shutdown| shutdown.restarts = true);
    }

    /// Whether the node accepts no more requests, messages and timers.
    pub(crate) fn is_stopping(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Whether it accepts no more connections.
    pub(crate) fn is_draining(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|one| !matches!(one.stage, ShutdownStage::LocalWork))
    }

    /// Whether it neither makes nor accepts calls any more.
    pub(super) fn has_drained(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|one| matches!(one.stage, ShutdownStage::Goodbye { .. }))
    }

    pub(super) fn step_shutdown(&mut self, cx: &mut Cx<'_>) {
        let Some(mut shutdown) = self.shutdown.take() else { return };
        let (elapsed, mut next) = (cx.now.since(shutdown.begun), cx.now.plus(CHECK_INTERVAL));
        let peers = self.node.linked_peers();
        match &mut shutdown.stage {
            ShutdownStage::LocalWork => {
                let is_busy = self.calls.has_requests()
                    || !self.receiving.is_idle()
                    || !self.timers.is_idle()
                    || (self.can_hand_over() && elapsed < handover_timeout(DRAIN_TIMEOUT));
                if !is_busy || elapsed >= local_work_timeout(DRAIN_TIMEOUT) {
                    self.stop_services(cx);
                    self.node.stop_dialling();
                    let trips = self.node.everybody().filter_map(|id| self.node.round_trip(id));
                    (shutdown.stage, next) = (ShutdownStage::Calls(Drain::new(trips)), cx.now);
                }
            }
            ShutdownStage::Calls(drain) => {
                let is_busy = |id| !self.streams.is_idle(id) && !self.is_broken(Mutant::CutCalls);
                let connections = peers.iter().flat_map(|peer| self.node.connections_to(*peer));
                match drain.next(cx.now, connections.map(|id| (id, is_busy(id)))) {
                    DrainStep::Wait { ask, until } if elapsed < DRAIN_TIMEOUT => {
                        ask.into_iter().for_each(|id| self.streams.ask_to_drain(id));
                        next = until;
                    }
                    _ => {
                        self.say_goodbye(cx);
                        shutdown.stage =
                            ShutdownStage::Goodbye { until: cx.now.plus(GOODBYE_TIMEOUT) };
                    }
                }
            }
            ShutdownStage::Goodbye { until } => {
                if peers.is_empty() || cx.now >= *until {
                    cx.out.push(Effect::Stop { restarts: shutdown.restarts });
                    next = Time::NEVER;
                }
            }
        }
        self.shutdown = Some(shutdown);
        cx.wake(next, Wake::Shutdown);
    }

    fn say_goodbye(&mut self, cx: &mut Cx<'_>) {
        if let Some(summary) = self.node.farewell_summary(cx.now, cx.wall, &self.streams) {
            self.put_record(RecordKey::Cell(self.cell.clone()), RecordBody::Cell(summary), cx);
        }
        let Some(statement) = self.sign_statement(LEFT, &(), cx) else { return };
        for peer in self.node.peers() {
            self.tell(peer, Control::Goodbye(Box::new(statement.clone())), cx);
        }
    }
}
