//! The prefix that a leader gives each effect while its store has followers.
//!
//! ```text
//! stamped = 255 tenure:u64 epoch:u64 term:u64 time:u64 effect
//! ```
//!
//! Numbers are big-endian. No effect of any kind of store begins with 255. Wattle 0.3 can't read a stamp.

use bytes::{Buf as _, BufMut as _, Bytes};
use serde::{Deserialize, Serialize};

use super::{Change, Point};

const TAG: u8 = 255;

/// An effect that changes nothing, and only gives the state a [`Point`]. It is always stamped.
pub const MARK: &[u8] = &[TAG];

/// The mark with which the base of a history begins. Only the journal tells it from a [`MARK`].
pub const HISTORY_MARK: &[u8] = &[TAG, TAG];

/// The origin of an effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectStamp {
    /// A random number for the leader's tenure. Terms and indexes repeat after a restore, but this does not.
    pub tenure: u64,
    /// The epoch of the store's lineage.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
    /// The time of the proposal, in milliseconds since the Unix epoch.
    pub time: u64,
}

impl EffectStamp {
    /// The bytes of `effect` in the log.
    pub fn on(self, effect: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(1 + size_of::<Self>() + effect.len());
        bytes.put_u8(TAG);
        bytes.put_u64(self.tenure);
        bytes.put_u64(self.epoch);
        bytes.put_u64(self.term);
        bytes.put_u64(self.time);
        bytes.put_slice(effect);
        bytes.into()
    }

    fn split(mut logged: Bytes) -> Option<(Self, Bytes)> {
        logged.try_get_u8().ok().filter(|tag| *tag == TAG)?;
        let mut number = || logged.try_get_u64().ok();
        let stamp = Self { tenure: number()?, epoch: number()?, term: number()?, time: number()? };
        Some((stamp, logged))
    }
}

impl Change {
    /// The change that the log has at `index`; `None` if that has no stamp.
    pub fn of(index: u64, logged: Bytes) -> Option<Self> {
        let (stamp, effect) = EffectStamp::split(logged)?;
        let effect = if effect == MARK { Bytes::new() } else { effect };
        Some(Self { point: Point { index, stamp }, effect })
    }
}

/// Whether `effect` is a [`MARK`] or a [`HISTORY_MARK`].
pub fn is_mark(effect: &[u8]) -> bool {
    effect == MARK || effect == HISTORY_MARK
}

/// The effects of a log as the store's service has proposed them.
pub fn without_stamps(mut effects: Vec<(u64, Bytes)>) -> Vec<(u64, Bytes)> {
    effects.retain_mut(|(_, effect)| {
        let Some((_, bare)) = EffectStamp::split(effect.clone()) else { return true };
        *effect = bare;
        !is_mark(effect)
    });
    effects
}
