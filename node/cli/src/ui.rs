//! `wattle ui`.

mod browser;
mod node_source;
mod site_details;

use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use futures::StreamExt as _;
use serde_json::json;
use wattle_node_api::NodesReply;

use self::node_source::NodeSource;
use super::NodeArgs;
use super::output::print;
use crate::dashboard::PageServer;

/// Open the dashboard in a browser.
///
/// The dashboard shows problems, sites, machines, apps, logs and messages live, and the commands that change them. This command
/// serves it on the loopback address only, until Ctrl-C.
#[derive(Args)]
pub(super) struct Ui {
    /// Print the link instead of opening a browser.
    #[arg(long)]
    print: bool,
    /// Serve the dashboard on this port. Default: any free port. A browser on another machine can reach it through
    /// `ssh -L PORT:127.0.0.1:PORT`.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    port: Option<u16>,
    #[command(flatten)]
    node: NodeArgs,
}

impl Ui {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        // An unreachable node is better reported here than in the dashboard.
        client.get::<NodesReply>("/v1/nodes").await?;
        let (json, opens) = (self.node.json, !self.print && !self.node.json);
        let source = Arc::new(NodeSource::new(self.node));
        let address = (Ipv4Addr::LOCALHOST, self.port.unwrap_or(0)).into();
        let server = PageServer::bind(address, source).await?;
        let links = server.links();
        let show_links = async {
            let mut links = pin!(links.enumerate());
            while let Some((number, link)) = links.next().await {
                match (json, number) {
                    (true, _) => print(&format!("{}\n", json!({ "url": link })))?,
                    (false, 0) => print(&format!("{link}\n"))?,
                    (false, _) => print(&format!("for another browser: {link}\n"))?,
                }
                if number == 0 && opens {
                    browser::open(&link);
                }
            }
            anyhow::Ok(())
        };
        tokio::select! {
            () = server.serve() => Ok(()),
            shown = show_links => shown,
            stopped = tokio::signal::ctrl_c() => Ok(stopped?),
        }
    }
}
