//! Three nodes with replicas, and a fourth with the clients, so that each request crosses a socket as it does for etcd.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{NEWS, client, provider};
use crate::guest_client::GUEST;
use crate::node::{Node, Site, wait};
use crate::places;
use crate::timed::Timed;

const NAMES: [&str; 3] = ["a", "b", "c"];
const FLAGS: [&str; 2] = ["--label", "has=replicas"];
const STORE: &str = "bench/three";

pub(super) struct Trio {
    pub(super) client: Node,
    nodes: Vec<Node>,
    site: Site,
}

impl Trio {
    pub(super) async fn start() -> Result<Self> {
        let (site, mut nodes) = (Site::at(places::on_disk("replicas")?)?, Vec::new());
        for name in NAMES {
            nodes.push(site.start_with(name, &FLAGS).await?);
        }
        let trio = Self { client: site.start("client", false).await?, nodes, site };
        for node in trio.nodes.iter().chain([&trio.client]) {
            node.sees(NAMES.len()).await?;
        }
        let (three, one) = ("on = { has = \"replicas\" }\nreplicas = 3", "on = { role = \"a\" }");
        let manifest = [
            format!("app = \"bench\"\n{NEWS}"),
            provider("three", "wasi:keyvalue", three),
            provider(
                "sides",
                "wasi:keyvalue",
                &format!("{three}\nduring_partition = \"each-side\""),
            ),
            provider("one", "wasi:keyvalue", one),
            provider("sql-three", "wattle:sql", three),
            provider("sql-one", "wattle:sql", one),
            client("majority", "client", "three", "sql-three"),
            client("single", "client", "one", "sql-one"),
            client("each-side", "a", "sides", "sql-one"),
            client("near", "a", "one", "sql-one"),
        ];
        trio.site.apply(&trio.client, &manifest.concat(), &[GUEST])?;
        for store in [STORE, "bench/sql-three"] {
            wait(store, async || has_voters(&trio.client, store, NAMES.len()).await.map(drop))
                .await?;
        }
        for component in ["majority", "each-side", "near"] {
            wait(component, async || trio.keys(component, "write", 1, 1).await.map(drop)).await?;
        }
        Ok(trio)
    }

    /// Reads or writes keys from `tasks` concurrent calls of a component.
    pub(super) async fn keys(
        &self,
        component: &str,
        operation: &str,
        tasks: u32,
        times: u32,
    ) -> Result<Timed> {
        let arguments = |task| format!("\"key-{task}\", {times}");
        Timed::calls(&self.client, &format!("bench/{component}"), operation, tasks, arguments).await
    }

    /// Kills the leader, and returns the time until a write succeeds. Then starts it again.
    pub(super) async fn kill_leader(&mut self) -> Result<Duration> {
        let leader = self.leader().await?;
        self.keys("majority", "write", 1, 10).await?;
        self.nodes.get_mut(leader).context("no such node")?.kill()?;
        let begun = Instant::now();
        wait("a write", async || self.keys("majority", "write", 1, 1).await.map(drop)).await?;
        let time = begun.elapsed();
        let node = self.site.start_with(NAMES.get(leader).context("no such node")?, &FLAGS).await?;
        node.sees(NAMES.len()).await?;
        *self.nodes.get_mut(leader).context("no such node")? = node;
        Ok(time)
    }

    /// Stops the leader during writes, and returns the number of failed and of successful ones.
    pub(super) async fn stop_leader(&mut self) -> Result<(u32, u32)> {
        let leader = self.leader().await?;
        let node = self.nodes.remove(leader);
        let (failed, written, is_over) = (Cell::new(0), Cell::new(0), Cell::new(false));
        let write = async || {
            while !is_over.get() {
                let count = if self.keys("majority", "write", 1, 1).await.is_ok() {
                    &written
                } else {
                    &failed
                };
                count.set(count.get() + 1);
            }
        };
        let stop = async {
            let margin = Duration::from_millis(300);
            tokio::time::sleep(margin).await;
            let stopped = tokio::task::spawn_blocking(move || drop(node)).await;
            tokio::time::sleep(margin).await;
            is_over.set(true);
            stopped
        };
        tokio::join!(stop, futures::future::join_all((0..8).map(|_| write()))).0?;
        Ok((failed.get(), written.get()))
    }

    /// The index of the leader, once all replicas are there.
    async fn leader(&self) -> Result<usize> {
        let mut leader = Value::Null;
        wait("three replicas", async || {
            leader = has_voters(&self.client, STORE, NAMES.len()).await?;
            Ok(())
        })
        .await?;
        for (at, node) in self.nodes.iter().enumerate() {
            if node.own("id").await? == leader {
                return Ok(at);
            }
        }
        anyhow::bail!("the leader {leader} is none of the nodes")
    }
}

/// Checks that `store` has `count` reachable voters, and returns the id of its leader.
pub(crate) async fn has_voters(node: &Node, store: &str, count: usize) -> Result<Value> {
    let stores = node.get("/v1/stores").await?;
    let found = stores.as_array().into_iter().flatten().find(|it| it["store"] == store);
    let set = found.and_then(|it| it.get("replication")).context("the store is not replicated")?;
    ensure!(voters(set) == count && set["quorum"] == true, "its replicas are {set}");
    Ok(set["leader"].clone())
}

/// The number of reachable voters in the JSON of a store's replicas.
pub(super) fn voters(set: &Value) -> usize {
    let members = set["members"].as_array().into_iter().flatten();
    members.filter(|it| it["voter"] == true && it["reachable"] == true).count()
}
