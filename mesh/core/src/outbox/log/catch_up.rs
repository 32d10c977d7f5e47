//! Finds the messages that an inbox has lost, and sends them again.
//!
//! A delivery notices the loss by itself. A log without new messages *probes* instead: it asks for the heads whenever the
//! subscriber's nodes or the recorded history of its inbox have changed, and once a day.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{DeliveryStop, Envelope, FromLog, Group, MessageId, MessageIds};
use wattle_contracts::wire::reasons::Reason;

use super::carried::IdSet;
use super::jobs::{Job, Purpose};
use super::position::{Bookmarks, is_bookmark};
use super::store::{Changes, Progress, Row, RowKey, State};
use super::{Log, LogContext, LogId, LogOutput, RESULT_DELAY, Routes, lacks_subscription};
use crate::outbox::inbox_entry::inbox_name;
use crate::outbox::{Action, Outbox, Reach, SendOutcome, Sending, backoff};
use crate::time::Time;

/// Interval between probes while nothing changes.
const PROBE_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The least and the most delay after a probe that got no answer.
const MIN_PROBE_DELAY: Duration = Duration::from_millis(500);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(20);

/// Number of messages from which on a question is asked. Its answer has a digit for each, and must fit into an error.
pub(super) const QUESTION_SIZE: usize = 2048;

/// The subject under which a question travels.
const QUESTION_SUBJECT: &str = "wattle.position";

/// The schedule of one queue's probes.
#[derive(Debug, Default)]
pub(super) struct Probe {
    due: Option<Time>,
    /// Whether a probe is under way, or the catch-up that it has begun.
    is_busy: bool,
    /// Whether something has changed meanwhile, which the answer may not cover.
    is_wanted: bool,
    failures: u32,
    /// The serving nodes and the history of the inbox at the last review.
    circumstances: (Vec<NodeId>, u64),
}

/// The state of a catch-up.
#[derive(Debug)]
pub(super) struct CatchUp {
    pub(super) queue: Group,
    /// The heads and the marks that the inbox lacks.
    lacking: Vec<MessageId>,
    /// The messages that the inbox is known to lack, and that the log has not shown yet.
    unseen: IdSet,
    /// The handled messages for the next question.
    candidates: Vec<(RowKey, Progress)>,
    /// The bookmark that the inbox records first. It vouches for all that the inbox is then found to have.
    bookmark: Option<MessageId>,
    /// The queues of former groups whose heads are yet to be checked. The last one is asked first.
    formers: Vec<Group>,
    /// Whether it, or one that was abandoned, has found messages to send again.
    has_found: bool,
    can_ask: bool,
    is_asking: bool,
    is_asking_former: bool,
    has_asked_for_marks: bool,
}

/// An inbox's answer to a question.
pub(super) enum Answer {
    /// Whether it has each of the messages.
    Has(Vec<(MessageId, bool)>),
    /// The subscriber has this inbox instead of the expected one.
    OtherInbox(String),
}

impl Answer {
    /// Reads the result of a question for `ids`, unless that has failed.
    pub(super) fn read(ids: &MessageIds, outcome: SendOutcome) -> Option<Self> {
        let SendOutcome::Answered(reply) = outcome else { return None };
        let Some(DeliveryStop::Busy(why)) = reply.stopped else {
            return (reply.handled > 0)
                .then(|| Self::Has(ids.iter().map(|id| (id, true)).collect()));
        };
        if let Some(inbox) = Reason::OtherInbox.detail_in(&why) {
            return Some(Self::OtherInbox(inbox.into()));
        }
        let digits =
            Reason::InboxBehind.detail_in(&why).filter(|it| it.len() == ids.iter().count())?;
        Some(Self::Has(ids.iter().zip(digits.bytes().map(|digit| digit != b'0')).collect()))
    }
}

/// The inbox of this name. A subscriber without one gives the empty name.
pub(super) fn named_inbox(name: &str) -> Option<String> {
    (!name.is_empty()).then(|| name.to_owned())
}

/// The delivery by which the log `id` asks the subscriber of `via`, if any of its nodes can be asked.
pub(super) fn question(id: LogId, via: &Group, log: FromLog, reach: &dyn Reach) -> Option<Sending> {
    Some(Sending {
        group: via.clone(),
        node: reach.serving(via).into_iter().find(|node| reach.reads_envelopes(*node))?,
        subject: QUESTION_SUBJECT.parse().ok()?,
        sequences: vec![0],
        floor: 0,
        on_behalf: None,
        envelopes: vec![Envelope { settled_from: None, log: Some(log) }],
        asks: Some(id),
    })
}

impl Probe {
    /// Stops the probes for a catch-up. Returns false if one may be under way already.
    pub(super) fn begin(&mut self) -> bool {
        !std::mem::replace(&mut self.is_busy, true)
    }

    pub(super) fn due(&self) -> Option<Time> {
        self.due.filter(|_| !self.is_busy)
    }

    /// Asks as soon as possible.
    pub(super) fn request(&mut self) {
        self.due = Some(Time::ZERO);
        self.is_wanted = true;
    }

    fn end(&mut self, next: Time) {
        self.is_busy = false;
        self.due = Some(if self.is_wanted { Time::ZERO } else { next });
    }
}

impl CatchUp {
    /// A catch-up of an inbox that is `lacking` these heads.
    fn new(queue: Group, lacking: Vec<MessageId>) -> Self {
        Self {
            queue,
            unseen: lacking.iter().copied().filter(|head| !is_bookmark(head)).collect(),
            lacking,
            candidates: Vec::new(),
            bookmark: None,
            formers: Vec::new(),
            has_found: false,
            can_ask: true,
            is_asking: false,
            is_asking_former: false,
            has_asked_for_marks: false,
        }
    }

    /// A catch-up of an inbox across an air gap, which has named all messages and marks that it has `lost`.
    pub(super) fn of_lost(queue: Group, lost: IdSet) -> Self {
        Self {
            unseen: lost,
            can_ask: false,
            has_asked_for_marks: true,
            ..Self::new(queue, Vec::new())
        }
    }

    pub(super) fn visit(&mut self, row: &Row, log: &mut Log, cx: LogContext<'_>) {
        let Some(subscriber) = log.subscribers.get(&self.queue) else { return };
        let is_lost = self.unseen.remove(row.key.id());
        let progress = row.progress.get(&self.queue);
        self.has_found |= progress.is_some_and(|progress| progress.state == State::Again);
        let handled = progress.filter(|progress| {
            progress.state == State::Handled && subscriber.position.is_of(&progress.note)
        });
        // A message that is sent again has a full lifetime.
        let since = log.clock(cx.time);
        match handled.map(|progress| (row.key.clone(), Progress { since, ..progress.clone() })) {
            Some(candidate) if self.can_ask => self.candidates.push(candidate),
            Some(candidate) if is_lost => self.reopen(candidate, &mut log.changes),
            _ => {}
        }
    }

    fn reopen(&mut self, (key, handled): (RowKey, Progress), changes: &mut Changes) {
        self.has_found = true;
        let again = Progress { state: State::Again, note: String::new(), ..handled };
        changes.set(&key, self.queue.clone(), Some(again));
    }

    /// Asks if it has enough messages, or has `walked` the whole log. Returns whether it waits for an answer, or `None` if no
    /// node can be asked.
    pub(super) fn asks(
        &mut self,
        log: &mut Log,
        walked: bool,
        bookmarks: &mut Bookmarks,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Option<bool> {
        if self.is_asking {
            return Some(true);
        }

        let least = if walked { 1 } else { QUESTION_SIZE };
        let about = if self.can_ask && self.bookmark.is_none() {
            self.bookmark = Some(bookmarks.next(&self.queue)?);
            self.formers =
                log.subscribers.get(&self.queue)?.position.formers().iter().cloned().collect();
            // The messages of those groups may have come to this queue behind newer ones.
            self.has_found |= !self.formers.is_empty();
            FromLog { bookmark: self.bookmark, ..FromLog::default() }
        } else if let Some(former) = self.formers.last() {
            // The answer to an earlier probe may be older than the bookmark.
            log.subscribers.get(former).filter(|one| !one.probe.is_busy)?;
            out.actions.push(log.probe(former, cx)?);
            (self.is_asking, self.is_asking_former) = (true, true);
            return Some(true);
        } else if self.candidates.len() >= least {
            let after = self.candidates.iter().map(|(key, _)| key.id()).collect();
            FromLog { after, ..FromLog::default() }
        } else if walked && !self.has_asked_for_marks {
            // The marks come last: a message that is not in the log by then has one. It is not lost if the inbox still has
            // it under a former name of the group.
            self.has_asked_for_marks = true;
            let after = log.subscribers.get(&self.queue)?.position.marks().collect();
            FromLog { after, formerly: log.other_names(&self.queue), ..FromLog::default() }
        } else {
            return Some(false);
        };

        out.actions.push(log.question(&self.queue, about, cx)?);
        self.is_asking = true;
        Some(true)
    }
}

impl Log {
    /// Records the inbox that the subscriber of `queue` has named.
    pub(super) fn hear_inbox(&mut self, queue: &Group, inbox: &str) {
        let Some(subscriber) = self.subscribers.get_mut(queue) else { return };
        subscriber.position.inbox = named_inbox(inbox);
        subscriber.position.end_round();
        subscriber.recorded = None;
        self.has_new_subscriber = true;
        subscriber.has_new_position = true;
        // The inbox may be that of a former group.
        self.needs_review = true;
        self.follow_formers();
    }

    /// Tells each position of the groups that no longer subscribe, and have had the same inbox.
    pub(super) fn follow_formers(&mut self) {
        let is_former = |queue: &Group| !self.history.is_current(&queue.declared());
        let with_heads =
            self.subscribers.iter().filter(|(_, one)| !one.position.heads().is_empty());
        let formers = with_heads.filter(|(queue, _)| is_former(queue));
        let formers: Vec<_> =
            formers.map(|(queue, one)| (queue.clone(), one.position.inbox.clone())).collect();

        for (queue, one) in &mut self.subscribers {
            let own = formers.iter().filter(|(_, inbox)| *inbox == one.position.inbox);
            let own = own.filter(|_| self.history.is_current(&queue.declared()));
            let own = own.map(|(former, _)| former.clone()).collect();
            one.has_new_position |= one.position.follow_formers(own);
        }
    }

    /// Notices that the store of this log was restored, or has another history.
    pub(super) fn review_lineage(&mut self, cx: LogContext<'_>) {
        let mut own = cx.epochs.fingerprints().filter(|(it, _)| it.store == self.name.store);
        let own = own.find(|(it, _)| it.is_used_by(cx.desired.labels()));
        if let Some((_, lineage)) = own.filter(|(_, it)| *it != self.history.lineage) {
            self.history.lineage = lineage;
            self.has_new_history = true;
            self.was_restored();
        }
    }

    /// Has all inboxes checked. A catch-up since the backup may have sent the heads again, but not all that they vouch for.
    pub(super) fn was_restored(&mut self) {
        self.write_within(RESULT_DELAY);
        for one in self.subscribers.values_mut().filter(|one| !one.position.heads().is_empty()) {
            let inbox = one.position.inbox.clone();
            one.has_new_position |= one.position.acknowledged_unchecked(inbox.as_deref());
            one.probe.request();
        }
    }

    /// Plans a probe for each queue whose subscriber or inbox may have been restored.
    pub(super) fn review_probes(&mut self, cx: LogContext<'_>) {
        let with_heads =
            self.subscribers.iter().filter(|(_, one)| !one.position.heads().is_empty());
        let queues: Vec<Group> = with_heads.map(|(queue, _)| queue.clone()).collect();
        if queues.is_empty() {
            return;
        }

        let histories: BTreeMap<String, u64> =
            cx.epochs.fingerprints().map(|(store, print)| (inbox_name(store), print)).collect();
        for queue in queues {
            let mut nodes = self
                .asked_for(&queue, cx.routes)
                .map(|via| cx.routes.serving(&via))
                .unwrap_or_default();
            nodes.retain(|node| cx.routes.reads_envelopes(*node));
            nodes.sort_unstable();
            let Some(subscriber) = self.subscribers.get_mut(&queue) else { continue };
            let history = subscriber.position.inbox.as_ref().and_then(|inbox| histories.get(inbox));
            let circumstances = (nodes, history.copied().unwrap_or_default());
            if subscriber.probe.circumstances != circumstances {
                subscriber.probe.circumstances = circumstances;
                subscriber.probe.failures = 0;
                subscriber.probe.request();
            }
        }
    }

    /// The queues of its app that may be `queue` under another name.
    pub(super) fn other_names(&self, queue: &Group) -> Vec<Group> {
        let others = self.history.never_beside(&queue.declared()).into_iter();
        let others = others.filter(|other| other.app == queue.app && !lacks_subscription(queue));
        others.map(|other| Group { site: queue.site.clone(), ..other.clone() }).collect()
    }

    /// The queue whose subscriber can be asked about `queue`: itself, or a declared one with the same inbox.
    pub(super) fn asked_for(&self, queue: &Group, routes: &dyn Routes) -> Option<Group> {
        let is_declared = |queue: &Group| routes.router().subscriptions.component(queue).is_some();
        if is_declared(queue) {
            return Some(queue.clone());
        }
        let inbox = &self.subscribers.get(queue)?.position.inbox;
        let sharing = self.subscribers.iter().filter(|(_, other)| other.position.inbox == *inbox);
        // A renamed group names its inbox only with its first message, which may be far off.
        let renamed = self.other_names(queue);
        let sharing = sharing.map(|(other, _)| other);
        // The others wait for this answer, so a group that is down must not hold it up.
        let serves = |other: &&Group| is_declared(other) && !routes.serving(other).is_empty();
        let serving = sharing.clone().find(serves).cloned();
        serving.or_else(|| sharing.cloned().chain(renamed).find(is_declared))
    }

    /// Asks the inbox of `queue` which messages it lacks, if a node can be asked.
    fn question(&self, queue: &Group, about: FromLog, cx: LogContext<'_>) -> Option<Action> {
        let inbox = self.subscribers.get(queue)?.position.inbox.clone();
        let log = FromLog { inbox, question: Some(queue.clone()), ..about };
        question(self.id, &self.asked_for(queue, cx.routes)?, log, cx.routes).map(Action::Deliver)
    }

    /// Asks for the heads of `queue`, if it has any and a node can be asked.
    fn probe(&mut self, queue: &Group, cx: LogContext<'_>) -> Option<Action> {
        let heads = self.subscribers.get(queue)?.position.heads();
        let about = FromLog { after: heads.iter().copied().collect(), ..FromLog::default() };
        let question = self.question(queue, about, cx).filter(|_| !heads.is_empty());
        let probe = &mut self.subscribers.get_mut(queue)?.probe;
        probe.is_wanted = false;
        probe.is_busy = question.is_some();
        probe.due = Some(cx.now.plus(PROBE_INTERVAL));
        question
    }

    /// Continues a catch-up that has asked for the heads of `former`. Unless the inbox `has_all`, it begins `again` later.
    fn checked_former(&mut self, former: &Group, has_all: bool, again: Time) {
        let Some(Purpose::CatchUp(catch_up)) = self.jobs.front_mut().map(|job| &mut job.purpose)
        else {
            return;
        };
        if catch_up.is_asking_former && catch_up.formers.pop_if(|it| it == former).is_some() {
            (catch_up.is_asking, catch_up.is_asking_former) = (false, false);
            if !has_all {
                let queue = catch_up.queue.clone();
                self.abandon_catch_up(&queue, again);
            }
        }
    }

    /// Gives up the catch-up of `queue`. Its heads are unchanged, so a later probe begins another.
    pub(super) fn abandon_catch_up(&mut self, queue: &Group, again: Time) {
        let is_own =
            |job: &mut Job| matches!(&job.purpose, Purpose::CatchUp(it) if it.queue == *queue);
        if self.jobs.pop_front_if(is_own).is_some() {
            // It may have found some messages already.
            self.write_within(Duration::ZERO);
            self.reading.read_again_after(0);
        }
        if let Some(subscriber) = self.subscribers.get_mut(queue) {
            subscriber.probe.is_wanted = false;
            subscriber.probe.end(again);
        }
    }
}

impl Outbox {
    /// Sends the probes that are due.
    pub(super) fn send_probes(&mut self, log: &mut Log, cx: LogContext<'_>, out: &mut LogOutput) {
        let due = log
            .subscribers
            .iter()
            .filter(|(_, one)| one.probe.due().is_some_and(|at| at <= cx.now));
        for queue in due.map(|(queue, _)| queue.clone()).collect::<Vec<_>>() {
            out.actions.extend(log.probe(&queue, cx));
        }
    }

    /// Handles the result of a question of the log `id`.
    pub(in crate::outbox) fn answered(
        &mut self,
        now: Time,
        (id, sending): (LogId, &Sending),
        outcome: SendOutcome,
        random: &mut impl Rng,
    ) {
        let sent = sending.envelopes.first().and_then(|envelope| envelope.log.as_ref());
        let Some((log, sent)) = self.logs.open.get_mut(&id).zip(sent) else { return };
        let Some(queue) = &sent.question else { return };
        let answers = match Answer::read(&sent.after, outcome) {
            Some(Answer::Has(answers)) => Some(answers),
            Some(Answer::OtherInbox(inbox)) if *queue == sending.group => {
                log.hear_inbox(queue, &inbox);
                None
            }
            _ => None,
        };
        let has_all = answers.as_ref().is_some_and(|all| all.iter().all(|(_, has)| *has));
        log.checked_former(queue, has_all, now.plus(MIN_PROBE_DELAY));
        let Some(subscriber) = log.subscribers.get_mut(queue) else { return };
        let Some(answers) = answers else {
            subscriber.probe.failures = subscriber.probe.failures.saturating_add(1);
            let delay =
                backoff(subscriber.probe.failures, MIN_PROBE_DELAY, MAX_PROBE_DELAY, random);
            return log.abandon_catch_up(queue, now.plus(delay));
        };
        subscriber.probe.failures = 0;

        let running = log.jobs.front_mut().and_then(|job| match &mut job.purpose {
            Purpose::CatchUp(catch_up) if catch_up.queue == *queue => Some(catch_up),
            _ => None,
        });
        let Some(catch_up) = running else {
            let lacking: Vec<_> =
                answers.into_iter().filter(|(_, has)| !has).map(|(id, _)| id).collect();
            if lacking.is_empty() {
                return subscriber.probe.end(now.plus(PROBE_INTERVAL));
            }
            let catch_up = CatchUp::new(queue.clone(), lacking);
            return log.jobs.push_back(Job::new(Purpose::CatchUp(Box::new(catch_up))));
        };

        catch_up.is_asking = false;
        let mut candidates = std::mem::take(&mut catch_up.candidates).into_iter();
        for (id, has) in answers {
            match (candidates.next(), has) {
                (Some(candidate), false) => {
                    catch_up
                        .lacking
                        .extend(subscriber.position.heads().contains(&id).then_some(id));
                    catch_up.reopen(candidate, &mut log.changes);
                }
                (None, false) => catch_up.lacking.push(id),
                (_, true) => {}
            }
        }
    }

    /// Ends a catch-up whose messages wait in the database again.
    pub(super) fn caught_up(
        &mut self,
        log: &mut Log,
        done: CatchUp,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) {
        let CatchUp { queue, mut lacking, unseen, bookmark, has_found, .. } = done;
        if has_found {
            // The newer messages must come after them.
            self.withdraw_waiting(log, &queue, |_| true, out);
            self.subscriber(log, &queue).loading.leave_out(1);
            log.reading.read_again_after(0);
        }

        let subscriber = self.subscriber(log, &queue);
        if bookmark.is_none() {
            lacking.extend(subscriber.position.marks().filter(|mark| unseen.contains(*mark)));
        }
        let lost = subscriber.position.caught_up(&lacking, bookmark, !unseen.is_empty(), cx.wall);
        out.lost.extend(lost.map(|lost| (queue, lost)));
        subscriber.has_new_position = true;
        // The inbox may have gone back again meanwhile.
        subscriber.probe.request();
        subscriber.probe.end(cx.now);
        log.write_within(RESULT_DELAY);
    }
}
