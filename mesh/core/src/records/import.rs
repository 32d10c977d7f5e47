//! Takes the records of a bundle.

use std::sync::Arc;

use rand::Rng;
use wattle_contracts::bundle::RecordBatch;
use wattle_contracts::trust::UnixMillis;

use super::{Output, RecordRefusal, Records};
use crate::rights::Rights;
use crate::time::Time;

impl Records {
    /// Accepts records by the same checks as those of a peer, and returns the reasons for the refused ones.
    pub fn import(
        &mut self,
        now: Time,
        wall: UnixMillis,
        RecordBatch { mut current, lost }: RecordBatch,
        rng: &mut impl Rng,
        out: &mut Vec<Output>,
    ) -> Vec<RecordRefusal> {
        self.note_bundle(&current);
        current.sort_by_key(|record| (Rights::rank(&record.key), record.version));
        let (mut news, mut refusals) = (Vec::new(), Vec::new());
        // A record may depend on a later one, such as a report on its cell's role. No next round brings it again.
        for is_last in [false, true] {
            for record in std::mem::take(&mut current) {
                match self.take((now, wall), record.clone(), &mut Vec::new(), out) {
                    Ok(taken) if !taken.is_empty() => news.extend(taken),
                    Err(why @ RecordRefusal::TooFarAhead { .. }) => refusals.push(why),
                    Err(why) if is_last => refusals.push(why),
                    _ => current.push(record),
                }
            }
        }
        // A clock correction among them frees records of earlier bundles, which superseded writes may follow.
        self.release((now, wall), rng, out);
        for record in lost {
            match self.take_lost(wall, Arc::new(record), out) {
                Ok(taken) => news.extend(taken),
                Err(why) => refusals.push(why),
            }
        }
        self.spread(now, &news, None, rng, out);
        refusals
    }
}
