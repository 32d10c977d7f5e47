//! Follows an inbox across an air gap.
//!
//! A bundle has no envelopes, so an inbox that is behind takes newer messages, and none vouches for another. Instead, each
//! inventory has a [`question`] with the ids of *all* retained messages that the inbox has recorded, and with the marks of the
//! deleted ones. The other end looks them up, and its inventory names those that are lost. The log sends exactly these again.
//!
//! Each question is complete, so it does not matter which bundles were lost before, or how often either end was restored. But an
//! inventory is read again until a newer one comes. So an answer counts only in the *round* of its question, and a round ends
//! when the log has caught up, or has heard of another inbox.

mod id_set;
mod question;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wattle_contracts::bundle::Holding;
use wattle_contracts::id::{CellName, Digest};
use wattle_contracts::message::{Group, MessageId};

pub(super) use self::id_set::IdSet;
pub(in crate::outbox) use self::question::answered_queue;
use self::question::{CarriedAnswer, CarriedQuestion};
pub use self::question::{
    Inquiry, fit_log_holdings, is_log_question, relayed_log_holdings, unanswered_groups,
};
use super::catch_up::CatchUp;
use super::jobs::{Job, Purpose};
use super::links::Link;
use super::reading::is_carried;
use super::store::{Progress, State};
use super::{
    Log, LogContext, LogId, LogName, RESULT_DELAY, Routes, Subscriber, lacks_subscription,
};
use crate::outbox::status::DEFAULT_TRIP;
use crate::outbox::{Action, Outbox, QueueKey, Settled};

/// Maximum number of runs of recorded messages in a question. The next question continues after them.
const MAX_RUNS: usize = 50_000;

/// Maximum number of waiting messages in a question. The others are checked once they are confirmed.
const MAX_WAITING: usize = 20_000;

/// A message that an inventory confirms as handled.
struct Confirmed {
    link: Link,
    /// Whether the inventory confirms no later one of its subject.
    is_last: bool,
}

impl Subscriber {
    /// Keeps its sets of messages in step with the progress of the message `id`.
    pub(super) fn track(&mut self, id: MessageId, progress: Option<&Progress>) {
        if progress.is_none_or(|progress| !progress.state.is_open()) {
            self.has_new_position |= self.position.earlier.remove(id);
        }

        let Some(recorded) = &mut self.recorded else { return };
        let handled = progress.filter(|progress| progress.state == State::Handled);
        if handled.is_some_and(|progress| self.position.inbox.as_ref() == Some(&progress.note)) {
            recorded.insert(id);
        } else {
            recorded.remove(id);
        }
    }
}

impl Log {
    /// Passes the progress of the message `id` in some queues to [`Subscriber::track`].
    pub(super) fn track<'a>(
        &mut self,
        id: MessageId,
        queues: impl Iterator<Item = (&'a Group, Option<&'a Progress>)>,
    ) {
        for (queue, progress) in queues {
            self.subscribers.get_mut(queue).into_iter().for_each(|one| one.track(id, progress));
        }
    }

    /// Prepares the questions of the queues that cross an air gap. `next` is the outbox's next sequence.
    pub(super) fn review_carried(&mut self, next: u64, cx: LogContext<'_>) {
        self.has_new_subscriber = false;
        let queues = self.subscribers.keys().filter(|queue| !lacks_subscription(queue));
        let asked = queues.filter_map(|queue| Some((queue, self.asked_for(queue, cx.routes)?)));
        let carried = asked.filter(|(_, via)| is_carried(via, cx));
        let carried: Vec<(Group, Group)> =
            carried.map(|(queue, via)| (queue.clone(), via)).collect();

        // The loss of a message may show only with the trip after its confirmation.
        let gaps = carried.iter().filter_map(|(_, via)| cx.routes.gap(via));
        let trips = gaps.map(|gap| gap.expect.unwrap_or(DEFAULT_TRIP).saturating_mul(2));
        self.two_trips = trips.max().unwrap_or(Duration::ZERO);

        let mut needs_survey = false;
        let can_ask = !carried.is_empty() && cx.routes.all_read_envelopes();
        self.subscribers.values_mut().for_each(|one| one.is_asked = false);
        for (queue, via) in carried {
            let Some(subscriber) = self.subscribers.get_mut(&queue) else { continue };
            subscriber.is_asked = can_ask && queue == via;
            let position = &mut subscriber.position;
            if subscriber.recorded.is_none() {
                subscriber.recorded = Some(IdSet::default());
                needs_survey |= position.inbox.is_some();
            }
            // The first round of a removed group begins when it returns, and its inbox is known.
            if position.round.is_none()
                && (queue == via || position.inbox.is_some() || self.inboxes.has(&queue))
            {
                // Several logs may ask one inbox, and each must find its own answer.
                let unique = format!("{} {next} {:?}", cx.routes.router().me, self.name);
                let digest = Digest::of(unique.as_bytes());
                position.round = digest.as_bytes().first_chunk().copied().map(u64::from_be_bytes);
                // The inbox may be restored before its first answer. But a site that can't answer may run an old version for long.
                if position.inbox.is_none() && (queue.site.is_none() || can_ask) {
                    position.inbox = self.inboxes.name(&queue);
                }
                subscriber.has_new_position = true;
                self.write_within(RESULT_DELAY);
            }
        }
        if needs_survey {
            // An order that waits may be the one that precedes the questions. A survey changes nothing, so it can go first.
            self.plan_first(Purpose::Survey);
        }
    }

    /// Whether the inventory `theirs` leaves it open which inbox has the messages of `queue` that it confirms.
    fn awaits_answer(&self, queue: &Group, theirs: &[Holding]) -> bool {
        let Some(Subscriber { position, is_asked, .. }) = self.subscribers.get(queue) else {
            return false;
        };
        let Some(round) = position.round else { return true };

        let declared = self.inboxes.name(queue);
        let is_new =
            !position.earlier.is_empty() || (declared.is_some() && declared != position.inbox);
        *is_asked && is_new && CarriedAnswer::find(theirs, queue, round).is_none()
    }

    /// Whether `queue` has had the inbox that it has in `theirs` for all its unconfirmed messages.
    fn has_same_inbox(&self, queue: &Group, theirs: &[Holding]) -> bool {
        let asked = self.subscribers.get(queue).filter(|one| one.is_asked);
        let Some(Subscriber { position, .. }) = asked else { return false };
        let answer = position.round.and_then(|round| CarriedAnswer::find(theirs, queue, round));
        position.inbox.is_some()
            && position.earlier.is_empty()
            && answer.map_or(self.inboxes.has(queue), |answer| answer.inbox == position.inbox)
    }

    /// Records the messages of `queue` that an inventory has `confirmed`, and begins a catch-up if its answer shows a loss.
    fn hear_inventory(&mut self, queue: &Group, theirs: &[Holding], confirmed: &[Confirmed]) {
        let Some(position) = self.subscribers.get(queue).map(|one| &one.position) else { return };
        let answer = position.round.and_then(|round| CarriedAnswer::find(theirs, queue, round));
        let mut answer = answer.unwrap_or_else(|| CarriedAnswer {
            inbox: position.inbox.clone(),
            unchecked: position.unchecked,
            ..CarriedAnswer::default()
        });
        let is_new_inbox = answer.inbox != position.inbox;
        if is_new_inbox {
            self.hear_inbox(queue, answer.inbox.as_deref().unwrap_or_default());
        }

        let Some(subscriber) = self.subscribers.get_mut(queue) else { return };
        let position = &mut subscriber.position;
        subscriber.has_new_position |= position.unchecked != answer.unchecked;
        position.unchecked = answer.unchecked;
        if is_new_inbox {
            position.earlier = answer.absent.clone();
        }
        if confirmed.is_empty() && answer.lost.is_empty() {
            return;
        }

        // Messages that were handled before the subscriber had this inbox are not in it, and must never be sent again.
        let has_earlier = is_new_inbox && confirmed.iter().any(|it| answer.lacks(it.link.key.id()));
        // Only the order within each subject is known.
        let since = confirmed.iter().map(|it| it.link.since).max().unwrap_or(0);
        let rank = position.next_rank(since);
        let last_rank = position.next_rank(since);
        for Confirmed { link, is_last } in confirmed {
            let id = link.key.id();
            let may_be_earlier = position.earlier.remove(id) || has_earlier;
            let inbox =
                answer.inbox.clone().filter(|_| !may_be_earlier || answer.present.contains(id));
            if inbox.is_some() && answer.lacks(id) {
                answer.lost.insert(id);
            }
            let mut handled = link.progress(State::Handled, 0, inbox.unwrap_or_default());
            handled.since = if *is_last { last_rank } else { rank };
            self.changes.set(&link.key, queue.clone(), Some(handled));
        }

        // If the line returns, its first delivery or probe checks the inbox.
        subscriber.has_new_position |= position.acknowledged_unchecked(answer.inbox.as_deref());
        if !answer.lost.is_empty() && subscriber.probe.begin() {
            let catch_up = CatchUp::of_lost(queue.clone(), answer.lost);
            self.jobs.push_back(Job::new(Purpose::CatchUp(Box::new(catch_up))));
        }
        self.write_within(RESULT_DELAY);
    }
}

impl Outbox {
    /// The names and positions of the logs' questions for the other end of the route of `site`. They cover the results that are
    /// written, so [`Order::Record`](super::Order::Record) should come first.
    pub fn log_questions(&self, site: &CellName, routes: &dyn Routes) -> Vec<(String, Vec<u8>)> {
        let logs = self.logs.open.values().filter(|_| routes.all_read_envelopes());
        let queues = logs.flat_map(|log| log.subscribers.keys().map(move |queue| (log, queue)));
        queues
            .filter_map(|(log, queue)| self.question_of(log, queue, site, routes)?.holding())
            .collect()
    }

    /// The logs for which an inventory may have results.
    pub fn logs_across_gaps(&self) -> Vec<LogName> {
        let may_cross = |log: &&Log| {
            !log.reading.has_caught_up
                || log.subscribers.values().any(|one| one.position.round.is_some())
        };
        self.logs.open.values().filter(may_cross).map(|log| log.name.clone()).collect()
    }

    /// The copies that an inventory must not confirm yet, since their log could not record the inbox that has them. They are
    /// confirmed when it is read again, or by the next one.
    pub(in crate::outbox) fn unconfirmable(
        &self,
        key: &QueueKey,
        theirs: &[Holding],
    ) -> BTreeSet<u64> {
        let is_opening = self.logs.open.values().any(|log| !log.reading.has_caught_up);
        let awaiting = self.logs.open.values().filter(|log| log.awaits_answer(&key.group, theirs));
        let awaiting: BTreeSet<LogId> = awaiting.map(|log| log.id).collect();
        let is_early = |sequence: &u64| match self.logs.links.get(*sequence) {
            Some(link) => awaiting.contains(&link.log),
            None => is_opening && self.copies.id_of(*sequence).is_some(),
        };
        let held = self.queues.get(key).into_iter();
        held.flat_map(|held| held.sequences().chain(held.set_aside())).filter(is_early).collect()
    }

    /// Tells the messages of `queue` that are sent again if `theirs` confirms them although their inbox lacks them.
    pub(in crate::outbox) fn checked_by_inbox(
        &self,
        queue: &Group,
        theirs: &[Holding],
    ) -> impl Fn(u64) -> bool {
        let checking = self.logs.open.values().filter(|log| log.has_same_inbox(queue, theirs));
        let checking: BTreeSet<LogId> = checking.map(|log| log.id).collect();
        move |sequence| self.logs.links.get(sequence).is_some_and(|it| checking.contains(&it.log))
    }

    /// Records the answers among `theirs`, and the messages that the same inventory has `settled`.
    pub(in crate::outbox) fn log_confirmed(&mut self, theirs: &[Holding], settled: &[Action]) {
        let mut confirmed: BTreeMap<(LogId, Group), Vec<Confirmed>> = BTreeMap::new();
        let mut subjects = BTreeSet::new();
        for action in settled.iter().rev() {
            let Action::Settle { group, sequence, how } = action else { continue };
            if *how != Settled::Handled {
                self.log_settled(*sequence, group, how);
                continue;
            }

            let queue = self.queues.get(&QueueKey::own(group.clone()));
            let subject = queue.and_then(|queue| queue.subject(*sequence));
            let Some((_, link)) = self.detach(*sequence, group) else { continue };
            // One that was parked has left its queue, and was retried at an unknown time.
            let is_last = subject.is_none_or(|subject| subjects.insert((link.log, group, subject)));
            let all = confirmed.entry((link.log, group.clone())).or_default();
            all.push(Confirmed { link: link.clone(), is_last });
        }

        for log in self.logs.open.values_mut() {
            for queue in log.subscribers.keys().cloned().collect::<Vec<_>>() {
                let own = confirmed.remove(&(log.id, queue.clone())).unwrap_or_default();
                log.hear_inventory(&queue, theirs, &own);
            }
        }
    }

    /// The question of `log` about `queue`, if its inbox is on the route of `site` and there is anything to ask.
    fn question_of(
        &self,
        log: &Log,
        queue: &Group,
        site: &CellName,
        routes: &dyn Routes,
    ) -> Option<CarriedQuestion> {
        let Subscriber { position, recorded, .. } = log.subscribers.get(queue)?;
        let via = log.asked_for(queue, routes)?;
        if routes.gap(&via).is_none_or(|gap| gap.site != *site) && !routes.needs_line_of(site, &via)
        {
            return None;
        }

        let held = self.queues.get(&QueueKey::own(queue.clone()));
        let held = held.into_iter().flat_map(|held| held.sequences().chain(held.set_aside()));
        let links = held.filter_map(|sequence| self.logs.links.get(sequence));
        let own = links.filter(|link| link.log == log.id).take(MAX_WAITING);
        let waiting: IdSet = own.map(|link| link.key.id()).collect();
        let marks: IdSet = position.marks().collect();
        let recorded = recorded.as_ref()?;
        if waiting.is_empty() && marks.is_empty() && recorded.is_empty() {
            return None;
        }

        let (recorded, unchecked) = recorded.part(position.unchecked, MAX_RUNS);
        let asked = [&marks, &waiting, &recorded].into_iter().flat_map(IdSet::run_starts);
        let inherited = log.inherited.about(asked);
        Some(CarriedQuestion {
            queue: queue.clone(),
            round: position.round?,
            via,
            outbox: log.outbox,
            inherited,
            inbox: position.inbox.clone(),
            marks,
            formerly: log.other_names(queue),
            waiting,
            recorded,
            unchecked,
        })
    }
}
