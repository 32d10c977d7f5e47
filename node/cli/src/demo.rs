//! `wattle demo`: Wattle's main job on one machine, with real processes, a real crash and a real partition.
//!
//! Three tills, each a process of its own, discover each other and replicate two stores. The till that leads the store
//! of receipt numbers is killed, and the numbers go on. Then a till is partitioned, both sides keep selling, and their
//! totals merge. The demo needs neither root nor multicast: the nodes communicate through UDP forwarders that can drop
//! packets ([`wire::Wire`]).

mod app;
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
            Ok(()) => story.end(self.keep).await,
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
