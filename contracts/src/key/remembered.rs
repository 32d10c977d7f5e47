//! A cache of verified signatures, for a process that runs many nodes on one thread, where each
//! node verifies what the others already have. Validity depends only on the key, the message and
//! the signature, so the cache changes no result.
//!
//! A standalone node does not need it, since it rarely verifies the same signature twice.

use std::cell::RefCell;
use std::collections::HashMap;

/// The capacity of the cache. It is cleared when full.
const MAX_REMEMBERED: usize = 1 << 16;

thread_local! {
    static REMEMBERED: RefCell<Option<Remembered>> = const { RefCell::new(None) };
}

/// Verified signatures with their keys and messages, indexed by the first bytes of the signature,
/// which encode a random point.
#[derive(Debug, Default)]
pub struct Remembered(HashMap<u64, Verified>);

#[derive(Debug, PartialEq, Eq)]
struct Verified {
    signature: [u8; 64],
    public: [u8; 32],
    message: Vec<u8>,
}

impl Remembered {
    /// Runs `act` with this cache enabled on the current thread.
    pub fn during<T>(&mut self, act: impl FnOnce() -> T) -> T {
        /// Restores the previous cache, even on a panic.
        struct RestoreGuard<'a>(&'a mut Remembered, Option<Remembered>);
        impl Drop for RestoreGuard<'_> {
            fn drop(&mut self) {
                let ours = REMEMBERED.replace(self.1.take());
                *self.0 = ours.unwrap_or_default();
            }
        }
        let before = REMEMBERED.replace(Some(std::mem::take(self)));
        let _back = RestoreGuard(self, before);
        act()
    }
}

/// Returns true for a cached signature, and otherwise the result of `check`.
pub(super) fn or_check(
    public: &[u8; 32],
    message: &[u8],
    signature: &[u8; 64],
    check: impl FnOnce() -> bool,
) -> bool {
    REMEMBERED.with_borrow_mut(|remembered| {
        let Some(Remembered(good)) = remembered else { return check() };
        let first = signature.first_chunk().map_or(0, |first| u64::from_le_bytes(*first));
        let is_this = |known: &Verified| {
            (known.signature, known.public) == (*signature, *public) && known.message == message
        };
        if good.get(&first).is_some_and(is_this) {
            return true;
        }
        let is_good = check();
        if is_good {
            if good.len() >= MAX_REMEMBERED {
                good.clear();
            }
            let (signature, public) = (*signature, *public);
            good.insert(first, Verified { signature, public, message: message.to_vec() });
        }
        is_good
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::key::{Purpose, SigningKey};

    proptest! {
        #[test]
        fn cached_verification_gives_the_same_result_as_uncached(
            checks in prop::collection::vec((0u8..3, 0u8..3, 0u8..3, 0usize..64), 1..40),
        ) {
            let keys: Vec<SigningKey> =
                (0..3).map(|seed| SigningKey::from_seed([seed; 32]).unwrap()).collect();
            let mut remembered = Remembered::default();
            for (signer, named, body, flipped) in checks {
                let mut signature = keys[usize::from(signer)].sign(Purpose::SignedStatement, &[body]);
                signature.0[flipped] ^= u8::from(flipped > 40);
                let public = keys[usize::from(named)].public();
                let plain = signature.verifies(&public, Purpose::SignedStatement, &[body]);
                for _ in 0..2 {
                    let again =
                        remembered.during(|| signature.verifies(&public, Purpose::SignedStatement, &[body]));
                    prop_assert_eq!(again, plain);
                }
                let check = || signature.verifies(&public, Purpose::Record, &[body]);
                let as_another = remembered.during(check);
                prop_assert!(!as_another);
            }
        }
    }

    #[test]
    fn a_cached_signature_is_not_verified_again_inside_the_cache_scope() {
        let mut remembered = Remembered::default();
        let ask = |answer: bool| or_check(&[1; 32], b"message", &[2; 64], || answer);
        assert!(!remembered.during(|| ask(false)));
        assert!(remembered.during(|| ask(true)));
        assert!(remembered.during(|| ask(false)));
        assert!(!ask(false));
    }
}
