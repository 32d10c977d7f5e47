//! Retries of unprocessed calls: their target is being started, moves to another node, or its node
//! restarts. No node has begun such a call, so a retry needs neither the link's permission nor a
//! budget.
//!
//! A call tries each node that serves its target. If none is left and one can be expected soon, it
//! waits for a change of the view and starts over, until its deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{ComponentId, LabelSelector, NodeId};
use wattle_contracts::record::LinkOptions;
use wattle_contracts::wire::reasons::Reason;

use crate::desired_state::{AppUpdate, Target};
use crate::homes::HomeState;
use crate::routing::{self, KnownNode, MeshView, NodeSelector, RouteCandidate};
use crate::time::Time;

/// The time for which calls wait for a node that has become unreachable: a restart takes seconds.
/// After that, calls of a target that runs only there fail at once until the node is back.
const MAX_RESTART_TIME: Duration = Duration::from_secs(10);

/// The time after the first contact with another node in which gossip may still name further ones.
const MEETING_TIME: Duration = Duration::from_secs(3);

/// The longest wait between two attempts: a component that starts on the local node is not in its view at once.
const MAX_WAIT: Duration = Duration::from_millis(50);

/// The time for which calls still wait for other nodes once the local one stops, which is more than
/// a restart takes. If a whole site is stopped, the nodes that have left don't come back, and each
/// stop would take as long as it may.
const MAX_WAIT_AT_STOP: Duration = Duration::from_secs(3);

/// Whether a call that failed with `error` can be retried: no node has processed it, because none
/// that runs its target could be reached.
pub fn may_retry(error: &CallError) -> bool {
    error.is_unprocessed() && error.kind == ErrorKind::Unreachable
}

/// Whether a `function` of an SQL database or a blob store changes nothing or may run twice, so that it can be sent to the
/// store's next leader.
pub fn is_repeatable(function: &str) -> bool {
    matches!(
        function,
        "begin"
            | "container-exists"
            | "get-container"
            | "get-data"
            | "has-object"
            | "info"
            | "list-objects"
            | "migrate"
            | "object-info"
    )
}

/// Interprets the `error` of an attempt to call `target` on `node`. Returns the caller's error, and the outcome for
/// [`Router::ended`](routing::Router::ended).
///
/// `is_host_failure` recognises the failure of a host outside the mesh, which is no fault of the node.
pub fn classify_failure(
    error: CallError,
    target: &ComponentId,
    node: NodeId,
    is_host_failure: impl FnOnce(&CallError) -> bool,
) -> (CallError, Result<(), ErrorKind>) {
    if (Reason::NotRunning { target, node }).matches(&error.message) {
        // The node answered: that is no fault for its breaker.
        return (CallError::unprocessed(error.kind, error.message), Ok(()));
    }
    let outcome = if is_host_failure(&error) { Ok(()) } else { Err(error.kind) };
    (name_target(error, target, node), outcome)
}

/// Adds the target and the node to an error of the transport. An error of the callee needs neither.
fn name_target(error: CallError, target: &ComponentId, node: NodeId) -> CallError {
    let is_of_transport =
        matches!(error.kind, ErrorKind::Unreachable | ErrorKind::Overloaded | ErrorKind::Deadline);
    if !is_of_transport || Reason::NamesTarget(target).matches(&error.message) {
        return error;
    }
    let message = format!("`{target}` on {}: {}", node.short(), error.message);
    if error.is_unprocessed() {
        CallError::unprocessed(error.kind, message)
    } else {
        CallError::new(error.kind, message)
    }
}

/// The nodes that can't be called.
#[derive(Debug, Default)]
pub struct Departures {
    /// The time at which that began, for each of them.
    since: BTreeMap<NodeId, Time>,
    /// The time at which another node could first be called.
    first_contact: Option<Time>,
}

impl Departures {
    /// Updates the list from the current view and desired state.
    ///
    /// The record of a store can arrive before the news of its home, as on a node that has just
    /// joined. Such a home is listed too, so that calls wait for it as for a node that restarts.
    pub fn update(&mut self, now: Time, selector: &NodeSelector<'_, impl MeshView>) {
        let NodeSelector { me, desired, view } = *selector;
        let departed = view.known_nodes().filter(|node| !is_callable(node, me));
        let homes = desired.apps().flat_map(|app| app.providers.values()).filter_map(|it| it.node);
        let unknown = homes.filter(|home| view.known_node(*home).is_none());
        let since = |id| (id, self.since.get(&id).copied().unwrap_or(now));
        self.since = departed.map(|node| node.id()).chain(unknown).map(since).collect();
        let mut others = view.known_nodes().filter(|node| node.id() != me);
        if self.first_contact.is_none() && others.any(|node| is_callable(&node, me)) {
            self.first_contact = Some(now);
        }
    }

    /// Whether a node can be expected to run `target` soon: one may be starting it, is restarting, or has not been
    /// heard of yet.
    pub fn may_become_available(
        &self,
        now: Time,
        selector: &NodeSelector<'_, impl MeshView>,
        target: &ComponentId,
    ) -> bool {
        let NodeSelector { me, desired, view } = *selector;
        let is_recent = |id| self.since.get(&id).is_none_or(|at| now.since(*at) < MAX_RESTART_TIME);
        let is_meeting = self.first_contact.is_some_and(|at| now.since(at) < MEETING_TIME);
        let may_be_met = |on: &LabelSelector| {
            is_meeting
                && on.is_satisfiable()
                && !view.known_nodes().any(|node| routing::carries(node.labels(), on))
        };
        let mut nodes =
            view.known_nodes().filter(|node| is_callable(node, me) || is_recent(node.id()));
        match desired.target(target) {
            Ok(Target::Component(spec)) => {
                // A new version that fails gives way to the previous one, unless it is the first at this site.
                let update = desired.update(&target.app).and_then(AppUpdate::update);
                let current = if update.is_some_and(|one| one.previous.components.is_empty()) {
                    desired.declaration(target)
                } else {
                    desired.preferred_declaration(target)
                };
                let is_able = nodes.any(|node| {
                    let fails = node.fails(target).is_some_and(|one| Some(*one) == current);
                    routing::carries(node.labels(), &spec.on) && !fails
                });
                spec.replicas > 0 && (is_able || may_be_met(&spec.on))
            }
            // Its election or its move ends soon, unless it waits for a node that is away.
            Ok(Target::Provider(spec)) if spec.kind.is_stateful() && spec.node.is_none() => {
                let state = desired.elected_store(target).map(|store| &store.state);
                let Some(HomeState::Waiting(wait)) = state else { return false };
                let near: Vec<NodeId> = nodes.map(|node| node.id()).collect();
                let eligible =
                    view.known_nodes().filter(|node| routing::carries(node.labels(), &spec.on));
                let Some(mut awaited) = wait.awaited().map(<[_]>::to_vec) else { return false };
                awaited.extend(eligible.map(|node| node.id()).filter(|_| wait.is_open()));
                let is_expected = |node: &NodeId| {
                    near.contains(node) || (is_meeting && view.known_node(*node).is_none())
                };
                (!awaited.is_empty() || may_be_met(&spec.on)) && awaited.iter().all(is_expected)
            }
            Ok(Target::Provider(spec)) => {
                let is_unheard = match spec.node {
                    Some(home) => view.known_node(home).is_none() && is_recent(home),
                    None => may_be_met(&spec.on),
                };
                is_unheard || nodes.any(|node| routing::provides(spec, node.id(), node.labels()))
            }
            Err(_) => false,
        }
    }
}

fn is_callable(node: &impl KnownNode, me: NodeId) -> bool {
    node.is_alive() && (node.id() == me || node.is_reachable())
}

/// The timing of one call's waits for a change of the view.
#[derive(Debug, Default)]
pub struct WaitTimer {
    /// The end of all waits, once the local node stops.
    stop_deadline: Option<Time>,
    /// The deadline that applies to the last wait.
    deadline: Time,
}

impl WaitTimer {
    /// Begins a wait of a call that has until `deadline`. Returns the time at which it ends, unless
    /// the view changes before.
    pub fn begin(&mut self, now: Time, deadline: Time, is_stopping: bool) -> Time {
        if is_stopping {
            self.stop_deadline.get_or_insert(now.plus(MAX_WAIT_AT_STOP));
        }
        self.deadline = self.stop_deadline.map_or(deadline, |stop| stop.min(deadline));
        now.plus(MAX_WAIT).min(self.deadline)
    }

    /// Whether the call has to give up after a wait that ends `now`.
    pub fn has_expired(&self, now: Time) -> bool {
        now >= self.deadline
    }
}

/// The call and its node, as they are at one step of a [`Retry`].
#[derive(Debug)]
pub struct RetryContext<'a, V> {
    /// The node's routing decisions.
    pub selector: NodeSelector<'a, V>,
    /// The nodes that it has lost.
    pub departures: &'a Departures,
    /// The target of the call.
    pub target: &'a ComponentId,
    /// The options of the call's link.
    pub options: &'a LinkOptions,
    /// The deadline of the call. For an HTTP request, it can move.
    pub deadline: Time,
    /// Whether the call's body can be sent again.
    pub is_replayable: bool,
    /// Whether the target is a component that runs on the local node.
    pub runs_here: bool,
    /// Whether the local node is stopping.
    pub is_stopping: bool,
}

/// The next action for a call that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryStep {
    /// Call this node, and report a failure with [`Retry::handle_failure`].
    Attempt(NodeId),
    /// Call the component on the local node. That outcome is final.
    ServeLocally,
    /// Wait until the view changes, or until this time.
    Wait(Time),
    /// Fail with [`Retry::into_error`].
    GiveUp,
}

/// The retries of one call. A call that succeeds at once never has one.
#[derive(Debug)]
pub struct Retry {
    error: CallError,
    /// The nodes that were called since the last wait.
    tried: Vec<NodeId>,
    timer: WaitTimer,
    has_waited: bool,
}

impl Retry {
    /// A call has failed with `error`, on `asked` if a node was called at all.
    pub fn new(error: CallError, asked: Option<NodeId>) -> Self {
        let tried = asked.into_iter().collect();
        Self { error, tried, timer: WaitTimer::default(), has_waited: false }
    }

    /// Decides the next action. `pick` is the driver's [`Router::pick`](routing::Router::pick).
    pub fn next(
        &mut self,
        now: Time,
        context: &RetryContext<'_, impl MeshView>,
        mut pick: impl FnMut(&[RouteCandidate]) -> Option<NodeId>,
    ) -> RetryStep {
        let RetryContext { selector, target, options, runs_here, .. } = context;
        if std::mem::take(&mut self.has_waited) {
            if self.timer.has_expired(now) {
                return RetryStep::GiveUp;
            }
            self.tried.clear();
            if *runs_here && selector.may_answer(target, options, |_| true) {
                return RetryStep::ServeLocally;
            }
            match self.choose(context, &mut pick) {
                Ok(to) => return RetryStep::Attempt(to),
                Err(error) => self.error = error,
            }
        }
        if !may_retry(&self.error) || !context.is_replayable {
            return RetryStep::GiveUp;
        }
        if let Ok(to) = self.choose(context, &mut pick) {
            return RetryStep::Attempt(to);
        }
        if !context.departures.may_become_available(now, selector, target) {
            return RetryStep::GiveUp;
        }
        self.has_waited = true;
        RetryStep::Wait(self.timer.begin(now, context.deadline, context.is_stopping))
    }

    /// The attempt on `node` has failed with `error`.
    pub fn handle_failure(&mut self, node: NodeId, error: CallError) {
        self.tried.push(node);
        self.error = error;
    }

    /// The most recent error, with which the call fails.
    pub fn into_error(self) -> CallError {
        self.error
    }

    /// Chooses a node that was not tried: the local one, if a store that is called has moved here.
    fn choose(
        &self,
        context: &RetryContext<'_, impl MeshView>,
        pick: impl FnOnce(&[RouteCandidate]) -> Option<NodeId>,
    ) -> Result<NodeId, CallError> {
        let RetryContext { selector, target, options, .. } = context;
        let is_home = matches!(selector.desired.target(target), Ok(Target::Provider(spec))
            if spec.kind.is_stateful() && spec.node == Some(selector.me));
        if is_home && !self.tried.contains(&selector.me) {
            return Ok(selector.me);
        }
        selector.choose(target, options, &self.tried, pick)
    }
}

#[cfg(test)]
mod tests;
