//! The operators' records that are addressed to one site.

use wattle_contracts::record::{ConfigKey, SiteRecord as _, SiteValues};

use super::leaves::{CELLS, Chain, cell, id};
use super::*;
use crate::cells::role::CellRole;

/// The writer of an operator's records, which is no node.
const OPERATOR: u8 = 99;

fn values_of(site: &str) -> RecordKey {
    SiteValues::key(&site.parse().unwrap())
}

fn secret_of(site: &str) -> RecordKey {
    let shared: ConfigKey = "chain/till/card-key".parse().unwrap();
    RecordKey::Secret(shared.at_site(&site.parse().unwrap()).unwrap())
}

impl Chain {
    fn set(&mut self, at: usize, site: &str, is_lost: bool) {
        self.write(at, values_of(site), SiteValues::default().to_body(), is_lost);
    }

    /// Submits a deletion that `writer` has signed without knowing any other record of `key`.
    fn submit(&mut self, at: usize, writer: u8, about: &RecordKey) {
        let wall = self.wall();
        let mut out = Vec::new();
        let context = self.nodes[at].causal_context(wall, about);
        let record = Record::sign(&key(writer), about.clone(), context.at, RecordBody::Tombstone);
        self.nodes[at].put(self.now, wall, record.unwrap(), &mut self.rng, &mut out).unwrap();
        self.deliver(at, out);
    }

    fn holders_of_history(&self, key: &RecordKey) -> Vec<usize> {
        (0..CELLS.len()).filter(|at| self.nodes[*at].lost_of(key).next().is_some()).collect()
    }

    fn assert_silent(&mut self) {
        self.differences = 0;
        self.run(20);
        assert_eq!(self.differences, 0);
    }
}

#[test]
fn a_change_for_one_site_reaches_it_at_once_and_sends_nothing_to_other_leaves() {
    let mut chain = Chain::new();
    chain.disturbed.clear();

    chain.set(0, "b", false);
    chain.submit(0, OPERATOR, &secret_of("b"));
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    assert_eq!(chain.holders(&secret_of("b")), [0, 3, 4]);

    // A deletion, which also moves the former record into the history.
    chain.submit(0, OPERATOR, &values_of("b"));
    chain.set(0, "planned", false);
    chain.run(60);
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    assert_eq!(chain.holders_of_history(&values_of("b")), [0, 3, 4]);
    assert_eq!(chain.holders(&values_of("planned")), [0]);
    assert_eq!(chain.disturbed, BTreeSet::from([0, 3, 4]));
}

#[test]
fn a_new_site_gets_only_its_own_records_before_its_first_summary() {
    let mut chain = Chain::without_summaries();
    chain.state(0, CellRole::Hub);
    ["a", "b", "planned"].into_iter().for_each(|site| chain.set(0, site, false));
    chain.run(30);

    assert_eq!(chain.holders(&values_of("a")), [0, 1, 2]);
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    assert_eq!(chain.holders(&values_of("planned")), [0]);
}

#[test]
fn the_only_cell_of_a_mesh_replicates_the_records_of_planned_sites() {
    let mut chain = Chain::without_summaries();
    chain.cut_off.insert(0);
    chain.set(1, "planned", true);
    chain.run(30);
    assert_eq!(chain.holders(&values_of("planned")), [1, 2]);
}

#[test]
fn a_leaf_that_asks_for_the_record_of_another_site_does_not_get_it() {
    let mut chain = Chain::new();
    chain.set(0, "b", false);

    let want = RecordMessage::Want(vec![set::current_id(&values_of("b")).unwrap()]);
    chain.deliver(1, vec![Output::Send { to: id(0), message: want }]);
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
}

#[test]
fn a_hub_that_becomes_a_leaf_drops_the_only_copy_only_after_a_hub_has_it() {
    let mut chain = Chain::new();
    chain.state(1, CellRole::Hub);
    chain.run(10);

    chain.cut_off.insert(0);
    chain.submit(1, OPERATOR, &values_of("b"));
    chain.submit(1, OPERATOR + 1, &values_of("b"));
    chain.run(10);
    chain.state(1, CellRole::Leaf);
    chain.run(2 * FOREIGN_REPORT_LIFETIME.as_secs());
    assert_eq!(chain.holders(&values_of("b")), [1, 2]);

    chain.cut_off.clear();
    chain.run(4 * FOREIGN_REPORT_LIFETIME.as_secs());
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    assert_eq!(chain.holders_of_history(&values_of("b")), [0, 3, 4]);
    chain.assert_silent();
}

#[test]
fn a_node_without_a_line_hands_records_over_through_its_neighbour() {
    let mut chain = Chain::new();
    chain.nodes[2].peer_down(id(0));
    chain.nodes[0].peer_down(id(2));
    chain.cut_off.insert(2);
    chain.submit(2, OPERATOR, &values_of("b"));
    chain.run(10);

    chain.cut_off.clear();
    chain.run(60);
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    chain.assert_silent();
}

#[test]
fn a_relay_holds_the_records_of_other_sites_only_while_it_is_one() {
    let mut chain = Chain::new();
    chain.set(0, "b", false);
    chain.state(1, CellRole::Relay);
    chain.run(20);
    assert_eq!(chain.holders(&values_of("b")), [0, 1, 2, 3, 4]);

    chain.state(1, CellRole::Leaf);
    chain.run(20);
    assert_eq!(chain.holders(&values_of("b")), [0, 3, 4]);
    chain.assert_silent();
}

#[test]
fn the_history_of_a_site_displaces_none_that_other_leaves_hold() {
    let limits = Limits { history: 2, history_per_key: 100, ..Limits::default() };
    let mut records = empty(limits);
    hear(&mut records, push_lost(vec![record(1, 1, 0), record(2, 1, 1)]));

    let lost = (10..50).map(|writer| {
        let at = Hlc { millis: WALL.0 + u64::from(writer), counter: 0 };
        Record::sign(&key(writer), values_of("b"), at, RecordBody::Tombstone).unwrap()
    });
    hear(&mut records, push_lost(lost.collect()));
    assert_eq!(records.lost_of(&about(1)).count(), 2);
    assert_eq!(records.lost_of(&values_of("b")).count(), set::MAX_LOST_OF_SITE);
}

#[derive(Debug, Clone)]
enum Change {
    Set(usize, &'static str),
    Role(usize, CellRole),
}

fn change() -> impl Strategy<Value = Change> {
    let sites = prop::sample::select(&["hq", "a", "b", "c", "planned"][..]);
    let roles = prop::sample::select(&[CellRole::Hub, CellRole::Leaf, CellRole::Relay][..]);
    prop_oneof![
        2 => (0..CELLS.len(), sites).prop_map(|(at, site)| Change::Set(at, site)),
        1 => (0usize..3, roles).prop_map(|(shop, role)| Change::Role(1 + 2 * shop, role)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Wherever it is written, whichever rumours are lost, and however the roles change meanwhile.
    #[test]
    fn the_newest_record_of_a_site_ends_there_and_on_the_hubs(
        changes in prop::collection::vec((change(), any::<bool>(), 0u64..3), 1..40),
    ) {
        let mut chain = Chain::new();
        let mut roles = BTreeMap::from([("a", CellRole::Leaf), ("b", CellRole::Leaf), ("c", CellRole::Leaf)]);
        let mut newest: BTreeMap<&str, Version> = BTreeMap::new();
        for (change, is_lost, seconds) in changes {
            match change {
                Change::Set(at, site) => {
                    chain.set(at, site, is_lost);
                    let version = chain.nodes[at].version(&values_of(site)).unwrap();
                    newest.entry(site).and_modify(|it| *it = version.max(*it)).or_insert(version);
                }
                Change::Role(at, role) => {
                    chain.state(at, role);
                    roles.insert(CELLS[at], role);
                }
            }
            chain.now = chain.now.plus(Duration::from_millis(1));
            chain.run(seconds);
        }
        chain.run(FOREIGN_REPORT_LIFETIME.as_secs() + 30);

        for (site, version) in newest {
            for (at, node) in chain.nodes.iter().enumerate() {
                let held = node.version(&values_of(site));
                if roles.get(CELLS[at]) != Some(&CellRole::Leaf) || cell(at).as_str() == site {
                    prop_assert_eq!(held, Some(version), "{} at {}", site, at);
                } else {
                    prop_assert!(held.is_none_or(|held| held.writer == id(at)), "{} at {}", site, at);
                }
            }
        }
        chain.assert_silent();
    }
}

#[test]
fn values_that_the_same_writer_has_overwritten_unknowingly_stay_in_the_history_of_the_site() {
    let mut chain = Chain::new();
    let about = values_of("b");
    // One operator changes another value on each side of a partition.
    for (at, name) in [(3, "tax"), (0, "plc")] {
        let wall = chain.wall();
        let values = SiteValues::changed(None, [(name.parse().unwrap(), "1".into())].into(), wall);
        let context = chain.nodes[at].causal_context(wall, &about);
        let record = Record::sign(&key(OPERATOR), about.clone(), context.at, values.to_body());
        chain.cut_off = [0].into();
        chain.nodes[at]
            .put(chain.now, wall, record.unwrap(), &mut chain.rng, &mut Vec::new())
            .unwrap();
        chain.run(3);
    }

    chain.cut_off.clear();
    chain.run(10);
    assert_eq!(chain.holders_of_history(&about), [0, 3, 4]);
    let office = &chain.nodes[0];
    let history = office.lost_of(&about).map(Arc::as_ref);
    let overwritten = SiteValues::overwritten(office.get(&about).unwrap(), history);
    assert_eq!(overwritten, [("tax".parse().unwrap(), Some("1".into()))].into());
    chain.assert_silent();
}
