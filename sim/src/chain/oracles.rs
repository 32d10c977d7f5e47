//! The end of the faults, and the rules that a year must keep.

use std::collections::BTreeSet;

use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use wattle_contracts::id::CellName;
use wattle_contracts::record::{
    RecordKey, SiteRecord as _, SiteValues, UpdateVerdicts, UpgradeReport,
};

use super::machine::{Machine, Power};
use super::sales::subject_of;
use super::updates::WINDOW;
use super::{OFFICE, Run};

/// Maximum number of visits to a maintenance window after the faults, and the rounds of each.
const MAX_NIGHTS: usize = 40;
const ROUNDS_OF_NIGHT: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Oracle {
    /// Each sale is booked, unless its receipt was on a machine that burnt or was abandoned.
    Books,
    /// Each sale is in its site's store, or in the office's copy of a closed site, with the same exceptions.
    Store,
    /// No sale is booked twice.
    BookedOnce,
    /// A sale has the tax rate of its site, and is booked for that site.
    OwnSite,
    /// A site gets no values of another, except on the disk of a moved till, and drops those.
    Privacy,
    /// No id is given to a second site.
    Ids,
    /// A site begins a switch only in its window.
    Window,
    /// Each open site ends on the newest version, values and release.
    Newest,
    /// Each move, rebuild and closing ends.
    Finished,
    /// A dark site keeps no other from any of that.
    Unblocked,
    /// All machines have the same roster, which has the names that were given last.
    Roster,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) oracle: Oracle,
    why: String,
}

impl Run {
    /// Notes a violation, unless there is an earlier one.
    pub(super) fn fail(&mut self, oracle: Oracle, why: String) {
        if self.violation.is_none() {
            self.log.push(format!("VIOLATION: {why}"));
            self.violation = Some(Violation { oracle, why });
        }
    }

    /// Checks a record that has changed on a machine.
    pub(super) fn check_privacy(&mut self, number: usize, key: &RecordKey) {
        let machine = &self.machines[number];
        let Some(site) = SiteValues::site_of(key) else { return };
        let Some(shop) = self.shops.get(&machine.cell) else { return };
        if site != machine.cell && !shop.brought.contains(&site) {
            self.fail(Oracle::Privacy, format!("{number} has got the values of {site}"));
        }
    }

    /// Ends the faults, at first with one shop still dark, and judges the result.
    pub(super) fn heal(&mut self) {
        self.log.push("the faults end".into());
        self.loss = 0.0;
        self.writes_left = usize::MAX;
        for number in 0..self.machines.len() {
            if self.machines[number].power == Power::Off {
                self.start(number);
            }
        }

        let candidates: Vec<CellName> =
            self.shops.keys().filter(|it| self.may_stay_dark(it)).cloned().collect();
        let dark = candidates.into_iter().choose(&mut self.rng);
        let blocked = dark.as_ref().and_then(|dark| self.settle(Some(dark)));
        if let Some(Violation { oracle, why }) = self.settle(None) {
            self.fail(oracle, why);
        }
        if let Some(Violation { why, .. }) = blocked {
            self.fail(Oracle::Unblocked, format!("while {dark:?} is dark, {why}"));
        }
        self.check_sales();
    }

    /// Whether no other site has a reason to wait for `site`: it is no pilot, and none of its tills is between two sites as
    /// far as the office knows. Such a till may have data of the other site, which is neither closed nor rebuilt meanwhile.
    fn may_stay_dark(&self, site: &CellName) -> bool {
        let office = &self.machines[OFFICE];
        let mut tills = self.machines.iter().filter(|it| it.cell == *site && it.power == Power::On);
        let roster = self.roster();
        let is_settled = |till: &Machine| {
            office.site_of(till.id).as_ref() == Some(site)
                && roster.pending_moves().iter().all(|pending| pending.node != till.id)
        };
        office.upgrade().is_none_or(|(_, upgrade)| !upgrade.pilots.contains(site))
            && tills.all(is_settled)
    }

    /// Lets nights pass until nothing is pending outside the `dark` site. Returns what still is after the last.
    fn settle(&mut self, dark: Option<&CellName>) -> Option<Violation> {
        self.log.push(format!("every line is up, except at {dark:?}"));
        for (id, shop) in &mut self.shops {
            shop.has_line = Some(id) != dark;
        }

        for _ in 0..MAX_NIGHTS {
            self.relink();
            self.follow_advice(dark);
            let pending = self.pending(dark);
            let (site, _) = pending.choose(&mut self.rng)?;
            if !self.is_in_window(site) {
                self.skip_to(WINDOW.start, self.zone_of(site));
            }
            self.rounds(ROUNDS_OF_NIGHT);
        }
        self.pending(dark).into_iter().next().map(|(_, violation)| violation)
    }

    /// Repeats the commands that were interrupted or had to wait.
    fn follow_advice(&mut self, dark: Option<&CellName>) {
        let sites: Vec<CellName> =
            self.shops.keys().filter(|it| Some(*it) != dark).cloned().collect();
        for site in &sites {
            if self.shops[site].needs_rebuild {
                self.rebuild(site);
            }
            self.revoke_burnt(site);
            if self.shops[site].tax.is_none() {
                self.set_values(site);
            }

            if self.members(site).is_empty() {
                self.staff(site);
            } else if self.shops[site].is_closed {
                if self.shops[site].is_ship {
                    self.pack_stick(false);
                    (0..self.sticks.len()).for_each(|_| self.take_stick(0));
                }
                self.close(site, self.shops[site].is_abandoned);
            }
        }

        // A pilot that has closed proves nothing.
        let pilots = self.machines[OFFICE].upgrade().map(|(_, upgrade)| upgrade.pilots);
        if pilots.iter().flatten().any(|pilot| self.shops[pilot].is_closed) {
            self.upgrade(None);
        }
    }

    /// All that has yet to happen outside the `dark` site, each with its site.
    fn pending(&self, dark: Option<&CellName>) -> Vec<(CellName, Violation)> {
        let names = self.machines[OFFICE].roster().names();
        let mut pending = Vec::new();
        for (id, shop) in self.shops.iter().filter(|(id, it)| Some(*id) != dark && !it.is_closed) {
            let (oracle, why) = if shop.needs_rebuild || self.leader(id).is_none() {
                (Oracle::Finished, format!("the store of {id} does not serve"))
            } else if names.find(&shop.name) != Ok(id) {
                (Oracle::Roster, format!("{id} is not found as {}", shop.name))
            } else {
                continue;
            };
            pending.push((id.clone(), Violation { oracle, why }));
        }

        for number in self.running() {
            let site = &self.machines[number].cell;
            if let Some((oracle, what)) = self.pending_on(number).filter(|_| Some(site) != dark) {
                let why = format!("{number} at {site} {what}");
                pending.push((site.clone(), Violation { oracle, why }));
            }
        }
        pending
    }

    fn pending_on(&self, number: usize) -> Option<(Oracle, &'static str)> {
        let office = &self.machines[OFFICE];
        let machine = &self.machines[number];
        let shop = self.shops.get(&machine.cell);
        let newest = shop.and_then(|shop| Some((self.version, shop.tax.clone()?)));
        let is_upgraded =
            office.upgrade().is_none_or(|(_, it)| machine.program.release >= it.version);
        let records = machine.current().chain(machine.lost());
        let mut valued = records.filter_map(|record| SiteValues::site_of(&record.key));

        if office.site_of(machine.id).as_ref() != Some(&machine.cell) {
            Some((Oracle::Finished, "has not moved"))
        } else if shop.is_some_and(|shop| shop.is_closed) {
            Some((Oracle::Finished, "is still a member"))
        } else if !machine.receipts.waiting.is_empty() {
            Some((Oracle::Books, "has undelivered receipts"))
        } else if machine.app.serving != newest {
            Some((Oracle::Newest, "lacks the newest version or values"))
        } else if !is_upgraded || machine.program.is_on_trial {
            Some((Oracle::Newest, "is not upgraded"))
        } else if number != OFFICE && valued.any(|site| site != machine.cell) {
            Some((Oracle::Privacy, "keeps the values of another site"))
        } else {
            (machine.roster() != office.roster()).then_some((Oracle::Roster, "has another roster"))
        }
    }

    fn check_sales(&mut self) {
        let mut found = Vec::new();
        let mut booked = BTreeSet::new();
        for (sale, subject) in &self.books {
            if !booked.insert(*sale) {
                found.push((Oracle::BookedOnce, format!("sale {sale} is booked twice")));
            }
            if *subject != subject_of(&self.sales[*sale].site) {
                found.push((Oracle::OwnSite, format!("sale {sale} is booked as {subject}")));
            }
        }

        for (number, sale) in self.sales.iter().enumerate() {
            let till = &self.machines[sale.till];
            let is_gone_with_till = (till.power == Power::Burnt || till.is_abandoned)
                && till.receipts.waiting.values().any(|(_, waiting)| *waiting == number);
            if !booked.contains(&number) && !is_gone_with_till {
                found.push((Oracle::Books, format!("sale {number} is not booked: {sale:?}")));
            }
        }

        for (number, sale) in self.sales.iter().enumerate() {
            let shop = &self.shops[&sale.site];
            let kept = if shop.is_closed { shop.store.copied() } else { shop.store.log.as_slice() };
            let is_abandoned = shop.is_abandoned && shop.store.log.contains(&number);
            if !kept.contains(&number) && !sale.may_leave_store && !is_abandoned {
                found.push((Oracle::Store, format!("sale {number} is in no store: {sale:?}")));
            }
        }
        found.into_iter().for_each(|(oracle, why)| self.fail(oracle, why));
    }

    /// The steps of the year, and the state in which it has ended.
    pub(super) fn story(&self) -> String {
        let mut lines = self.log.clone();
        lines.extend(
            self.shops.iter().map(|(id, it)| format!("{id}, zone {}: {:?}", it.zone, it.store)),
        );
        for (number, machine) in self.machines.iter().enumerate() {
            let own = || machine.current().filter(|record| record.version.writer == machine.id);
            lines.push(format!("{number} at {} is {:?}", machine.cell, machine.power));
            lines.extend(own().filter_map(UpdateVerdicts::of).map(|it| format!("  {it:?}")));
            lines.extend(own().filter_map(UpgradeReport::of).map(|it| format!("  {it:?}")));
        }
        lines.join("\n")
    }
}
