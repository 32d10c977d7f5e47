//! Calls of replicated stores, which follow the replica that serves them. Mirrors the daemon's `calls::replica_calls`.

use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::NodeId;
use wattle_contracts::record::ReplicationMode;
use wattle_mesh_core::invoke::retry;
use wattle_mesh_core::time::Time;

use super::{CallPhase, Outgoing};
use crate::machine::{Cx, Machine};

/// The interval at which a call checks for a leader, and the time after which a response is overdue.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const OVERDUE: Duration = Duration::from_millis(150);

/// The time that the response of a former leader may still take.
const GRACE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Following {
    /// The node whose response is awaited.
    asked: Option<NodeId>,
    /// The time at which the call fails: for want of a leader, or because `asked` has a successor.
    gives_up: Option<Time>,
}

impl Machine {
    pub(super) fn advance_replicated(&mut self, id: u64, mut state: Following, cx: &mut Cx<'_>) {
        let Some(outgoing) = self.calls.outgoing.get(&id) else { return };
        let (store, deadline) = (outgoing.route.target.clone(), outgoing.deadline);
        let may_repeat = self.may_repeat_at_replica(outgoing);
        if state.asked.is_some() || self.replica_for(&store).is_none() {
            self.search_leader(&store, cx);
        }
        let mut attempt = None;
        match (state.asked, self.replica_for(&store)) {
            (Some(asked), Some(replica)) if asked != replica && !may_repeat => {
                state.gives_up.get_or_insert(cx.now.plus(GRACE));
            }
            (asked, Some(replica)) if asked != Some(replica) && cx.now < deadline => {
                (attempt, state) =
                    (Some(replica), Following { asked: Some(replica), gives_up: None });
            }
            (Some(_), _) => {}
            (None, _) => {
                let patience = self.patience(&store, cx.now).min(deadline);
                state.gives_up.get_or_insert(patience);
            }
        }
        if state.gives_up.is_some_and(|at| at <= cx.now) {
            return self.end_call(id, Err(ErrorKind::Unreachable), cx);
        }
        let pause = if state.asked.is_some() { OVERDUE } else { POLL_INTERVAL };
        let at = cx.now.plus(pause).min(state.gives_up.unwrap_or(Time::NEVER));
        self.follow(id, state, at, cx);
        if let Some(replica) = attempt {
            self.cancel_attempts(id, cx);
            self.attempt_call(id, Ok(replica), cx);
        }
    }

    /// Ends a call whose attempt has failed, or lets it try again.
    pub(super) fn replica_failed(
        &mut self,
        id: u64,
        by: NodeId,
        error: &CallError,
        cx: &mut Cx<'_>,
    ) {
        let Some(outgoing) = self.calls.outgoing.get(&id) else { return };
        let (store, deadline) = (outgoing.route.target.clone(), outgoing.deadline);
        let may_repeat = error.is_unprocessed() || self.may_repeat_at_replica(outgoing);
        if error.kind == ErrorKind::Unreachable {
            self.doubt_replica(&store, by);
            if may_repeat {
                let at = cx.now.plus(POLL_INTERVAL).min(deadline);
                return self.follow(id, Following::default(), at, cx);
            }
        }
        self.end_call(id, Err(error.kind), cx);
    }

    /// Whether a call that may have been executed can be sent again. A key-value write has a receipt.
    fn may_repeat_at_replica(&self, Outgoing { route, .. }: &Outgoing) -> bool {
        self.replication_of(&route.target) == Some(ReplicationMode::Majority)
            && (route.contract.package() == "keyvalue"
                || retry::is_repeatable(route.function.as_str()))
    }

    fn follow(&mut self, id: u64, state: Following, wakes: Time, cx: &mut Cx<'_>) {
        if let Some(outgoing) = self.calls.outgoing.get_mut(&id) {
            outgoing.phase = CallPhase::Replicated(state);
            outgoing.wake_at(wakes, id, cx);
        }
    }
}
