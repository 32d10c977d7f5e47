//! `wattle ui`.

mod browser;
mod node_source;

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

/// Show the mesh in the browser.
///
/// The page shows machines, apps, calls, logs and messages as they change, and the commands that change something. It is
/// served by this command, on this machine's loopback address alone, until Ctrl-C.
#[derive(Args)]
pub(super) struct Ui {
    /// Print the link, and open no browser.
    #[arg(long)]
    print: bool,
    /// Serve the page on this port; a free one if it is left out. For a browser elsewhere, which reaches it by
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
