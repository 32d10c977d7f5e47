//! Bundles: packs and takes the files that cross an air gap, with the data of all nodes on this side of it.
//!
//! Records and signed files are handled here. Every other kind of data implements [`Cargo`].

mod audit;
mod audit_line;
mod callers;
mod cargo;
mod cell;
mod certificates;
mod clear;
mod contents;
mod each_side;
mod error;
mod exchanges;
mod files;
mod followed;
mod inbox_checks;
mod journal;
mod logs;
mod messages;
mod pack;
mod protocol;
mod secrets;
mod share;
mod staging;
mod status;
mod store_frames;
mod take;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Mutex;
use wattle_contracts::bundle::CargoKind;
use wattle_contracts::id::{CellName, NodeId, SiteName};
use wattle_contracts::key::SigningKey;
use wattle_mesh_core::bundles::Route;
use wattle_mesh_net::Mesh;
use wattle_node_base::state::NodeState;
use wattle_node_storage::audit::Audit;

pub(crate) use self::audit::AuditCargo;
pub(crate) use self::cargo::Cargo;
pub use self::contents::frame_as_json;
pub(crate) use self::each_side::EachSideCargo;
pub(crate) use self::error::BundleError;
use self::exchanges::Exchanges;
pub(crate) use self::files::Files;
pub(crate) use self::followed::{Carrier, OfficeCopyCargo, SegmentCargo};
pub(crate) use self::logs::{LogCargo, LogCopies};
pub(crate) use self::messages::MessageCargo;
pub(crate) use self::pack::STALL_TIMEOUT;
pub(crate) use self::secrets::SecretCargo;

/// Packs and takes bundles, and supplies this node's share to the neighbour that does.
pub(crate) struct Bundles {
    state: Arc<NodeState>,
    /// The node's current key, and then the others to which a bundle may be sealed.
    keys: Vec<Arc<SigningKey>>,
    files: Files,
    /// In the order of their importance.
    cargo: Vec<Arc<dyn Cargo>>,
    exchanges: Exchanges,
    audit: Arc<Audit>,
    audit_cargo: Arc<AuditCargo>,
    folder: PathBuf,
    /// Held while a bundle is packed or taken.
    busy: Mutex<()>,
}

impl Bundles {
    /// The service on `folder`, from which it loads the state of its exchanges.
    pub(crate) fn new(
        state: Arc<NodeState>,
        keys: Vec<Arc<SigningKey>>,
        files: Files,
        cargo: Vec<Arc<dyn Cargo>>,
        audit: Arc<Audit>,
        audit_cargo: Arc<AuditCargo>,
        folder: PathBuf,
    ) -> Self {
        let exchanges = Exchanges::open(folder.join("exchanges"), files.loader.clone());
        Self {
            state,
            keys,
            files,
            cargo,
            exchanges,
            audit,
            audit_cargo,
            folder,
            busy: Mutex::default(),
        }
    }

    fn mesh(&self) -> Result<&Mesh, BundleError> {
        Ok(self.state.mesh_started()?)
    }

    fn own_cell(&self) -> Result<CellName, BundleError> {
        let view = self.state.view()?;
        Ok(view.node(self.state.id()).ok_or(BundleError::NotRunning)?.cell.clone())
    }

    /// The declared route between this node's cell and `peer`.
    fn route_to(&self, peer: &CellName) -> Result<Route, BundleError> {
        let (own, records) = (self.own_cell()?, self.mesh()?.records());
        let route = Route::between(&own, peer, |key| records.get(key));
        let route = route.ok_or_else(|| {
            BundleError::undeclared(&own, peer, &records, self.state.desired().site_titles())
        })?;
        route.check_office(&self.mesh()?.rights()).map_err(BundleError::Refused)?;
        Ok(route)
    }

    fn cargo_of(&self, kind: CargoKind) -> Option<&dyn Cargo> {
        self.cargo.iter().map(Arc::as_ref).find(|cargo| cargo.kind() == kind)
    }

    /// A node's name, or else its short id.
    fn name_of(&self, node: NodeId) -> String {
        let name = self.state.view().ok().and_then(|view| view.node(node)?.name.clone());
        name.unwrap_or_else(|| node.short())
    }

    /// A site's name, or else its id.
    fn site_name(&self, cell: &CellName) -> SiteName {
        self.state.desired().site_titles().of(cell)
    }

    /// Waits until no other bundle is packed or taken, and keeps an upgrade from restarting the node meanwhile.
    fn begin_work(&self) -> Result<impl Sized, BundleError> {
        Ok((self.state.restart_holds().token(), self.wait(self.busy.lock())?))
    }

    /// Waits for `work` on a blocking thread, unless the node stops first.
    fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, BundleError> {
        let done = Handle::current().block_on(self.state.stopping().run_until_cancelled(work));
        done.ok_or(BundleError::NotRunning)
    }
}
