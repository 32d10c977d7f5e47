//! The replication of records in a hardened mesh.
//!
//! A cell states its own role, so the role decides only which reports it gets, except for the
//! [private ones](super::private_reports). The records that are addressed to a site go to
//! that site and to the central ones, by the roster. Two nodes leave those that either may not hold out of their comparisons.

use std::cmp::Ordering;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{Record, RecordBody, RecordKey};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};

use super::scopes::{RecordScope, Selection};
use super::{RecordRefusal, Records};
use crate::rights::Rights;

/// The order of one node's memberships in a hardened mesh. The greatest is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateRank {
    /// The date that the authority has signed. It comes first, because an invited node dates its own certificate.
    invited: Option<UnixMillis>,
    issued: UnixMillis,
}

impl CertificateRank {
    /// The rank of a membership with this first `certificate`.
    pub fn of(certificate: &NodeCertificate) -> Self {
        let invited = certificate.invitation.as_ref().map(|it| it.body.issued);
        Self { invited, issued: certificate.body.issued }
    }

    /// Whether it is of a later invitation than `other`. Nothing else changes a member's labels.
    pub fn is_invited_after(self, other: Self) -> bool {
        self.invited > other.invited
    }
}

impl Records {
    /// The rights, if the mesh is hardened.
    pub(super) fn hardened(&self) -> Option<&Rights> {
        self.rights.as_ref().filter(|rights| rights.is_hardened())
    }

    /// Whether the mesh is hardened, and `node` is not known to be central.
    pub(super) fn is_confined(&self, node: NodeId) -> bool {
        self.hardened().is_some_and(|rights| !rights.is_central(node))
    }

    /// Whether the mesh is hardened, and `cell` is not central.
    pub(super) fn is_confined_cell(&self, cell: &CellName) -> bool {
        self.rights().and_then(Rights::hardening).is_some_and(|it| !it.central.contains(cell))
    }

    /// The records that this node compares with `peer`.
    pub(super) fn selection_with(&self, peer: NodeId) -> Selection {
        let reports = self.scope_with(peer);
        let addressed = reports.clone().and(self.clearance(self.me)).and(self.clearance(peer));
        let private =
            reports.clone().and(self.private_clearance(self.me)).and(self.private_clearance(peer));
        Selection { reports, private, addressed }
    }

    /// Whether the roster lets `peer` have the records that are addressed to `site`.
    pub(super) fn is_cleared_for(&self, peer: NodeId, site: &CellName) -> bool {
        let Some(rights) = self.hardened() else { return true };
        let own = &self.leaves.cell;
        // The records from before the hardening may have to leave this site through a neighbour.
        let is_way_out =
            self.is_confined(self.me) && self.is_confined_cell(own) && rights.is_at(peer, own);
        rights.is_recorded(peer) && (self.clearance(peer).includes(site) || is_way_out)
    }

    /// The order of `body` and the `known` one by their certificates, if they are memberships. It precedes the order of their
    /// versions: any member may record a certificate, and could otherwise bring back the labels of an earlier invitation.
    pub(super) fn certificate_order(&self, body: &RecordBody, known: &Record) -> Ordering {
        let rank = |body: &RecordBody| match body {
            RecordBody::Membership(admitted) => {
                Some(CertificateRank::of(&admitted.first_certificate))
            }
            _ => None,
        };
        if self.hardened().is_some() { rank(body).cmp(&rank(&known.body)) } else { Ordering::Equal }
    }

    /// The order of two records of one key. The greater one is current.
    pub(super) fn order(&self, record: &Record, known: &Record) -> Ordering {
        self.certificate_order(&record.body, known).then(record.version.cmp(&known.version))
    }

    /// The notice that a part of `record` does not count. Only central nodes give it, since they have the records to tell.
    pub(super) fn overreach_of(&self, record: &Record) -> Option<RecordRefusal> {
        let rights = self.hardened().filter(|rights| rights.is_central(self.me))?;
        let get = |key: &RecordKey| self.set.get(key).map(|record| &**record);
        let subject = rights.overreach(record, &get)?;
        Some(RecordRefusal::Overreach { key: record.key.clone(), subject })
    }

    /// The addressed records that `node` may hold. One that is not recorded yet is sent none, but is compared with as a node
    /// of the cell that it has announced. Otherwise it would conclude that its site has none.
    pub(super) fn clearance(&self, node: NodeId) -> RecordScope {
        let Some(rights) = self.hardened() else { return RecordScope::All };
        let cell = self.leaves.cells.get(&node).unwrap_or(&self.leaves.cell);
        let is_new = !rights.is_recorded(node);

        if rights.is_central(node) || (is_new && !self.is_confined_cell(cell)) {
            RecordScope::All
        } else if is_new || rights.is_at(node, cell) {
            RecordScope::Leaf(cell.clone())
        } else {
            RecordScope::Common
        }
    }
}
