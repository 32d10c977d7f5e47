//! Waits until the store has settled, and follows Wattle's advice if it does not serve.

use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::time::sleep;
use wattle_tests::wait::{PATIENCE, eventually, holds, within};

use super::client::STORE;
use super::cluster::Cluster;
use super::schedule::{Kind, NODES, Replicas};

/// The time for which a store is without a quorum before the operator acts.
const ADVICE_DELAY: Duration = Duration::from_secs(6);

/// The time after which a store counts as stuck.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// The advice for a leader that has lost the store's labels.
const SELECT_IT: &str = "apply the app once with an `on` that selects it too";

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// A node that has all writes of a settled store.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    pub(super) node: usize,
    pub(super) is_voter: bool,
    pub(super) is_tiebreaker: bool,
}

impl Cluster {
    /// Starts all nodes, and returns the members at each site once no node reports a pending change. A leader is first.
    pub(super) async fn settle(&mut self) -> Vec<Vec<Member>> {
        self.start_all().await;
        self.await_declaration().await;
        let begun = Instant::now();
        let mut waiting_since = begun;

        loop {
            let (site, store) = match self.members().await {
                Ok(members) => return members,
                Err(unsettled) => unsettled,
            };
            assert!(
                begun.elapsed() < SETTLE_TIMEOUT,
                "the store of site {site} is stuck: {store:#}"
            );

            let is_stranded = store["problem"].as_str().is_some_and(|it| it.contains(SELECT_IT));
            if store["replication"]["quorum"] == true && !is_stranded {
                waiting_since = Instant::now();
            } else if waiting_since.elapsed() >= ADVICE_DELAY {
                self.follow_advice(site, &store).await;
                waiting_since = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Selects all nodes if one is listed with unused `each-side` data, which the manual gives as the way to merge it.
    pub(super) async fn select_copies(&mut self) {
        if self.client.list().await.iter().any(|row| row["state"] == "copy") {
            self.store.pool = None;
            self.store.replicas = Replicas::All;
            self.declare(0, "").await;
        }
    }

    /// Waits until all nodes have the same version of the app. One with the previous version may find the store settled.
    async fn await_declaration(&self) {
        eventually("the declaration has reached all nodes", PATIENCE, async || {
            let mut versions = Vec::new();
            for node in &self.nodes {
                let answer = node.verb(["history", "shop", "--json"]).await;
                let history: Value = serde_json::from_str(&answer.stdout).unwrap_or_default();
                versions.push(history["versions"][0]["at_millis"].as_u64());
            }
            holds(versions.iter().all(|it| it.is_some() && *it == versions[0]), versions)
        })
        .await;
    }

    /// The members at each site, or the first unsettled site with the report about it.
    async fn members(&self) -> Result<Vec<Vec<Member>>, (usize, Value)> {
        let mut all = Vec::new();
        for (site, name) in self.store.sites().iter().enumerate() {
            let filter = name.map(|it| format!("?site={it}")).unwrap_or_default();
            let path = format!("/v1/stores{filter}");
            let mut agreed: Option<Value> = None;

            for node in &self.nodes {
                let stores = within("listing the stores", PATIENCE, node.api(&path)).await;
                let store = stores.as_array().unwrap().iter().find(|it| it["store"] == STORE);
                let store = store.cloned().unwrap_or_default();
                let differs = agreed
                    .is_some_and(|it| it["id"] != store["id"] || it["epoch"] != store["epoch"]);
                if differs || !self.is_settled(site, &store["replication"]) {
                    return Err((site, store));
                }
                agreed = Some(store);
            }
            all.push(self.members_of(&agreed.unwrap()["replication"]));
        }
        Ok(all)
    }

    fn members_of(&self, set: &Value) -> Vec<Member> {
        let member = |one: &Value| Member {
            node: self.index(&one["node"]),
            is_voter: one["voter"] == true,
            is_tiebreaker: one["role"] == "tiebreaker",
        };
        set["members"].as_array().unwrap().iter().map(member).collect()
    }

    /// A surplus replica is about to be deleted, so the audit must not count on it.
    fn is_settled(&self, site: usize, set: &Value) -> bool {
        if set["complete"] != true {
            return false;
        }
        let most = match self.store.replicas {
            Replicas::Removed => 1,
            Replicas::Count(count) => count as usize,
            Replicas::All => self.selected(site).len(),
        };

        self.members_of(set).iter().filter(|one| !one.is_tiebreaker).count() <= most
            && set["members"].as_array().unwrap().iter().all(|one| one["lag"] == 0)
    }

    /// A command that fails is in the journal, and leaves the store stuck.
    async fn follow_advice(&mut self, site: usize, store: &Value) {
        let problem = store["problem"].as_str().unwrap_or_default();
        self.client.note(&format!("the operator reads: {problem}"));
        let node = self.selected(site)[0];
        let commands = problem.split("; ").filter_map(|part| Some(part.split_once(": wattle ")?.1));
        let take_over = commands
            .filter(|it| it.starts_with("store take-over"))
            .min_by_key(|it| it.contains("--from"));

        if problem.contains(SELECT_IT) {
            self.store.pool = None;
            self.declare(0, "").await;
        } else if let Some(command) = take_over {
            let command = format!("{} --yes", command.replace("NODE", NODES[node]));
            let words: Vec<&str> = command.split_whitespace().collect();
            let _ = self.client.run(node, &words).await;
        } else if self.store.kind == Kind::EachSide {
            self.select_copies().await;
        } else if problem.contains("is missing") && store["replication"]["members"][1].is_null() {
            // The manual's remedy for an only replica that lacks its files.
            let _ = self
                .client
                .run_at(node, self.store.sites()[site], &["store", "repair", STORE, "--yes"])
                .await;
        }
    }
}
