//! A disk whose syncs take 5 ms longer, like those of an SD card.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::node::run;

/// Builds a library in `folder`, and returns its path. A process that preloads it has the slow disk.
pub(crate) fn library(folder: &Path) -> Result<PathBuf> {
    let source = folder.join("slow_disk.c");
    std::fs::write(&source, include_str!("slow_disk.c"))?;

    let library = source.with_extension("so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O", "-Wall", "-Werror", "-o"]).arg(&library).arg(source);
    run(&mut cc).context("can't compile the slow disk's library")?;
    Ok(library)
}
