//! The compilations in progress. A large component takes minutes, so the waiting operator is shown them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use wattle_contracts::id::ComponentId;

/// The components that are being compiled, each with the time at which that began.
#[derive(Debug, Default)]
pub(crate) struct Compiling {
    since: Mutex<BTreeMap<ComponentId, Instant>>,
}

impl Compiling {
    /// Lists `id` until the returned guard is dropped.
    pub(crate) fn begin(&self, id: &ComponentId) -> impl Drop {
        self.since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(id.clone())
            .or_insert_with(Instant::now);
        UnderWay { all: self, id: id.clone() }
    }

    /// The elapsed time of each compilation.
    pub(crate) fn list(&self) -> BTreeMap<ComponentId, Duration> {
        let since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        since.iter().map(|(id, since)| (id.clone(), since.elapsed())).collect()
    }
}

struct UnderWay<'a> {
    all: &'a Compiling,
    id: ComponentId,
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.all.since.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_is_listed_while_it_is_compiled() {
        let (compiling, id) = (Compiling::default(), "shop/web".parse().unwrap());
        let under_way = compiling.begin(&id);
        assert!(compiling.list().contains_key(&id));
        drop(under_way);
        assert!(compiling.list().is_empty());
    }
}
