//! Live messages: delivered at most once to the subscribers that are currently reachable, without
//! waiting for the result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, NodeId, Subject};
use wattle_contracts::message::{Group, LiveMessage};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{MessageOrigin, Reach as _, is_within_share};

use super::counts::one_more;
use super::{DeliveredMessage, MAX_LIVE_MESSAGES, MeshPublishError, Messenger, check_size};

/// The function name of calls that carry live messages.
pub(super) const FUNCTION: &str = "handle-live";
/// Timeout for delivering and handling a live message.
const LIVE_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// No handler was given a live message, so it may be offered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the subscriber is busy, or runs on no reachable node")]
pub struct NotTaken;

/// The number of live messages in flight, by the app that they are for.
#[derive(Default)]
pub(super) struct LiveSlots(Mutex<BTreeMap<AppName, usize>>);

/// One live message in flight, counted until this is dropped.
struct LiveSlot {
    slots: Arc<LiveSlots>,
    app: AppName,
}

impl LiveSlots {
    /// Counts a message for `app`, unless it has used up its share.
    fn take(self: &Arc<Self>, app: &AppName) -> Option<LiveSlot> {
        let mut counts = self.counts();
        let free = MAX_LIVE_MESSAGES.saturating_sub(counts.values().sum());
        let held = counts.get(app).copied().unwrap_or(0);
        is_within_share(held as u64, free as u64).then(|| {
            counts.insert(app.clone(), held + 1);
            LiveSlot { slots: Arc::clone(self), app: app.clone() }
        })
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<AppName, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LiveSlot {
    fn drop(&mut self) {
        let mut counts = self.slots.counts();
        match counts.get_mut(&self.app) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.app),
        }
    }
}

impl Messenger {
    /// Sends a message to one node of each group that subscribes to its subject. Returns once it is
    /// in flight. The outcome is not reported.
    pub fn publish_live(&self, subject: &Subject, body: Vec<u8>) -> Result<(), MeshPublishError> {
        self.pass_live(&MessageOrigin::Mesh, subject, body, TraceContext::default()).map(drop)
    }

    /// Sends a live message from `origin`, whose handling belongs to `trace`. Returns the number of
    /// groups that it was sent to.
    pub fn pass_live(
        &self,
        origin: &MessageOrigin,
        subject: &Subject,
        body: Vec<u8>,
        trace: TraceContext,
    ) -> Result<usize, MeshPublishError> {
        check_size(&body)?;
        let reach = self.reach();
        let groups = reach.subscriptions.recipients(origin, subject);
        let slots: Vec<_> = groups.iter().map(|group| self.inner.live.take(&group.app)).collect();
        // A group that is too slow misses the message; the others still get it.
        if !slots.is_empty() && slots.iter().all(Option::is_none) {
            one_more(&self.inner.counters.refused_full);
            return Err(MeshPublishError::Busy);
        }
        one_more(&self.inner.counters.live_published);
        let mut passed = 0;
        for (group, slot) in groups.into_iter().zip(slots) {
            let target = reach.subscriptions.component(&group);
            let node = reach.serving(&group).first().map(|node| self.inner.mesh.present(*node));
            let (Some(target), Some(node), Some(slot)) = (target.cloned(), node, slot) else {
                one_more(&self.inner.counters.live_lost);
                continue;
            };
            passed += 1;
            let message = LiveMessage { subject: subject.clone(), body: body.clone() };
            let messenger = self.clone();
            tokio::spawn(async move {
                let _slot = slot;
                if let Err(error) = messenger.pass_on(node, &target, message, trace).await {
                    one_more(&messenger.inner.counters.live_lost);
                    tracing::debug!(component = %target, %error, "a live message was lost");
                }
            });
        }
        Ok(passed)
    }

    /// Delivers a live message to one node of `group` and waits for the handler, for a source that
    /// supports backpressure. Also succeeds if the handler fails or the outcome is unknown, because
    /// a live message is handled at most once.
    pub async fn offer_live(
        &self,
        group: &Group,
        message: LiveMessage,
        trace: TraceContext,
    ) -> Result<(), NotTaken> {
        let reach = self.reach();
        let Some(target) = reach.subscriptions.component(group).cloned() else {
            self.count_live_lost();
            return Ok(());
        };
        let node = self.inner.mesh.present(*reach.serving(group).first().ok_or(NotTaken)?);
        drop(reach);
        let _slot = self.inner.live.take(&group.app).ok_or(NotTaken)?;
        let Err(error) = self.pass_on(node, &target, message, trace).await else { return Ok(()) };
        // Another node may have become unreachable after its handler ran.
        let is_gone_here = error.kind == ErrorKind::Unreachable && node == self.me();
        if error.kind == ErrorKind::Overloaded || is_gone_here {
            return Err(NotTaken);
        }
        self.count_live_lost();
        tracing::debug!(component = %target, %error, "a live message was lost");
        Ok(())
    }

    /// Counts a live message that is going to be offered to its groups.
    pub fn count_live_published(&self) {
        one_more(&self.inner.counters.live_published);
    }

    /// Counts a live message that is no longer offered to one of its groups.
    pub fn count_live_lost(&self) {
        one_more(&self.inner.counters.live_lost);
    }

    async fn pass_on(
        &self,
        node: NodeId,
        target: &ComponentId,
        message: LiveMessage,
        trace: TraceContext,
    ) -> Result<(), CallError> {
        if node == self.me() {
            return self.handle_live(target, message, trace).await;
        }
        let payload = wire::encode(&message).map_err(internal)?;
        let header = self.header(target, FUNCTION, LIVE_MESSAGE_TIMEOUT, trace);
        self.inner.mesh.call(node, header, payload.into(), None).await.map(drop)
    }

    pub(super) async fn serve_live(
        &self,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<Bytes, CallError> {
        let message: LiveMessage = wire::decode(payload).map_err(internal)?;
        let target = &header.route.target;
        // Any member can send this, so check that the component has subscribed to the subject.
        if !self.subscriptions().handles(target, &message.subject) {
            let why = format!(
                "`{target}` is not known on node {} to subscribe to `{}`",
                self.me().short(),
                message.subject
            );
            return Err(CallError::new(ErrorKind::NotAllowed, why));
        }
        self.handle_live(target, message, header.trace).await.map(|()| Bytes::new())
    }

    async fn handle_live(
        &self,
        target: &ComponentId,
        message: LiveMessage,
        trace: TraceContext,
    ) -> Result<(), CallError> {
        let LiveMessage { subject, body } = message;
        let _active = self.inner.deliveries.enter();
        if self.inner.deliveries.is_stopping() {
            return Err(CallError::new(ErrorKind::Unreachable, "this node is shutting down"));
        }
        self.inner.handler.handle(target, DeliveredMessage { subject, body, id: None, trace }).await
    }
}

fn internal(error: wire::WireError) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_app_leaves_slots_to_the_others() {
        let slots = Arc::<LiveSlots>::default();
        let fill = |app: &str| {
            let app = app.parse().unwrap();
            std::iter::from_fn(|| slots.take(&app)).collect::<Vec<_>>()
        };
        let held = [fill("slow"), fill("other")];
        assert_eq!(held.each_ref().map(Vec::len), [768, 192]);
        drop(held);
        assert!(slots.counts().is_empty());
    }
}
