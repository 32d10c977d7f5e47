mod services;

use std::collections::BTreeSet;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use wattle_contracts::id::{Digest, Labels, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{App, Hlc, Record, RecordBody, RecordKey, UpdatePolicy};
use wattle_contracts::trust::UnixMillis;

use super::*;
use crate::desired_state::tests::component;
use crate::live_nodes::LiveNode;
use crate::placement::{PENDING_TIMEOUT, place};
use crate::rollout::{InForce, Rollouts};

fn web() -> ComponentId {
    "shop/web".parse().unwrap()
}

fn spec(version: u8, replicas: u32) -> ComponentSpec {
    ComponentSpec { digest: Digest::of(&[version]), replicas, ..component() }
}

fn app(spec: ComponentSpec) -> App {
    App { components: [(web().name, spec)].into(), ..App::new(web().app) }
}

fn record(app: App, millis: u64) -> Record {
    let (key, at) = (SigningKey::from_seed([1; 32]).unwrap(), Hlc { millis, counter: 0 });
    Record::sign(&key, RecordKey::App(web().app), at, RecordBody::of_app(app)).unwrap()
}

fn declared(version: u8, replicas: u32) -> DesiredState {
    DesiredState::new([&record(app(spec(version, replicas)), version.into())])
}

/// An update from version 1 to version 2, which has yet to pass its probe.
fn updating() -> DesiredState {
    let (first, next) = (record(app(spec(1, 1)), 1), app(spec(2, 1)));
    let rollouts = Rollouts::new(NodeId::from_bytes([0; 32]));
    let update = rollouts.begin(&first, &next, &UpdatePolicy::default(), false, UnixMillis(2));
    let second = record(App { update: Some(Box::new(update.unwrap())), ..next }, 2);
    let probe = crate::rollout::StartupProbe::Instantiate;
    let check = StartupCheck { probe, update: Some("update".into()) };
    DesiredState::with_updates([&second], &Default::default(), |app| {
        Some(InForce {
            pending: [web().name].into(),
            fallbacks: [web().name].into(),
            checks: [(web().name, check.clone())].into(),
            ..InForce::finished(app)
        })
    })
}

#[derive(Default)]
struct TestNode {
    reconciler: Reconciler,
    replicas: ReplicaTable,
    runs: Runs,
    /// The version that may not run here.
    refused: Option<Digest>,
    /// Whether its replica was started with node values that have been replaced since.
    has_replaced_values: bool,
    labels: Labels,
    is_shut_out: bool,
    computing_time: Duration,
}

/// Nodes that see each other's announcements at once.
struct TestMesh {
    now: Time,
    desired: DesiredState,
    nodes: Vec<TestNode>,
}

impl TestMesh {
    fn new(count: usize, desired: DesiredState) -> Self {
        Self { now: Time::ZERO, desired, nodes: (0..count).map(|_| TestNode::default()).collect() }
    }

    fn id(number: usize) -> NodeId {
        NodeId::from_bytes([u8::try_from(number).unwrap(); 32])
    }

    fn live_nodes(&self, me: usize) -> LiveNodes<'_> {
        let nodes = self.nodes.iter().enumerate().map(|(number, node)| LiveNode {
            id: Self::id(number),
            labels: &node.labels,
            runs: &node.runs,
            load: None,
            from_summary: false,
        });
        LiveNodes::new(Self::id(me), nodes)
    }

    /// The numbers of the nodes, by rank.
    fn ranked(&self) -> Vec<usize> {
        let placed = place(&web(), &spec(0, u32::MAX), &self.live_nodes(0).candidates());
        placed.nodes.iter().map(|node| node.as_bytes()[0].into()).collect()
    }

    fn reconcile(&mut self, me: usize) -> Vec<ReconcileAction> {
        let mut reconciler = std::mem::take(&mut self.nodes[me].reconciler);
        let node = &self.nodes[me];
        let inputs = ReconcileInputs {
            desired: &self.desired,
            nodes: &self.live_nodes(me),
            replicas: &node.replicas,
            carries: &|_| true,
            is_called: &|_| false,
            has_replaced_values: &|_| node.has_replaced_values,
            refusal: &|_, spec| (node.refused == Some(spec.digest)).then(|| "revoked".into()),
            is_only_member: &|| self.nodes.len() == 1,
            is_shut_out: node.is_shut_out,
            computing_time: &|_| node.computing_time,
        };
        let actions = reconciler.reconcile(self.now, &inputs);
        self.nodes[me].reconciler = reconciler;
        self.apply(me, actions)
    }

    /// Ends the start that is in progress on a node, if there is one.
    fn finish(&mut self, me: usize, is_ready: bool) -> Vec<ReconcileAction> {
        let reconciler = &mut self.nodes[me].reconciler;
        let Some(request) = reconciler.starting(&web()).cloned() else { return Vec::new() };
        let outcome =
            if is_ready { StartOutcome::Ready } else { StartOutcome::Failed("é".repeat(500)) };
        let actions = reconciler.handle_started(self.now, &self.desired, web(), request, outcome);
        self.apply(me, actions)
    }

    fn apply(&mut self, me: usize, actions: Vec<ReconcileAction>) -> Vec<ReconcileAction> {
        let node = &mut self.nodes[me];
        actions.iter().for_each(|action| node.replicas.apply(action));
        node.runs =
            node.replicas.announcement(Self::id(me), &self.desired, NodeHoldings::default());
        actions
    }

    fn serving(&self, me: usize) -> Option<Digest> {
        self.nodes[me].replicas.serving.get(&web()).map(|spec| spec.digest)
    }
}

/// A single node that serves version 1.
fn serving_first() -> TestMesh {
    let mut mesh = TestMesh::new(1, declared(1, 1));
    mesh.reconcile(0);
    mesh.finish(0, true);
    mesh
}

fn has_start(actions: &[ReconcileAction]) -> bool {
    actions.iter().any(|action| matches!(action, ReconcileAction::Start { .. }))
}

#[test]
fn a_failed_start_is_announced_and_retried_soon_and_then_less_often() {
    let mut mesh = TestMesh::new(1, declared(1, 1));
    for delay in [FIRST_RETRY_DELAY, START_RETRY_DELAY, START_RETRY_DELAY] {
        assert!(has_start(&mesh.reconcile(0)));
        let deadline = |mesh: &TestMesh| mesh.nodes[0].reconciler.next_deadline(mesh.now);
        assert_eq!(deadline(&mesh), Some(Time::since_start(PENDING_TIMEOUT)), "no busy loop");
        mesh.finish(0, false);
        assert_eq!(mesh.nodes[0].runs.failing[&web()].why.chars().count(), 400);
        assert_eq!(mesh.reconcile(0), []);
        assert_eq!(deadline(&mesh), Some(mesh.now.plus(delay)));
        mesh.now = mesh.now.plus(delay);
    }
}

#[test]
fn a_slow_substitute_keeps_starting_while_the_failed_replica_is_retried() {
    let mut mesh = TestMesh::new(2, declared(1, 1));
    let [first, second] = mesh.ranked()[..] else { panic!("two nodes") };
    mesh.reconcile(first);
    mesh.finish(first, false);
    assert!(has_start(&mesh.reconcile(second)));
    mesh.now = mesh.now.plus(FIRST_RETRY_DELAY);
    assert!(has_start(&mesh.reconcile(first)));
    assert!(mesh.nodes[first].runs.failing.contains_key(&web()));
    assert_eq!(mesh.reconcile(second), []);
    mesh.finish(first, true);
    assert!(mesh.nodes[first].runs.failing.is_empty());
}

#[test]
fn a_withdrawn_declaration_cancels_its_start_and_the_result_is_ignored() {
    let mut mesh = serving_first();
    mesh.desired = declared(2, 1);
    mesh.reconcile(0);
    let request = mesh.nodes[0].reconciler.starting(&web()).cloned().unwrap();
    mesh.desired = declared(1, 1);
    let running = ReconcileAction::SetStatus(web(), ReplicaStatus::Running);
    assert_eq!(mesh.reconcile(0), [ReconcileAction::Cancel(web()), running]);
    let reconciler = &mut mesh.nodes[0].reconciler;
    let ready = StartOutcome::Ready;
    assert_eq!(reconciler.handle_started(mesh.now, &mesh.desired, web(), request, ready), []);
}

#[test]
fn a_start_that_ends_after_its_declaration_changed_does_not_serve() {
    let mut mesh = TestMesh::new(1, declared(1, 1));
    mesh.reconcile(0);
    mesh.desired = declared(2, 1);
    assert_eq!(mesh.finish(0, true), []);
    assert!(has_start(&mesh.reconcile(0)));
}

#[test]
fn a_removed_component_is_stopped() {
    let mut mesh = serving_first();
    mesh.desired = DesiredState::default();
    let expected = [ReconcileAction::Stop(web()), ReconcileAction::ClearStatus(web())];
    assert_eq!(mesh.reconcile(0), expected);
}

#[test]
fn a_refused_version_stops_the_replica_unless_that_serves_during_an_update() {
    for (desired, serving) in [(declared(2, 1), None), (updating(), Some(spec(1, 1).digest))] {
        let mut mesh = serving_first();
        (mesh.desired, mesh.nodes[0].refused) = (desired, Some(spec(2, 1).digest));
        assert!(!has_start(&mesh.reconcile(0)));
        assert_eq!(mesh.serving(0), serving);
        assert_eq!(mesh.nodes[0].runs.failing[&web()].why, "revoked");
    }
}

#[test]
fn the_previous_version_serves_until_the_new_one_passes() {
    let mut mesh = TestMesh::new(1, updating());
    mesh.reconcile(0);
    mesh.finish(0, false);
    let start = [ReconcileAction::StartFallback { id: web(), spec: spec(1, 1) }];
    assert_eq!(mesh.reconcile(0), start);
    assert_eq!(mesh.reconcile(0), []);
    mesh.nodes[0].reconciler.handle_fallback_lost(&web());
    assert_eq!(mesh.reconcile(0), start);

    let TestNode { reconciler, replicas, .. } = &mut mesh.nodes[0];
    let actions = reconciler.handle_fallback_started(&mesh.desired, replicas, web(), spec(1, 1));
    mesh.apply(0, actions);
    let runs = &mesh.nodes[0].runs;
    assert_eq!(Some(runs.components[&web()]), mesh.desired.fallback_declaration(&web()));
    assert!(runs.failing.contains_key(&web()));

    mesh.now = mesh.now.plus(FIRST_RETRY_DELAY);
    mesh.reconcile(0);
    let passed = ReconcileAction::Passed { id: web(), update: "update".into() };
    assert_eq!(mesh.finish(0, true)[0], passed);
    assert_eq!(mesh.serving(0), Some(spec(2, 1).digest));
}

#[test]
fn an_announcement_is_retried_until_it_is_published() {
    let mut reconciler = Reconciler::default();
    assert!(reconciler.announce(Runs::default()).is_some());
    reconciler.handle_announcement_failed(Time::ZERO);
    assert_eq!(reconciler.next_deadline(Time::ZERO), Some(Time::since_start(FIRST_RETRY_DELAY)));
    let runs = reconciler.announce(Runs::default()).unwrap();
    reconciler.handle_announced(runs);
    assert_eq!(reconciler.announce(Runs::default()), None);
    assert_eq!(reconciler.next_deadline(Time::ZERO), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_component_never_disappears_and_ends_on_the_first_nodes_that_can_start_it(
        count in 1..7usize, replicas in 1..4u32, seed in any::<u64>(),
    ) {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut mesh = TestMesh::new(count, declared(1, replicas));
        let is_able: Vec<bool> = (0..count).map(|_| random.random_bool(0.7)).collect();
        let (mut version, mut has_served) = (1, false);
        for _ in 0..150 {
            let me = random.random_range(0..count);
            match random.random_range(0..20) {
                0 => {
                    version += 1;
                    mesh.desired = declared(version, replicas);
                }
                1..4 => mesh.now = mesh.now.plus(FIRST_RETRY_DELAY),
                4..11 => _ = mesh.finish(me, is_able[me]),
                _ => {
                    mesh.reconcile(me);
                    prop_assert!(!has_start(&mesh.reconcile(me)), "a start is not repeated");
                    let deadline = mesh.nodes[me].reconciler.next_deadline(mesh.now);
                    prop_assert!(deadline.is_none_or(|at| at > mesh.now));
                }
            }
            let serves = (0..count).any(|node| mesh.serving(node).is_some());
            prop_assert!(serves || !has_served);
            has_served = serves;
        }
        // No time passes, so only announced failures can cause a takeover.
        for me in (0..=count).flat_map(|_| 0..count) {
            mesh.reconcile(me);
            mesh.finish(me, is_able[me]);
        }
        let able = mesh.ranked().into_iter().filter(|node| is_able[*node]);
        let expected: BTreeSet<usize> = able.take(replicas as usize).collect();
        for node in 0..count {
            let digest = expected.contains(&node).then(|| spec(version, replicas).digest);
            prop_assert_eq!(mesh.serving(node), digest);
        }
    }
}
