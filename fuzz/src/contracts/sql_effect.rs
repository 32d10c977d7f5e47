//! The changed pages that the replicas of an SQLite database get from its leader.

#[path = "../../../node/providers/src/sql/sqlite/replica/effect.rs"]
mod effect;
#[path = "../../../node/providers/src/sql/sqlite/replica/step.rs"]
mod step;

use bytes::Bytes;
use effect::{Effect, Encoder, Page};
use step::{Action, Step};

const OLD: Page = [7; 4096];

/// The input is an effect. Its pages are in order and within its size, applying it twice changes nothing more, and the
/// encoded difference gives the same pages. A step of a large transaction has only one encoding.
pub fn holds(data: &[u8]) {
    if let Some(step) = Step::decode(&Bytes::copy_from_slice(data)) {
        assert_eq!(Step::encode(&step.database, step.transaction, &step.action), data);
    }
    let Some(effect) = Effect::decode(Bytes::copy_from_slice(data)) else { return };
    assert!(effect.changes.is_sorted_by(|one, next| one.number < next.number));
    let (mut encoder, mut pages) = (Encoder::new(&effect.database, effect.size), Vec::new());
    for change in &effect.changes {
        assert!(change.number < effect.size);
        let mut page = OLD;
        effect.patch(change.number, &mut page);
        let once = page;
        if change.is_whole() {
            page.fill(0);
        }
        change.patch(&mut page);
        assert_eq!(page, once);
        encoder.add(change.number, Some(&OLD), &page, change.checksum);
        pages.push((change.number, page));
    }
    assert!(encoder.bytes() <= (pages.len() + 1) * Encoder::MAX_CHANGE_BYTES);
    let again = Effect::decode(encoder.finish()).unwrap();
    assert_eq!((&again.database, again.size), (&effect.database, effect.size));
    for (number, expected) in pages {
        let mut page = OLD;
        again.patch(number, &mut page);
        assert_eq!(page, expected);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (mut page, mut encoder) = (OLD, Encoder::new("default", 9));
    (page[200], page[4095]) = (1, 2);
    encoder.add(0, Some(&OLD), &page, 1);
    encoder.add(8, Some(&OLD), &page, 2);
    let mut seeds: Vec<Vec<u8>> =
        vec![encoder.finish().into(), Encoder::new("a", 0).finish().into()];
    let write = Action::Write { offset: 5, bytes: Bytes::from_static(b"part") };
    for action in [write, Action::Commit { length: 9, samples: vec![(1, 2)] }, Action::Discard] {
        seeds.push(Step::encode("a", 7, &action).into());
    }
    seeds
}
