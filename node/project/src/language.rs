//! The languages that have a known toolchain.

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use crate::error::UnknownName;

/// The source language of a component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Language {
    /// Built by cargo.
    Rust,
    /// Built by npm.
    TypeScript,
    /// Built by npm.
    JavaScript,
    /// Built by componentize-py.
    Python,
    /// Built by go.
    Go,
    /// Built by clang.
    C,
    /// Built by npm.
    AssemblyScript,
    /// Built by the command that the manifest names.
    Other,
}

impl Language {
    /// The languages that `wattle new` supports.
    pub const ALL: [Self; 7] = [
        Self::Rust,
        Self::TypeScript,
        Self::JavaScript,
        Self::Python,
        Self::Go,
        Self::C,
        Self::AssemblyScript,
    ];

    /// Detects the language of `folder` from the files that its toolchain reads.
    pub(crate) fn of(folder: &Path) -> Option<Self> {
        let has = |name: &str| folder.join(name).is_file();
        let has_any = |folder: &Path, extension: &str| {
            let mut names =
                folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            names.any(|path| path.extension().is_some_and(|found| found == extension))
        };
        Some(match () {
            () if has("Cargo.toml") => Self::Rust,
            () if has("go.mod") => Self::Go,
            () if has("asconfig.json") => Self::AssemblyScript,
            () if has("package.json") && has("tsconfig.json") => Self::TypeScript,
            () if has("package.json") => Self::JavaScript,
            () if has("pyproject.toml") || has_any(folder, "py") => Self::Python,
            () if has_any(&folder.join("src"), "c") => Self::C,
            () => return None,
        })
    }

    /// The name as given to `--language`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::TypeScript => "typescript",
            Self::JavaScript => "javascript",
            Self::Python => "python",
            Self::Go => "go",
            Self::C => "c",
            Self::AssemblyScript => "assemblyscript",
            Self::Other => "other",
        }
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Language {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let text = text.to_lowercase();
        let short = [
            ("ts", "typescript"),
            ("js", "javascript"),
            ("py", "python"),
            ("golang", "go"),
            ("rs", "rust"),
        ];
        let long = short.iter().find(|(short, _)| *short == text).map_or(&*text, |(_, long)| long);
        Self::ALL
            .into_iter()
            .find(|language| language.name() == long)
            .ok_or_else(|| UnknownName(Self::ALL.map(Self::name).join(", ")))
    }
}
