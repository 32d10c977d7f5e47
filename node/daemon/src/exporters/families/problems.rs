//! The present problems, as one metric.

use wattle_contracts::id::CellName;
use wattle_node_api::ProblemInfo;

use super::{Family, gauge};

pub(super) fn family(problems: &[ProblemInfo]) -> Family {
    let family =
        gauge("problem", "1 for each problem that needs an operator; 0 while it is silenced");
    let present = problems.iter().filter(|problem| problem.end.is_none());
    present.fold(family, |family, one| family.with(labels(one), one.needs_action().into()))
}

fn labels(problem: &ProblemInfo) -> Vec<(&'static str, String)> {
    let site = problem.site.as_ref().map(|site| match site.label.as_str() {
        CellName::LABEL => site.value.clone(),
        label => format!("{label}={}", site.value),
    });
    vec![
        ("id", problem.id.clone()),
        ("kind", problem.kind.clone()),
        ("severity", problem.severity.clone()),
        ("site", site.unwrap_or_default()),
        ("app", problem.app.as_ref().map(ToString::to_string).unwrap_or_default()),
    ]
}
