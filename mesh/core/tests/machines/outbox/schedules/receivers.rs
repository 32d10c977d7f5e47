//! The receivers' side of a delivery.

use wattle_contracts::call::{CallError, ErrorKind};

use super::*;

/// A delivery that a receiver is working on.
pub(super) struct Work {
    handling: Handling,
    request: u64,
    from_life: u64,
}

impl World {
    pub(super) fn arrive(&mut self, to: usize, sending: &Sending, request: u64, from_life: u64) {
        let messages = sending.sequences.iter().map(|sequence| (*sequence, Vec::new())).collect();
        let delivery = sending.delivery(PUBLISHER, PUBLISHER, messages);
        let handling = match Handling::begin(at(self.now), delivery, &mut self.receivers[to].inbox)
        {
            Ok(handling) => handling,
            Err(refused) => return self.answer(from_life, request, refused.into()),
        };
        self.made += 1;
        let work = self.made;
        self.receivers[to].works.insert(work, Work { handling, request, from_life });
        self.go_on(to, work);
    }

    /// Begins with the next message that is not known, if there is one.
    fn go_on(&mut self, to: usize, work: u64) {
        let is_available = self.roads.serving.contains(&RECEIVERS[to]);
        let conditions = Conditions { is_awaited: true, is_available };
        let Receiver { inbox, works, life, .. } = &mut self.receivers[to];
        let (life, handling) = (*life, &mut works.get_mut(&work).unwrap().handling);
        let next = loop {
            let next = handling.next(at(self.now), inbox, conditions);
            if next != Next::Repeated {
                break next;
            }
        };
        let Next::Handle(id, _) = next else { return self.end_if_done(to, work) };
        let subject = handling.subject().clone();
        self.check_begin(to, &subject, id.sequence);
        let wait = self.some(20);
        self.after(wait, Event::Handled { to, life, work, sequence: id.sequence });
    }

    fn check_begin(&mut self, to: usize, subject: &Subject, sequence: u64) {
        assert!(!self.remembered[to].contains(&sequence), "{sequence} is given twice to {to}");
        let before = self.given[to].insert(sequence, true);
        assert!(!before.unwrap_or(false), "{sequence} is given to {to} again");
        for before in self.published[subject].range(..sequence) {
            let ended = self.handled.contains(before) || self.parked.contains(before);
            assert!(ended, "{sequence} comes before {before}");
        }
    }

    pub(super) fn handle(&mut self, to: usize, work: u64, sequence: u64) {
        let has_failed = self.poison.contains(&sequence) || self.chance(6);
        let Receiver { inbox, works, life, .. } = &mut self.receivers[to];
        let (life, handling) = (*life, &mut works.get_mut(&work).unwrap().handling);
        if has_failed {
            self.given[to].insert(sequence, false);
            handling.not_handled(&CallError::new(ErrorKind::Trapped, "no"));
        } else {
            let wattle_mesh_core::outbox::Remembered { id, floor, .. } =
                handling.handled(inbox).unwrap();
            assert_eq!(id.sequence, sequence);
            self.doubles += u64::from(!self.handled.insert(sequence));
            // Written in order, and before the answer goes out.
            self.after(3, Event::Remember { to, life, work, sequence, floor });
        }
        self.go_on(to, work);
    }

    pub(super) fn remember(&mut self, to: usize, work: u64, sequence: u64, floor: u64) {
        let Receiver { disk, works, .. } = &mut self.receivers[to];
        disk.floor = disk.floor.max(floor);
        disk.handled.insert(sequence);
        disk.handled = disk.handled.split_off(&disk.floor);
        works.get_mut(&work).unwrap().handling.written(Ok::<_, &str>(()));
        self.remembered[to].insert(sequence);
        self.end_if_done(to, work);
    }

    fn end_if_done(&mut self, to: usize, work: u64) {
        let Receiver { inbox, works, .. } = &mut self.receivers[to];
        if !works[&work].handling.is_done() {
            return;
        }
        let Work { handling, request, from_life } = works.remove(&work).unwrap();
        handling.end(inbox);
        self.answer(from_life, request, handling.reply());
    }

    fn answer(&mut self, life: u64, request: u64, reply: DeliveryReply) {
        let copies = if self.chance(10) { 2 } else { u64::from(!self.chance(10)) };
        for _ in 0..copies {
            let wait = 1 + if self.chance(8) { self.some(40_000) } else { self.some(50) };
            self.after(wait, Event::Answer { life, request, reply: reply.clone() });
        }
    }
}
