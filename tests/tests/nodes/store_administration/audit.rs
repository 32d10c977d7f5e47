//! Finds every acknowledged write, in the serving store or in a copy that `wattle store ls` names.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::Value;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::client::STORE;
use super::cluster::Cluster;
use super::schedule::{Kind, NODES};

/// The keys that were found on each node.
#[derive(Debug, Default)]
pub(super) struct Holdings {
    pub(super) served: [BTreeSet<String>; NODES.len()],
    /// Those in copies that were set aside. A copy is only read while a key is missing.
    pub(super) kept: [BTreeSet<String>; NODES.len()],
}

impl Holdings {
    pub(super) fn has(&self, key: &str) -> bool {
        self.served.iter().chain(&self.kept).any(|keys| keys.contains(key))
    }
}

impl Cluster {
    /// Fails if an acknowledged key is lost, or if the store serves one of the `deleted` keys. Nothing may write meanwhile.
    pub(super) async fn audit(&mut self, deleted: &BTreeSet<String>) -> Holdings {
        let mut found = self.read_served(deleted).await;
        if self.store.kind == Kind::EachSide && !self.missing(&found).is_empty() {
            self.select_copies().await;
            found = self.read_served(deleted).await;
        }
        if self.missing(&found).is_empty() {
            return found;
        }

        self.client.note(&format!("the store lacks {:?}", self.missing(&found)));
        let mut copies = self.client.list().await;
        copies.retain(|row| row["store"] != STORE);
        copies.sort_by_key(|row| {
            (row["kept"]["temporary"] == true, Reverse(row["entries"].as_u64()))
        });
        for copy in &copies {
            let keys = self.read_copy(copy).await;
            found.kept[self.index(&copy["node"])].extend(keys);
            if self.missing(&found).is_empty() {
                return found;
            }
        }

        let listed = self.client.insist(0, &["store", "ls"]).await;
        panic!("acknowledged writes are lost: {:?}\n{listed}", self.missing(&found));
    }

    fn missing(&self, found: &Holdings) -> Vec<String> {
        self.client.acknowledged.borrow().keys().filter(|key| !found.has(key)).cloned().collect()
    }

    async fn read_served(&mut self, deleted: &BTreeSet<String>) -> Holdings {
        let mut found = Holdings::default();
        let sites = self.settle().await;
        let acknowledged = self.client.acknowledged.borrow().clone();

        for (site, members) in sites.iter().enumerate() {
            self.client.note(&format!("site {site} has {members:?}"));
            let name = self.store.sites()[site];
            let keys = self.client.read(members[0].node, STORE, name).await;
            for key in &keys {
                assert!(!deleted.contains(key), "{key} of a deleted store is in its successor");
                assert!(
                    acknowledged.get(key).is_none_or(|at| *at == site),
                    "{key} is at another site"
                );
            }

            if self.store.kind == Kind::EachSide {
                for member in &members[1..] {
                    let own = self.client.read(member.node, STORE, name).await;
                    let lacked = keys.difference(&own).find(|key| acknowledged.contains_key(*key));
                    assert_eq!(
                        lacked, None,
                        "{} lacks a key, but reports no lag",
                        NODES[member.node]
                    );
                    assert!(own.is_disjoint(deleted), "{} serves deleted keys", NODES[member.node]);
                }
            }
            for member in members {
                found.served[member.node].extend(keys.iter().cloned());
            }
        }
        found
    }

    /// Reads a copy as the manual says: by declaring a store of its name on its node.
    async fn read_copy(&self, copy: &Value) -> BTreeSet<String> {
        let node = self.index(&copy["node"]);
        let store = copy["store"].as_str().unwrap();
        let section = self.store.section(store.strip_prefix("shop/").unwrap());
        self.declare(node, &format!("{section}\non = {{ name = {:?} }}", NODES[node])).await;

        // Other nodes may have other data under that name.
        let is_home = |row: &Value| {
            row["store"] == store && row["node"] == copy["node"] && row["state"] == "home"
        };
        eventually(&format!("{} is the home of {store}", NODES[node]), PATIENCE, async || {
            let rows = self.client.list().await;
            holds(rows.iter().any(is_home), rows)
        })
        .await;

        let keys = self.client.read(node, store, None).await;
        self.declare(node, "").await;
        for node in &self.nodes {
            eventually("the copy is no longer declared", PATIENCE, async || {
                let stores = node.api("/v1/apps").await["apps"][0]["providers"].take();
                holds(stores[1].is_null(), stores)
            })
            .await;
        }
        keys
    }
}
