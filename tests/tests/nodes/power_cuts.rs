//! Power cuts on real file systems, while many callers sell in a shop of the example `retail`. `cargo xtask faults` runs
//! many more than this test does by default.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::getxattr;
use rustix::process::Signal;
use tokio::time::sleep;
use wattle_tests::clock::Clock;
use wattle_tests::disk::SmallDisk;
use wattle_tests::network::Network;
use wattle_tests::requirement::{block_devices, networks};
use wattle_tests::seeds;
use wattle_tests::wait::{PATIENCE, eventually, holds};

use crate::machine::Machine;
use crate::retail::{Office, leads, succeeds};

/// Number of cuts for each seed in CI, and when `WATTLE_TEST_SEEDS` names the seeds.
const CUTS: [usize; 2] = [3, 20];

const CALLERS: usize = 8;

/// The size of a till's disk. With less than 64 MiB free, its database would have no tail.
const DISK_MIB: u64 = 192;

#[test]
fn a_power_cut_takes_back_no_sale_that_a_caller_or_the_office_has_seen() {
    let test = "a_power_cut_takes_back_no_sale_that_a_caller_or_the_office_has_seen";
    if networks(test) && block_devices(test) && Clock::is_available(test) {
        seeds::run_each(1..=1, 1, |seed| seeds::block_on(play(seed, &["south-1", "south-2"])));
    }
}

#[test]
fn a_power_cut_takes_back_no_sale_of_a_lone_till_whose_commits_share_their_syncs() {
    let test = "a_power_cut_takes_back_no_sale_of_a_lone_till_whose_commits_share_their_syncs";
    if networks(test) && block_devices(test) && Clock::is_available(test) {
        seeds::run_each(1..=1, 1, |seed| seeds::block_on(play(seed, &["south-1"])));
    }
}

/// A shop with one till has no replicas.
async fn play(seed: u64, names: &[&'static str]) {
    let is_replicated = names.len() > 1;
    let mut rng = SmallRng::seed_from_u64(seed);
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    let office = Office::start(folder.path(), network.place()).await;
    let mut disks = Vec::new();
    let mut tills = Vec::new();
    for name in names {
        let till = Machine::new(folder.path(), name, "office", network.place());
        disks.push(SmallDisk::ext4(&till.data(), DISK_MIB));
        tills.push(office.join_till(till, "south").await);
    }
    if !is_replicated {
        drop_replicas(&folder.path().join("retail/app.toml"));
    }
    office.deploy("19").await.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/200").await;

    let seen = RefCell::new(BTreeSet::new());
    let count = CUTS[usize::from(seeds::are_given())];
    // Whether a cut has left writes that only a recovery finds.
    let mut has_needed_recovery = false;
    for number in 0..count {
        for till in &tills {
            let receipt = succeeds(till, "POST", "/sell/tea").await;
            seen.borrow_mut().insert(id_of(&receipt));
        }
        if is_replicated {
            leads(&tills[0], 3).await;
        }

        let hit: &[usize] = match number % 3 {
            _ if !is_replicated => &[0],
            0 => &[0, 1],
            _ => [&[0][..], &[1]].choose(&mut rng).unwrap(),
        };
        // A start is soon followed by a flush. Every tenth period ends near the next one.
        let millis = if is_replicated && number % 10 == 9 { 13_000..17_000 } else { 300..3000 };
        let selling = Duration::from_millis(rng.random_range(millis));
        let callers = tills.iter().cycle().take(CALLERS).map(|till| sell(till, &seen));
        let cut = async {
            sleep(selling).await;
            eventually("the commits share their syncs", PATIENCE, async || {
                holds(is_replicated || sync_mark(&tills[0].data()).is_some(), "no log is marked")
            })
            .await;
            // Paused first, so that no node sees its disk fail.
            hit.iter().for_each(|at| tills[*at].pause());
            hit.iter().for_each(|at| disks[*at].cut_power());
            // The responses that have left by now count.
            sleep(Duration::from_millis(200)).await;
        };
        tokio::select! {
            _ = join_all(callers) => {}
            () = cut => {}
        }

        for at in hit {
            tills[*at].stop(Signal::KILL).await;
            disks[*at].power_on();
            let data = tills[*at].data();
            has_needed_recovery |= if is_replicated {
                data.join("state.redb.tail").exists()
            } else {
                sync_mark(&data).is_some()
            };
        }
        for at in hit {
            tills[*at].up(&[]).await;
        }
    }

    let ids = async |machine: &Machine, args: &[&str]| {
        let listed = machine.wattle(&[&["sql", "--csv"], args].concat()).await;
        let ids: BTreeSet<String> = listed.stdout.lines().skip(1).map(id_of).collect();
        holds(listed.code == Some(0), &listed).map(|()| ids)
    };
    let receipts = eventually("the books equal the receipts", PATIENCE, async || {
        let books = ids(&office.machine, &["chain/books", "SELECT receipt FROM sales"]).await?;
        let receipts = ids(&tills[0], &["chain/shop", "SELECT id FROM receipts"]).await?;
        let differing: Vec<_> = books.symmetric_difference(&receipts).collect();
        holds(differing.is_empty(), &differing).map(|()| receipts.clone())
    })
    .await;
    let seen = seen.into_inner();
    println!("seed {seed}: {count} cuts, {} sales seen, {} kept", seen.len(), receipts.len());
    assert!(seen.len() > 2 * count && has_needed_recovery);
    assert_eq!(seen.difference(&receipts).collect::<Vec<_>>(), [""; 0], "seed {seed}");
}

/// Removes all that replicates a shop's database from the example's manifest.
fn drop_replicas(manifest: &Path) {
    let text = fs::read_to_string(manifest).unwrap();
    let replicates = |line: &str| {
        ["replicas = 2", "tiebreaker", "history"].iter().any(|key| line.starts_with(key))
    };
    let kept: Vec<_> = text.lines().filter(|line| !replicates(line)).collect();
    fs::write(manifest, kept.join("\n")).unwrap();
}

/// The mark of an SQLite log at or below `path` whose commits were sharing their syncs.
pub(crate) fn sync_mark(path: &Path) -> Option<[u8; 16]> {
    let mut mark = [0; 16];
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().find_map(|entry| sync_mark(&entry.path())),
        Err(_) => getxattr(path, "user.wattle.synced", &mut mark).ok().map(|_| mark),
    }
}

/// Sells without a pause, and notes each receipt.
async fn sell(till: &Machine, seen: &RefCell<BTreeSet<String>>) {
    loop {
        match till.request("POST", "localhost", "/sell/tea").await {
            (200, receipt) => _ = seen.borrow_mut().insert(id_of(&receipt)),
            _ => sleep(Duration::from_millis(10)).await,
        }
    }
}

fn id_of(receipt: &str) -> String {
    receipt.split(' ').next().unwrap().trim().into()
}
