use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn service(version: u8) -> DesiredState {
    let spec = ComponentSpec { service: true, ..spec(version, 1) };
    DesiredState::new([&record(app(spec), version.into())])
}

/// Nodes that execute the reconciler's actions on services.
struct ServiceMesh {
    mesh: TestMesh,
    /// The nodes on which the service runs.
    running: BTreeSet<usize>,
    /// The time and the node of each of its beginnings.
    begun: Vec<(Duration, usize)>,
}

impl ServiceMesh {
    fn new(count: usize) -> Self {
        Self { mesh: TestMesh::new(count, service(1)), running: BTreeSet::new(), begun: Vec::new() }
    }

    fn perform(&mut self, me: usize, actions: &[ReconcileAction]) {
        for action in actions {
            match action {
                ReconcileAction::RunService(_) => {
                    assert!(self.running.insert(me), "it runs twice on one node");
                    self.begun.push((self.mesh.now.elapsed(), me));
                }
                ReconcileAction::Serve { .. }
                | ReconcileAction::Stop(_)
                | ReconcileAction::StopService(_) => {
                    self.running.remove(&me);
                }
                _ => {}
            }
        }
    }

    /// Reconciles a node, and lets its start succeed. Returns whether there was an action.
    fn step(&mut self, me: usize) -> bool {
        let actions = [self.mesh.reconcile(me), self.mesh.finish(me, true)].concat();
        self.perform(me, &actions);
        !actions.is_empty()
    }

    fn end(&mut self, me: usize) -> bool {
        self.end_after_losing(me, Duration::ZERO)
    }

    fn end_after_losing(&mut self, me: usize, lost: Duration) -> bool {
        if !self.running.remove(&me) {
            return false;
        }
        let TestMesh { now, desired, nodes } = &mut self.mesh;
        let reconciler = &mut nodes[me].reconciler;
        let actions = reconciler.handle_service_ended(*now, desired, web(), "no".into(), lost);
        let actions = self.mesh.apply(me, actions);
        self.perform(me, &actions);
        true
    }

    /// Lets `time` pass from deadline to deadline. On the `broken` nodes, the service ends at once.
    fn pass(&mut self, time: Duration, broken: &[usize]) {
        let until = self.mesh.now.plus(time);
        loop {
            let mut has_changed = false;
            for me in 0..self.mesh.nodes.len() {
                has_changed |= self.step(me);
                assert!(self.running.len() <= 1, "it runs on {:?}", self.running);
                has_changed |= broken.contains(&me) && self.end(me);
            }
            let now = self.mesh.now;
            if has_changed {
                continue;
            } else if now == until {
                return;
            }
            let due = self.mesh.nodes.iter().filter_map(|node| node.reconciler.next_deadline(now));
            self.mesh.now = due.chain([until]).min().unwrap();
            assert!(self.mesh.now > now, "busy loop");
        }
    }

    fn status(&self, me: usize) -> &ReplicaStatus {
        &self.mesh.nodes[me].replicas.statuses[&web()]
    }
}

#[test]
fn the_restart_delay_doubles_up_to_its_cap_and_is_reset_by_a_stable_run() {
    let mut mesh = ServiceMesh::new(1);
    mesh.pass(100 * SECOND, &[0]);
    let delays = mesh.begun.windows(2).map(|pair| (pair[1].0 - pair[0].0).as_millis());
    assert_eq!(Vec::from_iter(delays), [500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000]);
    assert_eq!(
        mesh.mesh.nodes[0].runs.failing[&web()].why,
        "the service has ended 9 times in a row: no"
    );

    mesh.pass(30 * SECOND, &[]);
    assert!(mesh.running.contains(&0) && matches!(mesh.status(0), ReplicaStatus::Failed(_)));
    mesh.pass(60 * SECOND, &[]);
    assert_eq!(*mesh.status(0), ReplicaStatus::Running);

    mesh.end(0);
    assert_eq!(*mesh.status(0), ReplicaStatus::Failed("the service has ended: no".into()));
    mesh.pass(FIRST_RETRY_DELAY, &[]);
    assert!(mesh.running.contains(&0));
}

#[test]
fn a_service_counts_as_running_only_after_it_has_stayed_up_and_a_new_version_does_not_wait() {
    let mut mesh = ServiceMesh::new(1);
    mesh.pass(100 * SECOND, &[0]);
    mesh.mesh.desired = service(2);
    mesh.pass(SERVICE_START_TIME / 2, &[]);
    assert!(mesh.running.contains(&0));
    assert_eq!(*mesh.status(0), ReplicaStatus::Starting);
    mesh.pass(SERVICE_START_TIME / 2, &[]);
    assert_eq!(*mesh.status(0), ReplicaStatus::Running);
}

#[test]
fn a_new_run_counts_as_running_only_once_its_first_long_computation_has_ended() {
    let mut mesh = ServiceMesh::new(1);
    mesh.mesh.nodes[0].computing_time = SECOND;
    mesh.pass(20 * SECOND, &[]);
    assert!(matches!(mesh.status(0), ReplicaStatus::Retrying(_)));
    assert!(mesh.mesh.nodes[0].runs.failing[&web()].why.contains("computing without waiting"));

    for computing_time in [Duration::ZERO, SECOND] {
        mesh.mesh.nodes[0].computing_time = computing_time;
        mesh.pass(SECOND, &[]);
        assert_eq!(*mesh.status(0), ReplicaStatus::Running);
    }
    assert_eq!(mesh.begun.len(), 1);
}

#[test]
fn a_service_moves_only_if_it_keeps_failing_and_returns_without_running_twice() {
    let mut mesh = ServiceMesh::new(2);
    let [first, second] = mesh.mesh.ranked()[..] else { panic!() };
    mesh.pass(100 * SECOND, &[]);
    mesh.end(first);
    mesh.pass(100 * SECOND, &[]);
    assert!(mesh.begun.iter().all(|(_, node)| *node == first), "{:?}", mesh.begun);

    mesh.pass(10 * SECOND, &[first]);
    assert_eq!(mesh.running, [second].into());
    let begun = mesh.begun.len();
    mesh.pass(14 * 60 * SECOND, &[]);
    assert_eq!(mesh.begun.len(), begun, "the substitute was interrupted");

    mesh.pass(2 * 60 * SECOND, &[]);
    assert_eq!(mesh.running, [first].into());
    assert_eq!(*mesh.status(first), ReplicaStatus::Running);
}

#[test]
fn a_new_replica_waits_for_the_old_one_but_not_for_ever() {
    let mut mesh = ServiceMesh::new(2);
    let [first, second] = mesh.mesh.ranked()[..] else { panic!() };
    mesh.mesh.nodes[second].runs.components.insert(web(), Default::default());
    while mesh.step(first) {}
    assert!(mesh.running.is_empty());
    mesh.mesh.now = mesh.mesh.nodes[first].reconciler.next_deadline(Time::ZERO).unwrap();
    mesh.step(first);
    assert_eq!(mesh.begun, [(10 * SECOND, first)]);
}

#[test]
fn a_service_that_fails_slowly_stays_failed_and_moves() {
    let mut mesh = ServiceMesh::new(2);
    let [first, second] = mesh.mesh.ranked()[..] else { panic!() };
    for ends in 0..3 {
        mesh.pass(127 * SECOND, &[]);
        assert_eq!(matches!(mesh.status(first), ReplicaStatus::Failed(_)), ends > 0);
        assert!(mesh.end_after_losing(first, 127 * SECOND));
    }
    mesh.pass(SECOND, &[]);
    assert_eq!(mesh.running, [second].into());
}

#[test]
fn a_replaced_value_does_not_bring_back_the_ends_before_a_stable_run() {
    let mut mesh = ServiceMesh::new(1);
    mesh.pass(100 * SECOND, &[0]);
    mesh.pass(1000 * SECOND, &[]);
    mesh.mesh.nodes[0].has_replaced_values = true;
    mesh.step(0);
    mesh.mesh.nodes[0].has_replaced_values = false;
    assert_eq!(*mesh.status(0), ReplicaStatus::Starting);
    mesh.pass(SERVICE_START_TIME, &[]);
    assert_eq!(*mesh.status(0), ReplicaStatus::Running);
}

#[test]
fn a_node_runs_no_service_while_it_knows_that_it_was_revoked() {
    let mut mesh = ServiceMesh::new(1);
    for is_shut_out in [false, true, false] {
        mesh.mesh.nodes[0].is_shut_out = is_shut_out;
        mesh.pass(20 * SECOND, &[]);
        assert_eq!(mesh.running.is_empty(), is_shut_out);
        assert_eq!(*mesh.status(0) != ReplicaStatus::Running, is_shut_out);
    }
}

#[test]
fn a_node_that_has_just_started_and_met_only_the_office_waits_for_its_neighbours() {
    let north: Labels = [("cell".into(), "north".into())].into();
    let spec = ComponentSpec { service: true, per: Some("cell".into()), ..spec(1, 1) };
    let mut mesh = ServiceMesh::new(2);
    mesh.mesh.desired = DesiredState::with_updates([&record(app(spec), 1)], &north, |_| None);
    mesh.mesh.nodes[0].labels = north;

    while mesh.step(0) {}
    mesh.mesh.now = mesh.mesh.nodes[0].reconciler.next_deadline(Time::ZERO).unwrap();
    mesh.step(0);
    assert_eq!(mesh.begun, [(3 * SECOND, 0)]);
}

proptest! {
    #[test]
    fn after_any_failures_and_versions_a_service_ends_up_running_once(seed in any::<u64>()) {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut mesh = ServiceMesh::new(3);
        for version in 2..10 {
            let broken: Vec<usize> = (0..3).filter(|_| random.random_bool(0.6)).collect();
            mesh.pass(Duration::from_millis(random.random_range(1..40_000)), &broken);
            if random.random_bool(0.2) {
                mesh.mesh.desired = service(version);
            }
        }
        mesh.pass(100 * SECOND, &[]);
        prop_assert_eq!(mesh.running.len(), 1);
        prop_assert_eq!(mesh.status(*mesh.running.first().unwrap()), &ReplicaStatus::Running);
    }
}
