//! Follows an inbox across an air gap.
//!
//! No delivery can name the heads there. So a log puts a question into its site's inventory, the other end asks the inbox,
//! and its own inventory has the answer. If the inbox lacks a head, the log sends all retained messages again, since a further
//! question would cost another trip. The inbox skips those that it has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::CellName;
use wattle_contracts::message::{FromLog, Group, MessageId, MessageIds};
use wattle_contracts::wire;

use super::catch_up::{Answer, CatchUp, QUESTION_SIZE, named_inbox, question};
use super::jobs::{Job, Purpose};
use super::store::{Progress, State};
use super::{Log, LogContext, LogId, LogOutput, RESULT_DELAY, Routes};
use crate::outbox::status::DEFAULT_TRIP;
use crate::outbox::{Action, Outbox, QueueKey, Reach, SendOutcome, Sending, Settled};

/// The beginnings of the names of the two kinds of holdings.
const QUESTION: &str = "question ";
const ANSWER: &str = "answer ";

/// Number of waiting messages in a question. They show whether the subscriber had its inbox when it handled them.
const WITNESSES: usize = 64;

/// Maximum number of heads that one inventory adds: the last confirmed message of each subject.
const MAX_NEW_HEADS: usize = 256;

/// A log's question for an inbox at the other end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CarriedQuestion {
    /// The name of its holding, without the kind.
    name: String,
    queue: Group,
    /// The queue whose subscriber is asked.
    via: Group,
    /// The inbox that the log knows of.
    pub inbox: Option<String>,
    ids: MessageIds,
}

/// The holding that answers it.
#[derive(Debug, Serialize, Deserialize)]
struct CarriedAnswer {
    inbox: Option<String>,
    present: MessageIds,
    lacking: MessageIds,
}

impl CarriedAnswer {
    /// Joins the answers of one name. Each node of the other end gives one to each log of that name, such as that on each till.
    /// If they disagree, a needless resend does no harm.
    fn merge(mut all: Vec<Self>) -> Option<Self> {
        let inbox = all.iter().max_by_key(|one| one.lacking.iter().count())?.inbox.clone();
        all.retain(|one| one.inbox == inbox);

        let lacking: BTreeSet<MessageId> = all.iter().flat_map(|one| one.lacking.iter()).collect();
        let present: BTreeSet<MessageId> = all.iter().flat_map(|one| one.present.iter()).collect();
        let present = present.difference(&lacking).copied().collect();
        Some(Self { inbox, present, lacking: lacking.into_iter().collect() })
    }
}

/// Whether a holding of messages is a question or an answer, and no position in a stream.
pub fn is_log_holding(holding: &Holding) -> bool {
    holding.name.starts_with(QUESTION) || holding.name.starts_with(ANSWER)
}

impl CarriedQuestion {
    /// The questions among the holdings of the other end.
    pub fn all_in(theirs: &[Holding]) -> impl Iterator<Item = Self> {
        let questions = theirs
            .iter()
            .filter(|one| one.kind == CargoKind::MESSAGES && one.name.starts_with(QUESTION));
        questions.filter_map(|one| Some(wire::decode_first(&one.position).ok()?.0))
    }

    /// The delivery that asks the inbox, if a node can be asked. Its result goes to [`CarriedQuestion::answer`].
    pub fn sending(&self, reach: &dyn Reach) -> Option<Sending> {
        let log = FromLog {
            inbox: self.inbox.clone(),
            after: self.ids.clone(),
            question: Some(self.queue.clone()),
            ..FromLog::default()
        };
        question(LogId::NONE, &self.via, log, reach)
    }

    /// The name and the position of the answer. Without one, [`CarriedQuestion::inbox`] may have changed, and the question is
    /// worth asking again.
    pub fn answer(&mut self, outcome: SendOutcome) -> Option<(String, Vec<u8>)> {
        let all = match Answer::read(&self.ids, outcome)? {
            Answer::Has(all) if self.inbox.is_some() => all,
            Answer::Has(_) => Vec::new(),
            Answer::OtherInbox(inbox) => {
                self.inbox = named_inbox(&inbox);
                return None;
            }
        };
        let those =
            |wanted| all.iter().filter(|(_, has)| *has == wanted).map(|(id, _)| *id).collect();
        let answer = CarriedAnswer {
            inbox: self.inbox.clone(),
            present: those(true),
            lacking: those(false),
        };
        Some((format!("{ANSWER}{}", self.name), wire::encode(&answer).ok()?))
    }
}

impl Log {
    /// The least time for which messages are retained by default. The loss of one shows only with the trip after its confirmation.
    pub(super) fn review_trips(&mut self, cx: LogContext<'_>) {
        let gaps = self.subscribers.keys().filter_map(|queue| cx.routes.gap(queue));
        let trips = gaps.map(|gap| gap.expect.unwrap_or(DEFAULT_TRIP).saturating_mul(2));
        self.two_trips = trips.max().unwrap_or(Duration::ZERO);
    }

    /// The name of the question for `queue`. The route tells the site.
    fn question_name(&self, queue: &Group) -> String {
        format!("{} {} {queue}", self.name.store, self.name.database)
    }
}

impl Outbox {
    /// The names and positions of the logs' questions for the other end of the route of `site`.
    pub fn log_questions(&self, site: &CellName, routes: &dyn Routes) -> Vec<(String, Vec<u8>)> {
        let mut all = Vec::new();
        for log in self.logs.open.values().filter(|_| routes.all_read_envelopes()) {
            for (queue, subscriber) in &log.subscribers {
                let Some(via) = log.asked_for(queue, routes) else { continue };
                if routes.gap(&via).is_none_or(|gap| gap.site != *site)
                    && !routes.needs_line_of(site, &via)
                {
                    continue;
                }

                let waiting = self
                    .queues
                    .get(&QueueKey::own(queue.clone()))
                    .into_iter()
                    .flat_map(|it| it.sequences());
                let waiting = waiting.filter_map(|sequence| self.logs.links.get(sequence));
                let witnesses = waiting
                    .filter(|link| link.log == log.id)
                    .map(|link| link.key.id())
                    .take(WITNESSES);
                let position = &subscriber.position;
                let ids = witnesses.chain(position.marks()).chain(position.heads().iter().copied());
                let question = CarriedQuestion {
                    name: log.question_name(queue),
                    queue: queue.clone(),
                    via,
                    inbox: position.inbox.clone(),
                    ids: ids.take(QUESTION_SIZE).collect(),
                };
                if question.ids.iter().next().is_some() {
                    all.extend(
                        wire::encode(&question)
                            .map(|it| (format!("{QUESTION}{}", question.name), it)),
                    );
                }
            }
        }
        all
    }

    /// Records the answers among `theirs`, and the messages that the same inventory has `confirmed`.
    pub(in crate::outbox) fn log_confirmed(&mut self, theirs: &[Holding], confirmed: &[Action]) {
        let mut handled: BTreeMap<(LogId, Group), Vec<u64>> = BTreeMap::new();
        for action in confirmed {
            if let Action::Settle { group, sequence, how: Settled::Handled } = action
                && let Some(link) = self.logs.links.get(*sequence)
            {
                handled.entry((link.log, group.clone())).or_default().push(*sequence);
            }
        }

        for id in self.logs.open.keys().copied().collect::<Vec<_>>() {
            self.with_log(id, &mut LogOutput::default(), |outbox, log, _| {
                for queue in log.subscribers.keys().cloned().collect::<Vec<_>>() {
                    let name = format!("{ANSWER}{}", log.question_name(&queue));
                    let answers = theirs
                        .iter()
                        .filter(|one| one.kind == CargoKind::MESSAGES && one.name == name);
                    let answers = answers
                        .filter_map(|one| wire::decode_first::<CarriedAnswer>(&one.position).ok());
                    let answer = CarriedAnswer::merge(answers.map(|(answer, _)| answer).collect());
                    let handled = handled.remove(&(id, queue.clone())).unwrap_or_default();
                    outbox.hear_answer(log, &queue, answer, &handled);
                }
            });
        }
    }

    fn hear_answer(
        &mut self,
        log: &mut Log,
        queue: &Group,
        answer: Option<CarriedAnswer>,
        handled: &[u64],
    ) {
        let known = log.subscribers.get(queue).and_then(|one| one.position.inbox.clone());
        let CarriedAnswer { inbox, present, lacking } = answer.unwrap_or_else(|| CarriedAnswer {
            inbox: known.clone(),
            present: MessageIds::default(),
            lacking: MessageIds::default(),
        });
        if inbox != known {
            log.hear_inbox(queue, inbox.as_deref().unwrap_or_default());
        }
        let Some(inbox) = inbox else { return };

        // Messages that were handled before the subscriber had this inbox are not in it, and must never be sent again.
        let ids: Vec<MessageId> =
            handled.iter().filter_map(|it| Some(self.logs.links.get(*it)?.key.id())).collect();
        let is_witnessed = present.iter().any(|id| ids.contains(&id))
            && !lacking.iter().any(|id| ids.contains(&id));
        let is_known = known.as_ref() == Some(&inbox);
        let mut last = BTreeMap::new();
        for sequence in handled {
            let Some(link) = self.logs.links.get(*sequence).cloned() else { continue };
            if is_known || is_witnessed || present.iter().any(|id| id == link.key.id()) {
                let note = inbox.clone();
                let position = log.subscribers.get_mut(queue).map(|one| &mut one.position);
                let since = position.map_or(link.since, |it| it.next_rank(link.since));
                let progress =
                    Progress { state: State::Handled, attempts: 0, note, since, seen: link.seen };
                log.changes.set(&link.key, queue.clone(), Some(progress));
                log.write_within(RESULT_DELAY);
                // The outbox is settling it, which would record it again without the inbox.
                self.withdraw(*sequence, queue, &mut LogOutput::default());
                let subject = self
                    .queues
                    .get(&QueueKey::own(queue.clone()))
                    .and_then(|it| it.subject(*sequence));
                last.insert(subject, (link.key.position, link.key.id()));
            }
        }

        let Some(subscriber) = log.subscribers.get_mut(queue) else { return };
        let mut heads: Vec<(i64, MessageId)> = last.into_values().collect();
        heads.sort_unstable();
        // A new head may be a duplicate, which vouches for nothing. So earlier heads stay for as long as there is room.
        let earlier = subscriber.position.heads();
        let oldest = earlier.iter().copied().take(earlier.len().saturating_sub(MAX_NEW_HEADS));
        let after = oldest.filter(|head| present.iter().any(|id| id == *head)).collect();
        let vouched = FromLog { inbox: Some(inbox), after, ..FromLog::default() };
        for (_, head) in heads.into_iter().rev().take(MAX_NEW_HEADS).rev() {
            subscriber.has_new_position |= subscriber.position.acknowledged(head, &vouched);
        }

        let position = &subscriber.position;
        let is_lost = |id: &MessageId| {
            position.heads().contains(id) || position.marks().any(|mark| mark == *id)
        };
        let lost: Vec<MessageId> = lacking.iter().filter(is_lost).collect();
        if !lost.is_empty() && subscriber.probe.begin() {
            let heads = lost.iter().copied().filter(|id| position.heads().contains(id)).collect();
            let catch_up = CatchUp::unasked(queue.clone(), lost, heads);
            log.jobs.push_back(Job::new(Purpose::CatchUp(Box::new(catch_up))));
        }
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::id::NodeId;

    use super::*;

    fn ids(sequences: &[u64]) -> MessageIds {
        let publisher = NodeId::from_bytes([1; 32]);
        sequences.iter().map(|&sequence| MessageId { publisher, sequence }).collect()
    }

    #[test]
    fn the_answers_to_all_logs_of_one_name_count() {
        let answer = |present: &[u64], lacking: &[u64]| CarriedAnswer {
            inbox: Some("chain/books".into()),
            present: ids(present),
            lacking: ids(lacking),
        };
        let all = vec![answer(&[1], &[2]), answer(&[11], &[12, 13]), answer(&[1, 2], &[])];
        let merged = CarriedAnswer::merge(all).unwrap();
        assert_eq!((merged.present, merged.lacking), (ids(&[1, 11]), ids(&[2, 12, 13])));
    }
}
