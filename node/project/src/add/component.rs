//! Adds a component to a project, in a folder of its own.

use std::path::{Path, PathBuf};

use toml_edit::{Array, Table, value};
use wattle_contracts::id::{AppName, LocalName};
use wattle_contracts::manifest::Manifest;

use super::toml_file::TomlFile;
use super::{AddError, Edits, cargo, uneditable};
use crate::embedded::SDK_FOLDER;
use crate::{Language, MANIFEST, Project, Template, process, sources, template};

/// The folders in which the tools of a component beside the manifest look for its own files.
const RESERVED: &[&str] = &["src", "wit", SDK_FOLDER, "test", "tests", "benches", "examples"];

/// The subjects that the code of the template `messages` expects.
const SUBJECTS: &str = "notes.>";

const GITIGNORE: &str = ".gitignore";

/// The arguments of [`add_component`].
#[derive(Debug, Clone)]
pub struct NewComponent {
    /// Its name, which is also that of its folder.
    pub name: LocalName,
    /// Its language.
    pub language: Language,
    /// The template of its source.
    pub template: Template,
}

/// The result of [`add_component`].
#[derive(Debug, Clone)]
pub struct AddedComponent {
    /// The path of its HTTP route, or the subjects of its subscription.
    pub handles: String,
    /// The files and folders that have changed, relative to the project.
    pub changed: Vec<PathBuf>,
}

/// Adds a component to the project that `start` is in.
pub fn add_component(start: &Path, new: &NewComponent) -> Result<AddedComponent, AddError> {
    let project = Project::find(start)?;
    let (root, mut edits) = (project.folder(), Edits::default());
    let (app, handles) = declare(&mut edits, &project.manifest, new)?;
    let folder = root.join(new.name.as_str());
    check_folder(&folder, new)?;

    let mut files = sources_of(new, &app, &handles)?;
    let is_member = new.language == Language::Rust && cargo::has_workspace(&edits, root);
    if is_member {
        // The workspace has the only target folder, and the only copy of the SDK.
        files.retain(|(name, _)| name != GITIGNORE && !Path::new(name).starts_with(SDK_FOLDER));
    }
    edits.summarize(&folder);
    for (name, text) in files {
        edits.set(&folder.join(name), &text);
    }
    if is_member {
        cargo::join_workspace(&mut edits, root, new.name.as_str())?;
    }
    ignore(&mut edits, &root.join(GITIGNORE), new.language)?;
    Ok(AddedComponent { handles, changed: super::write(edits, &project)? })
}

/// Edits the manifest, and returns the app's name and what the component handles.
fn declare(
    edits: &mut Edits,
    path: &Path,
    new: &NewComponent,
) -> Result<(AppName, String), AddError> {
    let parse = |file: &TomlFile| {
        Manifest::parse("the edited manifest", &file.text()).map_err(|why| uneditable(path, why))
    };
    let mut file = TomlFile::read(edits, path)?;
    let manifest = parse(&file)?;
    let name = new.name.as_str();
    if manifest.components.contains_key(&new.name) || manifest.providers.contains_key(&new.name) {
        return Err(unusable(
            new,
            format!("{MANIFEST} already has a component or provider of that name"),
        ));
    }
    file.set(&["component", name], "source", name)?;

    let mut trigger = Table::from_iter([("component", name)]);
    let handles = match new.template {
        Template::Calls => return Err(AddError::TwoComponents),
        Template::Http | Template::HttpKeyValue => {
            let route = free_path(&manifest, name);
            trigger.insert("path", value(route.as_str()));
            file.append("http", trigger)?;
            route
        }
        Template::Messages => {
            trigger.insert("subjects", value(Array::from_iter([SUBJECTS])));
            // A group has one component.
            trigger.insert("group", value(format!("{}-{name}", manifest.app)));
            file.append("subscribe", trigger)?;
            SUBJECTS.into()
        }
    };
    if new.template == Template::HttpKeyValue {
        let is_free = |store: &String| {
            ["provider", "component"].iter().all(|table| file.get(&[table, store]).is_none())
        };
        let store = first_free(format!("{name}-visits"), is_free);
        file.set(&["provider", &store], "contract", "wasi:keyvalue")?;
        file.include(&["component", name], "uses", &store)?;
    }
    parse(&file)?;
    file.save(edits);
    Ok((manifest.app, handles))
}

/// A path that takes requests from no route but a catch-all.
fn free_path(manifest: &Manifest, name: &str) -> String {
    let first_segment = |path: &str| path.split('/').nth(1).map(str::to_owned);
    first_free(format!("/{name}"), |path| {
        manifest.http.iter().all(|route| first_segment(&route.path) != first_segment(path))
    })
}

/// `name`, or else the first free one of `name-2`, `name-3` and so on.
fn first_free(name: String, is_free: impl Fn(&String) -> bool) -> String {
    let numbered = (2..u32::MAX).map(|number| format!("{name}-{number}"));
    std::iter::once(name.clone()).chain(numbered).find(is_free).unwrap_or_default()
}

fn check_folder(folder: &Path, new: &NewComponent) -> Result<(), AddError> {
    let name = new.name.as_str();
    if RESERVED.contains(&name) || sources::may_be_written(name) {
        return Err(unusable(new, "build tools use the folder of that name"));
    }
    let is_empty = folder.read_dir().is_ok_and(|mut entries| entries.next().is_none());
    if folder.symlink_metadata().is_ok() && !is_empty {
        return Err(unusable(new, format!("{} already exists", folder.display())));
    }
    Ok(())
}

/// The template's files, without those of a whole project, and adapted to the component's name and what it handles.
fn sources_of(
    new: &NewComponent,
    app: &AppName,
    handles: &str,
) -> Result<Vec<(String, String)>, AddError> {
    let name = new.name.as_str();
    let old = if new.template == Template::Messages { "handler" } else { "service" };
    let mut files = template::files_of(new.template, new.language)?;
    files.retain(|(file, _)| file != MANIFEST && file != "README.md");

    let (old_module, module) = (format!("{old}.py"), name.replace('-', "_"));
    if new.language == Language::Python {
        let own = format!("{module}.py");
        let is_taken = own != old_module && files.iter().any(|(file, _)| *file == own);
        check_module(new, &module, is_taken)?;
    }
    for (file, text) in &mut files {
        match file.as_str() {
            "Cargo.toml" | "package.json" => {
                *text = text.replacen(&format!("\"{old}\""), &format!("\"{name}\""), 1);
            }
            _ if *file == old_module => *file = format!("{module}.py"),
            // The test that runs on a node.
            _ if text.contains("WATTLE_TEST_URL") => {
                *text = text.replacen("\"/\"", &format!("\"{handles}/\""), 1);
                *text = text.replace("{{name}}/handler", &format!("{app}/{name}"));
            }
            _ => {}
        }
    }
    Ok(files)
}

/// A component in Python is the module of its name, which must hide no other.
fn check_module(new: &NewComponent, module: &str, is_taken: bool) -> Result<(), AddError> {
    let script = "import sys; print(sys.argv[1] in sys.stdlib_module_names)";
    let is_standard = process::output_of(Path::new("/"), "python3", &["-c", script, module]);
    if is_taken || module == "wit_world" || is_standard.as_deref() == Some("True") {
        return Err(unusable(new, format!("Python already has a module `{module}`")));
    }
    if module.starts_with("test") {
        return Err(unusable(new, format!("Python would take {module}.py for a file of tests")));
    }
    Ok(())
}

/// Lets git ignore the built components, and the environment into which the error messages install toolchains.
fn ignore(edits: &mut Edits, path: &Path, language: Language) -> Result<(), AddError> {
    let mut text = if path.exists() { edits.read(path)? } else { String::new() };
    let has_venv = matches!(language, Language::Python | Language::Go | Language::C);
    for name in ["build"].into_iter().chain(has_venv.then_some(".venv")) {
        if text.lines().all(|line| line.trim().trim_matches('/') != name) {
            let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
            text.push_str(&format!("{end}/{name}\n"));
        }
    }
    edits.set(path, &text);
    Ok(())
}

fn unusable(new: &NewComponent, why: impl Into<String>) -> AddError {
    AddError::UnusableName { name: new.name.to_string(), why: why.into() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use super::*;
    use crate::{Addition, Capability, add, create};

    fn project(template: Template, language: Language) -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let root = create(&folder.path().join("hello"), template, language).unwrap().folder;
        (folder, root)
    }

    fn new(name: &str, template: Template, language: Language) -> NewComponent {
        NewComponent { name: name.parse().unwrap(), language, template }
    }

    #[test]
    fn a_component_of_each_language_is_added_and_then_gets_a_database() {
        let (_folder, root) = project(Template::Calls, Language::TypeScript);
        let templates = [Template::Http, Template::HttpKeyValue, Template::Messages];
        for (language, template) in Language::ALL.into_iter().zip(templates.into_iter().cycle()) {
            let new = new(&format!("in-{language}"), template, language);
            add_component(&root, &new).unwrap();
            let sql = Addition { capabilities: vec![Capability::Sql], ..Addition::default() };
            let added = add(&root.join(new.name.as_str()), &sql).unwrap();
            assert_eq!((added.component, added.language), (new.name, language));
        }
        assert!(root.join("in-python/in_python.py").is_file());
        for (file, target) in [
            ("in-rust/src/node_test.rs", "\"/in-rust/\""),
            ("in-go/node_test.go", "\"/in-go/\""),
            ("in-c/test/node.sh", "logs hello/in-c "),
        ] {
            let test = fs::read_to_string(root.join(file)).unwrap();
            assert!(test.contains(target), "{test}");
        }
    }

    #[test]
    fn a_package_joins_the_workspace_and_shares_its_sdk() {
        let (_folder, root) = project(Template::Http, Language::Rust);
        add_component(&root, &new("count", Template::HttpKeyValue, Language::Rust)).unwrap();
        let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
        assert!(read("Cargo.toml").contains("members = [\"count\"]"));
        let package = read("count/Cargo.toml");
        assert!(package.contains("{ workspace = true }") && !package.contains("[workspace]"));
        assert!(root.join(SDK_FOLDER).is_dir() && !root.join("count").join(SDK_FOLDER).exists());
        assert_eq!(read(GITIGNORE), "/build\n/target\n*.key\n");

        add_component(&root, &new("sums", Template::Http, Language::Python)).unwrap();
        assert_eq!(read(GITIGNORE), "/build\n/target\n*.key\n/.venv\n");
    }

    #[test]
    fn a_new_route_takes_no_requests_from_another() {
        let (_folder, root) = project(Template::Http, Language::C);
        let manifest = fs::read_to_string(root.join(MANIFEST)).unwrap();
        fs::write(root.join(MANIFEST), manifest.replace("\"/\"", "\"/api/orders\"")).unwrap();
        let added = add_component(&root, &new("api", Template::Http, Language::C)).unwrap();
        assert_eq!(added.handles, "/api-2");
    }

    #[test]
    fn a_refused_component_changes_nothing() {
        let (_folder, root) = project(Template::HttpKeyValue, Language::Go);
        add_component(&root, &new("web", Template::Http, Language::C)).unwrap();
        let files = || -> BTreeMap<_, _> {
            let entries = walkdir::WalkDir::new(&root).into_iter().flatten();
            entries.map(|entry| (entry.path().to_owned(), fs::read(entry.path()).ok())).collect()
        };
        let before = files();
        for name in ["web", "service", "visits", "abi", "build", "tests", "greeting", "tester"] {
            let refused = add_component(&root, &new(name, Template::Http, Language::Python));
            assert!(matches!(refused, Err(AddError::UnusableName { .. })), "{name}: {refused:?}");
        }
        let refused = add_component(&root, &new("two", Template::Calls, Language::C));
        assert!(matches!(refused, Err(AddError::TwoComponents)), "{refused:?}");
        assert_eq!(files(), before);
    }
}
