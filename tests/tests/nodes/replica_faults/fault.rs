//! The faults. Each hits one machine, except for the power cut of all.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use wattle_tests::clock::{DAY, HOUR};
use wattle_tests::wait::{eventually, holds};

use super::cluster::Cluster;
use super::load::{KEY_PREFIX, RECOVERY};

/// The size of a page of redb and of SQLite, in bytes.
const PAGE: usize = 4096;

/// The time within which a node notices that its disk is full.
const DISK_CHECK: Duration = Duration::from_millis(1200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// The disk loses every write that was not synced.
    PowerCut,
    PowerCutOfAll,
    FullDisk,
    /// Bits flip in all stores while the node is down.
    FlippedBits,
    Partition,
    /// A partition from one of the two other nodes.
    PartialPartition,
    /// The node hears the others, and they don't hear it.
    Mute,
    /// The others hear the node, and it does not hear them.
    Deaf,
    /// SIGSTOP.
    Pause,
    ClockJump,
    /// The node is restored from the backup that was taken before the first fault.
    OldBackup,
    GracefulRestart,
}

impl Fault {
    const ALL: [Self; 13] = [
        Self::Kill,
        Self::PowerCut,
        Self::PowerCutOfAll,
        Self::FullDisk,
        Self::FlippedBits,
        Self::Partition,
        Self::PartialPartition,
        Self::Mute,
        Self::Deaf,
        Self::Pause,
        Self::ClockJump,
        Self::OldBackup,
        Self::GracefulRestart,
    ];

    /// All faults in a random order, again and again.
    pub(super) fn sequence(rng: &mut SmallRng) -> impl Iterator<Item = Self> + use<> {
        let mut rng = SmallRng::from_rng(rng);
        let shuffled = move || {
            let mut all = Self::ALL;
            all.shuffle(&mut rng);
            all
        };
        std::iter::repeat_with(shuffled).flatten()
    }

    /// Begins the fault on the machine `at`. `seed` decides its details.
    pub(super) async fn inject(self, cluster: &mut Cluster, at: usize, seed: u64) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (node, network) = (&mut cluster.nodes[at], &cluster.network);
        let here = &cluster.places[at];
        let others = [1, 2].map(|step| &cluster.places[(at + step) % 3]);
        match self {
            Self::Kill => node.kill(),
            Self::PowerCut => cut_power(cluster, &[at]),
            Self::PowerCutOfAll => cut_power(cluster, &[0, 1, 2]),
            Self::FullDisk => {
                cluster.disks[at].fill();
                tokio::time::sleep(DISK_CHECK).await;
            }
            Self::FlippedBits => {
                if rng.random() {
                    node.kill();
                } else {
                    assert!(node.stop(RECOVERY).await.success());
                }
                flip_bits(&node.data().join("state.redb"), KEY_PREFIX, &mut rng);
                let database = node.data().join("providers/teller/bank/default/data.sqlite");
                flip_bits(&database, "", &mut rng);
                if let Some((_, object)) = largest_file(&node.data().join("providers/teller/files"))
                {
                    flip_bits(&object, "", &mut rng);
                }
            }
            Self::Partition => others.iter().for_each(|other| network.cut_between(here, other)),
            Self::PartialPartition => network.cut_between(here, others.choose(&mut rng).unwrap()),
            Self::Mute => others.iter().for_each(|other| network.cut_one_way(here, other)),
            Self::Deaf => others.iter().for_each(|other| network.cut_one_way(other, here)),
            Self::Pause => node.process().pause(),
            Self::ClockJump => {
                let seconds = [5, 600, HOUR, DAY].choose(&mut rng).unwrap();
                cluster.clocks[at].set_offset(if rng.random() { *seconds } else { -seconds });
            }
            Self::OldBackup => {
                node.kill();
                fs::remove_dir_all(node.data()).unwrap();
                let backup = cluster.backup(at);
                cluster.nodes[at].verb([OsStr::new("restore"), backup.as_os_str()]).await.ok();
            }
            Self::GracefulRestart => assert!(node.stop(RECOVERY).await.success()),
        }
    }

    /// Ends the fault.
    pub(super) async fn heal(self, cluster: &mut Cluster, at: usize) {
        let node = &mut cluster.nodes[at];
        match self {
            Self::Kill | Self::PowerCut | Self::OldBackup | Self::GracefulRestart => {
                node.restart().await
            }
            Self::PowerCutOfAll => restart_all(cluster).await,
            Self::FullDisk => cluster.disks[at].empty(),
            Self::FlippedBits => {
                node.restart().await;
                // The check finds the damage now, so that the next fault does not damage a second replica.
                eventually("the damaged replicas are repaired", RECOVERY, async || {
                    let answer = node.verb(["store", "check", "teller"]).await;
                    // Data whose log was hit too is set aside with its damage, until an operator deletes it.
                    let named = answer.stdout.lines().filter_map(|line| line.split(' ').next());
                    for copy in named.filter(|name| name.contains("-fenced-")) {
                        let _ = node.verb(["store", "rm", copy, "--on", node.id(), "--yes"]).await;
                    }
                    holds(answer.code == Some(0), answer)
                })
                .await;
            }
            Self::Partition | Self::PartialPartition | Self::Mute | Self::Deaf => {
                cluster.network.heal()
            }
            Self::Pause => node.process().resume(),
            Self::ClockJump => cluster.clocks[at].set_offset(0),
        }
    }
}

pub(super) async fn restart_all(cluster: &mut Cluster) {
    futures::future::join_all(cluster.nodes.iter_mut().map(|node| node.restart())).await;
}

fn cut_power(cluster: &mut Cluster, machines: &[usize]) {
    // Paused first, so that no node sees its disk fail.
    machines.iter().for_each(|at| cluster.nodes[*at].process().pause());
    machines.iter().for_each(|at| cluster.disks[*at].cut_power());
    for at in machines {
        cluster.nodes[*at].kill();
        cluster.disks[*at].power_on();
    }
}

/// The size and the path of the largest file at or below `path`.
fn largest_file(path: &Path) -> Option<(u64, PathBuf)> {
    match fs::read_dir(path) {
        Ok(entries) => entries.filter_map(|entry| largest_file(&entry.unwrap().path())).max(),
        Err(_) => Some((path.metadata().ok()?.len(), path.to_owned())),
    }
}

/// Flips one to three bits in half of the pages that contain `text`, and in at least one. The file's header is spared.
fn flip_bits(path: &Path, text: &str, rng: &mut SmallRng) {
    let (mut bytes, file) =
        (fs::read(path).unwrap(), File::options().write(true).open(path).unwrap());
    let mut pages: Vec<_> =
        bytes.as_chunks_mut::<PAGE>().0.iter_mut().enumerate().skip(1).collect();
    pages.retain(|(_, page)| String::from_utf8_lossy(&page[..]).contains(text));
    pages.shuffle(rng);
    let count = pages.len().div_ceil(2);
    for (number, page) in pages.into_iter().take(count) {
        // Most of a page may be unused, so aim at the text.
        let found = page.windows(text.len().max(1)).position(|window| window == text.as_bytes());
        for _ in 0..rng.random_range(1..=3) {
            let place =
                found.map_or(rng.random_range(0..PAGE), |start| start + rng.random_range(0..32));
            page[place % PAGE] ^= 1 << rng.random_range(0..8);
        }
        file.write_all_at(page, (number * PAGE) as u64).unwrap();
    }
    file.sync_all().unwrap();
}
