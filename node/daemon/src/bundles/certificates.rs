//! Warnings about certificates that end before a bundle can renew them.

use wattle_mesh_core::bundles::{Ending, Route, renewal_lead};
use wattle_mesh_net::WallClock;
use wattle_node_local::timestamp::rfc3339;

use super::Bundles;

/// Maximum number of certificates that are named.
const MAX_NAMED: usize = 5;

/// The shortest lifetime that a warning suggests, in days.
const MIN_SUGGESTED_DAYS: u64 = 90;

impl Bundles {
    /// The warnings for both ends of `route`, each with the command that fixes it.
    pub(super) fn certificate_warnings(&self, route: &Route) -> Vec<String> {
        // Those of an online site are renewed over its line.
        let Some(mesh) = self.state.mesh().filter(|_| !route.declared.is_online()) else {
            return Vec::new();
        };
        let (records, rights, now) = (mesh.records(), mesh.rights(), WallClock::default().now());
        let all = Ending::all(route, |key| records.get(key), &rights, now);
        let days = renewal_lead(&route.declared)
            .as_secs()
            .div_ceil(24 * 3600)
            .saturating_mul(2)
            .max(MIN_SUGGESTED_DAYS);
        let warning = |Ending { node, cell, until, has_former_authority }: &Ending| {
            let at = rfc3339(until.0);
            let end = if *until < now {
                format!("ended at {at}")
            } else {
                format!("ends at {at}, too early for the next trip")
            };
            let remedy = if *has_former_authority {
                format!("wattle mesh renew {node} --key NEW-MESH-KEY")
            } else {
                format!(
                    "wattle mesh renew {node} --days {days} (automatically: wattle mesh renewer NODE --papers {days}d)"
                )
            };
            let name = self.name_of(*node);
            let site = self.site_name(cell);
            let via = self.site_name(&route.declared.via);
            format!(
                "the certificate of {name} in {site} {end}; in {via}, run this and then pack: {remedy}"
            )
        };
        let more = all.len().saturating_sub(MAX_NAMED);
        let more = (more > 0).then(|| format!("{more} more certificates end too early"));
        all.iter().take(MAX_NAMED).map(warning).chain(more).collect()
    }
}
