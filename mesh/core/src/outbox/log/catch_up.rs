//! Finds the messages that an inbox has lost, and sends them again.
//!
//! A delivery notices the loss by itself. A log without new messages *probes* instead: it asks for the heads whenever the
//! subscriber's nodes or the recorded history of its inbox have changed, and once a day.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::Rng;
use wattle_contracts::id::NodeId;
use wattle_contracts::message::{DeliveryStop, Envelope, FromLog, Group, MessageId, MessageIds};
use wattle_contracts::wire::reasons::Reason;

use super::carried::IdSet;
use super::jobs::{Job, Purpose};
use super::position::{Bookmarks, Position, is_bookmark};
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
    /// The handled messages for the next questions, by the queue that has handled them: its own, or one that has lost their subject.
    candidates: BTreeMap<Group, Vec<(RowKey, Progress)>>,
    /// The bookmark that the inbox records first. It vouches for all that the inbox is then found to have.
    bookmark: Option<MessageId>,
    /// Whether it, or one that was abandoned, has found messages to send again.
    has_found: bool,
    can_ask: bool,
    /// The question whose answer it awaits.
    asked: Option<FromLog>,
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
        envelopes: vec![Envelope { log: Some(log), ..Envelope::default() }],
        asks: Some(id),
    })
}

/// The running catch-up, if `sent` is its question.
fn asker<'a>(jobs: &'a mut VecDeque<Job>, sent: &FromLog) -> Option<&'a mut CatchUp> {
    match &mut jobs.front_mut()?.purpose {
        Purpose::CatchUp(catch_up) if catch_up.asked.as_ref() == Some(sent) => Some(catch_up),
        _ => None,
    }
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

    fn is_unanswered(&self) -> bool {
        self.is_wanted || self.is_busy || self.failures > 0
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
            candidates: BTreeMap::new(),
            bookmark: None,
            has_found: false,
            can_ask: true,
            asked: None,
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

        // The messages that another group has had before this one took their subject must come first. Waiting for that group's
        // own catch-up would never end if the two have swapped subjects.
        let has_lost_subject = |queue: &Group| {
            let subscriptions = cx.routes.router().subscriptions;
            log.check(row, cx).is_some_and(|it| !subscriptions.takes(queue, &it.subject))
        };
        let may_inherit = self.can_ask && progress.is_none();
        let handled = row.progress.iter().filter(|(queue, progress)| {
            progress.state == State::Handled
                && subscriber.position.is_of(&progress.note)
                && (**queue == self.queue || (may_inherit && has_lost_subject(queue)))
        });

        // A message that is sent again has a full lifetime.
        let since = log.clock(cx.time);
        for (queue, progress) in handled.collect::<Vec<_>>() {
            let candidate = (row.key.clone(), Progress { since, ..progress.clone() });
            if self.can_ask {
                self.candidates.entry(queue.clone()).or_default().push(candidate);
            } else if is_lost {
                self.reopen(queue, candidate, &mut log.changes);
            }
        }
    }

    fn reopen(&mut self, queue: &Group, (key, handled): (RowKey, Progress), changes: &mut Changes) {
        self.has_found = true;
        let again = Progress { state: State::Again, note: String::new(), ..handled };
        changes.set(&key, queue.clone(), Some(again));
    }

    /// Asks if it has enough messages, or has `walked` the whole log. Returns whether it waits for an answer, or `None` if no
    /// node can be asked.
    pub(super) fn asks(
        &mut self,
        log: &Log,
        walked: bool,
        bookmarks: &mut Bookmarks,
        cx: LogContext<'_>,
        out: &mut LogOutput,
    ) -> Option<bool> {
        if self.asked.is_some() {
            return Some(true);
        }

        let least = if walked { 1 } else { QUESTION_SIZE };
        let position = &log.subscribers.get(&self.queue)?.position;
        let own = FromLog {
            outbox: log.outbox,
            inbox: position.inbox.clone(),
            question: Some(self.queue.clone()),
            ..FromLog::default()
        };
        let mut about = if self.can_ask && self.bookmark.is_none() {
            self.bookmark = Some(bookmarks.next(&self.queue)?);
            // The messages of those groups may have come to this queue behind newer ones.
            self.has_found |= !position.formers().is_empty();
            FromLog { bookmark: self.bookmark, ..own }
        } else if let Some((queue, all)) =
            self.candidates.iter().find(|(_, all)| all.len() >= least)
        {
            let after = all.iter().map(|(key, _)| key.id()).collect();
            // After a restore of the log, the inbox may have them under this name instead. That also tells the question from a probe.
            let formerly = (*queue != self.queue).then(|| self.queue.clone()).into_iter().collect();
            FromLog { after, question: Some(queue.clone()), formerly, ..own }
        } else if walked && !self.has_asked_for_marks {
            // The marks come last: a message that is not in the log by then has one. It is not lost if the inbox still has
            // it under a former name of the group.
            self.has_asked_for_marks = true;
            let after = position.marks().collect();
            FromLog { after, formerly: log.other_names(&self.queue), ..own }
        } else {
            return Some(false);
        };

        about.inherited = log.inherited.about(about.after.iter());
        out.actions.push(log.question(&self.queue, about.clone(), cx)?);
        self.asked = Some(about);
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

    /// Tells each position of the other groups that have had the same inbox, and have given up a subject.
    pub(super) fn follow_formers(&mut self) {
        let is_former = |queue: &Group| self.history.has_stopped(&queue.declared());
        let with_heads =
            self.subscribers.iter().filter(|(_, one)| !one.position.heads().is_empty());
        let formers = with_heads.filter(|(queue, _)| is_former(queue));
        let formers: Vec<_> =
            formers.map(|(queue, one)| (queue.clone(), one.position.inbox.clone())).collect();

        for (queue, one) in &mut self.subscribers {
            let since = self.history.last_subscribed(&queue.declared());
            let own = formers.iter().filter(|(former, inbox)| {
                since.is_some() && former.name != queue.name && *inbox == one.position.inbox
            });
            let own = own.map(|(former, _)| former.clone()).collect();
            one.has_new_position |= one.position.follow_formers(own, since);
        }
    }

    /// Whether the inbox at `position` has a gap, or may have one among the messages of a former group.
    pub(super) fn may_have_gap(&self, position: &Position) -> bool {
        let mut formers = position.formers().iter().filter_map(|it| self.subscribers.get(it));
        !position.lost.is_empty()
            || formers.any(|one| !one.position.lost.is_empty() || one.probe.is_unanswered())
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
        // A group that is down must not hold up the answer.
        let serves = |other: &&Group| is_declared(other) && !routes.serving(other).is_empty();
        let serving = sharing.clone().find(serves).cloned();
        serving.or_else(|| sharing.cloned().chain(renamed).find(is_declared))
    }

    /// Asks the inbox of `queue` which messages it lacks, if a node can be asked.
    fn question(&self, queue: &Group, about: FromLog, cx: LogContext<'_>) -> Option<Action> {
        question(self.id, &self.asked_for(queue, cx.routes)?, about, cx.routes).map(Action::Deliver)
    }

    /// Asks for the heads of `queue`, if it has any and a node can be asked.
    fn probe(&mut self, queue: &Group, cx: LogContext<'_>) -> Option<Action> {
        let position = &self.subscribers.get(queue)?.position;
        let heads = position.heads();
        let about = FromLog {
            outbox: self.outbox,
            inherited: self.inherited.about(heads.iter().copied()),
            inbox: position.inbox.clone(),
            question: Some(queue.clone()),
            after: heads.iter().copied().collect(),
            ..FromLog::default()
        };
        let question = self.question(queue, about, cx).filter(|_| !heads.is_empty());
        let probe = &mut self.subscribers.get_mut(queue)?.probe;
        probe.is_wanted = false;
        probe.is_busy = question.is_some();
        probe.due = Some(cx.now.plus(PROBE_INTERVAL));
        question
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
        let Some(about) = &sent.question else { return };
        let queue = &asker(&mut log.jobs, sent).map_or(about, |it| &it.queue).clone();
        let answers = match Answer::read(&sent.after, outcome) {
            Some(Answer::Has(answers)) => Some(answers),
            Some(Answer::OtherInbox(inbox)) if *queue == sending.group => {
                log.hear_inbox(queue, &inbox);
                None
            }
            _ => None,
        };
        let Some(subscriber) = log.subscribers.get_mut(queue) else { return };
        let Some(answers) = answers else {
            subscriber.probe.failures = subscriber.probe.failures.saturating_add(1);
            let delay =
                backoff(subscriber.probe.failures, MIN_PROBE_DELAY, MAX_PROBE_DELAY, random);
            return log.abandon_catch_up(queue, now.plus(delay));
        };
        subscriber.probe.failures = 0;

        let Some(catch_up) = asker(&mut log.jobs, sent) else {
            let lacking: Vec<_> =
                answers.into_iter().filter(|(_, has)| !has).map(|(id, _)| id).collect();
            if lacking.is_empty() {
                return subscriber.probe.end(now.plus(PROBE_INTERVAL));
            }
            let catch_up = CatchUp::new(queue.clone(), lacking);
            return log.jobs.push_back(Job::new(Purpose::CatchUp(Box::new(catch_up))));
        };

        catch_up.asked = None;
        let mut candidates = catch_up.candidates.remove(about).into_iter().flatten();
        for (id, has) in answers {
            match (candidates.next(), has) {
                (Some(candidate), false) => {
                    let is_head = about == queue && subscriber.position.heads().contains(&id);
                    catch_up.lacking.extend(is_head.then_some(id));
                    catch_up.reopen(about, candidate, &mut log.changes);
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
            // The newer messages must come after them. Across an air gap, a successor does not look for them by itself.
            let heirs = log.subscribers.iter().filter(|_| bookmark.is_none());
            let heirs = heirs.filter(|(_, one)| one.position.formers().contains(&queue));
            let queues: Vec<Group> = heirs.map(|(heir, _)| heir).chain([&queue]).cloned().collect();
            for queue in &queues {
                self.withdraw_waiting(log, queue, |_| true, out);
                self.subscriber(log, queue).loading.leave_out(1);
            }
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
        // The former groups may have lost more, also messages that are no longer retained.
        for former in subscriber.position.formers().clone() {
            log.subscribers.get_mut(&former).into_iter().for_each(|one| one.probe.request());
        }
        log.write_within(RESULT_DELAY);
    }
}
