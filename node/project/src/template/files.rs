//! The files of the templates.

mod calls;
mod http;
mod key_value;
mod messages;

use crate::embedded::{self, File};
use crate::{Language, Template};

/// The origin of a group's files.
#[derive(Clone, Copy)]
enum Source {
    Listed(&'static [File]),
    /// WIT packages, by the names of their folders.
    Wit(&'static [&'static str]),
    RustSdk,
}

const RUST_SDK: Group = Group { source: Source::RustSdk, folder: "wattle-sdk/", replaced: &[] };

/// Some files of a project.
#[derive(Clone, Copy)]
struct Group {
    source: Source,
    /// The destination folder in the project: empty, or with a trailing slash.
    folder: &'static str,
    /// Text substitutions, as pairs of old and new text.
    replaced: &'static [(&'static str, &'static str)],
}

impl Group {
    const fn new(files: &'static [File]) -> Self {
        Self { source: Source::Listed(files), folder: "", replaced: &[] }
    }

    const fn wit(packages: &'static [&'static str]) -> Self {
        Self { source: Source::Wit(packages), folder: "wit/deps/", replaced: &[] }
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
        let files = match self.source {
            Source::Listed(files) => files.to_vec(),
            Source::Wit(packages) => embedded::wit()
                .filter_map(|(package, file)| packages.contains(&package).then_some(file))
                .collect(),
            Source::RustSdk => embedded::sdk(Language::Rust),
        };
        files.into_iter().map(move |(name, text)| {
            let replace = |text: String, (old, new): &(&str, &str)| text.replace(old, new);
            let text = self.replaced.iter().fold(text.to_owned(), replace);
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

use {cargo_toml, files, template};

/// The files of a new project, by name; `None` if the template is not available in this language.
pub(super) fn of(template: Template, language: Language) -> Option<Vec<(String, String)>> {
    let groups = match template {
        Template::Http => http::of(language),
        Template::HttpKeyValue => key_value::of(language),
        Template::Messages => messages::of(language),
        Template::Calls => calls::of(language),
    }?;
    let fitting = |text: String| text.replace(embedded::WASI, embedded::wasi_version(language));
    let files = groups.into_iter().flat_map(Group::write);
    Some(files.map(|(name, text)| (fitting(name), fitting(text))).collect())
}
