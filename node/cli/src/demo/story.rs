//! The steps of the demo, narrated as they happen. Every statement is verified before it is printed.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};
use wattle_contracts::id::PublisherKey;
use wattle_contracts::key::SigningKey;
use wattle_node_api::Client;
use wattle_node_local::data_dir::write_private;

use super::app;
use super::nodes::{DemoNode, NAMES, Site};
use super::wire::Cut;
use crate::apply::{self, Changes};

/// Timeout of a chapter, which also catches a node that never responds.
const CHAPTER_TIMEOUT: Duration = Duration::from_secs(120);

/// The pause between two requests of a client, and between two checks of a condition.
const PAUSE: Duration = Duration::from_millis(40);

/// Number of receipts that each of two clients draws before the crash, and after it.
const RECEIPTS: u64 = 10;

/// Number of sales on the small and on the large side of the partition.
const SALES: (u64, u64) = (7, 12);

/// The pause between two sales at a till.
const SALE_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Story {
    begun: Instant,
    nodes: Vec<DemoNode>,
    /// The folder with the nodes' data and logs. It is dropped after them.
    folder: Option<TempDir>,
}

impl Story {
    pub(super) fn begin() -> Self {
        Self { begun: Instant::now(), nodes: Vec::new(), folder: None }
    }

    /// Runs all chapters.
    pub(super) async fn play(&mut self) -> Result<()> {
        println!(
            "A shop with three tills on this machine: three processes, no server, no database to install.\n"
        );
        let folder = tempfile::Builder::new().prefix("wattle-demo-").tempdir()?;
        let (site, manifest) = prepare(folder.path())?;
        self.folder = Some(folder);
        in_time("starting the tills", self.start(&site)).await?;
        let leader = in_time("applying the app", self.apply(&manifest)).await?;
        in_time("the failover", self.crash(leader)).await?;
        let leader = in_time("the return of the till", self.restart(&site, leader)).await?;
        in_time("the partition and the merge", self.partition(&site.cut, leader + 1)).await
    }

    /// Stops all nodes. If `kept`, it first waits for Ctrl-C.
    pub(super) async fn end(&mut self, kept: bool) -> Result<()> {
        if kept {
            self.keep().await?;
        }
        futures::future::try_join_all(self.nodes.iter_mut().map(DemoNode::stop)).await?;
        self.nodes.clear();
        self.folder.take().map_or(Ok(()), TempDir::close)?;
        self.say("stopped the tills and removed their folders. No request failed.");
        Ok(())
    }

    pub(super) fn failed(&mut self, error: &anyhow::Error) {
        self.say(&format!("FAILED: {error:#}"));
        for node in &self.nodes {
            println!("\nthe end of the log of {}:\n{}", node.name, node.tail());
        }
    }

    async fn start(&mut self, site: &Site) -> Result<()> {
        for name in NAMES {
            self.nodes.push(DemoNode::start(site, name).await?);
        }
        self.wait_for_mesh().await?;
        self.say(&format!(
            "{} have found each other; no addresses were given to them",
            NAMES.join(", ")
        ));
        Ok(())
    }

    /// Returns the index of the node that leads the receipt numbers.
    async fn apply(&mut self, manifest: &Path) -> Result<usize> {
        apply::send(&self.node(0)?.client(), manifest, Changes::default()).await?;
        // Notes about upgrades don't concern a mesh that lives for seconds.
        Client::notices().clear();
        let leader = self.wait_for_replicas().await?;
        self.say("applied the app: each till runs it, and has a replica of its two stores");
        self.say("  receipt numbers: replicas = 3, so each number is drawn once");
        self.say("  sales total: during_partition = \"each-side\", so a till can always sell");
        Ok(leader)
    }

    /// Kills the leader while two clients draw receipt numbers at the other tills.
    async fn crash(&mut self, leader: usize) -> Result<()> {
        let tills = [self.http(leader + 1).await?, self.http(leader + 2).await?];
        draw_receipts(tills, 1).await?;
        let (name, drawn) = (self.node(leader)?.name, 2 * RECEIPTS);
        self.say(&format!("steady requests at two tills: receipts 1 to {drawn}"));
        self.say(&format!("CRASH: kill -9 of {name}, which leads the store of receipt numbers"));
        let (slowest, killed) =
            tokio::join!(draw_receipts(tills, drawn + 1), self.node(leader)?.kill());
        killed?;
        self.say(&format!(
            "the count goes on: receipts {} to {}, none twice, none lost; the slowest request took {}",
            drawn + 1,
            2 * drawn,
            seconds(slowest?)
        ));
        Ok(())
    }

    /// Starts the killed node again, and returns the index of the leader.
    async fn restart(&mut self, site: &Site, killed: usize) -> Result<usize> {
        self.node(killed)?.restart(site)?;
        self.wait_for_mesh().await?;
        let leader = self.wait_for_replicas().await?;
        let names = (self.node(killed)?.name, self.node(leader)?.name);
        self.say(&format!("{} is started again, and rejoins; {} leads", names.0, names.1));
        Ok(leader)
    }

    async fn partition(&mut self, cut: &Cut, alone: usize) -> Result<()> {
        let tills =
            [self.http(alone).await?, self.http(alone + 1).await?, self.http(alone + 2).await?];
        let ([small, large, _], names) =
            (tills, (self.node(alone)?.name, self.node(alone + 1)?.name));
        cut.around(&self.node(alone)?.wire);
        self.say(&format!("PARTITION: every packet to and from {} is dropped", names.0));
        tokio::try_join!(sell(small, SALES.0), sell(large, SALES.1))?;
        self.say(&format!(
            "both sides keep selling: the total is {} at {}, and {} at {}",
            SALES.0, names.0, SALES.1, names.1
        ));
        let (receipt, expected) = (app::receipt(large).await?, 4 * RECEIPTS + 1);
        ensure!(receipt == expected, "expected receipt {expected}, got {receipt}");
        self.say(&format!("the side with the majority also draws receipt {receipt}"));

        cut.heal();
        self.say("HEAL: packets flow again");
        let sum = SALES.0 + SALES.1;
        for till in tills {
            loop {
                let total = app::total(till).await?;
                ensure!(total <= sum, "the total is {total} after {sum} sales");
                if total == sum {
                    break;
                }
                sleep(PAUSE).await;
            }
        }
        self.say(&format!(
            "the totals merge: {} + {} = {sum} at all three tills",
            SALES.0, SALES.1
        ));
        Ok(())
    }

    async fn keep(&mut self) -> Result<()> {
        let (binary, port) = (std::env::current_exe()?, self.http(0).await?.port());
        println!("\nThe mesh stays up until Ctrl-C. Talk to it:");
        println!("  curl http://localhost:{port}/         # a receipt number");
        println!("  curl http://sales.localhost:{port}/   # a sale");
        for node in &self.nodes {
            println!("  {} store ls --data {}", binary.display(), node.data().display());
        }
        tokio::signal::ctrl_c().await?;
        println!();
        Ok(())
    }

    async fn wait_for_mesh(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            while !node.sees_all().await? {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Waits until each node sees the whole app on all nodes, and returns the index of the leader.
    async fn wait_for_replicas(&mut self) -> Result<usize> {
        loop {
            let (mut ids, mut leaders) = (Vec::new(), Vec::new());
            for node in &mut self.nodes {
                ids.push(node.identity().await?.0);
                leaders.push(app::leader_when_whole(&node.client(), NAMES.len()).await?);
            }
            let leads = |id: &_| leaders.iter().all(|leader| leader.as_ref() == Some(id));
            if let Some(leader) = ids.iter().position(leads) {
                return Ok(leader);
            }
            sleep(PAUSE).await;
        }
    }

    async fn http(&mut self, at: usize) -> Result<SocketAddr> {
        Ok(self.node(at)?.identity().await?.1)
    }

    /// The index wraps around.
    fn node(&mut self, at: usize) -> Result<&mut DemoNode> {
        self.nodes.get_mut(at % NAMES.len()).context("the demo lost a node")
    }

    fn say(&self, sentence: &str) {
        println!("{:>7}  {sentence}", seconds(self.begun.elapsed()));
        let _ = std::io::stdout().flush();
    }
}

/// Creates the keys of a mesh and a publisher, and the signed app.
fn prepare(folder: &Path) -> Result<(Site, PathBuf)> {
    let (authority, publisher) = (SigningKey::generate()?, SigningKey::generate()?);
    let mesh_key = folder.join("mesh.key");
    write_private(&mesh_key, authority.to_text().as_bytes())?;
    let trust = PublisherKey::from_bytes(publisher.public()).to_string();
    let site = Site { folder: folder.into(), mesh_key, trust, cut: Cut::default() };
    Ok((site, app::write(folder, &publisher)?))
}

/// Draws receipts at both tills at once. Each number from `first` on must come exactly once. Returns the time of the
/// slowest request.
async fn draw_receipts(tills: [SocketAddr; 2], first: u64) -> Result<Duration> {
    let client = async |till| {
        let mut drawn = Vec::new();
        for _ in 0..RECEIPTS {
            let begun = Instant::now();
            drawn.push((app::receipt(till).await?, begun.elapsed()));
            sleep(PAUSE).await;
        }
        anyhow::Ok(drawn)
    };
    let drawn = futures::future::try_join_all(tills.map(client)).await?;
    let (mut numbers, times): (Vec<u64>, Vec<Duration>) = drawn.into_iter().flatten().unzip();
    numbers.sort_unstable();
    let expected = first..first + 2 * RECEIPTS;
    ensure!(
        numbers.iter().copied().eq(expected.clone()),
        "expected each of {expected:?} once, got {numbers:?}"
    );
    Ok(times.into_iter().max().unwrap_or_default())
}

/// Records `count` sales at a till, whose total must show these alone.
async fn sell(till: SocketAddr, count: u64) -> Result<()> {
    for expected in 1..=count {
        let total = app::sell(till).await?;
        ensure!(
            total == expected,
            "expected a total of {expected} during the partition, got {total}"
        );
        sleep(SALE_PAUSE).await;
    }
    Ok(())
}

async fn in_time<T>(chapter: &str, part: impl Future<Output = Result<T>>) -> Result<T> {
    let late = || format!("{chapter} did not finish within {CHAPTER_TIMEOUT:?}");
    timeout(CHAPTER_TIMEOUT, part).await.ok().with_context(late)?
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}
