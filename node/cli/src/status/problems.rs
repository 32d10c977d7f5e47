//! The list of problems, with which `wattle status` begins, and `wattle status --check`.

use anyhow::{Result, ensure};
use wattle_contracts::id::AppName;
use wattle_contracts::record::StoreSite;
use wattle_node_api::{Client, ClientError, NodesReply, ProblemInfo, ProblemsReply};

use crate::output::{counted, print, print_json, rfc3339, shown};

/// Maximum number of problems that precede a status.
const MAX_LISTED: usize = 10;

/// The present problems. Those of an older node are derived here from its `nodes`, and so lack those of apps.
pub(crate) async fn present(client: &Client, nodes: &NodesReply) -> Result<Vec<ProblemInfo>> {
    let mut problems = match client.get::<ProblemsReply>("/v1/problems").await {
        Ok(reply) => reply.problems,
        // Over the network, an older node refuses a path that it does not know.
        Err(ClientError::TooOld { .. } | ClientError::Refused(_)) => {
            nodes.problems_of_machines(client.get("/v1/upgrade").await.ok().as_ref())
        }
        Err(error) => return Err(error.into()),
    };
    problems.retain(|problem| problem.end.is_none());
    Ok(problems)
}

/// The lines that precede the status of `app` at `site`; empty if there is no problem.
pub(super) fn heading(
    mut problems: Vec<ProblemInfo>,
    app: Option<&AppName>,
    site: Option<&StoreSite>,
) -> String {
    problems.retain(|problem| {
        app.is_none_or(|app| problem.affects.contains(app))
            && problem.site.as_ref().zip(site).is_none_or(|(own, wanted)| own == wanted)
    });
    problems.sort_by_key(|problem| !problem.needs_action());

    let mut text: String = problems.iter().take(MAX_LISTED).map(lines).collect();
    if problems.len() > MAX_LISTED {
        let more = problems.len() - MAX_LISTED;
        text.push_str(&format!("and {more} more; to list all: wattle status --check\n"));
    }
    if text.is_empty() { text } else { text + "\n" }
}

/// Lists the problems of `app`, or all, and fails if any of them needs action.
///
/// An older node can't tell, so that is an error too.
pub(super) async fn check(client: &Client, app: Option<&AppName>, json: bool) -> Result<()> {
    let mut reply: ProblemsReply = client.get("/v1/problems").await?;
    reply.problems.retain(|problem| {
        problem.end.is_none() && app.is_none_or(|app| problem.affects.contains(app))
    });
    let count = reply.problems.iter().filter(|problem| problem.needs_action()).count();

    if json {
        print_json(&reply)?;
    } else {
        let mut text: String = reply.problems.iter().map(lines).collect();
        if count == 0 {
            text.push_str("nothing needs action\n");
        }
        if reply.partial {
            text.push_str("this node sees only its own site and the central ones\n");
        }
        print(&text)?;
    }
    ensure!(count == 0, "found {}", counted(count as u64, "problem"));
    Ok(())
}

fn lines(problem: &ProblemInfo) -> String {
    let ProblemInfo { id, severity, text, advice, start, silenced_until, .. } = problem;
    let since = start.map(|start| format!("since {}; ", rfc3339(start))).unwrap_or_default();
    let (heading, detail) = match silenced_until {
        Some(until) => ("silenced", format!("{since}silenced until {}", rfc3339(*until))),
        None => (severity.as_str(), format!("{since}to do: {advice}")),
    };
    format!("{:<9} {} ({})\n{:10}{}\n", shown(heading), shown(text), shown(id), "", shown(&detail))
}
