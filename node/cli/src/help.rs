//! The overview that `wattle` alone prints, and an example for each command.

mod elsewhere;
mod examples;

use std::fmt::Write as _;

use clap::builder::styling::Style;
use clap::{Arg, ArgMatches, Command, CommandFactory as _};

pub(super) use elsewhere::explain;
pub(super) use examples::of as examples_of;

use super::commands::aliases;
use super::{Cli, manual, output};

/// The quick start: five commands to an app on two machines.
pub(super) const FIRST: &[(&str, &str)] = &[
    ("wattle new hello", "create a project; then: cd hello"),
    ("wattle dev", "run it locally, and reload after each edit"),
    ("wattle up -d", "create a mesh on this machine"),
    ("wattle up -d --invite TOKEN", "join it from the next machine"),
    ("wattle deploy", "build, sign and run the app in the mesh"),
];

/// The commands by what they act on, as the overview lists them.
const GROUPS: &[(&str, &[&str])] = &[
    ("Apps", &["new", "add", "dev", "test", "deploy", "status", "logs", "app", "component"]),
    ("Data", &["store", "message", "secret"]),
    ("Nodes", &["up", "invite", "doctor", "node", "site"]),
    ("Mesh", &["ui", "alert", "mesh", "access", "bundle", "sim", "demo"]),
];

/// Lines longer than this are hard to read, however wide the terminal is.
const MAX_WIDTH: usize = 100;

/// Parses the arguments of this process, or exits with help or an error.
pub(super) fn parse_arguments() -> ArgMatches {
    let arguments = aliases::expand(std::env::args_os());
    if let [_, help, topic] = arguments.as_slice()
        && help == "help"
        && let Some(page) = topic.to_str().and_then(manual::recovery_page)
    {
        let printed = output::print(&page).inspect_err(output::print_error);
        std::process::exit(printed.is_err().into());
    }

    // Laying out the overview and the examples would slow every start, so only help and errors get them.
    without_empty_variables(Cli::command())
        .try_get_matches_from(&arguments)
        .or_else(|_| command().try_get_matches_from(&arguments))
        .unwrap_or_else(|error| explain(error))
}

/// The whole command line, with the overview and examples.
pub(super) fn command() -> Command {
    let command = with_examples(without_empty_variables(Cli::command()), "");
    let width = output::terminal_width().unwrap_or(MAX_WIDTH).min(MAX_WIDTH);
    let page = first_page(&command, width);
    command.override_help(page)
}

/// Treats an empty environment variable as unset. clap would parse it as the value of its flag.
fn without_empty_variables(command: Command) -> Command {
    // Changing the arguments copies all of them.
    if !uses_empty_variable(&command) {
        return command;
    }

    command
        .mut_args(|arg| if has_empty_variable(&arg) { arg.env(None) } else { arg })
        .mut_subcommands(without_empty_variables)
}

fn uses_empty_variable(command: &Command) -> bool {
    command.get_arguments().any(has_empty_variable)
        || command.get_subcommands().any(uses_empty_variable)
}

fn has_empty_variable(arg: &Arg) -> bool {
    arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty())
}

fn with_examples(command: Command, path: &str) -> Command {
    let command = match examples_of(path) {
        [] => command,
        examples => {
            let heading = if examples.len() == 1 { "Example" } else { "Examples" };
            let style = *command.get_styles().get_header();
            let examples = examples.join("\n  ");
            command.after_help(format!("{style}{heading}:{style:#}\n  {examples}"))
        }
    };
    command.mut_subcommands(|verb| {
        let path = format!("{path} {}", verb.get_name());
        with_examples(verb, path.trim_start())
    })
}

fn first_page(command: &Command, width: usize) -> String {
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut page =
        format!("{about}\n\n{header}From nothing to an app on two machines:{header:#}\n");
    page.push_str(&list(FIRST.iter().copied(), literal, width));
    for (group, verbs) in GROUPS {
        let abouts: Vec<(&str, String)> = verbs
            .iter()
            .filter_map(|name| {
                Some((*name, command.find_subcommand(name)?.get_about()?.to_string()))
            })
            .collect();
        let _ = write!(page, "\n{header}{group}:{header:#}\n");
        let rows = abouts.iter().map(|(name, about)| (*name, about.as_str()));
        page.push_str(&list(rows, literal, width));
    }
    page.push_str("\nDetails of a command: wattle COMMAND --help. Version: -V, --version.\n");
    page.push_str("In an emergency: wattle help recover\n");
    page
}

/// Two columns, of which the second is wrapped.
fn list<'a>(
    rows: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    literal: &Style,
    width: usize,
) -> String {
    // The commands of all groups line up.
    let longest = rows.clone().map(|(name, _)| name.len()).max().unwrap_or_default().max(9);
    let indent = longest + 4;
    let mut text = String::new();
    for (name, about) in rows {
        let lines = textwrap::wrap(about, width.saturating_sub(indent).max(20));
        let lines = lines.join(&format!("\n{:indent$}", ""));
        let _ =
            writeln!(text, "  {literal}{name}{literal:#}{:1$}{lines}", "", indent - 2 - name.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(width: usize) -> String {
        first_page(&Cli::command().styles(clap::builder::Styles::plain()), width)
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn the_overview_has_at_most_24_commands_in_under_45_lines() {
        assert!(GROUPS.iter().flat_map(|(_, verbs)| *verbs).count() <= 24);
        assert!(plain(80).lines().count() < 45, "{}", plain(80));
    }

    #[test]
    fn each_verb_is_in_one_group() {
        let mut verbs: Vec<String> = Cli::command()
            .get_subcommands()
            .filter(|verb| !verb.is_hide_set())
            .map(|verb| verb.get_name().to_owned())
            .collect();
        verbs.sort();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, verbs)| *verbs).copied().collect();
        listed.sort_unstable();
        assert_eq!(listed, verbs);
    }

    #[test]
    fn the_first_commands_work_as_written() {
        for (first, _) in FIRST {
            command().try_get_matches_from(first.split(' ')).unwrap();
        }
    }

    #[test]
    fn the_first_page_begins_with_five_commands_and_fits_the_terminal() {
        for width in [50, 80, 100] {
            let page = plain(width);
            let first: Vec<&str> = page.lines().skip(3).take(5).collect();
            if width >= 80 {
                assert!(first.iter().all(|line| line.starts_with("  wattle ")), "{page}");
            }
            let longest = page.lines().skip(1).map(str::len).max().unwrap();
            assert!(longest <= width.max(72), "{longest} > {width}:\n{page}");
        }
        // One line for each command.
        assert!(!plain(80).lines().any(|line| line.starts_with("       ")), "{}", plain(80));
    }
}
