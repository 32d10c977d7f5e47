//! Chooses the queues of a row, and moves it when their subscriptions change.

use std::collections::BTreeSet;

use wattle_contracts::id::{ComponentId, LocalName, Subject};
use wattle_contracts::message::{Address, Group, MAX_BODY};
use wattle_contracts::record::ProviderKind;

use super::placing::{is_carried, is_parked_here};
use crate::outbox::carried::PARKED_FOR_FORMER_GROUP;
use crate::outbox::log::entries::Published;
use crate::outbox::log::jobs::may_inherit;
use crate::outbox::log::store::{Progress, Row, State};
use crate::outbox::log::{
    Log, LogContext, LogOutput, RECIPIENT_DELAY, RESULT_DELAY, SUBSCRIPTIONS, bereft_queue,
    lacks_subscription, unclaimed_queue, versions,
};
use crate::outbox::{
    MessageOrigin, Outbox, PublishedFrom, PublishedThrough, SitePublishError, Subscriptions,
};

/// A row that the manifest allows.
pub(in crate::outbox::log) struct Checked {
    pub(in crate::outbox::log) from: PublishedFrom,
    pub(in crate::outbox::log) subject: Subject,
    provider: ComponentId,
}

impl Log {
    /// Decodes and checks a row, which the app may have written by itself.
    pub(in crate::outbox::log) fn check(&self, row: &Row, cx: LogContext<'_>) -> Option<Checked> {
        if let Some(Published { origin, site, subject, limits }) = row.published.clone() {
            let provider = self.name.store.clone();
            let limits = cx.routes.router().subscriptions.limits(&provider).unwrap_or(limits);
            let through = PublishedThrough { provider: provider.clone(), limits, relayed: None };
            let from = PublishedFrom { origin, site, to: None, through: Some(through) };
            return Some(Checked { from, subject, provider });
        }

        let ComponentId { app, name: store } = &self.name.store;
        let name: LocalName = row.provider.parse().ok()?;
        let subject: Subject = row.subject.parse().ok()?;
        let mut specs = versions(cx.desired, app).filter_map(|app| app.providers.get(&name));
        let spec = specs.find(|spec| {
            spec.outbox.as_ref() == Some(store)
                && row.size <= MAX_BODY as u64
                && match &spec.kind {
                    ProviderKind::Messaging { subjects } => {
                        subjects.iter().any(|it| it.matches_at(&subject, cx.desired.site_token()))
                            && cx.desired.reservations().withholder(app, &subject).is_none()
                    }
                    kind => kind.is_broker(),
                }
        })?;

        let provider = ComponentId::new(app.clone(), name);
        let origin = if spec.kind.is_broker() {
            MessageOrigin::Component(provider.clone())
        } else {
            MessageOrigin::Mesh
        };
        let (site, to) = match row.site.as_str() {
            "" => (None, None),
            text if text.starts_with(Address::PREFIX) => (None, Some(text.parse().ok()?)),
            text => (Some(text.parse().ok()?), None),
        };
        let limits = cx.routes.router().subscriptions.limits(&provider).unwrap_or(spec.queue);
        let through = PublishedThrough { provider: provider.clone(), limits, relayed: None };
        let from = PublishedFrom { origin, site, to, through: Some(through) };
        Some(Checked { from, subject, provider })
    }

    /// The progress of a message that begins to wait now.
    pub(in crate::outbox::log) fn progress(
        &self,
        state: State,
        row: &Row,
        cx: LogContext<'_>,
    ) -> Progress {
        Progress {
            state,
            attempts: 0,
            note: String::new(),
            since: self.clock(cx.time),
            seen: row.seen().unwrap_or(cx.wall),
        }
    }

    /// The queues in which a new message for `recipients` waits for its former subscribers.
    pub(in crate::outbox::log) fn bereft_queues(
        &self,
        subject: &Subject,
        recipients: &BTreeSet<Group>,
        subscriptions: &Subscriptions,
    ) -> Vec<Group> {
        // A group that was removed beside others was removed on purpose. One that is still there may have a typing error.
        let waits = |group: &&Group| {
            (recipients.is_empty() || subscriptions.component(group).is_some())
                && !recipients.iter().any(|queue| group.includes(queue))
        };
        let is_declared = |group: &Group| subscriptions.component(group).is_some();
        self.history
            .bereft(subject, is_declared)
            .into_iter()
            .filter(waits)
            .map(bereft_queue)
            .collect()
    }

    /// Changes the progress of `row` in `queue`.
    pub(in crate::outbox::log) fn record(
        &mut self,
        row: &mut Row,
        queue: &Group,
        progress: Option<Progress>,
    ) {
        let is_waiting = progress.as_ref().is_some_and(|one| one.state == State::Waiting);
        let may_wait = is_waiting && self.has_stored_history();
        self.write_within(if may_wait { RECIPIENT_DELAY } else { RESULT_DELAY });
        match &progress {
            Some(progress) => row.progress.insert(queue.clone(), progress.clone()),
            None => row.progress.remove(queue),
        };
        self.changes.set(&row.key, queue.clone(), progress);
    }

    /// Whether the database has the present subscriptions.
    pub(super) fn has_stored_history(&self) -> bool {
        !self.has_new_history && !self.changes.values.contains_key(SUBSCRIPTIONS)
    }

    /// The groups that may have handled `row` in the place of `queue`. Its progress does not name them all: the results of a
    /// former group may never have been written.
    pub(super) fn stand_ins(&self, row: &Row, subject: &Subject, queue: &Group) -> Vec<Group> {
        let mut groups = row.progress.get(queue).map(formerly).unwrap_or_default();
        for former in self.history.predecessors(&queue.declared(), subject) {
            let former = Group { site: queue.site.clone(), ..former.clone() };
            // If it has a result of its own, and the two have once shared the subject, the message may be for both.
            let is_for_both = row.progress.contains_key(&former)
                && self.history.have_shared(&queue.declared(), &former.declared(), subject);
            if !is_for_both && !groups.contains(&former) {
                groups.push(former);
            }
        }
        groups.retain(|group| !lacks_subscription(group));
        groups
    }

    /// Whether the inbox of `queue` may take a wrong group for a former name: `row` was also for a removed one that is none of
    /// its `stand_ins`, or an operator has moved it from one that `queue` does not succeed.
    pub(super) fn may_mislead(
        &self,
        (row, subject): (&Row, &Subject),
        queue: &Group,
        stand_ins: &[Group],
    ) -> bool {
        let is_removed = |group: &&Group| {
            group.app == queue.app
                && group.name != queue.name
                && !lacks_subscription(group)
                && !self.history.is_current(&group.declared())
        };
        let is_moved =
            |from: &Group| !self.history.succeeds(&queue.declared(), &from.declared(), subject);
        row.progress.keys().filter(is_removed).any(|group| !stand_ins.contains(group))
            || stand_ins.iter().filter(is_removed).any(is_moved)
    }

    /// Hands a message that waits in `from` to the queues `to`.
    pub(in crate::outbox::log) fn hand_over(
        &mut self,
        row: &mut Row,
        from: &Group,
        to: &[&Group],
        cx: LogContext<'_>,
    ) {
        self.share(row, from, to, cx);
        self.record(row, from, None);
    }

    /// Lets a message that waits in `from` also wait in those of the queues `to` that have never had it.
    fn share(&mut self, row: &mut Row, from: &Group, to: &[&Group], cx: LogContext<'_>) {
        let Some(before) = row.progress.get(from).cloned() else { return };
        let mut formerly = formerly(&before);
        let former = if lacks_subscription(from) { from.declared() } else { from.clone() };
        if !formerly.contains(&former) {
            formerly.push(former);
        }
        for queue in to {
            if !row.progress.contains_key(queue) {
                let others = formerly.iter().filter(|group| group != queue);
                let note = others.map(ToString::to_string).collect::<Vec<_>>().join(" ");
                let state =
                    if before.state == State::Waiting { State::Waiting } else { State::Again };
                self.record(row, queue, Some(Progress { note, ..self.progress(state, row, cx) }));
            }
        }
    }
}

/// The groups for which a message has waited before.
pub(super) fn formerly(progress: &Progress) -> Vec<Group> {
    let names = progress.note.split(' ').filter(|_| progress.state != State::Parked);
    names.filter_map(|name| name.parse().ok()).collect()
}

/// The progress of a parked message in the queue that takes it over. No position of that queue would release one that is parked
/// across an air gap.
fn parked_for_heir(parked: &Progress) -> Progress {
    let why = if is_parked_here(parked) { &parked.note } else { PARKED_FOR_FORMER_GROUP };
    Progress { note: why.into(), ..parked.clone() }
}

impl Checked {
    /// The queues that get the message now.
    pub(in crate::outbox::log) fn recipients(
        &self,
        cx: LogContext<'_>,
    ) -> Result<BTreeSet<Group>, SitePublishError> {
        match cx.routes.recipients(&self.from, &self.subject) {
            Err(SitePublishError::NoSubscriber { .. }) => Ok(BTreeSet::new()),
            other => other,
        }
    }
}

impl Outbox {
    /// Chooses the queues of a new row. If it `was_copied`, the groups that its copy lacks have handled it.
    pub(super) fn route(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        was_copied: bool,
        cx: LogContext<'_>,
    ) -> Result<(), SitePublishError> {
        let Checked { from, subject, provider } = checked;
        let subscriptions = cx.routes.router().subscriptions;
        let mut queues = checked.recipients(cx)?;
        if from.origin == MessageOrigin::Mesh {
            queues.extend(log.bereft_queues(subject, &queues, subscriptions));
        }
        // The site had a subscriber when the message was accepted, and may have one again.
        let is_awaited = |to: &Address| !cx.routes.router().is_closed(&to.site);
        if queues.is_empty() && !was_copied && from.to.as_ref().is_some_and(is_awaited) {
            let declared = subscriptions.recipients(&from.origin, subject);
            queues.extend(declared.iter().map(bereft_queue));
        }

        // If the copy waits for a group that is gone, another one may be its new name, and not have handled the message.
        let open = row.progress.iter().filter(|(_, progress)| progress.state.is_open());
        let strays = open.filter(|(queue, _)| was_copied && !subscriptions.takes(queue, subject));
        let strays: Vec<String> = strays.map(|(queue, _)| queue.to_string()).collect();
        for queue in queues {
            if row.progress.contains_key(&queue) {
                continue;
            }
            // An inbox skips the message, and only its acknowledgement lets the log notice a restore.
            let progress = if !was_copied || lacks_subscription(&queue) || log.knows_inbox(&queue) {
                Progress { note: strays.join(" "), ..log.progress(State::Waiting, row, cx) }
            } else if strays.is_empty() {
                log.progress(State::Handled, row, cx)
            } else {
                continue;
            };
            log.record(row, &queue, Some(progress));
        }
        if row.progress.is_empty() {
            // A site without an instance of the subscriber gets no messages from before it has one.
            let is_subscribed = !subscriptions.recipients(&from.origin, subject).is_empty();
            let state = if is_subscribed { State::Dropped } else { State::Unclaimed };
            let queue = unclaimed_queue(provider);
            if !is_subscribed {
                self.subscriber(log, &queue);
            }
            log.record(row, &queue, Some(log.progress(state, row, cx)));
        }
        Ok(())
    }

    /// Moves a row that has lost a subscriber to that group, if it has returned, or else to its successors, or else aside.
    pub(super) fn reroute(
        &mut self,
        log: &mut Log,
        row: &mut Row,
        checked: &Checked,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let (subscriptions, subject) = (cx.routes.router().subscriptions, &checked.subject);
        let open = row.progress.iter().filter(|(_, progress)| progress.state.is_open());
        let mut bereft: Vec<Group> = open.map(|(queue, _)| queue.clone()).collect();
        bereft.retain(|queue| lacks_subscription(queue) || !subscriptions.takes(queue, subject));
        if bereft.is_empty() {
            return;
        }

        let recipients = checked.recipients(cx).unwrap_or_default();
        for queue in bereft {
            let group = queue.declared();
            let mut to: Vec<&Group> = recipients.iter().filter(|it| group.includes(it)).collect();
            if to.is_empty() {
                let succeeds = |later: &&Group| {
                    may_inherit(later, &queue)
                        && log.history.succeeds(&later.declared(), &group, subject)
                };
                let former = (&group, subscriptions.component(&group).is_some());
                let replaces =
                    |later: &&Group| log.history.replaces(&later.declared(), former, subject);
                let newcomers: Vec<&Group>;
                (to, newcomers) = recipients.iter().filter(succeeds).partition(replaces);
                // An inbox of 0.3 would book a message again that it has recorded under the former name.
                let may_repeat = |later: &&Group| later.app == group.app && log.inboxes.has(later);
                if !cx.routes.all_read_envelopes() && to.iter().chain(&newcomers).any(may_repeat) {
                    log.awaits_upgrade = true;
                    to.clear();
                } else {
                    log.share(row, &queue, &newcomers, cx);
                }
            } else if !lacks_subscription(&queue) {
                // Its nodes still run a version that subscribes.
                continue;
            }

            // Deliveries that are refused for good would use up the queue's window and memory, and so stop its other subjects.
            let aside = bereft_queue(&group);
            let is_parked = row.progress.get(&queue).is_some_and(|it| it.state == State::Parked);
            let is_refused = cx.routes.router().refuses(&group, subject) && !is_carried(&queue, cx);
            if to.is_empty() && is_refused && !is_parked && !lacks_subscription(&queue) {
                to.push(&aside);
            }
            if !to.is_empty() {
                self.withdraw_row(log, &row.key, &queue, out);
                let parked = row.progress.get(&queue).filter(|_| is_parked).map(parked_for_heir);
                to.retain(|heir| !row.progress.contains_key(heir));
                log.hand_over(row, &queue, &to, cx);
                // It may be counted among the rows that its former queue has left out.
                if row.key.position <= log.reading.counted {
                    log.reading.read_again_after(0);
                }
                // Only an operator retries it.
                for heir in to.into_iter().filter(|_| parked.is_some()) {
                    log.record(row, heir, parked.clone());
                }
            }
        }
    }
}
