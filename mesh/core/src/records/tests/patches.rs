//! Records that reach another cell as patches.

use rand::distr::{Alphanumeric, SampleString as _};
use wattle_contracts::control::{Control, RecordPatch};
use wattle_contracts::record::{AppVersion, HttpRoute, SiteRecord as _, SiteValues};

use super::leaves::{Chain, id};
use super::*;
use crate::patch::{self, Effort};
use crate::records::patches::{MAX_BASES_OF_KEY, MAX_PATCHES};

/// Size of the part of a declaration that stays the same, in bytes. It can't be compressed below three quarters.
const SIZE: usize = 12_000;

/// Version `number` of a large app, by `writer`.
fn declaration(writer: u8, number: u64) -> Record {
    let path = format!("/{}/{writer}/{number}", Alphanumeric.sample_string(&mut rng(), SIZE));
    let mut app = App::new("app-0".parse().unwrap());
    app.http.push(HttpRoute {
        host: None,
        path,
        component: "web".parse().unwrap(),
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    });
    let at = Hlc { millis: WALL.0 + number, counter: 0 };
    Record::sign(&key(writer), about(0), at, RecordBody::of_app(app)).unwrap()
}

/// The record that keeps version `number` in the app's history.
fn kept(number: u64) -> Record {
    let replaced = declaration(1, number);
    let (slot, body) = AppVersion::new(number, &replaced).to_record(&"app-0".parse().unwrap());
    Record::sign(&key(1), slot, replaced.version.at, body).unwrap()
}

/// Two nodes in different cells that have heard these records in order.
fn pair(heard: [Vec<Record>; 2]) -> [Records; 2] {
    let mut nodes = [1, 2].map(|me| holding(me, []));
    for (records, heard) in nodes.iter_mut().zip(heard) {
        for record in heard {
            hear(records, push(vec![record]));
        }
        let mut cells = [(node(1), "hq"), (node(2), "north")];
        cells.sort_by_key(|(node, _)| *node != records.id());
        for (node, cell) in cells {
            records.set_cell(node, cell.parse().unwrap());
        }
    }
    nodes
}

/// Lets the second node begin a comparison over a connection of this wire version. Checks that both end with the same
/// records, and returns the messages.
fn compare(nodes: &mut [Records; 2], version: u16) -> Vec<RecordMessage> {
    // Nothing is fresh any more, so only the comparison finds the differences.
    let now = Time::ZERO.plus(60 * SYNC_INTERVAL);
    let mut messages = Vec::new();
    let mut wire = std::collections::VecDeque::from([(0, RecordMessage::Root(nodes[1].root()))]);
    while let Some((to, message)) = wire.pop_front() {
        let Control::Records(message) = Control::Records(message).readable_by(version) else {
            unreachable!()
        };
        messages.push(message.clone());
        assert!(messages.len() < 100, "the nodes never fall silent");

        let from = nodes[1 - to].id();
        let mut out = Vec::new();
        nodes[to].handle(now, WALL, from, message, &mut rng(), &mut out);
        assert!(!refusals(&out).iter().any(|reason| reason.is_fault()), "{out:?}");
        wire.extend(sent(&out).into_iter().map(|(_, message)| (1 - to, message.clone())));
    }

    assert!(nodes[0].iter().eq(nodes[1].iter()));
    nodes[1].iter().for_each(|record| record.verify().unwrap());
    messages
}

fn bytes(messages: &[RecordMessage]) -> usize {
    messages.iter().map(|message| wire::encode(message).unwrap().len()).sum()
}

fn versions(last: u64) -> Vec<Record> {
    (1..=last).map(|number| declaration(1, number)).collect()
}

#[test]
fn an_update_and_its_history_cross_as_differences_in_both_directions() {
    let updated = || [versions(2), vec![kept(1)]].concat();
    for heard in [[updated(), versions(1)], [versions(1), updated()]] {
        let cost = bytes(&compare(&mut pair(heard), wire::NEWEST));
        assert!(cost < SIZE / 8, "{cost} bytes");
    }
}

#[test]
fn a_node_gets_the_whole_record_if_either_side_lacks_the_base() {
    let last_with_base = 1 + MAX_BASES_OF_KEY as u64;
    let cost = |office| bytes(&compare(&mut pair([office, versions(1)]), wire::NEWEST));

    assert!(cost(versions(last_with_base)) < SIZE / 8);
    assert!(cost(versions(last_with_base + 1)) > SIZE / 2);
    // The office has restarted since the update.
    assert!(cost(vec![declaration(1, 2)]) > SIZE / 2);
    // The site has never had the version that the history keeps.
    assert!(cost([versions(3), vec![kept(2)]].concat()) > SIZE);
}

#[test]
fn different_records_with_one_date_are_not_taken_for_each_other() {
    let at = declaration(1, 1).version.at;
    let ambiguous = Record::sign(&key(1), about(0), at, declaration(1, 2).body).unwrap();
    // One of another writer, and a small and a large one with the same version.
    let others = [declaration(2, 1), record(1, 0, 1), ambiguous];
    for other in others {
        compare(&mut pair([versions(1), vec![other.clone()]]), wire::NEWEST);
        compare(&mut pair([vec![other], versions(1)]), wire::NEWEST);
    }
}

#[test]
fn a_member_that_offers_a_record_and_stays_silent_does_not_keep_it_away() {
    let mut nodes = pair([versions(2), versions(1)]);
    let newer = declaration(1, 2);
    let offer = RecordMessage::Have(vec![(set::current_id(&newer.key).unwrap(), newer.version.at)]);
    let mut out = Vec::new();
    nodes[1].handle(
        Time::ZERO.plus(60 * SYNC_INTERVAL),
        WALL,
        node(3),
        offer,
        &mut rng(),
        &mut out,
    );
    assert!(matches!(sent(&out)[..], [(_, RecordMessage::Want(_))]), "{out:?}");

    compare(&mut nodes, wire::NEWEST);
}

#[test]
fn a_connection_to_release_0_3_carries_no_patches() {
    let mut nodes = pair([[versions(2), vec![kept(1)]].concat(), versions(1)]);
    let messages = compare(&mut nodes, wire::RELEASE_0_3);
    let is_new = |message: &RecordMessage| {
        matches!(message, RecordMessage::WantPatches(_) | RecordMessage::Patches(_))
    };
    assert!(!messages.iter().any(is_new));
}

/// A patch that makes `encoded` of `base`.
fn patch_of(base: &Record, encoded: &[u8]) -> RecordPatch {
    let id = set::current_id(&base.key).unwrap();
    let bytes = patch::make(&wire::encode(base).unwrap(), encoded, Effort::Fast).unwrap();
    RecordPatch { id, at: Version::GREATEST.at, base: Some((id, base.version.at)), bytes }
}

#[test]
fn a_patch_gives_no_record_that_a_push_could_not() {
    let base = declaration(1, 1);
    let mut records = holding(0, [base.clone()]);
    let mut forged = declaration(1, 2);
    forged.body = declaration(1, 3).body;
    let forged = patch_of(&base, &wire::encode(&forged).unwrap());

    let out = hear(&mut records, RecordMessage::Patches(vec![forged.clone()]));
    assert!(matches!(refusals(&out)[..], [RecordRefusal::Record(RecordError::BadSignature(_))]));

    let out = hear(&mut records, RecordMessage::Patches(vec![forged; MAX_PATCHES + 1]));
    assert!(matches!(refusals(&out)[..], [RecordRefusal::Malformed(_)]));

    let oversized = patch_of(&base, &vec![0; 2 * Record::MAX_SIZE]);
    let out = hear(&mut records, RecordMessage::Patches(vec![oversized.clone()]));
    assert_eq!(sent(&out), [(node(7), &RecordMessage::Want(vec![oversized.id]))]);
    assert_eq!(records.version(&base.key), Some(base.version));
}

#[test]
fn the_record_of_one_site_is_no_base_for_another_leaf() {
    let mut chain = Chain::new();
    let values = SiteValues::key(&"b".parse().unwrap());
    chain.write(0, values.clone(), SiteValues::default().to_body(), false);
    let base = chain.nodes[0].get(&values).unwrap().clone();
    let patch = patch_of(&base, &wire::encode(&record(1, 0, 1)).unwrap());

    // The first is in another leaf, and the second at the site.
    for (sender, is_applied) in [(1, false), (3, true)] {
        let message = RecordMessage::Patches(vec![patch.clone()]);
        chain.deliver(sender, vec![Output::Send { to: id(0), message }]);
        assert_eq!(chain.nodes[0].get(&about(0)).is_some(), is_applied);
    }
}
