//! A peer without a valid certificate gets nothing, over either transport.

use std::time::Duration;

use futures::AsyncWriteExt as _;
use wattle_contracts::id::{MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::trust::NodeCertificate;
use wattle_contracts::wire::{self, AdmissionMessage, Hello, MeshIdProof};
use wattle_mesh_net::{Mesh, MeshConfig, WallClock};

use crate::common::raw::{Host, Raw, framed, hear, hello, rest, say};
use crate::common::*;

const DAY: u64 = 24 * 3600 * 1000;

fn now() -> u64 {
    WallClock::default().now().0
}

/// Data that must not be revealed to non-members.
struct Secrets(Vec<Vec<u8>>);

impl Secrets {
    /// Gives a node a description that must stay secret.
    fn of(config: &mut MeshConfig) -> Self {
        let labels = [("cell", "vault"), ("role", "treasury")];
        config.about.labels = labels.map(|(name, is)| (name.to_string(), is.to_string())).into();
        config.about.version = "9.8.7".into();
        let (mesh, certificate) = (config.mesh(), wire::encode(&config.certificate).unwrap());
        let mut secrets: Vec<Vec<u8>> = certificate.windows(16).map(<[u8]>::to_vec).collect();
        secrets.push(mesh.as_bytes().to_vec());
        let id = mesh.to_string();
        let texts = [&id["mesh:".len()..], "vault", "treasury", "9.8.7"];
        secrets.extend(texts.map(|text| text.as_bytes().to_vec()));
        Self(secrets)
    }

    fn are_kept(&self, heard: &[u8]) {
        for secret in &self.0 {
            let tells = heard.windows(secret.len()).any(|part| part == secret);
            let (secret, heard) = (String::from_utf8_lossy(secret), String::from_utf8_lossy(heard));
            assert!(!tells, "{secret:?} is told: {heard:?}");
        }
    }
}

/// Somebody else's mesh.
fn elsewhere() -> MeshId {
    MeshId::from_bytes(Raw::key(50).public())
}

/// Presents `shown` to `mesh` as a peer that knows the mesh id, and expects a refusal for this
/// reason that reveals nothing else.
async fn is_refused(mesh: &Mesh, secrets: &Secrets, shown: Hello, reason: &str) {
    for transport in TRANSPORTS {
        let refused = mesh.metrics().papers_refused;
        let mut raw = Raw::connect_over(transport, 9, mesh).await;
        let (mut stream, answer) = raw.show(mesh.mesh_id(), mesh.node_id(), shown.clone()).await;
        let AdmissionMessage::Refused { reason: given } = &answer else {
            panic!("{answer:?}, where refused was expected: {reason}");
        };
        assert!(given.contains(reason), "{given}");
        secrets.are_kept(&framed(&answer));
        assert_eq!(rest(&mut stream).await, b"", "more than the verdict");
        let _ = stream.close().await;
        raw.until_closed().await;
        eventually("it is counted", || mesh.metrics().papers_refused == refused + 1).await;
        assert!(mesh.view().node(raw.node).is_none());
    }
    assert_eq!(mesh.metrics().connections_opened, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_certificates_are_refused_and_nothing_else_is_exchanged() {
    let world = World::new();
    let mut config = world.with_tcp(1);
    let secrets = Secrets::of(&mut config);
    let mesh = start(config).await;
    let rogue = SigningKey::generate().unwrap();
    let id: NodeId = Raw::id(9);

    let foreign = certificate(&rogue, id, now(), None);
    is_refused(&mesh, &secrets, hello(foreign.clone()), "the certificate is for mesh:").await;

    let mut forged: NodeCertificate = foreign;
    forged.body.mesh = world.mesh();
    is_refused(&mesh, &secrets, hello(forged), "not signed by the authority").await;

    let expired = certificate(&world.authority, id, now() - 2 * DAY, Some(now() - DAY));
    is_refused(&mesh, &secrets, hello(expired), "expired").await;

    let somebodys = certificate(&world.authority, Raw::id(8), now(), None);
    is_refused(&mesh, &secrets, hello(somebodys), "but was presented by").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_gets_the_same_refusal_whatever_it_sends() {
    let world = World::new();
    let mut config = world.with_tcp(1);
    let secrets = Secrets::of(&mut config);
    let mesh = start(config).await;
    let (ours, node, unknown_mesh) = (world.mesh(), mesh.node_id(), Raw::id(9));
    let good = certificate(&world.authority, unknown_mesh, now(), None);
    let proof =
        |mesh, from, to| framed(&AdmissionMessage::MeshIdProof(MeshIdProof::new(mesh, from, to)));
    let refusal = |reason: &str| framed(&AdmissionMessage::Refused { reason: reason.into() });
    let said = [
        ("a knock of another mesh", proof(elsewhere(), unknown_mesh, node)),
        ("what another node said to this one", proof(ours, Raw::id(8), node)),
        ("what was meant for another node", proof(ours, unknown_mesh, Raw::id(8))),
        ("what this node would say", proof(ours, node, unknown_mesh)),
        ("a good certificate", framed(&AdmissionMessage::Hello(Box::new(hello(good.clone()))))),
        ("a bare certificate", framed(&good)),
        ("a verdict", framed(&AdmissionMessage::Admitted)),
        ("a refusal", refusal("because")),
        ("a long refusal", refusal(&"because".repeat(1000))),
        ("rubbish", vec![0xff; 1000]),
    ];
    for ((what, bytes), transport) in said.iter().flat_map(|one| TRANSPORTS.map(|over| (one, over)))
    {
        let refused = mesh.metrics().papers_refused;
        let mut raw = Raw::connect_over(transport, 9, &mesh).await;
        let mut stream = raw.open().await;
        stream.write_all(bytes).await.unwrap();
        stream.flush().await.unwrap();
        let heard = rest(&mut stream).await;
        assert_eq!(heard, framed(&AdmissionMessage::unknown_mesh()), "{what}");
        secrets.are_kept(&heard);
        let _ = stream.close().await;
        raw.until_closed().await;
        eventually(what, || mesh.metrics().papers_refused == refused + 1).await;
    }
    assert_eq!(mesh.metrics().connections_opened, 0);
    assert_eq!(mesh.view().nodes.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_responder_that_does_not_know_the_mesh_never_sees_a_certificate() {
    let world = World::new();
    let mut host = Host::listen(9).await;
    let mut config = world.config(1);
    let secrets = Secrets::of(&mut config);
    config.join = vec![host.address.to_string().parse().unwrap()];
    let mesh = start(config).await;
    let good = certificate(&world.authority, host.node, now(), None);
    for turn in 0..5 {
        let next = tokio::time::timeout(PATIENCE, host.next()).await;
        let (node, connection, mut stream) = next.expect("it does not dial again");
        let AdmissionMessage::MeshIdProof(proof) = hear(&mut stream).await.unwrap() else {
            panic!("it does not knock first");
        };
        assert_eq!(node, mesh.node_id());
        assert!(proof.is_of(world.mesh(), node, host.node));
        secrets.are_kept(&framed(&AdmissionMessage::MeshIdProof(proof.clone())));
        let answer = match turn {
            0 => AdmissionMessage::MeshIdProof(proof),
            1 => AdmissionMessage::MeshIdProof(MeshIdProof::new(elsewhere(), host.node, node)),
            2 => AdmissionMessage::Admitted,
            3 => AdmissionMessage::Hello(Box::new(hello(good.clone()))),
            _ => AdmissionMessage::Refused { reason: "not today".into() },
        };
        say(&mut stream, &answer).await.unwrap();
        let heard = rest(&mut stream).await;
        match answer {
            AdmissionMessage::Refused { .. } => assert_eq!(heard, b""),
            _ => assert_eq!(heard, framed(&AdmissionMessage::unknown_mesh()), "{answer:?}"),
        }
        drop((stream, connection));
    }
    eventually("all is counted", || {
        let metrics = mesh.metrics();
        metrics.papers_refused >= 4 && metrics.refused_by_peers >= 1
    })
    .await;
    let refusals = mesh.refusals();
    let told = refusals.iter().find(|refusal| refusal.reason == "not today");
    assert!(told.is_some_and(|refusal| !refusal.knows_mesh), "{refusals:?}");
    assert_eq!(mesh.metrics().connections_opened, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_knows_the_mesh_learns_of_a_version_mismatch() {
    let world = World::new();
    let mut config = world.with_tcp(1);
    let secrets = Secrets::of(&mut config);
    let mesh = start(config).await;
    for transport in TRANSPORTS {
        let mut raw = Raw::connect_over(transport, 9, &mesh).await;
        let mut stream = raw.open().await;
        let proof = MeshIdProof::new(world.mesh(), raw.node, mesh.node_id());
        say(&mut stream, &AdmissionMessage::MeshIdProof(MeshIdProof { version: 99, ..proof }))
            .await
            .unwrap();
        let answer: AdmissionMessage = hear(&mut stream).await.unwrap();
        let AdmissionMessage::Refused { reason } = &answer else { panic!("{answer:?}") };
        assert!(reason.contains("version 99"), "{reason}");
        assert!(reason.contains(&format!("version {}", wire::NEWEST)), "{reason}");
        secrets.are_kept(&framed(&answer));
        assert_eq!(rest(&mut stream).await, b"");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_stream_before_the_certificate_ends_the_connection() {
    let world = World::new();
    let mut config = world.config(1);
    // Make sure that the connection is not closed by the timeout.
    config.timing.admission = 4 * PATIENCE;
    let mesh = start(config).await;
    let mut raw = Raw::connect(9, &mesh).await;
    let mut stream = raw.open().await;
    let proof = MeshIdProof::new(world.mesh(), raw.node, mesh.node_id());
    say(&mut stream, &AdmissionMessage::MeshIdProof(proof)).await.unwrap();
    let answer: AdmissionMessage = hear(&mut stream).await.unwrap();
    assert!(matches!(answer, AdmissionMessage::MeshIdProof(_)), "{answer:?}");
    let mut another = raw.open().await;
    another.write_all(b"?").await.unwrap();
    another.flush().await.unwrap();
    let closed = tokio::time::timeout(PATIENCE, raw.until_closed()).await;
    closed.expect("the connection still stands");
    eventually("it is counted", || mesh.metrics().admissions_failed == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_or_silence_before_admission_closes_the_connection_soon() {
    let world = World::new();
    let mut config = world.with_tcp(1);
    config.timing.admission = Duration::from_millis(300);
    let mesh = start(config).await;

    for transport in TRANSPORTS {
        let mut rubbish = Raw::connect_over(transport, 9, &mesh).await;
        let mut stream = rubbish.open().await;
        stream.write_all(&[0xff; 1000]).await.unwrap();
        stream.flush().await.unwrap();
        assert!(matches!(hear(&mut stream).await.unwrap(), AdmissionMessage::Refused { .. }));
        let _ = stream.close().await;
        rubbish.until_closed().await;

        let mut silent = Raw::connect_over(transport, 8, &mesh).await;
        let ended = tokio::time::timeout(Duration::from_secs(5), silent.until_closed()).await;
        ended.expect("the silent one is still there");
    }
    eventually("it is counted", || mesh.metrics().papers_refused == 2).await;
    eventually("so is the silent one", || mesh.metrics().admissions_failed == 2).await;
    assert_eq!(mesh.view().nodes.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn good_certificates_are_enough() {
    let world = World::new();
    let mesh = start(world.with_tcp(1)).await;
    let mut admitted = Vec::new();
    for (number, transport) in (8..).zip(TRANSPORTS) {
        let certificate = certificate(&world.authority, Raw::id(number), now(), None);
        admitted.push(Raw::admitted_over(transport, number, &mesh, certificate).await);
    }
    eventually("each is a connection", || mesh.metrics().connections_opened == 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_two_meshes_stay_apart_and_both_know_why() {
    let (world, elsewhere) = (World::new(), World::new());
    let one = start(world.config(1)).await;
    let two = start(elsewhere.joining(2, &one)).await;
    eventually("both have counted it", || {
        one.metrics().papers_refused > 0 && two.metrics().refused_by_peers > 0
    })
    .await;
    assert_eq!(one.view().nodes.len(), 1);
    assert_eq!(two.view().nodes.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dialler_is_as_strict_as_a_listener() {
    let world = World::new();
    let mut config = world.config(1);
    config.certificate = certificate(&world.authority, config.node(), now(), Some(now() + DAY));
    let one = start(config).await;
    // By this node's clock, the other's certificate has expired.
    let mut config = world.joining(2, &one);
    config.clock = WallClock { ahead_millis: 2 * DAY as i64 };
    let two = start(config).await;
    eventually("both have counted it", || {
        two.metrics().papers_refused > 0 && one.metrics().refused_by_peers > 0
    })
    .await;
    assert_eq!(one.view().nodes.len(), 1);
    assert_eq!(one.metrics().connections_opened, 0);
}
