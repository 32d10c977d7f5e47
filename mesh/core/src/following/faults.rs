//! The segments of an archive that a restore has found unusable.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Catalog, Run, SegmentName};

/// The known faults of an archive. A run is restorable up to its first one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults {
    damaged: BTreeSet<SegmentName>,
    unfit: BTreeSet<SegmentName>,
}

impl Faults {
    /// Notes a segment that is damaged or missing. A source may still have it.
    pub fn note_damaged(&mut self, name: SegmentName) {
        self.damaged.insert(name);
    }

    /// Notes a sound segment that leads to other data than the store had. Its source would send the same again.
    pub fn note_unfit(&mut self, name: SegmentName) {
        self.unfit.insert(name);
    }

    /// Drops the faults of the segments that are deleted, or have passed a trial restore.
    pub fn forget(&mut self, is_cleared: impl Fn(&SegmentName) -> bool) {
        self.damaged.retain(|name| !is_cleared(name));
        self.unfit.retain(|name| !is_cleared(name));
    }

    /// The segments that can't be read.
    pub fn damaged(&self) -> &BTreeSet<SegmentName> {
        &self.damaged
    }

    /// All unusable segments.
    pub fn names(&self) -> BTreeSet<SegmentName> {
        &self.damaged | &self.unfit
    }

    /// Whether `run` must not be continued, so that its follower needs a new base.
    pub fn is_unfit(&self, run: &Run) -> bool {
        self.unfit.iter().any(|name| name.run == run.id)
    }

    /// The runs that they cut short in `catalog`, in full. Each trial tries those again, since the reader may have been at fault.
    pub fn doubted_runs(&self, catalog: &Catalog) -> Vec<Run> {
        let names = self.names();
        let is_cut = |run: &Run| run.unreachable.iter().any(|name| names.contains(name));

        let unharmed = catalog.with_damage(&BTreeSet::new());
        unharmed
            .whole_runs()
            .filter(|run| catalog.run(run.id).is_some_and(is_cut))
            .cloned()
            .collect()
    }
}
