use proptest::prelude::*;
use wattle_contracts::id::Labels;
use wattle_contracts::record::{ComponentSpec, ProviderKind, ProviderSpec};

use super::*;
use crate::desired_state::DesiredState;
use crate::desired_state::tests::component;
use crate::routing::fixture::{NodeFixture, declared, node, nodes, provided, target};

fn at(millis: u64) -> Time {
    Time::since_start(Duration::from_millis(millis))
}

fn unprocessed() -> CallError {
    CallError::unprocessed(ErrorKind::Unreachable, "not begun")
}

/// Node 0, which makes a call with a deadline of 20 s.
struct Caller {
    desired: DesiredState,
    view: Vec<NodeFixture>,
    departures: Departures,
    is_replayable: bool,
    runs_here: bool,
    is_stopping: bool,
}

const DEADLINE: u64 = 20_000;

impl Caller {
    fn new(desired: DesiredState, view: Vec<NodeFixture>) -> Self {
        let departures = Departures::default();
        Self {
            desired,
            view,
            departures,
            is_replayable: true,
            runs_here: false,
            is_stopping: false,
        }
    }

    fn next(&mut self, retry: &mut Retry, now: Time) -> RetryStep {
        let selector = NodeSelector { me: node(0), desired: &self.desired, view: &self.view };
        self.departures.update(now, &selector);
        let context = RetryContext {
            selector,
            departures: &self.departures,
            target: &target(),
            options: &LinkOptions::ONCE,
            deadline: at(DEADLINE),
            is_replayable: self.is_replayable,
            runs_here: self.runs_here,
            is_stopping: self.is_stopping,
        };
        retry.next(now, &context, |candidates| candidates.first().map(|one| one.node))
    }

    /// The time at which a call that only waits gives up.
    fn gives_up_at(&mut self, retry: &mut Retry, mut now: Time) -> Time {
        loop {
            match self.next(retry, now) {
                RetryStep::Wait(until) => now = until,
                RetryStep::GiveUp => return now,
                step => panic!("{step:?}"),
            }
        }
    }
}

fn store_on(home: u8) -> DesiredState {
    let node = Some(node(home));
    provided(ProviderSpec { node, ..ProviderSpec::new(ProviderKind::KeyValue) })
}

#[test]
fn each_node_is_tried_and_after_a_wait_all_of_them_again() {
    let view = vec![NodeFixture::idle(0), NodeFixture::serving(1), NodeFixture::serving(2)];
    let mut caller = Caller::new(declared(component()), view);
    let mut retry = Retry::new(unprocessed(), Some(node(1)));
    assert_eq!(caller.next(&mut retry, at(0)), RetryStep::Attempt(node(2)));
    retry.handle_failure(node(2), unprocessed());
    assert_eq!(caller.next(&mut retry, at(1)), RetryStep::Wait(at(1).plus(MAX_WAIT)));
    assert_eq!(caller.next(&mut retry, at(2)), RetryStep::Attempt(node(1)));
}

#[test]
fn a_call_is_not_retried_if_it_may_have_run_or_its_body_is_gone() {
    let mut caller =
        Caller::new(declared(component()), vec![NodeFixture::idle(0), NodeFixture::serving(1)]);
    let lost = CallError::new(ErrorKind::Unreachable, "lost");
    for error in [lost, CallError::unprocessed(ErrorKind::Overloaded, "full")] {
        let mut retry = Retry::new(error.clone(), None);
        assert_eq!(caller.next(&mut retry, at(0)), RetryStep::GiveUp);
        assert_eq!(retry.into_error(), error);
    }
    caller.is_replayable = false;
    assert_eq!(caller.next(&mut Retry::new(unprocessed(), None), at(0)), RetryStep::GiveUp);
}

#[test]
fn a_target_that_comes_to_the_local_node_is_called_there() {
    let mut caller = Caller::new(declared(component()), vec![NodeFixture::idle(0)]);
    let mut retry = Retry::new(unprocessed(), None);
    assert!(matches!(caller.next(&mut retry, at(0)), RetryStep::Wait(_)));
    caller.runs_here = true;
    assert_eq!(caller.next(&mut retry, at(1)), RetryStep::ServeLocally);

    let mut caller = Caller::new(store_on(0), vec![NodeFixture::idle(0), NodeFixture::idle(1)]);
    let mut retry = Retry::new(unprocessed(), Some(node(1)));
    assert_eq!(caller.next(&mut retry, at(0)), RetryStep::Attempt(node(0)));
}

#[test]
fn a_call_waits_for_an_unreachable_node_as_long_as_a_restart_takes() {
    let mut caller =
        Caller::new(store_on(1), vec![NodeFixture::idle(0), NodeFixture::idle(1).unreachable()]);
    let end = caller.gives_up_at(&mut Retry::new(unprocessed(), None), at(0));
    assert_eq!(end, at(0).plus(MAX_RESTART_TIME));
    assert_eq!(caller.gives_up_at(&mut Retry::new(unprocessed(), None), end), end);
}

#[test]
fn a_call_waits_for_a_home_that_its_node_has_not_heard_of_yet() {
    let mut caller = Caller::new(store_on(1), vec![NodeFixture::idle(0)]);
    let mut retry = Retry::new(unprocessed(), Some(node(1)));
    assert!(matches!(caller.next(&mut retry, at(0)), RetryStep::Wait(_)));
    caller.view.push(NodeFixture::idle(1));
    assert_eq!(caller.next(&mut retry, at(1)), RetryStep::Attempt(node(1)));
}

#[test]
fn a_home_that_stays_unknown_is_waited_for_only_once() {
    let mut caller = Caller::new(store_on(1), vec![NodeFixture::idle(0)]);
    let end = caller.gives_up_at(&mut Retry::new(unprocessed(), Some(node(1))), at(0));
    assert_eq!(end, at(0).plus(MAX_RESTART_TIME));
    assert_eq!(caller.gives_up_at(&mut Retry::new(unprocessed(), Some(node(1))), end), end);
    // Nor do calls wait again when it turns out to be down.
    caller.view.push(NodeFixture::idle(1).unreachable());
    assert_eq!(caller.gives_up_at(&mut Retry::new(unprocessed(), Some(node(1))), end), end);
}

#[test]
fn a_node_that_has_just_met_its_mesh_waits_for_nodes_with_other_labels() {
    let on = LabelSelector::from(Labels::from([("role".into(), "db".into())]));
    let client = ProviderSpec {
        on: on.clone(),
        ..ProviderSpec::new(ProviderKind::HttpClient { hosts: Vec::new() })
    };
    for desired in [declared(ComponentSpec { on, ..component() }), provided(client)] {
        let mut caller = Caller::new(desired, vec![NodeFixture::idle(0)]);
        let gives_up_at = |caller: &mut Caller, now| {
            caller.gives_up_at(&mut Retry::new(unprocessed(), None), now)
        };
        // A node that is alone expects no news.
        assert_eq!(gives_up_at(&mut caller, at(0)), at(0));

        caller.view.push(NodeFixture::idle(1));
        let end = gives_up_at(&mut caller, at(5000));
        assert_eq!(end, at(5000).plus(MEETING_TIME));
        assert_eq!(gives_up_at(&mut caller, end), end);
    }
}

#[test]
fn a_call_waits_for_a_start_until_its_deadline_unless_the_start_fails() {
    let mut caller = Caller::new(declared(component()), vec![NodeFixture::idle(0)]);
    assert_eq!(caller.gives_up_at(&mut Retry::new(unprocessed(), None), at(0)), at(DEADLINE));
    caller.view[0].fails = caller.desired.declaration(&target());
    assert_eq!(caller.gives_up_at(&mut Retry::new(unprocessed(), None), at(0)), at(0));
}

#[test]
fn a_stopping_node_waits_for_restarting_peers_but_not_for_departed_ones() {
    let mut caller =
        Caller::new(store_on(1), vec![NodeFixture::idle(0), NodeFixture::idle(1).unreachable()]);
    let mut retry = Retry::new(unprocessed(), None);
    assert!(matches!(caller.next(&mut retry, at(0)), RetryStep::Wait(_)));
    caller.is_stopping = true;
    assert_eq!(caller.gives_up_at(&mut retry, at(1000)), at(1000).plus(MAX_WAIT_AT_STOP));
}

#[test]
fn only_the_called_node_can_report_that_it_does_not_run_the_target() {
    let target = target();
    let classify = |said_by| {
        let message = Reason::NotRunning { target: &target, node: node(said_by) }.to_string();
        let error = CallError::new(ErrorKind::Unreachable, message);
        let (error, outcome) = classify_failure(error, &target, node(1), |_| false);
        (may_retry(&error), outcome)
    };
    assert_eq!(classify(1), (true, Ok(())));
    assert_eq!(classify(2), (false, Err(ErrorKind::Unreachable)));
}

proptest! {
    #[test]
    fn a_call_ends_by_its_deadline_and_is_never_retried_after_it_may_have_run(
        views in proptest::collection::vec(nodes(), 1..6),
        processed_attempt in 0..2000usize,
        is_stopping in any::<bool>(),
    ) {
        let mut caller = Caller::new(declared(component()), Vec::new());
        caller.is_stopping = is_stopping;
        let mut retry = Retry::new(unprocessed(), None);
        let (mut now, mut attempts, mut round) = (Time::ZERO, 0, Vec::new());
        for view in views.iter().cycle() {
            caller.view.clone_from(view);
            match caller.next(&mut retry, now) {
                RetryStep::Attempt(to) => {
                    prop_assert!(attempts <= processed_attempt && now < at(DEADLINE));
                    prop_assert!(!round.contains(&to));
                    round.push(to);
                    let lost = CallError::new(ErrorKind::Unreachable, "lost");
                    let is_processed = attempts == processed_attempt;
                    retry.handle_failure(to, if is_processed { lost } else { unprocessed() });
                    attempts += 1;
                }
                RetryStep::Wait(until) => {
                    prop_assert!(now < until && until <= now.plus(MAX_WAIT).min(at(DEADLINE)));
                    (now, round) = (until, Vec::new());
                }
                RetryStep::ServeLocally => prop_assert!(false, "the target does not run here"),
                RetryStep::GiveUp => break,
            }
        }
        prop_assert!(!is_stopping || now.elapsed() <= MAX_WAIT_AT_STOP);
    }
}
