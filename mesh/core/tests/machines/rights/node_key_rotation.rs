//! The key rotations of nodes.

use wattle_contracts::record::NodeKeyRotationRecord;
use wattle_contracts::trust::NodeKeyRotation;

use super::*;

const NEXT: u8 = 14;
const THIEF: u8 = 15;

fn retained(records: &[&Record]) -> BTreeSet<Fingerprint> {
    records.iter().map(|record| record.fingerprint().unwrap()).collect()
}

fn replace_key(former: u8, successor: u8, millis: u64, retained: BTreeSet<Fingerprint>) -> Record {
    let at = NOW.plus(Duration::from_millis(millis));
    let rotation =
        NodeKeyRotation::sign(mesh(), &key(former), &key(successor), at, &retained).unwrap();
    let body = RecordBody::NodeKeyRotation(Box::new(NodeKeyRotationRecord { rotation, retained }));
    write(successor, millis, RecordKey::NodeKeyRotation(node(former)), body)
}

/// The certificate of a node that has rotated through these keys.
fn certificate_of(keys: &[u8]) -> NodeCertificate {
    let (first, _) = keys.split_first().unwrap();
    let certificate =
        NodeCertificate::issue(&key(AUTHORITY), node(*first), NOW, Some(NOW.plus(HOUR))).unwrap();
    keys.windows(2).fold(certificate, |certificate, pair| {
        let [former, next] = [pair[0], pair[1]].map(key);
        let made = NodeKeyRotation::sign(mesh(), &former, &next, NOW, &BTreeSet::new()).unwrap();
        certificate.with_rotation(made).unwrap()
    })
}

#[test]
fn the_new_key_replaces_the_old_one_as_the_identity_of_the_node() {
    let invitation = invitation(Invited::Node, 1);
    let invited =
        NodeCertificate::by_invitation(invitation, &key(INVITE), &key(NODE), NOW).unwrap();
    let body =
        RecordBody::Membership(Box::new(MembershipRecord { first_certificate: invited.clone() }));
    let came_record = write(OTHER, 1, RecordKey::Membership(node(NODE)), body);
    let (before, unlisted) = (app(NODE, 1, "shop"), app(NODE, 2, "bank"));
    let rotation = replace_key(NODE, NEXT, 5, retained(&[&before]));
    let all = rights(&[&came_record, &before, &rotation]);
    all.prove(&rotation).unwrap();
    assert_eq!((all.present(node(NODE)), all.first(node(NEXT))), (node(NEXT), node(NODE)));
    assert!(all.is_revoked(node(NODE)) && !all.is_revoked(node(NEXT)));
    assert_eq!(all.belongs(node(NODE), &invited, NOW, 0), Err(NotAMember::KeyReplaced(node(NEXT))));
    // The new key takes the old one's use of the invitation, even after that is used up and
    // expired.
    let own = all.certificate(node(NEXT), None).unwrap();
    own.verify(mesh(), node(NEXT), NOW).unwrap();
    all.belongs(node(NEXT), &own, NOW.plus(2 * HOUR), 0).unwrap();
    // The old key's listed declarations are retained, and no others.
    all.check(&before).unwrap();
    assert_eq!(all.check(&unlisted), Err(Unauthorized::KeyReplaced(node(NODE))));
    all.check(&app(NEXT, 6, "bank")).unwrap();
}

#[test]
fn the_first_known_successor_of_a_key_wins_until_it_is_revoked() {
    let (true_one, theft) =
        (replace_key(NODE, NEXT, 5, BTreeSet::new()), replace_key(NODE, THIEF, 9, BTreeSet::new()));
    let all = rights(&[&true_one]);
    let refused = all.check(&theft);
    assert!(matches!(refused, Err(Unauthorized::NodeKeyRotation { .. })), "{refused:?}");
    let certificate = certificate_of(&[NODE, THIEF]);
    certificate.prove(mesh(), node(THIEF)).unwrap();
    let refused = all.belongs(node(THIEF), &certificate, NOW, 0);
    assert_eq!(refused, Err(NotAMember::OtherKeyRotation(node(NEXT))));
    // If the thief was faster, an admin decides.
    let all = rights(&[&theft, &revoke(AUTHORITY, 10, Revoked::Node(node(THIEF)), &[])]);
    assert_eq!(all.present(node(NODE)), node(NODE));
    all.check(&true_one).unwrap();
    let refused = all.belongs(node(THIEF), &certificate, NOW, 0);
    assert_eq!(refused, Err(NotAMember::Revoked));
}

#[test]
fn a_revoked_node_has_no_successor_and_a_later_revocation_covers_the_listed_keys() {
    let rotation = replace_key(NODE, NEXT, 5, BTreeSet::new());
    let certificate = certificate_of(&[NODE, NEXT]);
    let revoked = revoke(AUTHORITY, 4, Revoked::Node(node(NODE)), &[]);
    let all = rights(&[&revoked]);
    assert!(all.check(&rotation).is_err());
    assert_eq!(all.belongs(node(NEXT), &certificate, NOW, 0), Err(NotAMember::Revoked));
    let named = [Fingerprint::of_member(node(NEXT).as_bytes())];
    let all = rights(&[&revoke(AUTHORITY, 8, Revoked::Node(node(NODE)), &named), &rotation]);
    assert_eq!(all.present(node(NODE)), node(NEXT));
    all.belongs(node(NEXT), &certificate, NOW, 0).unwrap();
    // Revoked under its new name, it is out, and so is the old one.
    let last = revoke(AUTHORITY, 9, Revoked::Node(node(NEXT)), &kept_of(&rotation));
    let all = rights(&[&rotation, &last]);
    assert_eq!(all.belongs(node(NEXT), &certificate, NOW, 0), Err(NotAMember::Revoked));
    assert!(all.is_revoked(node(NODE)));
}

fn kept_of(record: &Record) -> [Fingerprint; 1] {
    [record.fingerprint().unwrap()]
}

#[test]
fn key_rotations_cannot_form_cycles_or_merge_two_keys() {
    let (one, two) = (replace_key(4, 5, 1, BTreeSet::new()), replace_key(5, 6, 2, BTreeSet::new()));
    let retained: BTreeSet<Fingerprint> = kept_of(&one).into();
    let two_keeping = replace_key(5, 6, 2, retained);
    for (records, circle) in [
        (vec![&one, &two_keeping], replace_key(6, 4, 3, BTreeSet::new())),
        (vec![&one], replace_key(5, 4, 3, BTreeSet::new())),
        (vec![&two], replace_key(7, 6, 3, BTreeSet::new())),
    ] {
        let all = rights(&records);
        assert!(all.check(&circle).is_err());
        // If both rotations are known, the first one wins.
        let mut both = records.clone();
        both.push(&circle);
        assert_eq!(rights(&both), all);
        assert_eq!(all.first(all.present(node(5))), all.first(node(5)));
    }
}

#[test]
fn renewals_by_the_old_key_stay_if_retained_and_its_right_to_renew_ends() {
    let (_, listed) = renewed(NODE, 5, 10);
    let (_, later) = renewed(NODE, 6, 10);
    let retained = listed.renewal_fingerprint().unwrap().into_iter().collect();
    let all = rights(&[&replace_key(NODE, NEXT, 7, retained)]);
    all.check(&give(OTHER, &listed)).unwrap();
    let refused = all.check(&give(OTHER, &later));
    assert_eq!(refused, Err(Unauthorized::KeyReplaced(node(NODE))));
    assert!(all.renewer(node(NODE)).is_none() && all.renewer(node(NEXT)).is_none());
}
