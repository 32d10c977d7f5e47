//! Live messages: delivered at most once to the subscribers that are currently reachable, without
//! waiting for the result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, TraceContext};
use wattle_contracts::id::{AppName, ComponentId, NodeId, Subject};
use wattle_contracts::message::{Group, GroupSite, LiveMessage};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{
    LiveFunction, OriginClaim, OriginRefusal, Provenance, PublishedFrom, Reach as _,
    is_within_share,
};

use super::counts::one_more;
use super::reach::ReachNow;
use super::{DeliveredMessage, MAX_LIVE_MESSAGES, MeshPublishError, Messenger, check_size};

/// Timeout for delivering and handling a live message.
pub(super) const LIVE_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// No handler was given a live message, so it may be offered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the subscriber is busy, or runs on no reachable node")]
pub struct NotTaken;

/// The app that a live message is for, and the site if its subscriber has several.
type SlotOwner = (AppName, Option<GroupSite>);

/// The number of live messages in flight, in total and by their owner.
pub(super) struct LiveSlots {
    capacity: usize,
    counts: Mutex<(usize, BTreeMap<SlotOwner, usize>)>,
}

/// One live message in flight, counted until this is dropped.
pub(super) struct LiveSlot {
    slots: Arc<LiveSlots>,
    owner: SlotOwner,
}

impl LiveSlots {
    pub(super) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, counts: Mutex::default() })
    }

    /// Counts a message for `group`, unless its app has used up its share at that site.
    fn take(self: &Arc<Self>, group: &Group) -> Option<LiveSlot> {
        let (total, counts) = &mut *self.counts();
        let owner = (group.app.clone(), group.site.clone());
        let held = counts.get(&owner).copied().unwrap_or(0);
        let free = self.capacity.saturating_sub(*total).min(MAX_LIVE_MESSAGES.saturating_sub(held));
        is_within_share(held as u64, free as u64).then(|| {
            *total += 1;
            counts.insert(owner.clone(), held + 1);
            LiveSlot { slots: Arc::clone(self), owner }
        })
    }

    fn counts(&self) -> MutexGuard<'_, (usize, BTreeMap<SlotOwner, usize>)> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LiveSlot {
    fn drop(&mut self) {
        let (total, counts) = &mut *self.slots.counts();
        *total -= 1;
        match counts.get_mut(&self.owner) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&self.owner),
        }
    }
}

/// A live message that all its recipients share. It is encoded when the first of them needs that.
pub(super) struct SharedMessage {
    pub(super) message: LiveMessage,
    /// The app through whose provider it was published.
    app: Option<AppName>,
    encoded: OnceLock<Result<Bytes, CallError>>,
    pub(super) trace: TraceContext,
}

impl SharedMessage {
    pub(super) fn new(message: LiveMessage, trace: TraceContext) -> Self {
        Self { message, app: None, encoded: OnceLock::new(), trace }
    }

    pub(super) fn published(self, from: &PublishedFrom) -> Self {
        Self { app: from.through.as_ref().map(|through| through.provider.app.clone()), ..self }
    }

    pub(super) fn payload(&self) -> Result<Bytes, CallError> {
        let encode = || wire::encode(&self.message).map(Bytes::from).map_err(internal);
        self.encoded.get_or_init(encode).clone()
    }
}

impl Messenger {
    /// Sends a message to one node of each group that subscribes to its subject. Returns once it is
    /// in flight. The outcome is not reported.
    pub fn publish_live(&self, subject: &Subject, body: Vec<u8>) -> Result<(), MeshPublishError> {
        let from = PublishedFrom::operator(None);
        self.pass_live(&from, subject, body, TraceContext::default()).map(drop)
    }

    /// Sends a live message, whose handling belongs to `trace`. Returns the number of groups that
    /// it was sent to.
    pub fn pass_live(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
        body: Vec<u8>,
        trace: TraceContext,
    ) -> Result<usize, MeshPublishError> {
        check_size(&body)?;
        let reach = self.reach();
        let groups = reach.recipients(from, subject)?;
        let slots: Vec<_> = groups.iter().map(|group| self.take_slot(group)).collect();
        // A group that is too slow misses the message; the others still get it.
        if !slots.is_empty() && slots.iter().all(Option::is_none) {
            one_more(&self.inner.counters.refused_full);
            return Err(MeshPublishError::Busy);
        }
        one_more(&self.inner.counters.live_published);
        let message = LiveMessage { subject: subject.clone(), body };
        let message = Arc::new(SharedMessage::new(message, trace).published(from));
        let mut passed = 0;
        for (group, slot) in groups.into_iter().zip(slots) {
            let (Some((node, target)), Some(slot)) = (reach.best(&group), slot) else {
                one_more(&self.inner.counters.live_lost);
                continue;
            };
            passed += 1;
            let (messenger, message) = (self.clone(), Arc::clone(&message));
            tokio::spawn(async move {
                let _slot = slot;
                if let Err(error) = messenger.pass_on(node, &group, &target, &message).await {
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
        if reach.router().handler(group, self.me()).is_none() {
            self.count_live_lost();
            return Ok(());
        }
        let (node, target) = reach.best(group).ok_or(NotTaken)?;
        drop(reach);
        let _slot = self.take_slot(group).ok_or(NotTaken)?;
        let message = SharedMessage::new(message, trace);
        let Err(error) = self.pass_on(node, group, &target, &message).await else { return Ok(()) };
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

    pub(super) fn take_slot(&self, group: &Group) -> Option<LiveSlot> {
        let slots = if group.site.is_some() { &self.inner.live_at_sites } else { &self.inner.live };
        slots.take(group)
    }

    async fn pass_on(
        &self,
        node: NodeId,
        group: &Group,
        target: &ComponentId,
        shared: &SharedMessage,
    ) -> Result<(), CallError> {
        if node == self.me() {
            return self.handle_live(target, self.accept_own(group, target, shared)?).await;
        }

        let function = self.live_function(node, group, shared).to_string();
        let header = self.header(target, &function, LIVE_MESSAGE_TIMEOUT, shared.trace);
        self.inner.mesh.call(node, header, shared.payload()?, None).await.map(drop)
    }

    /// The function under which a live message travels to `node`.
    pub(super) fn live_function(
        &self,
        node: NodeId,
        group: &Group,
        shared: &SharedMessage,
    ) -> LiveFunction {
        let reach = self.reach();
        let reads_origins = reach.reads_envelopes(node);
        LiveFunction {
            is_request: false,
            is_signed: reads_origins
                && reach.with_check(|check| check.applies_to(&shared.message.subject)),
            app: shared.app.clone().filter(|_| reads_origins),
            site: group.site.clone(),
        }
    }

    /// Checks a live message of this node for its own instance of `target`.
    pub(super) fn accept_own(
        &self,
        group: &Group,
        target: &ComponentId,
        shared: &SharedMessage,
    ) -> Result<DeliveredMessage, CallError> {
        let claim = OriginClaim {
            sender: self.me(),
            publisher: self.me(),
            site: None,
            app: shared.app.as_ref(),
            subject: &shared.message.subject,
            target: Some(target),
            to: group.site.as_ref(),
        };
        let origin = verify(&self.reach(), target, claim)?;
        Ok(delivered(shared.message.clone(), origin, shared.trace))
    }

    /// Decodes a live message that has come `from` another node, and checks that its target may be given it.
    pub(super) fn accept_live(
        &self,
        from: NodeId,
        function: &LiveFunction,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<DeliveredMessage, CallError> {
        let message: LiveMessage = wire::decode(payload).map_err(internal)?;
        let target = &header.route.target;
        let publisher = header.origin(from);

        // A relay passes on whichever path it is given, so not even a central one vouches for it.
        if !function.is_signed && publisher != from && self.inner.mesh.rights().is_hardened() {
            return Err(OriginRefusal::Carrier { sender: from, publisher }.into());
        }

        // Any member can send this, so check that the component has subscribed to the subject.
        let reach = self.reach();
        if reach.router().is_uniform(&target.app)
            && !reach.subscriptions.handles(target, &message.subject)
        {
            let why = format!(
                "`{target}` is not known on node {} to subscribe to `{}`",
                self.me().short(),
                message.subject
            );
            return Err(CallError::new(ErrorKind::NotAllowed, why));
        }

        let claim = OriginClaim {
            sender: if function.is_signed { publisher } else { from },
            publisher,
            site: None,
            app: function.app.as_ref(),
            subject: &message.subject,
            target: Some(target),
            to: function.site.as_ref(),
        };
        let origin = verify(&reach, target, claim)?;
        Ok(delivered(message, origin, header.trace))
    }

    pub(super) async fn handle_live(
        &self,
        target: &ComponentId,
        message: DeliveredMessage,
    ) -> Result<(), CallError> {
        let _active = self.inner.deliveries.enter();
        if self.inner.deliveries.is_stopping() {
            return Err(CallError::new(ErrorKind::Unreachable, "this node is shutting down"));
        }

        self.inner.handler.handle(target, message).await
    }
}

/// Checks that this node's instance of `target` is the one for a live message, and verifies its origin.
fn verify(
    reach: &ReachNow,
    target: &ComponentId,
    claim: OriginClaim<'_>,
) -> Result<Provenance, CallError> {
    let checked = reach.router().check_site(claim.to, target, claim.subject, claim.publisher);
    checked.map_err(|refused| CallError::new(ErrorKind::NotAllowed, refused.to_string()))?;
    Ok(reach.with_check(|check| check.verify(claim))?)
}

fn delivered(
    LiveMessage { subject, body }: LiveMessage,
    origin: Provenance,
    trace: TraceContext,
) -> DeliveredMessage {
    DeliveredMessage { subject, body, id: None, origin, arrival: None, trace }
}

pub(super) fn internal(error: wire::WireError) -> CallError {
    CallError::new(ErrorKind::Internal, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_app_leaves_slots_to_the_others() {
        let slots = LiveSlots::new(MAX_LIVE_MESSAGES);
        let fill = |app: &str| {
            let app = app.parse().unwrap();
            std::iter::from_fn(|| slots.take(&app)).collect::<Vec<_>>()
        };
        let held = [fill("slow"), fill("other")];
        assert_eq!(held.each_ref().map(Vec::len), [768, 192]);
        drop(held);
        assert!(slots.counts().1.is_empty());
    }
}
