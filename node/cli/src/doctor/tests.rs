use serde_json::{Value, json};
use wattle_contracts::id::NodeId;

use super::*;

const PEER: NodeId = NodeId::from_bytes([2; 32]);

/// The findings for a node with one peer, after `change` has altered the peer and the diagnosis.
fn findings(change: impl FnOnce(&mut Value, &mut Value)) -> Vec<Finding> {
    let mut peer = json!({
        "id": PEER, "name": "office", "self": false, "cell": "default", "told": false, "ambassador": false,
        "standing": "alive", "connected": true, "one_way": false, "sees": {}, "rtt_micros": 1200,
        "addresses": [], "found_by": "peer", "labels": {}, "version": env!("CARGO_PKG_VERSION"),
        "reads": wattle_contracts::wire::NEWEST, "runs": [], "busy": 0, "memory_bytes": 0,
    });
    let probe = |transport| json!({ "address": "192.0.2.1:4747", "transport": transport, "through_proxy": false });
    let mut diagnosis = json!({
        "peers": [{ "node": PEER, "responds": true, "probes": [probe("quic"), probe("tcp")], "mtu": 1480 }],
        "untested": 0, "names": [], "clock_offsets": { PEER.to_string(): -3 }, "disk_left_bytes": 1u64 << 40,
    });
    change(&mut peer, &mut diagnosis);
    let nodes = json!({ "mesh": "", "nodes": [peer], "differs": [], "renewers": [] });
    let nodes: NodesReply = serde_json::from_value(nodes).unwrap();
    check(&nodes, &serde_json::from_value(diagnosis).unwrap(), &nodes.problems_of_machines(None))
}

/// Asserts that `change` causes exactly one finding that is not ok.
#[track_caller]
fn finds(level: Level, text: &str, change: impl FnOnce(&mut Value, &mut Value)) {
    let mut found = findings(change);
    found.retain(|finding| finding.level != Level::Ok);
    let shown = describe(&found);
    assert_eq!(found.iter().map(|finding| finding.level).collect::<Vec<_>>(), [level], "{shown}");
    assert!(shown.contains(text) && shown.contains("to do: "), "{shown}");
}

fn fail(diagnosis: &mut Value, probes: &[usize]) {
    for probe in probes {
        diagnosis["peers"][0]["probes"][probe]["error"] = "timed out".into();
    }
}

#[test]
fn nothing_is_reported_for_a_healthy_peer_one_behind_nat_or_one_without_tcp() {
    let behind_nat = findings(|_, diagnosis| fail(diagnosis, &[0, 1]));
    let older = findings(|peer, diagnosis| {
        peer["reads"] = 7.into();
        fail(diagnosis, &[1]);
    });
    let resolved_by_proxy = findings(|_, diagnosis| {
        diagnosis["names"] = json!([{ "join": "office.test:443", "error": "no such host" }]);
        let probe =
            json!({ "address": "office.test:443", "transport": "tcp", "through_proxy": true });
        diagnosis["peers"][0]["probes"][1] = probe;
    });
    for found in [findings(|_, _| {}), behind_nat, older, resolved_by_proxy] {
        assert!(found.iter().all(|finding| finding.level == Level::Ok), "{}", describe(&found));
    }
}

#[test]
fn each_fault_is_found_once_with_its_remedy() {
    use Level::{Problem, Warning};
    finds(Warning, "allow UDP to 192.0.2.1:4747", |_, diagnosis| fail(diagnosis, &[0]));
    finds(Warning, "allow TCP to 192.0.2.1:4747", |_, diagnosis| fail(diagnosis, &[1]));
    finds(Problem, "does not respond", |_, diagnosis| {
        diagnosis["peers"][0]["responds"] = false.into();
        fail(diagnosis, &[0, 1]);
    });
    finds(Problem, "to do: correct what the tcp error above names\n", |_, diagnosis| {
        diagnosis["peers"][0]["responds"] = false.into();
        diagnosis["peers"][0]["probes"][1]["names_cause"] = true.into();
        fail(diagnosis, &[0, 1]);
    });
    finds(Warning, "drops large packets", |_, diagnosis| {
        diagnosis["peers"][0]["is_joined"] = true.into();
        fail(diagnosis, &[0, 1]);
    });
    finds(Warning, "MTU of 1100", |_, diagnosis| {
        diagnosis["peers"][0]["probes"][0]["small_mtu"] = 1100.into();
    });
    finds(Problem, "office.test:4747 does not resolve: no such host", |_, diagnosis| {
        diagnosis["names"] = json!([{ "join": "office.test:4747", "error": "no such host" }]);
    });
    finds(Warning, "is 40 s behind", |_, diagnosis| {
        diagnosis["clock_offsets"][PEER.to_string()] = (-40_000).into();
    });
    finds(Problem, "wattle mesh renew", |peer, _| {
        peer["paper"] = json!({ "until": 0, "late": true, "expired": true });
    });
    finds(Problem, "it is full", |_, diagnosis| diagnosis["disk_left_bytes"] = 0.into());
    finds(Warning, "only 1.00 MiB", |_, diagnosis| diagnosis["disk_left_bytes"] = (1 << 20).into());
    finds(Warning, "0.2.0: office", |peer, _| peer["version"] = "0.2.0".into());
    finds(Warning, "before 0.3: office", |peer, _| {
        (peer["version"], peer["reads"]) = ("".into(), 7.into());
    });
}

#[test]
fn a_peer_cannot_forge_a_finding_or_command_the_terminal() {
    let found = findings(|peer, _| peer["version"] = "0.2\nok  disk \u{1b}[2J".into());
    let text = describe(&found);
    assert!(text.contains(r"0.2\nok  disk \u{1b}[2J"), "{text}");
}
