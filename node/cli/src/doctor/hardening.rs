//! The check that a stolen machine would cost only its own site.

use wattle_contracts::id::CellName;
use wattle_node_api::SitesReply;

use super::Finding;
use crate::harden::DEFAULT_IS_CENTRAL;
use crate::output::labels;
use crate::site::{member_name, quoted};

const CHECK: &str = "hardening";

/// The advice to harden a mesh with sites, or the members of a hardened one that wait for an admin.
pub(super) fn check(roster: &SitesReply) -> Vec<Finding> {
    let has_sites = roster.sites.iter().filter(|site| site.closed_at.is_none()).count() > 1;
    let Some(hardening) = &roster.hardening else {
        let advice = Finding::warning(
            CHECK,
            "the mesh is not hardened, so the thief of one site's machine can affect the others"
                .into(),
            "at the office, see what would change: wattle mesh harden",
        );
        return Vec::from_iter(has_sites.then_some(advice));
    };

    let mut findings = vec![Finding::ok(CHECK, "the mesh is hardened".into())];
    if has_sites && hardening.central.contains(&CellName::default()) {
        let remedy = "name a site in every invitation, and revoke unused ones that lack it";
        findings.push(Finding::warning(CHECK, DEFAULT_IS_CENTRAL.into(), remedy));
    }

    for site in &roster.sites {
        let confirm = format!("wattle site confirm {}", quoted(&site.name));
        for member in &site.members {
            let name = member_name(member);
            if !member.ignored.is_empty() {
                findings.push(Finding::warning(
                    CHECK,
                    format!("{name} claims {}, which does not count", labels(&member.ignored)),
                    format!("if that label is right: {confirm} --labels-of {}. If not, find out who has set it", member.id.short()),
                ));
            }
            if member.has_arrived {
                findings.push(Finding::warning(
                    CHECK,
                    format!("{name} has moved, and may still act for its former site"),
                    format!("end that: {confirm}"),
                ));
            }
        }
    }
    findings
}
