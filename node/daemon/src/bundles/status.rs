//! The state of the exchanges with all offline sites.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use wattle_contracts::id::CellName;
use wattle_contracts::quantity::format_millis;
use wattle_contracts::record::{OfflineSite, SiteLine};
use wattle_mesh_core::bundles::{Lacking, Route};
use wattle_mesh_net::{NodeView, View, WallClock};
use wattle_node_api::{BundlesReply, OfflineSiteInfo};

use super::protocol::{Request, no_frames};
use super::{BundleError, Bundles};

/// Maximum number of nodes of each end that are asked. Each has a copy, unless it was away.
const MAX_ASKED: usize = 3;

impl Bundles {
    /// The offline sites that concern this side of the gap, by the newest state that a few nodes have.
    pub(crate) async fn status(
        self: &Arc<Self>,
        counts_records: bool,
    ) -> Result<BundlesReply, BundleError> {
        let (cell, routes, view) = (self.own_cell()?, self.routes()?, self.state.view()?);
        let ends: BTreeSet<&CellName> = routes.iter().map(Route::near).collect();
        let mut nodes = Vec::new();
        for end in ends {
            let mut members: Vec<_> = view.alive().filter(|node| node.cell == *end).collect();
            members.sort_by_key(|node| !node.is_self);
            nodes.extend(members.into_iter().take(MAX_ASKED).map(|node| node.id));
        }
        let ask = |node| self.ask::<Vec<u8>>(node, Request::Status { counts_records }, no_frames());
        let mut sites: BTreeMap<CellName, (u64, OfflineSiteInfo)> = routes
            .iter()
            .map(|route| (route.site.clone(), (0, self.without_bundles(route, &view))))
            .collect();
        for json in join_all(nodes.into_iter().map(ask)).await.into_iter().flatten() {
            let served: Vec<(u64, OfflineSiteInfo)> =
                serde_json::from_slice(&json).unwrap_or_default();
            for (revision, info) in served {
                if let Some(known) = sites.get_mut(&info.site).filter(|known| known.0 <= revision) {
                    let OfflineSiteInfo { is_known, last, waiting_records, .. } = info;
                    *known = (
                        revision,
                        OfflineSiteInfo { is_known, last, waiting_records, ..known.1.clone() },
                    );
                }
            }
        }
        let (records, now) = (self.mesh()?.records(), WallClock::default().now());
        let desired = self.state.published();
        let is_due = |route: &&Route| {
            !route.declared.is_online() && !desired.closed_sites().contains(&route.site)
        };
        for route in routes.iter().filter(is_due) {
            if let Some((_, info)) = sites.get_mut(&route.site) {
                info.warnings = self.certificate_warnings(route);
                let declared = records.get(&OfflineSite::key(&route.site));
                let age = declared
                    .map_or(0, |record| now.0.saturating_sub(record.version.at.written().0));
                info.warnings.extend(never_answered(info, age));
            }
        }
        let sites = sites.into_values().map(|(_, info)| info).collect();
        let online = routes.into_iter().filter(|route| route.declared.is_online());
        let online_sites = online.map(|route| (route.site, route.declared)).collect();
        Ok(BundlesReply { mesh: self.mesh()?.mesh_id(), cell, sites, online_sites })
    }

    /// The sites for which this node's cell is an end, each with the revision of this node's state. Reads the disk.
    pub(crate) fn served_sites(
        &self,
        counts_records: bool,
    ) -> Result<Vec<(u64, OfflineSiteInfo)>, BundleError> {
        let (cell, records) = (self.own_cell()?, self.mesh()?.records());
        let view = self.state.view()?;
        let info = |route: Route| {
            let info = self.without_bundles(&route, &view);
            let (revision, last) = self.exchanges.last(route.peer());
            let waiting_records = counts_records.then(|| {
                let exchange = self.exchanges.load(route.peer());
                let lacking = Lacking::list(
                    &route,
                    exchange.their_tags(),
                    records.iter(),
                    records.all_lost(),
                );
                // An inventory does not show what has come by line since.
                let has_come = |one: &Lacking<'_>| {
                    info.is_connected
                        || Some(one.record.version.at.written().0) <= info.last_contact
                };
                let waits = |one: &&Lacking<'_>| {
                    !one.is_repeated && !one.record.is_node_report() && !has_come(one)
                };
                lacking.iter().filter(waits).count() as u64
            });
            (revision, OfflineSiteInfo { is_known: true, last, waiting_records, ..info })
        };
        Ok(self.routes()?.into_iter().filter(|route| *route.near() == cell).map(info).collect())
    }

    /// The routes to all sites that exchange bundles; at an offline site, only its own.
    pub(super) fn routes(&self) -> Result<Vec<Route>, BundleError> {
        let (cell, records) = (self.own_cell()?, self.mesh()?.records());
        let route = |site| Route::new(&cell, site, &|key: &_| records.get(key));
        let mut routes: Vec<Route> =
            records.iter().filter_map(OfflineSite::offline_or_online).map(route).collect();
        if routes.iter().any(|route| route.is_at_site && !route.declared.is_online()) {
            routes.retain(|route| route.is_at_site);
        }

        // Nobody would deliver a stick to a connected site that is closed and dark.
        let desired = self.state.published();
        routes.retain(|route| {
            route.is_at_site
                || !route.declared.is_online()
                || !desired.closed_sites().contains(&route.site)
        });
        Ok(routes)
    }

    /// The state of a route according to its declaration and the `view`.
    fn without_bundles(&self, route: &Route, view: &View) -> OfflineSiteInfo {
        let OfflineSite { via, expect_seconds, line, .. } = &route.declared;
        let is_closed = self.state.published().closed_sites().contains(&route.site);
        let is_far = |node: &&NodeView| node.cell == *route.peer() && !line.is_never();
        let far = || view.nodes.values().filter(is_far);
        OfflineSiteInfo {
            site: route.site.clone(),
            via: via.clone(),
            expect_seconds: expect_seconds.filter(|_| *line != SiteLine::Always && !is_closed),
            line: *line,
            is_connected: far().any(NodeView::is_reachable),
            last_contact: far().filter_map(|node| Some(node.last_contact?.0)).max(),
            is_known: false,
            last: None,
            waiting_records: None,
            warnings: Vec::new(),
        }
    }
}

/// The warning about a site that was declared `age` milliseconds ago, if its first bundle is overdue.
fn never_answered(info: &OfflineSiteInfo, age: u64) -> Option<String> {
    let expected = info.expect_seconds?.saturating_mul(1000);
    (info.is_known && !info.is_connected && info.last_word().is_none() && age > expected)
        .then(|| format!("no bundle has come within the expected {}", format_millis(expected)))
}
