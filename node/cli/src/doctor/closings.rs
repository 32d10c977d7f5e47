//! The check for closings that only wait for the operator.

use wattle_node_api::SitesReply;

use super::Finding;
use crate::site::NamedSite;

/// A warning for each closed site that has handed everything over. A leaf could not finish the closing.
pub(super) fn due(roster: &SitesReply) -> impl Iterator<Item = Finding> {
    let sites = roster.sites.iter().filter(|site| site.is_closing_due && !roster.partial);
    sites.map(|site| {
        Finding::warning(
            "sites",
            format!("the site `{}` has handed everything over, and is still closing", site.name),
            format!("finish that: wattle site close {}", NamedSite::Id(site.id.clone())),
        )
    })
}
