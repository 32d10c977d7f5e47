//! A component that is built from source.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use wattle_contracts::artifact;
use wattle_contracts::id::LocalName;
use wattle_contracts::manifest::ManifestComponent;

use crate::process::{self, Tool};
use crate::toolchain::CargoInputs;
use crate::{BuildError, Interfaces, Language, ProjectError, componentize, toolchain};

/// One component of a project, with the folder of its source.
#[derive(Debug, Clone)]
pub struct Part {
    /// Its name in the manifest.
    pub component: LocalName,
    /// The folder of its source, as an absolute path.
    pub folder: PathBuf,
    /// Its source language.
    pub language: Language,
    /// The absolute path of the built component.
    pub wasm: PathBuf,
    /// The build command from the manifest.
    pub(crate) command: Option<String>,
    /// The files and folders that it shares with the project's other components.
    pub(crate) shared: Vec<PathBuf>,
    /// The local crates that it depends on.
    pub(crate) cargo: CargoInputs,
}

/// A line of build progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildLine {
    /// A command is starting, formatted as a developer would type it.
    Command(String),
    /// The command printed this line.
    Output(String),
}

/// The result of a build.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Built {
    /// The component. It is unsigned, unless an identical one was already signed.
    pub wasm: PathBuf,
    /// Whether the component differs from the previous build.
    pub changed: bool,
}

/// The folder of interfaces.
const WIT: &str = "wit";

/// The entries next to the manifest that all components share: interfaces, and a cargo or npm workspace manifest.
const SHARED: &[&str] = &[WIT, "Cargo.toml", "package.json"];

impl Part {
    /// The part for `component` of the manifest in `folder`, if the component is built from source.
    pub(crate) fn declared(
        folder: &Path,
        name: &LocalName,
        component: &ManifestComponent,
    ) -> Result<Option<Self>, ProjectError> {
        let source = match (&component.source, &component.build) {
            (Some(source), _) => source,
            (None, Some(_)) => Path::new("."),
            (None, None) => return Ok(None),
        };
        let at = folder.join(source);
        let source = at.canonicalize().map_err(|why| ProjectError::Unreadable { path: at, why })?;
        let language = match component.build {
            Some(_) => Language::of(&source).unwrap_or(Language::Other),
            None => Language::of(&source).ok_or_else(|| ProjectError::UnknownLanguage {
                component: name.to_string(),
                folder: source.clone(),
            })?,
        };
        let shared = if source == folder {
            Vec::new()
        } else {
            SHARED.iter().map(|name| folder.join(name)).filter(|at| at.exists()).collect()
        };
        Ok(Some(Self {
            shared,
            cargo: CargoInputs::of(&source),
            component: name.clone(),
            folder: source,
            language,
            wasm: folder.join(&component.wasm),
            command: component.build.clone(),
        }))
    }

    /// The interfaces next to the source, or else those next to the manifest, where each component has a world of the
    /// same name. A custom build command does not use the latter, which may be unrelated to its output.
    pub(crate) fn interfaces(&self) -> Interfaces {
        let own = self.folder.join(WIT);
        let shared = self.shared.iter().find(|path| path.ends_with(WIT));
        match shared.filter(|_| self.command.is_none() && !own.is_dir()) {
            Some(shared) => {
                Interfaces { folder: shared.clone(), world: Some(self.component.to_string()) }
            }
            None => Interfaces { folder: own, world: None },
        }
    }

    /// Copies the WIT packages that its world needs and `wit/deps` lacks, and returns whether there was one.
    pub fn restore_packages(&self) -> Result<bool, BuildError> {
        let interfaces = self.interfaces();
        // These may get packages from elsewhere, and a second copy would be an error.
        let restored = if self.command.is_some() || self.language == Language::Rust {
            interfaces.replace_links()
        } else {
            interfaces.restore_packages(self.language)
        };
        restored.map_err(|why| BuildError::File { path: interfaces.folder, why })
    }

    /// Builds the component and writes it to the path in the manifest. The previous file stays in
    /// place during the build.
    pub fn build(&self, on_line: &mut dyn FnMut(BuildLine)) -> Result<Built, BuildError> {
        let file = |path: &Path| {
            let path = path.to_path_buf();
            move |why| BuildError::File { path, why }
        };
        // Opening a pipe would block.
        if self.wasm.exists() && !self.wasm.is_file() {
            return Err(file(&self.wasm)(io::Error::other("it is not a regular file; remove it")));
        }
        self.restore_packages()?;
        let interfaces = self.interfaces();
        let before = fs::read(&self.wasm).ok();
        let scratch = self.scratch();
        fs::create_dir_all(&scratch).map_err(file(&scratch))?;
        let made = match &self.command {
            Some(command) => self.run(command, on_line),
            None => toolchain::compile(self, self.short(&scratch), on_line),
        };
        let made = made.and_then(|made| {
            let made = self.folder.join(made);
            fs::read(&made).map_err(file(&made))
        });
        let _ = fs::remove_dir_all(&scratch);
        if made.is_err() && interfaces.restorable_package(self.language).is_some() {
            on_line(BuildLine::Output(format!(
                "note: wit/deps lacks packages. To copy them: wattle add wit --component {}",
                self.component
            )));
        }
        let made = made?;
        let interfaces = Some(interfaces).filter(|interfaces| interfaces.folder.is_dir());
        let component = componentize(&made, interfaces.as_ref())
            .map_err(|why| BuildError::NoComponent { why: why.to_string() })?;
        // Compare without signatures.
        let is_same = before.as_deref().is_some_and(|before| {
            artifact::unsigned(before).is_ok_and(|old| artifact::unsigned(&component) == Ok(old))
        });
        let now = match &self.command {
            Some(_) => Some(made.as_slice()),
            None => before.as_deref(),
        };
        let wanted = before.as_deref().filter(|_| is_same).unwrap_or(&component);
        if now != Some(wanted) {
            put(&self.wasm, wanted).map_err(file(&self.wasm))?;
        }
        Ok(Built { wasm: self.wasm.clone(), changed: !is_same })
    }

    /// Runs the manifest's own command, which writes the file that the manifest names.
    fn run(
        &self,
        command: &str,
        on_line: &mut dyn FnMut(BuildLine),
    ) -> Result<PathBuf, BuildError> {
        const SHELL: Tool = Tool { name: "sh", install: "sudo apt install dash" };
        let mut shell = process::command(&self.folder, "sh");
        shell.args(["-c", command]);
        process::run(shell, SHELL, on_line)?;
        if self.wasm.is_file() {
            Ok(self.wasm.clone())
        } else {
            Err(BuildError::NoComponent {
                why: format!("`{command}` succeeded, but did not write {}", self.wasm.display()),
            })
        }
    }

    /// Shortens `path` for readability by making it relative to the source folder, in which compilers run.
    pub(crate) fn short<'a>(&self, path: &'a Path) -> &'a Path {
        path.strip_prefix(&self.folder).unwrap_or(path)
    }

    /// The scratch folder for compiler output, so that an interrupted build leaves no partial files elsewhere.
    fn scratch(&self) -> PathBuf {
        let folder = self.wasm.parent().unwrap_or(&self.folder);
        folder.join(format!(".building-{}", self.component))
    }
}

/// Writes a file, so that a crash leaves the old content or the new.
fn put(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder)?;
    // As compilers do, let the developer's umask determine the permissions.
    let mode = Permissions::from_mode(0o666);
    let mut file = tempfile::Builder::new().permissions(mode).tempfile_in(folder)?;
    file.write_all(content)?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Project, Template, create};

    const MANIFEST: &str = r#"app = "sums"
        [component.add]
        source = "add"
        wasm = "build/add.wasm"
        build = "cp add.wat.wasm ../build/add.wasm"
    "#;

    /// A project whose component is "compiled" by copying.
    fn project(folder: &Path, wat: &str) -> Part {
        for name in ["add/src", "build", "wit"] {
            fs::create_dir_all(folder.join(name)).unwrap();
        }
        fs::write(folder.join("app.toml"), MANIFEST).unwrap();
        fs::write(folder.join("add/add.wat.wasm"), wat::parse_str(wat).unwrap()).unwrap();
        let mut parts = Project::find(&folder.join("add/src")).unwrap().parts;
        assert_eq!(parts.len(), 1);
        parts.remove(0)
    }

    #[test]
    fn a_build_detects_whether_the_component_changed() {
        let folder = tempfile::tempdir().unwrap();
        let part = project(folder.path(), "(component)");
        assert!(part.build(&mut |_| {}).unwrap().changed);
        assert!(!part.build(&mut |_| {}).unwrap().changed);
        // Signing does not count as a change, and an unchanged component keeps its signature.
        let key = wattle_contracts::key::SigningKey::from_seed([7; 32]).unwrap();
        let signed = artifact::sign(&fs::read(&part.wasm).unwrap(), &key).unwrap();
        fs::write(&part.wasm, &signed).unwrap();
        assert!(!part.build(&mut |_| {}).unwrap().changed);
        assert_eq!(fs::read(&part.wasm).unwrap(), signed);

        let part = project(folder.path(), "(component (type (func)))");
        assert!(part.build(&mut |_| {}).unwrap().changed);
    }

    #[test]
    fn interfaces_beside_the_manifest_have_a_world_for_each_component() {
        let folder = tempfile::tempdir().unwrap();
        let made = create(&folder.path().join("hello"), Template::Calls, Language::C).unwrap();
        for part in Project::find(&made.folder).unwrap().parts {
            assert_eq!(part.interfaces().world.as_deref(), Some(part.component.as_str()));
            let folder = part.folder.join(WIT);
            fs::create_dir(&folder).unwrap();
            assert_eq!(part.interfaces(), Interfaces { folder, world: None });
        }
    }

    #[test]
    fn build_output_is_not_a_source() {
        let folder = tempfile::tempdir().unwrap();
        let part = project(folder.path(), "(component)");
        let project = Project::find(folder.path()).unwrap();
        let before = project.sources(&part);
        part.build(&mut |_| {}).unwrap();
        fs::write(part.folder.join("dev.log"), "building add").unwrap();
        assert_eq!(project.sources(&part), before);
        let root = folder.path().canonicalize().unwrap();
        assert_eq!(before, ["add/add.wat.wasm", "add/src", "wit"].map(|name| root.join(name)));
        assert!(!before.iter().any(|source| part.wasm.starts_with(source)));
    }

    #[test]
    fn a_failing_build_keeps_the_previous_output() {
        let folder = tempfile::tempdir().unwrap();
        let part = project(folder.path(), "(component)");
        part.build(&mut |_| {}).unwrap();
        let built = fs::read(&part.wasm).unwrap();
        fs::remove_file(part.folder.join("add.wat.wasm")).unwrap();
        let error = part.build(&mut |_| {}).unwrap_err();
        assert!(matches!(error, BuildError::Failed { .. }), "{error}");
        assert_eq!(fs::read(&part.wasm).unwrap(), built);
        assert_eq!(fs::read_dir(folder.path().join("build")).unwrap().count(), 1);
    }
}
