//! A log's question in an inventory, and the other end's answer to it.

use std::collections::BTreeSet;

use rand::Rng;
use rand::seq::SliceRandom as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::CellName;
use wattle_contracts::message::{FromLog, Group, InheritedIds, MessageId, MessageIds, OutboxTag};
use wattle_contracts::wire;

use super::IdSet;
use crate::outbox::log::LogId;
use crate::outbox::log::catch_up::{Answer, QUESTION_SIZE, named_inbox, question};
use crate::outbox::{Reach, Routes, SendOutcome, Sending};

/// The beginnings of the names of the two kinds of holdings. The queue and the round follow.
const QUESTION: &str = "question ";
const ANSWER: &str = "answer ";

/// Maximum total size of the questions and answers in an inventory, in bytes. A whole inventory must stay below 4 MiB.
const MAX_BYTES: u64 = 1 << 20;

/// A log's question for an inbox at the other end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CarriedQuestion {
    pub(super) queue: Group,
    pub(super) round: u64,
    /// The queue whose subscriber is asked.
    pub(super) via: Group,
    /// See [`FromLog::outbox`].
    pub(super) outbox: Option<OutboxTag>,
    /// See [`FromLog::inherited`].
    pub(super) inherited: InheritedIds,
    /// The inbox that the log knows of.
    pub(super) inbox: Option<String>,
    /// The marks of the messages that the log has deleted, and the other groups under which they count.
    pub(super) marks: IdSet,
    pub(super) formerly: Vec<Group>,
    /// The messages that are not confirmed yet.
    pub(super) waiting: IdSet,
    /// The retained messages that the inbox has recorded, and the first one for which there was no room.
    pub(super) recorded: IdSet,
    pub(super) unchecked: Option<MessageId>,
}

/// The holding that answers it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CarriedAnswer {
    pub(super) inbox: Option<String>,
    /// The waiting messages that the inbox has, and those that it lacks.
    pub(super) present: IdSet,
    pub(super) absent: IdSet,
    /// The marks and the recorded messages that it lacks.
    pub(super) lost: IdSet,
    /// The recorded message with which the next question should begin.
    pub(super) unchecked: Option<MessageId>,
}

/// Puts a question from an inventory to an inbox, one page at a time.
///
/// The driver sends each [`Inquiry::next`], and reports its result. It must limit the time, since a question can be of any length.
#[derive(Debug)]
pub struct Inquiry {
    /// The part that is not answered yet.
    rest: CarriedQuestion,
    /// `None` until the inbox has responded.
    answer: Option<CarriedAnswer>,
    is_over: bool,
}

/// One of the sets of a question.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topic {
    Marks,
    Waiting,
    Recorded,
}

impl CarriedQuestion {
    /// The name and the position of its holding.
    pub(super) fn holding(&self) -> Option<(String, Vec<u8>)> {
        Some((name(QUESTION, &self.queue, self.round), wire::encode(self).ok()?))
    }

    fn all_in(holdings: &[Holding]) -> impl Iterator<Item = Self> {
        holdings.iter().filter(|one| one.name.starts_with(QUESTION)).filter_map(decode)
    }

    fn answer_name(&self) -> String {
        name(ANSWER, &self.queue, self.round)
    }

    /// The next ids to ask for.
    fn page(&self) -> (Topic, MessageIds) {
        let (topic, ids) = if !self.marks.is_empty() {
            (Topic::Marks, &self.marks)
        } else if !self.waiting.is_empty() {
            (Topic::Waiting, &self.waiting)
        } else {
            (Topic::Recorded, &self.recorded)
        };
        (topic, ids.iter().take(QUESTION_SIZE).collect())
    }
}

impl CarriedAnswer {
    /// Joins the answers for one `round` of `queue`. Each node of the other end gives one, at its own time.
    pub(super) fn find(holdings: &[Holding], queue: &Group, round: u64) -> Option<Self> {
        let name = name(ANSWER, queue, round);
        let mut all = holdings.iter().filter(|one| one.name == name).filter_map(decode::<Self>);
        let mut joined = all.next()?;
        for other in all {
            // They disagree only during an update, and the next question has all ids again.
            if other.inbox == joined.inbox {
                joined.present.insert_all(&other.present);
                joined.absent.insert_all(&other.absent);
                joined.lost.insert_all(&other.lost);
                joined.unchecked = joined.unchecked.zip(other.unchecked).map(|(a, b)| a.max(b));
            }
        }
        Some(joined)
    }

    /// Whether the inbox lacks a waiting message. One node may have asked before another had delivered it.
    pub(super) fn lacks(&self, id: MessageId) -> bool {
        self.absent.contains(id) && !self.present.contains(id)
    }
}

impl Inquiry {
    /// One for each question among the holdings of the other end.
    pub fn all_in(theirs: &[Holding]) -> impl Iterator<Item = Self> {
        CarriedQuestion::all_in(theirs).map(|rest| Self { rest, answer: None, is_over: false })
    }

    /// The group that is asked.
    pub fn group(&self) -> &Group {
        &self.rest.via
    }

    /// The next delivery, unless it is over or no node can be asked. Its result goes to [`Inquiry::answered`].
    pub fn next(&self, reach: &dyn Reach) -> Option<Sending> {
        if self.is_over {
            return None;
        }

        let (topic, after) = self.rest.page();
        let log = FromLog {
            outbox: self.rest.outbox,
            inherited: self.rest.inherited.about(after.iter()),
            inbox: self.rest.inbox.clone(),
            after,
            question: Some(self.rest.queue.clone()),
            formerly: if topic == Topic::Marks { self.rest.formerly.clone() } else { Vec::new() },
            ..FromLog::default()
        };
        question(LogId::NONE, &self.rest.via, log, reach)
    }

    /// Handles the result of the last delivery.
    pub fn answered(&mut self, outcome: SendOutcome) {
        let (topic, ids) = self.rest.page();
        match Answer::read(&ids, outcome) {
            Some(Answer::Has(all)) => self.note(topic, all),
            // The inbox of another group says nothing about a former one.
            Some(Answer::OtherInbox(inbox)) if self.rest.queue == self.rest.via => {
                // A new inbox has lost nothing.
                self.rest.inbox = named_inbox(&inbox);
                self.rest.marks = IdSet::default();
                self.rest.recorded = IdSet::default();
                self.rest.unchecked = None;
                self.is_over = self.rest.inbox.is_none();
                self.answer = self.is_over.then(CarriedAnswer::default);
            }
            _ => self.is_over = true,
        }
    }

    /// The name and the position of the holding with the answers so far, if there are any.
    pub fn finish(self) -> Option<(String, Vec<u8>)> {
        let name = self.rest.answer_name();
        let unchecked = self.rest.recorded.iter().next().or(self.rest.unchecked);
        let answer = CarriedAnswer { inbox: self.rest.inbox, unchecked, ..self.answer? };
        Some((name, wire::encode(&answer).ok()?))
    }

    fn note(&mut self, topic: Topic, all: Vec<(MessageId, bool)>) {
        let CarriedQuestion { marks, waiting, recorded, .. } = &mut self.rest;
        let answer = self.answer.get_or_insert_default();
        for (id, has) in all {
            match topic {
                Topic::Marks => marks.remove(id),
                Topic::Waiting => waiting.remove(id),
                Topic::Recorded => recorded.remove(id),
            };
            match (topic, has) {
                (Topic::Waiting, true) => answer.present.insert(id),
                (Topic::Waiting, false) => answer.absent.insert(id),
                (_, false) => answer.lost.insert(id),
                (_, true) => {}
            }
        }
        self.is_over = marks.is_empty() && waiting.is_empty() && recorded.is_empty();
    }
}

/// The holdings of `another` offline site that an office passes on to `site`, whose holdings are `theirs`: the questions for its
/// inboxes, and the answers to its questions.
pub fn relayed_log_holdings(
    another: &[Holding],
    site: &CellName,
    theirs: &[Holding],
    reach: &dyn Reach,
) -> Vec<(String, Vec<u8>)> {
    let is_for_site =
        |it: &CarriedQuestion| reach.gap(&it.via).is_some_and(|gap| gap.site == *site);
    let questions = CarriedQuestion::all_in(another).filter(is_for_site);

    let awaited: BTreeSet<String> =
        CarriedQuestion::all_in(theirs).map(|it| it.answer_name()).collect();
    let answers = another.iter().filter(|one| awaited.contains(&one.name));
    let answers = answers.map(|one| (one.name.clone(), one.position.clone()));
    questions.filter_map(|question| question.holding()).chain(answers).collect()
}

/// The groups on this side of the gap that have not said, in `ours`, whether they still have the messages that `theirs` names.
pub fn unanswered_groups(
    theirs: &[Holding],
    ours: &[Holding],
    routes: &dyn Routes,
) -> BTreeSet<Group> {
    let answered: BTreeSet<&String> = ours.iter().map(|one| &one.name).collect();
    let is_open = |it: &CarriedQuestion| {
        let is_here = routes.gap(&it.via).is_none()
            && routes.router().subscriptions.component(&it.via).is_some();
        let names_handled = !it.recorded.is_empty() || !it.marks.is_empty();
        is_here && it.queue == it.via && names_handled && !answered.contains(&it.answer_name())
    };
    CarriedQuestion::all_in(theirs).filter(is_open).map(|it| it.via).collect()
}

/// Keeps the questions and answers that fit into a quarter of a bundle's `max_size`, and returns whether all do. They are chosen at
/// random, so that each gets its turn.
pub fn fit_log_holdings(
    all: &mut Vec<Holding>,
    max_size: Option<u64>,
    random: &mut impl Rng,
) -> bool {
    let mut room = max_size.map_or(MAX_BYTES, |size| MAX_BYTES.min(size / 4));
    let count = all.len();
    all.shuffle(random);
    all.retain(|one| {
        let size = size_of::<Holding>() + one.name.len() + one.position.len();
        let left = room.checked_sub(size as u64);
        room = left.unwrap_or(room);
        left.is_some()
    });
    all.len() == count
}

/// Whether the holding with this `name` is a question, which confirms nothing.
pub fn is_log_question(name: &str) -> bool {
    name.starts_with(QUESTION)
}

/// The queue of the holding with this `name`, if that is an answer.
pub(in crate::outbox) fn answered_queue(name: &str) -> Option<Group> {
    name.strip_prefix(ANSWER)?.split_once(' ')?.0.parse().ok()
}

fn name(kind: &str, queue: &Group, round: u64) -> String {
    format!("{kind}{queue} {round:x}")
}

fn decode<T: DeserializeOwned>(holding: &Holding) -> Option<T> {
    let position = (holding.kind == CargoKind::MESSAGES).then_some(&holding.position)?;
    Some(wire::decode_first(position).ok()?.0)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;
    use wattle_contracts::id::NodeId;
    use wattle_contracts::message::{DeliveryReply, DeliveryStop};
    use wattle_contracts::wire::reasons::Reason;

    use super::*;

    const NODE: NodeId = NodeId::from_bytes([1; 32]);

    fn id(sequence: u64) -> MessageId {
        MessageId { publisher: NODE, sequence }
    }

    fn holding((name, position): (String, Vec<u8>)) -> Holding {
        Holding { kind: CargoKind::MESSAGES, node: NODE, name, position }
    }

    fn books() -> Group {
        "chain/books".parse().unwrap()
    }

    /// Asks `via` for the mark 1, the recorded messages up to 5000, and the waiting one after them.
    fn inquiry(via: Group) -> Inquiry {
        let question = CarriedQuestion {
            queue: books(),
            round: 7,
            via,
            outbox: None,
            inherited: InheritedIds::default(),
            inbox: Some("chain/books".into()),
            marks: [id(1)].into_iter().collect(),
            formerly: Vec::new(),
            waiting: [id(5001)].into_iter().collect(),
            recorded: (2..=5000).map(id).collect(),
            unchecked: None,
        };
        Inquiry::all_in(&[holding(question.holding().unwrap())]).next().unwrap()
    }

    fn refusal(why: String) -> SendOutcome {
        SendOutcome::Answered(DeliveryReply { handled: 0, stopped: Some(DeliveryStop::Busy(why)) })
    }

    /// The answer of an inbox that `lacks` some sequences, if there is time for that many `pages`.
    fn answer(mut inquiry: Inquiry, lacks: &[u64], pages: usize) -> Holding {
        for _ in 0..pages {
            assert!(!inquiry.is_over);
            let digit = |id: MessageId| if lacks.contains(&id.sequence) { '0' } else { '1' };
            let digits: String = inquiry.rest.page().1.iter().map(digit).collect();
            inquiry.answered(refusal(Reason::InboxBehind.with(digits)));
        }
        holding(inquiry.finish().unwrap())
    }

    #[test]
    fn an_answer_names_what_is_lost_and_where_it_has_stopped() {
        let short = answer(inquiry(books()), &[1, 9, 4000, 5001], 3);
        let found = CarriedAnswer::find(std::slice::from_ref(&short), &books(), 7).unwrap();
        assert!(found.lost.iter().eq([1, 9].map(id)) && found.lacks(id(5001)));
        assert_eq!(found.unchecked, Some(id(2050)));

        let both = [short, answer(inquiry(books()), &[4000], 5)];
        let joined = CarriedAnswer::find(&both, &books(), 7).unwrap();
        assert!(joined.lost.iter().eq([1, 9, 4000].map(id)) && !joined.lacks(id(5001)));
        assert_eq!(joined.unchecked, None);
        assert_eq!(CarriedAnswer::find(&both, &books(), 8), None);
    }

    #[test]
    fn each_holding_gets_its_turn_in_a_small_bundle() {
        let all = ["a", "b", "c"].map(|name| holding((name.into(), vec![0; 1000])));
        let mut random = SmallRng::seed_from_u64(1);
        assert!(fit_log_holdings(&mut all.to_vec(), None, &mut random));

        let mut sent = BTreeSet::new();
        for _ in 0..20 {
            let mut kept = all.to_vec();
            assert!(!fit_log_holdings(&mut kept, Some(6000), &mut random) && kept.len() == 1);
            sent.extend(kept.into_iter().map(|one| one.name));
        }
        assert_eq!(sent.len(), all.len());
    }

    #[test]
    fn another_inbox_has_lost_nothing_and_does_not_answer_for_a_former_group() {
        let [own, former] = [books(), "chain/stock".parse().unwrap()].map(|via| {
            let mut inquiry = inquiry(via);
            inquiry.answered(refusal(Reason::OtherInbox.with("chain/shelves")));
            inquiry
        });
        assert!(former.is_over && former.finish().is_none());

        let found = CarriedAnswer::find(&[answer(own, &[1, 9, 5001], 1)], &books(), 7).unwrap();
        assert_eq!(found.inbox.as_deref(), Some("chain/shelves"));
        assert!(found.lost.is_empty() && found.unchecked.is_none() && found.lacks(id(5001)));
    }
}
