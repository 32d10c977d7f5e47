//! A cache of compiled functions, so that only the changed parts of an edited component are recompiled.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use wasmtime::CacheStore;

/// Maximum total size, in bytes. The JavaScript engine takes 60 MiB.
const LIMIT: usize = 512 << 20;

/// Compiled functions in memory. The least recently used half is evicted at once.
#[derive(Default)]
pub(super) struct Functions(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    recent: HashMap<Arc<[u8]>, Arc<[u8]>>,
    /// The size of `recent`, in bytes.
    size: usize,
    older: HashMap<Arc<[u8]>, Arc<[u8]>>,
}

impl Kept {
    fn get(&mut self, key: &[u8]) -> Option<Arc<[u8]>> {
        if let Some(code) = self.recent.get(key) {
            return Some(Arc::clone(code));
        }
        let (key, code) = self.older.remove_entry(key)?;
        self.insert(key, Arc::clone(&code), LIMIT);
        Some(code)
    }

    fn insert(&mut self, key: Arc<[u8]>, code: Arc<[u8]>, limit: usize) {
        let size = key.len() + code.len();
        if self.size + size > limit / 2 {
            self.older = std::mem::take(&mut self.recent);
            self.size = 0;
        }
        self.size += size;
        self.recent.insert(key, code);
    }
}

impl CacheStore for Functions {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let code = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(key)?;
        Some(Cow::Owned(code.to_vec()))
    }

    fn insert(&self, key: &[u8], code: Vec<u8>) -> bool {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.insert(key.into(), code.into(), LIMIT);
        true
    }
}

impl fmt::Debug for Functions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Functions").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_stay_and_the_total_is_bounded() {
        let mut kept = Kept::default();
        let key = |number: u8| -> Arc<[u8]> { [number].into() };
        for number in 0..100 {
            kept.insert(key(number), [0; 9].into(), 100);
            assert!(kept.get(&[0]).is_some(), "the first is used all the time");
            assert!(kept.recent.len() + kept.older.len() <= 10);
        }
        assert!(kept.get(&[99]).is_some() && kept.get(&[1]).is_none());
    }
}
