//! An office that gets the backlogs of many shops at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wattle_contracts::message::MessageId;
use wattle_contracts::record::{RecordBody, RecordKey};
use wattle_sim::simulated_mesh::event::SimEvent;
use wattle_sim::simulated_mesh::fabric::{NetworkLink, Quality};
use wattle_sim::simulated_mesh::nodes::NodeSet;
use wattle_sim::sites::{OFFICE_NODES, RetailChain, TILLS};

use super::opened;
use crate::common::*;

/// The sales that wait in one shop after the outage.
const BACKLOG: usize = 200;

/// The time after the office's return for which the work is counted.
const RETURN: Duration = Duration::from_secs(60);

/// The interval of a shop's sales in that time.
const SALE_INTERVAL: Duration = Duration::from_secs(10);

/// Small chains run with several seeds, until they have this many shops together. A till's bytes differ by a fifth between two
/// runs of eight shops, which is more than the growth that the test looks for.
const SAMPLE: usize = 64;

/// The work of some nodes.
#[derive(Debug, Clone, Copy)]
struct Work {
    /// Sent and received.
    bytes: u64,
    steps: u64,
}

/// The work that the return of the office has caused.
#[derive(Debug)]
struct Return {
    shops: usize,
    /// The longest time until the books were complete.
    booked_after: Duration,
    /// For each shop, all its nodes together.
    office: Work,
    /// The mean.
    till: Work,
    /// The highest of each count.
    busiest_till: Work,
}

fn sell(chain: &mut RetailChain, till: usize, subject: &str) -> MessageId {
    let receipt: Arc<[u8]> = [b'1'; 60].into();
    let subject = subject.parse().unwrap();
    chain.mesh.publish(till, (None, &subject), receipt.len(), Some(receipt)).unwrap()
}

fn sell_in_each_shop(chain: &mut RetailChain) -> Vec<MessageId> {
    chain.tills().step_by(TILLS).map(|till| sell(chain, till, "sales.made")).collect()
}

/// The messages that were handled since the last call, in order.
fn booked(chain: &mut RetailChain) -> Vec<MessageId> {
    let events = chain.mesh.take_seen().into_iter();
    let handled = events.filter_map(|event| match event.what {
        SimEvent::Handled { id, .. } => Some(id),
        _ => None,
    });
    handled.collect()
}

fn work_so_far(chain: &RetailChain) -> Vec<Work> {
    let mesh = &chain.mesh;
    let of = |node| Work {
        bytes: mesh.bytes_of(node) + mesh.bytes_to(node),
        steps: mesh.steps_of(node),
    };
    (0..mesh.len()).map(of).collect()
}

/// One run. Returns the time until the books were complete, and the work of each node.
fn run(seed: u64, outage: Duration, shops: usize) -> (Duration, Vec<Work>) {
    let mut chain = opened(seed, shops);
    (0..OFFICE_NODES).for_each(|node| chain.mesh.kill(node));
    for _ in 0..BACKLOG {
        sell_in_each_shop(&mut chain);
        chain.mesh.run_cells_apart(outage / BACKLOG as u32).unwrap();
        assert_eq!(booked(&mut chain), []);
    }

    let before = work_so_far(&chain);
    (0..OFFICE_NODES).for_each(|node| chain.mesh.start(node));
    let mut sold = shops * BACKLOG;
    let mut books = Vec::new();
    let mut complete_after = None;
    for second in 0..RETURN.as_secs() {
        if second % SALE_INTERVAL.as_secs() == 0 {
            sold += sell_in_each_shop(&mut chain).len();
        }
        chain.mesh.run_for(SECOND);
        books.extend(booked(&mut chain));
        complete_after = complete_after.or((books.len() == sold).then_some(second + 1));
    }
    let distinct = BTreeSet::from_iter(&books).len();
    assert_eq!((books.len(), distinct), (sold, sold), "each sale of {shops} shops is booked once");

    let since = |(now, before): (Work, Work)| Work {
        bytes: now.bytes - before.bytes,
        steps: now.steps - before.steps,
    };
    let work = work_so_far(&chain).into_iter().zip(before).map(since).collect();
    (Duration::from_secs(complete_after.unwrap()), work)
}

fn return_after(outage: Duration, shops: usize) -> Return {
    let mut booked_after = Duration::ZERO;
    let mut office = Vec::new();
    let mut tills = Vec::new();
    for seed in 1..=SAMPLE.div_ceil(shops) as u64 {
        let (time, mut work) = run(seed, outage, shops);
        booked_after = booked_after.max(time);
        tills.extend(work.split_off(OFFICE_NODES));
        office.extend(work);
    }

    let all_shops = (tills.len() / TILLS) as u64;
    let result = Return {
        shops,
        booked_after,
        office: summary(&office, |counts| counts.iter().sum::<u64>() / all_shops),
        till: summary(&tills, |counts| counts.iter().sum::<u64>() / counts.len() as u64),
        busiest_till: summary(&tills, |counts| *counts.iter().max().unwrap()),
    };
    println!("{result:?}");
    result
}

fn summary(nodes: &[Work], of: impl Fn(&[u64]) -> u64) -> Work {
    Work {
        bytes: of(&Vec::from_iter(nodes.iter().map(|work| work.bytes))),
        steps: of(&Vec::from_iter(nodes.iter().map(|work| work.steps))),
    }
}

/// `WATTLE_SHOPS` lists other sizes, and `WATTLE_OUTAGE_MINUTES` sets a longer outage.
#[test]
fn when_shops_return_together_the_work_of_the_office_grows_linearly_and_that_of_a_till_not_at_all()
{
    let setting = |name, usual: &str| std::env::var(name).unwrap_or(usual.into());
    let outage = setting("WATTLE_OUTAGE_MINUTES", "4").parse::<u32>().unwrap() * 60 * SECOND;
    let sizes = setting("WATTLE_SHOPS", "8,32");
    let returns: Vec<Return> =
        sizes.split(',').map(|shops| return_after(outage, shops.parse().unwrap())).collect();

    let few = &returns[0];
    for many in &returns[1..] {
        assert!(few.shops < many.shops && many.booked_after < RETURN / 4, "{many:?}");
        for count in [|work: Work| work.bytes, |work: Work| work.steps] {
            assert!(count(many.office) * 10 < count(few.office) * 11, "{few:?}, then {many:?}");
            assert!(count(many.till) * 10 < count(few.till) * 11, "{few:?}, then {many:?}");
            assert!(
                count(many.busiest_till) * 2 < count(few.busiest_till) * 3,
                "{few:?}, {many:?}"
            );
        }
    }
}

#[test]
fn cells_that_reach_each_other_are_not_advanced_apart() {
    let mut chain = opened(1, 2);
    let error = chain.mesh.run_cells_apart(30 * SECOND).unwrap_err();
    assert!(error.to_string().starts_with("another cell has reached shop-0"), "{error}");
}

#[test]
fn cells_that_may_share_a_bandwidth_are_not_advanced_apart() {
    let mut chain = RetailChain::new(1, 2, |_| 0).unwrap();
    let all = || NodeSet::of(0..chain.mesh.len());
    let quality = Quality { bandwidth: Some(64_000), ..Quality::default() };
    let link = NetworkLink { one: all(), other: all(), quality };
    chain.mesh.set_links(link);
    let error = chain.mesh.run_cells_apart(SECOND).unwrap_err();
    assert!(error.to_string().contains("a link with a bandwidth"), "{error}");
}

/// A chain whose office handles one delivery at a time.
fn with_one_turn(shops: usize) -> RetailChain {
    let mut chain = RetailChain::new(1, shops, |_| 0).unwrap();
    let office = chain.app.components.values_mut().find(|spec| spec.per.is_none()).unwrap();
    office.replicas = 1;
    office.limits.concurrency = Some(1);
    let key = RecordKey::App(chain.app.name.clone());
    assert!(chain.mesh.edit(0, key, RecordBody::of_app(chain.app.clone())));
    chain.open_shops();
    chain.run_for(30 * SECOND);
    chain
}

#[test]
fn a_new_sale_is_booked_before_the_backlogs_of_other_shops_and_those_advance_together() {
    const SHOPS: usize = 4;
    const DELIVERY: usize = 64;
    const SALES: usize = 16 * DELIVERY;

    let mut chain = with_one_turn(SHOPS);

    // The first till of the last shop has no backlog, and is connected to the subscriber.
    let tills: Vec<usize> = chain.tills().step_by(TILLS).collect();
    let (quiet, busy) = tills.split_last().unwrap();
    sell_in_each_shop(&mut chain);
    chain.run_for(5 * SECOND);
    for (till, subjects) in busy.iter().zip([16, 4, 2]) {
        for sale in 0..SALES {
            sell(&mut chain, *till, &format!("sales.of-{}", sale % subjects));
        }
    }
    chain.mesh.run_for(8 * SECOND);

    let books = booked(&mut chain);
    let shares = busy.iter().map(|till| {
        books.iter().filter(|id| Some(id.publisher) == chain.mesh.id_of(*till)).count()
    });
    let shares: Vec<usize> = shares.collect();
    let most = *shares.iter().max().unwrap();
    assert!(most < SALES && shares.iter().all(|share| most - share <= 2 * DELIVERY), "{shares:?}");

    // It waits for the delivery in progress, and perhaps for one that begins while it travels.
    let sale = sell(&mut chain, *quiet, "sales.made");
    chain.mesh.run_for(15 * SECOND);
    let rest = booked(&mut chain);
    let ahead = rest.iter().position(|id| *id == sale).unwrap();
    println!("shares {shares:?}; the sale follows {ahead} of {} messages", rest.len() - 1);
    assert!(ahead < 2 * DELIVERY && rest.len() > SALES, "{ahead} of {}", rest.len());
    assert_eq!(books.len() + rest.len(), busy.len() * SALES + 1);
}

#[test]
fn a_delivery_whose_subscription_ends_while_it_waits_for_its_turn_is_not_handled() {
    const SHOPS: usize = 16;
    const DELIVERY: usize = 64;

    let mut chain = with_one_turn(SHOPS);
    for till in chain.tills().step_by(TILLS) {
        (0..DELIVERY).for_each(|_| _ = sell(&mut chain, till, "sales.made"));
    }
    chain.mesh.run_for(SECOND);

    let mut app = chain.app.clone();
    app.subscriptions.iter_mut().for_each(|it| it.subjects = vec!["sales.other".parse().unwrap()]);
    let key = RecordKey::App(app.name.clone());
    (0..OFFICE_NODES).for_each(|node| {
        assert!(chain.mesh.edit(node, key.clone(), RecordBody::of_app(app.clone())));
    });
    let before = booked(&mut chain).len();
    assert!((1..SHOPS * DELIVERY / 2).contains(&before), "{before}");

    // Only the delivery in progress goes on, and perhaps one that begins while the record is saved.
    chain.mesh.run_for(15 * SECOND);
    let after = booked(&mut chain).len();
    assert!(after <= 2 * DELIVERY, "{after} after {before}");
}
