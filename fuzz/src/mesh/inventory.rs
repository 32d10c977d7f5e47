//! The inventory in a bundle, and its effect on an exchange.

use wattle_contracts::bundle::{CargoKind, Holding, Index, Inventory, Tag};
use wattle_contracts::trust::{NodeCertificate, UnixMillis};
use wattle_contracts::wire;
use wattle_mesh_core::bundles::{Exchange, Tags};

use super::written::same_and_no_longer;
use super::{member, node};

const NOW: UnixMillis = UnixMillis(1_800_000_000_000);

/// The input is a `seen` and an inventory, for an office that has packed two bundles. With a known base, the office
/// learns exactly the set that the inventory describes; with another, it answers with a whole inventory. Its next bundle
/// is valid and follows the one that was seen, its state can be saved, and an honest round trip makes it right again.
pub fn holds(data: &[u8]) {
    let Some((seen, inventory)) = same_and_no_longer::<(u64, Inventory)>(data) else { return };
    let (index, (mut office, sent)) = (index(1, seen), office());
    if index.sign(&member()).is_err() {
        return;
    }
    let delta = &inventory.tags;
    let is_base = |(_, sent): &&(Tags, Inventory)| answer(sent, tags(0..0)).tags.base == delta.base;
    let base = sent.iter().find(is_base).map(|(base, _)| base.clone());
    let expected = base.or(delta.base.is_none().then(Tags::new)).map(|base| {
        let kept = base.into_iter().filter(|tag| !delta.removed.contains(tag));
        kept.chain(delta.added.iter().copied()).collect::<Tags>()
    });
    office.take_inventory(&index, inventory.clone(), Tags::new());
    assert_eq!(office.their_holdings(), inventory.holdings);
    assert!(expected.as_ref().is_none_or(|expected| office.their_tags() == expected));
    assert_eq!(wire::decode_large(&wire::encode(&office).unwrap()).as_ref(), Ok(&office));

    let (sequence, seen_here, next) = office.pack(NOW, tags(2..9), Vec::new());
    assert!(sequence > seen && self::index(sequence, seen_here).sign(&member()).is_ok());
    assert_eq!(next.tags.base.is_some(), expected.is_some());
    office.take_inventory(&self::index(2, sequence), answer(&next, tags(4..7)), Tags::new());
    assert_eq!(*office.their_tags(), tags(4..7));
}

fn tags(bytes: std::ops::Range<u8>) -> Tags {
    bytes.map(|byte| Tag([byte; 8])).collect()
}

/// An office, and the sets and inventories of its bundles.
fn office() -> (Exchange, [(Tags, Inventory); 2]) {
    let mut office = Exchange::default();
    let sent = [0..4, 2..6].map(tags).map(|own| (own.clone(), office.pack(NOW, own, Vec::new()).2));
    (office, sent)
}

/// The inventory with which a new site that holds `own` answers.
fn answer(received: &Inventory, own: Tags) -> Inventory {
    let mut site = Exchange::default();
    site.take_inventory(&index(1, 0), received.clone(), Tags::new());
    site.pack(NOW, own, Vec::new()).2
}

fn index(sequence: u64, seen: u64) -> Index {
    thread_local! {
        static CERTIFICATE: NodeCertificate =
            NodeCertificate::issue(&member(), node(1), NOW, None).unwrap();
    }
    Index {
        from: "ship".parse().unwrap(),
        to: "office".parse().unwrap(),
        sequence,
        seen,
        packed: NOW,
        certificate: CERTIFICATE.with(Clone::clone),
        signer_name: None,
        is_one_way: false,
        is_clear: false,
        keys: Vec::new(),
        sections: Vec::new(),
        omitted: Vec::new(),
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (kind, name) = (CargoKind::MESSAGES, "shop/books".into());
    let holdings = vec![Holding { kind, node: node(1), name, position: vec![7] }];
    let [(_, first), (_, second)] = office().1;
    let mut unknown = answer(&first, tags(1..5));
    unknown.tags.base = Some(Tag([9; 8]));
    let inventories = [
        (0, first.clone()),
        (NOW.0, answer(&first, tags(1..5))),
        (NOW.0 + 1, Inventory { holdings, away: vec![node(2)], ..answer(&second, tags(0..3)) }),
        (Index::MAX_SEQUENCE / 2, unknown),
    ];
    inventories.iter().map(|one| wire::encode(one).unwrap()).collect()
}
