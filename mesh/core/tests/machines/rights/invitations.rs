//! Joining by invitation, and the members that stay when an invitation is revoked.

use super::*;

#[test]
fn an_invitation_admits_the_first_recorded_nodes_up_to_its_number_of_uses() {
    let invitation = invitation(Invited::Node, 2);
    let certificate = |who| {
        NodeCertificate::by_invitation(invitation.clone(), &key(INVITE), &key(who), NOW).unwrap()
    };
    let recorded = |writer, who, millis| {
        let admitted = MembershipRecord { first_certificate: certificate(who) };
        let record = write(
            writer,
            millis,
            RecordKey::Membership(node(who)),
            RecordBody::Membership(Box::new(admitted)),
        );
        Rights::new(mesh()).prove(&record).unwrap();
        record
    };
    let invited = |who, millis| recorded(OTHER, who, millis);
    let belongs =
        |rights: &Rights, who, others| rights.belongs(node(who), &certificate(who), NOW, others);
    let one = rights(&[&invited(10, 1)]);
    belongs(&one, 10, 0).unwrap();
    belongs(&one, 11, 0).unwrap();
    // Another one has just shown its certificate here.
    assert_eq!(belongs(&one, 11, 1), Err(NotAMember::InvitationUsedUp { uses: 2 }));
    // Two sides of a partition have let one in each: the later one goes.
    let three = rights(&[&invited(10, 1), &invited(12, 3), &invited(11, 2)]);
    belongs(&three, 11, 0).unwrap();
    assert_eq!(belongs(&three, 12, 0), Err(NotAMember::InvitationUsedUp { uses: 2 }));
    assert_eq!(belongs(&three, 13, 0), Err(NotAMember::InvitationUsedUp { uses: 2 }));
    // When the invitation has run out, those who came stay, and nobody else comes.
    let late = NOW.plus(2 * HOUR);
    one.belongs(node(10), &certificate(10), late, 0).unwrap();
    let refused = one.belongs(node(11), &certificate(11), late, 0);
    assert_eq!(refused, Err(NotAMember::InvitationExpired));
    // This also holds if the node that recorded it is revoked with everything it signed.
    let gone = revoke(AUTHORITY, 2, Revoked::Node(node(OTHER)), &[]);
    rights(&[&gone, &invited(10, 1)]).belongs(node(10), &certificate(10), late, 0).unwrap();
    // But the nodes that it recorded come last, whatever dates it wrote.
    let all = [&invited(10, 1), &invited(11, 2), &recorded(NODE, 12, 3), &recorded(NODE, 13, 4)];
    assert_eq!(belongs(&rights(&all), 12, 0), Err(NotAMember::InvitationUsedUp { uses: 2 }));
    let all = rights(&[all.as_slice(), &[&gone]].concat());
    for who in [12, 13] {
        belongs(&all, who, 0).unwrap();
    }
    assert_eq!(belongs(&all, 10, 0), Err(NotAMember::InvitationUsedUp { uses: 2 }));
}

#[test]
fn revoking_an_invitation_keeps_retained_nodes_and_revoking_a_node_keeps_none() {
    let invitation = invitation(Invited::Node, 5);
    let certificate = |who| {
        NodeCertificate::by_invitation(invitation.clone(), &key(INVITE), &key(who), NOW).unwrap()
    };
    let retained = [Fingerprint::of_member(node(10).as_bytes())];
    let made = admin(AUTHORITY, 1, ADMIN);
    let taken_back = revoke(ADMIN, 2, Revoked::Invitation(invitation.body.key), &retained);
    let all = rights(&[&made, &taken_back]);
    all.belongs(node(10), &certificate(10), NOW, 0).unwrap();
    let refused = all.belongs(node(11), &certificate(11), NOW, 0);
    assert_eq!(refused, Err(NotAMember::InvitationRevoked));
    let all = rights(&[&made, &revoke(ADMIN, 2, Revoked::Node(node(10)), &[])]);
    assert_eq!(all.belongs(node(10), &certificate(10), NOW, 0), Err(NotAMember::Revoked));
}

#[test]
fn an_invited_operator_gets_only_the_apps_of_the_invitation() {
    let apps = BTreeSet::from(["shop".parse().unwrap()]);
    let invitation = invitation(Invited::Operator(apps.clone()), 1);
    let accept = |writer, who, millis, apps: &BTreeSet<AppName>| {
        let operator_body = Operator {
            apps: apps.clone(),
            name: "somebody".into(),
            accepted: Some(Box::new(accepted(&invitation, who, millis))),
        };
        let body = RecordBody::Operator(operator_body);
        write(writer, millis, RecordKey::Operator(operator(who)), body)
    };
    let first = accept(INVITE, OPERATOR, 1, &apps);
    let all = rights(&[&operators_only(AUTHORITY, 1, &[]), &first]);
    all.prove(&first).unwrap();
    all.check(&app(OPERATOR, 2, "shop")).unwrap();
    assert!(all.check(&app(OPERATOR, 2, "bank")).is_err());
    // Not twice, not for more, not by another key, and not forever.
    let wider = BTreeSet::from(["bank".parse().unwrap()]);
    let late = HOUR.as_millis() as u64 * 2;
    for beyond in [
        accept(INVITE, OTHER, 2, &apps),
        accept(INVITE, OPERATOR, 2, &wider),
        accept(NODE, OPERATOR, 2, &apps),
        accept(INVITE, OPERATOR, late, &apps),
    ] {
        let refused = all.check(&beyond);
        assert!(matches!(refused, Err(Unauthorized::BeyondInvitation(_))), "{refused:?}");
    }
}

#[test]
fn a_forged_certificate_in_a_record_proves_nothing() {
    let invitation = invitation(Invited::Node, 2);
    let forged = NodeCertificate::by_invitation(invitation, &key(OTHER), &key(10), NOW).unwrap();
    let admitted = RecordBody::Membership(Box::new(MembershipRecord { first_certificate: forged }));
    let record = write(OTHER, 1, RecordKey::Membership(node(10)), admitted);
    assert!(matches!(rights(&[]).prove(&record), Err(Unauthorized::NodeCertificate(_))));
}

#[test]
fn an_operator_invitation_cannot_name_a_key_that_has_not_accepted_it() {
    let invitation = invitation(Invited::Operator(BTreeSet::new()), 1);
    let named = |who, millis, accepted: Accepted| {
        let body = Operator {
            apps: BTreeSet::new(),
            name: "somebody".into(),
            accepted: Some(Box::new(accepted)),
        };
        write(INVITE, millis, RecordKey::Operator(operator(who)), RecordBody::Operator(body))
    };
    let all = rights(&[]);
    let genuine = accepted(&invitation, OPERATOR, 1);
    all.prove(&named(OPERATOR, 1, genuine.clone())).unwrap();
    for forged in [
        // In another operator's name, or replayed later when that operator has more rights.
        named(OPERATOR, 1, accepted(&invitation, OTHER, 1)),
        named(OTHER, 1, genuine.clone()),
        named(OPERATOR, 2, genuine),
    ] {
        let refused = all.prove(&forged);
        assert!(matches!(refused, Err(Unauthorized::NotAccepted { .. })), "{refused:?}");
    }
}
