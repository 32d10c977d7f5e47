//! Maintenance windows in a chain that spans three time zones.

use wattle_contracts::id::ComponentId;
use wattle_contracts::record::{SiteRecord as _, SiteValues, Window};
use wattle_contracts::trust::UnixMillis;
use wattle_sim::simulated_mesh::clock::BEGINNING;
use wattle_sim::sites::{OFFICE_NODES, RetailChain, TILLS};

use crate::common::*;

const HOUR_MILLIS: u64 = 3_600_000;

/// The start of Saturday, 27 March 2027, in UTC. In the night after it, the clocks of Berlin skip from 02:00 to 03:00.
const SATURDAY: u64 = 1_806_105_600_000;

/// The time zones, each with the opening of its window in hours after [`SATURDAY`].
const ZONES: [(&str, u64); 3] =
    [("Asia/Tokyo", 17), ("Europe/Berlin", 25), ("America/New_York", 30)];

/// Sets all wall clocks. The hours between the windows would be most of the work, and nothing is due in them.
fn set_clocks(chain: &mut RetailChain, wall: u64) {
    let right = BEGINNING.plus(chain.mesh.now().elapsed()).0;
    let offset = i64::try_from(wall - right).unwrap();
    (0..chain.mesh.len()).for_each(|number| chain.mesh.set_clock(number, offset, 0));
}

#[test]
fn shops_in_three_time_zones_switch_only_within_their_windows() {
    let shops = if std::env::var_os("WATTLE_FULL_SIZE").is_some() { 300 } else { 6 };
    let zone_of = |shop: usize| ZONES[shop % ZONES.len()];
    let mut chain = RetailChain::new(5, shops, |_| 0).unwrap();
    for shop in 0..shops {
        let values = [(SiteValues::ZONE.parse().unwrap(), zone_of(shop).0.to_owned())].into();
        let key = SiteValues::key(&format!("shop-{shop}").parse().unwrap());
        assert!(chain.mesh.edit(
            0,
            key,
            SiteValues::changed(None, values, UnixMillis(1)).to_body()
        ));
    }
    chain.open_shops();
    assert!(chain.wait_until_current(120 * SECOND).is_some());
    chain.run_for(15 * SECOND);

    set_clocks(&mut chain, SATURDAY + 12 * HOUR_MILLIS);
    let cron = "0 2 * * *".into();
    chain.policy.window =
        Some(Window { cron, open_seconds: 3 * 3600, zone: None, latest_seconds: None });
    chain.deploy();

    let till: ComponentId = "chain/till".parse().unwrap();
    let newest = chain.app.components[&till.name].digest;
    let run_and_check = |chain: &mut RetailChain, opened_until: u64| {
        chain.run_for(30 * SECOND);
        for number in chain.tills() {
            let (zone, opening) = zone_of((number - OFFICE_NODES) / TILLS);
            let has_switched = chain.mesh.version_of(number, &till).unwrap() == newest;
            assert_eq!(has_switched, opening <= opened_until, "till {number} in {zone}");
        }
    };
    run_and_check(&mut chain, 12);

    for (_, opening) in ZONES {
        // The clocks stop ten seconds short of the opening, and then reach it by themselves.
        set_clocks(&mut chain, SATURDAY + opening * HOUR_MILLIS - 40_000);
        run_and_check(&mut chain, opening - 1);
        run_and_check(&mut chain, opening);
    }
    assert!(chain.wait_until_current(60 * SECOND).is_some());
}
