//! Reads the migrations of a scenario's SQL providers.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use wattle_contracts::artifact::MAX_ARTIFACT;
use wattle_contracts::id::{Digest, LocalName};
use wattle_contracts::manifest::{Manifest, read_limited};
use wattle_contracts::provider::{MigrationSet, SqlDialect, convert_migrations};
use wattle_contracts::record::Migrations;
use wattle_contracts::wire;

/// The files of a provider's migrations, or the path at which they are missing.
pub type MigrationFiles = Result<Arc<MigrationSet>, PathBuf>;

/// Reads the migrations of `manifest` below `folder`, and lists them in it. Only those that it lists already may be
/// missing, as in a copy of a running mesh.
pub(super) fn read(
    manifest: &mut Manifest,
    folder: &Path,
) -> Result<BTreeMap<LocalName, MigrationFiles>, String> {
    let mut all = BTreeMap::new();
    for (name, provider) in &mut manifest.providers {
        let (Some(declared), Some(dialect)) =
            (&mut provider.migrations, SqlDialect::of_kind(&provider.kind))
        else {
            continue;
        };
        let path = folder.join(&declared.path);
        let wrong =
            |why: &dyn std::fmt::Display| format!("the migrations in {}: {why}", path.display());
        let packed = if path.is_dir() {
            wattle_runtime::pack_folder(&path)
        } else {
            File::open(&path).and_then(|file| read_limited(file, MAX_ARTIFACT))
        };
        let (files, found) = match (packed, declared.signed.take()) {
            (Ok(mut packed), _) => {
                if path.is_dir() {
                    let converted = convert_migrations(&packed, Some(dialect));
                    packed = converted.map_err(|why| wrong(&why))?.unwrap_or(packed);
                }
                let set = MigrationSet::read(&packed, dialect).map_err(|why| wrong(&why))?;
                (set.checksums(), Ok(Arc::new(set)))
            }
            (Err(_), Some(signed)) => (signed.files, Err(path.clone())),
            (Err(error), None) => return Err(wrong(&error)),
        };
        // Signatures are not simulated, so equal files are one version.
        let digest = Digest::of(&wire::encode(&files).map_err(|why| wrong(&why))?);
        declared.signed = Some(Migrations { digest, files });
        all.insert(name.clone(), found);
    }
    Ok(all)
}
