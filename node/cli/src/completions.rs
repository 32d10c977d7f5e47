//! `wattle completions` and `wattle man`: shell completions and manual pages.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Command, CommandFactory as _};
use clap_complete::Shell;
use clap_mangen::roff::{Roff, roman};

use super::{Cli, help, output};

/// Print the completion script for a shell. The packages already install it.
#[derive(Args)]
pub(super) struct Completions {
    shell: Shell,
}

#[derive(Args)]
pub(super) struct Man {
    /// The folder for the manual pages, created if it is missing.
    folder: PathBuf,
}

impl Completions {
    pub(super) fn run(&self) -> Result<()> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut help::command(), "wattle", &mut script);
        output::print(&String::from_utf8(script)?)
    }
}

impl Man {
    pub(super) fn run(&self) -> Result<()> {
        let mut command = Cli::command().disable_help_subcommand(true);
        command.build();
        fs::create_dir_all(&self.folder)
            .and_then(|()| write_pages(&command, "", &self.folder))
            .with_context(|| format!("can't write manual pages into {}", self.folder.display()))
    }
}

/// Writes the manual pages of a command and its subcommands.
fn write_pages(command: &Command, verb: &str, folder: &Path) -> std::io::Result<()> {
    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        let verb = format!("{verb} {}", below.get_name());
        write_pages(below, verb.trim_start(), folder)?;
    }
    let page = clap_mangen::Man::new(command.clone());
    let mut file = File::create(folder.join(page.get_filename()))?;
    page.render(&mut file)?;
    let examples: Vec<&str> = match verb {
        "" => help::FIRST.iter().map(|(command, _)| *command).collect(),
        _ => help::examples_of(verb).to_vec(),
    };
    if examples.is_empty() {
        return Ok(());
    }

    let mut end = Roff::new();
    end.control("SH", ["EXAMPLES"]).control("nf", []);
    for example in examples {
        end.text([roman(example)]);
    }
    end.control("fi", []).to_writer(&mut file)
}
