//! Declares cells as offline sites, and as connected again.

use wattle_contracts::id::{CellName, ComponentId};
use wattle_contracts::record::{App, OfflineSite, RecordBody, ReplicationMode, SiteLine};
use wattle_contracts::wire::{RELEASE_0_3, RELEASE_0_4};
use wattle_mesh_core::bundles::may_be_office;
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_core::offline::OfflineSites;
use wattle_mesh_core::roster::quoted;
use wattle_mesh_core::routing::carries;
use wattle_mesh_net::{JoinTarget, Mesh, View};
use wattle_node_base::change_error::ChangeError;

use super::versions::members_behind;
use super::{Deployer, Signer};

impl Deployer {
    /// Declares `cell` offline or online, or changes its settings. It need not exist yet.
    pub(crate) async fn put_offline_site(
        &self,
        signer: &Signer,
        cell: &CellName,
        site: &OfflineSite,
    ) -> Result<Vec<String>, ChangeError> {
        let _one_by_one = self.declaring.lock().await;
        let mesh = self.state.mesh_started().map_err(|error| ChangeError::Node(error.message))?;
        let desired = self.refresher.fresh_desired_state();
        let titles = desired.site_titles();
        let name = titles.of(cell);
        let via = titles.of(&site.via);
        let word = quoted(&name);
        let view = mesh.view();

        if !may_be_office(&site.via, &mesh.rights()) {
            return Err(ChangeError::Invalid(format!(
                "{via} is not a central site, so it can't exchange the bundles of {name} in a hardened \
                 mesh; choose one that is: wattle bundle offline {word} --via SITE"
            )));
        }

        // The declaration of an offline site makes its office a hub; that of an online one does not.
        let is_own_leaf = site.via == self.state.cell() && !self.state.holds_all_sites();
        if site.is_online() && (is_own_leaf || view.leaves.contains(&site.via)) {
            return Err(ChangeError::Unknown(format!(
                "{via} lacks the values and secrets of other sites, so it can't pack bundles for \
                 {name}: run this at a central site, such as the office"
            )));
        }

        let checked = desired.offline_sites().check(cell, site, titles);
        checked.map_err(|why| ChangeError::Invalid(why.to_string()))?;
        for address in &site.addresses {
            address.parse::<JoinTarget>().map_err(|why| ChangeError::Invalid(why.to_string()))?;
        }
        if !view.nodes.values().any(|node| node.cell == site.via) {
            return Err(ChangeError::Unknown(format!(
                "no node of the site {via} is known, so nothing could exchange bundles with {name}; \
                 see: wattle node ls"
            )));
        }

        let behind = members_behind(mesh, RELEASE_0_3).await;
        if let Some(node) = behind.first() {
            return Err(ChangeError::Unknown(format!(
                "offline sites need Wattle 0.3 on every node of the mesh, and {} of them, such as \
                 {}, are not known to have it: update them, or revoke those that are gone for good \
                 (wattle access revoke NODE)",
                behind.len(),
                node.short()
            )));
        }

        let older =
            if site.line.is_never() { None } else { older_node(mesh, [cell, &site.via]).await };
        if let Some(node) = older.as_ref().filter(|_| site.line == SiteLine::Sometimes) {
            return Err(ChangeError::Unknown(format!(
                "--dial needs Wattle 0.4 at {name} and at {via}, and the node {node} is not known to \
                 have it, so nothing was changed: upgrade it first (wattle mesh upgrade) and wait \
                 for the end of its trial, or revoke it if it is gone for good"
            )));
        }

        self.change(signer, OfflineSite::key(cell), site.to_body()).await?;
        if site.is_online() {
            return Ok(vec![match older {
                None => format!(
                    "if the site has no contact, a stick tells it to dial: wattle bundle pack STICK --for {word}"
                ),
                Some(node) => format!(
                    "the node {node} is not known to have Wattle 0.4, so a stick may not tell the \
                     site. If only the site can dial: wattle bundle offline {word}, upgrade it by \
                     stick, and repeat this"
                ),
            }]);
        }

        let sites: OfflineSites = [(cell.clone(), site.clone())].into_iter().collect();
        let apps = desired.apps().filter_map(|app| desired.unlocalized(&app.name));
        let mut notes = self.offline_warnings(&sites, apps);
        notes.extend(stranded_stores(&desired, &view, cell).map(|store| {
            format!(
                "store `{store}` has data at {name}, which other sites can no longer use; to move it: \
                 wattle bundle online {word}, and then wattle store mv"
            )
        }));
        Ok(notes)
    }

    /// Warnings about the parts of `apps` that work differently at the offline `sites`.
    pub(super) fn offline_warnings<'a>(
        &self,
        sites: &OfflineSites,
        apps: impl IntoIterator<Item = &'a App>,
    ) -> Vec<String> {
        let view = self.state.view().unwrap_or_default();
        let nodes: Vec<_> = view.nodes.values().map(|node| &node.about.labels).collect();
        let desired = self.state.desired();
        apps.into_iter()
            .flat_map(|app| sites.warnings(app, &nodes, desired.site_titles()))
            .collect()
    }

    /// Ends the declaration, so that `cell` is dialled again, and exchanges no more bundles.
    pub(crate) async fn remove_offline_site(
        &self,
        signer: &Signer,
        cell: &CellName,
    ) -> Result<Vec<String>, ChangeError> {
        let desired = self.refresher.fresh_desired_state();
        if desired.offline_sites().offline_or_online(cell).is_none() {
            let name = desired.site_titles().of(cell);
            let why = format!("{name} is not an offline site; see: wattle bundle status");
            return Err(ChangeError::NotThere(why));
        }
        self.change(signer, OfflineSite::key(cell), RecordBody::Tombstone).await?;
        Ok(vec![
            "the other side learns of this when this side reaches it; if only the other side can \
             dial, run this command there too"
                .into(),
        ])
    }
}

/// The name of a member of one of `cells` that is not known to run Wattle 0.4.
async fn older_node(mesh: &Mesh, cells: [&CellName; 2]) -> Option<String> {
    let behind = members_behind(mesh, RELEASE_0_4).await;
    let roster = mesh.roster();
    behind.into_iter().find_map(|node| {
        let member = roster.member(node).filter(|member| cells.contains(&&member.site()))?;
        Some(member.name.clone().unwrap_or_else(|| node.short()))
    })
}

/// The stores that all sites share, and that have their home or a replica in `cell` although `on` selects others too.
fn stranded_stores(
    desired: &DesiredState,
    view: &View,
    cell: &CellName,
) -> impl Iterator<Item = ComponentId> {
    let providers = desired.apps().flat_map(|app| app.providers.iter().map(move |one| (app, one)));
    providers.filter_map(move |(app, (name, spec))| {
        let store = ComponentId::new(app.name.clone(), name.clone());
        let mut inside = view.nodes.values().filter(|node| node.cell == *cell);
        let mut outside = view.nodes.values().filter(|node| node.cell != *cell);
        let is_stranded = spec.kind.is_stateful()
            && spec.per.is_none()
            && spec.replication_mode() != Some(ReplicationMode::EachSide)
            && inside.any(|node| node.runs.components.contains_key(&store))
            && outside.any(|node| carries(&node.about.labels, &spec.on));
        is_stranded.then_some(store)
    })
}
