//! The check of a site that exchanges bundles: whether a line or a stick still reaches it.

use wattle_contracts::record::SiteLine;
use wattle_mesh_core::roster::{SiteTitles, quoted};
use wattle_node_api::{BundlesReply, OfflineSiteInfo};

use super::Finding;
use crate::status::ago;

/// Time after which a site without `--expect` misses its office, in seconds.
const DEFAULT_EXPECT_SECONDS: u64 = 30 * 24 * 3600;

/// The contact of the node's site with its office at `now`, if it exchanges bundles with one.
pub(super) fn contact(bundles: &BundlesReply, titles: &SiteTitles, now: u64) -> Option<Finding> {
    let info = bundles.sites.iter().find(|info| info.site == bundles.cell)?;
    let OfflineSiteInfo { site, via, line, .. } = info;
    let site = quoted(&titles.of(site));
    let via = titles.of(via);
    if info.is_connected {
        return Some(Finding::ok("bundles", format!("this site has a line to {via}")));
    }

    // The line that an online site has lost is no sign that sticks come.
    let last = match line {
        SiteLine::Always => info.last.as_ref().map(|last| last.packed),
        _ => info.last_word(),
    };
    let expected = info.expect_seconds.unwrap_or(DEFAULT_EXPECT_SECONDS).saturating_mul(1000);
    let is_recent = last.is_some_and(|last| now.saturating_sub(last) <= expected);
    let word = match last {
        Some(last) => format!("the last word from {via} was {}", ago(last, now)),
        None => format!("no bundle from {via} has come"),
    };
    let dialling = match line {
        SiteLine::Never => format!(
            "it dials nobody, and ignores --join; to change that, at {via}: wattle bundle offline \
             {site} --dial, and send a stick"
        ),
        _ => format!("it dials {via}, and connects by itself once a line is there"),
    };

    let finding = if is_recent {
        Finding::ok("bundles", format!("this site has no line, and uses sticks: {word}"))
    } else {
        let remedy = format!(
            "at {via}: wattle bundle pack STICK --for {site}; here: wattle bundle sync STICK"
        );
        Finding::problem(
            "bundles",
            format!("this site has neither a line nor sticks: {word}"),
            remedy,
        )
    };
    Some(Finding { details: vec![dialling], ..finding })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wattle_contracts::id::MeshId;

    use super::super::Level;
    use super::*;

    #[test]
    fn a_site_has_a_problem_once_neither_a_line_nor_a_stick_has_come_in_time() {
        const DAY: u64 = 86_400_000;
        let level = |line: &str, is_connected: bool, days: u64| {
            let site = json!({
                "site": "ship", "via": "hq", "expect_seconds": 10 * 86_400, "is_known": true,
                "line": line, "is_connected": is_connected, "last_contact": 0,
            });
            let bundles =
                json!({ "mesh": MeshId::from_bytes([1; 32]), "cell": "ship", "sites": [site] });
            let bundles = serde_json::from_value(bundles).unwrap();
            contact(&bundles, &SiteTitles::default(), days * DAY).unwrap().level
        };

        assert_eq!(level("sometimes", false, 9), Level::Ok);
        assert_eq!(level("sometimes", false, 11), Level::Problem);
        assert_eq!(level("sometimes", true, 11), Level::Ok);
        assert_eq!(level("always", false, 1), Level::Problem);
    }
}
