//! The interfaces that a component's folder describes.

use std::collections::BTreeSet;
use std::error::Error;
use std::iter::once;
use std::path::PathBuf;
use std::{fs, io};

use wit_bindgen_core::wit_parser::{PackageName, Resolve, ResolveError, ResolveErrorKind, WorldId};

use crate::{Language, embedded};

/// The location of a component's WIT interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interfaces {
    /// The folder of a WIT package.
    pub folder: PathBuf,
    /// The component's world in it; none if there is only one.
    pub world: Option<String>,
}

impl Interfaces {
    /// Replaces each dangling link to an embedded package with the package, and returns whether there was one. The examples
    /// link to the repository's packages, so a copy of one has such links.
    pub(crate) fn replace_links(&self) -> io::Result<bool> {
        let deps = self.folder.join("deps");
        let is_dangling = |link: PathBuf| link.is_symlink() && !link.exists();
        let packages = embedded::wit().map(|(package, _)| package);
        let dangling = BTreeSet::from_iter(packages.filter(|name| is_dangling(deps.join(name))));
        for package in &dangling {
            fs::remove_file(deps.join(package))?;
            self.copy(package, embedded::WASI)?;
        }
        Ok(!dangling.is_empty())
    }

    /// Copies the embedded packages that the folder refers to and lacks, and returns whether there was one.
    pub(crate) fn restore_packages(&self, language: Language) -> io::Result<bool> {
        let mut is_changed = self.replace_links()?;
        // The parser reports one missing package at a time.
        while let Some((package, wasi)) = self.restorable_package(language) {
            self.copy(package, wasi)?;
            is_changed = true;
        }
        Ok(is_changed)
    }

    /// The first package that the folder lacks, if it is embedded, with the version of WASI to copy it in.
    pub(crate) fn restorable_package(
        &self,
        language: Language,
    ) -> Option<(&'static str, &'static str)> {
        let error = Resolve::default().push_dir(&self.folder).err()?;
        let wanted = folder_name(&missing_package(error.chain())?.to_string());
        // A folder of that name has something else, which is the user's.
        if self.folder.join("deps").join(&wanted).symlink_metadata().is_ok() {
            return None;
        }
        // The language's version comes first, for a package that only refers to WASI.
        let mut versions = once(embedded::wasi_version(language)).chain(embedded::WASI_VERSIONS);
        versions.find_map(|wasi| {
            let mut packages = embedded::wit().map(|(package, _)| package);
            Some((packages.find(|name| name.replace(embedded::WASI, wasi) == wanted)?, wasi))
        })
    }

    /// Writes an embedded package to `deps`. It appears only when it is complete.
    fn copy(&self, package: &str, wasi: &str) -> io::Result<()> {
        let license = self.folder.join("LICENSE");
        if package.starts_with("wasi-") && !license.exists() {
            fs::write(&license, embedded::WASI_LICENSE)?;
        }
        let draft = tempfile::tempdir_in(&self.folder)?;
        fs::create_dir(draft.path().join(package))?;
        for (_, (path, text)) in embedded::wit().filter(|(name, _)| *name == package) {
            fs::write(draft.path().join(path), text.replace(embedded::WASI, wasi))?;
        }
        let deps = self.folder.join("deps");
        fs::create_dir_all(&deps)?;
        fs::rename(draft.path().join(package), deps.join(package.replace(embedded::WASI, wasi)))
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
    let (package, _) = resolve.push_dir(&interfaces.folder).map_err(|why| {
        let advice = missing_package(why.chain()).map(|package| {
            let versions = embedded::WASI_VERSIONS.join(" and ");
            format!(
                "\nCopy `{package}` to wit/deps, or correct its name. Wattle supplies only its own \
                 packages, and those of WASI {versions}"
            )
        });
        failed(resolve.render_error(&why) + &advice.unwrap_or_default())
    })?;
    let world = resolve
        .select_world(&[package], interfaces.world.as_deref())
        .map_err(|why| failed(format!("{why:#}")))?;
    Ok((resolve, world))
}

/// Splits `wasi:io/poll@0.2.12` into its package, interface and version. A missing part is empty.
pub(crate) fn split(id: &str) -> (&str, &str, &str) {
    let (path, version) = id.split_once('@').unwrap_or((id, ""));
    let (package, name) =
        path.split_once('/').unwrap_or(if path.contains(':') { (path, "") } else { ("", path) });
    (package, name, version)
}

/// The folder of a package or an interface: `wasi-io-0.2.12`.
pub(crate) fn folder_name(id: &str) -> String {
    let (package, _, version) = split(id);
    format!("{}-{version}", package.replace(':', "-"))
}

/// The package whose absence is among the causes of an error.
fn missing_package<'a>(
    mut causes: impl Iterator<Item = &'a (dyn Error + 'static)>,
) -> Option<&'a PackageName> {
    match causes.find_map(|cause| cause.downcast_ref::<ResolveError>())?.kind() {
        ResolveErrorKind::PackageNotFound { requested, .. } => Some(requested),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use super::*;
    use crate::{Addition, Capability, Project, Template, add, create};

    fn files(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let entries = walkdir::WalkDir::new(folder).into_iter().flatten();
        entries.map(|entry| (entry.path().to_owned(), fs::read(entry.path()).ok())).collect()
    }

    fn with_world(folder: &Path, items: &str) -> Interfaces {
        fs::write(folder.join("a.wit"), format!("package a:b; world w {{ {items} }}")).unwrap();
        Interfaces { folder: folder.into(), world: None }
    }

    #[test]
    fn a_project_without_its_packages_gets_those_of_a_new_one() {
        for language in [Language::TypeScript, Language::Python, Language::C] {
            for template in Template::ALL {
                let folder = tempfile::tempdir().unwrap();
                let root = create(&folder.path().join("hello"), template, language).unwrap().folder;
                let (wit, part) = (root.join("wit"), Project::find(&root).unwrap().parts.remove(0));
                let new = files(&wit);

                fs::remove_dir_all(wit.join("deps")).unwrap();
                assert!(part.restore_packages().unwrap());
                assert!(!part.restore_packages().unwrap());
                assert!(files(&wit) == new, "{template} {language}");

                fs::remove_dir_all(wit.join("deps")).unwrap();
                let sdk = Addition { capabilities: vec![Capability::Sdk], ..Addition::default() };
                assert!(add(&part.folder, &sdk).unwrap().changed.contains(&"wit/deps".into()));
                assert!(files(&wit) == new, "{template} {language}");
            }
        }
    }

    #[test]
    fn a_package_that_refers_to_wasi_gets_the_version_of_the_language() {
        let folder = tempfile::tempdir().unwrap();
        let interfaces = with_world(folder.path(), "import wasi:blobstore/blobstore@0.2.0-draft;");
        interfaces.restore_packages(Language::JavaScript).unwrap();
        let (resolve, _) = read(&interfaces).unwrap();
        assert!(resolve.package_names.keys().any(|name| name.to_string() == "wasi:io@0.2.10"));
    }

    #[test]
    fn a_package_that_is_not_embedded_is_reported_with_advice() {
        let folder = tempfile::tempdir().unwrap();
        let interfaces = with_world(folder.path(), "import wasi:io/poll@0.2.3;");
        assert!(!interfaces.restore_packages(Language::C).unwrap());
        let error = read(&interfaces).unwrap_err().to_string();
        assert!(error.contains("Copy `wasi:io@0.2.3` to wit/deps"), "{error}");
    }

    #[test]
    fn a_custom_build_gets_its_packages_only_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let root =
            create(&folder.path().join("hello"), Template::Http, Language::C).unwrap().folder;
        fs::remove_dir_all(root.join("wit/deps")).unwrap();
        let manifest = "app = 'a'\ncomponent.service = { source = '.', build = 'false' }";
        fs::write(root.join("app.toml"), manifest).unwrap();
        let part = Project::find(&root).unwrap().parts.remove(0);
        let is_advised = || {
            let mut lines = Vec::new();
            part.build(&mut |line| lines.push(format!("{line:?}"))).unwrap_err();
            lines.iter().any(|line| line.contains("wattle add wit --component service"))
        };
        assert!(is_advised() && !root.join("wit/deps").exists());

        add(&root, &Addition { capabilities: vec![Capability::Wit], ..Addition::default() })
            .unwrap();
        assert!(!is_advised());
    }
}
