//! The inputs of jco besides the source: the configuration of its bundler, which adds what the engine lacks, and a world.

use std::path::Path;
use std::{fs, io};

use walkdir::WalkDir;

use crate::{BuildError, Interfaces, embedded, wit};

/// The names of the inputs in the scratch folder.
pub(super) const CONFIG: &str = "bundler.mjs";
pub(super) const WIT: &str = "wit";

/// A world that includes the component's. The bundler adds the imports that its additions need, so the author's files stay as they are.
pub(super) const WORLD: &str = "wattle-build";

/// The package that those imports come from, as its name and its folder.
const PASSWORDS: (&str, &str) = ("wattle:passwords@0.1.0", "wattle-passwords-0.1.0");

pub(super) fn write(scratch: &Path, interfaces: &Interfaces) -> Result<(), BuildError> {
    let (resolve, world) =
        wit::read(interfaces).map_err(|why| BuildError::NoComponent { why: why.to_string() })?;
    let world = resolve.worlds.get(world).map_or("", |world| &world.name);
    let has_passwords = resolve.package_names.keys().any(|name| name.to_string() == PASSWORDS.0);
    let write_all = || {
        for (path, text) in embedded::javascript_engine() {
            put(&scratch.join("engine").join(path), text)?;
        }
        let config = format!(
            "import {{ configure }} from './engine/bundler/config.js';\n\
             export default configure(process.cwd(), new URL('{WIT}/{WORLD}.wit', import.meta.url));\n"
        );
        put(&scratch.join(CONFIG), config)?;

        let copy = scratch.join(WIT);
        copy_folder(&interfaces.folder, &copy)?;
        for (package, (path, text)) in embedded::wit() {
            if package == PASSWORDS.1 && !has_passwords {
                put(&copy.join("deps").join(path), text)?;
            }
        }
        put(&copy.join(format!("{WORLD}.wit")), format!("world {WORLD} {{ include %{world}; }}\n"))
    };
    write_all().map_err(|why| BuildError::File { path: scratch.into(), why })
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    // An interrupted build may have left an older copy.
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    // The deepest files are `deps/PACKAGE/FILE`.
    for entry in WalkDir::new(from).follow_links(true).max_depth(3).into_iter().flatten() {
        if let Ok(path) = entry.path().strip_prefix(from)
            && entry.file_type().is_file()
        {
            put(&to.join(path), fs::read(entry.path())?)?;
        }
    }
    Ok(())
}

fn put(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Language, Project, Template, create};

    #[test]
    fn the_world_of_a_build_has_the_items_of_the_component_and_can_import_passwords() {
        let folder = tempfile::tempdir().unwrap();
        let made =
            create(&folder.path().join("hello"), Template::Calls, Language::TypeScript).unwrap();
        let items = |interfaces: &Interfaces| {
            let (resolve, id) = wit::read(interfaces).unwrap();
            let keys = resolve.worlds[id].imports.keys().chain(resolve.worlds[id].exports.keys());
            let mut names = Vec::from_iter(keys.map(|key| resolve.name_world_key(key)));
            names.sort();
            (names, resolve.package_names.keys().any(|name| name.to_string() == PASSWORDS.0))
        };
        let scratch = folder.path().join("scratch");
        for part in Project::find(&made.folder).unwrap().parts {
            write(&scratch, &part.interfaces()).unwrap();
            let built = Interfaces { folder: scratch.join(WIT), world: Some(WORLD.into()) };
            assert_eq!(items(&built), (items(&part.interfaces()).0, true));
            assert!(scratch.join("engine/bundler/config.js").is_file());
        }
    }
}
