//! `wattle node leave`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use wattle_node_api::{LeaveReply, NodesReply};
use wattle_node_local::data_dir::await_release;

use super::NodeArgs;
use super::output::{print, print_json};
use super::units::{SECONDS, whole};

/// Interval between two checks whether the node has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args)]
pub(super) struct Leave {
    #[command(flatten)]
    node: NodeArgs,
    /// Time to wait for the node to leave, in seconds or with a unit (5min). The node continues to shut down after
    /// that.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = whole::<u64>(SECONDS))]
    timeout: u64,
}

impl Leave {
    pub(super) async fn run(self) -> Result<()> {
        let client = self.node.client()?;
        let reply: LeaveReply = client.post("/v1/leave", &()).await?;
        let gone = async {
            while !client.get::<NodesReply>("/v1/nodes").await.is_err_and(|error| error.is_nobody())
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(self.timeout), gone).await.is_err() {
            bail!("{} is still finishing calls after {} s", reply.node, self.timeout);
        }
        // The node closes its stores and its audit log after its socket, and the next command may copy the folder.
        if let Some(folder) = self.node.data_folder() {
            tokio::task::spawn_blocking(move || await_release(&folder)).await?;
        }

        if self.node.json {
            return print_json(&reply);
        }
        print(&format!("{} has left\n", reply.node))
    }
}
