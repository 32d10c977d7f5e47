//! An office and a ship that never meet, and the cost of carrying a bundle between them.

use anyhow::Result;

use crate::cost::Cost;
use crate::node::{Node, Site, run};
use crate::places;

/// The cells `hq` and `ship`, with one node each.
pub(super) struct Gap {
    pub(super) office: Node,
    pub(super) ship: Node,
    pub(super) site: Site,
}

/// One bundle, from one side to the other.
pub(super) struct Leg {
    /// The size of all files on the stick.
    pub(super) bytes: u64,
    pub(super) pack: Cost,
    pub(super) take: Cost,
}

impl Gap {
    pub(super) async fn new() -> Result<Self> {
        let gap = Self::start(Site::at(places::on_disk("gap")?)?).await?;
        run(&mut gap.site.command(&gap.office, &["bundle", "offline", "ship"]))?;
        gap.trip().await?;
        Ok(gap)
    }

    /// Restarts both nodes, so that memory which they have freed does not hide their growth.
    pub(super) async fn restart(self) -> Result<Self> {
        let Self { office, ship, site } = self;
        drop((office, ship));
        Self::start(site).await
    }

    /// A round trip from the office. Returns the bytes there and back.
    pub(super) async fn trip(&self) -> Result<(u64, u64)> {
        let there = self.carry(&self.office, &self.ship).await?;
        Ok((there.bytes, self.carry(&self.ship, &self.office).await?.bytes))
    }

    /// Packs a bundle to an empty stick, and takes it.
    pub(super) async fn carry(&self, from: &Node, to: &Node) -> Result<Leg> {
        let stick = places::on_disk("stick")?;
        let path = stick.path().to_string_lossy();
        let pack = self.cost(from, &["bundle", "pack", &path]).await?;
        let take = self.cost(to, &["bundle", "sync", &path, "--no-answer"]).await?;
        Ok(Leg { bytes: places::size_below(stick.path())?, pack, take })
    }

    async fn start(site: Site) -> Result<Self> {
        let start = async |cell| {
            let label = format!("cell={cell}");
            let flags = ["--label", &label, "--host-directory", "off", "--http", "127.0.0.1:0"];
            site.start_with(cell, &flags).await
        };
        let (office, ship) = (start("hq").await?, start("ship").await?);
        Ok(Self { office, ship, site })
    }

    async fn cost(&self, node: &Node, args: &[&str]) -> Result<Cost> {
        Cost::of(self.site.command(node, args), &[node]).await
    }
}
