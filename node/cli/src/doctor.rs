//! `wattle doctor`.

mod bundles;
mod closings;
mod hardening;
mod machine;
mod messages;
mod network;
mod problems;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::json;
use wattle_mesh_core::problems::{ProblemKind, Subject};
use wattle_mesh_core::sites::AwaitsSite;
use wattle_node_api::{Diagnosis, NodesReply, OutboxHolder, ProblemInfo};
use wattle_node_local::timestamp;

use super::NodeArgs;
use super::output::{print_outcome, shown};
use super::site::{KnownValues, fetch_roster};

#[derive(Args)]
pub(super) struct Doctor {
    /// Also write the results to this file, for a bug report. It contains no keys, tokens, passwords or data of apps.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    check: &'static str,
    level: Level,
    text: String,
    /// The errors behind it.
    details: Vec<String>,
    /// What to do.
    remedy: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    /// It works, but not as well as it could, or not for long.
    Warning,
    Problem,
}

impl Doctor {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let findings = match client.get::<NodesReply>("/v1/nodes").await {
            Ok(_) => {
                // The tests take seconds, in which connections may end.
                let diagnosis: Diagnosis = client.post("/v1/diagnosis", &json!({})).await?;
                let nodes: NodesReply = client.get("/v1/nodes").await?;
                let present = crate::status::problems::present(&client, &nodes).await?;
                let mut findings = check(&nodes, &diagnosis, &present);
                findings.push(machine::encryption(diagnosis.disk_encrypted));
                let titles = nodes.site_titles();
                let bundles = client.get("/v1/bundles").await.ok();
                findings.extend(
                    bundles.and_then(|it| bundles::contact(&it, &titles, timestamp::now().0)),
                );
                let holders: Vec<OutboxHolder> =
                    client.get("/v1/outbox/holders").await.unwrap_or_default();
                findings.extend(messages::gaps(&holders, &nodes));
                let roster = fetch_roster(&client).await.ok();
                findings.extend(roster.iter().flat_map(closings::due));
                findings.extend(roster.iter().flat_map(hardening::check));
                if let Some(roster) = &roster
                    && let Ok(known) = KnownValues::fetch(&client).await
                {
                    let undone = roster.sites.iter().flat_map(|site| known.overwritten(site));
                    findings
                        .extend(undone.map(|one| Finding::problem("values", one.text, one.remedy)));
                }
                findings
            }
            Err(error) if error.is_nobody() => machine::stopped(&error, self.node.data_folder()),
            Err(error) => return Err(error.into()),
        };
        let mut text = describe(&findings);
        if let Some(path) = &self.report {
            report::write(path, &text, &client).await?;
            text.push_str(&format!("the report is in {}\n", path.display()));
        }
        print_outcome(self.node.json, &json!({ "findings": findings }), &text)?;
        let problems = findings.iter().filter(|finding| finding.level == Level::Problem).count();
        ensure!(problems == 0, "{problems} of {} checks found a problem", findings.len());
        Ok(())
    }
}

impl Finding {
    fn ok(check: &'static str, text: String) -> Self {
        Self { check, level: Level::Ok, text, details: Vec::new(), remedy: None }
    }

    fn warning(check: &'static str, text: String, remedy: impl Into<String>) -> Self {
        Self { level: Level::Warning, remedy: Some(remedy.into()), ..Self::ok(check, text) }
    }

    fn problem(check: &'static str, text: String, remedy: impl Into<String>) -> Self {
        Self { level: Level::Problem, ..Self::warning(check, text, remedy) }
    }
}

/// The advice for a problem of this `kind` that a check has found by itself.
fn advice(kind: ProblemKind) -> String {
    kind.advice(&Subject::default())
}

fn check(nodes: &NodesReply, diagnosis: &Diagnosis, present: &[ProblemInfo]) -> Vec<Finding> {
    let mut findings = network::peers(nodes, diagnosis);
    findings.extend(network::membership(nodes));
    findings.extend(network::mtu(diagnosis));
    findings.extend(network::names(diagnosis));
    findings.extend(machine::clocks(nodes, diagnosis));
    findings.extend(machine::certificates(nodes));
    findings.push(machine::disk(diagnosis.disk_left_bytes));
    findings.extend(machine::stores(nodes));
    findings.push(machine::versions(nodes));
    findings.extend(site_wait(nodes));
    findings.extend(problems::findings(present, nodes, diagnosis));
    findings
}

/// A problem for each thing that waits on this node for the records of its site.
fn site_wait(nodes: &NodesReply) -> impl Iterator<Item = Finding> {
    let remedy = if nodes.awaited_members.is_empty() {
        "restore contact with a neighbour or the office. If no node with those records will return, delete \
         `site-records` in the data folder, and restart"
            .into()
    } else {
        format!(
            "connect a machine that may have them: {}. If those are gone for good, revoke them (wattle access \
             revoke NODE), and set the values and secrets that only they had again",
            nodes.names().all(&nodes.awaited_members)
        )
    };
    let apps = nodes.withheld_apps.iter().map(|app| AwaitsSite(app.clone()).to_string());
    let secrets = nodes.withholds_secrets.then(|| {
        "this node is new at its site, and refuses shared secrets until it has the site's records".into()
    });
    apps.chain(secrets).map(move |text: String| Finding::problem("sites", text, &remedy))
}

fn describe(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { check, level, text: summary, details, remedy } in findings {
        let level = match level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Problem => "PROBLEM",
        };
        text.push_str(&format!("{level:<8} {check:<12} {}\n", shown(summary)));
        let remedy = remedy.iter().map(|remedy| format!("to do: {remedy}"));
        for line in details.iter().cloned().chain(remedy) {
            text.push_str(&format!("{:22}{}\n", "", shown(&line)));
        }
    }
    text
}
