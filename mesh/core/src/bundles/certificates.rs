//! The certificates of the two ends of an exchange, which must outlast the trips between them.
//!
//! A renewal waits up to one interval for the next bundle, which then travels for up to another one.

use std::collections::BTreeMap;
use std::time::Duration;

use wattle_contracts::id::{CellName, NodeId};
use wattle_contracts::record::{OfflineSite, Record, RecordBody, RecordKey};
use wattle_contracts::trust::UnixMillis;

use super::Route;
use crate::rights::Rights;

/// The interval between two bundles, for a site that declares none.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);

/// The time before its expiry at which a certificate of either end needs a renewal.
pub fn renewal_lead(site: &OfflineSite) -> Duration {
    site.expect_seconds.map_or(DEFAULT_INTERVAL, Duration::from_secs).saturating_mul(2)
}

/// A node whose certificate is renewed early.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EarlyRenewal {
    /// Its longest [`renewal_lead`].
    pub lead: Duration,
    /// Whether it is renewed without being reachable, because it was alive at its site's last word.
    pub is_offline: bool,
}

impl EarlyRenewal {
    /// The nodes at the ends of all exchanges, for a renewer in the cell `own`. `record` returns the current record of a key.
    pub fn all<'a>(
        own: &CellName,
        sites: &[(CellName, OfflineSite)],
        record: impl Fn(&RecordKey) -> Option<&'a Record>,
        rights: &Rights,
    ) -> BTreeMap<NodeId, Self> {
        let is_connected = sites.iter().all(|(cell, _)| cell != own);
        let mut cells: BTreeMap<&CellName, Self> = BTreeMap::new();
        for (cell, site) in sites {
            for (end, is_offline) in [(cell, is_connected), (&site.via, false)] {
                let early = cells.entry(end).or_default();
                early.lead = early.lead.max(renewal_lead(site));
                early.is_offline |= is_offline;
            }
        }
        let nodes = cells.into_iter().flat_map(|(cell, early)| {
            members(cell, &record, rights).into_iter().map(move |node| (node, early))
        });
        nodes.collect()
    }
}

/// A certificate that ends before a later bundle can replace it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// Its node.
    pub node: NodeId,
    /// The node's cell.
    pub cell: CellName,
    /// Its end.
    pub until: UnixMillis,
    /// Whether it ends because a previous key of the mesh has signed it.
    pub has_former_authority: bool,
}

impl Ending {
    /// Those of both ends of `route`, the earliest first. At the site, renewals have their trip behind them.
    pub fn all<'a>(
        route: &Route,
        record: impl Fn(&RecordKey) -> Option<&'a Record>,
        rights: &Rights,
        now: UnixMillis,
    ) -> Vec<Self> {
        let needed = now.plus(renewal_lead(&route.declared) / if route.is_at_site { 2 } else { 1 });
        let mut all = Vec::new();
        for cell in [&route.site, &route.declared.via] {
            all.extend(members(cell, &record, rights).into_iter().filter_map(|node| {
                let certificate = rights.certificate(node, None)?;
                let validity = rights.validity(&certificate)?;
                let has_former_authority = certificate.validity() != Some(validity);
                let (cell, until) = (cell.clone(), validity.until);
                (until < needed).then_some(Self { node, cell, until, has_former_authority })
            }));
        }
        all.sort_by_key(|ending| (ending.until, ending.node));
        all
    }
}

/// The members in the last summary of `cell`.
fn members<'a>(
    cell: &CellName,
    record: &impl Fn(&RecordKey) -> Option<&'a Record>,
    rights: &Rights,
) -> Vec<NodeId> {
    let summary = record(&RecordKey::Cell(cell.clone())).map(|record| &record.body);
    let Some(RecordBody::Cell(summary)) = summary else { return Vec::new() };
    let present = summary.members.iter().map(|member| rights.present(member.node));
    present.filter(|node| !rights.is_revoked(*node)).collect()
}
