//! `wattle site gateways`.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use wattle_contracts::id::{CellName, NodeId};
use wattle_node_api::{
    EndpointInfo, GATEWAY_QUESTION, GatewayInfo, MemberStatus, Names, NodesReply, STORES_OF_ALL,
};

use super::SiteArgs;
use crate::NodeArgs;
use crate::output::{print_outcome, rfc3339, shown, table};
use crate::questions::{Asker, Gathered, name_unanswered};

/// Timeout for the responses, on a local network.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct Gateways {
    #[command(flatten)]
    site: SiteArgs,
    #[command(flatten)]
    node: NodeArgs,
}

impl Gateways {
    pub(super) async fn run(self) -> Result<()> {
        let nodes: NodesReply = self.node.client()?.get("/v1/nodes").await?;
        let own = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.cell.clone());
        let site: CellName = self.site.cell()?.or(own).unwrap_or_default();

        let asker = Asker::new(&self.node, &nodes)?;
        let about = STORES_OF_ALL.parse()?;
        let machines =
            nodes.nodes.iter().filter(|it| it.cell == site && it.status != MemberStatus::Left);
        let questions = machines.map(|node| asker.question(node.id, &about, GATEWAY_QUESTION, &()));
        let Gathered { mut lines, failed, .. } =
            asker.gather::<GatewayInfo>(questions.collect::<Result<_, _>>()?, ANSWER_TIMEOUT).await;

        let names = nodes.names();
        name_unanswered("the gateways", &failed, &names);
        ensure!(
            !lines.is_empty(),
            "no machine of the site {} has responded",
            shown(nodes.site_title(&site))
        );
        lines.sort_by_key(|(node, _)| names.short(*node));

        let of_node =
            |(node, info): &(NodeId, GatewayInfo)| json!({ "node": node, "gateway": info });
        let value =
            json!({ "nodes": lines.iter().map(of_node).collect::<Vec<_>>(), "unanswered": failed });
        print_outcome(self.node.json, &value, &describe(&lines, &names))
    }
}

fn describe(gateways: &[(NodeId, GatewayInfo)], names: &Names) -> String {
    let rows = gateways.iter().flat_map(|(node, info)| {
        let until = info.certified_until.map_or_else(|| "-".into(), rfc3339);
        let row = move |it: &EndpointInfo| {
            [names.short(*node), it.urls.join(" "), state(it), until.clone()]
        };
        info.endpoints.iter().map(row)
    });
    let rows: Vec<_> = rows.map(|row| row.map(|cell| shown(&cell))).collect();
    let mut text = if rows.is_empty() {
        "no machine of this site serves a [gateway] of an app\n".into()
    } else {
        table(["MACHINE", "URL", "STATE", "CERTIFIED UNTIL"], &rows)
    };

    for (node, info) in gateways {
        for problem in info.address_problems.iter().chain(&info.certificate_problems) {
            let _ = writeln!(text, "\n{}: {}", shown(&names.short(*node)), shown(problem));
        }
    }
    text
}

fn state(endpoint: &EndpointInfo) -> String {
    let role = match endpoint.address {
        Some(_) if endpoint.is_held => "has the address, ",
        Some(_) => "standby, ",
        None => "",
    };
    match &endpoint.not_ready {
        Some(why) => format!("{role}not ready: {why}"),
        None => format!("{role}ready"),
    }
}
