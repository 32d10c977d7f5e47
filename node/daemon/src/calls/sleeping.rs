//! Scale to zero: a call wakes a sleeping component, and waits for it on the node where it starts.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::ComponentId;
use wattle_mesh_core::desired_state::{DesiredState, Target};
use wattle_node_api::Status;
use wattle_runtime::Actor;

use super::CallRouter;
use super::retry::ViewChanges;
use crate::apps::{Backlog, WaitingCall};

/// The longest wait in the backlog of a component that has just woken up.
const MAX_BACKLOG_WAIT: Duration = Duration::from_secs(30);

/// Interval at which the first call of a backlog checks for a free instance.
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(2);

impl CallRouter {
    /// Wakes `target` and waits until it runs, if this node is the one that starts it on demand.
    pub(super) async fn wake_here(
        &self,
        target: &ComponentId,
        deadline: Instant,
    ) -> Option<Arc<Actor>> {
        let desired = self.refresher.fresh_desired_state();
        if self.selector(&desired, &*self.state.view().ok()?).waker(target) != Some(self.state.id())
        {
            return None;
        }
        let _waiting = self.wait_for_replica(&desired, target);
        let mut news = ViewChanges::of(&self.state).ok()?;
        loop {
            if let Some(actor) = self.running.actor(target) {
                return Some(actor);
            }
            // The caller learns of the failure, and tries the next node.
            let has_failed = matches!(self.running.status(target), Some(Status::Failed(_)));
            // A new version that fails gives way to the previous one.
            if (has_failed && !self.state.desired().is_on_trial(target))
                || !news.next(deadline).await
            {
                return None;
            }
        }
    }

    /// Requests a replica of the autoscaled `target` until the returned guard is dropped.
    pub(super) fn wait_for_replica(
        &self,
        desired: &DesiredState,
        target: &ComponentId,
    ) -> Option<WaitingCall> {
        let may_sleep =
            matches!(desired.target(target), Ok(Target::Component(spec)) if spec.may_sleep());
        if !may_sleep || self.running.actor(target).is_some() {
            return None;
        }
        let waiting = self.replicas.wait_for(target);
        self.state.wake_scheduler();
        Some(waiting)
    }
}

/// Makes `call` once the calls before it in `backlog` have begun and `actor` has room, or when the wait is over.
pub(super) async fn in_turn<F: Future + ?Sized>(
    backlog: Backlog,
    actor: &Actor,
    time_left: Duration,
    mut call: Pin<Box<F>>,
) -> F::Output {
    let turn = tokio::time::timeout(time_left.min(MAX_BACKLOG_WAIT), async {
        let turn = backlog.lock().await;
        while actor.is_full() {
            tokio::time::sleep(BACKLOG_CHECK_INTERVAL).await;
        }
        turn
    });
    let turn = turn.await;
    // The first poll takes the free place, before the next call checks for one.
    let begun = std::future::poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await;
    drop(turn);
    drop(backlog);
    match begun {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => call.await,
    }
}
