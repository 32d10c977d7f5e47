//! Records with authorized and unauthorized writers.

use std::collections::BTreeSet;

use wattle_contracts::id::{Fingerprint, InviteKey, Labels, MeshId, OperatorKey};
use wattle_contracts::record::{
    Admin, MembershipRecord, NodeKeyRotationRecord, Operator, OperatorsOnlyPolicy, Revocation,
    Revoked,
};
use wattle_contracts::trust::{
    Delegation, DelegationBody, Invitation, InvitationBody, Invited, KeyRotationChain,
    NodeCertificate, NodeKeyRotation,
};

use super::*;

const AUTHORITY: u8 = 1;

pub(super) fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn operator(number: u8) -> OperatorKey {
    OperatorKey::from_bytes(key(number).public())
}

fn governed() -> Records {
    let mut records = empty(Limits::default());
    records.enforce_rights(mesh(), KeyRotationChain::default(), &mut Vec::new());
    records
}

fn sign(writer: u8, millis: u64, about: RecordKey, body: RecordBody) -> Record {
    let at = Hlc { millis: WALL.0 + millis, counter: 0 };
    Record::sign(&key(writer), about, at, body).unwrap()
}

fn admin(writer: u8, millis: u64, who: u8) -> Record {
    let body = RecordBody::Admin(Admin { name: "a".into() });
    sign(writer, millis, RecordKey::Admin(operator(who)), body)
}

fn operator_of(writer: u8, millis: u64, who: u8, app: u16) -> Record {
    let apps = BTreeSet::from([format!("app-{app}").parse().unwrap()]);
    let body = Operator { apps, name: "o".into(), accepted: None };
    sign(writer, millis, RecordKey::Operator(operator(who)), RecordBody::Operator(body))
}

fn charter(writer: u8, millis: u64) -> Record {
    sign(
        writer,
        millis,
        RecordKey::OperatorsOnly,
        RecordBody::OperatorsOnly(OperatorsOnlyPolicy::default()),
    )
}

fn revocation(writer: u8, millis: u64, what: Revoked, retained: &[&Record]) -> Record {
    let retained = retained.iter().flat_map(|record| fingerprints(record)).collect();
    let body = RecordBody::Revocation(Revocation { reason: String::new(), retained });
    sign(writer, millis, RecordKey::Revocation(what), body)
}

/// The fingerprints by which a record is retained.
fn fingerprints(record: &Record) -> Vec<Fingerprint> {
    let renewal = match &record.body {
        RecordBody::Renewed(certificate) => certificate.renewal_fingerprint().unwrap(),
        _ => None,
    };
    renewal.into_iter().chain([record.fingerprint().unwrap()]).collect()
}

fn hear(records: &mut Records, message: RecordMessage) -> Vec<Output> {
    let mut out = Vec::new();
    records.handle(Time::ZERO, WALL, node(9), message, &mut rng(), &mut out);
    out
}

/// The certificate of a node that joins with an invitation that has two uses.
fn invited(who: u8) -> NodeCertificate {
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(key(40).public()),
        invited: Invited::Node,
        labels: Labels::new(),
        uses: 2,
        issued: WALL,
        expires: WALL,
        certificate_lifetime: None,
    };
    let invitation = Invitation::sign(&key(AUTHORITY), body).unwrap();
    NodeCertificate::by_invitation(invitation, &key(40), &key(who), WALL).unwrap()
}

/// The membership record of an invited node.
pub(super) fn came(writer: u8, millis: u64, who: u8) -> Record {
    let came = invited(who);
    let about = RecordKey::Membership(came.node());
    sign(
        writer,
        millis,
        about,
        RecordBody::Membership(Box::new(MembershipRecord { first_certificate: came })),
    )
}

/// The renewed certificate of a node, which may have joined by invitation.
fn renewed(renewer: u8, millis: u64, who: u8, is_invited: bool) -> Record {
    let hour = Duration::from_secs(3600);
    let body = DelegationBody {
        mesh: mesh(),
        renewer: NodeId::from_bytes(key(renewer).public()),
        certificate_lifetime: hour,
        issued: WALL,
        expires: WALL.plus(hour),
    };
    let delegation = Delegation::sign(&key(AUTHORITY), body).unwrap();
    let id = NodeId::from_bytes(key(who).public());
    let certificate = if is_invited {
        invited(who)
    } else {
        NodeCertificate::issue(&key(AUTHORITY), id, WALL, Some(WALL.plus(hour))).unwrap()
    };
    let at = WALL.plus(Duration::from_millis(millis));
    let certificate = Box::new(certificate.renew(delegation, &key(renewer), at).unwrap());
    sign(renewer, millis, RecordKey::Renewed(id), RecordBody::Renewed(certificate))
}

/// A rotation of a node's key, always to the same successor.
fn followed(who: u8, millis: u64, retained: BTreeSet<Fingerprint>) -> Record {
    let (former, successor) = (key(who), key(who + 20));
    let at = WALL.plus(Duration::from_millis(millis));
    let rotation = NodeKeyRotation::sign(mesh(), &former, &successor, at, &retained).unwrap();
    let about = RecordKey::NodeKeyRotation(NodeId::from_bytes(former.public()));
    let body = RecordBody::NodeKeyRotation(Box::new(NodeKeyRotationRecord { rotation, retained }));
    sign(who + 20, millis, about, body)
}

/// Sends all records of `from` to `to`.
fn tell_all(from: &Records, to: &mut Records) {
    let all = |records: &mut dyn Iterator<Item = &Arc<Record>>| {
        records.map(|record| Record::clone(record)).collect()
    };
    let message =
        RecordMessage::Push { current: all(&mut from.iter()), lost: all(&mut from.lost()) };
    hear(to, message);
}

#[test]
fn an_unauthorised_record_is_refused_without_blaming_the_relaying_peer() {
    let mut records = governed();
    hear(&mut records, push(vec![charter(AUTHORITY, 1), operator_of(AUTHORITY, 1, 2, 7)]));
    let out = hear(&mut records, push(vec![record(2, 8, 4), record(3, 7, 4)]));
    let refused = |output: &&Output| match output {
        Output::Refused { reason, .. } => {
            matches!(reason, RecordRefusal::Unauthorized { .. }) && !reason.is_fault()
        }
        _ => false,
    };
    assert_eq!(out.iter().filter(refused).count(), 2, "{out:?}");
    assert!(records.get(&about(8)).is_none() && records.get(&about(7)).is_none());
    hear(&mut records, push(vec![record(2, 7, 4)]));
    assert!(records.get(&about(7)).is_some());
}

#[test]
fn a_record_that_precedes_its_authorisation_in_one_message_is_accepted() {
    let mut records = governed();
    let all = vec![record(3, 7, 8), operator_of(2, 3, 3, 7), charter(1, 1), admin(1, 1, 2)];
    hear(&mut records, push(all));
    assert!(records.get(&about(7)).is_some());
}

#[test]
fn the_records_of_a_revoked_key_are_dropped_from_memory_and_disk() {
    let mut records = governed();
    let honest = record(2, 7, 4);
    let (charter, made) = (charter(AUTHORITY, 1), operator_of(AUTHORITY, 1, 2, 7));
    hear(&mut records, push(vec![charter, made, honest.clone()]));
    // A thief, on a side of a partition that has not heard of the revocation.
    let stolen = record(2, 7, 40);
    hear(&mut records, push(vec![stolen.clone()]));
    assert_eq!(records.version(&about(7)), Some(stolen.version));
    let gone = revocation(AUTHORITY, 20, Revoked::Operator(operator(2)), &[&honest]);
    let out = hear(&mut records, push(vec![gone]));
    assert!(records.get(&about(7)).is_none());
    assert!(out.contains(&Output::Persist(Write::CurrentGone(about(7)))), "{out:?}");
    // A retained record is accepted from any node that still holds it.
    hear(&mut records, push(vec![honest.clone()]));
    assert_eq!(records.version(&about(7)), Some(honest.version));
    // The revoked key's other records are refused, whether older or newer.
    hear(&mut records, push(vec![stolen, record(2, 7, 12), record(2, 7, 80)]));
    assert_eq!(records.version(&about(7)), Some(honest.version));
    // The same after a restart.
    let stored_again: Vec<Stored> = records.iter().map(|r| stored(Record::clone(r))).collect();
    let mut again = Records::load(node(0), Limits::default(), stored_again, &mut Vec::new());
    again.enforce_rights(mesh(), KeyRotationChain::default(), &mut Vec::new());
    hear(&mut again, push(vec![record(2, 7, 80)]));
    assert_eq!(again.version(&about(7)), Some(honest.version));
}

#[test]
fn a_record_superseded_by_a_stolen_key_becomes_current_again() {
    let mut records = governed();
    let honest = record(3, 7, 4);
    let made = [charter(1, 1), operator_of(1, 1, 2, 7), operator_of(1, 1, 3, 7), honest.clone()];
    hear(&mut records, push(made.to_vec()));
    hear(&mut records, push(vec![record(2, 7, 40)]));
    assert_eq!(records.lost_of(&about(7)).count(), 1);
    let out =
        hear(&mut records, push(vec![revocation(1, 50, Revoked::Operator(operator(2)), &[])]));
    assert_eq!(records.version(&about(7)), Some(honest.version));
    let is_back = |output: &Output| match output {
        Output::Persist(Write::Current(back)) => **back == honest,
        _ => false,
    };
    assert!(out.iter().any(is_back), "{out:?}");
}

#[test]
fn a_revocation_cannot_be_deleted_or_undone_without_the_right() {
    let what = Revoked::Operator(operator(2));
    let at = Hlc { millis: WALL.0 + 30, counter: 0 };
    let key_of = RecordKey::Revocation(what);
    let made = Record::sign(&key(AUTHORITY), key_of.clone(), at, RecordBody::Tombstone);
    assert!(matches!(made, Err(RecordError::OutOfBounds { .. })), "{made:?}");
    let mut records = governed();
    hear(&mut records, push(vec![operator_of(1, 1, 2, 7), revocation(1, 2, what, &[])]));
    let theirs = record(2, 7, 4);
    hear(&mut records, push(vec![revocation(2, 30, what, &[&theirs]), theirs]));
    assert_eq!(records.get(&key_of).unwrap().version.writer, NodeId::from_bytes(key(1).public()));
    assert!(records.get(&about(7)).is_none());
}

#[test]
fn an_invited_certificate_is_kept_only_while_its_node_holds_a_use_of_the_invitation() {
    let mut records = governed();
    let certificate_of = |who| renewed(1, 5, who, true);
    let out = hear(&mut records, push(vec![certificate_of(2)]));
    let refused = |output: &Output| match output {
        Output::Refused { reason, .. } => {
            matches!(reason, RecordRefusal::UnknownNode { .. }) && !reason.is_fault()
        }
        _ => false,
    };
    assert!(out.iter().any(refused), "{out:?}");
    hear(&mut records, push(vec![came(9, 3, 2), came(9, 4, 3)]));
    hear(&mut records, push(vec![certificate_of(2), certificate_of(3)]));
    assert!(
        records.get(&certificate_of(2).key).is_some()
            && records.get(&certificate_of(3).key).is_some()
    );
    // Another node joined earlier on the far side of a partition, so the last one is dropped with
    // its certificate.
    hear(&mut records, push(vec![came(9, 1, 4)]));
    assert!(
        records.get(&certificate_of(2).key).is_some()
            && records.get(&certificate_of(3).key).is_none()
    );
}

/// A write, authorized or not.
#[derive(Debug, Clone)]
enum Step {
    Declare { writer: u8, app: u16 },
    MakeAdmin { writer: u8, who: u8 },
    MakeOperator { writer: u8, who: u8, app: u16 },
    Close { writer: u8 },
    Come { writer: u8, who: u8 },
    Renew { writer: u8, who: u8, is_invited: bool },
    Follow { who: u8, keep: bool },
    Revoke { writer: u8, who: u8, kind: u8, keep: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let (writer, who, app) = (1u8..7, 2u8..7, 0u16..3);
    prop_oneof![
        4 => (writer.clone(), app.clone()).prop_map(|(writer, app)| Step::Declare { writer, app }),
        1 => (writer.clone(), who.clone()).prop_map(|(writer, who)| Step::MakeAdmin { writer, who }),
        2 => (writer.clone(), who.clone(), app)
            .prop_map(|(writer, who, app)| Step::MakeOperator { writer, who, app }),
        1 => writer.clone().prop_map(|writer| Step::Close { writer }),
        2 => (writer.clone(), who.clone()).prop_map(|(writer, who)| Step::Come { writer, who }),
        3 => (writer.clone(), who.clone(), any::<bool>())
            .prop_map(|(writer, who, is_invited)| Step::Renew { writer, who, is_invited }),
        2 => (who.clone(), any::<bool>()).prop_map(|(who, keep)| Step::Follow { who, keep }),
        2 => (writer, who, 0u8..4, any::<bool>())
            .prop_map(|(writer, who, kind, keep)| Step::Revoke { writer, who, kind, keep }),
    ]
}

fn written(steps: &[Step]) -> Vec<Record> {
    let mut all = Vec::<Record>::new();
    for (at, step) in steps.iter().enumerate() {
        let millis = at as u64;
        let record = match *step {
            Step::Declare { writer, app } => record(writer, app, millis),
            Step::MakeAdmin { writer, who } => admin(writer, millis, who),
            Step::MakeOperator { writer, who, app } => operator_of(writer, millis, who, app),
            Step::Close { writer } => charter(writer, millis),
            Step::Come { writer, who } => came(writer, millis, who),
            Step::Renew { writer, who, is_invited } => renewed(writer, millis, who, is_invited),
            Step::Follow { who, keep } => {
                let id = NodeId::from_bytes(key(who).public());
                let its = all.iter().filter(|record| keep && record.version.writer == id);
                followed(who, millis, its.flat_map(fingerprints).collect())
            }
            Step::Revoke { writer, who, kind, keep } => {
                let what = match kind {
                    0 => Revoked::Admin(operator(who)),
                    1 => Revoked::Operator(operator(who)),
                    2 => Revoked::Renewer(NodeId::from_bytes(key(who).public())),
                    _ => Revoked::Node(NodeId::from_bytes(key(who).public())),
                };
                let id = NodeId::from_bytes(key(who).public());
                let retained: Vec<&Record> =
                    all.iter().filter(|record| keep && record.version.writer == id).collect();
                revocation(writer, millis, what, &retained)
            }
        };
        all.push(record);
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any writes, order and batching, nodes that have exchanged everything hold the same
    /// records, and no unauthorized ones.
    #[test]
    fn nodes_agree_on_the_valid_records_in_any_delivery_order(
        steps in prop::collection::vec(step(), 1..25),
        orders in prop::collection::vec(prop::collection::vec(any::<prop::sample::Index>(), 25), 3),
        heard in prop::collection::vec(any::<bool>(), 75),
    ) {
        let all = written(&steps);
        let mut nodes: Vec<Records> = (0..3).map(|_| governed()).collect();
        for (at, (records, order)) in nodes.iter_mut().zip(&orders).enumerate() {
            let mut left: Vec<&Record> = all.iter().collect();
            for (turn, index) in order.iter().enumerate() {
                if left.is_empty() {
                    break;
                }
                let next = left.remove(index.index(left.len())).clone();
                if heard[at * 25 + turn] {
                    hear(records, push(vec![next]));
                }
            }
        }
        // Each round, rights may become known that let more count.
        for round in 1..=12 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                let mut taken = std::mem::replace(&mut nodes[to], governed());
                tell_all(&nodes[from], &mut taken);
                let now = Time::ZERO.plus(Duration::from_secs(round));
                taken.tick(now, WALL, &mut rng(), &mut Vec::new());
                nodes[to] = taken;
            }
        }
        let roots: Vec<[u8; 32]> = nodes.iter_mut().map(Records::root).collect();
        prop_assert_eq!(roots[0], roots[1]);
        prop_assert_eq!(roots[1], roots[2]);
        for records in &nodes {
            let rights = Rights::of(mesh(), KeyRotationChain::default(), records.iter().map(Arc::as_ref));
            prop_assert_eq!(Some(&rights), records.rights());
            prop_assert_eq!(rights.without_membership().count(), 0);
            for record in records.iter().chain(records.lost()) {
                prop_assert_eq!(rights.check(record), Ok(()));
            }
        }
    }
}
