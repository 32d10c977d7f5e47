//! Executes the steps of a schedule.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use wattle_tests::disk::copy_folder;
use wattle_tests::wait::{PATIENCE, eventually};

use super::audit::Holdings;
use super::client::{Client, STORE};
use super::cluster::Cluster;
use super::recovery::Member;
use super::schedule::{Change, Kind, Medium, NODES, Replicas, Schedule, Step, Turn};

/// The duration of a fault during which the store need not serve.
const OUTAGE: Duration = Duration::from_secs(2);

/// The time after which the operator interrupts a move, if a node was killed during it.
const MOVE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Run {
    client: Rc<Client>,
    cluster: Cluster,
    /// The members of the first site's store before the present step.
    members: Vec<Member>,
    /// The keys in the backup and in the image of each node.
    saved: BTreeMap<(usize, Medium), BTreeSet<String>>,
    /// The acknowledged keys of the stores that were deleted.
    deleted: BTreeSet<String>,
}

impl Run {
    pub(super) async fn play(schedule: Schedule) {
        let cluster = Box::pin(Cluster::new(&schedule)).await;
        cluster.declare(0, "").await;
        let mut run = Self {
            client: Rc::clone(&cluster.client),
            cluster,
            members: Vec::new(),
            saved: BTreeMap::new(),
            deleted: BTreeSet::new(),
        };

        run.recover().await;
        for turn in schedule.turns {
            run.client.note(&format!("=== {:?} at {}", turn.step, NODES[turn.node]));
            Box::pin(run.execute(turn)).await;
            run.recover().await;
        }
        run.audit().await;
    }

    /// Ends the faults of a step, and writes at each site.
    async fn recover(&mut self) {
        let mut sites = self.client.writing(self.cluster.settle()).await;
        for members in &sites {
            self.client.write(members[0].node).await;
        }
        self.members = sites.swap_remove(0);
    }

    async fn audit(&mut self) -> Holdings {
        Box::pin(self.cluster.audit(&self.deleted)).await
    }

    async fn execute(&mut self, Turn { step, node }: Turn) {
        let client = Rc::clone(&self.client);
        match step {
            Step::Change(change, kill) => client.writing(self.change(node, change, kill)).await,
            Step::Relabel => client.writing(self.cluster.relabel(node)).await,
            Step::Redeclare => client.writing(self.redeclare(node)).await,
            Step::TakeOver => client.writing(self.take_over(self.replica(node))).await,
            Step::Hang => client.writing(self.hang()).await,
            Step::Kill { count } => client.writing(self.kill(node, count)).await,
            // These need to know where each key is, so writes resume only for the recovery.
            Step::Delete => self.delete(node).await,
            Step::Save(medium) => self.save(node, medium).await,
            Step::PutBack(medium) => self.put_back(node, medium).await,
            Step::LoseFolder => self.lose_folder(self.replica(node)).await,
        }
    }

    async fn change(&mut self, node: usize, change: Change, kill: Option<Duration>) {
        let mut store = self.cluster.store;
        match change {
            Change::Replicas(replicas) => {
                store.replicas = replicas;
                store.tiebreaker = None;
            }
            Change::On => store.pool = Some(store.pool.map_or(0, |pool| 1 - pool)),
            Change::Tiebreaker(tiebreaker) => {
                store.replicas = Replicas::Count(2);
                store.tiebreaker = Some(tiebreaker);
            }
            Change::Move => return self.move_leader(node, kill).await,
        }

        let manifest = self.cluster.manifest(&store, "");
        let words = ["apply", &manifest, "--wait", "0"];
        let (outcome, ()) =
            tokio::join!(self.client.run(node, &words), kill_next(&mut self.cluster, node, kill));

        // An each-side store refuses an `on` that selects only nodes without its data.
        let may_fail = kill.is_some() || (store.kind == Kind::EachSide && change == Change::On);
        match outcome {
            Ok(_) => self.cluster.store = store,
            Err(why) => assert!(may_fail, "{change:?} is refused: {why}"),
        }
    }

    async fn move_leader(&mut self, node: usize, kill: Option<Duration>) {
        let mut targets = self.cluster.selected(0);
        targets
            .retain(|it| *it != self.members[0].node && Some(*it) != self.cluster.store.tiebreaker);
        let Some(target) = targets.iter().cycle().nth(node) else {
            self.client.note("no other node can lead");
            return;
        };

        let words = ["store", "mv", STORE, "--to", NODES[*target]];
        if kill.is_some() {
            let moving = timeout(MOVE_TIMEOUT, self.client.run(node, &words));
            let _ = tokio::join!(moving, kill_next(&mut self.cluster, node, kill));
        } else {
            self.client.run(node, &words).await.expect("the leader moves");
        }
    }

    async fn redeclare(&self, node: usize) {
        self.client.insist(node, &["rm", "shop"]).await;
        sleep(OUTAGE).await;
        self.cluster.declare(node, "").await;
    }

    async fn take_over(&mut self, survivor: usize) {
        self.cluster.kill(survivor);
        self.write_without(survivor).await;
        for member in self.members.iter().filter(|one| one.node != survivor) {
            self.cluster.kill(member.node);
        }
        self.cluster.start(survivor).await;

        // An only voter continues by itself, and so does an each-side replica.
        if self.members.iter().any(|one| one.is_voter && one.node != survivor) {
            let site = self.cluster.store.sites()[0];
            eventually("the store is taken over", PATIENCE, async || {
                let words = ["store", "take-over", STORE, "--yes"];
                self.client.run_at(survivor, site, &words).await.map_err(|error| error.to_string())
            })
            .await;
        }
        self.client.write(survivor).await;
    }

    async fn hang(&self) {
        let node = self.members[0].node;
        let _frozen = self.cluster.freeze(node);
        self.write_without(node).await;
    }

    async fn kill(&mut self, first: usize, count: usize) {
        for node in first..first + count {
            self.cluster.kill(node % NODES.len());
        }
        sleep(OUTAGE).await;
    }

    async fn delete(&mut self, node: usize) {
        self.audit().await;
        self.client.insist(node, &["rm", "shop"]).await;
        self.client.insist(node, &["store", "rm", STORE, "--yes"]).await;
        self.deleted.extend(self.client.acknowledged.take().into_keys());

        // The successor would otherwise not be replicated.
        if self.cluster.store.replicas == Replicas::Removed {
            self.cluster.store.replicas = Replicas::Count(1);
        }
        self.cluster.declare(node, "").await;
    }

    async fn save(&mut self, node: usize, medium: Medium) {
        let found = self.audit().await;
        self.saved.insert((node, medium), &found.served[node] | &found.kept[node]);

        let folder = self.folder(node, medium);
        if medium == Medium::Backup {
            self.client.insist(node, &["backup", folder.to_str().unwrap()]).await;
        } else {
            self.cluster.stop(node).await;
            replace_folder(&folder, self.cluster.nodes[node].data());
        }
    }

    async fn put_back(&mut self, node: usize, medium: Medium) {
        let mut found = self.audit().await;
        found.served[node].clear();
        found.kept[node].clone_from(&self.saved[&(node, medium)]);
        self.excuse_all_but(&found);

        self.cluster.kill(node);
        let folder = self.folder(node, medium);
        let data = self.cluster.nodes[node].data();
        if medium == Medium::Backup {
            fs::remove_dir_all(data).unwrap();
            self.client.run(node, &["restore", folder.to_str().unwrap()]).await.unwrap();
        } else {
            replace_folder(data, &folder);
        }
    }

    async fn lose_folder(&mut self, node: usize) {
        let mut found = self.audit().await;
        found.served[node].clear();
        self.excuse_all_but(&found);

        self.cluster.kill(node);
        fs::remove_dir_all(self.cluster.nodes[node].data().join("providers").join(STORE)).unwrap();
    }

    /// Stops expecting the keys whose last disk is destroyed.
    fn excuse_all_but(&self, left: &Holdings) {
        let mut acknowledged = self.client.acknowledged.borrow_mut();
        let lost: Vec<_> = acknowledged.extract_if(.., |key, _| !left.has(key)).collect();
        self.client.note(&format!("destroyed with their last disk: {lost:?}"));
    }

    /// Awaits a write if the store can spare `absent`, and otherwise lets the outage last.
    async fn write_without(&self, absent: usize) {
        let voters = self.members.iter().filter(|one| one.is_voter).count();
        let can_spare = voters >= 3 || self.cluster.store.kind == Kind::EachSide;
        match self.members.iter().find(|one| one.node != absent && !one.is_tiebreaker) {
            Some(other) if can_spare => self.client.write(other.node).await,
            _ => sleep(OUTAGE).await,
        }
    }

    /// One of the members that can serve.
    fn replica(&self, choice: usize) -> usize {
        self.members.iter().filter(|one| !one.is_tiebreaker).cycle().nth(choice).unwrap().node
    }

    fn folder(&self, node: usize, medium: Medium) -> PathBuf {
        self.cluster.mesh.folder().join(format!("{medium:?}-{}", NODES[node]))
    }
}

/// Kills the node that follows `node`, if there is a `delay` for that.
async fn kill_next(cluster: &mut Cluster, node: usize, delay: Option<Duration>) {
    if let Some(delay) = delay {
        sleep(delay).await;
        cluster.kill((node + 1) % NODES.len());
        sleep(OUTAGE).await;
    }
}

fn replace_folder(folder: &Path, source: &Path) {
    if folder.exists() {
        fs::remove_dir_all(folder).unwrap();
    }
    copy_folder(source, folder);
}
