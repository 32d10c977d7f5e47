//! Checks of a running sequence, all by commands and HTTP requests.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use wattle_tests::view::{Config, Node, Nodes};
use wattle_tests::wait::{PATIENCE, eventually, holds};

use super::run::{INBOX, Run, TILL};
use super::step::MACHINES;
use crate::machine::Response;

/// Timeout for the recovery from all faults of a sequence.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval between two rounds of polling.
const POLL_INTERVAL: Duration = Duration::from_millis(400);

impl Run {
    /// Sends a request, and checks that no version responds which fails its probe.
    pub(super) async fn request(&self, at: usize, app: &str, path: &str) -> Response {
        let response = self.machines[at].get(app, path).await;
        let is_bad = response.version.is_some_and(|version| self.bad_versions.contains(&version));
        let name = self.machines[at].name;
        assert!(!is_bad, "a version that fails its probe serves through {name}: {response:?}");
        response
    }

    /// Keeps sending requests through every machine.
    pub(super) async fn watch_versions(&self) -> Infallible {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            join_all((0..MACHINES).map(|at| self.request(at, TILL, "/"))).await;
        }
    }

    /// The keys in an app's store, if it can be read through this machine.
    pub(super) async fn stored(&self, at: usize, app: &str) -> Option<BTreeSet<String>> {
        let response = self.request(at, app, "/sales").await;
        (response.status == 200).then(|| response.text.split(' ').map(Into::into).collect())
    }

    /// The checks after every step: each machine that can read the store finds every sale in it, and a pause
    /// persists.
    pub(super) async fn check(&self) {
        let stored = join_all((0..MACHINES).map(|at| self.stored(at, TILL))).await;
        for (machine, stored) in self.machines.iter().zip(stored) {
            let lost: Vec<_> = stored.iter().flat_map(|keys| self.sales.difference(keys)).collect();
            assert!(lost.is_empty(), "sales are missing through {}: {lost:?}", machine.name);
        }
        if let Some(at) = self.paused_on {
            assert_ne!(self.update_state(at).await, "done", "no operator has ended the pause");
        }
    }

    /// Checks what exit status 0 promised: the version runs, and without a fault no other one does.
    pub(super) async fn check_serves(&self, at: usize, version: u32) {
        if self.is_calm {
            for at in (0..MACHINES).cycle().take(2 * MACHINES) {
                let served = self.request(at, TILL, "/").await.version;
                let name = self.machines[at].name;
                assert!(served.is_none_or(|served| served == version), "{name} serves {served:?}");
            }
        }
        eventually(&format!("version {version} serves"), PATIENCE, async || {
            let response = self.request(at, TILL, "/").await;
            holds(response.version == Some(version), response)
        })
        .await;
    }

    /// Checks that, without any command, every machine serves all data again once the faults are over.
    pub(super) async fn check_recovery(&self) {
        let messages = self.messages.iter().map(|(message, _)| message.clone()).collect();
        for (app, expected) in [(TILL, &self.sales), (INBOX, &messages)] {
            for at in 0..MACHINES {
                let what = format!("{app} has all its data through {}", self.machines[at].name);
                eventually(&what, RECOVERY_TIMEOUT, async || {
                    let response = self.request(at, app, "/sales").await;
                    let lacks = |key: &&String| !response.text.split(' ').any(|one| one == *key);
                    let missing: Vec<_> = expected.iter().filter(lacks).collect();
                    if response.status == 200 && missing.is_empty() {
                        return Ok(());
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                    Err(format!("{response:?} lacks {missing:?}"))
                })
                .await;
            }
        }
    }

    /// Waits until every node considers every other alive, and all have the same declaration of the till.
    pub(super) async fn await_agreement(&self) {
        eventually("the nodes agree", RECOVERY_TIMEOUT, async || {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut declared = BTreeSet::new();
            for machine in &self.machines {
                let nodes: Nodes = machine.wattle(&["nodes", "--json"]).await.json();
                let is_there = |node: &&Node| {
                    node.status == "alive" && (node.is_self || node.connected || node.from_summary)
                };
                holds(
                    nodes.nodes.iter().filter(is_there).count() == MACHINES,
                    (machine.name, &nodes),
                )?;
                let history = machine.wattle(&["history", "app/till", "--json"]).await.stdout;
                let history: Value = serde_json::from_str(&history).unwrap_or_default();
                declared.insert(history["current"]["at_millis"].as_u64());
            }
            holds(declared.len() == 1, declared)
        })
        .await;
        self.note("  the nodes agree".into());
    }

    /// The state of the till's update, as one machine reports it.
    pub(super) async fn update_state(&self, at: usize) -> String {
        let apps: Value = self.machines[at].wattle(&["apps", "--json"]).await.json();
        let till = apps["apps"].as_array().unwrap().iter().find(|app| app["name"] == TILL);
        till.and_then(|till| till["update"]["state"].as_str()).unwrap_or_default().into()
    }

    /// The version of the till that one machine reports as declared.
    pub(super) async fn declared_version(&self, at: usize) -> u32 {
        let config: Config = self.machines[at].wattle(&["config", "ls", "--json"]).await.json();
        let values = config.values.iter();
        let mut version = values.filter(|one| one.component == "till/web" && one.name == "version");
        version.next().unwrap().value.parse().unwrap()
    }

    /// The machine that holds the till's store.
    pub(super) async fn home(&self) -> usize {
        eventually("one node holds the store", PATIENCE, async || {
            let stores = self.machines[0].wattle(&["store", "ls", "--json"]).await;
            let stores: Value = stores.json();
            let nodes: Nodes = self.machines[0].wattle(&["nodes", "--json"]).await.json();
            let all = stores.as_array().unwrap().iter();
            let homes: Vec<_> = all
                .filter(|store| store["store"] == "till/data" && store["state"] == "home")
                .filter_map(|store| nodes.get(store["node"].as_str()?)?.labels.get("name"))
                .collect();
            let [home] = homes[..] else { return Err(stores.to_string()) };
            Ok(self.machines.iter().position(|machine| machine.name == home).unwrap())
        })
        .await
    }
}
