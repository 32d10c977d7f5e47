//! A model of each site's `majority` store: one log of sales, of which each replica has a prefix.
//!
//! Consensus is not run here; `crate::stores` does that. The real code decides whether a store serves, when a moved machine
//! gives its replica up, which copy is the newest, and when a rebuild continues from it.

use std::collections::{BTreeMap, BTreeSet};

use wattle_contracts::consensus::Member;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{SiteRebuild, SiteRecord as _, StoreInstance, StoreSite};
use wattle_contracts::store_identity::Epoch;
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::deployment::StoreStatus;
use wattle_mesh_core::homes::HomeDirectory;
use wattle_mesh_core::roster::closing::ReportDates;
use wattle_mesh_core::roster::rebuild::{LostStore, has_left};
use wattle_mesh_core::stores::{CopyAge, Handover, LeavingReplica, newest_copy};

use super::machine::Power;
use super::{Mutant, OFFICE, Run};

#[derive(Debug, Default)]
pub(super) struct Store {
    /// The numbers of its sales.
    pub(super) log: Vec<usize>,
    pub(super) epoch: Epoch,
    /// The tills that are its members; none until it is founded.
    pub(super) tills: BTreeSet<usize>,
    /// The length of the log on each machine that has data, including the office.
    pub(super) lengths: BTreeMap<usize, usize>,
    /// The copy that a stick has brought to the office.
    pub(super) carried: Option<CopyAge>,
    /// The reports that preceded that copy.
    pub(super) carried_reports: ReportDates,
}

impl Store {
    /// The sales in the office's copy.
    pub(super) fn copied(&self) -> &[usize] {
        &self.log[..self.lengths.get(&OFFICE).copied().unwrap_or(0)]
    }

    pub(super) fn copy_on(&self, machine: usize, taken: UnixMillis) -> Option<CopyAge> {
        let log = (self.epoch.0, 0, *self.lengths.get(&machine)? as u64);
        Some(CopyAge { log: Some(log), taken, is_replica: false })
    }

    pub(super) fn take_copy(&mut self, copy: CopyAge, reports: ReportDates) {
        let copies: Vec<CopyAge> = self.carried.into_iter().chain([copy]).collect();
        self.carried = newest_copy(&copies, |copy| *copy).copied();
        if self.carried == Some(copy) {
            self.carried_reports = reports;
        }
        let (.., length) = self.carried.and_then(|copy| copy.log).unwrap();
        self.lengths.insert(OFFICE, length as usize);
    }
}

pub(super) fn instance_at(site: &CellName) -> StoreInstance {
    let site = StoreSite { label: CellName::LABEL.into(), value: site.to_string() };
    StoreInstance { store: "chain/shop".parse().unwrap(), site: Some(site) }
}

impl Run {
    /// The voters beside `tills`: the office breaks the ties of a shop.
    fn voters(&self, site: &CellName, tills: &BTreeSet<usize>) -> Vec<usize> {
        let has_tie =
            !self.shops[site].is_ship && !tills.is_empty() && tills.len().is_multiple_of(2);
        tills.iter().copied().chain(has_tie.then_some(OFFICE)).collect()
    }

    /// The status of a site's store, as the machine `observer` sees it.
    pub(super) fn store_status(&self, site: &CellName, observer: usize) -> StoreStatus {
        let store = &self.shops[site].store;
        let works = |it: usize| self.reaches(observer, it) && store.lengths.contains_key(&it);
        let voters = self.voters(site, &store.tills).into_iter();
        StoreStatus::of_working(voters.map(|it| (self.machines[it].id, works(it))))
    }

    /// A till that can lead the site's store now.
    pub(super) fn leader(&self, site: &CellName) -> Option<usize> {
        let store = &self.shops[site].store;
        let mut tills = store.tills.iter().copied();
        tills.find(|till| {
            store.lengths.contains_key(till) && self.store_status(site, *till).serves()
        })
    }

    /// Sends the whole log to the replicas that `leader` reaches.
    pub(super) fn replicate(&mut self, site: &CellName, leader: usize) {
        let shop = &self.shops[site];
        let replicas = shop.store.tills.iter().copied().chain((!shop.is_ship).then_some(OFFICE));
        let reached: Vec<usize> = replicas.filter(|it| self.reaches(leader, *it)).collect();

        let store = &mut self.shop(site).store;
        let length = store.log.len();
        store.lengths.extend(reached.into_iter().map(|replica| (replica, length)));
    }

    pub(super) fn step_stores(&mut self) {
        for site in self.shops.keys().cloned().collect::<Vec<_>>() {
            if let Some(leader) = self.leader(&site) {
                self.change_members(&site, leader);
                self.replicate(&site, leader);
            } else if self.shops[&site].store.tills.is_empty() {
                self.found(&site);
            } else if self.is_rebuild_due(&site) {
                self.take_over(&site);
            }
        }
    }

    /// Makes the site's machines the members, if the leader reaches a majority of them.
    fn change_members(&mut self, site: &CellName, leader: usize) {
        let store = &self.shops[site].store;
        let is_wanted = |number: &usize| {
            let machine = &self.machines[*number];
            machine.cell == *site
                && (self.reaches(leader, *number) || store.lengths.contains_key(number))
                && self.machines[leader].site_of(machine.id).as_ref() == Some(site)
        };
        let tills: BTreeSet<usize> = (0..self.machines.len()).filter(is_wanted).collect();
        let voters = self.voters(site, &tills).into_iter();
        let voters = voters.map(|it| (self.machines[it].id, self.reaches(leader, it)));
        if tills == store.tills || !StoreStatus::of_working(voters).serves() {
            return;
        }

        self.log.push(format!("the store of {site} is on {tills:?}"));
        let store = &mut self.shop(site).store;
        store.lengths.retain(|machine, _| *machine == OFFICE || tills.contains(machine));
        store.tills = tills;
    }

    /// A machine that runs at `site`, and that the office reaches.
    fn reached_at(&self, site: &CellName) -> Option<usize> {
        (0..self.machines.len())
            .find(|it| self.machines[*it].cell == *site && self.reaches(OFFICE, *it))
    }

    /// Starts the store with its present log, on one machine.
    fn found(&mut self, site: &CellName) {
        let Some(till) = self.reached_at(site) else { return };
        let store = &mut self.shop(site).store;
        store.tills = BTreeSet::from([till]);
        store.lengths.retain(|machine, _| *machine == OFFICE);
        self.replicate(site, till);
    }

    fn is_rebuild_due(&self, site: &CellName) -> bool {
        let office = &self.machines[OFFICE];
        if office.get(&SiteRebuild::key(site)).is_none() || office.knows_closing_of(site) {
            return false;
        }

        let directory = HomeDirectory::read(office.current());
        let store = &self.shops[site].store;
        let instance = instance_at(site);
        let stays = |till: &usize| !has_left(office.rights(), self.machines[*till].id, &instance);
        let lost = LostStore {
            epoch: store.epoch,
            has_replica: store.tills.iter().any(stays),
            has_new_machine: self.reached_at(site).is_some(),
        };
        directory.rebuilds().get(&instance).is_some_and(|order| lost.is_due(order))
    }

    /// Continues the store from the office's copy.
    fn take_over(&mut self, site: &CellName) {
        self.log.push(format!("the store of {site} continues"));
        let is_emptied = self.is_broken(Mutant::RebuildsEmpty);
        let shop = self.shop(site);
        let length = if is_emptied { 0 } else { shop.store.copied().len() };
        shop.store.log.truncate(length);
        shop.store.lengths.insert(OFFICE, length);
        shop.store.epoch = shop.store.epoch.continued();
        shop.needs_rebuild = false;
        self.found(site);
    }

    /// Restarts a moved machine at its new site, once it has no replica of the old one.
    pub(super) fn follow_binding(&mut self, number: usize) {
        let machine = &self.machines[number];
        let from = machine.cell.clone();
        let Some(to) = machine.site_of(machine.id).filter(|to| *to != from) else { return };
        if self.shops[&from].store.lengths.contains_key(&number) {
            if self.handover(number) != Handover::SetAside {
                return;
            }
            self.log.push(format!("{number} sets its replica aside"));
            self.shop(&from).store.lengths.remove(&number);
        }

        let brought = self.shops[&from].brought.clone();
        self.shop(&to).brought.extend(brought.into_iter().chain([from]));

        self.stop(number, Power::Off);
        let machine = &mut self.machines[number];
        machine.cell = to;
        machine.has_moved = true;
        machine.app.serving = None;
        self.start(number);
    }

    fn handover(&self, number: usize) -> Handover {
        let machine = &self.machines[number];
        let site = &machine.cell;
        let member = |voter: usize| Member {
            id: voter as u64,
            node: self.machines[voter].id,
            is_voter: true,
            is_tiebreaker: voter == OFFICE,
        };
        let voters = self.voters(site, &self.shops[site].store.tills);
        let members: Vec<Member> = voters.iter().copied().map(member).collect();

        let is_in_contact = |node: NodeId| {
            voters.iter().any(|it| self.machines[*it].id == node && self.reaches(number, *it))
        };
        let replica = LeavingReplica {
            instance: &instance_at(site),
            node: machine.id,
            members: &members,
            uptime: machine.now.elapsed(),
        };
        replica.next_step(&machine.roster(), machine.rights(), is_in_contact)
    }

    /// Destroys all machines at a site, and so the sales that the office's copy lacks.
    pub(super) fn burn(&mut self, site: &CellName) {
        self.log.push(format!("{site} burns"));
        for number in 0..self.machines.len() {
            let machine = &self.machines[number];
            if machine.cell == *site && matches!(machine.power, Power::On | Power::Off) {
                self.stop(number, Power::Burnt);
            }
        }

        let shop = self.shops.get_mut(site).unwrap();
        shop.needs_rebuild = !shop.store.tills.is_empty();
        shop.store.lengths.retain(|machine, _| *machine == OFFICE);
        for sale in &shop.store.log[shop.store.copied().len()..] {
            self.sales[*sale].may_leave_store = true;
        }
    }
}
