//! The limits on what members can store, and the records that always fit.

use wattle_contracts::id::{Fingerprint, MeshId};
use wattle_contracts::record::{
    CellMember, MembershipRecord, NodeKeyRotationRecord, Revocation, Revoked, Summary,
};
use wattle_contracts::trust::{KeyRotationChain, NodeCertificate, NodeKeyRotation};

use super::*;
use crate::records::rights::MAX_ROTATIONS_OF_UNKNOWN_NODES;
use crate::records::set::MAX_SUMMARIES;
use crate::rights::MAX_CHAINED_ROTATIONS;

const AUTHORITY: u8 = 1;

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn governed(limits: Limits) -> Records {
    let mut records = empty(limits);
    records.enforce_rights(mesh(), KeyRotationChain::default(), &mut Vec::new());
    records
}

fn id(number: u8) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn sign(writer: u8, millis: u64, about: RecordKey, body: RecordBody) -> Record {
    let at = Hlc { millis: WALL.0 + millis, counter: 0 };
    Record::sign(&key(writer), about, at, body).unwrap()
}

/// The membership record of `who`, admitted by the authority.
fn admitted(who: u8) -> Record {
    let came = NodeCertificate::issue(&key(AUTHORITY), id(who), WALL, None).unwrap();
    let body = RecordBody::Membership(Box::new(MembershipRecord { first_certificate: came }));
    sign(9, 0, RecordKey::Membership(id(who)), body)
}

fn summary(writer: u8, millis: u64, cell: u16) -> Record {
    let member = CellMember {
        node: id(writer),
        addresses: vec![],
        labels: Default::default(),
        serves: Default::default(),
    };
    let body = RecordBody::Cell(Summary { members: vec![member] });
    let name = format!("cell-{cell:04}").parse().unwrap();
    sign(writer, millis, RecordKey::Cell(name), body)
}

/// A rotation of the key with the seed `former`.
fn followed(former: [u8; 32], millis: u64) -> Record {
    let mut next = former;
    next[31] ^= 0xff;
    follow(former, next, millis, BTreeSet::new())
}

fn follow(
    former: [u8; 32],
    next: [u8; 32],
    millis: u64,
    retained: BTreeSet<Fingerprint>,
) -> Record {
    let [former, next] = [former, next].map(|seed| SigningKey::from_seed(seed).unwrap());
    let rotation = NodeKeyRotation::sign(mesh(), &former, &next, WALL, &retained).unwrap();
    let about = RecordKey::NodeKeyRotation(NodeId::from_bytes(former.public()));
    let body = RecordBody::NodeKeyRotation(Box::new(NodeKeyRotationRecord { rotation, retained }));
    Record::sign(&next, about, Hlc { millis: WALL.0 + millis, counter: 0 }, body).unwrap()
}

fn recompute_rights(records: &mut Records) {
    if records.revalidate_at < Time::NEVER {
        records.tick(records.revalidate_at, WALL, &mut rng(), &mut Vec::new());
    }
}

fn cells(records: &Records) -> Vec<String> {
    let cells = records.iter().filter(|record| matches!(record.key, RecordKey::Cell(_)));
    cells.map(|record| record.key.to_string()).collect()
}

#[test]
fn a_cell_summary_without_a_certificate_is_refused() {
    let mut records = governed(Limits::default());
    hear(&mut records, push(vec![summary(2, 1, 1)]));
    assert!(cells(&records).is_empty());
    // It is sent again once the membership is known.
    hear(&mut records, push(vec![admitted(2), summary(2, 1, 1)]));
    assert_eq!(cells(&records).len(), 1);
}

#[test]
fn only_the_last_few_cell_summaries_of_a_member_are_kept_in_any_order() {
    let all: Vec<Record> = (0..40).map(|cell| summary(2, u64::from(cell) * 7 % 40, cell)).collect();
    let mut orders = vec![all.clone(), all.iter().rev().cloned().collect()];
    let mut mixed = all;
    mixed.rotate_left(17);
    orders.push(mixed);
    let kept: Vec<Vec<String>> = orders
        .into_iter()
        .map(|order| {
            let mut records = governed(Limits::default());
            hear(&mut records, push(vec![admitted(2), admitted(3), summary(3, 5, 99)]));
            for record in order {
                hear(&mut records, push(vec![record]));
            }
            cells(&records)
        })
        .collect();
    assert_eq!(kept[0].len(), MAX_SUMMARIES + 1, "and the other's");
    assert!(kept.iter().all(|cells| *cells == kept[0]), "{kept:?}");
    assert!(kept[0].iter().any(|cell| cell.contains("cell-0099")));
}

#[test]
fn rotations_of_unknown_keys_have_few_slots() {
    let mut records = governed(Limits::default());
    for number in 0..100 {
        hear(&mut records, push(vec![followed([number + 100; 32], 1)]));
        assert!(node_key_rotations(&records) <= 2 * MAX_ROTATIONS_OF_UNKNOWN_NODES);
    }
    recompute_rights(&mut records);
    assert_eq!(node_key_rotations(&records), MAX_ROTATIONS_OF_UNKNOWN_NODES);
    // A member's rotation is still accepted.
    let own = followed(*key(2).seed(), 2);
    hear(&mut records, push(vec![own.clone()]));
    assert_eq!(node_key_rotations(&records), MAX_ROTATIONS_OF_UNKNOWN_NODES);
    hear(&mut records, push(vec![admitted(2)]));
    hear(&mut records, push(vec![own]));
    assert_eq!(node_key_rotations(&records), MAX_ROTATIONS_OF_UNKNOWN_NODES + 1);
}

/// A chain of rotations of a member's key. With `keeps`, each retains what the previous key signed.
fn chain(member: u8, length: u8, keeps: bool) -> Vec<Record> {
    let seed = |at: u8| {
        let mut seed = [member; 32];
        seed[31] ^= at;
        seed
    };
    let mut links: Vec<Record> = Vec::new();
    for at in 0..length {
        let kept = links.last().filter(|_| keeps).map(|last| last.fingerprint().unwrap());
        links.push(follow(seed(at), seed(at + 1), u64::from(at), kept.into_iter().collect()));
    }
    links
}

fn node_key_rotations(records: &Records) -> usize {
    records.iter().filter(|record| matches!(record.key, RecordKey::NodeKeyRotation(_))).count()
}

#[test]
fn the_key_rotations_of_one_member_are_bounded() {
    for keeps in [true, false] {
        let links = chain(2, 100, keeps);
        let mut backwards = links.clone();
        backwards.reverse();
        for order in [links, backwards] {
            let mut records = governed(Limits::default());
            hear(&mut records, push(vec![admitted(2), admitted(3)]));
            // As often as anti-entropy brings them.
            for at in 0..100 {
                for record in &order {
                    hear(&mut records, push(vec![record.clone()]));
                }
                let now = Time::ZERO.plus(Duration::from_secs(at));
                records.tick(now, WALL, &mut rng(), &mut Vec::new());
            }
            let kept = node_key_rotations(&records);
            assert!(kept <= MAX_CHAINED_ROTATIONS + MAX_ROTATIONS_OF_UNKNOWN_NODES, "{kept}");
            assert!(!keeps || kept >= MAX_CHAINED_ROTATIONS, "{kept}");
            // Other members still have their own allowance.
            hear(&mut records, push(chain(3, 1, true)));
            assert_eq!(node_key_rotations(&records), kept + 1);
        }
    }
}

#[test]
fn the_same_rotations_of_unknown_keys_are_kept_in_any_order() {
    let all: Vec<Record> =
        (0..60).map(|n| followed([n + 100; 32], u64::from(n) * 7 % 60)).collect();
    let mut orders = vec![all.clone(), all.iter().rev().cloned().collect()];
    let mut mixed = all;
    mixed.rotate_left(23);
    orders.push(mixed);
    let kept: Vec<Vec<Record>> = orders
        .into_iter()
        .map(|order| {
            let mut records = governed(Limits::default());
            // As often as anti-entropy brings them.
            for record in order.iter().chain(&order).chain(&order) {
                hear(&mut records, push(vec![record.clone()]));
                recompute_rights(&mut records);
            }
            records.iter().map(|record| Record::clone(record)).collect()
        })
        .collect();
    assert_eq!(kept[0].len(), MAX_ROTATIONS_OF_UNKNOWN_NODES);
    assert!(kept.iter().all(|records| *records == kept[0]));
}

#[test]
fn repeated_writes_by_one_member_recompute_rights_at_a_limited_rate() {
    let mut records = governed(Limits::default());
    let by_the_old_key = record(2, 1, 0);
    hear(&mut records, push(vec![admitted(2), admitted(3), by_the_old_key]));
    hear(&mut records, push(chain(3, 1, true)));
    let first = records.revalidated;
    assert!(
        first.is_some() && records.revalidate_at == Time::NEVER,
        "at once, where it is the only one"
    );
    for millis in 1..100 {
        hear(&mut records, push(vec![followed(*key(2).seed(), millis)]));
    }
    // The old key has no rights any more, and its records are dropped at the next revalidation.
    assert!(records.rights().unwrap().is_revoked(id(2)));
    hear(&mut records, push(vec![record(2, 2, 0)]));
    assert!(records.get(&about(2)).is_none());
    assert!(records.get(&about(1)).is_some());
    let due = records.revalidate_at;
    assert!(due > Time::ZERO && due <= Time::ZERO.plus(Duration::from_millis(200)), "{due:?}");
    assert!(records.wake_at() <= due);
    records.tick(due, WALL, &mut rng(), &mut Vec::new());
    assert!(records.get(&about(1)).is_none());
    assert_eq!((records.revalidated, records.revalidate_at), (Some(due), Time::NEVER));
}

#[test]
fn a_revocation_fits_even_if_members_fill_all_other_slots() {
    let limits = Limits { records: 64, ..Limits::default() };
    let mut records = governed(limits);
    for who in 10..110 {
        hear(&mut records, push(vec![admitted(who)]));
    }
    assert_eq!(records.size().0, limits.records - 1);
    let about = RecordKey::Revocation(Revoked::Node(id(10)));
    let body = RecordBody::Revocation(Revocation::default());
    hear(&mut records, push(vec![sign(AUTHORITY, 1, about.clone(), body)]));
    assert!(records.get(&about).is_some());
}

#[test]
fn a_revocation_fits_when_no_other_record_does() {
    let limits = Limits { records: 64, ..Limits::default() };
    let mut records = governed(limits);
    for app in 0..100 {
        hear(&mut records, push(vec![record(2, app, 0)]));
    }
    let full = records.size().0;
    assert!(full < limits.records, "{full}");
    let what = Revoked::Node(id(3));
    let body = RecordBody::Revocation(Revocation::default());
    let about = RecordKey::Revocation(what);
    hear(&mut records, push(vec![sign(AUTHORITY, 1, about.clone(), body)]));
    assert!(records.get(&about).is_some());
    assert!(records.rights().unwrap().is_revoked(id(3)));
}
