//! The invitations and certificates of offline sites.

use wattle_contracts::bundle::{Index, RecordBatch};
use wattle_contracts::id::CellName;
use wattle_contracts::record::{OfflineSite, SiteInvitation};
use wattle_mesh_core::bundles::{BundleRefusal, Receiver, open_invitations};

use super::*;

fn cell(name: &str) -> CellName {
    name.parse().unwrap()
}

fn to_ship(uses: u32) -> Invitation {
    let labels = [("cell".into(), "ship".into())].into();
    let body = InvitationBody { labels, ..invitation(Invited::Node, uses).body };
    Invitation::sign(&key(AUTHORITY), body).unwrap()
}

fn joined(invitation: &Invitation, who: u8) -> (NodeCertificate, Record) {
    let certificate =
        NodeCertificate::by_invitation(invitation.clone(), &key(INVITE), &key(who), NOW).unwrap();
    let admitted = Box::new(MembershipRecord { first_certificate: certificate.clone() });
    (certificate, write(who, 1, RecordKey::Membership(node(who)), RecordBody::Membership(admitted)))
}

#[test]
fn an_invitation_stands_in_for_nodes_until_it_is_used_up_expired_or_revoked() {
    let invitation = to_ship(2);
    let invitations = vec![SiteInvitation::of(&invitation.body)];
    let site = OfflineSite { invitations, ..OfflineSite::new(cell("hq")) };
    let is_open = |records: &[&Record], now| {
        !open_invitations(&cell("ship"), &site, &rights(records), now).is_empty()
    };
    let ([(_, first), (_, second)], late) =
        ([NODE, OTHER].map(|who| joined(&invitation, who)), NOW.plus(9 * HOUR));
    assert!(is_open(&[], late), "a one-way site never reports its nodes");
    assert!(is_open(&[&first], NOW));
    assert!(!is_open(&[&first], late));
    assert!(!is_open(&[&first, &second], NOW));
    for revoked in [Revoked::Node(node(NODE)), Revoked::Invitation(invitation.body.key)] {
        assert!(!is_open(&[&first, &revoke(AUTHORITY, 2, revoked, &[])], NOW), "{revoked}");
    }
}

#[test]
fn a_first_answer_after_its_invitation_has_expired_counts_only_if_that_was_for_the_site() {
    let (hq, ship, now) = (cell("hq"), cell("ship"), NOW.plus(900 * HOUR));
    let declared = OfflineSite::new(hq.clone()).to_body();
    let declared = write(AUTHORITY, 0, OfflineSite::key(&ship), declared);
    let own = NodeCertificate::issue(&key(AUTHORITY), node(OTHER), NOW, None).unwrap();
    let review = |invitation: Invitation| {
        let (certificate, membership) = joined(&invitation, NODE);
        let index = Index {
            from: ship.clone(),
            to: hq.clone(),
            sequence: 1,
            seen: 1,
            packed: NOW,
            certificate,
            signer_name: None,
            is_one_way: false,
            is_clear: false,
            keys: Vec::new(),
            sections: Vec::new(),
            omitted: Vec::new(),
        };
        let carried = RecordBatch { current: vec![membership], lost: Vec::new() };
        let office = Receiver { cell: &hq, certificate: &own, rights: &rights(&[]), now };
        office.review(&index, &carried, [&declared].into_iter()).map(drop)
    };
    assert_eq!(review(to_ship(1)), Ok(()));
    let expired = BundleRefusal::NotAMember(node(NODE), NotAMember::InvitationExpired);
    assert_eq!(review(invitation(Invited::Node, 1)), Err(expired));
}
