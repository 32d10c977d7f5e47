use serde_json::json;
use wattle_contracts::id::{Digest, NodeId, PublisherKey};
use wattle_node_api::RangeInfo;

use super::*;

const DEADLINE: Duration = Duration::from_secs(600);

/// The report of an app with one running replica, and an update in the given state on some of 3 nodes.
fn report(update: Option<(&str, usize)>) -> AppsReply {
    let node = NodeId::from_bytes([1; 32]);
    let web = json!({
        "id": "shop/web", "digest": Digest::of(b"web"), "publisher": PublisherKey::from_bytes([1; 32]),
        "replicas": 1, "on": {}, "placed": [node], "running": [node], "failing": {},
    });
    let update = update.map(
        |(state, proven)| json!({ "state": state, "text": state, "proven": proven, "nodes": 3 }),
    );
    let shop = json!({ "name": "shop", "components": [web], "providers": [], "http": [], "update": update });
    serde_json::from_value(json!({ "apps": [shop] })).unwrap()
}

/// The verdict on a report that is unchanged after `seconds`.
fn verdict(reply: &AppsReply, pause: bool, seconds: u64) -> Result<Option<State>, NotRunning> {
    let mut watch = Watch::new("shop".parse().unwrap(), "again".into(), None, pause, DEADLINE);
    watch.step(Duration::ZERO, reply)?;
    watch.step(Duration::from_secs(seconds), reply)
}

#[test]
fn only_a_finished_update_or_a_requested_pause_is_a_success() {
    let of = |state, proven, pause| verdict(&report(Some((state, proven))), pause, 1);
    assert_eq!(verdict(&report(None), false, 0), Ok(Some(State::Running)));
    assert_eq!(of("done", 3, false), Ok(Some(State::Running)));
    assert_eq!(of("updating", 1, false), Ok(None));
    assert_eq!(of("a state of a later release", 1, false), Ok(None));
    assert_eq!(of("paused", 0, true), Ok(None));
    assert_eq!(of("paused", 1, true), Ok(Some(State::Paused)));
    assert!(matches!(of("paused", 1, false), Err(NotRunning::Paused { .. })));
    assert!(matches!(of("stopped", 1, false), Err(NotRunning::Stopped { .. })));
    assert!(matches!(of("went-back", 1, true), Err(NotRunning::RolledBack { .. })));
    assert!(matches!(verdict(&AppsReply::default(), false, 0), Err(NotRunning::Removed(_))));
}

#[test]
fn a_first_version_with_a_service_succeeds_only_once_that_has_stayed_up() {
    let (up, mut ended) = (report(None), report(None));
    let web = &mut ended.apps[0].components[0];
    web.failing.insert(web.running[0], "the service has ended".into());
    let mut watch = Watch::new("shop".parse().unwrap(), "again".into(), None, false, DEADLINE);
    watch.services.insert("web".parse().unwrap());
    watch.healthy_after = Duration::from_secs(9);
    let mut step = |seconds, reply| watch.step(Duration::from_secs(seconds), reply);
    for (seconds, reply) in [(0, &up), (1, &ended), (2, &up), (11, &up)] {
        assert_eq!(step(seconds, reply), Ok(None));
    }
    assert_eq!(step(12, &up), Ok(Some(State::Running)));
    assert!(matches!(step(13, &ended), Err(NotRunning::Failing { .. })));
}

#[test]
fn a_service_that_computes_at_its_start_gets_the_time_of_any_start() {
    let mut computing = report(None);
    let web = &mut computing.apps[0].components[0];
    web.failing.insert(web.running[0], Reason::StillComputing.with("wait"));
    let mut watch = Watch::new("shop".parse().unwrap(), "again".into(), None, false, DEADLINE);
    watch.services.insert("web".parse().unwrap());

    assert_eq!(watch.step(START_TIMEOUT, &computing), Ok(None));
    assert!(matches!(watch.step(2 * START_TIMEOUT, &computing), Err(NotRunning::Failing { .. })));
}

#[test]
fn every_wait_ends() {
    let updating = report(Some(("updating", 1)));
    assert_eq!(verdict(&updating, false, 600), Ok(None));
    assert!(matches!(verdict(&updating, false, 700), Err(NotRunning::StillUpdating { .. })));
    let patience = Some(Duration::from_secs(5));
    let mut watch = Watch::new("shop".parse().unwrap(), "again".into(), patience, false, DEADLINE);
    let late = watch.step(Duration::from_secs(6), &updating);
    assert!(late.unwrap_err().to_string().contains("the update continues"));
    let mut starting = report(None);
    starting.apps[0].components[0].running.clear();
    assert_eq!(verdict(&starting, false, 29), Ok(None));
    assert!(matches!(verdict(&starting, false, 31), Err(NotRunning::Timeout { .. })));
    starting.may_compile.push("shop".parse().unwrap());
    assert_eq!(verdict(&starting, false, 599), Ok(None));
    assert!(matches!(verdict(&starting, false, 601), Err(NotRunning::Timeout { .. })));
}

#[test]
fn only_the_operators_limit_runs_while_files_arrive() {
    let verdict = |reply: &AppsReply, patience: Option<u64>, seconds| {
        let patience = patience.map(Duration::from_secs);
        let mut watch =
            Watch::new("shop".parse().unwrap(), "again".into(), patience, false, DEADLINE);
        watch.arriving = Some(Duration::from_secs(5000));
        watch.step(Duration::from_secs(seconds), reply)
    };
    let (updating, [mut starting, mut interrupted]) =
        (report(Some(("updating", 1))), [None; 2].map(report));
    starting.apps[0].components[0].running.clear();
    interrupted.apps[0].components[0].running.clear();
    interrupted.apps[0].components[0].failing.insert(NodeId::from_bytes([1; 32]), "cut".into());
    for (reply, timeout) in [(updating, 630), (starting, 30), (interrupted, 30)] {
        assert_eq!(verdict(&reply, None, 5000 + timeout - 1), Ok(None));
        verdict(&reply, None, 5000 + timeout + 1).unwrap_err();
        verdict(&reply, Some(4000), 5000).unwrap_err();
    }
}

#[test]
fn a_version_without_reachable_nodes_fails_also_when_it_is_scaled_to_zero() {
    for state in ["updating", "stopped"] {
        let mut reply = report(Some((state, 0)));
        reply.apps[0].update.as_mut().unwrap().nodes = 0;
        let web = &mut reply.apps[0].components[0];
        (web.placed, web.running, web.shortfall) = (vec![], vec![], Some("no node".into()));
        assert_eq!(verdict(&reply, false, 1), Ok(None));
        assert!(matches!(verdict(&reply, false, 4), Err(NotRunning::Unplaced { .. })), "{state}");
    }
    let mut reply = report(Some(("stopped", 0)));
    reply.apps[0].update.as_mut().unwrap().nodes = 0;
    reply.apps[0].components[0].replicas = 0;
    assert_eq!(verdict(&reply, false, 4), Ok(Some(State::Running)), "no replica is wanted");
    reply.apps[0].components[0].range = Some(RangeInfo { min: 0, max: 8, busy_percent: None });
    assert!(matches!(verdict(&reply, false, 4), Err(NotRunning::Stopped { .. })));
    assert!(matches!(check_sleepers(&reply.apps[0], &[]), Err(NotRunning::Unplaced { .. })));
}

#[test]
fn a_node_that_serves_another_version_is_waited_for_and_named() {
    let mut reply = report(Some(("done", 3)));
    let other = NodeId::from_bytes([2; 32]);
    reply.apps[0].components[0].outdated.push(other);
    assert_eq!(verdict(&reply, false, 1), Ok(None));
    let error = verdict(&reply, false, 31).unwrap_err().to_string();
    assert!(error.contains("another version still serves on"), "{error}");
    assert!(error.contains(&other.short()), "{error}");
}
