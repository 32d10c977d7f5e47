//! The publisher's side: from the outbox to another node, or to a component of this one.

mod body;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::call::CallHeader;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{Delivery, DeliveryReply, DeliveryStop, Envelope, Group, Receipt};
use wattle_contracts::wire;
use wattle_contracts::wire::reasons::Reason;
use wattle_mesh_core::outbox::{
    Action, Bodies, DELIVERY_FUNCTION, DELIVERY_TIMEOUT, DISK_RETRY_DELAY, EXPIRY_CHECK_INTERVAL,
    LogName, MAX_DELIVERED_BODY, Order, QUESTION_TIMEOUT, SendOutcome, Sending, Settled, Unfit,
    WRAPPED_DELIVERY_FUNCTION, check_delivery,
};

use super::Messenger;
use super::counts::one_more;

/// Room for the escape and the envelope of a broker's message, in bytes.
const MAX_WRAPPING: usize = 1024;

impl Messenger {
    /// Performs the actions that are due, and returns the time until the next one. Unless the
    /// node `has_new_reach`, only the queues that have changed are checked.
    pub(super) fn step(&self, has_new_reach: bool) -> Duration {
        if self.inner.deliveries.is_stopping() {
            return EXPIRY_CHECK_INTERVAL;
        }
        let reach = self.reach();
        let (now, time) = (self.now(), self.time());
        let mut actions = Vec::new();
        let (pause, waits) = {
            let outbox = &mut self.outbox().0;
            outbox.set_limits(reach.router());
            if has_new_reach {
                outbox.review_logs();
                outbox.step(now, time, &reach, &mut actions);
            } else {
                outbox.step_changed(now, time, &reach, &mut actions);
            }
            (outbox.wake_at(now).since(now), !outbox.is_empty())
        };
        self.act(actions);
        if waits && self.note_is_due() {
            let messenger = self.clone();
            tokio::spawn(async move { messenger.note_clock().await });
        }
        // Always pause briefly, so that a fault can't monopolize the thread.
        pause.max(Duration::from_millis(1))
    }

    pub(super) fn act(&self, actions: Vec<Action>) {
        let mut settled = Vec::new();
        for action in actions {
            match action {
                Action::Deliver(sending) => {
                    let messenger = self.clone();
                    tokio::spawn(async move { messenger.deliver(sending).await });
                }
                Action::Settle { group, sequence, how } => {
                    self.note(&group, sequence, &how);
                    settled.push((group, sequence, how));
                }
                Action::Save(row) => {
                    let store = Arc::clone(&self.inner.store);
                    tokio::spawn(async move {
                        if let Err(error) = store.keep_carried(Vec::new(), row).await {
                            tracing::warn!(%error, "failed to save the progress of messages across an air gap");
                        }
                    });
                }
                Action::Assign { group, node } => {
                    let messenger = self.clone();
                    tokio::spawn(async move {
                        if let Err(error) = messenger.inner.store.assign(&group, node).await {
                            tracing::warn!(%group, %error, "failed to save the node that receives a group's messages");
                        }
                    });
                }
            }
        }
        self.settle_in_logs(&mut settled);
        if !settled.is_empty() {
            let messenger = self.clone();
            tokio::spawn(async move { messenger.settle(settled).await });
        }
    }

    pub(super) fn note(&self, group: &Group, sequence: u64, how: &Settled) {
        let counters = &self.inner.counters;
        match how {
            Settled::Handled => {}
            Settled::Expired => {
                one_more(&counters.expired);
                tracing::warn!(%group, sequence, "a message expired, and was dropped");
            }
            Settled::Parked(why) => {
                one_more(&counters.parked);
                tracing::warn!(
                    %group, sequence, why,
                    "a message failed too often, and is parked: see `wattle message outbox parked`"
                );
            }
        }
    }

    /// See [`Outbox::settle_in_logs`](wattle_mesh_core::outbox::Outbox::settle_in_logs).
    fn settle_in_logs(&self, settled: &mut Vec<(Group, u64, Settled)>) -> Vec<LogName> {
        if settled.is_empty() {
            return Vec::new();
        }
        let logs = self.outbox().0.settle_in_logs(settled);
        if !logs.is_empty() {
            self.inner.logs_changed.send_replace(());
        }
        logs
    }

    /// Persists settled messages, retrying until the disk accepts the write.
    pub(super) async fn settle(&self, mut settled: Vec<(Group, u64, Settled)>) {
        let logs = self.settle_in_logs(&mut settled);
        if !logs.is_empty() {
            // It can't fail, since a log on the node is never closed.
            _ = self.order_in(&Order::Record, &logs, Duration::MAX).await;
        }
        if settled.is_empty() {
            return;
        }

        let write = || async {
            self.prepare_settling(&settled).await?;
            self.inner.store.settle(settled.clone()).await
        };
        while let Err(error) = write().await {
            tracing::warn!(%error, "failed to save settled messages; retrying");
            tokio::time::sleep(DISK_RETRY_DELAY).await;
        }
        for (group, sequence, how) in settled {
            self.outbox().0.settled(&group, sequence, how);
        }
        self.inner.wake.notify_one();
    }

    async fn deliver(&self, sending: Sending) {
        let outcome = self.send(&sending).await;
        let acknowledged = match &outcome {
            SendOutcome::Answered(reply) if sending.asks.is_none() => {
                u64::from(reply.handled).min(sending.sequences.len() as u64)
            }
            _ => 0,
        };
        let now = self.now();
        let mut actions = Vec::new();
        {
            let (outbox, random) = &mut *self.outbox();
            outbox.outcome(now, &sending, outcome, random, &mut actions);
        }
        self.inner.counters.acknowledged.fetch_add(acknowledged, Ordering::Relaxed);
        self.act(actions);
        self.inner.wake.notify_one();
    }

    pub(super) async fn send(&self, sending: &Sending) -> SendOutcome {
        let to = self.inner.mesh.present(sending.node);
        let component = match self.reach().destination(sending, to) {
            Ok(component) => component,
            // The messages were not sent, and stay queued.
            Err(refused) => return refused.into(),
        };
        let (trace, sequences) = self.inner.traces.together(&sending.sequences);
        let messages = match self.bodies(sending, sequences.len()).await {
            Ok(bodies) => sequences.iter().copied().zip(bodies).collect(),
            Err(reply) => return SendOutcome::Answered(reply),
        };
        let delivery = sending.delivery(self.me(), self.inner.mesh.first(self.me()), messages);
        if to == self.me() {
            // Messages from a bundle get the checks of those from the network.
            let first = Some(delivery.remembered_as());
            if sending.on_behalf.is_some()
                && let Err(refused) =
                    check_delivery(&delivery, &component, first, self.reach().router())
            {
                return refused.into();
            }

            let publisher = delivery.remembered_as();
            let reply = self.receive(component.clone(), delivery, trace).await;
            let answered = reply.as_ref().ok();
            self.refer(
                sending,
                answered.and_then(|it| self.referral(&component, &sending.group, it)),
            );
            return SendOutcome::Answered(reply.unwrap_or_else(|refusal| {
                self.inner.handler.note_refused(
                    publisher,
                    &component.to_string(),
                    &refusal.clone().into(),
                );
                refusal.into()
            }));
        }
        // An operator may have retried a broker's message that was parked for its size.
        if let Some((_, body)) = delivery.messages.first()
            && body.len() > MAX_DELIVERED_BODY + MAX_WRAPPING
        {
            let size = Envelope::split(body).1.len();
            let why = Unfit::TooLarge { size, limit: MAX_DELIVERED_BODY };
            let stopped = Some(DeliveryStop::Failed(Reason::Rejected.with(why)));
            return SendOutcome::Answered(DeliveryReply { handled: 0, stopped });
        }
        let is_wrapped = !sending.envelopes.is_empty();
        let function = if is_wrapped { WRAPPED_DELIVERY_FUNCTION } else { DELIVERY_FUNCTION };
        let timeout = if sending.asks.is_some() { QUESTION_TIMEOUT } else { DELIVERY_TIMEOUT };
        self.send_away(sending, to, self.header(&component, function, timeout, trace), delivery)
            .await
    }

    async fn send_away(
        &self,
        sending: &Sending,
        to: NodeId,
        header: CallHeader,
        mut delivery: Delivery,
    ) -> SendOutcome {
        let mesh = &self.inner.mesh;
        let pass = sending.on_behalf.as_ref().and_then(|origin| origin.pass.as_deref());
        // A direct connection authenticates the sender, so only relayed deliveries are signed.
        let mut signed = None;
        let payload = |through_another: bool| {
            if through_another {
                delivery.sign(mesh.key(), to)?;
                signed = delivery.proof;
            }
            // A mesh with offline sites has no node that would refuse the bytes after a delivery.
            pass.map_or_else(|| wire::encode(&delivery), |pass| wire::encode(&(&delivery, pass)))
                .map(Bytes::from)
        };
        let answer = mesh.call_made(to, header, payload, None).await;
        let lost = |why: &dyn Display| SendOutcome::Lost(format!("{}: {why}", to.short()));
        let receipt = match answer {
            Ok(reply) => wire::decode_first::<Receipt>(&reply.payload)
                .map(|(receipt, rest)| (receipt, wire::decode(rest).ok())),
            // It is an error for the sake of the receiver's audit log, and concerns only this subject.
            Err(error) if Reason::Unverified.matches(&error.message) => {
                let stopped = Some(DeliveryStop::Busy(error.message));
                return SendOutcome::Answered(DeliveryReply { handled: 0, stopped });
            }
            Err(error) => return lost(&error),
        };
        match receipt {
            Ok((receipt, referral)) if signed.is_none_or(|of| receipt.is_signed_by(to, &of)) => {
                self.refer(sending, referral);
                SendOutcome::Answered(receipt.reply)
            }
            Ok(_) => {
                self.count_forged(to, "a receipt");
                lost(&"the relayed response is not signed by that node")
            }
            Err(error) => lost(&error),
        }
    }

    fn refer(&self, sending: &Sending, referral: Option<NodeId>) {
        if let Some(node) = referral.map(|node| self.inner.mesh.first(node)) {
            self.outbox().0.refer(sending, node);
        }
    }

    /// Loads the bodies of the first messages, which are `most` at most. Without any, the reply is that of the delivery.
    async fn bodies(&self, sending: &Sending, most: usize) -> Result<Vec<Vec<u8>>, DeliveryReply> {
        let place = self.outbox().0.bodies(sending);
        let sequences = match place {
            Bodies::OnDisk(sequences) => sequences,
            Bodies::Ready(bodies) => return Ok(bodies),
            Bodies::InLog(query) => {
                let result = self.inner.handler.read_log(&query.log, query.statement.clone()).await;
                return self.outbox().0.bodies_read(query, result);
            }
        };

        let failed = |why| DeliveryReply { handled: 0, stopped: Some(DeliveryStop::Failed(why)) };
        let bodies = self.inner.store.bodies(sequences.get(..most).unwrap_or(&sequences)).await;
        let bodies = bodies.map_err(|error| failed(error.to_string()))?;
        let found: Vec<Vec<u8>> = bodies.into_iter().map_while(|body| body).collect();
        if found.is_empty() {
            Err(failed("its body is no longer on this node's disk".into()))
        } else {
            Ok(found)
        }
    }
}
