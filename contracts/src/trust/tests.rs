use super::node_certificate::signed_bytes;
use super::*;
use crate::id::{MeshId, NodeId};
use crate::key::{Purpose, SigningKey};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);

fn authority() -> SigningKey {
    SigningKey::from_seed([3; 32]).unwrap()
}

fn certificate(expires: Option<UnixMillis>) -> (MeshId, NodeId, NodeCertificate) {
    let node = NodeId::from_bytes(SigningKey::from_seed([4; 32]).unwrap().public());
    let mesh = MeshId::from_bytes(authority().public());
    (mesh, node, NodeCertificate::issue(&authority(), node, NOW, expires).unwrap())
}

#[test]
fn a_certificate_admits_its_node_to_its_mesh_and_nobody_else() {
    let (mesh, node, certificate) = certificate(None);
    certificate.verify(mesh, node, NOW).unwrap();
    let other = NodeId::from_bytes([8; 32]);
    assert!(matches!(
        certificate.verify(mesh, other, NOW),
        Err(NodeCertificateError::OtherNode { .. })
    ));
    let elsewhere = MeshId::from_bytes([8; 32]);
    assert!(matches!(
        certificate.verify(elsewhere, node, NOW),
        Err(NodeCertificateError::OtherMesh { .. })
    ));
}

#[test]
fn a_changed_or_foreign_certificate_is_refused() {
    let (mesh, node, mut certificate) = certificate(Some(NOW));
    certificate.body.expires = None;
    assert_eq!(certificate.verify(mesh, node, NOW), Err(NodeCertificateError::BadSignature(mesh)));
    let rogue = SigningKey::from_seed([5; 32]).unwrap();
    let mut forged = NodeCertificate::issue(&rogue, node, NOW, None).unwrap();
    forged.body.mesh = mesh;
    assert_eq!(forged.verify(mesh, node, NOW), Err(NodeCertificateError::BadSignature(mesh)));
}

#[test]
fn time_is_checked_with_tolerance_for_clocks() {
    let (mesh, node, certificate) = certificate(Some(NOW.plus(Duration::from_secs(3600))));
    let at = |seconds: i64| UnixMillis(NOW.0.saturating_add_signed(seconds * 1000));
    certificate.verify(mesh, node, at(-600)).unwrap();
    certificate.verify(mesh, node, at(3600 + 600)).unwrap();
    assert!(matches!(
        certificate.verify(mesh, node, at(-3600)),
        Err(NodeCertificateError::NotYet(_))
    ));
    assert!(matches!(
        certificate.verify(mesh, node, at(7200)),
        Err(NodeCertificateError::Expired(_))
    ));
}

fn bearer() -> SigningKey {
    SigningKey::from_seed([4; 32]).unwrap()
}

fn invited(
    invited: Invited,
    certificate_lifetime: Option<Duration>,
) -> (Invitation, SigningKey, NodeId) {
    let key = SigningKey::from_seed([9; 32]).unwrap();
    let body = InvitationBody {
        mesh: MeshId::from_bytes(authority().public()),
        key: crate::id::InviteKey::from_bytes(key.public()),
        invited,
        labels: crate::id::Labels::new(),
        uses: 1,
        issued: NOW,
        expires: NOW.plus(HOUR),
        certificate_lifetime,
    };
    let node = NodeId::from_bytes(bearer().public());
    (Invitation::sign(&authority(), body).unwrap(), key, node)
}

#[test]
fn a_chain_from_the_authority_over_an_invitation_admits_its_node_and_nobody_else() {
    let (invitation, key, node) = invited(Invited::Node, Some(24 * HOUR));
    let mesh = invitation.body.mesh;
    let certificate =
        NodeCertificate::by_invitation(invitation.clone(), &key, &bearer(), NOW).unwrap();
    certificate.verify(mesh, node, NOW).unwrap();
    // The certificate outlives its invitation, for the lifetime that the invitation sets.
    certificate.verify(mesh, node, NOW.plus(20 * HOUR)).unwrap();
    let late = certificate.verify(mesh, node, NOW.plus(26 * HOUR));
    assert!(matches!(late, Err(NodeCertificateError::Expired(_))), "{late:?}");
    assert!(certificate.verify(mesh, NodeId::from_bytes([8; 32]), NOW).is_err());
    let thief = SigningKey::from_seed([10; 32]).unwrap();
    let forged = NodeCertificate::by_invitation(invitation, &thief, &bearer(), NOW).unwrap();
    assert_eq!(forged.verify(mesh, node, NOW), Err(NodeCertificateError::BadSignature(mesh)));
}

#[test]
fn an_invitation_key_cannot_issue_certificates_for_others() {
    let (invitation, key, node) = invited(Invited::Node, None);
    let mesh = invitation.body.mesh;
    let good = NodeCertificate::by_invitation(invitation.clone(), &key, &bearer(), NOW).unwrap();
    // Another node's certificate body, signed with the invitation's key: with that node's
    // acceptance of something else, with the thief's acceptance, and with none.
    let mut body = good.body.clone();
    body.issued = NOW.plus(HOUR / 2);
    let signature = key.sign(Purpose::NodeCertificate, &signed_bytes(&body).unwrap());
    let forged = NodeCertificate { body, signature, ..good.clone() };
    let thief = SigningKey::from_seed([10; 32]).unwrap();
    let own = NodeCertificate::by_invitation(invitation.clone(), &key, &thief, NOW).unwrap();
    let with = |accepted| NodeCertificate { accepted, ..forged.clone() };
    for forged in [forged.clone(), with(own.accepted), with(None)] {
        assert_eq!(forged.prove(mesh, node), Err(NodeCertificateError::NotAccepted(node)));
    }
    // An acceptance is not valid for another invitation.
    let other = SigningKey::from_seed([11; 32]).unwrap();
    let mut body = invitation.body;
    body.key = crate::id::InviteKey::from_bytes(other.public());
    let invitation = Some(Box::new(Invitation::sign(&authority(), body).unwrap()));
    let signature = other.sign(Purpose::NodeCertificate, &signed_bytes(&good.body).unwrap());
    let moved = NodeCertificate { invitation, signature, ..good.clone() };
    assert_eq!(moved.prove(mesh, node), Err(NodeCertificateError::NotAccepted(node)));
    let (_, _, direct) = certificate(None);
    let odd = NodeCertificate { accepted: good.accepted, ..direct };
    assert!(matches!(
        odd.prove(mesh, odd.body.node),
        Err(NodeCertificateError::BeyondInvitation(_))
    ));
}

#[test]
fn a_reissued_certificate_keeps_its_invitation() {
    let (invitation, key, node) = invited(Invited::Node, Some(HOUR));
    let by = Some(invitation.body.key);
    let came = NodeCertificate::by_invitation(invitation, &key, &bearer(), NOW).unwrap();
    let later = NodeCertificate::issue_again(&authority(), &came, NOW.plus(HOUR), None).unwrap();
    let last =
        NodeCertificate::issue_again(&authority(), &later, NOW.plus(2 * HOUR), None).unwrap();
    let rotated = super::Authority::first(authority());
    let next = SigningKey::from_seed([77; 32]).unwrap();
    let rotated = rotated.rotate_key(next, NOW, NOW.plus(HOUR), &Default::default()).unwrap();
    let resigned = last.resigned(&rotated, NOW, |_| true).unwrap();
    for certificate in [later, last, resigned] {
        certificate.verify(certificate.body.mesh, node, NOW.plus(2 * HOUR)).unwrap();
        assert_eq!(certificate.body.invited_by, by);
    }
    let (_, _, direct) = certificate(None);
    let again = NodeCertificate::issue_again(&authority(), &direct, NOW, None).unwrap();
    assert_eq!(again.body.invited_by, None);
}

#[test]
fn a_certificate_can_not_go_beyond_its_invitation() {
    let (invitation, key, node) = invited(Invited::Node, Some(HOUR));
    let mesh = invitation.body.mesh;
    for issued in [NOW.plus(2 * HOUR), UnixMillis(NOW.0 - 3_600_000)] {
        let certificate =
            NodeCertificate::by_invitation(invitation.clone(), &key, &bearer(), issued).unwrap();
        let refused = certificate.prove(mesh, node);
        assert!(matches!(refused, Err(NodeCertificateError::BeyondInvitation(_))), "{refused:?}");
    }
    let mut for_ever =
        NodeCertificate::by_invitation(invitation.clone(), &key, &bearer(), NOW).unwrap();
    for_ever.body.expires = None;
    for_ever.signature = key.sign(Purpose::NodeCertificate, &signed_bytes(&for_ever.body).unwrap());
    assert!(matches!(for_ever.prove(mesh, node), Err(NodeCertificateError::BeyondInvitation(_))));
    let mut widened = invitation;
    widened.body.uses = 100;
    let certificate = NodeCertificate::by_invitation(widened, &key, &bearer(), NOW).unwrap();
    assert!(matches!(certificate.prove(mesh, node), Err(NodeCertificateError::Invitation(_))));
    let (operators, key, node) = invited(Invited::Operator(["shop".parse().unwrap()].into()), None);
    let certificate = NodeCertificate::by_invitation(operators, &key, &bearer(), NOW).unwrap();
    assert!(matches!(
        certificate.prove(mesh, node),
        Err(NodeCertificateError::BeyondInvitation(_))
    ));
}

#[test]
fn a_certificate_round_trips_through_text() {
    let (_, _, certificate) = certificate(None);
    assert_eq!(NodeCertificate::from_text(&certificate.to_text().unwrap()).unwrap(), certificate);
    assert!(NodeCertificate::from_text("wattle-paper:abc").is_err());
    assert!(NodeCertificate::from_text("").is_err());
}

fn delegated(certificate_lifetime: Duration) -> (Delegation, SigningKey) {
    let renewer = SigningKey::from_seed([11; 32]).unwrap();
    let body = DelegationBody {
        mesh: MeshId::from_bytes(authority().public()),
        renewer: NodeId::from_bytes(renewer.public()),
        certificate_lifetime,
        issued: NOW,
        expires: NOW.plus(48 * HOUR),
    };
    (Delegation::sign(&authority(), body).unwrap(), renewer)
}

#[test]
fn a_renewed_certificate_lasts_as_long_as_the_delegation_says_and_no_longer() {
    let (delegation, renewer) = delegated(24 * HOUR);
    let (invitation, key, guest) = invited(Invited::Node, Some(2 * HOUR));
    let (mesh, node, signed) = certificate(Some(NOW.plus(2 * HOUR)));
    let by_invitation = NodeCertificate::by_invitation(invitation, &key, &bearer(), NOW).unwrap();
    for (node, old) in [(node, signed), (guest, by_invitation)] {
        let at = NOW.plus(HOUR);
        let new = old.renew(delegation.clone(), &renewer, at).unwrap();
        new.verify(mesh, node, NOW).unwrap();
        new.verify(mesh, node, at.plus(24 * HOUR)).unwrap();
        let late = new.verify(mesh, node, at.plus(25 * HOUR));
        assert!(matches!(late, Err(NodeCertificateError::Expired(_))), "{late:?}");
        assert_eq!(new.validity(), Some(ValidityPeriod { from: at, until: at.plus(24 * HOUR) }));
        assert!(new.supersedes(&old) && !old.supersedes(&new));
        assert_eq!(new.unrenewed(), old);
        assert_eq!(NodeCertificate::from_text(&new.to_text().unwrap()).unwrap(), new);
    }
}

#[test]
fn a_renewal_is_invalid_beyond_its_delegation_and_on_another_certificate() {
    let (delegation, renewer) = delegated(24 * HOUR);
    let (mesh, node, old) = certificate(Some(NOW.plus(2 * HOUR)));
    let beyond = |certificate: NodeCertificate| {
        let refused = certificate.prove(mesh, node);
        assert!(matches!(refused, Err(NodeCertificateError::BeyondDelegation(_))), "{refused:?}");
    };
    for at in [NOW.plus(49 * HOUR), UnixMillis(NOW.0 - 3_600_000)] {
        beyond(old.renew(delegation.clone(), &renewer, at).unwrap());
    }
    // Renewed with a key other than the delegation's.
    let thief = SigningKey::from_seed([12; 32]).unwrap();
    beyond(old.renew(delegation.clone(), &thief, NOW).unwrap());
    // A renewal with a changed time, and one moved to another certificate.
    let new = old.renew(delegation.clone(), &renewer, NOW).unwrap();
    let mut later = new.clone();
    later.renewal.as_mut().unwrap().issued = NOW.plus(HOUR);
    beyond(later);
    let other =
        NodeCertificate::issue(&authority(), node, NOW.plus(HOUR), Some(NOW.plus(3 * HOUR)))
            .unwrap();
    beyond(NodeCertificate { renewal: new.renewal.clone(), ..other });
    // A lifetime longer than was delegated, and a self-signed delegation.
    let mut longer = delegation.clone();
    longer.body.certificate_lifetime = 1000 * HOUR;
    let (rogue, mut own) = (SigningKey::from_seed([5; 32]).unwrap(), delegation.body);
    own.mesh = MeshId::from_bytes(rogue.public());
    let mut own = Delegation::sign(&rogue, own).unwrap();
    own.body.mesh = mesh;
    for forged in [longer, own] {
        let refused = old.renew(forged, &renewer, NOW).unwrap().prove(mesh, node);
        assert!(matches!(refused, Err(NodeCertificateError::Delegation(_))), "{refused:?}");
    }
}

#[test]
fn a_renewer_cannot_admit_nodes() {
    let (delegation, renewer) = delegated(24 * HOUR);
    let stranger = NodeId::from_bytes(SigningKey::from_seed([13; 32]).unwrap().public());
    let (mesh, _, member) = certificate(Some(NOW.plus(HOUR)));
    // A certificate issued by the renewer, and a member's certificate with the node replaced.
    let mut own = NodeCertificate::issue(&renewer, stranger, NOW, None).unwrap();
    own.body.mesh = mesh;
    let mut renamed = member;
    renamed.body.node = stranger;
    for forged in [own, renamed] {
        let forged = forged.renew(delegation.clone(), &renewer, NOW).unwrap();
        assert_eq!(forged.prove(mesh, stranger), Err(NodeCertificateError::BadSignature(mesh)));
    }
}

#[test]
fn a_renewal_never_shortens_validity_and_a_later_certificate_supersedes_it() {
    let (delegation, renewer) = delegated(HOUR);
    let (_, node, long) = certificate(Some(NOW.plus(1000 * HOUR)));
    let renewed = long.renew(delegation.clone(), &renewer, NOW.plus(HOUR)).unwrap();
    assert_eq!(renewed.validity(), long.validity());
    renewed.check_time(NOW.plus(999 * HOUR)).unwrap();
    assert!(!renewed.supersedes(&long));
    let later = NOW.plus(2 * HOUR);
    let shorter =
        NodeCertificate::issue(&authority(), node, later, Some(later.plus(HOUR))).unwrap();
    assert!(shorter.supersedes(&renewed) && !renewed.supersedes(&shorter));
}

#[test]
fn a_certificate_is_late_in_the_last_quarter_of_its_validity() {
    let validity = ValidityPeriod { from: NOW, until: NOW.plus(4 * HOUR) };
    assert!(!validity.is_late(NOW.plus(2 * HOUR)));
    assert!(validity.is_late(NOW.plus(3 * HOUR)) && validity.is_late(NOW.plus(9 * HOUR)));
    assert_eq!(
        (validity.left(NOW.plus(3 * HOUR)), validity.left(NOW.plus(9 * HOUR))),
        (HOUR, Duration::ZERO)
    );
}

#[test]
fn a_certificate_carries_over_to_the_next_node_key_whether_renewed_or_not() {
    let keys: Vec<SigningKey> =
        (30..36).map(|seed| SigningKey::from_seed([seed; 32]).unwrap()).collect();
    let id = |at: usize| NodeId::from_bytes(keys[at].public());
    let mesh = MeshId::from_bytes(authority().public());
    let rotation = |old: usize, new: usize| {
        NodeKeyRotation::sign(mesh, &keys[old], &keys[new], NOW, &Default::default()).unwrap()
    };
    let mut certificate =
        NodeCertificate::issue(&authority(), id(0), NOW, Some(NOW.plus(HOUR))).unwrap();
    for at in 0..4 {
        certificate = certificate.with_rotation(rotation(at, at + 1)).unwrap();
        certificate.verify(mesh, id(at + 1), NOW).unwrap();
        assert!(matches!(
            certificate.prove(mesh, id(at)),
            Err(NodeCertificateError::OtherNode { .. })
        ));
        // An existing renewal stays valid, and renewing still works.
        let (delegation, renewer) = delegated(24 * HOUR);
        let renewed = certificate.renew(delegation, &renewer, NOW).unwrap();
        renewed.verify(mesh, id(at + 1), NOW.plus(20 * HOUR)).unwrap();
        certificate = renewed;
        assert_eq!(
            NodeCertificate::from_text(&certificate.to_text().unwrap()).unwrap(),
            certificate
        );
    }
    assert_eq!(
        certificate.with_rotation(rotation(4, 5)),
        Err(NodeCertificateError::TooManyKeyRotations)
    );
    // A missing rotation, and one signed by another key.
    let mut gap = certificate.clone();
    gap.node_key_rotations.remove(1);
    assert!(matches!(gap.prove(mesh, id(4)), Err(NodeCertificateError::OtherNode { .. })));
    let mut forged = certificate.without_rotations().with_rotation(rotation(0, 1)).unwrap();
    forged.node_key_rotations[0].body.successor = id(5);
    assert!(matches!(forged.prove(mesh, id(5)), Err(NodeCertificateError::NodeKeyRotation(_))));
}

#[test]
fn the_largest_certificate_fits_into_a_message() {
    let long = |number: u8| format!("{number:064}");
    let labels = (0..Invitation::MAX_NAMED as u8).map(|n| (long(n), long(n))).collect();
    let (mut invitation, key, _) = invited(Invited::Node, Some(HOUR));
    invitation.body.labels = labels;
    // Signed by the last key that a chain can lead to.
    let retained = Default::default();
    let last = (0..super::KeyRotationChain::MAX as u8).fold(
        super::Authority::first(authority()),
        |by, n| {
            let next = SigningKey::from_seed([100 + n; 32]).unwrap();
            by.rotate_key(next, NOW, NOW.plus(HOUR), &retained).unwrap()
        },
    );
    let invitation = Invitation::sign(&last, invitation.body).unwrap();
    let mut certificate = NodeCertificate::by_invitation(invitation, &key, &bearer(), NOW).unwrap();
    let mut former = bearer();
    let mesh = MeshId::from_bytes(authority().public());
    for seed in 40..40 + NodeCertificate::MAX_NODE_KEY_ROTATIONS as u8 {
        let next = SigningKey::from_seed([seed; 32]).unwrap();
        let retained = Default::default();
        certificate = certificate
            .with_rotation(NodeKeyRotation::sign(mesh, &former, &next, NOW, &retained).unwrap())
            .unwrap();
        former = next;
    }
    let (delegation, renewer) = delegated(HOUR);
    let delegation = Delegation::sign(&last, delegation.body).unwrap();
    let certificate = certificate.renew(delegation, &renewer, NOW).unwrap();
    certificate.prove(mesh, certificate.node()).unwrap();
    let cell = "c".repeat(63).parse().unwrap();
    let hello =
        crate::wire::AdmissionMessage::Hello(Box::new(crate::wire::Hello { certificate, cell }));
    let size = crate::wire::encode(&hello).unwrap().len();
    assert!(size <= crate::wire::MAX_HELLO_BYTES, "{size}");
}

#[test]
fn a_certificate_by_a_rotated_authority_key_carries_the_rotation_chain() {
    let (mesh, node, _) = certificate(None);
    let first = super::Authority::first(authority());
    let next = SigningKey::from_seed([77; 32]).unwrap();
    let retained = std::collections::BTreeSet::new();
    let later = first.rotate_key(next, NOW, NOW.plus(HOUR), &retained).unwrap();
    let good = NodeCertificate::issue(&later, node, NOW, None).unwrap();
    assert_eq!(good.body.mesh, mesh, "the mesh keeps its name");
    good.verify(mesh, node, NOW).unwrap();
    let read = NodeCertificate::from_text(&good.to_text().unwrap()).unwrap();
    assert_eq!(read, good);
    // The signing key is unknown without the chain, and also with a chain that leads to another key.
    let bare =
        NodeCertificate { key_rotations: super::KeyRotationChain::default(), ..good.clone() };
    assert_eq!(bare.prove(mesh, node), Err(NodeCertificateError::BadSignature(mesh)));
    let thief = SigningKey::from_seed([78; 32]).unwrap();
    let other = first.rotate_key(thief, NOW, NOW, &retained).unwrap();
    let swapped = NodeCertificate {
        key_rotations: super::AuthoritySigner::key_rotations(&other).clone(),
        ..good
    };
    assert_eq!(swapped.prove(mesh, node), Err(NodeCertificateError::BadSignature(mesh)));
    // A delegation by the old key can't renew a certificate issued by the new one.
    let (delegation, renewer) = delegated(HOUR);
    let renewed = later_certificate(&later, node).renew(delegation.clone(), &renewer, NOW).unwrap();
    assert!(matches!(renewed.prove(mesh, node), Err(NodeCertificateError::BeyondDelegation(_))));
    let right = Delegation::sign(&later, delegation.body).unwrap();
    let renewed = later_certificate(&later, node).renew(right, &renewer, NOW).unwrap();
    renewed.prove(mesh, node).unwrap();
}

fn later_certificate(authority: &super::Authority, node: NodeId) -> NodeCertificate {
    NodeCertificate::issue(authority, node, NOW, Some(NOW.plus(HOUR))).unwrap()
}
