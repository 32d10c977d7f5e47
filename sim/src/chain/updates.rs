//! Drives the rollouts of the app and the turns of an upgrade. Files arrive at once, and every version works.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use rand::RngExt as _;
use wattle_contracts::id::{
    AppName, CellName, ComponentId, ConfigName, Digest, LabelCondition as _, Labels, LocalName,
    NodeId, PublisherKey,
};
use wattle_contracts::record::{
    App, ComponentSpec, Hlc, Record, RecordKey, ReleaseVersion, SiteValues, Upgrade,
    UpgradeOutcome, UpgradePlace, UpgradeReport, UpgradeState, ValuePlace, ValueUse, Version,
    Window,
};
use wattle_contracts::trust::UnixMillis;
use wattle_mesh_core::rollout::{self, Health, KeptVersions, Output, Rollouts};
use wattle_mesh_core::roster::ClosedSites;
use wattle_mesh_core::sites::site_zone;
use wattle_mesh_core::timers::JOIN_TIME;
use wattle_mesh_core::upgrade::{self, Opening, Reports, Seen, Turn, Turns, Vote};

use super::machine::{Machine, Power, labels_at};
use super::oracles::Oracle;
use super::{HOUR_MILLIS, Mutant, OFFICE, ROUND, Run, ZONES};
use crate::simulated_mesh::clock::BEGINNING;

/// The local hours of the maintenance window.
pub(super) const WINDOW: Range<u64> = 2..5;

/// Maximum number of steps of the rollouts in one round.
const MAX_STEPS: usize = 8;

/// A version of the till, with the tax rate that it reads.
pub(super) type Variant = (u64, String);

/// The app on one machine.
pub(super) struct AppState {
    pub(super) rollouts: Rollouts,
    /// Whether anything has changed since the rollouts last read the records.
    pub(super) is_stale: bool,
    /// The variant that it serves, or did when it stopped.
    pub(super) serving: Option<Variant>,
    /// The time at which it first served at its present site.
    installed: UnixMillis,
    health: Health,
    /// The reports that the rollouts have read.
    read: BTreeMap<RecordKey, Version>,
    kept: Option<KeptVersions>,
}

/// The release of Wattle on one machine.
pub(super) struct Program {
    pub(super) release: ReleaseVersion,
    pub(super) is_on_trial: bool,
    turns: Option<(Hlc, Turns)>,
}

impl AppState {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            rollouts: Rollouts::new(me),
            is_stale: true,
            serving: None,
            installed: BEGINNING,
            health: Health::Starting,
            read: BTreeMap::new(),
            kept: None,
        }
    }

    pub(super) fn restart(&mut self, me: NodeId) {
        *self = Self {
            serving: self.serving.take(),
            installed: self.installed,
            kept: self.kept.take(),
            ..Self::new(me)
        };
        if let Some(kept) = self.kept.clone() {
            self.rollouts.handle_kept(&app_name(), kept);
        }
    }
}

impl Program {
    pub(super) fn new() -> Self {
        Self { release: "1.0.0".parse().unwrap(), is_on_trial: false, turns: None }
    }

    pub(super) fn restart(&mut self) {
        self.turns = None;
    }
}

pub(super) fn app_name() -> AppName {
    "chain".parse().unwrap()
}

fn till() -> LocalName {
    "till".parse().unwrap()
}

/// A version of the app, whose tills need the tax rate and the time zone of their site.
pub(super) fn app(version: u64) -> App {
    let spec = ComponentSpec {
        digest: Digest::of(&version.to_le_bytes()),
        publisher: PublisherKey::from_bytes([0; 32]),
        // No file is fetched, so this can name the version.
        size: version,
        exports: Vec::new(),
        imports: Vec::new(),
        replicas: 3,
        on: [("role".into(), "till".into())].into(),
        config: BTreeMap::new(),
        limits: Default::default(),
        adapters: Vec::new(),
        from_node: Default::default(),
        range: None,
        spread: None,
        service: false,
        per: Some(CellName::LABEL.into()),
    };
    let mut app = App::new(app_name());
    app.components.insert(till(), spec);

    let tax: ConfigName = "tax".parse().unwrap();
    app.site.declared.insert(SiteValues::ZONE.parse().unwrap(), None);
    app.site.declared.insert(tax.clone(), None);
    let place = ValuePlace::Config { component: till(), name: tax.clone() };
    app.site.uses.insert(ValueUse { place, value: tax });
    app
}

pub(super) fn window() -> Window {
    let cron = format!("0 {} * * *", WINDOW.start);
    Window {
        cron,
        open_seconds: (WINDOW.end - WINDOW.start) * 3600,
        zone: None,
        latest_seconds: None,
    }
}

/// The variant of the till in `app`, unless it lacks a value.
fn variant_of(app: &App) -> Option<Variant> {
    let spec = app.components.get(&till()).filter(|spec| spec.from_node.lacking.is_empty())?;
    Some((spec.size, spec.config.get("tax")?.clone()))
}

impl Machine {
    pub(super) fn upgrade(&self) -> Option<(Hlc, Upgrade)> {
        let record = self.get(&Upgrade::key())?;
        Some((record.version.at, Upgrade::of(record)?))
    }

    /// Gives the rollouts the records that they have not read.
    pub(super) fn read_verdicts(&mut self) {
        let rights = Arc::new(self.rights().clone());
        self.app.rollouts.handle_rights(&rights);

        let AppState { rollouts, read, .. } = &mut self.app;
        for record in self.records.iter() {
            if read.get(&record.key) != Some(&record.version)
                && rollouts.handle_report(record).is_some()
            {
                read.insert(record.key.clone(), record.version);
            }
        }
        let records = &self.records;
        for (_, version) in read.extract_if(.., |key, _| records.get(key).is_none()) {
            rollouts.handle_forgotten(version.writer);
        }
    }

    fn upgrade_reports(&self) -> Reports {
        let mut closed = ClosedSites::default();
        self.current().for_each(|record| closed.add(record));
        Reports::of(self.current(), self.rights(), &closed)
    }
}

impl Run {
    pub(super) fn is_in_window(&self, site: &CellName) -> bool {
        WINDOW.contains(&self.local_hour(self.zone_of(site)))
    }

    pub(super) fn step_app(&mut self, number: usize) {
        let key = RecordKey::App(app_name());
        let Some(record) = self.machines[number].records.get(&key).cloned() else { return };
        for _ in 0..MAX_STEPS {
            let machine = &mut self.machines[number];
            if std::mem::take(&mut machine.app.is_stale) {
                self.reconcile(number, &record);
            } else if machine.now < machine.app.rollouts.next_deadline() {
                return;
            }
            self.advance(number, record.app().unwrap());
        }
    }

    /// Starts the variant that is in force on a machine.
    fn reconcile(&mut self, number: usize, record: &Record) {
        let keeps_labels = self.is_broken(Mutant::KeepsFormerLabels);
        let machine = &mut self.machines[number];
        machine.read_verdicts();

        let labels = labels_at(if keeps_labels { &machine.first_site } else { &machine.cell });
        let records = &machine.records;
        let state = &mut machine.app;
        let app = record.app().unwrap();
        let is_serving = state.serving.is_some();
        state.rollouts.handle_record(record, &labels, |key| records.get(key).map(|it| &**it));
        state.rollouts.handle_declared(app, |_| is_serving);
        let Some(in_force) = state.rollouts.in_force(app).filter(|_| number != OFFICE) else {
            return;
        };

        let wanted = variant_of(&in_force.app);
        let check = in_force.checks.get(&till()).and_then(|check| check.update.as_ref());
        state.health = match (&wanted, check) {
            (None, _) if in_force.app.components.contains_key(&till()) => {
                Health::Failing("it lacks a value".into())
            }
            (Some(_), Some(trial)) => {
                state.rollouts.handle_passed(&ComponentId::new(app_name(), till()), trial);
                state.is_stale = true;
                Health::Starting
            }
            (Some(_), None) if !in_force.former.contains(&till()) => {
                Health::Running { calls: 0, failures: 0 }
            }
            _ => Health::Starting,
        };

        if let Some(tried) = in_force.site.as_ref().and_then(|site| variant_of(&site.tried)) {
            self.note_trial(number, tried);
        }
        if let Some(wanted) = wanted {
            self.switch(number, wanted);
        }
    }

    /// A site that has begun a trial in its window finishes it at any hour. A first installation does not wait, and
    /// machines that install in the same round can't know of each other.
    fn note_trial(&mut self, number: usize, tried: Variant) {
        let site = self.machines[number].cell.clone();
        let has_run = |machine: &Machine| {
            machine.cell == site
                && machine.app.serving.is_some()
                && machine.app.installed < self.wall
                && matches!(machine.power, Power::On | Power::Off)
        };
        if self.is_in_window(&site) || !self.machines.iter().any(has_run) {
            self.shop(&site).begun.insert(tried);
        }
    }

    fn switch(&mut self, number: usize, variant: Variant) {
        let machine = &mut self.machines[number];
        let before = machine.app.serving.replace(variant.clone());
        if before.as_ref() == Some(&variant) {
            return;
        }

        if before.is_none() {
            machine.app.installed = self.wall;
        }

        self.log.push(format!("{number} serves {variant:?} at {}", self.wall.0));
        if before.is_some() && !self.shops[&machine.cell].begun.contains(&variant) {
            self.fail(Oracle::Window, format!("{number} switches from {before:?} to {variant:?}"));
        }
    }

    fn advance(&mut self, number: usize, app: &App) {
        let reached = (0..self.machines.len()).filter(|other| self.reaches(number, *other));
        let reached = reached.map(|other| &self.machines[other]);
        let nodes: BTreeMap<NodeId, Labels> =
            reached.map(|it| (it.id, labels_at(&it.cell))).collect();
        let wall = match self.mutant {
            Some(Mutant::AppClockIsWrong) => UnixMillis(self.wall.0 + 10 * HOUR_MILLIS),
            Some(Mutant::AppClockStands) => BEGINNING,
            _ => self.wall,
        };

        let machine = &mut self.machines[number];
        let health = machine.app.health.clone();
        let mesh = rollout::Surroundings {
            placed: |_: &ComponentId, spec: &ComponentSpec| -> Vec<NodeId> {
                let hosts = nodes.iter().filter(|(_, labels)| spec.on.matches(labels));
                hosts.map(|(node, _)| *node).collect()
            },
            health: |_: &ComponentId| health.clone(),
            labels: &|node| nodes.get(&node),
            work: None,
            has_files: &|_| true,
            lacks_provider_file: &|_| false,
            is_arriving: &|_| false,
            has_joined: nodes.len() > 1 || machine.now.elapsed() >= JOIN_TIME,
        };
        let mut out = Vec::new();
        machine.app.rollouts.handle_timeout(machine.now, wall, [app], &mesh, &mut out);

        let me = machine.id;
        for output in out {
            match output {
                Output::Write(verdicts) => self.report(number, verdicts.to_record(me)),
                Output::WritePilot(verdicts) => self.report(number, verdicts.to_record(me)),
                Output::Keep(_, kept) => self.machines[number].app.kept = Some(*kept),
                Output::Changed(_) | Output::Ended { .. } => {
                    self.machines[number].app.is_stale = true
                }
            }
        }
    }

    pub(super) fn step_upgrade(&mut self, number: usize) {
        let Some((id, upgrade)) = self.machines[number].upgrade() else { return };
        if number == OFFICE && !upgrade.pilots.is_empty() {
            self.state_outcome(id, &upgrade);
        }

        let machine = &mut self.machines[number];
        machine.program.is_on_trial &= machine.now.elapsed() <= ROUND;
        if machine.program.is_on_trial {
            return self.report_upgrade(number, id, UpgradeState::OnTrial, None);
        }
        if machine.program.release >= upgrade.version {
            return self.report_upgrade(number, id, UpgradeState::Done, None);
        }

        let around = self.upgrade_surroundings(number, id, &upgrade);
        let machine = &mut self.machines[number];
        if machine.program.turns.as_ref().is_none_or(|(of, _)| *of != id) {
            let first_ticket = self.rng.random::<u32>().into();
            machine.program.turns = Some((id, Turns::new(machine.id, id, &upgrade, first_ticket)));
        }
        let (_, turns) = machine.program.turns.as_mut().unwrap();
        let turn = turns.next(machine.now, &around);
        let place = Some(turns.place().clone());
        match turn {
            Turn::Wait(_) => self.report_upgrade(number, id, UpgradeState::Waiting, place),
            Turn::Claim => self.report_upgrade(number, id, UpgradeState::Switching, place),
            Turn::Switch => self.switch_release(number, upgrade.version),
        }
    }

    fn switch_release(&mut self, number: usize, release: ReleaseVersion) {
        self.log.push(format!("{number} switches to Wattle {release}"));
        let machine = &self.machines[number];
        if !self.is_in_window(&machine.cell) {
            self.fail(Oracle::Window, format!("{number} switches to Wattle {release}"));
        }

        self.stop(number, Power::Off);
        self.machines[number].program = Program { release, is_on_trial: true, turns: None };
        self.start(number);
    }

    fn upgrade_surroundings(
        &self,
        number: usize,
        id: Hlc,
        upgrade: &Upgrade,
    ) -> upgrade::Surroundings {
        let machine = &self.machines[number];
        let vote = |site: &CellName| {
            let status = self.store_status(site, number);
            let counts = status.serves() && status.voters().any(|voter| voter == machine.id);
            counts.then(|| Vote {
                store: site.to_string(),
                is_foreign: *site != machine.cell,
                status,
            })
        };
        let open = self.shops.keys().filter(|site| !machine.knows_closing_of(site));
        let votes: Vec<Vote> = open.filter_map(vote).collect();

        let reports = machine.upgrade_reports();
        let seen = self.seen_by(number);
        let zone = match number {
            OFFICE => Some(ZONES[0].0.to_owned()),
            _ => site_zone(&machine.cell, |key| machine.get(key)),
        };
        let opening = if self.is_broken(Mutant::UpgradeIgnoresWindow) {
            Opening::Now
        } else {
            Opening::of(id, upgrade, &reports, None, &machine.cell, zone.as_deref(), self.wall)
        };
        upgrade::Surroundings {
            gate: reports.gate(id, upgrade, &machine.cell),
            opening,
            is_busy: self.is_broken(Mutant::WaitsForDarkSite) && seen.iter().any(|it| !it.is_alive),
            peers: reports.peers(machine.id, &machine.cell, upgrade, &seen, &votes),
            votes,
            ..Default::default()
        }
    }

    /// The members of open sites in a machine's view. A shop sees only itself and the office.
    fn seen_by(&self, number: usize) -> Vec<Seen<'_>> {
        let me = &self.machines[number];
        let mut seen = Vec::new();
        for (other, machine) in self.machines.iter().enumerate() {
            let is_near = number == OFFICE || other == OFFICE || machine.cell == me.cell;
            if is_near
                && me.rights().is_on_roster(machine.id)
                && !me.knows_closing_of(&machine.cell)
            {
                let is_alive = self.reaches(number, other);
                seen.push(Seen {
                    node: machine.id,
                    cell: &machine.cell,
                    is_alive,
                    last_contact: None,
                });
            }
        }
        seen
    }

    fn state_outcome(&mut self, id: Hlc, upgrade: &Upgrade) {
        let me = self.machines[OFFICE].id;
        let reports = self.machines[OFFICE].upgrade_reports();
        let outcome = reports.outcome_to_state(me, id, upgrade, &self.seen_by(OFFICE), self.wall);
        if let Some(outcome) = outcome {
            self.report(OFFICE, (UpgradeOutcome::key(me), outcome.to_body()));
        }
    }

    fn report_upgrade(
        &mut self,
        number: usize,
        upgrade: Hlc,
        state: UpgradeState,
        place: Option<UpgradePlace>,
    ) {
        let machine = &self.machines[number];
        let report = UpgradeReport {
            upgrade,
            state,
            reason: None,
            version: machine.program.release.clone(),
            processor: Upgrade::ANY_PROCESSOR.into(),
            cell: machine.cell.clone(),
            name: None,
            place,
        };
        let key = UpgradeReport::key(machine.id);
        if machine.get(&key).and_then(UpgradeReport::of).as_ref() != Some(&report) {
            self.report(number, (key, report.to_body()));
        }
    }
}
