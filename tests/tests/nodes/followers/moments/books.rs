//! The sales of a test, with the times between which each was committed and deleted.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use wattle_tests::command::wattle;

use super::*;

/// Times are in milliseconds since the Unix epoch.
struct Sale {
    id: usize,
    /// It ends at [`NEVER`] while the outcome is unknown.
    added: Range<i64>,
    deleted: Range<i64>,
}

const NEVER: i64 = i64::MAX;

#[derive(Default)]
pub(super) struct Books {
    sales: Vec<Sale>,
    last_id: usize,
}

impl Books {
    /// Makes a few sales, and repeats each until it is acknowledged.
    pub(super) async fn sell_some(&mut self, till: &TestNode) {
        for _ in 0..2 {
            let begun = millis();
            let (id, bytes) = self.next_sale();
            sell(till, id, bytes).await;
            self.sales.push(Sale { id, added: begun..millis(), deleted: NEVER..NEVER });
        }
    }

    /// Makes one attempt at a sale, through the node that has the folder `data`.
    pub(super) async fn try_sale(&mut self, data: &Path) {
        let begun = millis();
        let (id, bytes) = self.next_sale();
        let insert = format!("INSERT INTO sales VALUES ({id}, randomblob({bytes}))");
        let answer = wattle(["sql", SHOP, &insert, "--data", data.to_str().unwrap()]).await;

        let end = if answer.code == Some(0) { millis() } else { NEVER };
        self.sales.push(Sale { id, added: begun..end, deleted: NEVER..NEVER });
    }

    /// Learns the unknown outcomes from the store. A sale that it lacks must not appear at any moment.
    pub(super) async fn settle(&mut self, till: &TestNode) {
        let listed = until_ok(till, &["sql", SHOP, "--csv", SALES]).await;
        let stored = ids_in(&listed);
        let now = millis();
        self.sales.retain(|sale| sale.added.end != NEVER || stored.contains(&sale.id));
        self.check(now, &listed);
    }

    /// Notes that the sales from the time `since` on were deleted or lost `during` that time.
    pub(super) fn delete(&mut self, since: i64, during: Range<i64>) {
        for sale in &mut self.sales {
            if sale.added.start >= since && sale.deleted.start == NEVER {
                sale.deleted = during.clone();
            }
        }
    }

    /// The sorted times at which a write has begun or ended.
    pub(super) fn events(&self) -> Vec<i64> {
        let spans = self.sales.iter().flat_map(|sale| [&sale.added, &sale.deleted]);
        let times: BTreeSet<_> = spans.flat_map(|span| [span.start, span.end]).collect();
        times.range(..NEVER).copied().collect()
    }

    /// Checks the sales that are `listed` for `time`. A write under way may be in or out, but later checks must agree.
    pub(super) fn check(&mut self, time: i64, listed: &str) {
        let mut found = ids_in(listed);
        for Sale { id, added, deleted } in &mut self.sales {
            let is_found = found.remove(id);
            let about = format!("sale {id}, added {added:?} and deleted {deleted:?}, at {time}");
            if is_found {
                assert!((added.start..deleted.end).contains(&time), "unexpected: {about}");
                added.end = added.end.min(time);
                deleted.start = deleted.start.max(time + 1);
            } else if time < added.end {
                added.start = added.start.max(time + 1);
            } else {
                assert!(time >= deleted.start, "missing: {about}");
                deleted.end = deleted.end.min(time);
            }
        }
        assert!(found.is_empty(), "the sales {found:?} at {time} were never committed");
    }

    /// The id of a new sale, and the size of its receipt, which takes up to five pages.
    fn next_sale(&mut self) -> (usize, usize) {
        self.last_id += 1;
        (self.last_id, self.last_id * 7919 % 20_000)
    }
}

fn ids_in(listed: &str) -> BTreeSet<usize> {
    let ids = listed.strip_prefix("ids\n").unwrap().trim().split('_');
    ids.filter(|id| *id != "none").map(|id| id.parse().unwrap()).collect()
}
