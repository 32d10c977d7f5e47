//! Declaring the HTTPS root, and checking apps against it.

use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{App, GatewayHost, HttpsRoot};
use wattle_contracts::wire::RELEASE_0_4;
use wattle_mesh_core::gateways::{RootHistory, entitled};
use wattle_mesh_net::Mesh;
use wattle_node_base::change_error::{ChangeError, Notes};

use super::{Deployer, Signer};

/// The time that a new node gets to fetch the records of its peers.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The machines of `site`, to which the root's key is sealed. The admin has chosen the node `me`, so it counts even if it
/// only claims the site, as a mesh's first node does.
pub(crate) fn root_recipients(mesh: &Mesh, me: NodeId, site: &CellName) -> Vec<NodeId> {
    let roster = mesh.roster();
    let members = entitled(roster.members_of(site).collect());
    members.into_iter().map(|(node, _)| node).filter(|node| *node != me).chain([me]).collect()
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
        self.check_is_current("the HTTPS root")?;
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        check_has_fetched(mesh).await?;
        if !self.state.holds_all_sites() {
            return Err(ChangeError::Unknown(
                "this node sees only its own site and the central ones, so nothing was changed: run the command at the \
                 office"
                    .into(),
            ));
        }
        let checked = self.check_members_read(RELEASE_0_4, "the certificates of sites need").await;
        checked.map_err(|error| ChangeError::Unknown(error.to_string()))?;

        if RootHistory::of(mesh.records().iter()).replaced_by(root.digest()) != root.replaced {
            return Err(ChangeError::Unknown(
                "this node has just learnt of another HTTPS root, so nothing was changed; see: wattle mesh https show"
                    .into(),
            ));
        }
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

/// Refuses at a node that has joined a mesh, and has not had its records. It would take a missing root for none.
async fn check_has_fetched(mesh: &Mesh) -> Result<(), ChangeError> {
    let is_fetching = !mesh.fetch_records(FETCH_TIMEOUT).await.is_empty();
    let records = mesh.records();
    let has_no_source =
        records.site_wait().is_some_and(|it| !it.may_be_founder && it.exhausted_peers.is_empty());
    if is_fetching || has_no_source {
        return Err(ChangeError::Unknown(
            "this node is new, and does not know yet whether the mesh has an HTTPS root, so nothing was changed: run the \
             command again once it has reached another node"
                .into(),
        ));
    }
    Ok(())
}
