//! Remembers the holders that have sent wrong data, so that retries can't fill a line.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use wattle_contracts::id::{Digest, NodeId};

use crate::error::{FetchError, WrongData};

/// The pause after a holder's second fault, which doubles with each further one, and its maximum. The first fault has
/// none, because it may be due to the base or to the bytes of an earlier attempt.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3600);

/// Maximum number of remembered faults.
const MAX_FAULTS: usize = 256;

/// The last fault of each holder of each file.
#[derive(Debug, Default)]
pub(crate) struct Faults(Mutex<BTreeMap<(Digest, NodeId), Fault>>);

#[derive(Debug)]
struct Fault {
    why: WrongData,
    pause: Duration,
    until: Instant,
}

impl Faults {
    /// Fails while `node` must not be asked for a file. Otherwise returns whether it may send a patch.
    pub(super) fn check(&self, digest: Digest, node: NodeId) -> Result<bool, FetchError> {
        match self.table().get(&(digest, node)) {
            Some(fault) if Instant::now() < fault.until => {
                Err(FetchError::Wrong { node, digest, why: fault.why.clone(), pause: fault.pause })
            }
            fault => Ok(fault.is_none()),
        }
    }

    /// Records a fault, and returns its error.
    pub(super) fn note(&self, digest: Digest, node: NodeId, why: WrongData) -> FetchError {
        let mut table = self.table();
        let last = table.remove(&(digest, node));
        let pause = last.map_or(Duration::ZERO, |it| (2 * it.pause).clamp(FIRST_PAUSE, MAX_PAUSE));
        if table.len() >= MAX_FAULTS {
            let oldest = table.iter().min_by_key(|(_, fault)| fault.until).map(|(key, _)| *key);
            table.retain(|key, _| Some(*key) != oldest);
        }
        table.insert(
            (digest, node),
            Fault { why: why.clone(), pause, until: Instant::now() + pause },
        );
        FetchError::Wrong { node, digest, why, pause }
    }

    /// Forgets the faults of a file that has arrived.
    pub(super) fn forget(&self, digest: Digest) {
        self.table().retain(|(file, _), _| *file != digest);
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<(Digest, NodeId), Fault>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_holder_that_is_always_wrong_is_asked_a_few_times_a_day() {
        let (faults, digest) = (Faults::default(), Digest::of(b"file"));
        let [liar, other] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
        let mut attempts = Vec::new();
        for _ in 0..24 * 60 {
            while let Ok(may_patch) = faults.check(digest, liar) {
                attempts.push(may_patch);
                faults.note(digest, liar, WrongData::Digest);
            }
            tokio::time::advance(Duration::from_secs(60)).await;
        }
        assert_eq!(attempts, [&[true][..], &[false; 14]].concat());
        assert!(faults.check(digest, other).unwrap());
    }
}
