//! Tracks the members of the mesh, from presented certificates and from the records. It is
//! consulted at admission, and repeatedly while a connection is open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};
use wattle_contracts::id::{CellName, InviteKey, MeshId, NodeId};
use wattle_contracts::record::{
    MembershipRecord, Record, RecordBody, RecordKey, Right, SiteCertificate, SiteRecord as _,
};
use wattle_contracts::trust::{NodeCertificate, NodeCertificateError, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::records::CertificateRank;
use wattle_mesh_core::replicator::Host;
use wattle_mesh_core::rights::{BoundLabels, NotAMember, Rights, Verifier};
use wattle_mesh_core::roster::Descriptions;

use super::cell_directory::CellDirectory;
use super::config::MeshConfig;
use super::versions::VersionsFile;

/// Time for which an admitted node's certificate is kept while there is no connection to it.
const CONNECTING_GRACE_TIME: Duration = Duration::from_secs(30);

/// The certificates of this node and its peers, and the rights that the records grant.
#[derive(Debug)]
pub(super) struct MemberRegistry {
    me: NodeId,
    mesh: MeshId,
    own: watch::Sender<NodeCertificate>,
    rights: RwLock<Arc<Rights>>,
    /// The certificates that nodes presented at admission, and when each node was last seen.
    shown: Mutex<BTreeMap<NodeId, (NodeCertificate, Instant)>>,
    /// Whether the rights have changed since the driver last checked.
    news: AtomicBool,
    /// Notifies when a node may have become known.
    known: Notify,
    /// The protocol version that the records require.
    needs: AtomicU16,
    /// The protocol version that this node announces. On trial, it is that of the release to which it may roll back.
    own_reads: AtomicU16,
    versions: VersionsFile,
    descriptions: Mutex<Descriptions>,
    cells: Arc<CellDirectory>,
    /// Whether this node's cell is a leaf, which does not hear the versions of other leaves.
    is_in_leaf: AtomicBool,
    /// Whether this node is a renewer, or sees one alive.
    reaches_renewer: AtomicBool,
    /// The peers' time at some instant, while this machine's clock is known to be behind.
    peer_time: Mutex<Option<(Instant, UnixMillis)>>,
}

/// The reason why a peer is no longer a member.
#[derive(Debug, thiserror::Error)]
pub(super) enum MembershipEnded {
    #[error(transparent)]
    NotAMember(#[from] NotAMember),
    #[error(transparent)]
    NodeCertificate(#[from] NodeCertificateError),
    #[error("no invitation or admin has bound it to the site `{0}`")]
    OtherSite(CellName),
}

impl MemberRegistry {
    pub(super) fn new(config: &MeshConfig, cells: Arc<CellDirectory>) -> Self {
        let mesh = config.mesh();
        Self {
            me: config.node(),
            mesh,
            own: watch::channel(config.certificate.clone()).0,
            rights: RwLock::new(Arc::new(Rights::new(mesh))),
            shown: Mutex::default(),
            news: AtomicBool::new(true),
            known: Notify::new(),
            needs: AtomicU16::new(wire::VERSION),
            own_reads: AtomicU16::new(config.reads),
            versions: VersionsFile::open(config.data.as_deref()),
            descriptions: Mutex::default(),
            cells,
            is_in_leaf: AtomicBool::new(false),
            reaches_renewer: AtomicBool::new(false),
            peer_time: Mutex::default(),
        }
    }

    pub(super) fn set_reaches_renewer(&self, reaches: bool) {
        self.reaches_renewer.store(reaches, Ordering::Relaxed);
    }

    pub(super) fn set_in_leaf(&self, is_in_leaf: bool) {
        self.is_in_leaf.store(is_in_leaf, Ordering::Relaxed);
    }

    /// The date of the certificate with which `node` joined.
    pub(super) fn joined_at(&self, node: NodeId) -> Option<UnixMillis> {
        let rights = self.rights();
        let recorded = rights.admitted(rights.first(node));
        let recorded = recorded.map(|admitted| admitted.first_certificate.body.issued);
        recorded.or_else(|| Some(self.certificate(node)?.body.issued))
    }

    pub(super) fn set_peer_time(&self, time: Option<UnixMillis>) {
        *self.peer_time.lock().unwrap_or_else(PoisonError::into_inner) =
            time.map(|time| (Instant::now(), time));
    }

    /// The time by which records are dated and accepted: `wall`, or the peers' time if `wall` is known to be behind.
    pub(super) fn record_time(&self, wall: UnixMillis) -> UnixMillis {
        let peer_time = *self.peer_time.lock().unwrap_or_else(PoisonError::into_inner);
        peer_time.map_or(wall, |(then, time)| wall.max(time.plus(then.elapsed())))
    }

    /// Checks that a proven certificate has not expired, or is within its grace period.
    pub(super) fn check_expiry(
        &self,
        certificate: &NodeCertificate,
        now: UnixMillis,
    ) -> Result<(), NodeCertificateError> {
        let (rights, reaches_renewer) =
            (self.rights(), self.reaches_renewer.load(Ordering::Relaxed));
        let own = self.own.borrow();
        rights.check_expiry(certificate, now, Verifier { certificate: &own, reaches_renewer })
    }

    /// All known members at `now`, reachable or not, including this node.
    pub(super) fn members(&self, now: UnixMillis) -> Vec<NodeId> {
        let counts = |certificate: &NodeCertificate| {
            certificate.node() == self.me || self.check_expiry(certificate, now).is_ok()
        };
        self.certificates(now).into_iter().filter(counts).map(|one| one.node()).collect()
    }

    /// The protocol version that a node needs in order to read this mesh's records.
    pub(super) fn needs(&self) -> u16 {
        self.needs.load(Ordering::Relaxed)
    }

    /// Raises the required protocol version. It never decreases.
    pub(super) fn need(&self, version: u16) {
        let before = self.needs.fetch_max(version, Ordering::Relaxed);
        if before < version {
            tracing::info!(version, "the records of this mesh now require this protocol version");
        }
    }

    pub(super) fn own_reads(&self) -> u16 {
        self.own_reads.load(Ordering::Relaxed)
    }

    pub(super) fn set_own_reads(&self, version: u16) {
        self.own_reads.store(version, Ordering::Relaxed);
    }

    /// Records the protocol versions that nodes have reported.
    pub(super) fn hear_versions(
        &self,
        said: impl IntoIterator<Item = (NodeId, u16)>,
        now: UnixMillis,
    ) {
        self.versions.hear(said, |node| self.is_member(node, now));
    }

    /// The newest protocol version that `node` last reported, or [`Self::least_version`].
    pub(super) fn reads(&self, node: NodeId) -> u16 {
        self.versions.of(node).max(self.least_version())
    }

    /// The version that every member is held to, so that none escapes a check by reporting an older one.
    fn least_version(&self) -> u16 {
        if self.rights().is_hardened() { wire::RELEASE_0_4 } else { wire::VERSION }
    }

    /// Whether `node` has ever reported a protocol version.
    pub(super) fn has_reported(&self, node: NodeId) -> bool {
        self.versions.has_reported(node)
    }

    pub(super) fn me(&self) -> NodeId {
        self.me
    }

    pub(super) fn mesh(&self) -> MeshId {
        self.mesh
    }

    /// The certificate that this node presents.
    pub(super) fn own(&self) -> NodeCertificate {
        self.own.borrow().clone()
    }

    pub(super) fn watch_own(&self) -> watch::Receiver<NodeCertificate> {
        self.own.subscribe()
    }

    pub(super) fn rights(&self) -> Arc<Rights> {
        self.rights.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Installs new rights. This node adopts the certificate that they make effective for it.
    pub(super) fn publish(&self, rights: Arc<Rights>) {
        self.own.send_if_modified(|own| match rights.certificate(self.me, Some(own)) {
            Some(certificate) if certificate != *own => {
                *own = certificate;
                true
            }
            _ => false,
        });
        *self.rights.write().unwrap_or_else(PoisonError::into_inner) = rights;
        self.news.store(true, Ordering::SeqCst);
        self.known.notify_waiters();
    }

    /// Whether the rights may have changed since the last call.
    pub(super) fn take_news(&self) -> bool {
        self.news.swap(false, Ordering::SeqCst)
    }

    /// Admits a node that presents this verified certificate.
    pub(super) fn admit(
        &self,
        node: NodeId,
        certificate: &NodeCertificate,
        now: UnixMillis,
    ) -> Result<(), NotAMember> {
        let rights = self.rights();
        let mut shown = self.shown();
        let mut others = count_unrecorded(&rights, &shown, node, certificate);
        if invite_key(&self.own()) == invite_key(certificate)
            && rights.admitted(rights.first(self.me)).is_none()
        {
            others += 1;
        }
        check_membership(&rights, node, certificate, now, others)?;
        shown.insert(node, (certificate.clone(), Instant::now()));
        drop(shown);
        self.known.notify_waiters();
        Ok(())
    }

    /// Forgets nodes that are not `connected`, after a grace period.
    pub(super) fn forget(&self, connected: impl Fn(NodeId) -> bool) {
        self.shown().retain(|node, (_, seen)| {
            if connected(*node) {
                *seen = Instant::now();
            }
            seen.elapsed() < CONNECTING_GRACE_TIME
        });
    }

    /// The effective certificate of `node`, given that it presents `shown`.
    pub(super) fn newest(&self, node: NodeId, shown: &NodeCertificate) -> NodeCertificate {
        self.rights().certificate(node, Some(shown)).unwrap_or_else(|| shown.clone())
    }

    /// The effective certificate of `node`, as far as this node knows.
    pub(super) fn certificate(&self, node: NodeId) -> Option<NodeCertificate> {
        if node == self.me {
            return Some(self.own());
        }
        let shown = self.shown().get(&node).map(|(certificate, _)| certificate.clone());
        self.rights().certificate(node, shown.as_ref())
    }

    /// The effective certificates of all known members at `now`.
    pub(super) fn certificates(&self, now: UnixMillis) -> Vec<NodeCertificate> {
        let rights = self.rights();
        let mut nodes: BTreeSet<NodeId> = self.shown().keys().copied().collect();
        nodes.extend(rights.recorded().map(|node| rights.present(node)));
        nodes.insert(self.me);
        let certificates =
            nodes.into_iter().filter_map(|node| Some((node, self.certificate(node)?)));
        let belongs = |(node, certificate): &(NodeId, NodeCertificate)| {
            rights.belongs(*node, certificate, now, 0).is_ok()
                && rights.check_authority(certificate, now).is_ok()
        };
        certificates.filter(belongs).map(|(_, certificate)| certificate).collect()
    }

    /// Checks that a peer is still a member. If no certificate is known, only revocation is checked.
    pub(super) fn check(&self, node: NodeId, now: UnixMillis) -> Result<(), MembershipEnded> {
        self.status(node, now).unwrap_or_else(|| {
            if self.is_revoked(node) { Err(NotAMember::Revoked.into()) } else { Ok(()) }
        })
    }

    /// Checks that a connected peer still belongs to the site that it stated at its admission.
    pub(super) fn check_site(&self, node: NodeId) -> Result<(), MembershipEnded> {
        let rights = self.rights();
        let site = self.cells.of(node);
        let is_elsewhere = |(shown, _): &(NodeCertificate, Instant)| {
            !rights.bound_labels_by(shown).may_connect_as(&site)
        };
        if rights.is_hardened() && self.shown().get(&node).is_some_and(is_elsewhere) {
            return Err(MembershipEnded::OtherSite(site));
        }
        Ok(())
    }

    /// Whether `node` is a member, according to a certificate presented here or its membership
    /// record. Reports from other nodes are not enough.
    pub(super) fn is_member(&self, node: NodeId, now: UnixMillis) -> bool {
        node == self.me || self.status(node, now).is_some_and(|status| status.is_ok())
    }

    /// Waits at most `patience` until a certificate is known for each of `nodes`. A new node's
    /// membership record may arrive after its first messages.
    pub(super) async fn until_known(&self, nodes: &[NodeId], now: UnixMillis, patience: Duration) {
        let is_unknown = |node: &NodeId| *node != self.me && self.status(*node, now).is_none();
        let wait = async {
            loop {
                // Register before checking, so that no notification is missed.
                let mut news = std::pin::pin!(self.known.notified());
                news.as_mut().enable();
                if !nodes.iter().any(is_unknown) {
                    return;
                }
                news.await;
            }
        };
        let _ = tokio::time::timeout(patience, wait).await;
    }

    /// Checks `node`'s membership by its certificate. `None` if no certificate is known.
    fn status(&self, node: NodeId, now: UnixMillis) -> Option<Result<(), MembershipEnded>> {
        let rights = self.rights();
        let shown = self.shown().get(&node).map(|(certificate, _)| certificate.clone());
        let certificate = shown.or_else(|| rights.certificate(node, None))?;
        let stands =
            check_membership(&rights, node, &certificate, now, 0).map_err(MembershipEnded::from);
        Some(stands.and_then(|certificate| Ok(self.check_expiry(&certificate, now)?)))
    }

    /// The nodes that were admitted here, and are connected or recently were.
    pub(super) fn shown_here(&self) -> Vec<NodeId> {
        self.shown().keys().copied().collect()
    }

    /// The membership record of `node`, if it still needs to be written.
    pub(super) fn unwritten(&self, node: NodeId) -> Option<MembershipRecord> {
        let certificate =
            if node == self.me { self.own() } else { self.shown().get(&node)?.0.clone() };
        let rights = self.rights();
        let known =
            rights.admitted(certificate.body.node).map(|admitted| &admitted.first_certificate);
        let is_known = match (invite_key(&certificate), known) {
            (Some(_), Some(came)) if rights.is_hardened() => {
                !CertificateRank::of(&certificate).is_invited_after(CertificateRank::of(came))
            }
            (Some(invitation), Some(came)) => {
                invite_key(came) == Some(invitation) || came.body.issued >= certificate.body.issued
            }
            // The record of joining by invitation stays, whatever the authority has issued since.
            (None, Some(_)) => true,
            // Its membership is recorded on another node, and will be replicated from there.
            (_, None) if certificate.body.invited_by.is_some() => true,
            // Nodes that never connected to it rely on this record.
            (_, None) => false,
        };
        (!is_known).then(|| MembershipRecord {
            first_certificate: certificate.unrenewed().without_rotations(),
        })
    }

    /// The labels that `node` is bound to, whatever it reports itself.
    pub(super) fn labels(&self, node: NodeId) -> BoundLabels {
        let rights = self.rights();
        let admitted = rights.admitted(rights.first(node));
        if admitted.is_some_and(|admitted| admitted.first_certificate.invitation.is_some()) {
            return rights.bound_labels(node);
        }

        // Its invitation may not be recorded yet.
        let shown = if node == self.me {
            Some(self.own())
        } else {
            self.shown().get(&node).map(|(certificate, _)| certificate.clone())
        };
        shown.map_or_else(|| rights.bound_labels(node), |shown| rights.bound_labels_by(&shown))
    }

    /// Blocks until the members' versions are written to their file.
    pub(super) fn flush_versions(&self) {
        self.versions.flush();
    }

    /// The names and labels that the members last stated.
    pub(super) fn descriptions(&self) -> MutexGuard<'_, Descriptions> {
        self.descriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The original id of `node` before any key rotation, from the records or from its certificate.
    pub(super) fn first(&self, node: NodeId) -> NodeId {
        let rights = self.rights();
        let known = rights.first(node);
        if known != node {
            return known;
        }
        let shown = if node == self.me {
            Some(self.own())
        } else {
            self.shown().get(&node).map(|(certificate, _)| certificate.clone())
        };
        let succeeded = shown.filter(|certificate| !certificate.node_key_rotations.is_empty());
        succeeded.map_or(node, |certificate| rights.first(certificate.body.node))
    }

    pub(super) fn is_revoked(&self, node: NodeId) -> bool {
        self.rights.read().unwrap_or_else(PoisonError::into_inner).is_revoked(node)
    }

    fn shown(&self) -> MutexGuard<'_, BTreeMap<NodeId, (NodeCertificate, Instant)>> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Host for MemberRegistry {
    fn behind(&self, version: u16, now: UnixMillis) -> Vec<NodeId> {
        if version <= self.least_version() {
            return Vec::new();
        }
        // There are leaves only after all members have read this version.
        if version <= wire::RELEASE_0_3 && self.is_in_leaf.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let members = self.members(now).into_iter().filter(|node| *node != self.me);
        let mut behind = self.versions.behind(version, members);
        behind.extend((self.own_reads() < version).then_some(self.me));
        behind
    }

    fn cell_of(&self, node: NodeId) -> CellName {
        self.cells.of(node)
    }

    fn missing_membership(&self, record: &Record) -> Option<(RecordKey, RecordBody)> {
        let is_of_members = match &record.key {
            key if SiteCertificate::site_of(key).is_some() => true,
            RecordKey::Other(key) => key.right == Right::Member,
            key => matches!(key, RecordKey::Cell(_)),
        };
        if is_of_members && record.version.writer == self.me {
            // No peer has recorded a node that never connected, and it can't write records until it
            // is recorded.
            let own = self.unwritten(self.me)?;
            let key = RecordKey::Membership(own.first_certificate.body.node);
            return Some((key, RecordBody::Membership(Box::new(own))));
        }
        let RecordBody::Renewed(certificate) = &record.body else { return None };
        // Once a node that never connected presents the renewed certificate, nothing else shows how
        // it joined.
        let is_due = certificate.body.invited_by.is_some()
            || !self.rights().is_membership_recorded(certificate);
        let admitted = self.unwritten(certificate.node()).filter(|_| is_due)?;
        let key = RecordKey::Membership(admitted.first_certificate.body.node);
        Some((key, RecordBody::Membership(Box::new(admitted))))
    }
}

fn invite_key(certificate: &NodeCertificate) -> Option<InviteKey> {
    certificate.invitation.as_ref().map(|invitation| invitation.body.key)
}

/// Checks that `node`, which presents this proven certificate, is a member at `now`, and returns
/// its effective certificate. A certificate from the records counts as if it had been presented.
fn check_membership(
    rights: &Rights,
    node: NodeId,
    shown: &NodeCertificate,
    now: UnixMillis,
    others: usize,
) -> Result<NodeCertificate, NotAMember> {
    rights.belongs(node, shown, now, others)?;
    let counts = rights.certificate(node, Some(shown)).unwrap_or_else(|| shown.clone());
    if counts != *shown {
        rights.belongs(node, &counts, now, others)?;
    }
    rights.check_authority(&counts, now)?;
    Ok(counts)
}

/// The number of other nodes that presented a certificate of the same invitation and are not recorded yet.
fn count_unrecorded(
    rights: &Rights,
    shown: &BTreeMap<NodeId, (NodeCertificate, Instant)>,
    node: NodeId,
    certificate: &NodeCertificate,
) -> usize {
    let same = shown.iter().filter(|(other, (theirs, _))| {
        **other != node
            && invite_key(theirs) == invite_key(certificate)
            && rights.admitted(theirs.body.node).is_none()
    });
    same.count()
}
