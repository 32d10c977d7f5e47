//! New projects.

mod files;

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use wattle_contracts::id::AppName;
use wattle_contracts::manifest::json_schema;

use crate::error::UnknownName;
use crate::{Language, ProjectError};

/// The JSON Schema that the first line of a new manifest refers to. It is a copy, so that editors need no network.
pub(crate) const SCHEMA_FILE: &str = "app.schema.json";

/// The template of a new project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Template {
    /// Handles HTTP requests.
    Http,
    /// Handles HTTP requests and uses a key-value store.
    HttpKeyValue,
    /// Handles messages.
    Messages,
    /// Two components, of which one calls the other.
    Calls,
}

impl Template {
    /// All templates.
    pub const ALL: [Self; 4] = [Self::Http, Self::HttpKeyValue, Self::Messages, Self::Calls];

    /// The name as given to `--template`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::HttpKeyValue => "http-keyvalue",
            Self::Messages => "messages",
            Self::Calls => "calls",
        }
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Template {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|template| template.name() == text.to_lowercase());
        found.ok_or_else(|| UnknownName(Self::ALL.map(Self::name).join(", ")))
    }
}

/// A newly created project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// The app's name.
    pub app: AppName,
    /// Its folder.
    pub folder: PathBuf,
    /// Its files, relative to the folder.
    pub files: Vec<PathBuf>,
}

/// Creates a project in `folder`, whose name becomes the app's. It writes either all files or none.
pub fn create(
    folder: &Path,
    template: Template,
    language: Language,
) -> Result<Created, ProjectError> {
    let absolute = std::path::absolute(folder)
        .map_err(|why| ProjectError::Unwritable { path: folder.to_path_buf(), why })?;
    let app = app_name(&absolute)?;
    let mut files = files_of(template, language)?;
    match fs::read_dir(&absolute) {
        Ok(mut entries) => {
            // A new repository counts as empty.
            if !entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == ".git")) {
                return Err(ProjectError::Occupied { folder: folder.to_path_buf() });
            }
        }
        Err(why) if why.kind() == io::ErrorKind::NotFound => {}
        Err(why) => return Err(ProjectError::Unwritable { path: folder.to_path_buf(), why }),
    }
    files.insert(0, (SCHEMA_FILE.into(), json_schema()));
    let written = write(&absolute, &app, &files);
    written.map_err(|(path, why)| ProjectError::Unwritable { path, why })?;
    let files = files.into_iter().map(|(path, _)| path.into()).collect();
    Ok(Created { app, folder: folder.to_path_buf(), files })
}

/// The files of a template, by name.
pub(crate) fn files_of(
    template: Template,
    language: Language,
) -> Result<Vec<(String, String)>, ProjectError> {
    files::of(template, language).ok_or_else(|| {
        let languages =
            Language::ALL.into_iter().filter(|other| files::of(template, *other).is_some());
        let languages = languages.map(|language| language.to_string()).collect();
        ProjectError::NoTemplate { template, language, languages }
    })
}

fn app_name(folder: &Path) -> Result<AppName, ProjectError> {
    let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    name.parse().map_err(|why: wattle_contracts::id::IdError| {
        let like: String = name
            .to_lowercase()
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
            .collect();
        let like = like.trim_matches(|c: char| c == '-' || c.is_ascii_digit());
        let like = like.parse::<AppName>().map_or("hello".into(), |name| name.to_string());
        ProjectError::Name { why, like }
    })
}

/// Writes the files to a temporary folder, and moves them into `folder` once all are complete.
fn write(
    folder: &Path,
    app: &AppName,
    files: &[(String, String)],
) -> Result<(), (PathBuf, io::Error)> {
    let above = folder.parent().unwrap_or(folder);
    let at = |path: &Path| {
        let path = path.to_path_buf();
        move |why| (path, why)
    };
    fs::create_dir_all(above).map_err(at(above))?;
    let whole =
        tempfile::Builder::new().prefix(".wattle-new-").tempdir_in(above).map_err(at(above))?;
    for (name, text) in files {
        let path = whole.path().join(name);
        let parent = path.parent().unwrap_or(whole.path());
        fs::create_dir_all(parent)
            .and_then(|()| fs::write(&path, text.replace("{{name}}", app.as_str())))
            .map_err(at(&folder.join(name)))?;
    }
    // Keep an existing empty folder, since it may be a shell's working directory.
    fs::create_dir_all(folder).map_err(at(folder))?;
    for entry in fs::read_dir(whole.path()).map_err(at(whole.path()))?.flatten() {
        let to = folder.join(entry.file_name());
        fs::rename(entry.path(), &to).map_err(at(&to))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::Project;

    #[test]
    fn each_template_is_a_project_that_is_found_from_inside() {
        for template in Template::ALL {
            for language in Language::ALL {
                let folder = tempfile::tempdir().unwrap();
                let made = create(&folder.path().join("hello"), template, language).unwrap();
                let names: BTreeSet<_> = made.files.iter().collect();
                assert_eq!(names.len(), made.files.len(), "{template} {language}");
                let mut has_node_test = false;
                for file in &made.files {
                    let text = fs::read_to_string(made.folder.join(file)).unwrap();
                    assert!(!text.contains("{{"), "{}", file.display());
                    has_node_test |= text.contains("WATTLE_TEST_URL");
                }
                assert!(has_node_test, "{template} {language}");
                let inside = made.folder.join(made.files.last().unwrap());
                let project = Project::find(inside.parent().unwrap()).unwrap();
                assert!(project.manifest.ends_with("hello/app.toml"));
                let manifest = fs::read_to_string(&project.manifest).unwrap();
                let schema = manifest.lines().next().unwrap().strip_prefix("#:schema ").unwrap();
                assert_eq!(fs::read_to_string(made.folder.join(schema)).unwrap(), json_schema());
                for part in &project.parts {
                    assert_eq!(part.language, language, "{}", part.folder.display());
                    assert!(!project.sources(part).is_empty());
                    let interfaces = part.interfaces();
                    if interfaces.folder.is_dir() {
                        crate::wit::read(&interfaces).unwrap();
                    }
                }
            }
        }
    }

    #[test]
    fn a_language_without_a_toolchain_has_no_templates() {
        let folder = tempfile::tempdir().unwrap();
        let made = create(&folder.path().join("hello"), Template::Calls, Language::Other);
        let Err(ProjectError::NoTemplate { languages, .. }) = made else { panic!("{made:?}") };
        assert_eq!(languages, Language::ALL.map(|language| language.to_string()));
    }

    #[test]
    fn a_folder_with_something_in_it_is_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let hello = folder.path().join("hello");
        fs::create_dir(&hello).unwrap();
        create(&hello, Template::Http, Language::Rust).unwrap();
        let error = create(&hello, Template::Http, Language::Go).unwrap_err();
        assert!(matches!(error, ProjectError::Occupied { .. }), "{error}");
        assert!(!hello.join("go.mod").exists());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_invalid_app_name_is_reported_with_a_valid_suggestion() {
        let folder = tempfile::tempdir().unwrap();
        for (name, like) in [("My App", "my-app"), ("1st", "st"), ("é", "hello")] {
            let made = create(&folder.path().join(name), Template::Http, Language::Rust);
            let error = made.unwrap_err().to_string();
            assert!(error.ends_with(&format!("wattle new {like}")), "{error}");
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
