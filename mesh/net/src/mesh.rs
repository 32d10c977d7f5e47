//! The handle through which the layers above use the mesh.

mod lines;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use libp2p::Multiaddr;
use tokio::sync::{mpsc, oneshot, watch};
use wattle_contracts::audit::Head;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::call::{CallError, CallHeader, ErrorKind, Source};
use wattle_contracts::control::{Control, RecordMessage};
use wattle_contracts::id::{Digest, MeshId, NodeId};
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{CausalContext, Record, RecordBody, RecordKey};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_contracts::wire::WireError;
use wattle_mesh_core::backlog::Backlogs;
use wattle_mesh_core::clock::{AgreedTime, WrongClock};
use wattle_mesh_core::drain::{Drain, DrainStep};
use wattle_mesh_core::node::SplitCell;
use wattle_mesh_core::outcomes::FailingHandlers;
use wattle_mesh_core::pacer::Pacing;
use wattle_mesh_core::problems::Conditions;
use wattle_mesh_core::records::RecordRefusal;
use wattle_mesh_core::replicator::Host as _;
use wattle_mesh_core::rights::Rights;
use wattle_mesh_core::roster::Roster;
use wattle_mesh_core::routing::relay::from_relay;
use wattle_mesh_core::time::Time;
use wattle_mesh_core::timers::TimerNotes;
use wattle_mesh_core::transfers::{TransferKey, TransferProgress};

use super::artifact::{Artifact, ArtifactClaim, ArtifactExchange, WantedArtifact};
use super::body::BodyStream;
use super::bulk::{BulkPermit, Pacers};
use super::config::{MeshConfig, Timing, WallClock};
use super::discovery::JoinTarget;
use super::driver::{self, Command, PeerTimes};
use super::error::{FetchError, MeshError, PutError, SayError};
use super::gossip::StatementPublisher;
use super::line::Lines;
use super::member_registry::MemberRegistry;
use super::metrics::{Metrics, MetricsSnapshot};
use super::peers::{PeerRoute, Peers};
use super::progress::{TransferHandle, TransferRegistry};
use super::records::{Put, RecordSnapshot};
use super::refusals::{AdmissionRefusal, Refusals};
use super::relay::Relays;
use super::service::{PeerService, RecordStore, Reply};
use super::statement::{About, AboutStatement, Load, Runs, Topic};
use super::tcp::Dialler;
use super::view::{NodeView, View};

/// Timeout for dialling a node to fetch an artifact.
const DIAL_FOR_ARTIFACT: Duration = Duration::from_secs(5);

/// Maximum wait for a member that has just joined to report its version, and the interval at which
/// that is checked.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_REPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Age up to which a membership record shows that its node has just joined.
const NEW_MEMBER_TIME: Duration = Duration::from_secs(30);

/// A running mesh node. Cheap to clone. The node stops when the last clone is dropped.
#[derive(Clone)]
pub struct Mesh {
    pub(super) inner: Arc<Inner>,
}

/// The state shared by all clones of the handle.
pub(super) struct Inner {
    pub(super) node: NodeId,
    pub(super) mesh: MeshId,
    pub(super) timing: Timing,
    pub(super) peers: Arc<Peers>,
    pub(super) join: Vec<JoinTarget>,
    pub(super) lines: Arc<Lines>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) service: Arc<dyn PeerService>,
    pub(super) relays: Arc<Relays>,
    pub(super) publisher: Arc<StatementPublisher>,
    pub(super) commands: mpsc::Sender<Command>,
    pub(super) puts: mpsc::Sender<Put>,
    pub(super) about: Arc<watch::Sender<AboutStatement>>,
    pub(super) listening: watch::Receiver<Vec<Multiaddr>>,
    pub(super) view: watch::Receiver<Arc<View>>,
    pub(super) wrong_clock: watch::Receiver<Option<WrongClock>>,
    pub(super) peer_times: watch::Receiver<PeerTimes>,
    pub(super) records: watch::Receiver<Arc<RecordSnapshot>>,
    pub(super) leaving: AtomicBool,
    pub(super) transfers: Arc<TransferRegistry>,
    pub(super) registry: Arc<MemberRegistry>,
    pub(super) dialler: Arc<Dialler>,
    pub(super) refusals: Arc<Refusals>,
    pub(super) artifacts: Arc<ArtifactExchange>,
    pub(super) pacers: Arc<Pacers>,
    pub(super) split_cells: watch::Receiver<Vec<SplitCell>>,
}

impl Mesh {
    /// Joins the mesh: loads the records, listens, and starts discovery. Returns once the node is listening.
    pub async fn start(
        config: MeshConfig,
        store: Arc<dyn RecordStore>,
        service: Arc<dyn PeerService>,
    ) -> Result<Self, MeshError> {
        let inner = driver::start(config, store, service).await?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// This node's id.
    pub fn node_id(&self) -> NodeId {
        self.inner.node
    }

    /// This node's key.
    pub(super) fn key(&self) -> &SigningKey {
        self.inner.publisher.key()
    }

    /// The id of the mesh.
    pub fn mesh_id(&self) -> MeshId {
        self.inner.mesh
    }

    /// The addresses that this node listens on.
    pub fn listen_addresses(&self) -> Vec<Multiaddr> {
        self.inner.listening.borrow().clone()
    }

    /// Compares `wall` with the clocks of those `peers` that are connected, or were the last to be.
    pub fn agreed_time(&self, wall: UnixMillis, peers: &[NodeId]) -> AgreedTime {
        self.inner.peer_times.borrow().agreed(wall, peers)
    }

    /// Evidence that this machine's clock is wrong, if there is any.
    pub fn wrong_clock(&self) -> Option<WrongClock> {
        *self.inner.wrong_clock.borrow()
    }

    /// Calls a component or provider on node `to`. Local calls bypass the network, and calls to a
    /// node that is not directly reachable are relayed by a common neighbour. Dropping the future
    /// cancels the call and stops the callee. Completes within `header.time_left`.
    pub async fn call(
        &self,
        to: NodeId,
        header: CallHeader,
        payload: Bytes,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        self.call_made(to, header, |_| Ok(payload), body).await
    }

    /// Like [`Mesh::call`], but builds the payload once it is known whether the call is relayed.
    pub(super) async fn call_made(
        &self,
        to: NodeId,
        header: CallHeader,
        payload: impl FnOnce(bool) -> Result<Bytes, WireError>,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let outcome = self.call_uncounted(to, header, payload, body).await;
        let kind = outcome.as_ref().map(|_| ()).map_err(|error| error.kind);
        self.inner.metrics.calls_out.count(kind);
        outcome
    }

    async fn call_uncounted(
        &self,
        to: NodeId,
        mut header: CallHeader,
        payload: impl FnOnce(bool) -> Result<Bytes, WireError>,
        body: Option<BodyStream>,
    ) -> Result<Reply, CallError> {
        let unwritable = |error: WireError| CallError::new(ErrorKind::Internal, error.to_string());
        if to == self.inner.node {
            let time_left = header.time_left;
            let payload = payload(false).map_err(unwritable)?;
            let work = self.inner.service.call(to, header, payload, body);
            return Box::pin(tokio::time::timeout(time_left, work)).await.unwrap_or_else(|_| {
                let text = format!("the call timed out after {time_left:?}");
                Err(CallError::new(ErrorKind::Deadline, text))
            });
        }
        if self.is_leaving() {
            return Err(CallError::unprocessed(
                ErrorKind::Unreachable,
                "this node is shutting down",
            ));
        }
        // An operator may query every node, which is no reason to connect to all of them.
        let contract = &header.route.contract;
        let is_question = matches!(header.route.source, Source::Operator)
            && (contract.namespace(), contract.package()) == ("wattle", "node");
        let known = if is_question { self.inner.peers.route(to) } else { None };
        let route = match known.or_else(|| self.inner.peers.route_for_call(to)) {
            Some(route) => route,
            None => {
                let asked = Instant::now();
                let patience = header.time_left.min(self.timeout(to, self.inner.timing.dial_wait));
                let route = Box::pin(self.inner.peers.route_soon(to, patience)).await;
                header.time_left = header.time_left.saturating_sub(asked.elapsed());
                route.ok_or_else(|| {
                    let text = format!("there is no connection to {to}; the call was not begun");
                    CallError::unprocessed(ErrorKind::Unreachable, text)
                })?
            }
        };
        let route = match route {
            PeerRoute::Direct(_) => route,
            PeerRoute::Through(_) => {
                let trusted = self.inner.peers.trusted(route, &self.rights(), [self.node_id(), to]);
                trusted.ok_or_else(|| {
                    let text = format!("no central site relays to {to}; the call was not begun");
                    CallError::unprocessed(ErrorKind::Unreachable, text)
                })?
            }
        };
        let (link, payload) = match route {
            PeerRoute::Direct(link) => (link, payload(false).map_err(unwritable)?),
            PeerRoute::Through(link) => {
                header.relay = Some(Box::new(self.inner.relays.first(to)));
                let payload = payload(true).map_err(unwritable)?;
                self.inner.relays.prove(&mut header, &payload).map_err(unwritable)?;
                let outcome = link.call(header, payload, body).await;
                return outcome.map_err(|error| from_relay(error, to));
            }
        };
        link.call(header, payload, body).await
    }

    /// Waits until more bulk bytes may travel to or from `peer` without delaying calls. For a transfer that has one
    /// request in flight at a time.
    pub async fn bulk(&self, peer: NodeId) -> BulkPermit {
        self.inner.pacers.of(peer).permit(Pacing::StopAndWait).await
    }

    /// Like [`Mesh::bulk`], for a transfer that asks for the next permit while earlier ones are in flight. Only such a
    /// transfer fills a line with a long round trip.
    pub async fn bulk_pipelined(&self, peer: NodeId) -> BulkPermit {
        self.inner.pacers.of(peer).permit(Pacing::Pipelined).await
    }

    /// Requests an artifact from node `from`, through a common neighbour if necessary.
    pub async fn fetch_artifact(
        &self,
        from: NodeId,
        wanted: &WantedArtifact,
    ) -> Result<Artifact, FetchError> {
        if let Some(PeerRoute::Through(link)) = self.inner.peers.route(from) {
            match self.inner.artifacts.request(link.peer(), from, wanted).await {
                // A bridge of an older release forwards only to the nodes that it is connected to.
                Err(FetchError::Unreachable(_)) => {}
                outcome => return outcome,
            }
        }
        // A node of another cell must be connected first.
        let _ = self.inner.peers.link_soon(from, self.timeout(from, DIAL_FOR_ARTIFACT)).await;
        self.inner.artifacts.request(from, from, wanted).await
    }

    /// Registers this node's intent to fetch an artifact, once no other task of it does.
    pub async fn claim_artifact(&self, digest: Digest) -> ArtifactClaim {
        self.inner.artifacts.fetches.claim(digest).await
    }

    /// Registers an attempt at a transfer of `total` bytes (0 if unknown) from or to `peer`.
    pub fn begin_transfer(&self, what: TransferKey, peer: NodeId, total: u64) -> TransferHandle {
        self.inner.transfers.begin(what, peer, total)
    }

    /// The transfers in progress.
    pub fn transfers(&self) -> Vec<TransferProgress> {
        self.inner.transfers.all()
    }

    /// The current view of all nodes. It has no other node whose revocation this one has stored.
    pub fn view(&self) -> Arc<View> {
        self.inner.view.borrow().clone()
    }

    /// Subscribes to changes of the view.
    pub fn watch_view(&self) -> watch::Receiver<Arc<View>> {
        self.inner.view.clone()
    }

    /// The other cells that consist of two parts which don't reach each other.
    pub fn split_cells(&self) -> Vec<SplitCell> {
        self.inner.split_cells.borrow().clone()
    }

    /// Publishes the backlog of this node's outbox.
    pub(super) async fn say_backlog(&self, backlogs: Backlogs) {
        // This only fails if the node has stopped.
        let _ = self.inner.commands.send(Command::Backlog(backlogs)).await;
    }

    /// Publishes the handlers that fail on this node.
    pub async fn say_failing_handlers(&self, handlers: FailingHandlers) {
        // This only fails if the node has stopped.
        let _ = self.inner.commands.send(Command::Failing(handlers)).await;
    }

    /// Sends `peer` a message that bypasses this node's own records and their checks. Tests of the receiver's checks use it.
    #[doc(hidden)]
    pub fn send_record_message(&self, peer: NodeId, message: RecordMessage) {
        self.inner.peers.tell(peer, Control::Records(message));
    }

    /// Publishes the conditions that this node has noticed about itself.
    pub async fn say_conditions(&self, conditions: Conditions) {
        // This only fails if the node has stopped.
        let _ = self.inner.commands.send(Command::Conditions(conditions)).await;
    }

    /// Announces that this node reads the protocol `version`.
    pub async fn say_reads(&self, version: u16) {
        self.inner.registry.set_own_reads(version);
        // This only fails if the node has stopped.
        let _ = self.inner.commands.send(Command::ReadsChanged).await;
    }

    /// Publishes this node's description.
    pub fn say_about(&self, about: About) -> Result<(), SayError> {
        let statement =
            AboutStatement { about: about.clone(), ..self.inner.about.borrow().clone() };
        // The driver publishes it, because only the driver knows the addresses. Sign it here too,
        // so that the caller gets an error if it is too long.
        self.inner.publisher.sign(Topic::About, &statement).map_err(SayError::too_long)?;
        self.inner.about.send_modify(|statement| statement.about = about);
        Ok(())
    }

    /// Publishes what this node runs and holds.
    pub fn say_runs(&self, runs: &Runs) -> Result<(), SayError> {
        self.say(Topic::Runs, runs)
    }

    /// Publishes this node's load.
    pub fn say_load(&self, load: &Load) -> Result<(), SayError> {
        self.say(Topic::Load, load)
    }

    /// Publishes the head of this node's audit log, so that other nodes can detect truncation.
    pub fn say_audit(&self, head: &Head) -> Result<(), SayError> {
        self.say(Topic::Audit, head)
    }

    /// Publishes the notes on this node's timers. It waits for a busy driver, since a successor must not miss them.
    pub async fn say_timers(&self, notes: &TimerNotes) -> Result<(), SayError> {
        let said = self.inner.publisher.sign(Topic::Timers, notes).map_err(SayError::too_long)?;
        let command = Command::Publish(Box::new(said));
        self.inner.commands.send(command).await.map_err(|_| SayError::Busy)
    }

    fn say<T: serde::Serialize>(&self, topic: Topic, statement: &T) -> Result<(), SayError> {
        let said = self.inner.publisher.sign(topic, statement).map_err(SayError::too_long)?;
        let command = Command::Publish(Box::new(said));
        self.inner.commands.try_send(command).map_err(|_| SayError::Busy)
    }

    /// Writes a record: signs it as the newest version of its key, persists it, and replicates it.
    /// On return it is durable on this node. Other nodes receive it shortly, or when they
    /// reconnect.
    pub async fn put_record(&self, key: RecordKey, body: RecordBody) -> Result<Record, PutError> {
        let (answer, done) = oneshot::channel();
        let put = Put::Sign { key, body, answer };
        self.inner.puts.send(put).await.map_err(|_| PutError::Stopped)?;
        done.await.map_err(|_| PutError::Stopped)?
    }

    /// Accepts a record from another signer, such as an operator who uses this node.
    pub async fn take_record(&self, record: Record) -> Result<Record, PutError> {
        let (answer, done) = oneshot::channel();
        let put = Put::Take { record: Box::new(record), answer };
        self.inner.puts.send(put).await.map_err(|_| PutError::Stopped)?;
        done.await.map_err(|_| PutError::Stopped)?
    }

    /// Accepts the records of a bundle in one write, and returns the reasons for the refused ones once the view shows the others.
    pub async fn import_records(
        &self,
        records: RecordBatch,
    ) -> Result<Vec<RecordRefusal>, PutError> {
        let (answer, done) = oneshot::channel();
        self.inner
            .puts
            .send(Put::Import { records, answer })
            .await
            .map_err(|_| PutError::Stopped)?;
        let refusals = done.await.map_err(|_| PutError::Stopped)??;
        let (answer, done) = oneshot::channel();
        self.inner.commands.send(Command::CatchUp(answer)).await.map_err(|_| PutError::Stopped)?;
        done.await.map(|()| refusals).map_err(|_| PutError::Stopped)
    }

    /// The causal context for the next record of `key`, for an operator who signs it.
    pub async fn causal_context(&self, key: RecordKey) -> Result<CausalContext, PutError> {
        let (answer, done) = oneshot::channel();
        let put = Put::CausalContext { key, answer };
        self.inner.puts.send(put).await.map_err(|_| PutError::Stopped)?;
        done.await.map_err(|_| PutError::Stopped)
    }

    /// The write permissions and memberships according to this node's current records.
    pub fn rights(&self) -> Arc<Rights> {
        self.inner.registry.rights()
    }

    /// The protocol version that a node needs in order to read this mesh's records.
    pub fn needs(&self) -> u16 {
        self.inner.registry.needs()
    }

    /// The members that are too old for records that need this protocol version, and so block them.
    pub fn behind(&self, version: u16, now: UnixMillis) -> Vec<NodeId> {
        let registry = &self.inner.registry;
        if registry.needs() >= version {
            // Older nodes can no longer join.
            Vec::new()
        } else {
            registry.behind(version, now)
        }
    }

    /// Like [`Mesh::behind`], but first waits a few seconds for members that have just joined and
    /// have not reported their version yet.
    pub async fn behind_once_reported(&self, version: u16) -> Vec<NodeId> {
        let begun = Instant::now();
        loop {
            let now = WallClock::default().now();
            let (behind, view, records) = (self.behind(version, now), self.view(), self.records());
            let is_new = |node| {
                let record = records.get(&RecordKey::Membership(self.first(node)));
                record.is_none_or(|record| now <= record.version.at.written().plus(NEW_MEMBER_TIME))
            };
            let is_awaited = |node: &NodeId| {
                let is_reachable = view.node(*node).is_some_and(NodeView::is_reachable);
                !self.inner.registry.has_reported(*node)
                    && (is_reachable || is_new(*node) || is_new(self.inner.node))
            };
            if !behind.iter().any(is_awaited)
                || begun.elapsed() >= self.longest_timeout(FIRST_REPORT_TIMEOUT)
            {
                return behind;
            }
            tokio::time::sleep(FIRST_REPORT_POLL_INTERVAL).await;
        }
    }

    /// Waits a few seconds for those of `nodes` that are reachable and whose version is not known yet.
    pub async fn await_versions(&self, nodes: &[NodeId]) {
        let begun = Instant::now();
        let is_pending = || {
            let view = self.view();
            let mut known = nodes.iter().filter_map(|node| view.node(self.present(*node)));
            known.any(|node| node.is_reachable() && !node.has_known_version())
        };
        while is_pending() && begun.elapsed() < self.longest_timeout(FIRST_REPORT_TIMEOUT) {
            tokio::time::sleep(FIRST_REPORT_POLL_INTERVAL).await;
        }
    }

    /// The current id of a node, following key rotations.
    pub fn present(&self, node: NodeId) -> NodeId {
        self.inner.registry.rights().present(node)
    }

    /// The original id of a node, before any key rotation.
    pub fn first(&self, node: NodeId) -> NodeId {
        self.inner.registry.first(node)
    }

    /// The effective certificate of a node, as far as this node knows.
    pub fn certificate(&self, node: NodeId) -> Option<NodeCertificate> {
        self.inner.registry.certificate(node)
    }

    /// The effective certificates of all known members at `now`: recorded members and this node's peers.
    pub fn certificates(&self, now: UnixMillis) -> Vec<NodeCertificate> {
        self.inner.registry.certificates(now)
    }

    /// All known members at `now`, reachable or not, including this node and those in their grace period.
    pub fn members(&self, now: UnixMillis) -> Vec<NodeId> {
        self.inner.registry.members(now)
    }

    /// Subscribes to renewals of this node's certificate.
    pub fn watch_certificate(&self) -> watch::Receiver<NodeCertificate> {
        self.inner.registry.watch_own()
    }

    /// The sites and members of the mesh, reachable or not. It is computed from all records on each call.
    pub fn roster(&self) -> Roster {
        let view = self.view();
        let rights = self.rights();
        let descriptions = self.inner.registry.descriptions().clone();
        let described = descriptions
            .iter()
            .filter(|(node, _)| rights.is_recorded(*node) || view.node(*node).is_some())
            .map(|(node, description)| (node, description.clone()));
        Roster::of(self.records().iter(), &rights, described)
    }

    /// The newest protocol version that `node` has reported, if this node remembers one.
    pub fn reported_version(&self, node: NodeId) -> Option<u16> {
        let registry = &self.inner.registry;
        registry.has_reported(node).then(|| registry.reads(node))
    }

    /// Every record that this node holds now.
    pub fn records(&self) -> Arc<RecordSnapshot> {
        self.inner.records.borrow().clone()
    }

    /// Subscribes to changes of the records.
    pub fn watch_records(&self) -> watch::Receiver<Arc<RecordSnapshot>> {
        self.inner.records.clone()
    }

    /// Waits at most `patience` while this node is new at its site, and its peers may have records that it lacks. Returns
    /// those that still may.
    pub async fn fetch_records(&self, patience: Duration) -> Vec<NodeId> {
        let mut records = self.watch_records();
        let mut peers = self.inner.peers.watch();
        let fetched = async {
            while !self.unfetched_peers().is_empty() {
                tokio::select! {
                    Ok(()) = records.changed() => {}
                    Ok(()) = peers.changed() => {}
                    else => break,
                }
            }
        };
        _ = tokio::time::timeout(patience, fetched).await;
        self.unfetched_peers()
    }

    /// The table of peers is ahead of the snapshot, so one that has just connected is among them.
    fn unfetched_peers(&self) -> Vec<NodeId> {
        let records = self.records();
        let Some(wait) = records.site_wait() else { return Vec::new() };
        // A peer of another cell is connected for a moment before records are exchanged with it.
        if wait.exhausted_peers.is_empty() {
            return self.inner.peers.connected();
        }

        let peers = self.inner.peers.for_records().into_iter().map(|(peer, _)| peer);
        peers.filter(|peer| !wait.exhausted_peers.contains(peer)).collect()
    }

    /// The peers that refuse to admit this node, with their reasons.
    pub fn refusals(&self) -> Vec<AdmissionRefusal> {
        self.inner.refusals.all()
    }

    /// The counters.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.inner.metrics.snapshot()
    }

    /// Whether this node has drained its calls and is about to close. New work must not be started.
    pub fn is_leaving(&self) -> bool {
        self.inner.leaving.load(Ordering::Relaxed)
    }

    /// Leaves gracefully: asks peers to stop calling, waits at most `drain` for in-flight calls,
    /// sends the leave message and closes.
    pub async fn leave(&self, drain: Duration) {
        let mut machine = Drain::new(self.view().nodes.values().filter_map(|node| node.rtt));
        let begun = Instant::now();
        let idle = async {
            loop {
                let (answer, links) = oneshot::channel();
                let _ = self.inner.commands.send(Command::Drain(answer)).await;
                let links = links.await.unwrap_or_default();
                let busy = links.iter().map(|(id, link)| (*id, link.is_open() && !link.is_idle()));
                let step = machine.next(Time::since_start(begun.elapsed()), busy);
                let DrainStep::Wait { ask, until } = step else { return };
                ask.iter().filter_map(|id| links.get(id)).for_each(|link| link.drain());
                tokio::time::sleep(until.elapsed().saturating_sub(begun.elapsed())).await;
            }
        };
        if tokio::time::timeout(drain, idle).await.is_err() {
            tracing::warn!(?drain, "calls are still in flight; leaving anyway");
        }
        // Set only now, because in-flight calls may need other nodes.
        self.inner.leaving.store(true, Ordering::Relaxed);
        let (done, stopped) = oneshot::channel();
        if self.inner.commands.send(Command::Stop(done)).await.is_ok() {
            let _ = stopped.await;
        }
    }
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh").field("node", &self.inner.node).finish_non_exhaustive()
    }
}
