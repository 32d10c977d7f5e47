//! The subscriber's side: passes durable messages to their component in order, and persists that
//! they were handled before acknowledging them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, TraceContext};
use wattle_contracts::id::{ComponentId, NodeId};
use wattle_contracts::message::{
    BatchOutcome, Delivery, DeliveryReply, DeliveryStop, Group, MessageId, Receipt,
};
use wattle_contracts::wire;
use wattle_mesh_core::outbox::{
    Arrival, Conditions, Handling, Inbox, Next, OriginRefusal, Pass, Provenance, Refused, Turn,
    TurnRequest, Turns, WRAPPED_DELIVERY_FUNCTION, check_delivery, is_from_publisher, is_passed_on,
    node_to_refer_to,
};

use super::counts::one_more;
use super::{DeliveredMessage, Messenger};
use crate::StoreError;

/// Set when the caller has gone away.
struct Abandoned(Arc<AtomicBool>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A delivery that is being handled. Dropping it, also on a panic of the handler, lets the next
/// delivery of its subject start.
struct ActiveHandling<'a> {
    messenger: &'a Messenger,
    handling: Handling,
}

impl Drop for ActiveHandling<'_> {
    fn drop(&mut self) {
        self.handling.end(&mut self.messenger.inbox());
    }
}

/// The turn of a delivery. Dropping it passes it on.
struct ActiveTurn<'a> {
    messenger: &'a Messenger,
    request: TurnRequest,
}

impl Drop for ActiveTurn<'_> {
    fn drop(&mut self) {
        let begun = self.messenger.turns().leave(&self.request);
        // Nothing cancels the task of a delivery, so each still waits.
        begun.into_iter().for_each(|waiter| _ = waiter.send(()));
    }
}

impl Messenger {
    pub(super) async fn serve_delivery(
        &self,
        from: NodeId,
        header: &CallHeader,
        payload: &[u8],
    ) -> Result<Bytes, CallError> {
        let malformed = |error| CallError::new(ErrorKind::Internal, format!("{error}"));
        let (delivery, rest): (Delivery, _) = wire::decode_first(payload).map_err(malformed)?;
        let pass = (!rest.is_empty()).then(|| wire::decode(rest)).transpose().map_err(malformed)?;
        if !is_from_publisher(&delivery, from, header, || delivery.is_signed_for(self.me())) {
            return Err(self.refuse_forged(from, delivery.publisher));
        }
        let signed = delivery.proof;
        let group = delivery.group.clone();
        let reply = self.reply_to(header, delivery, pass).await?;
        // An earlier version refuses bytes after a receipt, and does not use this function.
        let referral = self.referral(&header.route.target, &group, &reply);
        let referral = referral.filter(|_| header.route.function == WRAPPED_DELIVERY_FUNCTION);
        let receipt = match signed.filter(|_| is_passed_on(header)) {
            Some(signed) => Receipt::signed(reply, self.inner.mesh.key(), &signed),
            None => Ok(Receipt { reply, proof: None }),
        };
        let encoded = receipt.and_then(|receipt| match referral {
            Some(node) => wire::encode(&(receipt, node)),
            None => wire::encode(&receipt),
        });
        encoded.map(Bytes::from).map_err(malformed)
    }

    /// The node to which the sender should send its messages after `reply`.
    pub(super) fn referral(
        &self,
        component: &ComponentId,
        group: &Group,
        reply: &DeliveryReply,
    ) -> Option<NodeId> {
        let handler = &self.inner.handler;
        let serving_node =
            |store: &ComponentId| Some(self.inner.mesh.present(handler.serving_node(store)?));
        node_to_refer_to(self.me(), &handler.desired(), (component, group), reply, serving_node)
    }

    async fn reply_to(
        &self,
        header: &CallHeader,
        delivery: Delivery,
        pass: Option<Pass>,
    ) -> Result<DeliveryReply, OriginRefusal> {
        let (mesh, publisher) = (&self.inner.mesh, delivery.publisher);
        // The view excludes revoked nodes.
        let first = mesh.view().node(publisher).map(|_| match pass {
            Some(pass) if pass.allows(&delivery, &mesh.rights()) => delivery.remembered_as(),
            _ => mesh.first(publisher),
        });
        let target = &header.route.target;
        let checked = check_delivery(&delivery, target, first, self.reach().router());
        match checked {
            Ok(()) => self.receive(target.clone(), delivery, header.trace).await,
            Err(refused) => Ok(refused.into()),
        }
    }

    /// Counts and logs a delivery or receipt that is not from the node that it names.
    pub(super) fn count_forged(&self, named: NodeId, what: &str) {
        let count = self.inner.counters.forged.fetch_add(1, Ordering::Relaxed) + 1;
        // Don't let a flood of forgeries flood the log.
        if count.is_power_of_two() {
            tracing::warn!(node = %named, what, count, "refused data that is not proven to come from that node");
        }
    }

    fn refuse_forged(&self, from: NodeId, publisher: NodeId) -> CallError {
        self.count_forged(publisher, &format!("a delivery received from {from}"));
        let me = self.me().short();
        let message = format!(
            "node {me} refuses these messages from {from}: there is no proof that they come from \
             {publisher}"
        );
        CallError::new(ErrorKind::NotAllowed, message)
    }

    /// Verifies a delivery, and handles it in its own task, so that a lost connection does not interrupt a handler,
    /// but only keeps the next message from starting. `trace` is that of the first message.
    pub(super) async fn receive(
        &self,
        component: ComponentId,
        mut delivery: Delivery,
        trace: TraceContext,
    ) -> Result<DeliveryReply, OriginRefusal> {
        let origins =
            self.reach().with_check(|check| check.verify_delivery(&mut delivery, &component))?;

        let flag = Arc::new(AtomicBool::new(false));
        let _abandoned = Abandoned(Arc::clone(&flag));
        let messenger = self.clone();
        let work =
            async move { messenger.handle_all(&component, delivery, &origins, trace, &flag).await };
        Ok(tokio::spawn(work).await.unwrap_or_else(|error| DeliveryReply {
            handled: 0,
            stopped: Some(DeliveryStop::Failed(format!("the handler was interrupted: {error}"))),
        }))
    }

    async fn handle_all(
        &self,
        component: &ComponentId,
        delivery: Delivery,
        origins: &BTreeMap<u64, Provenance>,
        mut trace: TraceContext,
        abandoned: &AtomicBool,
    ) -> DeliveryReply {
        let _active = self.inner.deliveries.enter();
        let request = TurnRequest::of(&self.inner.handler.desired(), component, &delivery, origins);
        let begun = Handling::begin(self.now(), delivery, &mut self.inbox());
        let mut active = match begun {
            Ok(handling) => ActiveHandling { messenger: self, handling },
            Err(refused) => return refused.into(),
        };
        let handling = &mut active.handling;

        // Only now, so that a repeated delivery is refused instead of waiting beside the first.
        let turn = match self.wait_for_turn(request, component, handling).await {
            Ok(turn) => turn,
            Err(refused) => return refused.into(),
        };

        let mut writes: JoinSet<Result<(), StoreError>> = JoinSet::new();
        loop {
            let conditions = Conditions {
                is_awaited: !abandoned.load(Ordering::Relaxed),
                is_available: !self.inner.deliveries.is_stopping(),
            };
            let next = handling.next(self.now(), &self.inbox(), conditions);
            let trace = std::mem::take(&mut trace);
            let (id, body) = match next {
                Next::Handle(id, body) => (id, body),
                Next::Repeated => {
                    one_more(&self.inner.counters.repeated);
                    continue;
                }
                Next::End => break,
            };
            let open = |(id, body)| delivered(handling, id, body, origins);
            let message = DeliveredMessage { trace, ..open((id, body)) };
            let is_question = message.arrival.as_deref().is_some_and(Arrival::is_question);
            let followers = handling.followers().map(open).collect();

            let outcome = self.inner.handler.handle_batch(component, message, followers).await;
            if let BatchOutcome::Ended { earlier, .. } = outcome {
                self.inner.counters.handled.fetch_add(earlier as u64, Ordering::Relaxed);
            }
            let Some(last) = handling.batch_ended(outcome) else { continue };
            if let Err(error) = last {
                if handling.not_handled(&error) {
                    one_more(&self.inner.counters.failed);
                    tracing::debug!(%component, %error, "a message was not handled");
                }
                continue;
            }
            if !is_question {
                one_more(&self.inner.counters.handled);
            }
            let Some(remembered) = handling.handled(&mut self.inbox()) else { continue };
            let (store, group) = (Arc::clone(&self.inner.store), handling.group().clone());
            // Start the write now and await it later, so that the next message does not wait for the disk.
            writes.spawn(async move { store.handled(&group, remembered).await });
        }
        // The next delivery need not wait for the disk.
        drop(turn);

        for written in writes.join_all().await {
            handling.written(written);
        }
        if let Some(why) = handling.write_error() {
            tracing::warn!(group = %handling.group(), why, "messages are not acknowledged");
        }
        handling.reply()
    }

    async fn wait_for_turn(
        &self,
        request: Option<TurnRequest>,
        component: &ComponentId,
        handling: &mut Handling,
    ) -> Result<Option<ActiveTurn<'_>>, Refused> {
        let Some(request) = request else { return Ok(None) };
        let (waiter, begun) = oneshot::channel();
        let turn = self.turns().enter(&request, waiter)?;
        if turn == Turn::Later {
            _ = begun.await;
            handling.turn_begun(self.now(), component, self.reach().router());
        }
        Ok(Some(ActiveTurn { messenger: self, request }))
    }

    fn turns(&self) -> MutexGuard<'_, Turns<oneshot::Sender<()>>> {
        self.inner.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inner.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens a message of `handling`.
fn delivered(
    handling: &Handling,
    id: MessageId,
    body: Vec<u8>,
    origins: &BTreeMap<u64, Provenance>,
) -> DeliveredMessage {
    let (arrival, body) = handling.open(id, body);
    DeliveredMessage {
        subject: handling.subject().clone(),
        body,
        id: Some(arrival.stamp.shown_id(id.publisher)),
        origin: origins.get(&id.sequence).cloned().unwrap_or_default(),
        arrival: Some(Box::new(arrival)),
        trace: TraceContext::default(),
    }
}
