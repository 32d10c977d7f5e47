//! The secrets of per-site components and providers.
//!
//! Sites may not reach each other, so a new site can't ask another for a secret. It asks a custodian: a node that the
//! secret is also sealed to, and that all sites reach. It does so as soon as it joins, and records the key that it
//! gets, since it may be cut off when its component first reads the secret or when it restarts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{
    ConfigKey, OfflineSite, RecordBody, RecordKey, ResealedKey, ResealedKeys, Secret, Version,
};
use wattle_contracts::secret::SecretError;
use wattle_mesh_core::bundles::recipients;
use wattle_mesh_core::custodians::{CUSTODIANS, central_custodians};
use wattle_mesh_core::desired_state::DesiredState;
use wattle_mesh_net::{Mesh, NodeView};
use wattle_node_base::pace::Pace;
use wattle_node_base::refresh::StateRefresher;

use super::{SecretService, owner};

/// Interval between attempts to get a missing secret.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Maximum delay until a change of this node's labels is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl SecretService {
    /// The nodes to which a per-site secret is sealed: its custodians, and as many of the `eligible` ones as fit.
    pub(crate) fn with_custodians(&self, eligible: Vec<NodeId>) -> Vec<NodeId> {
        let nodes = self.central_custodians().unwrap_or_else(|| self.hub_custodians(&eligible));
        let eligible: Vec<NodeId> =
            eligible.into_iter().filter(|node| !nodes.contains(node)).collect();
        nodes.into_iter().chain(eligible).take(Secret::MAX_NODES).collect()
    }

    /// The custodians of every secret that needs some, if the mesh is hardened.
    pub(crate) fn central_custodians(&self) -> Option<Vec<NodeId>> {
        let mesh = self.state.mesh()?;
        let view = mesh.view();
        let is_alive = |node| view.node(node).is_some_and(NodeView::is_reachable);
        central_custodians(&mesh.rights(), self.state.id(), is_alive)
    }

    /// The custodians in any other mesh: this node, and some of a hub that has none of the `eligible` nodes.
    fn hub_custodians(&self, eligible: &[NodeId]) -> Vec<NodeId> {
        let (me, view) = (self.state.id(), self.state.view().unwrap_or_default());
        let shops: BTreeSet<_> =
            eligible.iter().filter_map(|node| Some(&view.node(*node)?.cell)).collect();
        // A leaf sees only hubs besides its own cell. Any other node is in a hub itself.
        let is_in_hub = |node: &&NodeView| node.from_summary == view.is_partial;
        let others = view.alive().filter(is_in_hub);
        let others: Vec<_> =
            others.filter(|node| !node.is_self && !shops.contains(&node.cell)).collect();
        let cell = others.first().map(|node| &node.cell);
        let others = others.iter().filter(|node| Some(&node.cell) == cell).take(CUSTODIANS);
        let custodians = [me].into_iter().chain(others.map(|node| node.id));
        let mut nodes: Vec<NodeId> = custodians.collect();
        nodes.extend(self.office_custodians(&nodes));
        nodes
    }

    /// Whether all `nodes` are at offline sites other than this node's, or there are none. Then no node on this side could
    /// re-seal their secret for a new one.
    pub(crate) fn are_all_out_of_reach(&self, nodes: &[NodeId]) -> bool {
        let Some(mesh) = self.state.mesh() else { return true };
        let (view, records) = (mesh.view(), mesh.records());
        let is_offline = |node: &NodeView| {
            node.from_summary
                && records.get(&OfflineSite::key(&node.cell)).and_then(OfflineSite::of).is_some()
        };
        nodes.iter().all(|node| view.node(*node).is_none_or(is_offline))
    }

    /// Custodians in each office of offline sites that has none among `chosen`.
    fn office_custodians(&self, chosen: &[NodeId]) -> Vec<NodeId> {
        let Some(mesh) = self.state.mesh() else { return Vec::new() };
        let (view, records, rights) = (mesh.view(), mesh.records(), mesh.rights());
        let mut offices: BTreeSet<_> =
            records.iter().filter_map(OfflineSite::of).map(|(_, site)| site.via).collect();
        for node in chosen.iter().filter_map(|node| view.node(*node)) {
            offices.remove(&node.cell);
        }
        let members = |office: &CellName| {
            let summary = records.get(&RecordKey::Cell(office.clone()));
            recipients(office, summary, [], &rights).into_iter().take(CUSTODIANS)
        };
        offices.iter().flat_map(members).filter(|node| !chosen.contains(node)).collect()
    }

    /// The secrets that this node may need and can't open: its site's own, those that are per site, and all at an
    /// offline site.
    fn site_secrets(
        &self,
        mesh: &Mesh,
        desired: &DesiredState,
    ) -> Vec<(ConfigKey, Secret, Version)> {
        let (records, is_offline) = (mesh.records(), self.state.is_at_offline_site());
        let secrets = records.iter().filter_map(|record| match (&record.key, &record.body) {
            (RecordKey::Secret(about), RecordBody::Secret(secret)) => {
                Some((about, secret, record.version))
            }
            _ => None,
        });
        let bound = mesh.rights().bound_labels(self.state.id()).site();
        let needed = secrets.filter(|(about, secret, version)| {
            let owner = owner(desired, &about.component);
            owner.is_ok_and(|owner| {
                let is_fetched_early = match about.site() {
                    Some(site) => bound == Some(site),
                    None => is_offline || owner.per().is_some(),
                };
                is_fetched_early && owner.may_run_on(desired.labels())
            }) && !secret.is_for(self.state.id())
                && self.keys.open(about, secret) == Err(SecretError::NotForUs)
                && self.open_carried(about, secret, *version).is_err()
        });
        needed
            .map(|(about, secret, version)| (about.clone(), (**secret).clone(), version))
            .collect()
    }
}

/// The version of `secret` that was re-sealed to this node in an earlier run.
pub(super) fn recorded(
    mesh: &Mesh,
    about: &ConfigKey,
    secret: &Secret,
    version: Version,
) -> Option<Secret> {
    let is_it = |one: &ResealedKey| one.about == *about && one.version == version;
    let key = own_keys(mesh).keys.into_iter().find(is_it)?.key;
    Some(Secret { sealed: secret.sealed.clone(), keys: vec![key] })
}

fn own_keys(mesh: &Mesh) -> ResealedKeys {
    let records = mesh.records();
    records.get(&ResealedKeys::key(mesh.node_id())).and_then(ResealedKeys::of).unwrap_or_default()
}

/// Gets the per-site secrets that this node lacks, and records their keys, until `stop`.
pub(crate) async fn fetch_site_secrets(
    secrets: Arc<SecretService>,
    refresher: Arc<StateRefresher>,
    mesh: Mesh,
    stop: CancellationToken,
) {
    let (mut records, mut pace) = (mesh.watch_records(), Pace::new());
    loop {
        records.mark_unchanged();
        let needed = || secrets.site_secrets(&mesh, &refresher.fresh_desired_state());
        let needed = pace.run_throttled(needed).await;
        let (mut keys, mut pause) = (ResealedKeys::default(), CHECK_INTERVAL);
        for (about, secret, version) in needed {
            let is_open = tokio::select! {
                () = stop.cancelled() => return,
                opened = secrets.ask_for_reseal(&about, &secret, version) => opened.is_ok(),
            };
            let key = secrets.keys.resealed(&about, version).and_then(|mut one| one.keys.pop());
            match key.filter(|_| is_open) {
                Some(key) => keys.keys.push(ResealedKey { about, version, key }),
                None => pause = RETRY_DELAY,
            }
        }
        let (count, body) = (keys.keys.len(), keys.fit_into_body());
        if count > 0 && keys != own_keys(&mesh) {
            if keys.keys.len() < count {
                tracing::warn!(
                    "only {} of {count} re-sealed secrets can be kept for a restart; put the others again",
                    keys.keys.len()
                );
            }
            if let Err(error) = mesh.put_record(ResealedKeys::key(mesh.node_id()), body).await {
                tracing::warn!(%error, "failed to record the keys of re-sealed secrets; trying again");
                pause = RETRY_DELAY;
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = records.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
