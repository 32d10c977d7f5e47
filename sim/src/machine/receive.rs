//! Passes incoming messages to their components in order, and persists that they were handled before
//! acknowledging them. The subscriber's side of `mesh::net::messages`.

use std::collections::BTreeMap;
use std::sync::Arc;

use wattle_contracts::call::{CallError, CallHeader, ErrorKind};
use wattle_contracts::id::{CellName, ComponentId, MeshId, NodeId};
use wattle_contracts::message::{Delivery, DeliveryReply, Envelope, MessageId, Stamp};
use wattle_mesh_core::outbox::{
    Conditions, Handling, Inbox, MessagePeer, Next, OriginCheck, OriginRefusal, Provenance,
    SendOutcome, Sending, Turn, TurnRequest, Turns, check_delivery, inbox_entry, is_from_publisher,
};
use wattle_mesh_core::rights::Rights;

use super::frame::ResponseBody;
use super::{Behaviour, Cx, Effect, Machine, Then, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::disk::{DiskContents, Op};
use crate::simulated_mesh::event::SimEvent;
use crate::simulated_mesh::fabric::draw;
use crate::simulated_mesh::observation::Observation;
use crate::wasm::{Message, MessageBatch};

/// The inbox of a node, and the deliveries that are being handled.
#[derive(Debug)]
pub(super) struct Receiving {
    inbox: Inbox,
    turns: Turns<u64>,
    next: u64,
    deliveries: BTreeMap<u64, ActiveDelivery>,
}

/// A delivery that is being handled.
#[derive(Debug)]
struct ActiveDelivery {
    component: ComponentId,
    answers: Whom,
    handling: Handling,
    /// The turn that it has, or waits for.
    turn: Option<TurnRequest>,
    /// The origin of each message, by sequence.
    origins: BTreeMap<u64, Provenance>,
    /// The event for each message that is a row of a log, once it is acknowledged.
    rows: Vec<Option<SimEvent>>,
    /// The messages that the component has now.
    batch: Option<Arc<MessageBatch>>,
}

#[derive(Debug)]
enum Whom {
    Own(Box<Sending>),
    Peer {
        connection: u64,
        id: u64,
    },
    /// The sender no longer waits for the result.
    Nobody,
}

impl Receiving {
    pub(super) fn load(kept: &DiskContents) -> Self {
        let mut inbox = Inbox::default();
        for ((group, publisher), (floor, handled)) in kept.handled() {
            inbox.load(group.clone(), *publisher, *floor, handled.clone());
        }
        for ((group, publisher), runs) in kept.handled_runs() {
            runs.iter()
                .for_each(|(first, last)| inbox.load_run(group.clone(), *publisher, *first, *last));
        }
        Self { inbox, turns: Turns::default(), next: 0, deliveries: BTreeMap::new() }
    }

    /// Whether no delivery is being handled.
    pub(super) fn is_idle(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// Stops responding to requests that arrived over this connection.
    pub(super) fn abandon(&mut self, connection: u64) {
        for one in self.deliveries.values_mut() {
            if matches!(one.answers, Whom::Peer { connection: of, .. } if of == connection) {
                one.answers = Whom::Nobody;
            }
        }
    }
}

impl Machine {
    pub(super) fn serve_delivery(
        &mut self,
        from: NodeId,
        (connection, id): (u64, u64),
        header: &CallHeader,
        delivery: &Delivery,
        cx: &mut Cx<'_>,
    ) {
        let publisher = delivery.publisher;
        // Simulated relays are honest, and vouch for the origin of a message.
        let is_signed = || publisher == header.origin(from);
        if !is_from_publisher(delivery, from, header, is_signed) {
            cx.happens(SimEvent::Fault("messages in the name of another".into()));
            return self.respond(
                connection,
                id,
                Err(CallError::new(ErrorKind::NotAllowed, "")),
                cx,
            );
        }
        let answers = Whom::Peer { connection, id };
        // Nor does a simulated node claim messages that no bundle has brought it.
        let first = self.node.status(publisher).map(|_| delivery.remembered_as());
        let target = &header.route.target;
        match check_delivery(delivery, target, first, self.message_router()) {
            Ok(()) => self.handle_all(target.clone(), delivery.clone(), answers, cx),
            Err(refused) => self.reply(answers, refused.into(), cx),
        }
    }

    pub(super) fn receive_here(
        &mut self,
        sending: Sending,
        component: ComponentId,
        delivery: Delivery,
        cx: &mut Cx<'_>,
    ) {
        self.handle_all(component, delivery, Whom::Own(Box::new(sending)), cx);
    }

    fn verify_origins(
        &self,
        delivery: &mut Delivery,
        target: &ComponentId,
    ) -> Result<BTreeMap<u64, Provenance>, OriginRefusal> {
        let none = Rights::new(MeshId::from_bytes([0; 32]));
        let rights =
            self.replicator.records().and_then(|records| records.rights()).unwrap_or(&none);
        let peer = |node| {
            let labels = self.node.labels(node);
            Arc::new(MessagePeer::new(rights, node, Some((CellName::of(labels), labels))))
        };

        let check = OriginCheck {
            desired: &self.desired,
            rights,
            router: self.message_router(),
            peer: &peer,
        };
        check.verify_delivery(delivery, target)
    }

    fn handle_all(
        &mut self,
        component: ComponentId,
        mut delivery: Delivery,
        answers: Whom,
        cx: &mut Cx<'_>,
    ) {
        let origins = match self.verify_origins(&mut delivery, &component) {
            Ok(origins) => origins,
            Err(refusal) => return self.reply(answers, refusal.into(), cx),
        };

        let rows = delivery.messages.iter().map(|(_, body)| row_event(&delivery, body)).collect();
        let turn = TurnRequest::of(&self.desired, &component, &delivery, &origins);
        let handling = match Handling::begin(cx.now, delivery, &mut self.receiving.inbox) {
            Ok(handling) => handling,
            Err(refused) => return self.reply(answers, refused.into(), cx),
        };
        self.receiving.next += 1;
        let id = self.receiving.next;
        let entered = turn.as_ref().map(|request| self.receiving.turns.enter(request, id));
        if let Some(Err(refused)) = entered {
            handling.end(&mut self.receiving.inbox);
            return self.reply(answers, refused.into(), cx);
        }

        let active =
            ActiveDelivery { component, answers, handling, turn, origins, rows, batch: None };
        self.receiving.deliveries.insert(id, active);
        if entered != Some(Ok(Turn::Later)) {
            self.begin_next(id, cx);
        }
    }

    pub(super) fn begin_turn(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(mut one) = self.receiving.deliveries.remove(&id) else { return };
        one.handling.turn_begun(cx.now, &one.component, self.message_router());
        self.receiving.deliveries.insert(id, one);
        self.begin_next(id, cx);
    }

    /// Gives the next message to the component, or ends the delivery.
    fn begin_next(&mut self, id: u64, cx: &mut Cx<'_>) {
        let forgotten = self.is_broken(Mutant::HandleAgain).then(Inbox::default);
        let Some(one) = self.receiving.deliveries.get(&id) else { return };
        let component = one.component.clone();
        let broker = self.broker_behind(&component);
        let conditions = Conditions {
            is_awaited: !matches!(one.answers, Whom::Nobody),
            is_available: self.takes_messages(&component) && !self.is_stopping(),
        };
        let Receiving { inbox, turns, deliveries, .. } = &mut self.receiving;
        let Some(one) = deliveries.get_mut(&id) else { return };
        let (message, body) = loop {
            match one.handling.next(cx.now, forgotten.as_ref().unwrap_or(&*inbox), conditions) {
                Next::Handle(message, body) => break (message, body),
                Next::Repeated => {}
                Next::End => {
                    let begun = one.turn.take().map(|request| turns.leave(&request));
                    begun.into_iter().flatten().for_each(|next| cx.wake(cx.now, Wake::Turn(next)));
                    return self.end_if_done(id, cx);
                }
            }
        };
        let handling = &one.handling;
        let open = |(id, body): (MessageId, Vec<u8>)| -> Result<Message, CallError> {
            let (arrival, body) = handling.open(id, body);
            let origin = one.origins.get(&id.sequence).cloned().unwrap_or_default();
            let inbox =
                inbox_entry(&self.desired, &component, &arrival, &origin.id_scope, cx.wall)?;
            let site = origin.site.map(|site| site.to_string());
            let app = origin.app.map(|app| app.to_string());
            let subject = handling.subject().to_string();
            let id = Some(arrival.stamp.shown_id(id.publisher));
            Ok(Message { subject, body, id, site, app, inbox, reply: None })
        };
        let first = match open((message, body)) {
            Ok(first) => first,
            Err(error) => return self.handled_with(id, Err(error), cx),
        };
        if let Some(provider) = broker {
            let takes = self.send_to_broker(&provider, (&first.subject, &first.body), cx);
            return cx.wake(cx.now.plus(takes), Wake::Handle(id));
        }
        let followers = handling.followers().map(open).map_while(Result::ok).collect();
        let batch = Arc::new(MessageBatch::new(first, followers));
        one.batch = Some(Arc::clone(&batch));
        if !self.begin_handling(id, &component, &batch, cx) {
            cx.wake(cx.now.plus(self.behaviour_of(&component).takes), Wake::Handle(id));
        }
    }

    pub(super) fn behaviour_of(&self, component: &ComponentId) -> Behaviour {
        self.settings.behaviours.get(component).copied().unwrap_or_default()
    }

    /// Completes a message for a stub component.
    pub(super) fn handle_next(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Some(one) = self.receiving.deliveries.get(&id) else { return };
        let has_failed = draw(self.behaviour_of(&one.component).fails_ppm, cx.rng);
        let failure = || CallError::new(ErrorKind::Trapped, "the message was not handled");
        self.handled_with(id, if has_failed { Err(failure()) } else { Ok(()) }, cx);
    }

    /// Handles a component's result for a message.
    pub(super) fn handled_with(&mut self, id: u64, result: Result<(), CallError>, cx: &mut Cx<'_>) {
        let handler = self.receiving.deliveries.get(&id).map(|one| &one.component);
        let is_subscriber = handler.is_some_and(|handler| self.broker_behind(handler).is_none());
        let Receiving { inbox, deliveries, .. } = &mut self.receiving;
        let Some(one) = deliveries.get_mut(&id) else { return };
        let outcome = match one.batch.take() {
            Some(batch) => batch.ended(result),
            None => result.into(),
        };
        let Some(last) = one.handling.batch_ended(outcome) else { return self.begin_next(id, cx) };
        if is_subscriber {
            let subject = one.handling.subject();
            let failure = last.as_ref().err().map(|error| format!("`{subject}`: {error}"));
            cx.observes(Observation::Delivery { group: one.handling.group().clone(), failure });
        }
        if let Err(error) = last {
            one.handling.not_handled(&error);
        } else if let Some(remembered) = one.handling.handled(inbox) {
            let (group, message) = (one.handling.group().clone(), remembered.id);
            cx.happens(SimEvent::Handled { group: group.clone(), id: message });
            let ops = vec![Op::Handled(group, remembered)];
            cx.out.push(Effect::Write { ops, then: Then::Handled { delivery: id, message } });
        }
        self.begin_next(id, cx);
    }

    pub(super) fn handled_written(
        &mut self,
        id: u64,
        message: MessageId,
        is_done: bool,
        cx: &mut Cx<'_>,
    ) {
        let Some(one) = self.receiving.deliveries.get_mut(&id) else { return };
        one.handling.written(if is_done { Ok(()) } else { Err("the disk failed") });
        if is_done {
            let group = one.handling.group().clone();
            cx.happens(SimEvent::HandledKept { group, id: message });
        }
        self.end_if_done(id, cx);
    }

    fn end_if_done(&mut self, id: u64, cx: &mut Cx<'_>) {
        let Receiving { inbox, deliveries, .. } = &mut self.receiving;
        if deliveries.get(&id).is_none_or(|one| !one.handling.is_done()) {
            return;
        }
        let Some(ActiveDelivery { answers, handling, rows, .. }) = deliveries.remove(&id) else {
            return;
        };
        handling.end(inbox);
        let reply = handling.reply();
        rows.into_iter().take(reply.handled as usize).flatten().for_each(|event| cx.happens(event));
        self.reply(answers, reply, cx);
    }

    fn reply(&mut self, answers: Whom, reply: DeliveryReply, cx: &mut Cx<'_>) {
        match answers {
            Whom::Own(sending) => self.outcome(*sending, SendOutcome::Answered(reply), cx),
            Whom::Peer { connection, id } => {
                self.respond(connection, id, Ok(ResponseBody::Delivery(reply)), cx);
            }
            Whom::Nobody => {}
        }
    }
}

/// The event for the acknowledgement of the message with this `body`, if it is a row of a log.
fn row_event(delivery: &Delivery, body: &[u8]) -> Option<SimEvent> {
    let (Envelope { log, .. }, stamped) = Envelope::split(body);
    Some(SimEvent::RowHandled {
        group: delivery.group.clone(),
        id: Stamp::split(stamped).0?.shown_id(delivery.remembered_as()),
        is_in_inbox: log.is_some_and(|log| log.inbox.is_some()),
    })
}
