//! Makes a Rust package depend on the SDK, or a member of a workspace.

use std::path::Path;

use toml_edit::InlineTable;

use super::toml_file::TomlFile;
use super::{AddError, Capability, Edits, uneditable};
use crate::embedded::SDK_FOLDER;
use crate::{Language, Part};

const CARGO_TOML: &str = "Cargo.toml";
const CRATE: &str = "wattle-sdk";

pub(super) fn edit(
    edits: &mut Edits,
    root: &Path,
    part: &Part,
    capabilities: &[Capability],
) -> Result<(), AddError> {
    let path = part.folder.join(CARGO_TOML);
    let mut package = TomlFile::read(edits, &path)?;
    if package.get(&["package"]).is_none() {
        return Err(uneditable(
            &path,
            "it has no [package]: set the component's `source` to the folder of its package",
        ));
    }
    let inherits = package.get(&["dependencies", CRATE, "workspace"]).is_some();
    // A workspace can have only one copy of a crate.
    let workspace = part
        .folder
        .ancestors()
        .take_while(|folder| inherits || folder.starts_with(root))
        .find(|folder| has_workspace(edits, folder))
        .unwrap_or(&part.folder);
    let is_new = package.get(&["dependencies", CRATE]).is_none();
    let inherits = inherits || is_new && workspace != part.folder;
    if !inherits {
        provide(edits, &mut package, &["dependencies"], &part.folder)?;
    } else if is_new {
        package.set(&["dependencies"], CRATE, InlineTable::from_iter([("workspace", true)]))?;
    }
    for feature in capabilities.iter().filter_map(|capability| capability.cargo_feature()) {
        package.include(&["dependencies", CRATE], "features", feature)?;
    }
    package.save(edits);
    if inherits {
        let mut file = TomlFile::read(edits, &workspace.join(CARGO_TOML))?;
        provide(edits, &mut file, &["workspace", "dependencies"], workspace)?;
        file.save(edits);
    }
    Ok(())
}

/// Whether `folder` is the root of a workspace.
pub(super) fn has_workspace(edits: &Edits, folder: &Path) -> bool {
    TomlFile::read(edits, &folder.join(CARGO_TOML))
        .is_ok_and(|file| file.get(&["workspace"]).is_some())
}

/// Makes the template's package in the folder `name` a member of the workspace in `root`.
pub(super) fn join_workspace(edits: &mut Edits, root: &Path, name: &str) -> Result<(), AddError> {
    let mut workspace = TomlFile::read(edits, &root.join(CARGO_TOML))?;
    if workspace.get(&["package", "name"]).and_then(|own| own.as_str()) == Some(name) {
        let why = format!("{CARGO_TOML} has a package of that name");
        return Err(AddError::UnusableName { name: name.into(), why });
    }
    workspace.include(&["workspace"], "members", name)?;
    let mut package = TomlFile::read(edits, &root.join(name).join(CARGO_TOML))?;
    package.remove("workspace");
    package.remove("profile");
    if package.get(&["dependencies", CRATE]).is_some() {
        package.set(&["dependencies"], CRATE, InlineTable::from_iter([("workspace", true)]))?;
        provide(edits, &mut workspace, &["workspace", "dependencies"], root)?;
    }
    package.save(edits);
    workspace.save(edits);
    Ok(())
}

/// Copies the SDK into `folder` and names it in `table`, unless the project gets it from elsewhere.
fn provide(
    edits: &mut Edits,
    file: &mut TomlFile,
    table: &[&str],
    folder: &Path,
) -> Result<(), AddError> {
    let dependency = [table, &[CRATE]].concat();
    let copy = folder.join(SDK_FOLDER);
    match file.get(&dependency).map(|item| Some(folder.join(item.get("path")?.as_str()?))) {
        None => file.set(table, CRATE, InlineTable::from_iter([("path", SDK_FOLDER)]))?,
        Some(Some(path)) if path == copy => {}
        // As in a copy of an example.
        Some(Some(path)) if !path.exists() => file.set(&dependency, "path", SDK_FOLDER)?,
        Some(_) => return Ok(()),
    }
    if file.get(&["workspace"]).is_some() {
        file.include(&["workspace"], "exclude", SDK_FOLDER)?;
    }
    edits.copy_sdk(&copy, Language::Rust);
    Ok(())
}
