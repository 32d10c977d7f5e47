//! The call streams of a node's connections: the attempts that await a response, and the drain state of each
//! stream.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Relay};
use wattle_contracts::id::NodeId;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::mux::OpenError;
use wattle_mesh_core::node::{Host, Route};
use wattle_mesh_core::outbox::Sending;
use wattle_mesh_core::routing::relay::{from_relay, passed_back};

use super::frame::{Body, ResponseBody, SimFrame};
use super::{Cx, Effect, Machine, Payload, Wake};
use crate::mutant::Mutant;

/// The state of all call streams. The node's state machine changes a part of it through a shared reference, as its [`Host`].
#[derive(Debug, Default)]
pub(super) struct Streams {
    next: u64,
    attempts: BTreeMap<u64, Attempt>,
    /// The calls of peers that are not answered yet, by connection and number.
    served: BTreeSet<(u64, u64)>,
    /// The connections on which no call of this node may begin.
    stopped: RefCell<BTreeSet<u64>>,
    /// The connections on which a drain message is to be sent.
    to_drain: RefCell<Vec<u64>>,
    /// [`Mutant::KeepDrained`].
    hides_drains: bool,
    /// The number of each member of the mesh.
    numbers: Arc<BTreeMap<NodeId, usize>>,
}

#[derive(Debug)]
struct Attempt {
    whose: Whose,
    to: NodeId,
    /// None while it is executed here.
    connection: Option<u64>,
}

/// The receiver of an attempt's outcome.
#[derive(Debug, Clone)]
pub(super) enum Whose {
    Call(u64),
    Delivery(Box<Sending>),
    /// The peer for which this node relays the call `id` of `connection`.
    Relayed {
        connection: u64,
        id: u64,
        passing: (NodeId, u64),
    },
}

impl Streams {
    pub(super) fn new(broken: Option<Mutant>, numbers: Arc<BTreeMap<NodeId, usize>>) -> Self {
        Self { hides_drains: broken == Some(Mutant::KeepDrained), numbers, ..Self::default() }
    }

    /// Gives up the attempts of a call, and returns their nodes.
    pub(super) fn cancel(&mut self, call: u64) -> impl Iterator<Item = NodeId> + use<> {
        let mut nodes = Vec::new();
        self.attempts.retain(|_, attempt| {
            let is_its = matches!(attempt.whose, Whose::Call(of) if of == call);
            nodes.extend(is_its.then_some(attempt.to));
            !is_its
        });
        nodes.into_iter()
    }

    /// Sends the drain messages that are due.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>) {
        self.to_drain
            .get_mut()
            .drain(..)
            .for_each(|connection| send(connection, SimFrame::Drain, cx));
    }
}

impl Host<u64> for Streams {
    fn is_idle(&self, connection: u64) -> bool {
        !self.attempts.values().any(|attempt| attempt.connection == Some(connection))
            && !self.served.iter().any(|(on, _)| *on == connection)
    }

    fn accepts_calls(&self, connection: u64) -> bool {
        self.hides_drains || !self.stopped.borrow().contains(&connection)
    }

    fn ask_to_drain(&self, connection: u64) {
        self.to_drain.borrow_mut().push(connection);
    }

    fn stop_calls(&self, connection: u64) {
        self.stopped.borrow_mut().insert(connection);
    }

    fn close_if_idle(&self, connection: u64) -> bool {
        let is_idle = self.is_idle(connection);
        if is_idle {
            self.stop_calls(connection);
        }
        is_idle
    }

    fn is_member(&self, _: NodeId) -> bool {
        true
    }

    fn may_write_records(&self) -> bool {
        true
    }

    /// Simulated nodes count as having joined in the order of their numbers.
    fn joined_at(&self, node: NodeId) -> Option<UnixMillis> {
        self.numbers.get(&node).map(|number| UnixMillis(*number as u64))
    }
}

impl Machine {
    pub(super) fn on_frame(
        &mut self,
        from: NodeId,
        connection: u64,
        frame: SimFrame,
        cx: &mut Cx<'_>,
    ) {
        match frame {
            SimFrame::Request { id, header, body } => {
                self.streams.served.insert((connection, id));
                self.serve(from, (connection, id), header, body, cx);
            }
            SimFrame::Response { id, result } => {
                let is_its = |attempt: &Attempt| attempt.connection == Some(connection);
                if self.streams.attempts.get(&id).is_some_and(is_its) {
                    self.attempt_ended(id, result, cx);
                }
            }
            SimFrame::Drain => self.streams.stop_calls(connection),
        }
    }

    /// Registers an attempt that ends within `time`.
    pub(super) fn new_attempt(
        &mut self,
        whose: Whose,
        to: NodeId,
        connection: Option<u64>,
        time: Duration,
        cx: &mut Cx<'_>,
    ) -> u64 {
        self.streams.next += 1;
        let id = self.streams.next;
        self.streams.attempts.insert(id, Attempt { whose, to, connection });
        if !self.is_broken(Mutant::NoDeadline) {
            cx.wake(cx.now.plus(time), Wake::Attempt(id));
        }
        id
    }

    /// Sends a request to a node over the current route.
    pub(super) fn request(
        &mut self,
        whose: Whose,
        to: NodeId,
        mut header: CallHeader,
        body: Body,
        cx: &mut Cx<'_>,
    ) {
        if matches!(whose, Whose::Call(_) | Whose::Delivery(_)) {
            self.node.handle_called(to);
        }
        let is_open =
            |route: &Route<u64>| !self.streams.stopped.borrow().contains(&route.connection);
        let route = self.node.route(to).filter(is_open).filter(|_| !self.has_drained());
        let Some(Route { connection, is_relayed }) = route else {
            return self.report_outcome(whose, to, Err(OpenError::Closed.into()), cx);
        };
        let id = self.new_attempt(whose, to, Some(connection), header.time_left, cx);
        if is_relayed && header.relay.is_none() {
            let call = cx.rng.random();
            header.relay = Some(Box::new(Relay { to, call, path: Vec::new(), proof: None }));
        }
        send(connection, SimFrame::Request { id, header, body }, cx);
    }

    /// Answers the call `id` of a peer.
    pub(super) fn respond(
        &mut self,
        connection: u64,
        id: u64,
        result: Result<ResponseBody, CallError>,
        cx: &mut Cx<'_>,
    ) {
        self.streams.served.remove(&(connection, id));
        // The wire does not carry that a call was unprocessed.
        let result = result.map_err(|error| error.of_caller());
        send(connection, SimFrame::Response { id, result }, cx);
    }

    /// Handles the timeout of an attempt.
    pub(super) fn attempt_late(&mut self, id: u64, cx: &mut Cx<'_>) {
        self.attempt_ended(id, Err(CallError::new(ErrorKind::Deadline, "")), cx);
    }

    /// Fails the attempts that awaited a response over a lost connection.
    pub(super) fn calls_lost(&mut self, connection: u64, cx: &mut Cx<'_>) {
        let lost = self.streams.attempts.iter().filter(|(_, a)| a.connection == Some(connection));
        let lost: Vec<u64> = lost.map(|(id, _)| *id).collect();
        let error = if self.is_broken(Mutant::RetryProcessed) {
            CallError::unprocessed(ErrorKind::Unreachable, "")
        } else {
            CallError::new(ErrorKind::Unreachable, "")
        };
        for id in lost {
            self.attempt_ended(id, Err(error.clone()), cx);
        }
        self.streams.served.retain(|(on, _)| *on != connection);
        self.streams.stopped.get_mut().remove(&connection);
        self.serving.forget(connection);
        self.receiving.abandon(connection);
    }

    pub(super) fn attempt_ended(
        &mut self,
        id: u64,
        result: Result<ResponseBody, CallError>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Attempt { whose, to, .. }) = self.streams.attempts.remove(&id) {
            self.report_outcome(whose, to, result.map_err(|error| from_relay(error, to)), cx);
        }
    }

    fn report_outcome(
        &mut self,
        whose: Whose,
        to: NodeId,
        result: Result<ResponseBody, CallError>,
        cx: &mut Cx<'_>,
    ) {
        match whose {
            Whose::Call(call) => {
                self.call_answered(call, to, result.map(ResponseBody::into_results), cx)
            }
            Whose::Delivery(sending) => {
                self.delivered(*sending, result.map_err(|error| error.kind), cx);
            }
            Whose::Relayed { connection, id, passing } => {
                self.serving.passed(passing);
                let result = result.map_err(|error| passed_back(error, self.me, to));
                self.respond(connection, id, result, cx);
            }
        }
    }
}

fn send(connection: u64, frame: SimFrame, cx: &mut Cx<'_>) {
    cx.out.push(Effect::Send { connection, payload: Payload::Call(Box::new(frame)) });
}
