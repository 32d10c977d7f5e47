use std::collections::VecDeque;

use proptest::prelude::*;
use wattle_contracts::id::CellName;
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::{NodeCertificate, UnixMillis};

use super::*;

fn node(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn mesh(byte: u8) -> MeshId {
    MeshId::from_bytes([byte; 32])
}

fn hello() -> Box<Hello> {
    let authority = SigningKey::from_seed([3; 32]).unwrap();
    let certificate = NodeCertificate::issue(&authority, node(1), UnixMillis(5), None).unwrap();
    Box::new(Hello { certificate, cell: CellName::default() })
}

/// Runs a handshake, and returns each side's result and messages. Every certificate is valid.
fn talk(
    ours: MeshId,
    theirs: MeshId,
) -> [(Result<Step, HandshakeError>, Vec<AdmissionMessage>); 2] {
    let mut sides = [
        Admission::new(ConnectionSide::Dialler, ours, node(1), node(2)),
        Admission::new(ConnectionSide::Listener, theirs, node(2), node(1)),
    ];
    let mut said = [Vec::new(), Vec::new()];
    let mut ends = [None, None];
    let mut steps = VecDeque::from([(0, Ok(sides[0].begin()))]);
    while let Some((side, step)) = steps.pop_front() {
        let says = match step {
            Ok(Step::Send(message)) => message,
            Ok(Step::SendCertificate) => AdmissionMessage::Hello(hello()),
            Ok(Step::VerifyCertificate(_)) => {
                steps.push_back((side, sides[side].certificate_verified()));
                continue;
            }
            Ok(Step::SendAccepted) => {
                ends[side] = Some(Ok(Step::SendAccepted));
                AdmissionMessage::Admitted
            }
            Err(why) => {
                ends[side] = Some(Err(why));
                sides[side].refusal_for(why)
            }
            end => {
                ends[side] = Some(end);
                continue;
            }
        };
        said[side].push(says.clone());
        let other = 1 - side;
        steps.push_back((other, sides[other].received(says)));
    }
    let [one, two] = ends.map(Option::unwrap);
    let [by_one, by_two] = said;
    [(one, by_one), (two, by_two)]
}

#[test]
fn two_nodes_of_one_mesh_are_admitted_after_five_messages() {
    let [(dialler, by_dialler), (listener, by_listener)] = talk(mesh(7), mesh(7));
    assert_eq!((dialler, listener), (Ok(Step::SendAccepted), Ok(Step::Accepted)));
    assert!(matches!(
        by_dialler.as_slice(),
        [AdmissionMessage::MeshIdProof(_), AdmissionMessage::Hello(_), AdmissionMessage::Admitted]
    ));
    assert!(matches!(
        by_listener.as_slice(),
        [AdmissionMessage::MeshIdProof(_), AdmissionMessage::Hello(_)]
    ));
}

#[test]
fn nodes_of_different_meshes_each_send_only_a_refusal() {
    let [(dialler, by_dialler), (listener, by_listener)] = talk(mesh(7), mesh(8));
    assert_eq!(dialler, Ok(Step::Rejected(Reason::NotOfThisMesh.to_string())));
    assert_eq!(listener, Err(HandshakeError::UnknownMesh));
    assert!(matches!(by_dialler.as_slice(), [AdmissionMessage::MeshIdProof(_)]));
    assert_eq!(by_listener, [AdmissionMessage::unknown_mesh()]);
}

#[test]
fn a_proof_for_other_nodes_is_refused() {
    let heard = MeshIdProof::new(mesh(7), node(1), node(2));
    // The proof is replayed by another node, replayed to another node, and reflected.
    for (me, them) in [(node(2), node(9)), (node(9), node(1)), (node(1), node(2))] {
        let mut listener = Admission::new(ConnectionSide::Listener, mesh(7), me, them);
        let answer = listener.received(AdmissionMessage::MeshIdProof(heard.clone()));
        assert_eq!(answer, Err(HandshakeError::UnknownMesh), "{me} hears it of {them}");
        assert_eq!(
            listener.refusal_for(HandshakeError::UnknownMesh),
            AdmissionMessage::unknown_mesh()
        );
    }
    let mut dialler = Admission::new(ConnectionSide::Dialler, mesh(7), node(1), node(2));
    assert_eq!(
        dialler.received(AdmissionMessage::MeshIdProof(heard)),
        Err(HandshakeError::UnknownMesh)
    );
}

#[test]
fn a_version_mismatch_is_revealed_only_to_members_and_the_mesh_id_never() {
    for role in [ConnectionSide::Dialler, ConnectionSide::Listener] {
        let mut side = Admission::new(role, mesh(7), node(2), node(1));
        let proof = MeshIdProof { version: 99, ..MeshIdProof::new(mesh(7), node(1), node(2)) };
        let why = side.received(AdmissionMessage::MeshIdProof(proof)).unwrap_err();
        assert_eq!(why, HandshakeError::Version { theirs: 99, ours: NEWEST });
        assert!(why.to_string().contains("it speaks version 99"), "{why}");
        let AdmissionMessage::Refused { reason } = side.refusal_for(why) else {
            panic!("not refused")
        };
        // The text is written from the peer's point of view.
        assert!(reason.contains(&format!("it speaks version {NEWEST}")), "{reason}");
        assert!(reason.contains("this node version 99"), "{reason}");
        assert!(!reason.contains("mesh"), "{reason}");

        let mut unknown_mesh = Admission::new(role, mesh(8), node(2), node(1));
        let proof = MeshIdProof { version: 99, ..MeshIdProof::new(mesh(7), node(1), node(2)) };
        let why = unknown_mesh.received(AdmissionMessage::MeshIdProof(proof)).unwrap_err();
        assert_eq!(unknown_mesh.refusal_for(why), AdmissionMessage::unknown_mesh());
    }
}

#[test]
fn a_compatible_node_is_admitted_before_it_knows_the_version_that_its_mesh_needs() {
    let knows = |role, me, them| Admission::new(role, mesh(7), me, them).needing(NEWEST);
    let fresh = |role, me, them| Admission::new(role, mesh(7), me, them);
    for (dialler, listener) in [
        (
            knows(ConnectionSide::Dialler, node(1), node(2)),
            fresh(ConnectionSide::Listener, node(2), node(1)),
        ),
        (
            fresh(ConnectionSide::Dialler, node(1), node(2)),
            knows(ConnectionSide::Listener, node(2), node(1)),
        ),
    ] {
        let (mut dialler, mut listener) = (dialler, listener);
        let Step::Send(proof) = dialler.begin() else { panic!("it does not knock") };
        let Step::Send(answer) = listener.received(proof).unwrap() else { panic!("no answer") };
        // A node of version 0.1 takes one of the two for a version that it does not speak.
        assert_eq!(dialler.received(answer), Ok(Step::SendCertificate));
    }
}

#[test]
fn a_refusal_never_names_the_mesh_and_reveals_nothing_to_strangers() {
    let mut side = Admission::new(ConnectionSide::Listener, mesh(7), node(2), node(1));
    let (id, number) = (mesh(7).to_string(), mesh(7).to_string().split_off("mesh:".len()));
    let why = format!("the certificate is not signed by {id}, but by authority:{number}");
    assert_eq!(side.refusal(&why), AdmissionMessage::unknown_mesh());
    assert_eq!(side.limit(), MAX_PROOF_BYTES);
    side.received(AdmissionMessage::MeshIdProof(MeshIdProof::new(mesh(7), node(1), node(2))))
        .unwrap();
    assert_eq!(side.limit(), MAX_HELLO_BYTES);
    let reason = "the certificate is not signed by this mesh, but by authority:…".into();
    assert_eq!(side.refusal(&why), AdmissionMessage::Refused { reason });
}

/// Any message that a peer may send, including a valid proof.
fn anything() -> impl Strategy<Value = AdmissionMessage> {
    let good = MeshIdProof::new(mesh(7), node(1), node(2));
    let reflected = MeshIdProof::new(mesh(7), node(2), node(1));
    let strange = MeshIdProof::new(mesh(8), node(1), node(2));
    prop_oneof![
        Just(AdmissionMessage::Admitted),
        Just(AdmissionMessage::Refused { reason: "because".into() }),
        Just(AdmissionMessage::MeshIdProof(good.clone())),
        Just(AdmissionMessage::MeshIdProof(MeshIdProof { version: 99, ..good })),
        Just(AdmissionMessage::MeshIdProof(reflected)),
        Just(AdmissionMessage::MeshIdProof(strange)),
        any::<[u8; 32]>().prop_map(|token| AdmissionMessage::MeshIdProof(MeshIdProof {
            version: VERSION,
            token
        })),
        Just(AdmissionMessage::Hello(hello())),
    ]
}

proptest! {
    #[test]
    fn no_input_gets_data_before_a_valid_proof_or_admission_before_a_certificate(
        is_dialler in any::<bool>(),
        is_good in any::<bool>(),
        said in prop::collection::vec(anything(), 0..8),
    ) {
        let role = if is_dialler { ConnectionSide::Dialler } else { ConnectionSide::Listener };
        let mut side = Admission::new(role, mesh(7), node(2), node(1));
        let (mut proven, mut judged, mut over) = (false, false, false);
        for message in said {
            let is_proof = matches!(&message, AdmissionMessage::MeshIdProof(proof)
                if (VERSION..=NEWEST).contains(&proof.version) && proof.is_of(mesh(7), node(1), node(2)));
            let mut step = side.received(message);
            if over {
                prop_assert_eq!(step, Err(HandshakeError::UnexpectedMessage));
                continue;
            }
            proven |= is_proof;
            if let Ok(Step::VerifyCertificate(_)) = &step {
                prop_assert!(proven);
                if is_good {
                    judged = true;
                    step = side.certificate_verified();
                }
            }
            match &step {
                Ok(Step::Send(_) | Step::SendCertificate) => prop_assert!(proven),
                Ok(Step::SendAccepted | Step::Accepted) => prop_assert!(proven && judged),
                Ok(Step::VerifyCertificate(_)) => prop_assert!(!is_good),
                Ok(Step::Receive) => prop_assert!(false, "it is heard anyway"),
                Ok(Step::Rejected(_)) | Err(_) => {}
            }
            let refusal = side.refusal("of mesh seven");
            prop_assert!(side.knows || refusal == AdmissionMessage::unknown_mesh());
            over = matches!(step, Ok(Step::SendAccepted | Step::Accepted | Step::Rejected(_)) | Err(_));
        }
    }
}
