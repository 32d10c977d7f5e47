//! The nodes that may make each [`Request`].

use tokio::time::timeout;
use wattle_contracts::call::{CallError, ErrorKind};
use wattle_contracts::id::{CellName, NodeId};
use wattle_mesh_core::bundles::{Route, Senders, acts_at, may_be_office};

use super::Bundles;
use super::cell::DECLARATION_WAIT;
use super::protocol::Request;

/// The nodes that may make a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Callers {
    /// All members.
    Members,
    /// The nodes of this site.
    Neighbours,
    /// Also the nodes of an office, which pack for all connected sites.
    Offices,
}

impl Bundles {
    /// Checks that `from` may make `request`. One about an exchange must also pass [`Self::admit`].
    pub(super) async fn check_caller(
        &self,
        from: NodeId,
        request: &Request,
    ) -> Result<(), CallError> {
        let callers = self.callers_of(request);
        if from == self.state.id() || callers == Callers::Members {
            return Ok(());
        }

        // A machine that is being set up calls as soon as it has connected.
        let mesh = self.state.mesh_started()?;
        if mesh.rights().is_hardened() {
            let mut records = mesh.watch_records();
            let recorded = records.wait_for(|_| mesh.rights().is_recorded(from));
            _ = timeout(DECLARATION_WAIT, recorded).await.is_ok();
        }

        let site = self.cell_of(from)?;
        let rights = mesh.rights();
        let is_office = callers == Callers::Offices && may_be_office(&site, &rights);
        if acts_at(from, &site, &rights) && (is_office || site == self.own_cell()?) {
            return Ok(());
        }
        Err(refused("the caller belongs to another site"))
    }

    /// The route between the cell of `from` and `peer`, if this node is on the same side of it.
    pub(super) async fn admit(&self, from: NodeId, peer: &CellName) -> Result<Route, CallError> {
        let near = self.cell_of(from)?;
        let own = self.own_cell()?;

        let mut records = self.state.mesh_started()?.watch_records();
        let mut route = None;
        let declared = records.wait_for(|records| {
            route = Route::between(&near, peer, |key| records.get(key));
            route.is_some()
        });
        _ = timeout(DECLARATION_WAIT, declared).await.is_ok();

        route.filter(|route| route.is_at_site == (route.site == own)).ok_or_else(|| {
            refused(format!(
                "by its records, the site {near} does not exchange bundles with {peer} for it"
            ))
        })
    }

    /// Whether the mesh is hardened, and `node` belongs to neither this site nor a central one.
    pub(super) fn is_other_shop(&self, node: NodeId) -> bool {
        let rights = self.state.mesh().map(|mesh| mesh.rights());
        node != self.state.id()
            && rights.is_some_and(|it| it.is_hardened() && !it.speaks_for(node, &self.state.cell()))
    }

    /// The site at which `node` runs.
    pub(super) fn cell_of(&self, node: NodeId) -> Result<CellName, CallError> {
        let cell = self.state.view()?.node(node).map(|node| node.cell.clone());
        cell.ok_or_else(|| refused("the caller is not known there yet"))
    }

    fn callers_of(&self, request: &Request) -> Callers {
        match request {
            // A shop of a hardened mesh gets only its own status, and a node sends only its own log.
            Request::Status { .. } | Request::AuditLog(_) => Callers::Members,
            Request::Exchange(..)
            | Request::Save(..)
            | Request::Holdings(_)
            | Request::Key(..)
            | Request::Take(..) => Callers::Neighbours,
            Request::Pack(_, _, kind, _) | Request::Confirm(_, _, kind) => {
                match self.cargo_of(*kind).map(|cargo| cargo.senders()) {
                    Some(Senders::EitherSide) => Callers::Offices,
                    Some(Senders::Site | Senders::EitherEnd) | None => Callers::Neighbours,
                }
            }
            Request::InboxChecks(..) => Callers::Offices,
        }
    }
}

/// An error that is recorded in the audit log.
pub(super) fn refused(why: impl Into<String>) -> CallError {
    CallError::new(ErrorKind::NotAllowed, why.into())
}
