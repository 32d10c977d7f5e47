//! Power cuts on real file systems, while many callers sell in a shop of the example `retail`. `cargo xtask faults` runs
//! many more than this test does by default.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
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

const CALLERS_PER_TILL: usize = 4;

/// The size of a till's disk. With less than 64 MiB free, its database would have no tail.
const DISK_MIB: u64 = 192;

#[test]
fn a_power_cut_takes_back_no_sale_that_a_caller_or_the_office_has_seen() {
    let test = "a_power_cut_takes_back_no_sale_that_a_caller_or_the_office_has_seen";
    if networks(test) && block_devices(test) && Clock::is_available(test) {
        seeds::run_each(1..=1, 1, |seed| seeds::block_on(play(seed)));
    }
}

async fn play(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let folder = tempfile::Builder::new().prefix("wattle-").tempdir().unwrap();
    let mut network = Network::new();
    let office = Office::start(folder.path(), network.place()).await;
    let mut disks = Vec::new();
    let mut tills = Vec::new();
    for name in ["south-1", "south-2"] {
        let till = Machine::new(folder.path(), name, "office", network.place());
        disks.push(SmallDisk::ext4(&till.data(), DISK_MIB));
        tills.push(office.join_till(till, "south").await);
    }
    office.deploy("19").await.ok();
    succeeds(&office.machine, "POST", "/office/price/tea/200").await;

    let seen = RefCell::new(BTreeSet::new());
    let count = CUTS[usize::from(seeds::are_given())];
    let mut has_hit_tail = false;
    for number in 0..count {
        for till in &tills {
            let receipt = succeeds(till, "POST", "/sell/tea").await;
            seen.borrow_mut().insert(id_of(&receipt));
        }
        leads(&tills[0], 3).await;

        let hit: &[usize] =
            if number % 3 == 0 { &[0, 1] } else { [&[0][..], &[1]].choose(&mut rng).unwrap() };
        // A start is soon followed by a flush. Every tenth period ends near the next one.
        let millis = if number % 10 == 9 { 13_000..17_000 } else { 300..3000 };
        let selling = Duration::from_millis(rng.random_range(millis));
        let callers = tills.iter().cycle().take(2 * CALLERS_PER_TILL).map(|till| sell(till, &seen));
        let cut = async {
            sleep(selling).await;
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
            has_hit_tail |= tills[*at].data().join("state.redb.tail").exists();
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
    assert!(seen.len() > 2 * count && has_hit_tail);
    assert_eq!(seen.difference(&receipts).collect::<Vec<_>>(), [""; 0], "seed {seed}");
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
