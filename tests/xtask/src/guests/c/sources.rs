//! The source files of the C guest, without the generated bindings.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::paths;

/// Every source file with its content, in a fixed order.
#[derive(Hash)]
pub(crate) struct Sources(Vec<(PathBuf, Vec<u8>)>);

impl Sources {
    pub(crate) fn read() -> Result<Self> {
        let mut files = Vec::new();
        for folder in [libc(), example().join("src")] {
            for entry in
                fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))?
            {
                let path = entry?.path();
                let text =
                    fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
                files.push((path, text));
            }
        }
        files.sort();
        Ok(Self(files))
    }

    pub(crate) fn c_files(&self) -> impl Iterator<Item = PathBuf> {
        let paths = self.0.iter().map(|(path, _)| path);
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "c")).cloned()
    }
}

pub(crate) fn example() -> PathBuf {
    paths::root().join("examples/counter-c")
}

/// The folder of the stubs that replace the C library.
pub(crate) fn libc() -> PathBuf {
    paths::root().join("tests/guests/libc")
}
