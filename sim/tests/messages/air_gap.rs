//! An air gap between the senders and the subscribers, and the stick that crosses it.
//!
//! The subscribers' node has an outbox too, which takes the frames and delivers them. Any step can fall between two legs of a trip,
//! so frames, questions and answers arrive after changes and restores at either end.

use std::time::Duration;

use rand::RngExt as _;
use wattle_contracts::bundle::{CargoKind, Holding};
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_mesh_core::outbox::{
    Action, Batch, CarriedMessage, CopiedMessage, Inquiry, Intake, Order, PackRequest, Routes as _,
    SendOutcome, Sending, unanswered_groups,
};
use wattle_sim::rng::Seeded;

use crate::app::{Reader, Takes};
use crate::network::{RECEIVER, Stage};
use crate::{Mutant, Run};

/// The index of the sender on the subscribers' node.
pub(crate) const CARRIER: usize = 2;

pub(crate) struct AirGap {
    /// Whether the ship sometimes has a line.
    pub(crate) has_line: bool,
    next_leg: usize,
    /// The bundle for the office, with its questions, and the one for the ship.
    to_office: Option<(Vec<Batch>, Vec<Holding>)>,
    to_ship: Option<Vec<Holding>>,
    /// The last inventory that each end has taken.
    at_office: Vec<Holding>,
    at_ship: Vec<Holding>,
}

impl AirGap {
    pub(crate) fn draw(rng: &mut Seeded) -> Self {
        Self {
            has_line: rng.random_bool(0.3),
            next_leg: 0,
            to_office: None,
            to_ship: None,
            at_office: Vec::new(),
            at_ship: Vec::new(),
        }
    }
}

pub(crate) fn ship() -> CellName {
    "ship".parse().unwrap()
}

fn holdings(node: NodeId, all: Vec<(String, Vec<u8>)>) -> Vec<Holding> {
    let holding = |(name, position)| Holding { kind: CargoKind::MESSAGES, node, name, position };
    all.into_iter().map(holding).collect()
}

impl Run {
    /// Carries the stick for some `legs`, of which a trip has four. One that fails is left out, as if its bundle were lost.
    pub(crate) fn carry(&mut self, legs: usize) {
        let all =
            [Self::pack_at_ship, Self::take_at_office, Self::pack_at_office, Self::take_at_ship];
        for _ in 0..legs {
            let Some(gap) = &mut self.air_gap else { return };
            let leg = all[gap.next_leg % all.len()];
            gap.next_leg += 1;
            if !self.fails() {
                leg(self);
            }
            let turns = self.rng.random_range(0..20);
            self.pass(turns, Duration::from_millis(100));
        }
    }

    fn stick(&mut self) -> &mut AirGap {
        self.air_gap.as_mut().unwrap()
    }

    fn pack_at_ship(&mut self) {
        self.confirm();
        let questions = self.with_context(self.leader, |outbox, _, view, _| {
            holdings(view.me, outbox.log_questions(&ship(), view))
        });
        self.note(format!(
            "the ship asks {:?}",
            Vec::from_iter(questions.iter().map(|it| &it.name))
        ));
        let frames = [0, 1].map(|index| self.frames_of(index)).concat();
        self.stick().to_office = Some((frames, questions));
    }

    fn frames_of(&mut self, index: usize) -> Vec<Batch> {
        let theirs = self.stick().at_ship.clone();
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let (mut packing, must_wait) = self.with_context(index, |outbox, cx, view, out| {
            let request = PackRequest {
                me: view.me,
                key: &key,
                site: &ship(),
                theirs: &theirs,
                one_way: None,
            };
            let packing = outbox.begin_packing(cx.time, request, view, &mut out.actions);
            (packing, out.actions.iter().any(|it| matches!(it, Action::Settle { .. })))
        });
        if must_wait && !self.await_settled(index) {
            return Vec::new();
        }

        let mut frames = Vec::new();
        while let Some(draft) = self.with_context(index, |outbox, _, _, out| {
            outbox.next_frame(&mut packing, &mut out.actions)
        }) {
            let disk = &self.senders[index].disk;
            let bodies = draft.sequences().iter().map(|it| disk.bodies.get(it).cloned()).collect();
            let packed: Vec<_> =
                draft.sequences().iter().filter_map(|it| Some((disk.number(*it)?, *it))).collect();
            let frame = self.with_context(index, |outbox, _, _, out| {
                outbox.finish_frame(&mut packing, draft, bodies, &mut out.actions)
            });
            self.note(format!("sender {index} packs for {}: {packed:?}", frame.stream.group));
            frames.push(frame);
        }
        frames
    }

    fn take_at_office(&mut self) {
        let Some((frames, questions)) = self.stick().to_office.take() else { return };
        self.stick().at_office = questions;
        for frame in frames {
            let (taken, intake) = self.with_context(CARRIER, |outbox, cx, view, _| {
                (cx.time, outbox.take(cx.time, &ship(), frame, view.router()))
            });
            let Ok(Intake { stream, messages, row, problems }) = intake else { continue };
            let sequences: Vec<_> =
                messages.iter().map(|(own, _, it)| (it.sequence, *own)).collect();
            self.note(format!("the office takes for {}: {sequences:?} {problems:?}", stream.group));

            let carrier = &mut self.senders[CARRIER];
            for (sequence, origin, CarriedMessage { subject, through, body, .. }) in messages {
                let groups = [stream.group.clone()].into();
                let copy =
                    CopiedMessage { sequence, subject, body: body.into(), taken, through, groups };
                carrier.disk.keep_carried(copy, Some(origin));
            }
            carrier.disk.save(row);
            carrier.outbox.taken(&stream, true);
        }
    }

    fn pack_at_office(&mut self) {
        let mut all = self.senders[CARRIER].outbox.holdings(&ship());
        for mut inquiry in Inquiry::all_in(&self.stick().at_office.clone()) {
            while let Some(sending) = self.with_context(CARRIER, |_, _, view, _| inquiry.next(view))
                && !self.fails()
            {
                let outcome = self.ask_inbox(&sending);
                self.note(format!("the office asks {}: {outcome:?}", sending.group));
                inquiry.answered(outcome);
            }
            all.extend(inquiry.finish().filter(|_| !self.is(Mutant::NeverAnswers)));
        }
        self.note("the office packs".into());
        self.stick().to_ship = Some(holdings(RECEIVER, all));
    }

    fn ask_inbox(&mut self, sending: &Sending) -> SendOutcome {
        let mut stage = Stage::Planned;
        loop {
            stage = match stage {
                Stage::Planned => self.load_bodies(CARRIER, sending),
                Stage::Sent(delivery) => self.begin_handling(*delivery),
                Stage::Handling(handling) => self.handle_next(handling),
                Stage::Ended(outcome) => return outcome,
            };
        }
    }

    fn take_at_ship(&mut self) {
        let Some(inventory) = self.stick().to_ship.take() else { return };
        self.note("the ship takes the answer".into());
        self.stick().at_ship = inventory;
        self.confirm();
    }

    fn confirm(&mut self) {
        let theirs = self.stick().at_ship.clone();
        self.order(&Order::Record);
        for index in 0..CARRIER {
            self.with_context(index, |outbox, _, view, out| {
                outbox.confirm(view.me, &theirs, view, &mut out.actions)
            });
        }
        self.order(&Order::Record);
    }
}

#[test]
fn only_an_inbox_that_should_have_messages_is_missed_among_the_answers() {
    let mut run = Run::across_air_gap(0, None);
    run.fault_rate = 0.0;
    run.older = None;
    run.plan.takes = [Takes::All; 3];
    run.plan.takes[Reader::Warehouse as usize] = Takes::Removed;
    run.declared = run.plan.declare();
    run.open_log();
    run.sell(1..2, 0, true);
    for _ in 0..4 {
        run.pass(30, Duration::from_millis(100));
        run.carry(4);
    }

    let questions = run.stick().at_office.clone();
    let answers = run.stick().at_ship.clone();
    let books = run.plan.group(Reader::Office);
    run.with_context(CARRIER, |_, _, view, _| {
        assert_eq!(unanswered_groups(&questions, &answers, view), [].into());
        assert_eq!(unanswered_groups(&questions, &[], view), [books].into());
    });
}
