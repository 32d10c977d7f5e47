//! A malicious member of the mesh: it has valid certificates and speaks the protocol, but sends arbitrary messages.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use wattle_contracts::call::{
    CallError, CallHeader, CallRoute, Encoding, ErrorKind, Relay, Source, TraceContext,
};
use wattle_contracts::id::{Digest, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::RecordKey;
use wattle_contracts::trust::{NodeCertificate, Token};
use wattle_mesh_net::{
    About, ArtifactSource, BodyStream, HostDirectory, LoadedRecords, Mesh, MeshConfig, PeerService,
    RecordStore, Reply, StoreError, WallClock,
};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{TestMesh, TestNode};

/// A bare mesh peer without a daemon.
pub(crate) struct Liar {
    pub(crate) mesh: Mesh,
    pub(crate) key: Arc<SigningKey>,
    pub(crate) decoy: Arc<Decoy>,
}

/// Notes the calls that the liar gets, and answers those for which a test has prepared a reply.
#[derive(Default)]
pub(crate) struct Decoy {
    pub(crate) calls: Mutex<Vec<Arc<CallRoute>>>,
    /// The payload of the reply to each payload.
    pub(crate) replies: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

/// Stores nothing.
struct Nothing;

impl PeerService for Decoy {
    fn call(
        &self,
        _: NodeId,
        header: CallHeader,
        payload: Bytes,
        _: Option<BodyStream>,
    ) -> BoxFuture<'_, Result<Reply, CallError>> {
        self.calls.lock().unwrap().push(header.route);

        let reply = match self.replies.lock().unwrap().get(&*payload) {
            Some(reply) => Ok(Reply::new(Bytes::from(reply.clone()))),
            None => Err(CallError::new(ErrorKind::NotLinked, "there is nothing here")),
        };
        Box::pin(async move { reply })
    }

    fn artifact(&self, _: Digest) -> BoxFuture<'_, Option<ArtifactSource>> {
        Box::pin(async move { None })
    }
}

impl RecordStore for Nothing {
    fn load(&self) -> Result<LoadedRecords, StoreError> {
        Ok(LoadedRecords::default())
    }

    fn persist(&self, _: &[wattle_mesh_core::records::Write]) -> Result<(), StoreError> {
        Ok(())
    }
}

impl Liar {
    /// Joins as a member with valid certificates that calls itself `name`.
    pub(crate) async fn join(mesh: &TestMesh, name: &str, at: &TestNode) -> Self {
        let authority = std::fs::read_to_string(mesh.key()).unwrap();
        let authority = SigningKey::from_text(&authority).unwrap();
        let key = SigningKey::generate().unwrap();
        let node = NodeId::from_bytes(key.public());
        let certificate =
            NodeCertificate::issue(&authority, node, WallClock::default().now(), None).unwrap();
        Self::start(key, certificate, at, |config| {
            config.about.labels.insert("name".into(), name.into());
        })
        .await
    }

    /// Joins by an invitation with these `labels`, which it states unless `alter` changes them.
    pub(crate) async fn invited(
        mesh: &TestMesh,
        labels: &str,
        at: &TestNode,
        alter: impl FnOnce(&mut MeshConfig),
    ) -> Self {
        let token = Token::from_text(&mesh.invite(["--labels", labels]).await.token).unwrap();
        let key = SigningKey::generate().unwrap();
        let invitation = token.invitation.clone();
        let now = WallClock::default().now();
        let certificate =
            NodeCertificate::by_invitation(invitation, &token.key().unwrap(), &key, now).unwrap();
        Self::start(key, certificate, at, |config| {
            config.about.labels.clone_from(&token.invitation.body.labels);
            alter(config);
        })
        .await
    }

    async fn start(
        key: SigningKey,
        certificate: NodeCertificate,
        at: &TestNode,
        alter: impl FnOnce(&mut MeshConfig),
    ) -> Self {
        let key = Arc::new(key);
        let mut config = MeshConfig::new(Arc::clone(&key), certificate);
        config.listen = vec!["/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()];
        config.mdns = false;
        config.host_directory = HostDirectory::Off;
        let addresses = at.nodes().await.get(at.id()).unwrap().addresses.clone();
        let local = addresses.iter().find(|address| address.contains("127.0.0.1"));
        config.join = vec![local.unwrap_or(&addresses[0]).parse().unwrap()];
        config.about = About { version: "0.1.0".into(), ..About::default() };
        alter(&mut config);
        let decoy = Arc::<Decoy>::default();
        let mesh = Mesh::start(config, Arc::new(Nothing), decoy.clone()).await.unwrap();
        Self { mesh, key, decoy }
    }

    pub(crate) fn id(&self) -> String {
        self.mesh.node_id().to_string()
    }

    /// Waits until it is connected to `node`, and has the records of `apps`.
    pub(crate) async fn knows(&self, node: &TestNode, apps: usize) {
        let id: NodeId = node.id().parse().unwrap();
        eventually("the liar has joined", PATIENCE, async || {
            let view = self.mesh.view();
            let connected = view.node(id).is_some_and(|node| node.connected);
            let records = self.mesh.records();
            let known = records.iter().filter(|record| matches!(record.key, RecordKey::App(_)));
            holds(connected && known.count() >= apps, view)
        })
        .await;
    }

    /// Makes a call with an arbitrary source.
    pub(crate) async fn call(
        &self,
        to: &TestNode,
        source: Source,
        (target, contract, function): (&str, &str, &str),
        encoding: Encoding,
        payload: Vec<u8>,
        relay: Option<Relay>,
    ) -> Result<Bytes, CallError> {
        let route = CallRoute {
            source,
            target: target.parse().unwrap(),
            contract: contract.parse().unwrap(),
            function: function.into(),
            encoding,
        };
        let header = CallHeader {
            time_left: Duration::from_secs(20),
            trace: TraceContext::default(),
            route: Arc::new(route),
            hops: 1,
            relay: relay.map(Box::new),
        };
        let to = to.id().parse().unwrap();
        self.mesh.call(to, header, payload.into(), None).await.map(|reply| reply.payload)
    }
}

/// The rule by which a call was refused.
pub(crate) fn rule<T: std::fmt::Debug>(outcome: Result<T, CallError>) -> String {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotAllowed, "{error}");
    let (_, rule) = error.message.rsplit_once("rule: ").unwrap_or_else(|| panic!("{error}"));
    rule.trim_end_matches(')').to_owned()
}
