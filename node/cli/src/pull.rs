//! `wattle component pull`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;

use crate::output::print;
use crate::registry::{self, Pulled};

/// Download a component from an OCI registry or a URL.
///
/// It prints the address with its digest. A manifest with that address then needs no network.
#[derive(Args)]
pub(super) struct Pull {
    /// The component: oci://HOST/REPOSITORY:TAG, optionally with @sha256:DIGEST, or an HTTPS URL with #sha256:DIGEST.
    address: String,
    /// Also write the component to this file.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Pull {
    pub(super) fn run(self) -> Result<()> {
        let Pulled { file, pinned } = registry::pull(&self.address)?;
        if let Some(out) = &self.out {
            let written = fs::read(file).and_then(|component| fs::write(out, component));
            written.with_context(|| format!("can't write {}", out.display()))?;
        }
        print(&format!("{pinned}\n"))
    }
}
