//! The files of the templates.

mod calls;
mod http;
mod key_value;
mod messages;

use crate::{Language, Template};

/// A file's name in the project, and its text.
type File = (&'static str, &'static str);

/// Some files of a project.
#[derive(Clone, Copy)]
struct Group {
    files: &'static [File],
    /// The destination folder in the project: empty, or with a trailing slash.
    folder: &'static str,
    /// Text substitutions, as pairs of old and new text.
    replaced: &'static [(&'static str, &'static str)],
}

impl Group {
    const fn new(files: &'static [File]) -> Self {
        Self { files, folder: "", replaced: &[] }
    }

    /// Moves the files into a component's folder.
    const fn at(self, folder: &'static str) -> Self {
        Self { folder, ..self }
    }

    /// Sets the substitutions that adapt another template's files.
    const fn with(self, replaced: &'static [(&'static str, &'static str)]) -> Self {
        Self { replaced, ..self }
    }

    /// The files by their names in the project.
    fn write(self) -> impl Iterator<Item = (String, String)> {
        self.files.iter().map(move |(name, text)| {
            let replace = |text: String, (old, new): &(&str, &str)| text.replace(old, new);
            let text = self.replaced.iter().fold((*text).to_owned(), replace);
            (format!("{}{name}", self.folder), text)
        })
    }
}

macro_rules! template {
    ($path:expr) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/templates/", $path))
    };
}

macro_rules! files {
    ($folder:literal: $($name:literal),* $(,)?) => {
        Group::new(&[$(($name, template!(concat!($folder, "/", $name)))),*])
    };
}

/// These files end in `.in`, because cargo would otherwise treat them as packages of this repository.
macro_rules! cargo_toml {
    ($folder:literal: $($name:literal),* $(,)?) => {
        Group::new(&[$(($name, template!(concat!($folder, "/", $name, ".in")))),*])
    };
}

macro_rules! wit {
    ($($package:literal $file:literal),* $(,)?) => {
        Group::new(&[$((
            concat!("wit/deps/", $package, "/", $file),
            include_str!(concat!(
                env!("CARGO_MANIFEST_DIR"), "/../../contracts/wit/", $package, "/", $file
            )),
        )),*])
    };
}

use {cargo_toml, files, template, wit};

/// The newest WASI version that the JavaScript engine in `componentize-js` supports.
const WASI_OF_JAVASCRIPT: &str = "0.2.10";

/// The files of a new project, by name; `None` if the template is not available in this language.
pub(super) fn of(template: Template, language: Language) -> Option<Vec<(String, String)>> {
    let groups = match template {
        Template::Http => http::of(language),
        Template::HttpKeyValue => key_value::of(language),
        Template::Messages => messages::of(language),
        Template::Calls => calls::of(language),
    }?;
    let version = match language {
        Language::TypeScript | Language::JavaScript => WASI_OF_JAVASCRIPT,
        _ => "0.2.12",
    };
    let fitting = |text: String| text.replace("0.2.12", version);
    let files = groups.into_iter().flat_map(Group::write);
    Some(files.map(|(name, text)| (fitting(name), fitting(text))).collect())
}
