//! The interfaces that a component's folder describes.

use std::path::PathBuf;
use std::{fs, io};

use wit_bindgen_core::wit_parser::{Resolve, WorldId};

use crate::embedded;

/// The location of a component's WIT interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interfaces {
    /// The folder of a WIT package.
    pub folder: PathBuf,
    /// The component's world in it; none if there is only one.
    pub world: Option<String>,
}

impl Interfaces {
    /// Replaces each dangling link to one of Wattle's packages with the package. The examples link to the repository's,
    /// so a copy of one has such links.
    pub(crate) fn restore_packages(&self) -> io::Result<()> {
        let (deps, license) = (self.folder.join("deps"), self.folder.join("LICENSE"));
        let is_dangling = |link: PathBuf| link.is_symlink() && !link.exists();
        let files = embedded::wit().filter(|(package, _)| is_dangling(deps.join(package)));
        for (package, (path, text)) in Vec::from_iter(files) {
            let folder = deps.join(package);
            if folder.is_symlink() {
                fs::remove_file(&folder)?;
                fs::create_dir(&folder)?;
            }
            fs::write(deps.join(path), text)?;
            if package.starts_with("wasi-") && !license.exists() {
                fs::write(&license, embedded::WASI_LICENSE)?;
            }
        }
        Ok(())
    }
}

/// A folder of WIT files that can't be read, or lacks the world.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", .folder.display())]
pub(crate) struct WitError {
    folder: PathBuf,
    pub(crate) why: String,
}

/// Reads a component's world and the packages that it depends on.
pub(crate) fn read(interfaces: &Interfaces) -> Result<(Resolve, WorldId), WitError> {
    let failed = |why: String| WitError { folder: interfaces.folder.clone(), why };
    let mut resolve = Resolve::default();
    let (package, _) =
        resolve.push_dir(&interfaces.folder).map_err(|why| failed(resolve.render_error(&why)))?;
    let world = resolve
        .select_world(&[package], interfaces.world.as_deref())
        .map_err(|why| failed(format!("{why:#}")))?;
    Ok((resolve, world))
}
