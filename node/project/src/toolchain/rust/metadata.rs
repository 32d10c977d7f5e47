//! Chooses the cargo target that becomes the component.

use std::path::PathBuf;

use serde::Deserialize;

use crate::BuildError;

/// The output of `cargo metadata --no-deps`.
#[derive(Deserialize)]
pub(super) struct Metadata {
    pub(super) workspace_root: PathBuf,
    /// The ids of the packages that `cargo build` builds in this folder.
    workspace_default_members: Vec<String>,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
pub(super) struct Package {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) version: String,
    default_run: Option<String>,
    targets: Vec<CargoTarget>,
}

#[derive(Deserialize)]
pub(super) struct CargoTarget {
    pub(super) name: String,
    pub(super) kind: Vec<String>,
    src_path: PathBuf,
    #[serde(default, rename = "required-features")]
    required_features: Vec<String>,
}

impl CargoTarget {
    pub(super) fn is(&self, kind: &str) -> bool {
        self.kind.iter().any(|one| one == kind)
    }
}

impl Metadata {
    /// The target for the component with this name.
    pub(super) fn choose(&self, component: &str) -> Result<(&Package, &CargoTarget), BuildError> {
        type Rule<'a> = &'a dyn Fn(&Package, &CargoTarget) -> bool;
        let members =
            self.packages.iter().filter(|one| self.workspace_default_members.contains(&one.id));
        let mut found: Vec<(&Package, &CargoTarget)> = members
            .flat_map(|package| package.targets.iter().map(move |target| (package, target)))
            .filter(|(_, target)| target.is("bin") || target.is("cdylib"))
            .collect();
        let prefer = |found: &mut Vec<(&Package, &CargoTarget)>, rule: Rule<'_>| {
            if found.iter().any(|(package, target)| rule(package, target)) {
                found.retain(|(package, target)| rule(package, target));
            }
        };
        let is_named = |name: &str| name.replace('_', "-") == component.replace('_', "-");
        prefer(&mut found, &|package, _| is_named(&package.name));
        // A target that only has its package's name does not override `default-run`.
        prefer(&mut found, &|package, target| is_named(&target.name) && !is_named(&package.name));
        if found.chunk_by(|(one, _), (other, _)| one.id == other.id).count() == 1 {
            prefer(&mut found, &|package, target| {
                target.is("bin") && package.default_run.as_ref() == Some(&target.name)
            });
            prefer(&mut found, &|_, target| target.required_features.is_empty());
            prefer(&mut found, &|_, target| target.src_path.ends_with("src/main.rs"));
            prefer(&mut found, &|_, target| target.is("cdylib"));
            prefer(&mut found, &|_, target| is_named(&target.name));
        }
        match found.as_slice() {
            [one] => Ok(*one),
            [] => Err(BuildError::NoComponent {
                why: "the package has neither a `main.rs` nor a library with `crate-type = [\"cdylib\"]`"
                    .into(),
            }),
            several => Err(BuildError::SeveralTargets {
                component: component.into(),
                targets: several.iter().map(|(_, target)| target.name.clone()).collect(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn package(name: &str, default_run: Option<&str>, files: &[&str]) -> Package {
        let target = |file: &&str| CargoTarget {
            name: file.strip_prefix("bin/").unwrap_or(name).into(),
            kind: vec![if *file == "lib" { "cdylib" } else { "bin" }.into()],
            src_path: format!("{name}/src/{file}.rs").into(),
            required_features: Vec::new(),
        };
        let (default_run, targets) = (default_run.map(Into::into), files.iter().map(target));
        let (id, version) = (name.into(), "0.1.0".into());
        Package { id, name: name.into(), version, default_run, targets: targets.collect() }
    }

    fn chosen(component: &str, packages: Vec<Package>) -> String {
        let workspace_default_members = packages.iter().map(|one| one.id.clone()).collect();
        let metadata = Metadata { workspace_root: "/".into(), workspace_default_members, packages };
        match metadata.choose(component) {
            Ok((_, target)) => target.src_path.display().to_string(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_helper_never_becomes_the_component_by_chance() {
        for (component, default_run, files, expected) in [
            ("web", None, ["bin/seed", "main"], "src/main.rs"),
            ("web", None, ["lib", "bin/seed"], "src/lib.rs"),
            ("shop", Some("serve"), ["main", "bin/serve"], "bin/serve.rs"),
            ("seed", Some("shop"), ["main", "bin/seed"], "bin/seed.rs"),
            ("web", None, ["bin/a", "bin/b"], "(a, b)"),
        ] {
            let chosen = chosen(component, vec![package("shop", default_run, &files)]);
            assert!(chosen.contains(expected), "{files:?}: {chosen}");
        }
    }

    #[test]
    fn a_workspace_builds_the_member_with_the_name_of_the_component() {
        let members = || vec![package("till", None, &["lib"]), package("xtask", None, &["main"])];
        assert_eq!(chosen("till", members()), "till/src/lib.rs");
        assert!(chosen("web", members()).contains("(till, xtask)"));
    }
}
