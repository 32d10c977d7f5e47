//! Admission: certificates, their invitations, and the handshake that carries them.

use std::time::Duration;

use wattle_contracts::id::{CellName, InviteKey, Labels, MeshId, NodeId};
use wattle_contracts::trust::{
    Authority, Invitation, InvitationBody, Invited, KeyRotationChain, NodeCertificate,
    NodeCertificateBody, UnixMillis,
};
use wattle_contracts::wire::{self, AdmissionMessage, Hello, MAX_HELLO_BYTES, MeshIdProof};

use super::written::same_again;
use super::{authority, flipped, invited, member, mesh, node};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

/// A valid certificate was signed by the authority or by the key of one of its invitations. No
/// other text or bytes are accepted, and a handshake message survives a round trip.
pub fn holds(data: &[u8]) {
    if let Some(certificate) = same_again::<NodeCertificate>(data) {
        is_issued(&certificate);
        let text = certificate.to_text().unwrap();
        assert_eq!(NodeCertificate::from_text(&text).as_ref(), Ok(&certificate));
    }
    let text = format!("wattle-paper:{}", bs58::encode(data).with_check().into_string());
    assert_eq!(NodeCertificate::from_text(&text).ok(), wire::decode::<NodeCertificate>(data).ok());
    if let Ok(text) = str::from_utf8(data) {
        NodeCertificate::from_text(text).iter().for_each(is_issued);
    }
    if data.len() <= MAX_HELLO_BYTES {
        match same_again::<AdmissionMessage>(data) {
            Some(AdmissionMessage::Hello(hello)) => is_issued(&hello.certificate),
            Some(AdmissionMessage::MeshIdProof(proof)) => is_bound_to_nodes(&proof),
            Some(AdmissionMessage::Admitted | AdmissionMessage::Refused { .. }) | None => {}
        }
    }
    issued(data);
}

/// A mesh id proof is valid only for the sender and receiver that it was made for.
fn is_bound_to_nodes(proof: &MeshIdProof) {
    let stranger = NodeId::from_bytes([8; 32]);
    for (from, to) in [(node(), stranger), (stranger, node())] {
        let made = MeshIdProof::new(mesh(), from, to);
        assert!(made.is_of(mesh(), from, to) && !made.is_of(mesh(), to, from));
        assert_eq!(proof.is_of(mesh(), from, to), proof.token == made.token);
    }
}

fn is_issued(certificate: &NodeCertificate) {
    let NodeCertificateBody { node: bearer, issued, expires, .. } = certificate.body;
    // Neither a foreign certificate nor an extreme time may cause a panic.
    let _ = certificate.check_time(NOW);
    let _ = certificate.verify(certificate.body.mesh, bearer, UnixMillis(u64::MAX));
    if certificate.prove(mesh(), bearer).is_err() {
        return;
    }
    // It must be signed by the authority's first key or by the rotated one.
    let first = Authority::first(authority());
    let by =
        if certificate.chains().all(KeyRotationChain::is_empty) { first } else { super::rotated() };
    let own = match &certificate.invitation {
        None => NodeCertificate::issue_again(&by, certificate, issued, expires),
        Some(invitation) => {
            let own = Invitation::sign(&by, invitation.body.clone());
            assert_eq!(own.as_ref(), Ok(&**invitation));
            assert_eq!(invitation.body.key.as_bytes(), &invited().public());
            NodeCertificate::by_invitation(own.unwrap(), &invited(), &member(), issued)
        }
    };
    assert_eq!(own.as_ref(), Ok(certificate));
    assert!(certificate.prove(mesh(), NodeId::from_bytes([8; 32])).is_err());
    assert!(certificate.prove(MeshId::from_bytes([8; 32]), bearer).is_err());
}

/// Issues the certificates that the input describes, if they are valid, and checks that flipping
/// one bit invalidates them.
fn issued(data: &[u8]) {
    let Ok(body) = wire::decode::<InvitationBody>(data) else { return };
    let (issued, expires) = (body.issued, body.expires);
    let key = InviteKey::from_bytes(invited().public());
    let body = InvitationBody { mesh: mesh(), key, ..body };
    let mut certificates =
        vec![NodeCertificate::issue(&authority(), node(), issued, Some(expires)).unwrap()];
    if let Ok(invitation) = Invitation::sign(&authority(), body) {
        invitation.verify(mesh()).unwrap();
        certificates.push(
            NodeCertificate::by_invitation(invitation, &invited(), &member(), issued).unwrap(),
        );
    }
    for certificate in certificates {
        let _ = certificate.check_time(expires);
        let _ = certificate.check_time(UnixMillis(issued.0 / 2));
        let good = certificate.prove(mesh(), node());
        let is_by_authority = certificate.invitation.is_none();
        assert!(good.is_ok() || !is_by_authority, "{good:?}");
        let bytes = wire::encode(&certificate).unwrap();
        match wire::decode::<NodeCertificate>(&flipped(&bytes, data)) {
            Ok(changed) if changed != certificate => {
                assert!(changed.prove(mesh(), node()).is_err())
            }
            _ => {}
        }
    }
}

/// Sample invitation bodies.
pub fn invitations() -> Vec<InvitationBody> {
    let body = InvitationBody {
        mesh: mesh(),
        key: InviteKey::from_bytes(invited().public()),
        invited: Invited::Node,
        labels: Labels::from([("role".into(), "store".into())]),
        uses: 3,
        issued: NOW,
        expires: NOW.plus(Duration::from_secs(3600)),
        certificate_lifetime: Some(Duration::from_secs(86_400)),
    };
    let apps = ["shop".parse().unwrap(), "till".parse().unwrap()].into();
    let operator = InvitationBody {
        invited: Invited::Operator(apps),
        labels: Labels::new(),
        certificate_lifetime: None,
        ..body.clone()
    };
    vec![InvitationBody { certificate_lifetime: None, ..body.clone() }, body, operator]
}

/// Valid certificates.
pub fn certificates() -> Vec<NodeCertificate> {
    let invitation = Invitation::sign(&authority(), invitations().remove(1)).unwrap();
    let came = NodeCertificate::by_invitation(invitation, &invited(), &member(), NOW).unwrap();
    vec![
        NodeCertificate::issue(&authority(), node(), NOW, None).unwrap(),
        NodeCertificate::issue(&authority(), node(), NOW, Some(UnixMillis(u64::MAX))).unwrap(),
        NodeCertificate::issue_again(&authority(), &came, NOW, None).unwrap(),
        came,
        NodeCertificate::issue(&super::rotated(), node(), NOW, None).unwrap(),
    ]
}

pub fn seeds() -> Vec<Vec<u8>> {
    let hello = |certificate: NodeCertificate| {
        AdmissionMessage::Hello(Box::new(Hello { certificate, cell: CellName::default() }))
    };
    let mut seeds = Vec::new();
    seeds.extend(certificates().iter().map(|certificate| wire::encode(certificate).unwrap()));
    seeds.extend(
        certificates().iter().map(|certificate| certificate.to_text().unwrap().into_bytes()),
    );
    seeds.extend(
        certificates().into_iter().map(|certificate| wire::encode(&hello(certificate)).unwrap()),
    );
    seeds.extend(invitations().iter().map(|body| wire::encode(body).unwrap()));
    let knock = MeshIdProof::new(mesh(), node(), NodeId::from_bytes([8; 32]));
    let said = [
        AdmissionMessage::MeshIdProof(knock),
        AdmissionMessage::Admitted,
        AdmissionMessage::unknown_mesh(),
    ];
    seeds.extend(said.iter().map(|said| wire::encode(said).unwrap()));
    seeds
}
