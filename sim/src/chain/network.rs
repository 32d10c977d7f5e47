//! The ways on which records travel: the network of each site, its line to the office, and the ship's sticks.

use std::collections::BTreeMap;

use rand::RngExt as _;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::control::RecordMessage;
use wattle_contracts::id::Labels;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    CellMember, HomeClaims, RecordBody, RecordKey, Site, SiteRecord as _, Summary,
};
use wattle_mesh_core::bundles::{Lacking, Route, record_tags};
use wattle_mesh_core::cells::role::CellRole;
use wattle_mesh_core::records::{Output, RecordRefusal};
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_mesh_core::stores::CopyAge;

use super::machine::{Power, labels_at};
use super::{Mutant, OFFICE, ROUND, Run};

/// A bundle between the office and the ship.
pub(super) struct Stick {
    from: usize,
    to: usize,
    records: RecordBatch,
    /// The copy of the ship's store, on the way to the office.
    copy: Option<CopyAge>,
    /// The reports about a closing that preceded the copy.
    reports: ReportDates,
}

impl Run {
    /// Whether two machines are connected, or are the same running one.
    pub(super) fn reaches(&self, one: usize, other: usize) -> bool {
        self.links.contains(&(one.min(other), one.max(other)))
            || (one == other && self.machines[one].power == Power::On)
    }

    /// Opens and closes connections, as the lines and the machines' rights allow.
    pub(super) fn relink(&mut self) {
        let count = self.machines.len();
        for (low, high) in (0..count).flat_map(|high| (0..high).map(move |low| (low, high))) {
            let is_linked = self.may_connect(low, high);
            if is_linked == self.reaches(low, high) {
                continue;
            }

            if is_linked {
                self.links.insert((low, high));
            } else {
                self.links.remove(&(low, high));
            }
            self.note_peer(low, high, is_linked);
            self.note_peer(high, low, is_linked);
            if is_linked && low == OFFICE {
                self.describe(high);
            }
        }
    }

    /// Lets the office see the labels with which a machine runs.
    pub(super) fn describe(&mut self, number: usize) {
        let machine = &self.machines[number];
        self.descriptions.hear(machine.id, &labels_at(&machine.cell));
    }

    fn may_connect(&self, low: usize, high: usize) -> bool {
        let one = &self.machines[low];
        let other = &self.machines[high];
        one.power == Power::On
            && other.power == Power::On
            && (one.cell == other.cell || (low == OFFICE && self.shops[&other.cell].has_line))
            && one.admits(other, self.wall)
            && other.admits(one, self.wall)
    }

    fn note_peer(&mut self, number: usize, peer: usize, is_up: bool) {
        let id = self.machines[peer].id;
        let cell = self.machines[peer].cell.clone();
        let machine = &mut self.machines[number];
        machine.app.is_stale = true;
        if !is_up {
            return machine.records.peer_down(id);
        }

        let mut out = Vec::new();
        machine.records.set_cell(id, cell.clone());
        if cell == machine.cell {
            machine.records.peer_up(machine.now, id, &mut out);
        } else {
            machine.records.remote_peer_up(machine.now, id, &mut out);
        }
        self.execute(number, out);
    }

    /// Advances a machine's clock, and does the work of its records.
    pub(super) fn step_records(&mut self, number: usize) {
        let machine = &mut self.machines[number];
        machine.now = machine.now.plus(ROUND);

        let mut out = Vec::new();
        for record in machine.records.follow_role(machine.now, &machine.key, &mut out) {
            _ = machine.records.put(machine.now, self.wall, record, &mut self.rng, &mut out);
        }
        machine.records.tick(machine.now, self.wall, &mut self.rng, &mut out);
        self.execute(number, out);

        self.state_role(number);
        self.claim_labels(number);
        self.flush();
    }

    /// Writes the summary of a machine's site, if it has none. Only its role matters here.
    fn state_role(&mut self, number: usize) {
        let machine = &self.machines[number];
        let key = RecordKey::Cell(machine.cell.clone());
        if machine.get(&key).is_some() {
            return;
        }

        let member = CellMember {
            node: machine.id,
            addresses: Vec::new(),
            labels: Labels::new(),
            serves: BTreeMap::new(),
        };
        let mut summary = Summary { members: vec![member] };
        let role = if number == OFFICE { CellRole::Hub } else { CellRole::Leaf };
        role.mark(&mut summary);
        self.report(number, (key, RecordBody::Cell(summary)));
    }

    /// Keeps the labels in a machine's claims current. They tell at which site it ran once it is revoked.
    fn claim_labels(&mut self, number: usize) {
        let machine = &self.machines[number];
        let claims = HomeClaims {
            labels: labels_at(&machine.cell),
            is_relabelled: machine.has_moved,
            ..HomeClaims::default()
        };
        let (key, body) = claims.to_record(machine.id);
        if machine.get(&key).is_none_or(|written| written.body != body) {
            self.report(number, (key, body));
        }
    }

    /// Writes a machine's own record. That fails only once it knows of its revocation.
    pub(super) fn report(&mut self, number: usize, change: (RecordKey, RecordBody)) {
        if let Err(why) = self.put(number, None, change) {
            let machine = &self.machines[number];
            assert!(machine.rights().is_revoked(machine.id), "{why}");
        }
    }

    /// Writes a record on a machine, signed by `signer` or else by the machine.
    pub(super) fn put(
        &mut self,
        number: usize,
        signer: Option<&SigningKey>,
        (key, body): (RecordKey, RecordBody),
    ) -> Result<(), RecordRefusal> {
        let machine = &mut self.machines[number];
        let record = machine.records.sign(self.wall, signer.unwrap_or(&machine.key), key, body)?;
        let mut out = Vec::new();
        machine.records.put(machine.now, self.wall, record, &mut self.rng, &mut out)?;
        self.execute(number, out);
        Ok(())
    }

    pub(super) fn import(&mut self, number: usize, records: RecordBatch) {
        let machine = &mut self.machines[number];
        let mut out = Vec::new();
        machine.records.import(machine.now, self.wall, records, &mut self.rng, &mut out);
        self.execute(number, out);
    }

    fn execute(&mut self, number: usize, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Send { to, message } => self.wire.push_back((number, to, message)),
                Output::Changed { key, .. } | Output::Lost { key, .. } => {
                    self.machines[number].app.is_stale = true;
                    self.check_privacy(number, &key);
                }
                _ => {}
            }
        }
    }

    /// Delivers or loses all messages about records, and those that they cause.
    pub(super) fn flush(&mut self) {
        while let Some((from, to, mut message)) = self.wire.pop_front() {
            let to = self.number_of(to);
            if !self.reaches(from, to) || self.rng.random_bool(self.loss) {
                continue;
            }
            if self.is_broken(Mutant::NamesStayAtOffice)
                && let RecordMessage::Push { current, .. } | RecordMessage::Differ { current, .. } =
                    &mut message
            {
                current.retain(|record| Site::site_of(&record.key).is_none());
            }

            let sender = self.machines[from].id;
            let machine = &mut self.machines[to];
            let mut out = Vec::new();
            machine.records.handle(
                machine.now,
                self.wall,
                sender,
                message,
                &mut self.rng,
                &mut out,
            );
            self.execute(to, out);
        }
    }

    /// Packs a stick at either end, and hands any one over. So sticks overtake each other, and the line.
    pub(super) fn carry_stick(&mut self) {
        let is_outbound = self.rng.random_bool(0.5);
        self.pack_stick(is_outbound);
        if !self.sticks.is_empty() && self.rng.random_bool(0.7) {
            let which = self.rng.random_range(0..self.sticks.len());
            self.take_stick(which);
        }
    }

    pub(super) fn pack_stick(&mut self, is_outbound: bool) {
        let is_aboard = |number: &usize| {
            self.shops.get(&self.machines[*number].cell).is_some_and(|shop| shop.is_ship)
        };
        let Some(ship) = self.running().into_iter().find(is_aboard) else { return };
        let (from, to) = if is_outbound { (OFFICE, ship) } else { (ship, OFFICE) };
        let sender = &self.machines[from];
        let receiver = &self.machines[to];
        let route = Route::between(&sender.cell, &receiver.cell, |key| sender.get(key));
        let Some(route) = route.filter(|_| sender.power == Power::On) else { return };

        let theirs = record_tags(&route, receiver.current(), receiver.lost());
        let mut records = RecordBatch::default();
        for one in Lacking::list(&route, &theirs, sender.current(), sender.lost()) {
            let list = if one.is_lost { &mut records.lost } else { &mut records.current };
            list.push(one.record.clone());
        }
        if self.is_broken(Mutant::StickCarriesAll) {
            records.current = sender.current().cloned().collect();
        }

        let copy = self.shops.get(&sender.cell).and_then(|it| it.store.copy_on(from, self.wall));
        let reports = ReportDates::of(&sender.cell, sender.current());
        self.log.push(format!("{from} packs a stick for {to}"));
        self.sticks.push(Stick { from, to, records, copy, reports });
    }

    pub(super) fn take_stick(&mut self, which: usize) {
        let Stick { from, to, records, copy, reports } = self.sticks.remove(which);
        let receiver = &self.machines[to];
        if receiver.power != Power::On || !receiver.admits(&self.machines[from], self.wall) {
            return;
        }

        self.log.push(format!("{to} takes a stick of {from}, with {copy:?}"));
        self.import(to, records);
        if let Some(copy) = copy {
            let site = self.machines[from].cell.clone();
            self.shop(&site).store.take_copy(copy, reports);
        }
    }
}
