//! The two ends of an air gap.

use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    CellMember, Hlc, OfflineSite, Record, RecordBody, RecordKey, SiteLine,
};

use super::*;
use crate::cells::role::CellRole;
use crate::membership::NodeStatus;

const WALL: u64 = 1_800_000_000_000;

fn key(byte: u8) -> SigningKey {
    SigningKey::from_seed([byte; 32]).unwrap()
}

fn signer(byte: u8) -> NodeId {
    NodeId::from_bytes(key(byte).public())
}

fn socket(byte: u8) -> String {
    format!("/ip4/10.0.0.{byte}/udp/4747/quic-v1")
}

fn sign(by: u8, millis: u64, about: RecordKey, body: RecordBody) -> Arc<Record> {
    Arc::new(Record::sign(&key(by), about, Hlc { millis, counter: 0 }, body).unwrap())
}

fn summary(cell: &str, nodes: &[u8]) -> Arc<Record> {
    let member = |byte: &u8| CellMember {
        node: signer(*byte),
        addresses: vec![socket(*byte)],
        labels: Default::default(),
        serves: BTreeMap::new(),
    };
    let body = RecordBody::Cell(Summary { members: nodes.iter().map(member).collect() });
    sign(nodes[0], WALL, RecordKey::Cell(cell.parse().unwrap()), body)
}

/// The declaration of the ship, with a name of the office.
fn declaration(line: SiteLine) -> Arc<Record> {
    let addresses = vec!["office.example:4747".into()];
    let site = OfflineSite { line, addresses, ..OfflineSite::new("hq".parse().unwrap()) };
    sign(9, WALL, OfflineSite::key(&"ship".parse().unwrap()), site.to_body())
}

/// Runs the node `me` of `cell` for 25 minutes. The office has node 1, and the offline ship has `crew`. Every node
/// remembers all others and a stranger, and has a join address of the office and an unknown one. Returns the addresses
/// that it has dialled, and the roles in the summaries that it has written.
fn run(
    me: u8,
    cell: &str,
    crew: &[u8],
    line: SiteLine,
) -> (MeshNode<u64>, BTreeSet<String>, Vec<CellRole>) {
    let mut records = vec![declaration(line), summary("hq", &[1]), summary("ship", crew)];
    let config = Config { id: signer(me), cell: cell.parse().unwrap(), ..node(0).config };
    let others = [1, 7].iter().chain(crew).filter(|byte| **byte != me);
    let remembered: Vec<_> = others.map(|byte| (signer(*byte), vec![socket(*byte)])).collect();
    let mut node = MeshNode::new(config, Time::ZERO, &remembered);
    for address in ["10.0.0.1:4747", "bosun:4747"].iter().filter(|_| cell == "ship") {
        node.add_hint(Time::ZERO, DialTarget::Address(address.to_string()), [], HintSource::Flag);
    }
    let (mut rng, mut dialled, mut roles) = (SmallRng::seed_from_u64(1), BTreeSet::new(), vec![]);
    node.handle_declarations(records.iter());
    node.handle_summaries(records.iter());
    node.dial_due(Time::ZERO, &mut rng);
    for second in 0..1500 {
        let (now, wall) =
            (Time::since_start(Duration::from_secs(second)), WALL + 1 + second * 1000);
        node.handle_called(signer(if me == 1 { crew[0] } else { 1 }));
        node.handle_timeout(now, UnixMillis(wall), &mut rng, &Idle);
        for output in outputs(&mut node) {
            match output {
                Output::Dial(dial) => dialled.extend(dial.addresses),
                Output::WriteSummary(own) => {
                    roles.push(CellRole::of(&own));
                    let about = RecordKey::Cell(cell.parse().unwrap());
                    records.retain(|record| record.key != about);
                    records.push(sign(me, wall, about, RecordBody::Cell(own)));
                    node.handle_summaries(records.iter());
                }
                _ => {}
            }
        }
    }
    (node, dialled, roles)
}

#[test]
fn neither_end_dials_the_other_or_rewrites_an_unchanged_summary() {
    let (ship, dialled, roles) = run(2, "ship", &[2], SiteLine::Never);
    assert_eq!((dialled, roles), (BTreeSet::new(), vec![CellRole::Leaf]));
    assert_eq!(ship.status(signer(1)), Some(NodeStatus::Unreachable));
    let (office, dialled, roles) = run(1, "hq", &[2, 3], SiteLine::Never);
    assert_eq!((dialled, roles), ([socket(7)].into(), vec![CellRole::Hub]));
    assert_eq!(office.remote_nodes().count(), 0);
}

#[test]
fn a_node_of_an_offline_site_looks_for_its_neighbours() {
    let (_, dialled, _) = run(2, "ship", &[2, 3], SiteLine::Never);
    assert_eq!(dialled, [socket(3), "bosun:4747".into()].into());
}

#[test]
fn a_site_that_dials_looks_for_the_office_and_is_not_looked_for() {
    let (ship, dialled, roles) = run(2, "ship", &[2], SiteLine::Sometimes);
    assert!(dialled.contains(&socket(1)) && dialled.contains("office.example:4747"), "{dialled:?}");
    assert_eq!(roles, [CellRole::Leaf]);
    assert!(ship.is_out_of_port(signer(1)));

    let (_, dialled, roles) = run(1, "hq", &[2, 3], SiteLine::Sometimes);
    assert_eq!((dialled, roles), ([socket(7)].into(), vec![CellRole::Hub]));
}

#[test]
fn a_site_that_is_silenced_stops_dialling() {
    let (mut ship, ..) = run(2, "ship", &[2], SiteLine::Sometimes);
    ship.handle_declarations([declaration(SiteLine::Never)].iter());

    let mut rng = SmallRng::seed_from_u64(1);
    for second in 1500..2500 {
        let now = Time::since_start(Duration::from_secs(second));
        ship.handle_timeout(now, UnixMillis(WALL + second * 1000), &mut rng, &Idle);
        let is_dial = |output: &Output<u64>| matches!(output, Output::Dial(_));
        assert!(!outputs(&mut ship).iter().any(is_dial), "after {second} s");
    }
}
