//! A mesh whose authority has rotated its key.

use wattle_contracts::record::KeyRotationRecord;
use wattle_contracts::trust::{Authority, AuthoritySigner as _, Delegation};

use super::*;

const NEXT: u8 = 14;
const THIEF: u8 = 15;
const THIRD: u8 = 16;

fn fingerprints(records: &[&Record]) -> BTreeSet<Fingerprint> {
    records.iter().map(|record| record.fingerprint().unwrap()).collect()
}

fn authority_key(number: u8) -> AuthorityKey {
    AuthorityKey::from_bytes(key(number).public())
}

/// The authority after these keys; certificates by each are taken for an hour. Of what each signed,
/// `retained` stays.
fn after(keys: &[u8], retained: &BTreeSet<Fingerprint>) -> Authority {
    keys.iter().fold(Authority::first(key(AUTHORITY)), |authority, next| {
        authority.rotate_key(key(*next), NOW, NOW.plus(HOUR), retained).unwrap()
    })
}

/// The record of the last of these key rotations.
fn rotated(keys: &[u8], millis: u64, retained: &BTreeSet<Fingerprint>) -> Record {
    let authority = after(keys, retained);
    let former = authority.key_rotations().last().unwrap().body.former;
    let body = KeyRotationRecord {
        key_rotations: authority.key_rotations().clone(),
        retained: retained.clone(),
    };
    let body = RecordBody::KeyRotation(Box::new(body));
    write(*keys.last().unwrap(), millis, RecordKey::KeyRotation(former), body)
}

#[test]
fn the_new_key_is_the_authority_and_only_retained_records_of_the_old_key_stay() {
    let (operators_only, made) = (operators_only(AUTHORITY, 1, &[]), admin(AUTHORITY, 1, ADMIN));
    let unlisted = admin(AUTHORITY, 2, OTHER);
    let rotation = rotated(&[NEXT], 5, &fingerprints(&[&operators_only, &made]));
    let all = rights(&[&operators_only, &made, &unlisted, &rotation]);
    all.prove(&rotation).unwrap();
    all.check(&rotation).unwrap();
    assert_eq!(all.authority(), authority_key(NEXT));
    let former: Vec<_> = all.former_authorities().collect();
    assert_eq!(former, [(authority_key(AUTHORITY), NOW.plus(HOUR))]);
    assert!([AUTHORITY, NEXT].iter().all(|one| all.is_of_authority(node(*one))));
    assert!(!all.is_of_authority(node(THIEF)));
    // The earlier admin stays one. An admin that only the old key appointed is none, now or later.
    assert_eq!(all.role(&operator(ADMIN)), Some(Role::Admin));
    assert_eq!(all.role(&operator(OTHER)), None);
    for by_old in [&unlisted, &admin(AUTHORITY, 9, OTHER), &app(AUTHORITY, 9, "shop")] {
        let refused = all.check(by_old);
        assert_eq!(refused, Err(Unauthorized::FormerAuthority(authority_key(AUTHORITY))));
    }
    assert_eq!(all.role(&operator(AUTHORITY)), None, "nor by another name");
    assert_eq!(all.role(&operator(NEXT)), Some(Role::Authority));
    for by_new in [admin(NEXT, 9, OTHER), app(NEXT, 9, "shop")] {
        all.check(&by_new).unwrap();
    }
    // No admin can revoke it, with any kind of revocation.
    let revoked = revoke(ADMIN, 9, Revoked::Node(node(NEXT)), &[]);
    let all = rights(&[&operators_only, &made, &rotation, &revoked]);
    all.check(&admin(NEXT, 10, OTHER)).unwrap();
}

#[test]
fn the_first_known_rotation_wins_over_a_later_one_with_a_stolen_key() {
    let none = BTreeSet::new();
    let (true_one, theft) = (rotated(&[NEXT], 5, &none), rotated(&[THIEF], 3, &none));
    let all = rights(&[&true_one]);
    all.prove(&theft).unwrap();
    let refused = all.check(&theft);
    assert!(matches!(refused, Err(Unauthorized::RotatedKey { .. })), "{refused:?}");
    // Anything based on the thief's chain is refused too.
    let artifact_forwarder = rotated(&[THIEF, THIRD], 6, &none);
    assert!(all.check(&artifact_forwarder).is_err());
    let certificate =
        NodeCertificate::issue(&after(&[THIEF], &none), node(NODE), NOW, None).unwrap();
    certificate.prove(mesh(), node(NODE)).unwrap();
    let refused = all.check_authority(&certificate, NOW);
    assert_eq!(refused, Err(NotAMember::OtherAuthority(authority_key(NEXT))));
    // The same rotation with another list is still the same rotation.
    let again = rotated(&[NEXT], 8, &fingerprints(&[&app(AUTHORITY, 1, "shop")]));
    all.check(&again).unwrap();
}

#[test]
fn a_second_rotation_follows_the_first_in_any_delivery_order() {
    let none = BTreeSet::new();
    let made = admin(NEXT, 6, ADMIN);
    let (first, second) =
        (rotated(&[NEXT], 5, &none), rotated(&[NEXT, THIRD], 7, &fingerprints(&[&made])));
    let late = admin(NEXT, 8, OTHER);
    let mut all = [&first, &made, &second, &late];
    let expected = rights(&all);
    assert_eq!(expected.authority(), authority_key(THIRD));
    assert_eq!(expected.role(&operator(ADMIN)), Some(Role::Admin));
    assert_eq!(expected.role(&operator(OTHER)), None);
    for admission_order in 0..24 {
        all.rotate_left(1);
        if admission_order % 4 == 3 {
            all.swap(0, 1 + admission_order / 8);
        }
        assert_eq!(rights(&all), expected);
    }
    // A node that has only the second rotation learns of the first from it, but not yet what that
    // retains.
    let second_only = rights(&[&second]);
    assert_eq!(second_only.authority(), authority_key(THIRD));
    second_only.check(&admin(AUTHORITY, 1, OTHER)).unwrap();
}

#[test]
fn certificates_by_the_old_key_are_accepted_temporarily_and_by_the_new_key_always() {
    let none = BTreeSet::new();
    let by = Invitation::sign(&key(AUTHORITY), invitation(Invited::Node, 5).body).unwrap();
    let invited = NodeCertificate::by_invitation(by, &key(INVITE), &key(NODE), NOW).unwrap();
    let direct =
        NodeCertificate::issue(&key(AUTHORITY), node(NODE), NOW, Some(NOW.plus(HOUR))).unwrap();
    let body = DelegationBody {
        mesh: mesh(),
        renewer: node(OTHER),
        certificate_lifetime: 9 * HOUR,
        issued: NOW,
        expires: NOW.plus(HOUR),
    };
    let delegation = Delegation::sign(&key(AUTHORITY), body).unwrap();
    let renewed = direct.renew(delegation.clone(), &key(OTHER), NOW).unwrap();
    let renewed_invited = invited.renew(delegation, &key(OTHER), NOW).unwrap();
    let new = after(&[NEXT], &none);
    let all = rights(&[&rotated(&[NEXT], 5, &none)]);
    let (during, later) = (NOW.plus(HOUR), NOW.plus(2 * HOUR));
    for old in [&invited, &direct, &renewed, &renewed_invited] {
        all.check_authority(old, during).unwrap();
        let until = all.validity(old).unwrap().until;
        assert_eq!(until, NOW.plus(HOUR), "it is said in time that it ends then");
        assert_eq!(all.check_authority(old, later), Err(NotAMember::FormerAuthority));
        let resigned = old.resigned(&new, NOW, |_| true).unwrap();
        resigned.prove(mesh(), node(NODE)).unwrap();
        all.check_authority(&resigned, later).unwrap();
        assert!(resigned.supersedes(old) && !old.supersedes(&resigned));
        assert_eq!(
            resigned.validity().map(|validity| validity.until),
            old.validity().map(|validity| validity.until)
        );
        let key =
            |certificate: &NodeCertificate| certificate.invitation.as_ref().map(|by| by.body.key);
        assert_eq!(key(&resigned), key(old), "its place at the invitation stays used");
        let over = |certificate: &NodeCertificate| {
            certificate.invitation.as_ref().map(|by| by.body.expires)
        };
        assert!(over(&resigned).is_none_or(|at| at == NOW), "nobody else comes by it");
        // A renewal under an unknown right is dropped.
        let bare = old.resigned(&new, NOW, |_| false).unwrap();
        assert_eq!(bare, old.unrenewed().resigned(&new, NOW, |_| true).unwrap());
        // Shown the old certificate, nodes use the one in the records.
        let all = rights(&[&rotated(&[NEXT], 5, &none), &give(OTHER, &resigned)]);
        assert_eq!(all.certificate(node(NODE), Some(old)), Some(resigned));
    }
}

#[test]
fn invitations_by_the_old_key_count_only_if_accepted_before_the_rotation() {
    let invited = Invited::Operator(["shop".parse().unwrap()].into());
    let by = Invitation::sign(&key(AUTHORITY), invitation(invited, 5).body).unwrap();
    let accept = |millis, who| {
        let body = Operator {
            apps: ["shop".parse().unwrap()].into(),
            name: "somebody".into(),
            accepted: Some(Box::new(accepted(&by, who, millis))),
        };
        write(INVITE, millis, RecordKey::Operator(operator(who)), RecordBody::Operator(body))
    };
    let (before, after) = (accept(1, OPERATOR), accept(2, OTHER));
    rights(&[]).check(&after).unwrap();
    let all = rights(&[&before, &after, &rotated(&[NEXT], 5, &fingerprints(&[&before]))]);
    assert!(all.role(&operator(OPERATOR)).is_some());
    assert_eq!(all.role(&operator(OTHER)), None);
    let refused = all.check(&after);
    assert_eq!(refused, Err(Unauthorized::FormerAuthority(authority_key(AUTHORITY))));
}

#[test]
fn a_holder_of_two_old_keys_cannot_rewrite_the_retained_list() {
    let none = BTreeSet::new();
    let first = rotated(&[NEXT], 5, &none);
    let second = rotated(&[NEXT, THIRD], 7, &fingerprints(&[&first]));
    let forged = admin(AUTHORITY, 8, THIEF);
    // The same two keys, which are both the thief's, and a longer list.
    let again = rotated(&[NEXT], 9, &fingerprints(&[&forged]));
    let all = rights(&[&first, &second]);
    all.check(&first).unwrap();
    assert_eq!(all.check(&again), Err(Unauthorized::FormerAuthority(authority_key(NEXT))));
    assert!(all.check(&forged).is_err());
}

#[test]
fn only_the_current_key_can_supersede_a_certificate_by_the_current_key() {
    let none = BTreeSet::new();
    let (new, rogue) = (after(&[NEXT], &none), after(&[THIEF, THIRD], &none));
    let all = rights(&[&rotated(&[NEXT], 5, &none)]);
    let give = |certificate: &NodeCertificate| give(OTHER, certificate);
    let certificate =
        |by: &Authority| NodeCertificate::issue(by, node(NODE), NOW, Some(NOW.plus(HOUR))).unwrap();
    let (good, old, longer) =
        (certificate(&new), certificate(&Authority::first(key(AUTHORITY))), certificate(&rogue));
    all.check(&give(&good)).unwrap();
    let refused = all.check(&give(&old));
    assert_eq!(refused, Err(Unauthorized::FormerAuthority(authority_key(AUTHORITY))));
    let refused = all.check(&give(&longer));
    assert!(matches!(refused, Err(Unauthorized::RotatedKey { .. })), "{refused:?}");
    // It is valid for longer, but still does not count, whoever shows it.
    assert!(longer.supersedes(&good));
    let all = rights(&[&rotated(&[NEXT], 5, &none), &give(&good)]);
    assert_eq!(all.certificate(node(NODE), Some(&longer)), Some(good));
}

#[test]
fn a_new_node_learns_the_current_authority_from_its_own_certificate() {
    let none = BTreeSet::new();
    let known_rotations = after(&[NEXT], &none).key_rotations().clone();
    let theft = rotated(&[THIEF], 3, &none);
    let all = Rights::of(mesh(), known_rotations, [&theft]);
    assert_eq!(all.authority(), authority_key(NEXT));
    assert!(all.check(&theft).is_err());
    let old = NodeCertificate::issue(&key(AUTHORITY), node(NODE), NOW, None).unwrap();
    assert_eq!(all.check_authority(&old, NOW.plus(2 * HOUR)), Err(NotAMember::FormerAuthority));
    // It does not know yet which of the old key's records are retained, so it drops none.
    all.check(&admin(AUTHORITY, 1, ADMIN)).unwrap();
}
