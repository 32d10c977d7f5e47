//! The outbox, which keeps messages until every subscribed group has handled them. The publisher's side of
//! `mesh::net::messages`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use wattle_contracts::call::ErrorKind;
use wattle_contracts::id::{CellName, ComponentId, NodeId, Subject};
use wattle_contracts::message::{DeliveryReply, Group, GroupSite, MessageId, Published};
use wattle_contracts::record::{RecordBody, Retries};
use wattle_contracts::trust::UnixMillis;
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
use wattle_mesh_core::outbox::{
    Accepted, Action, Batch, Bodies, CONTRACT, Config, DELIVERY_FUNCTION, DELIVERY_TIMEOUT,
    DISK_RETRY_DELAY, Gap, MessageOrigin, MessageRouter, NewMessage, Outbox, OutboxTime,
    PublishedFrom, Reach, Routes, SendOutcome, Sending, Settled, SiteDirectory, SitePublishError,
    Subscriptions, call_header, logged_providers,
};
use wattle_mesh_core::statement::Runs;
use wattle_mesh_core::time::Time;

use super::frame::{self, ResponseBody};
use super::streams::Whose;
use super::{Cx, Effect, Machine, Then, Wake};
use crate::mutant::Mutant;
use crate::simulated_mesh::StepRefusal;
use crate::simulated_mesh::disk::{DiskContents, Op};
use crate::simulated_mesh::event::SimEvent;

pub(crate) type Settling = (Group, u64, Settled);

/// The outbox of a node.
#[derive(Debug)]
pub(super) struct Messages {
    pub(super) outbox: Outbox,
    sites: SiteDirectory,
    /// The components that wait for a message to be persisted.
    publishing: BTreeMap<u64, (u64, u64)>,
    wakes: Time,
    /// The settlements that the disk refused, for the next attempt.
    unsettled: Vec<Settling>,
    /// The frames of bundles that are not on disk yet, each with the site of its route.
    pub(super) arriving: VecDeque<(CellName, Batch)>,
}

impl Messages {
    pub(super) fn load(kept: &DiskContents, config: Config, wall: UnixMillis) -> Self {
        let (next, messages, groups) = kept.messages();
        let mut outbox = Outbox::new(config, Outbox::next_sequence(next, wall), messages, groups);
        outbox.load_streams(kept.streams());
        let Ok(providers) = logged_providers(kept);
        outbox.open_node_logs(providers);
        let sites = SiteDirectory::from_bytes(kept.sites()).unwrap_or_default();
        Self {
            outbox,
            sites,
            publishing: BTreeMap::new(),
            wakes: Time::NEVER,
            unsettled: Vec::new(),
            arriving: VecDeque::new(),
        }
    }

    pub(super) fn outbox_and_router<'a>(
        &'a mut self,
        me: NodeId,
        subscriptions: &'a Subscriptions,
    ) -> (&'a mut Outbox, MessageRouter<'a>) {
        (&mut self.outbox, MessageRouter { me, subscriptions, sites: &self.sites })
    }
}

/// A snapshot of the reachable nodes.
pub(super) struct ReachNow<'a>(pub(super) &'a Machine);

impl Routes for ReachNow<'_> {
    fn router(&self) -> MessageRouter<'_> {
        self.0.message_router()
    }

    fn recipients(
        &self,
        from: &PublishedFrom,
        subject: &Subject,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        let Self(machine) = self;
        self.router().checked_recipients(
            from,
            subject,
            &machine.node,
            machine.node.cell_plan().is_leaf,
        )
    }
}

impl Reach for ReachNow<'_> {
    fn all_read_envelopes(&self) -> bool {
        let mut all = self.0.node.everybody();
        all.all(|node| !(RELEASE_0_3..RELEASE_0_4).contains(&self.0.reads_of(node)))
    }

    fn reads_envelopes(&self, node: NodeId) -> bool {
        self.0.reads().min(self.0.reads_of(node)) >= RELEASE_0_4
    }

    fn retries(&self, group: &Group) -> Retries {
        self.0.subscriptions.retries(group)
    }

    fn has_inbox(&self, group: &Group, node: NodeId) -> bool {
        self.router().has_inbox(group, node)
    }

    fn connected(&self, node: NodeId) -> bool {
        node == self.0.me || self.0.node.is_reachable(node)
    }

    fn serving(&self, group: &Group) -> Vec<NodeId> {
        let Self(machine) = self;
        machine
            .message_router()
            .serving(group, &machine.node, |handler| machine.takes_messages(handler))
    }

    fn vacated(&self, site: &GroupSite) -> Option<OutboxTime> {
        self.0.messages.sites.vacated(site)
    }

    fn is_closed(&self, site: &GroupSite) -> bool {
        self.0.message_router().is_closed(site)
    }

    fn gap(&self, group: &Group) -> Option<Gap> {
        self.0.message_router().gap(group)
    }
}

impl Machine {
    pub(super) fn message_router(&self) -> MessageRouter<'_> {
        MessageRouter {
            me: self.me,
            subscriptions: &self.subscriptions,
            sites: &self.messages.sites,
        }
    }

    /// Updates the directory of sites from the nodes' statements, and saves it.
    fn update_sites(&mut self, cx: &mut Cx<'_>) {
        let (sites, nothing) = (&mut self.messages.sites, Runs::default());
        if !sites.is_needed(&self.subscriptions) {
            return;
        }
        for id in self.node.everybody() {
            let labels = if id == self.me { &*self.labels } else { self.node.labels(id) };
            if !labels.is_empty() {
                let runs = self.node.runs(id).unwrap_or(&nothing);
                sites.hear(cx.age, (id, labels, runs), &self.subscriptions);
            }
        }
        // The members of an offline site are known only by the summaries that bundles bring.
        let records =
            self.replicator.records().filter(|_| !self.desired.offline_sites().is_empty());
        for record in records.into_iter().flat_map(|records| records.iter()) {
            if let RecordBody::Cell(summary) = &record.body {
                summary.members.iter().for_each(|one| sites.presume(one.node, &one.labels));
            }
        }
        if let Some(bytes) = sites.take_changes() {
            cx.out.push(Effect::Write { ops: vec![Op::Sites(bytes)], then: Then::Nothing });
        }
    }

    /// Publishes a message of a scenario: an operator's, or one from the `broker` of a provider. Returns the reason if
    /// nobody will get it.
    pub(crate) fn publish_from_outside(
        &mut self,
        (broker, subject): (Option<&ComponentId>, &Subject),
        size: usize,
        body: Option<Arc<[u8]>>,
        cx: &mut Cx<'_>,
    ) -> Result<MessageId, StepRefusal> {
        let from = match broker {
            Some(provider) => {
                let origin = MessageOrigin::Broker { provider: provider.clone(), is_own: false };
                PublishedFrom::of(&self.desired, origin, provider, provider)
                    .map_err(|why| StepRefusal::MessageRefused(why.to_string()))?
            }
            None => PublishedFrom::operator(self.site_to_address(subject)),
        };

        let is_unheard = ReachNow(self).recipients(&from, subject).is_ok_and(|all| all.is_empty());
        let id = self.publish((&from, subject), size, body, None, cx)?;
        match broker {
            _ if !is_unheard => Ok(id),
            Some(provider) => Err(StepRefusal::NoBrokerSubscriber(provider.name.clone())),
            None => Err(StepRefusal::NoSubscriber),
        }
    }

    /// This node's site, if an operator here has to address it, because the node knows no others.
    fn site_to_address(&self, subject: &Subject) -> Option<GroupSite> {
        let to_all = ReachNow(self).recipients(&PublishedFrom::operator(None), subject);
        let Err(SitePublishError::UnknownSites(group)) = to_all else { return None };
        let label = self.subscriptions.per(self.subscriptions.component(&group)?)?;
        GroupSite::of(label, &self.labels)
    }

    /// Publishes a message of this size, or with this body, for which the component `asked_by` waits. Returns
    /// the reason if it is refused.
    pub(super) fn publish(
        &mut self,
        (from, subject): (&PublishedFrom, &Subject),
        size: usize,
        body: Option<Arc<[u8]>>,
        asked_by: Option<(u64, u64)>,
        cx: &mut Cx<'_>,
    ) -> Result<MessageId, StepRefusal> {
        let refuse = |why: &dyn std::fmt::Display, cx: &mut Cx<'_>| {
            cx.happens(SimEvent::PublishRefused);
            StepRefusal::MessageRefused(why.to_string())
        };
        let set = ReachNow(self).recipients(from, subject).map_err(|why| refuse(&why, cx))?;
        let groups: Vec<Group> = set.iter().cloned().collect();
        let config = &self.settings.outbox;
        let through = self.subscriptions.limits_for(from.through.clone(), subject, &set, config);
        let (taken, wall) = (cx.age, cx.wall);
        let from = &PublishedFrom { through, ..from.clone() };
        // A scenario's load has only a size, which no log can retain.
        let (accepted, size) = match &body {
            Some(body) => {
                let message = NewMessage {
                    from,
                    subject,
                    body: body.to_vec(),
                    groups: set,
                    time: taken,
                    wall,
                };
                (self.with_reach(|outbox, routes| outbox.accept_new(message, routes)), None)
            }
            None => {
                let through = from.through.clone();
                let sequence =
                    self.messages.outbox.publish(taken, subject, size, &set, through.as_ref());
                let (body, is_awaited) = (Vec::new(), true);
                let accepted = |sequence| Accepted {
                    sequence,
                    body,
                    through,
                    groups: set,
                    row: None,
                    is_awaited,
                };
                (sequence.map(accepted), Some(size))
            }
        };
        let Accepted { sequence, body, through, groups: held, row, is_awaited } =
            accepted.map_err(|why| refuse(&why, cx))?;
        let id = MessageId { publisher: self.me, sequence };

        let mut ops: Vec<Op> =
            row.map(|(key, value)| Op::LogEntry(key, Some(value))).into_iter().collect();
        if !held.is_empty() {
            let (subject, size) = (subject.clone(), size.unwrap_or(body.len()));
            ops.push(Op::Keep {
                sequence,
                subject,
                size,
                taken,
                through,
                origin: None,
                groups: held,
            });
        }
        if ops.is_empty() || !is_awaited {
            cx.happens(SimEvent::Published { id, groups: groups.clone() });
            asked_by
                .into_iter()
                .for_each(|it| self.guest_published(it, Some(Published::Sent(id)), cx));
        } else {
            self.messages.publishing.extend(asked_by.map(|asked_by| (sequence, asked_by)));
        }
        if !ops.is_empty() {
            if size.is_none() {
                ops.extend([Op::Reserve(sequence + 1), Op::Body(sequence, body.into())]);
            }
            let then = if is_awaited {
                Then::Kept { sequence, groups }
            } else {
                Then::Written(vec![sequence])
            };
            cx.out.push(Effect::Write { ops, then });
        }
        Ok(id)
    }

    /// Handles the end of a write of messages for which no publisher waits.
    pub(super) fn messages_written(&mut self, sequences: &[u64], is_done: bool, cx: &mut Cx<'_>) {
        sequences.iter().for_each(|sequence| self.messages.outbox.written(*sequence, is_done));
        self.wake_relays(if is_done { cx.now } else { cx.now.plus(DISK_RETRY_DELAY) }, cx);
        self.step_changed_queues(cx);
    }

    pub(super) fn message_kept(
        &mut self,
        sequence: u64,
        groups: Vec<Group>,
        is_done: bool,
        cx: &mut Cx<'_>,
    ) {
        self.messages.outbox.written(sequence, is_done);
        self.wake_relays(if is_done { cx.now } else { cx.now.plus(DISK_RETRY_DELAY) }, cx);
        let id = MessageId { publisher: self.me, sequence };
        let event =
            if is_done { SimEvent::Published { id, groups } } else { SimEvent::PublishRefused };
        cx.happens(event);
        if let Some(asked_by) = self.messages.publishing.remove(&sequence) {
            self.guest_published(asked_by, is_done.then_some(Published::Sent(id)), cx);
        }
        self.step_changed_queues(cx);
    }

    /// Executes the due actions of all queues, after the node's view or records have changed.
    pub(super) fn step_messages(&mut self, cx: &mut Cx<'_>) {
        self.update_sites(cx);
        self.step_outbox(true, cx);
    }

    /// Executes the due actions of the queues that have changed.
    pub(super) fn step_changed_queues(&mut self, cx: &mut Cx<'_>) {
        self.step_outbox(false, cx);
    }

    fn step_outbox(&mut self, has_new_reach: bool, cx: &mut Cx<'_>) {
        if self.messages.wakes <= cx.now {
            self.messages.wakes = Time::NEVER;
        }
        if self.messages.outbox.is_empty() || self.is_stopping() {
            return;
        }
        let (now, age) = (cx.now, cx.age);
        self.with_outbox(cx, |outbox, reach, actions| {
            outbox.set_limits(reach.0.message_router());
            if has_new_reach {
                outbox.step(now, age, reach, actions);
            } else {
                outbox.step_changed(now, age, reach, actions);
            }
        });
    }

    /// Runs `step` on the outbox, executes its actions, and plans its next wake-up.
    pub(super) fn with_outbox(
        &mut self,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut Outbox, &ReachNow<'_>, &mut Vec<Action>),
    ) {
        let mut actions = Vec::new();
        self.with_reach(|outbox, reach| step(outbox, reach, &mut actions));
        let wake = self.messages.outbox.wake_at(cx.now);
        self.act_on_messages(actions, cx);
        if wake < self.messages.wakes {
            self.messages.wakes = wake;
            cx.wake(wake, Wake::Messages);
        }
    }

    pub(super) fn with_reach<T>(
        &mut self,
        step: impl FnOnce(&mut Outbox, &ReachNow<'_>) -> T,
    ) -> T {
        // Taken out, so that it can borrow the rest of the machine.
        let empty = Outbox::new(self.settings.outbox.clone(), 0, [], []);
        let mut outbox = std::mem::replace(&mut self.messages.outbox, empty);
        let result = step(&mut outbox, &ReachNow(self));
        self.messages.outbox = outbox;
        result
    }

    pub(super) fn act_on_messages(&mut self, actions: Vec<Action>, cx: &mut Cx<'_>) {
        let mut settled = Vec::new();
        for action in actions {
            match action {
                Action::Deliver(sending) => self.deliver(sending, cx),
                Action::Settle { group, sequence, how } => settled.push((group, sequence, how)),
                Action::Save(row) => {
                    cx.out.push(Effect::Write { ops: vec![Op::Stream(row)], then: Then::Nothing });
                }
                Action::Assign { group, node } => {
                    let ops = vec![Op::Assign(group, node)];
                    cx.out.push(Effect::Write { ops, then: Then::Nothing });
                }
            }
        }
        if !self.messages.outbox.settle_in_logs(&mut settled).is_empty() {
            self.wake_relays(cx.now, cx);
        }
        self.write_settled(settled, cx);
    }

    fn write_settled(&mut self, settled: Vec<Settling>, cx: &mut Cx<'_>) {
        if settled.is_empty() {
            return;
        }
        let op =
            |(group, sequence, how): &Settling| Op::Settle(group.clone(), *sequence, how.clone());
        let rows = self.messages.outbox.rows_before_settling(&settled).into_iter().map(Op::Stream);
        let ops = rows.chain(settled.iter().map(op)).collect();
        cx.out.push(Effect::Write { ops, then: Then::Settled(settled) });
    }

    pub(super) fn messages_settled(
        &mut self,
        settled: Vec<Settling>,
        is_done: bool,
        cx: &mut Cx<'_>,
    ) {
        if !is_done {
            self.messages.unsettled.extend(settled);
            return cx.wake(cx.now.plus(DISK_RETRY_DELAY), Wake::Settle);
        }
        for (group, sequence, how) in settled {
            self.note_settled((&group, sequence, &how), cx);
            self.messages.outbox.settled(&group, sequence, how);
        }
        self.wake_relays(cx.now, cx);
        self.step_changed_queues(cx);
    }

    /// Reports a result that has reached the disk.
    pub(super) fn note_settled(
        &self,
        (group, sequence, how): (&Group, u64, &Settled),
        cx: &mut Cx<'_>,
    ) {
        let stamp = self.messages.outbox.stamp_of(sequence);
        let how = match how {
            // A log also settles a message that it takes out of one queue for another.
            Settled::Handled if stamp.is_some() => return,
            Settled::Handled => "handled",
            Settled::Expired => "expired",
            Settled::Parked(_) => "parked",
        };
        let id = MessageId { publisher: self.me, sequence };
        let id = stamp.map_or(id, |stamp| stamp.shown_id(self.me));
        cx.happens(SimEvent::Settled { group: group.clone(), id, how });
    }

    /// Persists the settlements, retrying for as long as the disk refuses.
    pub(super) fn settle_again(&mut self, cx: &mut Cx<'_>) {
        let settled = std::mem::take(&mut self.messages.unsettled);
        self.write_settled(settled, cx);
    }

    fn deliver(&mut self, sending: Sending, cx: &mut Cx<'_>) {
        let component = match self.message_router().destination(&sending, sending.node) {
            Ok(component) => component.clone(),
            Err(refused) => return self.outcome(sending, refused.into(), cx),
        };
        let sequences = || sending.sequences.iter().copied();
        let bodies = match self.messages.outbox.bodies(&sending) {
            Bodies::OnDisk(stored) => Ok(stored.into_iter().map(|it| cx.disk.body(it)).collect()),
            Bodies::Ready(bodies) => Ok(bodies),
            Bodies::InLog(query) => {
                let result = self.read_log(&query.log, query.statement.clone(), cx);
                self.messages.outbox.bodies_read(query, result)
            }
        };
        let messages = match bodies {
            Ok(bodies) => sequences().zip(bodies).collect(),
            Err(reply) => return self.outcome(sending, SendOutcome::Answered(reply), cx),
        };
        let delivery = sending.delivery(self.me, self.me, messages);
        if sending.node == self.me {
            return self.receive_here(sending, component, delivery, cx);
        }
        let Ok(contract) = CONTRACT.parse() else { return };
        let header = call_header(contract, &component, DELIVERY_FUNCTION, DELIVERY_TIMEOUT);
        let (to, whose) = (sending.node, Whose::Delivery(Box::new(sending)));
        self.request(whose, to, header, frame::Body::Delivery(Arc::new(delivery)), cx);
    }

    /// Handles the result of a delivery to another node.
    pub(super) fn delivered(
        &mut self,
        sending: Sending,
        result: Result<ResponseBody, ErrorKind>,
        cx: &mut Cx<'_>,
    ) {
        let outcome = match result {
            Ok(ResponseBody::Delivery(reply)) => SendOutcome::Answered(reply),
            Ok(ResponseBody::Done { .. }) => {
                SendOutcome::Lost("an answer to something else".into())
            }
            Err(_) if self.is_broken(Mutant::LoseMessages) => {
                let handled = u32::try_from(sending.sequences.len()).unwrap_or(u32::MAX);
                SendOutcome::Answered(DeliveryReply { handled, stopped: None })
            }
            Err(kind) => SendOutcome::Lost(kind.to_string()),
        };
        self.outcome(sending, outcome, cx);
    }

    pub(super) fn outcome(&mut self, sending: Sending, outcome: SendOutcome, cx: &mut Cx<'_>) {
        let mut actions = Vec::new();
        self.messages.outbox.outcome(cx.now, &sending, outcome, cx.rng, &mut actions);
        self.act_on_messages(actions, cx);
        // Continue in a separate turn, since the next step may also complete immediately.
        cx.wake(cx.now, Wake::Messages);
        self.wake_relays(cx.now, cx);
    }

    /// The reason why the messages of `group` wait, if it is known.
    pub(crate) fn delivery_problem(&self, group: &Group) -> Option<String> {
        let mut all = self.messages.outbox.status(OutboxTime(0)).into_iter();
        all.find(|status| status.group == *group)?.problem
    }

    /// Number of messages waiting in the outbox.
    pub(crate) fn waiting_messages(&self) -> usize {
        let status = self.messages.outbox.status(OutboxTime(0));
        status.iter().map(|group| group.waiting).sum()
    }
}
