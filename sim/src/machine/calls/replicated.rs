//! Calls of replicated stores, which follow the replica that serves them. Drives [`LeaderCall`].

use wattle_contracts::call::{CallError, CallRoute, ErrorKind};
use wattle_contracts::id::ComponentId;
use wattle_contracts::record::ReplicationMode;
use wattle_mesh_core::stores::{AttemptFailure, Leader, LeaderCall, LeaderSearch};
use wattle_mesh_core::time::Time;

use super::CallPhase;
use crate::machine::{Cx, Machine};

#[derive(Debug, Clone, Copy)]
pub(super) struct Following {
    attempts: LeaderCall,
    /// The replica whose response is awaited.
    asked: Option<Leader>,
    /// The end of the wait for a leader, or for the response of one that has a successor.
    gives_up: Option<Time>,
    is_searching: bool,
}

impl Following {
    pub(super) fn new(route: &CallRoute, mode: Option<ReplicationMode>) -> Self {
        Self::before_attempt(if mode != Some(ReplicationMode::Majority) {
            LeaderCall::ONCE
        } else if route.contract.package() == "keyvalue" {
            // A simulated leader keeps receipts of reads too.
            LeaderCall::of_keys(true)
        } else {
            LeaderCall::of_function(route.function.as_str())
        })
    }

    fn before_attempt(attempts: LeaderCall) -> Self {
        Self { attempts, asked: None, gives_up: None, is_searching: false }
    }
}

impl Machine {
    pub(super) fn advance_replicated(&mut self, id: u64, before: Following, cx: &mut Cx<'_>) {
        let Some((store, ..)) = self.following(id) else { return };
        let needs_search = before.asked.is_some() || self.replica_for(&store).is_none();
        let next_round = if needs_search { self.search_leader(&store, cx) } else { None };

        // The search wakes the local replica, which may have answered the call.
        let Some((_, deadline, mut state)) = self.following(id) else { return };
        match (state.asked, self.replica_for(&store)) {
            (None, Some(replica)) if cx.now < deadline => {
                let state =
                    Following { asked: Some(replica), ..Following::before_attempt(state.attempts) };
                self.follow(id, state, cx.now.plus(LeaderCall::OVERDUE), cx);
                return self.attempt_call(id, Ok(replica.node), cx);
            }
            (None, _) => {
                state.gives_up.get_or_insert_with(|| self.patience(&store, cx.now).min(deadline));
            }
            (Some(asked), Some(replica)) if asked.node != replica.node => {
                state.gives_up.get_or_insert(cx.now.plus(state.attempts.grace()));
            }
            (Some(_), _) => {}
        }

        let gives_up = state.gives_up.unwrap_or(Time::NEVER);
        if gives_up <= cx.now {
            return self.replica_failed(id, &CallError::new(ErrorKind::Unreachable, ""), cx);
        }
        let pause =
            if state.asked.is_some() { LeaderCall::OVERDUE } else { LeaderSearch::INTERVAL };
        let at = next_round.unwrap_or(cx.now.plus(pause)).min(gives_up);
        self.follow(id, Following { is_searching: true, ..state }, at, cx);
    }

    /// Ends a call whose attempt or wait has failed, or lets it try again.
    pub(super) fn replica_failed(&mut self, id: u64, error: &CallError, cx: &mut Cx<'_>) {
        let Some((store, deadline, mut state)) = self.following(id) else { return };
        if let Some((asked, failure)) = state.asked.zip(AttemptFailure::of(error)) {
            self.doubt_replica(&store, asked, failure);
            if let Some(pause) =
                state.attempts.handle_failure(failure).filter(|_| cx.now < deadline)
            {
                self.cancel_attempts(id, cx);
                let at = cx.now.plus(pause).min(deadline);
                return self.follow(id, Following::before_attempt(state.attempts), at, cx);
            }
        }
        self.end_call(id, Err(error.kind), cx);
    }

    /// Wakes the calls that wait for another leader of `store`.
    pub(in crate::machine) fn wake_searching_calls(
        &mut self,
        store: &ComponentId,
        cx: &mut Cx<'_>,
    ) {
        for (id, outgoing) in &mut self.calls.outgoing {
            let is_searching =
                matches!(&outgoing.phase, CallPhase::Replicated(it) if it.is_searching);
            if is_searching && outgoing.route.target == *store {
                outgoing.wake_at(cx.now, *id, cx);
            }
        }
    }

    /// The store, the deadline and the state of a call.
    fn following(&self, id: u64) -> Option<(ComponentId, Time, Following)> {
        let outgoing = self.calls.outgoing.get(&id)?;
        let CallPhase::Replicated(state) = &outgoing.phase else { return None };
        Some((outgoing.route.target.clone(), outgoing.deadline, *state))
    }

    fn follow(&mut self, id: u64, state: Following, wakes: Time, cx: &mut Cx<'_>) {
        if let Some(outgoing) = self.calls.outgoing.get_mut(&id) {
            outgoing.phase = CallPhase::Replicated(state);
            outgoing.wake_at(wakes, id, cx);
        }
    }
}
