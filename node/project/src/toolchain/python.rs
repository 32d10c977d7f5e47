//! Python: componentize-py, which puts the interpreter and the program into one component.

mod loader;
mod staging;

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::process::{self, Tool};
use crate::{BuildError, BuildLine, Interfaces, Part};

const COMPONENTIZE: Tool = Tool {
    name: "componentize-py",
    install: "python3 -m venv .venv && .venv/bin/pip install componentize-py",
};

/// Where the loader keeps bytecode between builds, relative to the source.
const BYTECODE: &str = "__pycache__/wattle";

pub(super) fn compile(
    part: &Part,
    scratch: &Path,
    on_line: &mut dyn FnMut(BuildLine),
) -> Result<PathBuf, BuildError> {
    let module = part.component.as_str().replace('-', "_");
    let is_module = part.folder.join(format!("{module}.py")).is_file()
        || part.folder.join(&module).join("__init__.py").is_file();
    if !is_module {
        let why = format!(
            "there is no {module}.py in {}: the component `{}` is the module of the same name",
            part.folder.display(),
            part.component
        );
        return Err(BuildError::NoComponent { why });
    }
    check_sdk(part)?;
    let at = part.folder.join(scratch);
    let file_error = |why| BuildError::File { path: at.clone(), why };
    let bytecode = part.folder.join(BYTECODE);
    fs::create_dir_all(&bytecode).map_err(|why| BuildError::File { path: bytecode, why })?;
    let mut source = PathBuf::from(".");
    let mut links = Vec::new();
    if staging::is_needed(&part.folder) {
        source = scratch.join("staged.source");
        links = staging::stage(&part.folder, &part.folder.join(&source)).map_err(file_error)?;
    }
    loader::write(&at, &module, &ignored_by_git(&part.folder, &links)).map_err(file_error)?;
    let made = scratch.join("component.wasm");
    let Interfaces { folder, world } = part.interfaces();
    let mut componentize = process::command(&part.folder, "componentize-py");
    componentize.args(["--quiet", "--wit-path"]).arg(part.short(&folder));
    if let Some(world) = world {
        componentize.args(["--world", &world]);
    }
    // The loader relies on the order of these folders.
    componentize.args(["componentize", loader::MAIN]);
    for folder in [&source, scratch, Path::new(BYTECODE)] {
        componentize.arg("-p").arg(folder);
    }
    componentize.arg("--output").arg(&made);
    process::run(componentize, COMPONENTIZE, on_line)?;
    for line in loader::report(&at).map_err(file_error)?.lines() {
        on_line(BuildLine::Output(line.to_owned()));
    }
    Ok(made)
}

/// Refuses an SDK that `wattle add` has not set up, such as a link to its source.
fn check_sdk(part: &Part) -> Result<(), BuildError> {
    let path = part.folder.join("wattle_sdk");
    let has_sdk = path.is_symlink() || path.join("__init__.py").exists();
    if !has_sdk || part.folder.join(staging::SDK_SETTINGS).is_file() {
        return Ok(());
    }
    let why = format!(
        "it has no componentize-py.toml, which names the component's bindings. Remove this {}, and \
         run `wattle add sdk --component {}`",
        if path.is_symlink() { "link" } else { "folder" },
        part.component
    );
    Err(BuildError::File { path, why: io::Error::other(why) })
}

/// The ignored paths in a folder and behind its `links`, each ended by a zero byte. Empty outside of a repository, or
/// without Git.
fn ignored_by_git(folder: &Path, links: &[PathBuf]) -> String {
    let list = ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"];
    let mut ignored = process::output_of(folder, "git", &list).unwrap_or_default();
    // Git follows no link.
    for link in links {
        if is_ignored(&folder.join(link)) {
            ignored.push_str(&format!("{}\0", link.display()));
            continue;
        }
        let behind = process::output_of(&folder.join(link), "git", &list).unwrap_or_default();
        let paths = behind.split_inclusive('\0');
        ignored.extend(paths.map(|path| format!("{}/{path}", link.display())));
    }
    ignored
}

/// Whether Git ignores the target of `link`.
fn is_ignored(link: &Path) -> bool {
    let Ok(target) = link.canonicalize() else { return false };
    let check = ["check-ignore", &target.to_string_lossy()];
    target.parent().is_some_and(|parent| process::output_of(parent, "git", &check).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Language, Project, Template, create};

    #[test]
    fn what_git_ignores_is_also_found_behind_links() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        for name in ["app/own.json", "shared/__init__.py", "shared/login.json", "vendor/lib/a.py"] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), "").unwrap();
        }
        fs::write(root.join(".gitignore"), "*.json\n/vendor").unwrap();
        let links =
            [("common", "../shared"), ("lib", "../vendor/lib"), ("a.py", "../vendor/lib/a.py")];
        for (link, target) in links {
            std::os::unix::fs::symlink(target, root.join("app").join(link)).unwrap();
        }
        process::output_of(root, "git", &["init"]).unwrap();
        process::output_of(root, "git", &["add", "."]).unwrap();

        let ignored =
            ignored_by_git(&root.join("app"), &links.map(|(link, _)| PathBuf::from(link)));
        assert_eq!(ignored, "own.json\0common/login.json\0lib\0a.py\0");
    }

    #[test]
    fn a_link_to_an_sdk_without_settings_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let project = folder.path().join("hello");
        create(&project, Template::Http, Language::Python).unwrap();
        std::os::unix::fs::symlink("../elsewhere", project.join("wattle_sdk")).unwrap();

        let error = Project::find(&project).unwrap().parts[0].build(&mut |_| {}).unwrap_err();
        let advice = "Remove this link, and run `wattle add sdk --component service`";
        assert!(error.to_string().ends_with(advice), "{error}");
    }
}
