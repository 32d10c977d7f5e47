//! `wattle new`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use wattle_project::{Language, Template, create};

use super::output::print;

/// Create a folder with the source of a new app.
#[derive(Args)]
pub(super) struct New {
    /// The folder to create, which also names the app.
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// The language: rust, typescript, javascript, python, go, c or assemblyscript.
    #[arg(short, long, visible_alias = "lang", default_value_t = Language::Rust)]
    language: Language,
    /// The template: http (serves requests), http-keyvalue (also stores data), messages (handles messages) or calls
    /// (one component calls another).
    #[arg(short, long, default_value_t = Template::Http)]
    template: Template,
}

impl New {
    pub(super) fn run(self) -> Result<()> {
        let created = create(&self.folder, self.template, self.language)?;
        let folder = created.folder.display().to_string();
        let enter = if created.folder == Path::new(".") {
            String::new()
        } else {
            format!("cd {} && ", quoted(&folder))
        };
        print(&format!(
            "created `{}` in {folder}; see its README.md\nnext: {enter}wattle dev\n",
            created.app
        ))
    }
}

/// A path as it can be typed in a shell.
fn quoted(path: &str) -> String {
    if path.chars().all(|c| c.is_alphanumeric() || "/._-~+".contains(c)) {
        path.to_owned()
    } else {
        format!("'{}'", path.replace('\'', "'\\''"))
    }
}
