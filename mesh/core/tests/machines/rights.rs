//! The rights of operators and members.

mod authority;
mod grace;
mod invitations;
mod node_key_rotation;
mod offline_sites;

use std::collections::BTreeSet;
use std::time::Duration;

use wattle_contracts::id::{
    AppName, AuthorityKey, Fingerprint, InviteKey, Labels, MeshId, NodeId, OperatorKey,
};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Accepted, Admin, App, Hlc, Link, LinkOptions, MembershipRecord, Operator, OperatorsOnlyPolicy,
    Record, RecordBody, RecordKey, Revocation, Revoked,
};
use wattle_contracts::trust::{
    Delegation, DelegationBody, Invitation, InvitationBody, Invited, KeyRotationChain,
    NodeCertificate, UnixMillis,
};
use wattle_mesh_core::rights::*;

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);

const AUTHORITY: u8 = 1;
const ADMIN: u8 = 2;
const OPERATOR: u8 = 3;
const NODE: u8 = 4;
const OTHER: u8 = 5;
const INVITE: u8 = 6;

fn key(number: u8) -> SigningKey {
    SigningKey::from_seed([number; 32]).unwrap()
}

fn mesh() -> MeshId {
    MeshId::from_bytes(key(AUTHORITY).public())
}

fn node(number: u8) -> NodeId {
    NodeId::from_bytes(key(number).public())
}

fn operator(number: u8) -> OperatorKey {
    OperatorKey::from_bytes(key(number).public())
}

fn write(writer: u8, millis: u64, about: RecordKey, body: RecordBody) -> Record {
    let at = Hlc { millis: NOW.0 + millis, counter: 0 };
    Record::sign(&key(writer), about, at, body).unwrap()
}

fn app(writer: u8, millis: u64, name: &str) -> Record {
    let app = App::new(name.parse().unwrap());
    write(writer, millis, RecordKey::App(app.name.clone()), RecordBody::App(Box::new(app)))
}

fn admin(writer: u8, millis: u64, who: u8) -> Record {
    let body = RecordBody::Admin(Admin { name: "somebody".into() });
    write(writer, millis, RecordKey::Admin(operator(who)), body)
}

fn operators_only(writer: u8, millis: u64, retained: &[&Record]) -> Record {
    let retained = retained.iter().map(|record| record.fingerprint().unwrap()).collect();
    write(
        writer,
        millis,
        RecordKey::OperatorsOnly,
        RecordBody::OperatorsOnly(OperatorsOnlyPolicy { retained }),
    )
}

fn operator_of(writer: u8, millis: u64, who: u8, apps: &[&str]) -> Record {
    let apps = apps.iter().map(|app| app.parse().unwrap()).collect();
    let body = RecordBody::Operator(Operator { apps, name: "somebody".into(), accepted: None });
    write(writer, millis, RecordKey::Operator(operator(who)), body)
}

fn revoke(writer: u8, millis: u64, what: Revoked, retained: &[Fingerprint]) -> Record {
    let retained = retained.iter().copied().collect();
    let body = RecordBody::Revocation(Revocation { reason: String::new(), retained });
    write(writer, millis, RecordKey::Revocation(what), body)
}

fn invitation(invited: Invited, uses: u32) -> Invitation {
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(key(INVITE).public()),
        invited,
        labels: Labels::new(),
        uses,
        issued: NOW,
        expires: NOW.plus(HOUR),
        certificate_lifetime: None,
    };
    Invitation::sign(&key(AUTHORITY), body).unwrap()
}

/// An invitation that `who` accepts by a record of that time.
fn accepted(invitation: &Invitation, who: u8, millis: u64) -> Accepted {
    let at = Hlc { millis: NOW.0 + millis, counter: 0 };
    Accepted::sign(invitation.clone(), &key(who), at).unwrap()
}

fn rights(records: &[&Record]) -> Rights {
    Rights::of(mesh(), KeyRotationChain::default(), records.iter().copied())
}

#[test]
fn every_member_declares_until_there_are_operators_and_then_only_they() {
    let open = rights(&[]);
    let before = app(NODE, 1, "shop");
    open.check(&before).unwrap();
    let closed = rights(&[&operators_only(AUTHORITY, 2, &[&before]), &admin(AUTHORITY, 2, ADMIN)]);
    // An earlier declaration on the list is retained; a backdated one is not.
    closed.check(&before).unwrap();
    for forged in [app(NODE, 0, "shop"), app(NODE, 3, "shop")] {
        let refused = closed.check(&forged);
        assert!(matches!(refused, Err(Unauthorized::NoOperator { .. })), "{refused:?}");
    }
    closed.check(&app(ADMIN, 3, "shop")).unwrap();
    closed.check(&app(AUTHORITY, 3, "shop")).unwrap();
}

#[test]
fn an_operator_declares_its_apps_with_all_that_belongs_to_them_and_nothing_else() {
    let all = rights(&[
        &operators_only(AUTHORITY, 1, &[]),
        &admin(AUTHORITY, 1, ADMIN),
        &operator_of(ADMIN, 2, OPERATOR, &["shop"]),
    ]);
    all.check(&app(OPERATOR, 3, "shop")).unwrap();
    let tombstone =
        write(OPERATOR, 4, RecordKey::App("shop".parse().unwrap()), RecordBody::Tombstone);
    all.check(&tombstone).unwrap();
    let value = |key: &str| {
        let body = RecordBody::Config(wattle_contracts::record::ConfigRecord { value: "x".into() });
        write(OPERATOR, 5, RecordKey::Config(key.parse().unwrap()), body)
    };
    all.check(&value("shop/basket/currency")).unwrap();
    for foreign in [value("bank/vault/currency"), app(OPERATOR, 6, "bank")] {
        let refused = all.check(&foreign);
        assert!(matches!(refused, Err(Unauthorized::OtherApps { .. })), "{refused:?}");
    }
    for beyond in [
        operator_of(OPERATOR, 7, OTHER, &["shop"]),
        revoke(OPERATOR, 7, Revoked::Node(node(NODE)), &[]),
        admin(OPERATOR, 7, OPERATOR),
        operators_only(OPERATOR, 7, &[]),
    ] {
        assert!(all.check(&beyond).is_err(), "{}", beyond.key);
    }
}

#[test]
fn a_link_to_another_app_needs_the_right_to_declare_both() {
    let all = rights(&[
        &operators_only(AUTHORITY, 1, &[]),
        &admin(AUTHORITY, 1, ADMIN),
        &operator_of(ADMIN, 2, OPERATOR, &["shop"]),
        &operator_of(ADMIN, 2, OTHER, &["shop", "bank"]),
    ]);
    let key = |from: &str| RecordKey::Link(Box::new(from.parse().unwrap()));
    let link = |writer, from: &str, to: &str| {
        let link = Link { to: to.parse().unwrap(), options: LinkOptions::default() };
        write(writer, 3, key(from), RecordBody::Link(Box::new(link)))
    };
    let (own, foreign) = ("shop/basket/wasi:keyvalue/default", "bank/teller/wasi:keyvalue/default");
    all.check(&link(OPERATOR, own, "shop/carts")).unwrap();
    for writer in [AUTHORITY, ADMIN, OTHER] {
        all.check(&link(writer, own, "bank/accounts")).unwrap();
    }
    let refused = all.check(&link(OPERATOR, own, "bank/accounts"));
    assert!(matches!(refused, Err(Unauthorized::LinksElsewhere { .. })), "{refused:?}");
    let refused = all.check(&link(OPERATOR, foreign, "shop/carts"));
    assert!(matches!(refused, Err(Unauthorized::OtherApps { .. })), "{refused:?}");
    // An operator may remove a link that somebody else gave its own component.
    all.check(&write(OPERATOR, 4, key(own), RecordBody::Tombstone)).unwrap();
    // Without operators every member declares all apps.
    rights(&[]).check(&link(NODE, own, "bank/accounts")).unwrap();
}

#[test]
fn a_viewer_declares_nothing_whether_there_are_admins_or_not() {
    let viewer = operator_of(AUTHORITY, 1, OPERATOR, &[]);
    let closed = [&operators_only(AUTHORITY, 1, &[]), &admin(AUTHORITY, 1, ADMIN), &viewer];
    for all in [rights(&[&viewer]), rights(&closed)] {
        let config = write(
            OPERATOR,
            3,
            RecordKey::Config("shop/basket/currency".parse().unwrap()),
            RecordBody::Config(wattle_contracts::record::ConfigRecord { value: "x".into() }),
        );
        for said in [app(OPERATOR, 2, "shop"), config] {
            let refused = all.check(&said);
            assert!(matches!(refused, Err(Unauthorized::ReadOnly { .. })), "{refused:?}");
        }
        for beyond in [
            operator_of(OPERATOR, 4, OPERATOR, &["shop"]),
            revoke(OPERATOR, 4, Revoked::Node(node(NODE)), &[]),
            admin(OPERATOR, 4, OPERATOR),
        ] {
            assert!(all.check(&beyond).is_err(), "{}", beyond.key);
        }
    }
}

#[test]
fn a_key_has_the_role_that_the_records_give_it_until_it_is_revoked() {
    let given = [
        &operators_only(AUTHORITY, 1, &[]),
        &admin(AUTHORITY, 1, ADMIN),
        &operator_of(ADMIN, 2, OPERATOR, &["shop"]),
        &operator_of(ADMIN, 2, OTHER, &[]),
    ];
    let all = rights(&given);
    let (shop, bank): (AppName, AppName) = ("shop".parse().unwrap(), "bank".parse().unwrap());
    let role = |rights: &Rights, who| rights.role(&operator(who));
    assert_eq!(role(&all, AUTHORITY), Some(Role::Authority));
    assert_eq!(role(&all, ADMIN), Some(Role::Admin));
    assert_eq!(role(&all, OPERATOR), Some(Role::Deployer([shop.clone()].into())));
    assert_eq!(role(&all, OTHER), Some(Role::Viewer));
    assert_eq!(role(&all, NODE), None);
    let covers = |who, app| role(&all, who).is_some_and(|role| role.covers(app));
    assert!(covers(ADMIN, &bank) && covers(OPERATOR, &shop));
    assert!(!covers(OPERATOR, &bank) && !covers(OTHER, &shop));
    for (who, what) in [
        (ADMIN, Revoked::Admin(operator(ADMIN))),
        (OPERATOR, Revoked::Operator(operator(OPERATOR))),
        (OTHER, Revoked::Operator(operator(OTHER))),
    ] {
        let gone = revoke(AUTHORITY, 3, what, &[]);
        let after = rights(&given.into_iter().chain([&gone]).collect::<Vec<_>>());
        assert_eq!(role(&after, who), None, "{what}");
    }
}

#[test]
fn only_the_authority_changes_an_admin() {
    let all = [&admin(AUTHORITY, 1, ADMIN), &admin(AUTHORITY, 1, OTHER)];
    let both = rights(&all);
    for beyond in [
        admin(ADMIN, 2, OPERATOR),
        revoke(ADMIN, 2, Revoked::Admin(operator(OTHER)), &[]),
        operators_only(ADMIN, 2, &[]),
    ] {
        assert_eq!(both.check(&beyond), Err(Unauthorized::OnlyAuthority), "{}", beyond.key);
    }
    // Nor with another kind of revocation.
    for disguised in [Revoked::Operator(operator(OTHER)), Revoked::Node(node(OTHER))] {
        let with = [all[0], all[1], &revoke(ADMIN, 2, disguised, &[])];
        rights(&with).check(&app(OTHER, 3, "shop")).unwrap();
    }
}

#[test]
fn only_the_retained_records_of_a_revoked_key_count_whatever_their_version() {
    let known = app(OPERATOR, 5, "shop");
    let retained = [known.fingerprint().unwrap()];
    let all = rights(&[
        &operators_only(AUTHORITY, 1, &[]),
        &admin(AUTHORITY, 1, ADMIN),
        &operator_of(AUTHORITY, 2, OPERATOR, &["shop"]),
        &revoke(ADMIN, 10, Revoked::Operator(operator(OPERATOR)), &retained),
    ]);
    all.check(&known).unwrap();
    for millis in [4, 6, 9, 11] {
        let refused = all.check(&app(OPERATOR, millis, "shop"));
        assert!(matches!(refused, Err(Unauthorized::Revoked(_))), "{millis}: {refused:?}");
    }
}

#[test]
fn a_revocation_by_a_revoked_admin_stays_valid_only_if_it_is_retained() {
    let by_admin = revoke(ADMIN, 5, Revoked::Node(node(NODE)), &[]);
    let fallen =
        |retained: &[Fingerprint]| revoke(AUTHORITY, 6, Revoked::Admin(operator(ADMIN)), retained);
    let made = admin(AUTHORITY, 1, ADMIN);
    let listed = fallen(&[by_admin.fingerprint().unwrap()]);
    assert!(rights(&[&made, &by_admin, &listed]).is_revoked(node(NODE)));
    assert!(!rights(&[&made, &by_admin, &fallen(&[])]).is_revoked(node(NODE)));
}

fn delegation(signer: u8, renewer: u8) -> Delegation {
    let body = DelegationBody {
        mesh: MeshId::from_bytes(key(signer).public()),
        renewer: node(renewer),
        certificate_lifetime: 24 * HOUR,
        issued: NOW,
        expires: NOW.plus(48 * HOUR),
    };
    Delegation::sign(&key(signer), body).unwrap()
}

/// The certificate of `who`, from the authority for an hour, renewed by a node.
fn renewed(renewer: u8, millis: u64, who: u8) -> (NodeCertificate, NodeCertificate) {
    let old =
        NodeCertificate::issue(&key(AUTHORITY), node(who), NOW, Some(NOW.plus(HOUR))).unwrap();
    let at = NOW.plus(Duration::from_millis(millis));
    let new = old.renew(delegation(AUTHORITY, renewer), &key(renewer), at).unwrap();
    (old, new)
}

fn give(writer: u8, certificate: &NodeCertificate) -> Record {
    let body = RecordBody::Renewed(Box::new(certificate.clone()));
    Record::sign(
        &key(writer),
        RecordKey::Renewed(certificate.node()),
        certificate_hlc(certificate),
        body,
    )
    .unwrap()
}

#[test]
fn a_member_gets_a_renewed_certificate_and_a_revoked_node_does_not() {
    let (old, new) = renewed(NODE, 5, 10);
    let given = give(NODE, &new);
    let all = rights(&[&given]);
    all.prove(&given).unwrap();
    for shown in [None, Some(&old), Some(&new)] {
        assert_eq!(all.certificate(node(10), shown).as_ref(), Some(&new));
    }
    // A later certificate from the authority wins over any older renewal.
    let later = NOW.plus(HOUR / 2);
    let newer =
        NodeCertificate::issue(&key(AUTHORITY), node(10), later, Some(later.plus(HOUR))).unwrap();
    assert_eq!(all.certificate(node(10), Some(&newer)), Some(newer));
    let gone = rights(&[&revoke(AUTHORITY, 1, Revoked::Node(node(10)), &[])]);
    let refused = gone.check(&given);
    assert_eq!(refused, Err(Unauthorized::Revoked(Revoked::Node(node(10)))));
}

#[test]
fn only_the_authority_appoints_renewers_and_a_renewer_admits_no_member() {
    let make = |writer, signer| {
        let body = RecordBody::Renewer(Box::new(delegation(signer, NODE)));
        write(writer, 1, RecordKey::Renewer(node(NODE)), body)
    };
    let all = rights(&[&admin(AUTHORITY, 1, ADMIN), &make(AUTHORITY, AUTHORITY)]);
    assert!(all.renewer(node(NODE)).is_some());
    for writer in [ADMIN, NODE, OTHER] {
        assert_eq!(all.check(&make(writer, AUTHORITY)), Err(Unauthorized::OnlyAuthority));
    }
    let forged = make(AUTHORITY, OTHER);
    assert!(matches!(all.prove(&forged), Err(Unauthorized::Delegation(_))));
    // A renewer can't admit a node by itself.
    let stranger = NodeCertificate::issue(&key(NODE), node(11), NOW, None).unwrap();
    let renewed = stranger.renew(delegation(AUTHORITY, NODE), &key(NODE), NOW).unwrap();
    for certificate in [stranger, renewed] {
        assert!(matches!(
            all.prove(&give(NODE, &certificate)),
            Err(Unauthorized::NodeCertificate(_))
        ));
    }
    let until: Vec<NodeId> = all.renewers(NOW.plus(47 * HOUR)).collect();
    assert_eq!(until, [node(NODE)]);
    assert_eq!(all.renewers(NOW.plus(49 * HOUR)).count(), 0);
}

#[test]
fn renewals_by_a_revoked_renewer_count_only_if_the_revocation_retains_them() {
    let (old, new) = renewed(NODE, 5, 10);
    let (_, unlisted) = renewed(NODE, 6, 10);
    let retained = [new.renewal_fingerprint().unwrap().unwrap()];
    for what in [Revoked::Node(node(NODE)), Revoked::Renewer(node(NODE))] {
        let taken_back = revoke(AUTHORITY, 7, what, &retained);
        let all = rights(&[&taken_back]);
        assert!(all.renewer(node(NODE)).is_none());
        // The writer of the record does not matter.
        all.check(&give(OTHER, &new)).unwrap();
        assert_eq!(all.certificate(node(10), Some(&new)).as_ref(), Some(&new));
        assert_eq!(all.check(&give(OTHER, &unlisted)), Err(Unauthorized::Revoked(what)));
        assert_eq!(all.certificate(node(10), Some(&unlisted)).as_ref(), Some(&old));
    }
    // The right is gone, and the node stays.
    let all = rights(&[&revoke(AUTHORITY, 7, Revoked::Renewer(node(NODE)), &[])]);
    assert!(!all.is_revoked(node(NODE)));
}

#[test]
fn a_certificate_is_recorded_under_its_own_date_so_that_no_older_one_replaces_it() {
    let (old, new) = renewed(NODE, 5, 10);
    assert!(give(OTHER, &new).version > give(OTHER, &old).version);
    let prove = |record: &Record| rights(&[]).prove(record);
    prove(&give(OTHER, &old)).unwrap();
    // Written down again with a later date, or an earlier one.
    for millis in [4, 9] {
        let body = RecordBody::Renewed(Box::new(old.clone()));
        let again = write(OTHER, millis, RecordKey::Renewed(node(10)), body);
        assert_eq!(prove(&again), Err(Unauthorized::WrongDate));
    }
    // Signed again by a later key of the authority, it supersedes the original.
    let authority = wattle_contracts::trust::Authority::first(key(AUTHORITY));
    let next = authority.rotate_key(key(OTHER), NOW, NOW.plus(HOUR), &BTreeSet::new()).unwrap();
    let resigned = old.resigned(&next, NOW, |_| true).unwrap();
    assert!(certificate_hlc(&resigned) > certificate_hlc(&old));
}

#[test]
fn a_revoked_node_gains_nothing_by_being_an_operator() {
    let made = operator_of(AUTHORITY, 1, NODE, &["shop"]);
    let gone = revoke(AUTHORITY, 2, Revoked::Node(node(NODE)), &[]);
    let refused = rights(&[&made, &gone]).check(&app(NODE, 3, "shop"));
    assert_eq!(refused, Err(Unauthorized::Revoked(Revoked::Node(node(NODE)))));
}
