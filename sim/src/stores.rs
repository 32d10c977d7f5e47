//! Seeded simulations of the replicas of one store, without a mesh around them. A seed takes milliseconds.

#[cfg(test)]
pub(crate) mod each_side;
#[cfg(test)]
mod majority;

use std::ops::RangeInclusive;

/// The seeds for a test: those of `cargo xtask stores`, `bundles` or `chain`, or else the first `sample` ones.
pub fn seeds(sample: u64) -> RangeInclusive<u64> {
    let Ok(chosen) = std::env::var("WATTLE_MODEL_SEEDS") else { return 1..=sample };
    let (first, last) = chosen.split_once('-').unwrap_or((&chosen, &chosen));
    first.parse().unwrap_or(1)..=last.parse().unwrap_or(sample)
}
