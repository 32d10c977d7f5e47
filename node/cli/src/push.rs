//! `wattle component push`.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use wattle_contracts::artifact;
use wattle_project::componentize;

use crate::output::print;
use crate::{registry, sign};

/// Upload a component to an OCI registry.
///
/// It prints the address with its digest, for `wasm` in a manifest. Credentials are those of `docker login`. To run an
/// app in a mesh, use `wattle deploy`, which needs no registry.
#[derive(Args)]
pub(super) struct Push {
    /// The component. Its signatures are uploaded with it.
    file: PathBuf,
    /// The destination: oci://HOST/REPOSITORY:TAG.
    address: String,
}

impl Push {
    pub(super) fn run(self) -> Result<()> {
        let name = self.file.display();
        ensure!(
            !self.file.is_dir(),
            "{name} is a folder: expected a component, as from wattle component build"
        );
        let file = sign::read(&self.file)?;
        let failed = || format!("can't push {name}");
        let component = componentize(&file, None).with_context(failed)?.into_owned();
        ensure!(
            artifact::program(&component).is_none() && artifact::files(&component).is_none(),
            "{name} is a program or a signed folder: expected a component"
        );
        let is_signed = !artifact::signers(&component).with_context(failed)?.is_empty();
        let pinned = registry::push(component, &self.address)?;
        if !is_signed {
            eprintln!(
                "wattle: note: {name} is not signed, so wattle deploy signs it and wattle app apply \
                 refuses it; to sign it before a push: wattle component sign FILE"
            );
        }
        print(&format!("{pinned}\n"))
    }
}
