//! The values of the shops in a chain.

use wattle_contracts::id::{ComponentId, ConfigName};
use wattle_contracts::record::{SiteRecord as _, SiteValues, ValuePlace, ValueUse};
use wattle_contracts::trust::UnixMillis;
use wattle_sim::sites::{OFFICE_NODES, RetailChain, TILLS};

use crate::common::*;

const SHOPS: usize = 6;

#[test]
fn only_the_shop_without_a_required_value_keeps_its_version_until_it_gets_one() {
    let mut chain = RetailChain::new(5, SHOPS, |_| 0).unwrap();
    chain.open_shops();
    assert!(chain.wait_until_current(120 * SECOND).is_some());
    chain.run_for(15 * SECOND);

    let plc: ConfigName = "plc".parse().unwrap();
    let supply = |chain: &mut RetailChain, shop: usize| {
        let values = [(plc.clone(), format!("10.0.{shop}.5:502"))].into();
        let body = SiteValues::changed(None, values, UnixMillis(1)).to_body();
        let key = SiteValues::key(&format!("shop-{shop}").parse().unwrap());
        assert!(chain.mesh.edit(0, key, body));
    };
    (1..SHOPS).for_each(|shop| supply(&mut chain, shop));

    let till: ComponentId = "chain/till".parse().unwrap();
    let place = ValuePlace::Config { component: till.name.clone(), name: plc.clone() };
    chain.app.site.declared.insert(plc.clone(), None);
    chain.app.site.uses.insert(ValueUse { place, value: plc.clone() });
    chain.deploy();
    chain.run_for(60 * SECOND);

    let newest = chain.app.components[&till.name].digest;
    for number in chain.tills() {
        let has_value = (number - OFFICE_NODES) / TILLS != 0;
        assert_eq!(chain.mesh.version_of(number, &till).unwrap() == newest, has_value, "{number}");
    }

    supply(&mut chain, 0);
    assert!(chain.wait_until_current(60 * SECOND).is_some());
}
