//! Adds imports and exports to a component's world, and copies the WIT packages that they need.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use walkdir::WalkDir;
use wit_bindgen_core::wit_parser::{WorldItem, WorldKey};

use super::{AddError, Capability, Edits, edits, uneditable};
use crate::wit::folder_name;
pub(super) use crate::wit::split;
use crate::{Interfaces, Part, embedded, wit};

/// The package that is copied only for its own capabilities. It would rename the bindings of its first version.
const SECOND_MESSAGING: &str = "wattle-messaging-0.2.0";

/// A resolved world.
pub(super) struct World {
    name: String,
    pub(super) imports: BTreeSet<String>,
    pub(super) exports: BTreeSet<String>,
    /// The packages in its folder, each as a [`folder_name`].
    packages: BTreeSet<String>,
}

impl World {
    fn read(interfaces: &Interfaces) -> Result<Self, AddError> {
        let (resolve, id) =
            wit::read(interfaces).map_err(|error| uneditable(&interfaces.folder, error.why))?;
        let world = resolve
            .worlds
            .get(id)
            .ok_or_else(|| uneditable(&interfaces.folder, "it has no world"))?;
        let interface = |(key, item): (&WorldKey, &WorldItem)| {
            matches!(item, WorldItem::Interface { .. }).then(|| resolve.name_world_key(key))
        };
        Ok(Self {
            name: world.name.clone(),
            imports: world.imports.iter().filter_map(interface).collect(),
            exports: world.exports.iter().filter_map(interface).collect(),
            packages: resolve
                .package_names
                .keys()
                .map(|name| folder_name(&name.to_string()))
                .collect(),
        })
    }

    /// Whether it imports the interface in another version, and not in this one.
    fn has_other_version(&self, id: &str) -> bool {
        let unversioned = id.split('@').next();
        !self.imports.contains(id)
            && self.imports.iter().any(|other| other.split('@').next() == unversioned)
    }
}

/// Edits the world, and returns it before and after.
pub(super) fn edit(
    edits: &mut Edits,
    part: &Part,
    capabilities: &[Capability],
) -> Result<[World; 2], AddError> {
    let interfaces = part.interfaces();
    let before = World::read(&interfaces)?;
    let wasi = wasi_version(part, &before.packages);
    let has_sdk = !embedded::sdk(part.language).is_empty();
    let (mut items, mut needed) = (Vec::new(), BTreeSet::new());
    for capability in capabilities {
        let imports: Vec<_> =
            capability.imports().iter().map(|id| id.replace(embedded::WASI, wasi)).collect();
        // Only an SDK needs exact versions, and a second version renames the bindings in C.
        if !has_sdk && imports.iter().any(|id| before.has_other_version(id)) {
            continue;
        }
        let export = capability.export();
        let imports = imports
            .iter()
            .filter(|id| !before.imports.contains(*id))
            .map(|id| format!("import {id};"));
        for item in imports.chain(
            export.filter(|id| !before.exports.contains(*id)).map(|id| format!("export {id};")),
        ) {
            if !items.contains(&item) {
                items.push(item);
            }
        }
        needed.extend(
            capability
                .imports()
                .iter()
                .chain(capability.dependencies())
                .copied()
                .chain(export)
                .map(folder_name),
        );
    }
    copy_packages(edits, part, &before.packages, |package| {
        needed.contains(package)
            || (capabilities.contains(&Capability::Wit) && package != SECOND_MESSAGING)
    });
    if !items.is_empty() {
        insert(edits, &interfaces.folder, &before.name, &items)?;
    }
    let draft =
        draft(edits, &interfaces.folder).map_err(|why| uneditable(&interfaces.folder, why))?;
    let after = World::read(&Interfaces { folder: draft.path().into(), ..interfaces })?;
    Ok([before, after])
}

/// Copies all packages for a component that may have no world yet.
pub(super) fn copy_all(edits: &mut Edits, part: &Part, capabilities: &[Capability]) {
    let mut imports = capabilities.iter().flat_map(|capability| capability.imports());
    let has_second = imports.any(|id| folder_name(id) == SECOND_MESSAGING);
    let present = World::read(&part.interfaces()).map(|world| world.packages).unwrap_or_default();
    copy_packages(edits, part, &present, |package| has_second || package != SECOND_MESSAGING);
}

/// The project's version of WASI. With a second one, its streams would be of different types.
fn wasi_version<'a>(part: &Part, packages: &'a BTreeSet<String>) -> &'a str {
    let version = packages.iter().find_map(|package| package.strip_prefix("wasi-io-"));
    version.unwrap_or(embedded::wasi_version(part.language))
}

fn copy_packages(
    edits: &mut Edits,
    part: &Part,
    present: &BTreeSet<String>,
    is_needed: impl Fn(&str) -> bool,
) {
    let folder = part.interfaces().folder;
    let (deps, license) = (folder.join("deps"), folder.join("LICENSE"));
    let fitted = |text: &str| text.replace(embedded::WASI, wasi_version(part, present));
    edits.summarize(&deps);
    for (package, (path, text)) in embedded::wit() {
        if is_needed(package) && !present.contains(&fitted(package)) {
            edits.set(&deps.join(fitted(path)), &fitted(text));
            if package.starts_with("wasi-") && !license.exists() {
                edits.set(&license, embedded::WASI_LICENSE);
            }
        }
    }
}

/// Appends items to the world, in whichever file declares it.
fn insert(edits: &mut Edits, folder: &Path, world: &str, items: &[String]) -> Result<(), AddError> {
    let paths = fs::read_dir(folder)
        .map_err(|why| uneditable(folder, why))?
        .flatten()
        .map(|entry| entry.path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "wit")) {
        let text = edits.read(&path)?;
        let Some(rest) = from_closing_brace(&text, world) else { continue };
        let head = text.strip_suffix(rest).unwrap_or_default().trim_end();
        let last_line = head.lines().last().unwrap_or_default();
        let indent = last_line
            .strip_suffix(last_line.trim_start())
            .filter(|indent| !indent.is_empty())
            .unwrap_or("  ");
        edits
            .set(&path, &format!("{head}\n{indent}{}\n{rest}", items.join(&format!("\n{indent}"))));
        return Ok(());
    }
    Err(uneditable(
        folder,
        format!("no file declares the world `{world}`; add this to it: {}", items.join(" ")),
    ))
}

/// The rest of a valid WIT file from the brace that closes `world`. The library's lexer is private.
fn from_closing_brace<'a>(text: &'a str, world: &str) -> Option<&'a str> {
    let (mut rest, mut comments, mut depth) = (text, 0_usize, 0_usize);
    // The text outside of comments and braces.
    let mut outline = String::new();
    loop {
        if let Some(after) = rest.strip_prefix("/*") {
            (rest, comments) = (after, comments + 1);
            outline.push(' ');
        } else if let Some(after) = rest.strip_prefix("*/") {
            (rest, comments) = (after, comments.checked_sub(1)?);
        } else if comments == 0 && rest.starts_with("//") {
            rest = rest.trim_start_matches(|c| c != '\n');
        } else {
            let mut chars = rest.chars();
            match chars.next()? {
                _ if comments > 0 => {}
                '{' => depth += 1,
                '}' if depth == 1
                    && outline.split_whitespace().rev().take(2).eq([world, "world"]) =>
                {
                    return Some(rest);
                }
                '}' => {
                    depth = depth.checked_sub(1)?;
                    outline.push(' ');
                }
                c if depth == 0 => {
                    outline.push(if c.is_alphanumeric() || c == '-' { c } else { ' ' })
                }
                _ => {}
            }
            rest = chars.as_str();
        }
    }
}

/// A copy of the WIT folder with the pending edits, in which they can be checked.
fn draft(edits: &Edits, folder: &Path) -> io::Result<tempfile::TempDir> {
    let draft = tempfile::tempdir()?;
    // The deepest files are `deps/PACKAGE/FILE`.
    for entry in WalkDir::new(folder).follow_links(true).max_depth(3).into_iter().flatten() {
        if let Ok(path) = entry.path().strip_prefix(folder)
            && entry.file_type().is_file()
        {
            edits::replace(&draft.path().join(path), &fs::read(entry.path())?)?;
        }
    }
    for (path, text) in edits.below(folder) {
        edits::replace(&draft.path().join(path), text.as_bytes())?;
    }
    Ok(draft)
}
