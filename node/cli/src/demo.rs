//! `wattle demo`: Wattle's main job on one machine, with real processes and a real partition.
//!
//! Three nodes, each a process of its own, discover each other. An app's component runs on one, its store on another,
//! and the third serves it over HTTP. Then the component's node is partitioned, and the partition heals. The demo
//! needs neither root nor multicast: the nodes communicate through UDP forwarders that can drop packets
//! ([`wire::Wire`]).

mod nodes;
mod story;
mod wire;

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

#[derive(Args)]
pub(super) struct Demo {
    /// Keep the mesh running at the end, until Ctrl-C.
    #[arg(long)]
    keep: bool,
}

impl Demo {
    /// Runs the demo. Succeeds only if every step passes.
    pub(super) async fn run(self) -> Result<ExitCode> {
        let mut story = story::Story::begin();
        let played = tokio::select! {
            played = story.play() => played,
            _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        };
        let ended = match played {
            Ok(http) => story.end(http, self.keep).await,
            Err(error) => Err(error),
        };
        match ended {
            Ok(()) => Ok(ExitCode::SUCCESS),
            Err(error) => {
                story.failed(&error);
                Ok(ExitCode::FAILURE)
            }
        }
    }
}
