//! The interfaces that a component's folder describes.

use std::path::PathBuf;

use wit_bindgen_core::wit_parser::{Resolve, WorldId};

/// The location of a component's WIT interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interfaces {
    /// The folder of a WIT package.
    pub folder: PathBuf,
    /// The component's world in it; none if there is only one.
    pub world: Option<String>,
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
