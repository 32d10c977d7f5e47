//! The changed pages that the replicas of an SQLite database get from its leader.

#[path = "../../../node/providers/src/sql/sqlite/replica/effect.rs"]
mod effect;

use bytes::Bytes;
use effect::{Effect, Encoder, Page};

const OLD: Page = [7; 4096];

/// The input is an effect. Its pages are in order and within its size, applying it twice changes nothing more, and the
/// encoded difference gives the same pages.
pub fn holds(data: &[u8]) {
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
    let bytes = encoder.finish();
    assert!(bytes.len() <= (pages.len() + 1) * Encoder::MAX_CHANGE_BYTES);
    let again = Effect::decode(bytes).unwrap();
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
    vec![encoder.finish().into(), Encoder::new("a", 0).finish().into()]
}
