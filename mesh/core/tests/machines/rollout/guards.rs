//! The guards of an update, step by step on single nodes.

use std::collections::BTreeSet;

use wattle_contracts::id::{LabelCondition as _, LabelSelector};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Hlc, HttpRoute, LinkOptions, LinkSpec, Record, RecordBody, RecordKey, ReplicaRange,
    UpdatePolicy,
};

use super::*;

/// Interval at which an update that is under way is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const WALL: u64 = 1_000_000;

fn name(text: &str) -> LocalName {
    text.parse().unwrap()
}

fn probing() -> UpdatePolicy {
    UpdatePolicy { probe: Some("/health".into()), ..UpdatePolicy::default() }
}

/// The shop, with a route to `web` and a link from it to `to`.
fn shop(version: u64, to: &str) -> App {
    let mut shop = app(version, 2);
    shop.http.push(HttpRoute {
        host: None,
        path: "/".into(),
        component: name("web"),
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    });
    shop.links.push(LinkSpec {
        from: name("web"),
        contract: "wasi:keyvalue".parse().unwrap(),
        name: Default::default(),
        to: name(to),
        options: LinkOptions::default(),
    });
    shop
}

/// One node, and the mesh as it sees it.
struct Node {
    id: NodeId,
    rollouts: Rollouts,
    /// The nodes of each component, by number; nodes 0 and 1 for one that is not listed.
    placed: BTreeMap<LocalName, Vec<usize>>,
    health: Health,
    is_arriving: bool,
    seconds: u64,
    written: UpdateVerdicts,
}

impl Node {
    fn new(number: usize) -> Self {
        Self {
            id: id(number),
            rollouts: Rollouts::new(id(number)),
            placed: BTreeMap::new(),
            health: Health::Starting,
            is_arriving: false,
            seconds: 0,
            written: UpdateVerdicts::default(),
        }
    }

    fn nodes(&self, component: &ComponentId) -> Vec<NodeId> {
        let numbers = self.placed.get(&component.name).cloned().unwrap_or_else(|| vec![0, 1]);
        numbers.into_iter().map(id).collect()
    }

    fn declare(&self, old: RecordBody, new: App, policy: &UpdatePolicy, pause: bool) -> App {
        let (key, about) =
            (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(new.name.clone()));
        let record = Record::sign(&key, about, Hlc { millis: 1, counter: 0 }, old).unwrap();
        let mut update = self.rollouts.begin(&record, &new, policy, pause, UnixMillis(WALL));
        if let Some(update) = update.as_mut().filter(|_| pause) {
            update.canaries = self.rollouts.canaries(&new, update, |one, _| self.nodes(one));
        }
        App { update: update.map(Box::new), ..new }
    }

    fn update(&self, old: App, new: App) -> App {
        self.declare(RecordBody::of_app(old), new, &probing(), false)
    }

    /// Lets `seconds` pass, and returns what is in force then.
    fn step(&mut self, app: &App, seconds: u64) -> InForce {
        self.seconds += seconds;
        let mut rollouts = std::mem::replace(&mut self.rollouts, Rollouts::new(id(99)));
        let labels = BTreeMap::new();
        let mesh = Surroundings {
            placed: |component: &ComponentId, spec: &ComponentSpec| {
                // Each node is in the cell of its number.
                let labels =
                    |node: &NodeId| [("cell".into(), node.as_bytes()[0].to_string())].into();
                self.nodes(component)
                    .into_iter()
                    .filter(|node| spec.on.matches(&labels(node)))
                    .collect()
            },
            health: |_: &ComponentId| self.health.clone(),
            labels: &|_| Some(&labels),
            work: None,
            has_files: &|_| true,
            lacks_provider_file: &|_| false,
            is_arriving: &|_| self.is_arriving,
            has_joined: true,
        };
        let now = Time::since_start(Duration::from_secs(self.seconds));
        let (wall, mut out) = (UnixMillis(WALL + self.seconds * 1000), Vec::new());
        rollouts.handle_timeout(now, wall, [app], &mesh, &mut out);
        for output in out {
            if let Output::Write(report) = output {
                rollouts.handle_verdicts(self.id, report.clone());
                self.written = report;
            }
        }
        self.rollouts = rollouts;
        self.rollouts.in_force(app).unwrap()
    }

    fn pass(&mut self, app: &App, component: &str) {
        let component = ComponentId::new(app.name.clone(), name(component));
        self.rollouts.handle_passed(&component, &app.update.as_ref().unwrap().id);
        self.health = Health::Running { calls: 0, failures: 0 };
    }

    /// Takes its turn with a component, which passes its probe and stays healthy.
    fn prove(&mut self, app: &App, component: &str) -> InForce {
        assert!(self.step(app, 0).pending.contains(&name(component)));
        self.pass(app, component);
        self.step(app, 0);
        self.step(app, 1)
    }

    fn hear(&mut self, other: &Self) {
        self.rollouts.handle_verdicts(other.id, other.written.clone());
    }

    fn restart(&mut self) {
        self.rollouts = Rollouts::new(self.id);
        self.rollouts.handle_verdicts(self.id, self.written.clone());
    }
}

#[test]
fn every_kind_of_change_goes_on_trial() {
    let node = Node::new(0);
    let tried = |old: RecordBody, new: App, policy: &UpdatePolicy| {
        let app = node.declare(old, new, policy, false);
        let names = app.update.iter().flat_map(|update| on_trial(&app, update));
        names.map(|(name, _)| name.to_string()).collect::<Vec<_>>().join(" ")
    };
    let (old, usual) = (|| RecordBody::of_app(shop(1, "a")), UpdatePolicy::default());
    assert_eq!(tried(old(), shop(1, "a"), &probing()), "", "no change");
    assert_eq!(tried(old(), shop(1, "b"), &usual), "web", "a link");
    assert_eq!(tried(RecordBody::Tombstone, shop(1, "a"), &usual), "web", "after removal");
    let mut routed = shop(1, "a");
    routed.http[0].host = Some("shop.example".into());
    assert_eq!(tried(old(), routed, &usual), "web", "a route");
    let mut scaled = shop(1, "a");
    scaled.components.insert(name("web"), spec(1, 5));
    assert_eq!(tried(old(), scaled.clone(), &probing()), "web", "replicas");
    assert_eq!(tried(old(), scaled, &usual), "", "replicas, with nothing to check");
    let mut grown = shop(1, "a");
    grown.components.insert(name("api"), spec(7, 1));
    assert_eq!(tried(old(), grown.clone(), &usual), "api");
    assert_eq!(tried(old(), grown, &probing()), "api web", "the probe guards all components");
}

#[test]
fn new_links_count_only_for_the_probe_until_it_has_passed() {
    let mut node = Node::new(0);
    let app = node.update(shop(1, "a"), shop(1, "b"));
    assert_eq!(node.step(&app, 0).app.links[0].to, name("a"));
    assert_eq!(node.rollouts.in_force_for_probe(&app).unwrap().app.links[0].to, name("b"));
    node.health = Health::Running { calls: 0, failures: 0 };
    node.step(&app, 0);
    node.step(&app, 5);
    assert_eq!(node.rollouts.progress(&app, |one, _| node.nodes(one)).proven, 0);
    node.pass(&app, "web");
    assert_eq!(node.step(&app, 0).app.links[0].to, name("b"));
    let due = Time::since_start(Duration::from_secs(node.seconds)).plus(CHECK_INTERVAL);
    assert!(node.rollouts.next_deadline() <= due, "its errors are watched");
}

#[test]
fn a_renamed_component_gets_its_route_in_waves_after_its_probe() {
    let mut renamed = App::new(shop(1, "a").name);
    renamed.components.insert(name("site"), spec(2, 2));
    renamed.http.push(HttpRoute {
        host: None,
        path: "/".into(),
        component: name("site"),
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    });
    let (mut first, mut second) = (Node::new(0), Node::new(1));
    let app = first.update(shop(1, "a"), renamed);
    let routed = |in_force: InForce| in_force.app.http[0].component.to_string();
    assert_eq!(routed(first.step(&app, 0)), "web");
    assert_eq!(routed(first.prove(&app, "site")), "site");
    assert_eq!(routed(second.prove(&app, "site")), "web", "it is not its turn");
    second.hear(&first);
    assert_eq!(routed(second.step(&app, 0)), "site");
}

#[test]
fn a_pause_stays_with_its_canary_whichever_node_is_unreachable() {
    let (mut canary, mut other) = (Node::new(0), Node::new(1));
    let app = canary.declare(RecordBody::of_app(shop(1, "a")), shop(2, "a"), &probing(), true);
    other.placed.insert(name("web"), vec![1]);
    assert_eq!(other.step(&app, 0).former, [name("web")].into());
    canary.placed.insert(name("web"), vec![0]);
    assert_eq!(canary.prove(&app, "web").pinned, [name("web")].into());
    assert_eq!(canary.step(&app, 9_000).outcome, Outcome::UnderWay);
    let resumed = canary.update(app, shop(2, "a"));
    assert_eq!(canary.step(&resumed, 0).outcome, Outcome::Done);
}

#[test]
fn pilots_go_first_in_an_app_without_sites_and_only_confines_it() {
    let cell = |name: &str| LabelSelector::from([("cell".to_owned(), name.to_owned())]);
    let declare = |node: &Node, old: App, only: &LabelSelector| {
        let (key, about) =
            (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(old.name.clone()));
        let record = Record::sign(&key, about, Hlc::default(), RecordBody::of_app(old)).unwrap();
        let policy = &UpdatePolicy { first: cell("2"), ..probing() };
        let request = UpdateRequest {
            policy,
            is_paused: false,
            skips_window: None,
            only,
            nodes: &[],
            offline: &Default::default(),
            now: UnixMillis(WALL),
        };
        let update = node.rollouts.plan(Some(&record), &shop(2, "a"), &request);
        App { update: update.map(Box::new), ..shop(2, "a") }
    };
    let (mut first, mut second, mut pilot) = (Node::new(0), Node::new(1), Node::new(2));
    let confined = declare(&first, shop(1, "a"), &cell("1"));
    assert_eq!(second.prove(&confined, "web").outcome, Outcome::UnderWay);
    first.hear(&second);
    assert_eq!(first.step(&confined, 9_000).former, [name("web")].into());
    assert_eq!(second.step(&confined, 9_000).outcome, Outcome::UnderWay, "there is no deadline");

    let app = declare(&first, confined, &LabelSelector::new());
    assert_eq!(first.step(&app, 9_000).former, [name("web")].into(), "the pilot is unreachable");
    let placed = |_: &ComponentId, _: &ComponentSpec| Vec::new();
    assert_eq!(first.rollouts.confined_progress(&app, placed).unwrap().unplaced, 1);
    pilot.placed.insert(name("web"), vec![0, 1, 2]);
    pilot.prove(&app, "web");
    first.hear(&pilot);
    assert_eq!(first.prove(&app, "web").outcome, Outcome::Done);
}

#[test]
fn waves_count_the_replicas_that_run_and_wake_one_that_sleeps() {
    let ranged = ComponentSpec { range: Some(ReplicaRange::new(0, 4)), ..spec(2, 1) };
    let counts = [(0, 0), (3, 1), (1, 2), (9, 9)];
    assert_eq!(counts.map(|(scaled, runs)| replicas_on_trial(&ranged, scaled, runs)), [1, 3, 2, 4]);
    assert_eq!(replicas_on_trial(&spec(2, 2), 2, 3), 2);
    let (mut node, mut new) = (Node::new(0), shop(2, "a"));
    new.components.insert(name("web"), ranged);
    let app = node.update(shop(1, "a"), new);
    assert_eq!(node.step(&app, 0).pinned, [name("web")].into());
}

#[test]
fn an_update_waits_for_a_site_beyond_its_deadline_and_ends_with_a_probe() {
    let with_till = |version| {
        let mut shop = shop(1, "a");
        shop.components.insert(name("till"), spec(version, 1));
        shop
    };
    let (mut office, mut site) = (Node::new(0), Node::new(1));
    let app = office.update(with_till(1), with_till(2));
    office.placed = [(name("web"), vec![0]), (name("till"), vec![])].into();
    office.prove(&app, "web");
    assert_eq!(office.step(&app, 9_000).outcome, Outcome::UnderWay);
    assert!(office.rollouts.progress(&app, |one, _| office.nodes(one)).waits_for_nodes());

    office.placed.insert(name("till"), vec![1]);
    assert_eq!(office.step(&app, 1).outcome, Outcome::UnderWay);
    site.placed = office.placed.clone();
    site.hear(&office);
    assert_eq!(site.prove(&app, "till").outcome, Outcome::UnderWay);
    office.hear(&site);
    let last = office.step(&app, 1);
    assert_eq!(last.outcome, Outcome::UnderWay);
    assert!(matches!(last.checks[&name("web")].probe, StartupProbe::Request(_)));
    office.pass(&app, "web");
    assert_eq!(office.step(&app, 0).outcome, Outcome::Done);
}

#[test]
fn a_node_that_missed_an_update_never_takes_a_version_that_fails_there() {
    let (mut early, mut late) = (Node::new(0), Node::new(1));
    let second = early.update(shop(1, "a"), shop(2, "b"));
    early.placed.insert(name("web"), vec![0]);
    assert_eq!(early.prove(&second, "web").outcome, Outcome::Done);

    late.hear(&early);
    late.rollouts.handle_declared(&second, |_| true);
    late.health = Health::Failing("503".into());
    let web = BTreeSet::from([name("web")]);
    for _ in 0..2 {
        let held = late.step(&second, 60);
        assert_eq!((&held.outcome, &held.fallbacks), (&Outcome::Done, &web));
        assert_eq!(held.app.links[0].to, name("a"));
        assert!(held.checks.contains_key(&name("web")));
        late.restart();
        late.hear(&early);
        late.rollouts.handle_declared(&second, |_| false);
    }
    assert_eq!(late.update(second.clone(), shop(2, "b")), second, "declared again, it is the same");

    // The version that failed here is now the previous one.
    let third = early.update(second, shop(3, "b"));
    for _ in 0..2 {
        late.rollouts.handle_declared(&third, |_| true);
        let waiting = late.step(&third, 1);
        assert_eq!(waiting.former, web);
        assert_eq!(waiting.checks[&name("web")].update, None);
        late.restart();
    }

    assert_eq!(early.update(third.clone(), shop(2, "b")).update, None, "no failure is known");
    let reverted = late.update(third, shop(2, "b"));
    assert_eq!(late.step(&reverted, 1).checks[&name("web")].update, None);

    let mut fresh = Node::new(1);
    fresh.hear(&early);
    let second = early.update(shop(1, "a"), shop(2, "b"));
    fresh.rollouts.handle_declared(&second, |_| false);
    let in_force = fresh.step(&second, 0);
    assert_eq!((in_force.pending, in_force.fallbacks), (web, BTreeSet::new()));
}

#[test]
fn the_deadline_waits_on_every_node_while_files_arrive_and_runs_once_they_stall() {
    let (mut first, mut second) = (Node::new(0), Node::new(1));
    let app = first.update(shop(1, "carts"), shop(2, "carts"));
    let update = app.update.as_deref().unwrap();
    let time = update.policy.time().as_secs();
    let mut step = |first: &mut Node, seconds| {
        first.step(&app, seconds);
        second.hear(first);
        second.step(&app, seconds);
        [&*first, &second].map(|node| node.rollouts.outcome(&app.name, update).is_mixed())
    };
    step(&mut first, 0);
    for _ in 0..3 {
        (first.health, first.is_arriving) = (Health::Starting, true);
        step(&mut first, 1);
        assert_eq!(step(&mut first, 2 * time), [true; 2]);
        (first.health, first.is_arriving) = (Health::Unfetched("the line is down".into()), false);
        step(&mut first, 1);
        assert_eq!(step(&mut first, time - 1), [true; 2]);
    }
    assert_eq!(step(&mut first, 1), [false; 2]);
}
