//! The operator's commands at the office. Each may be interrupted between two of its records, and repeated at any time.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::id::{CellName, ConfigName, LabelSelector, Labels, NodeId, SiteName};
use wattle_contracts::record::{
    App, AppVersion, DrainReport, Hardening, OfflineSite, RebuildSource, RecordBody, RecordKey,
    Revocation, Revoked, Site, SiteClosing, SiteHandover, SiteLine, SiteRebuild, SiteRecord,
    SiteValues, StoreRebuild, UpdatePolicy, Upgrade,
};
use wattle_mesh_core::homes::HomeDirectory;
use wattle_mesh_core::offline::OfflineSites;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::rollout::UpdateRequest;
use wattle_mesh_core::roster::closing::{
    ClosingFacts, ClosingMember, ClosingRefusal, ClosingStep, DrainProgress, ReportDates,
    StoreSpread,
};
use wattle_mesh_core::roster::rebuild::RebuildFacts;
use wattle_mesh_core::roster::{MoveFacts, Roster};
use wattle_mesh_core::statement::Backlog;
use wattle_mesh_core::stores::CopiedSite;

use super::machine::{AUTHORITY, Machine, Power, labels_at};
use super::oracles::Oracle;
use super::store::{Store, instance_at};
use super::updates::{app, app_name, window};
use super::{Mutant, OFFICE, Run, Shop, ZONES, office_cell};

pub(super) const SHIP: &str = "Aurora";

/// The names of shops. They are few, so that they collide and come back.
pub(super) const NAMES: [&str; 3] = ["North", "0042", "München"];

/// Maximum number of machines of a shop. The ship has one.
const MAX_TILLS: usize = 3;

impl Run {
    /// Writes a record as the operator. Returns false if the command is interrupted before that.
    fn declare(&mut self, key: RecordKey, body: RecordBody) -> bool {
        if self.writes_left == 0 {
            self.log.push("the command is interrupted".into());
            return false;
        }
        self.writes_left -= 1;
        self.put(OFFICE, Some(&*AUTHORITY), (key, body)).unwrap();
        true
    }

    fn declared<T: SiteRecord>(&self, site: &CellName) -> Option<T> {
        self.machines[OFFICE].get(&T::key(site)).and_then(T::of).map(|(_, record)| record)
    }

    /// The office's roster, with the labels that it has last seen on each machine.
    pub(super) fn roster(&self) -> Roster {
        let office = &self.machines[OFFICE];
        let described = self.descriptions.iter().map(|(node, it)| (node, it.clone()));
        Roster::of(office.current(), office.rights(), described)
    }

    /// The machines that the office's roster lists at `site`, in the order of their numbers.
    pub(super) fn members(&self, site: &CellName) -> Vec<usize> {
        let roster = self.roster();
        let mut members: Vec<usize> =
            roster.members_of(site).map(|(node, _)| self.number_of(node)).collect();
        members.sort_unstable();
        members
    }

    /// `mesh harden`.
    pub(super) fn harden(&mut self) {
        self.log.push("mesh harden".into());
        self.declare(Hardening::key(), Hardening::new([office_cell()]).to_body());
    }

    /// `site add`, with the site's values and its first machines.
    pub(super) fn open(&mut self, text: &str) {
        let name: SiteName = text.parse().unwrap();
        let mut names = self.roster().names();
        if self.is_broken(Mutant::ForgetsClosedIds) {
            let open = self.shops.iter().filter(|(_, shop)| !shop.is_closed);
            names = open.map(|(id, shop)| (id.clone(), shop.name.clone(), false)).collect();
        }
        let (site, is_new) = names.find_or_add(&name).unwrap();
        self.log.push(format!("site add {name}: {site}"));
        if self.shops.get(&site).is_some_and(|known| is_new || known.is_closed) {
            return self.fail(Oracle::Ids, format!("{name} gets the id {site} again"));
        }

        if is_new {
            if !self.declare(Site::key(&site), Site { name: name.clone() }.to_body()) {
                return;
            }
            let shop = Shop {
                name,
                zone: self.rng.random_range(0..ZONES.len()),
                tax: None,
                is_ship: text == SHIP,
                has_line: true,
                is_closed: false,
                is_abandoned: false,
                needs_rebuild: false,
                store: Store::default(),
                begun: BTreeSet::new(),
                brought: BTreeSet::new(),
            };
            self.shops.insert(site.clone(), shop);
        }
        if text == SHIP {
            let declared =
                OfflineSite { line: SiteLine::Sometimes, ..OfflineSite::new(office_cell()) };
            self.declare(OfflineSite::key(&site), declared.to_body());
        }

        if self.shops[&site].tax.is_none() {
            self.set_values(&site);
        }
        self.staff(&site);
        if is_new {
            self.staff(&site);
        }
    }

    /// Lets one more machine join an open site, if it has a line and room.
    pub(super) fn staff(&mut self, site: &CellName) {
        let shop = &self.shops[site];
        let members = self.members(site).into_iter();
        let count = members.filter(|it| self.machines[*it].power != Power::Burnt).count();
        let room = if shop.is_ship { 1 } else { MAX_TILLS };
        if shop.has_line && !shop.is_closed && count < room {
            self.join(site);
        }
    }

    /// Admits a machine. It learns who is a member at once, and all else in any order.
    pub(super) fn join(&mut self, site: &CellName) {
        let number = self.machines.len();
        let machine = Machine::invited(site, self.wall, &mut self.rng);
        let membership = machine.membership();
        self.log.push(format!("{number} joins as {}", machine.id));
        self.machines.push(machine);
        self.start(number);
        self.report(OFFICE, membership);
        self.describe(number);

        let rights = self.machines[OFFICE].current().filter(|it| Rights::is_about_rights(&it.key));
        let current = rights.cloned().collect();
        self.import(number, RecordBatch { current, lost: Vec::new() });
    }

    /// `site set`, with a new tax rate.
    pub(super) fn set_values(&mut self, site: &CellName) {
        let shop = &self.shops[site];
        if shop.is_closed {
            return;
        }

        let tax = format!("{site}:{}", self.log.len());
        let values: BTreeMap<ConfigName, String> = BTreeMap::from([
            (SiteValues::ZONE.parse().unwrap(), ZONES[shop.zone].0.to_owned()),
            ("tax".parse().unwrap(), tax.clone()),
        ]);
        let next =
            SiteValues::changed(self.declared::<SiteValues>(site).as_ref(), values, self.wall);
        self.log.push(format!("site set {site} tax={tax}"));
        if self.declare(SiteValues::key(site), next.to_body()) {
            self.shop(site).tax = Some(tax);
        }
    }

    /// `site rename`.
    pub(super) fn rename(&mut self, site: &CellName, name: &str) {
        let name: SiteName = name.parse().unwrap();
        let shop = &self.shops[site];
        // The ship keeps out of the shops' names.
        let name = if shop.is_ship { format!("{name} II").parse().unwrap() } else { name };
        let checked = self.roster().names().set(site, &name);
        self.log.push(format!("site rename {site} {name}: {checked:?}"));
        if checked.is_ok() && self.declare(Site::key(site), Site { name: name.clone() }.to_body()) {
            self.shop(site).name = name;
        }
    }

    /// `deploy`, with a new version.
    pub(super) fn deploy(&mut self) {
        self.log.push(format!("deploy {}", self.version + 1));
        self.machines[OFFICE].read_verdicts();
        let office = &self.machines[OFFICE];
        let key = RecordKey::App(app_name());
        let old = office.get(&key);

        let roster = office.roster();
        let known =
            self.machines.iter().enumerate().filter(|(_, it)| roster.member(it.id).is_some());
        let known: Vec<(Labels, bool)> =
            known.map(|(number, it)| (labels_at(&it.cell), self.reaches(OFFICE, number))).collect();
        let nodes: Vec<(&Labels, bool)> = known.iter().map(|(labels, up)| (labels, *up)).collect();
        let offline: OfflineSites = office.current().filter_map(OfflineSite::of).collect();
        let policy = UpdatePolicy { window: Some(window()), ..UpdatePolicy::default() };
        let request = UpdateRequest {
            policy: &policy,
            is_paused: false,
            skips_window: None,
            only: &LabelSelector::new(),
            nodes: &nodes,
            offline: &offline,
            now: self.wall,
        };
        let new = app(self.version + 1);
        let update = office.app.rollouts.plan(old, &new, &request).map(Box::new);

        let archived = old.map(|old| AppVersion::new(self.version, old).to_record(&app_name()));
        if archived.is_none_or(|(key, body)| self.declare(key, body))
            && self.declare(key, RecordBody::of_app(App { update, ..new }))
        {
            self.version += 1;
        }
    }

    /// `mesh upgrade`, to a release later than all others.
    pub(super) fn upgrade(&mut self, pilot: Option<CellName>) {
        let upgrade = Upgrade {
            version: format!("1.{}.0", self.log.len()).parse().unwrap(),
            programs: BTreeMap::new(),
            cells: BTreeSet::new(),
            is_forced: false,
            healthy_seconds: 5,
            deadline_seconds: 20,
            pilots: pilot.into_iter().collect(),
            window: Some(window()),
        };
        self.log.push(format!("mesh upgrade {} after {:?}", upgrade.version, upgrade.pilots));
        self.declare(Upgrade::key(), upgrade.to_body());
    }

    /// `access revoke`. Returns whether it was not interrupted.
    fn revoke(&mut self, number: usize) -> bool {
        let id = self.machines[number].id;
        let office = &self.machines[OFFICE];
        let retained = Rights::to_retain(id, office.current().chain(office.lost()));
        let body = RecordBody::Revocation(Revocation { retained, ..Revocation::default() });

        self.log.push(format!("revoke {number}"));
        let is_revoked = self.declare(RecordKey::Revocation(Revoked::Node(id)), body);
        if is_revoked && self.machines[number].power != Power::Burnt {
            self.stop(number, Power::Retired);
        }
        is_revoked
    }

    /// Whether an unfinished move keeps a command from revoking the machines of `site`.
    fn is_delayed(&self, site: &CellName, awaits_reports: bool) -> bool {
        self.roster().pending_moves().iter().any(|pending| pending.delays(site, awaits_reports))
    }

    /// Revokes the burnt machines of `site`, also those that were to leave it.
    pub(super) fn revoke_burnt(&mut self, site: &CellName) {
        let roster = self.roster();
        let leaving = roster.pending_moves().iter().filter(|pending| pending.from == *site);
        let leaving = leaving.map(|pending| self.number_of(pending.node));
        for member in [self.members(site), leaving.collect()].concat() {
            if self.machines[member].power == Power::Burnt {
                self.revoke(member);
            }
        }
    }

    /// Replaces a till that has delivered its receipts, and that its store can spare.
    pub(super) fn replace_till(&mut self, site: &CellName) {
        let Some(till) = self.members(site).into_iter().choose(&mut self.rng) else { return };
        let machine = &self.machines[till];
        let is_spare = machine.cell == *site
            && self.reaches(OFFICE, till)
            && machine.receipts.waiting.is_empty()
            && self.store_status(site, till).can_spare(machine.id);
        if is_spare && !self.shops[site].is_closed {
            self.stop(till, Power::Off);
            self.revoke(till);
            self.staff(site);
        }
    }

    /// `site move`, of a till of a shop.
    pub(super) fn move_till(&mut self, from: &CellName) {
        let members = self.members(from);
        let targets =
            self.shops.iter().filter(|(id, it)| *id != from && !it.is_ship && !it.is_closed);
        let Some(to) = targets.map(|(id, _)| id.clone()).choose(&mut self.rng) else { return };
        if self.shops[from].is_ship || self.members(&to).len() >= MAX_TILLS {
            return;
        }

        let till = match members.as_slice() {
            [] => return,
            [only] => *only,
            several => several[self.rng.random_range(0..several.len())],
        };
        let binding = self.move_facts(till, from).binding_to(&to);
        self.log
            .push(format!("site move {till} from {from} to {to}: {:?}", binding.as_ref().err()));
        if let Ok(binding) = binding {
            self.declare(binding.key(), binding.to_body());
        }
    }

    fn move_facts(&self, till: usize, from: &CellName) -> MoveFacts {
        let office = &self.machines[OFFICE];
        let machine = &self.machines[till];
        let store = &self.shops[from].store;
        let closing = self.closing_facts(from);
        let with_replica = self.shops.iter().filter(|(_, it)| it.store.tills.contains(&till));

        MoveFacts {
            node: machine.id,
            binding: office.rights().binding_to_change(machine.id),
            from: from.clone(),
            members: closing.members.iter().map(|member| member.node).collect(),
            moves: self.roster().pending_moves().to_vec(),
            is_closed: closing.is_closed,
            progress: closing.progress,
            stores: Vec::from_iter((!store.tills.is_empty()).then(|| instance_at(from).store)),
            // The office has a copy of each shop's store.
            only_copy: None,
            replicas: with_replica.map(|(site, _)| instance_at(site)).collect(),
        }
    }

    /// `site rebuild`, after a fire or as a repetition. The operator consents only to the revocation of burnt machines.
    pub(super) fn rebuild(&mut self, site: &CellName) {
        let last = self.declared::<SiteRebuild>(site);
        let shop = &self.shops[site];
        if shop.is_closed || (!shop.needs_rebuild && last.is_none()) {
            return;
        }
        if self.is_delayed(site, false) {
            return self.revoke_burnt(site);
        }

        let members = self.members(site);
        let directory = HomeDirectory::read(self.machines[OFFICE].current());
        let mut facts = RebuildFacts {
            members: members
                .iter()
                .map(|it| (self.machines[*it].id, self.reaches(OFFICE, *it)))
                .collect(),
            revoked: directory.revoked_at(site).map(|(node, _)| node).collect(),
            last: last.as_ref(),
            has_lost_store: false,
        };
        let replicas: Vec<NodeId> =
            shop.store.tills.iter().map(|it| self.machines[*it].id).collect();
        facts.has_lost_store = facts.is_lost(&[], &replicas);
        let plan = facts.plan();
        self.log.push(format!("site rebuild {site}: {plan:?}"));

        // Both refusals advise to revoke the lost machines.
        let Ok(plan) = plan else { return self.revoke_burnt(site) };
        let old = members.iter().copied().filter(|it| plan.old.contains(&self.machines[*it].id));
        let old: Vec<usize> = old.collect();
        if !plan.is_repeated && old.iter().any(|it| self.machines[*it].power != Power::Burnt) {
            return self.revoke_burnt(site);
        }

        let mut order = facts.order(&plan, self.wall, vec![labels_at(site)]);
        if facts.has_lost_store {
            let replica = RebuildSource::Replica { node: self.machines[OFFICE].id, kept_as: None };
            let source = if shop.is_ship { RebuildSource::Backup } else { replica };
            order
                .stores
                .insert(instance_at(site).store, StoreRebuild { source, after: shop.store.epoch });
        }
        if self.declare(SiteRebuild::key(site), order.to_body())
            && old.into_iter().all(|machine| self.revoke(machine))
        {
            self.staff(site);
        }
    }

    /// `site close`, as far as it gets without waiting.
    pub(super) fn close(&mut self, site: &CellName, abandons: bool) {
        if self.is_delayed(site, !abandons) {
            return self.revoke_burnt(site);
        }

        let skips_checks = abandons || self.is_broken(Mutant::RevokesBeforeDrain);
        let facts = self.closing_facts(site);
        let step = match facts.next_step(skips_checks) {
            // No stick brings a store that has burnt, so the operator adds `--abandon-stores`. The site has drained,
            // so the oracles excuse nothing for that.
            Err(ClosingRefusal::OldCopy(_)) if self.shops[site].needs_rebuild => {
                facts.next_step(true)
            }
            step => step,
        };
        self.log.push(format!("site close {site}, abandoning {abandons}: {step:?}"));
        match step {
            Ok(ClosingStep::Record) => {
                if self.declare(SiteClosing::key(site), SiteClosing { at: self.wall }.to_body()) {
                    self.shop(site).is_closed = true;
                    self.close(site, abandons);
                }
            }
            Ok(ClosingStep::Revoke { handover, nodes }) => {
                if handover.is_some_and(|it| !self.declare(SiteHandover::key(site), it.to_body())) {
                    return;
                }
                self.shop(site).is_abandoned |= abandons;
                for node in nodes {
                    let number = self.number_of(node);
                    if self.revoke(number) {
                        self.machines[number].is_abandoned = abandons;
                    }
                }
            }
            Ok(ClosingStep::Wait(_) | ClosingStep::Done) | Err(_) => {}
        }
    }

    fn closing_facts(&self, site: &CellName) -> ClosingFacts {
        let office = &self.machines[OFFICE];
        let shop = &self.shops[site];
        let members = self.members(site);
        let report = |number: usize| office.get(&DrainReport::key(self.machines[number].id));
        let member = |number: usize| {
            let machine = &self.machines[number];
            let waiting =
                if self.reaches(OFFICE, number) { machine.receipts.waiting.len() } else { 0 };
            ClosingMember {
                node: machine.id,
                name: number.to_string(),
                can_drain: true,
                backlog: Backlog { waiting: waiting as u64, parked: 0, ..Backlog::default() },
            }
        };

        let reports = ReportDates::of(site, members.iter().filter_map(|it| report(*it)));
        let has_copy = shop.store.lengths.contains_key(&OFFICE);
        let spread = StoreSpread {
            is_offline: shop.is_ship,
            has_replica: has_copy,
            is_carried: has_copy,
            follows_reports: shop.store.carried_reports.follows(&reports),
            ..StoreSpread::default()
        };
        let is_founded = !shop.store.tills.is_empty();
        let nodes: Vec<NodeId> = members.iter().map(|it| self.machines[*it].id).collect();
        ClosingFacts {
            is_closed: office.knows_closing_of(site),
            progress: DrainProgress::of(site, &nodes, office.rights(), |key| office.get(key)),
            is_offline: shop.is_ship && !members.iter().any(|it| self.reaches(OFFICE, *it)),
            members: members.iter().copied().map(member).collect(),
            stores: is_founded.then(|| (instance_at(site), spread.fate())).into_iter().collect(),
            ..ClosingFacts::default()
        }
    }

    /// Deletes the office's copy, which gives up exactly the sales in it if the site is closed.
    pub(super) fn drop_copy(&mut self, site: &CellName) {
        let has_store = !self.members(site).is_empty();
        let shop = self.shops.get_mut(site).unwrap();
        let copied = CopiedSite { is_closed: shop.is_closed, has_store, updates_copy: true };
        if copied.may_drop_copy().is_err() {
            return;
        }

        self.log.push(format!("the copy of {site} is dropped"));
        for sale in shop.store.copied() {
            self.sales[*sale].may_leave_store |= shop.is_closed;
        }
        shop.store.lengths.remove(&OFFICE);
    }
}
