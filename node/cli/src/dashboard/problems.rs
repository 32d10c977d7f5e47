//! The problems, as the dashboard receives them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use wattle_contracts::id::{AppName, NodeId};
use wattle_node_api::ProblemInfo;

use super::sites::{Sites, key_of_problem};
use super::summary::is_false;

/// A [`ProblemInfo`] without `null`, which means deletion in a patch.
#[derive(Serialize)]
pub(super) struct ProblemSummary<'a> {
    kind: &'a str,
    #[serde(skip_serializing_if = "is_false")]
    critical: bool,
    /// Whether it is the last news of a failure at a site that can't be asked now.
    #[serde(skip_serializing_if = "is_false")]
    last_news: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    site: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    app: Option<&'a AppName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<NodeId>,
    affects: &'a BTreeSet<AppName>,
    text: &'a str,
    advice: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silenced_until: Option<u64>,
}

/// The present and the ended problems by id, so that a new one is a small patch.
pub(super) fn problems<'a>(
    all: &'a [ProblemInfo],
    sites: &Sites,
) -> BTreeMap<&'a str, ProblemSummary<'a>> {
    let summarize = |problem: &'a ProblemInfo| {
        let site = key_of_problem(problem);
        let place = site.as_ref().and_then(|key| sites.get(key));
        let summary = ProblemSummary {
            kind: &problem.kind,
            critical: problem.is_critical(),
            last_news: problem.end.is_none()
                && place.is_some_and(|site| site.has_last_failed_by(problem)),
            site,
            app: problem.app.as_ref(),
            node: problem.node,
            affects: &problem.affects,
            text: &problem.text,
            advice: &problem.advice,
            start: problem.start,
            end: problem.end,
            silenced_until: problem.silenced_until,
        };
        (problem.id.as_str(), summary)
    };
    all.iter().map(summarize).collect()
}
