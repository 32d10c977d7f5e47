//! `wattle survive`.

use anyhow::Result;
use clap::Args;
use wattle_contracts::id::AppName;
use wattle_node_api::{FailureInfo, SurviveReply};

use super::NodeArgs;
use super::output::{print, print_json, table};

#[derive(Args)]
pub(super) struct Survive {
    /// An app. Default: all apps.
    app: Option<AppName>,
    #[command(flatten)]
    node: NodeArgs,
}

impl Survive {
    pub(super) async fn run(self) -> Result<()> {
        let only = self.app.as_ref().map(|app| format!("?app={app}")).unwrap_or_default();
        let reply: SurviveReply = self.node.client()?.get(&format!("/v1/survive{only}")).await?;
        if self.node.json {
            return print_json(&reply);
        }
        print(&text(&reply))
    }
}

fn text(reply: &SurviveReply) -> String {
    let missing = reply
        .missing
        .iter()
        .map(|loss| ["-".to_owned(), loss.of.clone(), format!("{} already", loss.why)]);
    let failures = reply.failures.iter().flat_map(|FailureInfo { nodes, breaks }| {
        let nodes: Vec<String> = nodes.iter().map(|node| reply.names.short(*node)).collect();
        let nodes = nodes.join(" and ");
        breaks.iter().map(move |loss| [nodes.clone(), loss.of.clone(), loss.why.clone()])
    });
    let rows: Vec<_> = missing.chain(failures).collect();
    if rows.is_empty() {
        format!("{}\n", reply.summary)
    } else {
        format!(
            "{}\n\n{}",
            reply.summary,
            table(["IF THIS FAILS", "THIS BREAKS", "BECAUSE"], &rows)
        )
    }
}
