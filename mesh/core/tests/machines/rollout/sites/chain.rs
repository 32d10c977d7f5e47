//! An office and three shops of two tills, in virtual time. A shop hears only itself, the office and the pilots.

use std::sync::Arc;

use wattle_contracts::id::{CellName, LabelCondition as _, LabelSelector, Labels};
use wattle_contracts::record::{AppVersion, Handler, PilotVerdicts};
use wattle_mesh_core::offline::OfflineSites;
use wattle_mesh_core::outcomes::{Outcomes, Tally};
use wattle_mesh_core::restores::Restores;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::rollout::{SiteReport, UnitNode};
use wattle_mesh_core::sites::SiteSupply;

use super::*;

pub(super) const CELLS: [&str; 7] = ["hq", "north", "north", "south", "south", "east", "east"];
const STEP: u64 = 500;

pub(super) fn cell(name: &str) -> LabelSelector {
    [("cell".into(), name.into())].into()
}

/// The app with a till of this version in each shop, and an office.
pub(super) fn chain(till: u64, office: u64) -> App {
    let role = |role: &str| [("role".into(), role.into())].into();
    let mut app = App::new("chain".parse().unwrap());
    let till = ComponentSpec { on: role("till"), per: Some("cell".into()), ..spec(till, 2) };
    app.components.insert("till".parse().unwrap(), till);
    app.components
        .insert("office".parse().unwrap(), ComponentSpec { on: role("office"), ..spec(office, 1) });
    app
}

fn version_of(digest: Digest) -> u64 {
    (0..100).find(|version| spec(*version, 1).digest == digest).unwrap()
}

/// The number for a component that lacks a value of its site.
pub(super) const LACKING: u64 = 99_999;

/// A component's version with its tax rate, as one number: 1902 is version 2 with a rate of 19.
fn variant_of(spec: &ComponentSpec) -> u64 {
    if !spec.from_node.lacking.is_empty() {
        return LACKING;
    }
    let tax: u64 = spec.config.get("tax").map_or(0, |tax| tax.parse().unwrap());
    tax * 100 + version_of(spec.digest)
}

#[derive(Clone)]
enum Report {
    Verdicts(UpdateVerdicts),
    Pilot(PilotVerdicts),
}

/// A node with its one component, and its disk.
#[derive(Default)]
pub(super) struct ChainNode {
    pub(super) rollouts: Option<Rollouts>,
    pub(super) labels: Labels,
    pub(super) record: Option<Arc<Record>>,
    /// The ring of earlier versions, which arrives with the record.
    history: BTreeMap<RecordKey, Arc<Record>>,
    /// The reports by their writer and by whether they are a pilot's, each with its time.
    reports: BTreeMap<(usize, bool), (u64, Arc<Report>)>,
    kept: Option<KeptVersions>,
    pub(super) rights: Option<Arc<Rights>>,
    pub(super) in_force: Option<InForce>,
    started: u64,
    pub(super) serving: Option<u64>,
    /// The start in progress: its end, its version, and the trial that waits for it.
    starting: Option<(u64, u64, Option<String>)>,
    failing: Option<u64>,
    /// The versions that can't start here.
    pub(super) refuses: BTreeSet<u64>,
    /// Whether it lacks the files of the versions that it refuses.
    pub(super) lacks_files: bool,
    /// Whether the files of providers are still on their way.
    pub(super) lacks_provider_file: bool,
    /// The time by which its wall clock is behind, in milliseconds.
    pub(super) clock_lag: u64,
    /// Every version that it has tried to start.
    pub(super) tried: BTreeSet<u64>,
    /// The outcomes of its calls since it started.
    outcomes: Outcomes,
    /// The nodes that it saw at its last step; empty after any other news.
    seen: Vec<usize>,
}

pub(super) struct Chain {
    pub(super) rng: SmallRng,
    now: u64,
    writes: u64,
    /// The number of declarations that were replaced.
    replaced: u64,
    pub(super) nodes: Vec<ChainNode>,
    /// The cell of each node.
    cells: [&'static str; 7],
    pub(super) policy: UpdatePolicy,
    /// Whether declarations override the maintenance window.
    pub(super) skips_window: Option<LabelSelector>,
    pub(super) offline: OfflineSites,
    /// The cells whose line is down.
    pub(super) cut: BTreeSet<&'static str>,
    /// A node that reaches no other.
    pub(super) isolated: Option<usize>,
    /// The versions that a node has reported as failed, with its cell.
    pub(super) failures: BTreeSet<(&'static str, u64)>,
    /// The nodes that count as running an older release.
    pub(super) older: Vec<usize>,
}

impl Chain {
    /// A chain whose nodes all run, with these pilots.
    pub(super) fn new(seed: u64, first: LabelSelector) -> Self {
        let node = |cell: &str| {
            let role = if cell == "hq" { "office" } else { "till" };
            let labels = [("cell".into(), cell.into()), ("role".into(), role.into())].into();
            ChainNode { labels, ..ChainNode::default() }
        };
        let mut chain = Self {
            rng: SmallRng::seed_from_u64(seed),
            now: 0,
            writes: 0,
            replaced: 0,
            nodes: CELLS.map(node).into(),
            cells: CELLS,
            policy: UpdatePolicy { deadline_millis: DEADLINE, first, ..UpdatePolicy::default() },
            skips_window: None,
            offline: OfflineSites::default(),
            cut: BTreeSet::new(),
            isolated: None,
            failures: BTreeSet::new(),
            older: Vec::new(),
        };
        (0..CELLS.len()).for_each(|number| chain.start(number));
        chain
    }

    /// Declares `app` at the office, and lets `seconds` pass.
    pub(super) fn deploy(&mut self, app: App, only: &LabelSelector, seconds: u64) {
        self.now += STEP;
        let (office, now) = (&self.nodes[0], UnixMillis(BEGINNING + self.now));
        let nodes = self.nodes.iter().enumerate();
        let nodes: Vec<_> =
            nodes.map(|(number, node)| (&node.labels, self.sees(0, number))).collect();
        let request = UpdateRequest {
            policy: &self.policy,
            is_paused: false,
            skips_window: self.skips_window.as_ref(),
            only,
            nodes: &nodes,
            offline: &self.offline,
            now,
        };
        let update =
            office.rollouts.as_ref().unwrap().plan(office.record.as_deref(), &app, &request);
        let (key, about) =
            (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(app.name.clone()));
        let body = RecordBody::of_app(App { update: update.map(Box::new), ..app });
        let record = Record::sign(&key, about, Hlc { millis: now.0, counter: 0 }, body).unwrap();
        let at = record.version.at;
        if let Some(old) = self.nodes[0].record.replace(Arc::new(record)) {
            self.replaced += 1;
            let kept = AppVersion::new(self.replaced, &old);
            let (about, body) = kept.to_record(&old.app().unwrap().name);
            let kept = Record::sign(&key, about.clone(), at, body).unwrap();
            self.nodes[0].history.insert(about, Arc::new(kept));
        }
        self.nodes[0].seen.clear();
        self.run(seconds);
    }

    pub(super) fn stop(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        (node.rollouts, node.serving, node.starting, node.failing) = (None, None, None, None);
        node.outcomes = Outcomes::default();
    }

    pub(super) fn start(&mut self, number: usize) {
        self.stop(number);
        let (node, mut rollouts) = (&mut self.nodes[number], Rollouts::new(id(number)));
        if let Some(kept) = node.kept.clone() {
            rollouts.handle_kept(&"chain".parse().unwrap(), kept);
        }
        node.rights.iter().for_each(|rights| rollouts.handle_rights(rights));
        (node.rollouts, node.started, node.seen) = (Some(rollouts), self.now, Vec::new());
        for (key, report) in node.reports.clone() {
            node.store(key, report);
        }
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1000 / STEP {
            self.now += STEP;
            (0..CELLS.len()).for_each(|number| self.step(number));
            for (from, to) in
                (0..CELLS.len()).flat_map(|from| (0..CELLS.len()).map(move |to| (from, to)))
            {
                if from != to && self.sees(to, from) && self.rng.random_bool(0.8) {
                    self.replicate(from, to);
                }
            }
        }
    }

    /// Lets `seconds` pass in which no calls are made. Most of a quiet time is skipped.
    pub(super) fn idle(&mut self, seconds: u64) {
        let until = self.now + seconds * 1000;
        let mut quiet = 0;
        while self.now < until {
            let writes = self.writes;
            self.run(1);
            quiet = if writes == self.writes { quiet + 1 } else { 0 };
            let running = self.nodes.iter().filter_map(|it| Some((it, it.rollouts.as_ref()?)));
            let wakes = running.map(|(node, rollouts)| match node.starting {
                Some(_) => 0,
                None => {
                    node.started + rollouts.next_deadline().elapsed().as_secs().min(1 << 40) * 1000
                }
            });
            if quiet >= 3 {
                self.now = self.now.max(wakes.fold(until, u64::min).saturating_sub(1000));
            }
        }
    }

    /// Adds calls that a node has just ended.
    pub(super) fn count(&mut self, number: usize, handler: &Handler, calls: Tally) {
        let node = &mut self.nodes[number];
        let app = "chain".parse().unwrap();
        let local = Time::since_start(Duration::from_millis(self.now - node.started));
        node.outcomes.add(local, &app, handler, calls);
        if node.rollouts.as_ref().is_some_and(|rollouts| rollouts.needs_outcomes(&app)) {
            node.seen.clear();
        }
    }

    /// The correct time.
    pub(super) fn wall(&self) -> UnixMillis {
        UnixMillis(BEGINNING + self.now)
    }

    /// Skips the time until the next full `hour` in UTC, and lets `seconds` pass.
    pub(super) fn run_at(&mut self, hour: u64, seconds: u64) {
        const DAY: u64 = 24 * 3_600_000;
        self.now += (DAY + hour * 3_600_000 - self.wall().0 % DAY) % DAY;
        self.run(seconds);
    }

    /// Gives the nodes of `cell` a record.
    pub(super) fn give(&mut self, cell: &str, about: RecordKey, body: RecordBody) {
        self.now += STEP;
        let at = Hlc { millis: self.wall().0, counter: 0 };
        let key = SigningKey::from_seed([1; 32]).unwrap();
        let record = Arc::new(Record::sign(&key, about.clone(), at, body).unwrap());
        // The office passes its own on with each declaration.
        for node in
            self.nodes.iter_mut().filter(|node| [cell, "hq"].contains(&&*node.labels["cell"]))
        {
            node.history.insert(about.clone(), Arc::clone(&record));
            node.seen.clear();
        }
    }

    /// Gives all running nodes these orders and reports, and lets `seconds` pass.
    pub(super) fn restore(&mut self, restores: &Restores, seconds: u64) {
        for node in &mut self.nodes {
            node.rollouts.iter_mut().for_each(|one| one.handle_restores(restores.clone()));
            node.seen.clear();
        }
        self.run(seconds);
    }

    /// Removes a record from all nodes, as the revocation of its signer does.
    pub(super) fn lose(&mut self, about: &RecordKey) {
        for node in &mut self.nodes {
            node.history.remove(about);
            node.seen.clear();
        }
    }

    /// The record with this key, as the office has it.
    pub(super) fn given(&self, about: &RecordKey) -> Option<&Record> {
        self.nodes[0].history.get(about).map(Arc::as_ref)
    }

    /// Gives all running nodes these reports of the node `writer`.
    pub(super) fn forge(
        &mut self,
        writer: usize,
        verdicts: &UpdateVerdicts,
        pilot: &PilotVerdicts,
    ) {
        self.writes += 1;
        for node in self.nodes.iter_mut().filter(|node| node.rollouts.is_some()) {
            node.store(
                (writer, false),
                (self.writes, Arc::new(Report::Verdicts(verdicts.clone()))),
            );
            node.store((writer, true), (self.writes, Arc::new(Report::Pilot(pilot.clone()))));
        }
    }

    /// The reports of pilots that a node holds.
    pub(super) fn pilot_reports(&self, number: usize) -> Vec<&PilotVerdicts> {
        let reports = self.nodes[number].reports.values();
        let of_pilots = reports.filter_map(|(_, report)| match &**report {
            Report::Pilot(report) => Some(report),
            Report::Verdicts(_) => None,
        });
        of_pilots.collect()
    }

    /// Replaces a machine with a new one, which gets the app's record before any verdict.
    pub(super) fn replace(&mut self, number: usize) {
        let ChainNode { record, history, .. } = &self.nodes[0];
        let (record, history) = (record.clone(), history.clone());
        let labels = self.nodes[number].labels.clone();
        self.nodes[number] = ChainNode { labels, record, history, ..ChainNode::default() };
        self.start(number);
    }

    /// Restarts a machine as one of another site. It has the records of the office, but no verdict from that site.
    pub(super) fn move_to(&mut self, number: usize, cell: &'static str) {
        self.nodes[number].history = self.nodes[0].history.clone();
        self.nodes[number].labels.insert("cell".into(), cell.into());
        self.nodes[number].tried.clear();
        self.cells[number] = cell;
        self.start(number);
    }

    /// The version that each node serves; 0 for none.
    pub(super) fn versions(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.serving.unwrap_or(0)).collect()
    }

    /// The version that a node should serve; 0 for none.
    pub(super) fn wanted(&self, number: usize) -> u64 {
        let node = &self.nodes[number];
        let name: LocalName = node.labels["role"].parse().unwrap();
        let spec = node.in_force.as_ref().and_then(|one| one.app.components.get(&name));
        spec.map_or(0, variant_of)
    }

    /// The state of the update at a cell, as the office reports it.
    pub(super) fn state(&self, cell: &str) -> SiteUpdate {
        let nodes = self.nodes.iter().enumerate().filter(|(number, _)| self.cells[*number] == cell);
        let nodes = nodes.map(|(number, node)| (id(number), &node.labels));
        self.with_report(|report| report.at(nodes).unwrap())
    }

    /// The office's sentence about the update.
    pub(super) fn summary(&self) -> String {
        let runs = Default::default();
        let nodes = self.nodes.iter().enumerate().map(|(number, node)| UnitNode {
            id: id(number),
            labels: &node.labels,
            is_alive: self.sees(0, number),
            is_offline: false,
            runs: &runs,
            last_contact: None,
        });
        let overview =
            self.with_report(|report| report.overview(&nodes.collect::<Vec<_>>(), false));
        overview.describe(true, &|unit| unit.site().unwrap_or("hq").into())
    }

    fn with_report<T>(&self, read: impl FnOnce(SiteReport<'_>) -> T) -> T {
        let office = &self.nodes[0];
        let record = office.record.as_ref().unwrap();
        let get = |key: &RecordKey| office.history.get(key).map(Arc::as_ref);
        let supplies = |site: CellName| Some(SiteSupply::read(site, get));
        let report = office.rollouts.as_ref().unwrap().site_report(
            record.app().unwrap(),
            record.version.at,
            self.wall(),
            &supplies,
        );
        read(report.unwrap())
    }

    fn sees(&self, one: usize, other: usize) -> bool {
        let is_up = |number: usize| self.nodes[number].rollouts.is_some();
        let is_linked = self.cells[one] == self.cells[other]
            || ((one == 0 || other == 0) && !self.cut.contains(self.cells[one.max(other)]));
        let is_isolated = one != other && [Some(one), Some(other)].contains(&self.isolated);
        is_up(one) && is_up(other) && is_linked && !is_isolated
    }

    fn replicate(&mut self, from: usize, to: usize) {
        let [from, node] = self.nodes.get_disjoint_mut([from, to]).unwrap();
        let version = |node: &ChainNode| node.record.as_ref().map(|record| record.version);
        if version(from) > version(node) {
            node.record.clone_from(&from.record);
            node.history.clone_from(&from.history);
            node.seen.clear();
        }
        for (key @ (by, is_pilot), report) in &from.reports {
            let reaches = *is_pilot || *by == 0 || to == 0 || self.cells[*by] == self.cells[to];
            if reaches && node.reports.get(key).is_none_or(|known| known.0 < report.0) {
                node.store(*key, report.clone());
            }
        }
    }

    fn step(&mut self, number: usize) {
        let seen: Vec<usize> = (0..CELLS.len()).filter(|other| self.sees(number, *other)).collect();
        let (now, node) = (self.now, &self.nodes[number]);
        let local = Time::since_start(Duration::from_millis(now - node.started));
        let (Some(record), Some(rollouts)) = (node.record.clone(), &node.rollouts) else { return };
        if node.seen == seen && node.starting.is_none() && local < rollouts.next_deadline() {
            return;
        }
        let labels: Vec<Labels> = self.nodes.iter().map(|node| node.labels.clone()).collect();
        let ready = now + self.rng.random_range(0..2_000);
        let (node, app) = (&mut self.nodes[number], record.app().unwrap());
        let name: LocalName = labels[number]["role"].parse().unwrap();
        let rollouts = node.rollouts.as_mut().unwrap();
        let history = &node.history;
        rollouts.handle_record(&record, &labels[number], |key| history.get(key).map(Arc::as_ref));
        rollouts.handle_declared(app, |_| node.serving.is_some());
        let in_force = rollouts.in_force(app).unwrap();
        let version_in = |app: &App| app.components.get(&name).map(variant_of);
        let tried = &in_force.site.as_ref().unwrap().tried;
        let (wanted, target) = (version_in(&in_force.app), version_in(tried));
        let check = in_force.checks.get(&name).and_then(|check| check.update.clone());
        let mut is_settled = false;
        match (wanted, &node.starting) {
            (None, _) => (node.serving, node.starting, is_settled) = (None, None, true),
            _ if wanted == node.serving && check.is_none() => {
                (node.starting, is_settled) = (None, true)
            }
            (Some(wanted), Some((at, version, trial))) if (*version, trial) == (wanted, &check) => {
                if *at <= now && node.refuses.contains(&wanted) {
                    node.failing = Some(wanted);
                    let previous = version_in(&tried.update.as_ref().unwrap().previous);
                    let previous = previous.filter(|version| !node.refuses.contains(version));
                    node.serving =
                        node.serving.or(previous.filter(|_| in_force.fallbacks.contains(&name)));
                    node.starting = Some((now + 1_000, wanted, check.clone()));
                } else if *at <= now {
                    (node.serving, node.starting, node.failing) = (Some(wanted), None, None);
                    let component = ComponentId::new(app.name.clone(), name.clone());
                    check.iter().for_each(|trial| rollouts.handle_passed(&component, trial));
                }
            }
            (Some(wanted), _) => {
                node.tried.insert(wanted);
                (node.starting, node.failing) = (Some((ready, wanted, check.clone())), None);
            }
        }
        let health = match wanted {
            _ if in_force.former.contains(&name) => Health::Starting,
            _ if is_settled => Health::Running { calls: 0, failures: 0 },
            _ if wanted != node.failing => Health::Starting,
            _ if node.lacks_files => Health::Unfetched("no node holds it".into()),
            _ => Health::Failing("no room".into()),
        };
        let older: Vec<_> = self.older.iter().map(|number| labels[*number].clone()).collect();
        let mesh = Surroundings {
            work: Some(Workload {
                outcomes: &node.outcomes,
                is_settled: &|_| is_settled,
                older_nodes: &older,
            }),
            placed: |_: &ComponentId, spec: &ComponentSpec| {
                seen.iter()
                    .filter(|other| spec.on.matches(&labels[**other]))
                    .map(|other| id(*other))
                    .collect()
            },
            health: |of: &ComponentId| {
                if of.name == name { health.clone() } else { Health::Starting }
            },
            labels: &|node| labels.get(usize::from(node.as_bytes()[0])),
            has_files: &|spec| {
                !node.lacks_files || !node.refuses.contains(&version_of(spec.digest))
            },
            lacks_provider_file: &|_| node.lacks_provider_file,
            is_arriving: &|_| false,
            has_joined: seen.len() > 1 || now - node.started > 5_000,
        };
        let mut out = Vec::new();
        let wall = UnixMillis((BEGINNING + now).saturating_sub(node.clock_lag));
        rollouts.handle_timeout(local, wall, [app], &mesh, &mut out);
        node.seen = if is_settled && out.is_empty() { seen.clone() } else { Vec::new() };
        node.in_force = Some(in_force);
        for output in out {
            self.writes += 1;
            match output {
                Output::Write(report) => {
                    let has_failed = report.apps.values().any(|verdict| verdict.failure.is_some());
                    let cell = self.cells[number];
                    self.failures
                        .extend(target.filter(|_| has_failed).map(|version| (cell, version)));
                    node.store((number, false), (self.writes, Arc::new(Report::Verdicts(report))));
                }
                Output::WritePilot(report) => {
                    node.store((number, true), (self.writes, Arc::new(Report::Pilot(report))));
                }
                Output::Keep(_, kept) => node.kept = Some(*kept),
                Output::Changed(_) | Output::Ended { .. } => {}
            }
        }
    }
}

impl ChainNode {
    fn store(&mut self, key: (usize, bool), report: (u64, Arc<Report>)) {
        let rollouts = self.rollouts.as_mut().unwrap();
        let matters = match &*report.1 {
            Report::Verdicts(report) => rollouts.handle_verdicts(id(key.0), report.clone()),
            Report::Pilot(report) => rollouts.handle_pilot(id(key.0), report.clone()),
        };
        if matters {
            self.seen.clear();
        }
        self.reports.insert(key, report);
    }
}
