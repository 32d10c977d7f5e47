//! A disk whose syncs take 5 ms longer, like those of an SD card.

use std::path::{Path, PathBuf};

use crate::preload;

/// The variable that names a file. While that exists, the syncs that SQL commits share don't complete.
pub const HOLD_SYNCS: &str = "WATTLE_TEST_HOLD_SYNCS";

/// Builds a library in `folder`, and returns its path. A process that preloads it has the slow disk.
pub fn library(folder: &Path) -> PathBuf {
    preload::library(folder, "slow_disk", include_str!("slow_disk/syncs.c"))
}
