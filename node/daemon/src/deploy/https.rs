//! Declaring the HTTPS root, and checking apps against it.

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{App, GatewayHost, HttpsRoot};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::gateways::entitled;
use wattle_mesh_net::Mesh;
use wattle_node_base::change_error::{ChangeError, Notes};

use super::{Deployer, Signer};

/// An app whose `[gateway]` could get no certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpsError {
    #[error(
        "[gateway] has https = true, and the mesh has no HTTPS root, so nothing was changed: at the office, run wattle \
         mesh https"
    )]
    NoRoot,
    #[error(
        "the mesh's HTTPS root does not cover {0} of [gateway], so nothing was changed: use a private address and a \
         name in one of its domains; see: wattle mesh https show"
    )]
    NotCovered(GatewayHost),
}

/// The machines of this node's site, to which the root's key is sealed.
pub(crate) fn root_recipients(mesh: &Mesh, site: &CellName) -> Vec<NodeId> {
    let roster = mesh.roster();
    let members = entitled(roster.members_of(site).collect());
    members.into_iter().map(|(node, _)| node).collect()
}

impl Deployer {
    /// Declares `root`, in place of any other.
    pub(crate) async fn put_https_root(
        &self,
        signer: &Signer,
        root: &HttpsRoot,
    ) -> Result<Notes, ChangeError> {
        if root.key.check().is_err() || root.key.keys.is_empty() {
            return Err(ChangeError::Invalid("the root's key is sealed to no node".into()));
        }
        if !self.state.holds_all_sites() {
            return Err(ChangeError::Unknown(
                "this node sees only its own site and the central ones, so nothing was changed: run the command at the \
                 office"
                    .into(),
            ));
        }
        let checked = self.check_members_read(RELEASE_0_4, "the certificates of sites need").await;
        checked.map_err(|error| ChangeError::Unknown(error.to_string()))?;

        self.change(signer, HttpsRoot::key(), root.to_body()).await.map(|()| Notes::new())
    }

    /// Refuses an app for which no site could get a certificate. Each gateway checks the values of its own site.
    pub(super) fn check_https(&self, app: &App) -> Result<(), HttpsError> {
        let Some(gateway) = app.gateway.as_ref().filter(|gateway| gateway.https) else {
            return Ok(());
        };
        let records = self.state.mesh().map(Mesh::records).unwrap_or_default();
        let root = records.get(&HttpsRoot::key()).and_then(HttpsRoot::of);
        let root = root.ok_or(HttpsError::NoRoot)?;

        let mut hosts = gateway.hosts(&self.state.cell()).into_iter();
        hosts
            .find(|host| !root.covers(host))
            .map_or(Ok(()), |host| Err(HttpsError::NotCovered(host)))
    }
}
