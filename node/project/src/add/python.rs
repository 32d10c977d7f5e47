//! Copies the Python SDK, and pins the names of the generated bindings.
//!
//! componentize-py renames the module `types` to `wasi_http_types` once a world has a second interface of that name,
//! which would break the component's existing code.

use std::collections::BTreeSet;

use super::toml_file::TomlFile;
use super::world::{World, split};
use super::{AddError, Edits, uneditable};
use crate::Part;

const EMPTY: &str = "# The names of the bindings in `wit_world`. `wattle add` extends these tables, and the SDK reads them.\n\
                     [import_interface_names]\n\n[export_interface_names]\n";

/// `worlds` are the component's world before and after the edit.
pub(super) fn edit(edits: &mut Edits, part: &Part, worlds: &[World]) -> Result<(), AddError> {
    let folder = part.folder.join("wattle_sdk");
    edits.copy_sdk(&folder, part.language);
    let path = folder.join("componentize-py.toml");
    if !path.exists() {
        edits.set(&path, EMPTY);
    }
    let mut file = TomlFile::read(edits, &path)?;
    for World { imports, exports, .. } in worlds {
        for (table, ids) in
            [("import_interface_names", imports), ("export_interface_names", exports)]
        {
            let mut names = BTreeSet::new();
            for id in ids {
                if file.get(&[table, id]).is_none() {
                    file.set(&[table], id, default_name(id, ids))?;
                }
                let name = file.get(&[table, id]).and_then(|name| name.as_str());
                if let Some(name) = name.filter(|name| !names.insert((*name).to_owned())) {
                    let why = format!(
                        "two interfaces of this component would be the module `{name}`. Rename one \
                         there, or if wattle_sdk is a link that components share, remove the link"
                    );
                    return Err(uneditable(&path, why));
                }
            }
        }
    }
    file.save(edits);
    Ok(())
}

/// The name that componentize-py gives to an interface among `all`.
fn default_name(id: &str, all: &BTreeSet<String>) -> String {
    let (package, name, version) = split(id);
    let others = all.iter().filter(|other| *other != id).map(|other| split(other));
    let rivals: Vec<&str> =
        others.filter(|(_, other, _)| *other == name).map(|(package, ..)| package).collect();
    let name = if rivals.is_empty() || package.is_empty() {
        name.to_owned()
    } else if rivals.contains(&package) && !version.is_empty() {
        format!("{package}-{name}-{version}")
    } else {
        format!("{package}-{name}")
    };
    name.replace([':', '.', '-'], "_")
}
