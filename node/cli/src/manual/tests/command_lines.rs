//! Parses the command lines of the documentation. Aliases are not expanded, so it has one spelling.

use clap::builder::ValueParser;
use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory as _};

use super::{code_blocks, pages};
use crate::Cli;
use crate::commands::aliases;
use crate::manual::recovery_page;

/// The one page that may show released spellings.
const OLDER_VERSIONS: &str = "docs/reference/older-versions.md";

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// In a code block, ready to be typed.
    Whole,
    /// In a sentence, which may leave out arguments.
    Mention,
}

/// The lines of a page that may have commands.
fn shell_lines(page: &str) -> Vec<(Form, String)> {
    let mut lines = Vec::new();
    for (language, block) in code_blocks(page) {
        for line in block.replace("\\\n", "").lines() {
            let prompted =
                line.trim_start().split_once("$ ").filter(|(host, _)| !host.contains(' '));
            match (language, prompted) {
                (_, Some((_, command))) => lines.push((Form::Whole, command.to_owned())),
                ("" | "sh" | "bash", None) => lines.push((Form::Whole, line.to_owned())),
                _ => {}
            }
        }
    }
    for prose in page.split("```").step_by(2) {
        let spans = prose.split('`').skip(1).step_by(2);
        lines
            .extend(spans.map(|span| (Form::Mention, span.replace('\n', " ").replace("\\|", "|"))));
    }
    lines
}

/// The arguments of each call of `wattle` in a line of shell.
fn calls(line: &str) -> Result<Vec<Vec<String>>, String> {
    if !line.contains("wattle ") {
        return Ok(Vec::new());
    }
    if let Some((before, rest)) = line.split_once("$(")
        && let Some((inner, after)) = rest.split_once(')')
    {
        return Ok([calls(inner)?, calls(&format!("{before}$OUTPUT{after}"))?].concat());
    }

    let words = shlex::split(&line.replace("; ", " ; ")).ok_or("a quote is not closed")?;
    let is_end = |word: &String| {
        ["&&", "||", "|", ";", "&", "<", ">", ">>", "2>&1"].contains(&word.as_str())
    };
    // `wattle` is also the name of a user, a service and a chart.
    let is_prefix = |word: &&String| {
        word.contains('=') || ["sudo", "until", "do", "if", "then"].contains(&word.as_str())
    };
    let commands = words
        .split(is_end)
        .map(|words| words.iter().skip_while(is_prefix).cloned().collect::<Vec<_>>());
    Ok(commands.filter(|words| words.len() > 1 && words[0] == "wattle").collect())
}

/// Whether the reader replaces this word, as with `NODE`, `$KEY` or `sha256:…`.
fn is_placeholder(word: &str) -> bool {
    let has_capitals =
        word.as_bytes().windows(3).any(|letters| letters.iter().all(u8::is_ascii_uppercase));
    word.contains(['…', '$']) || has_capitals || word == "N"
}

struct Parsers {
    real: Command,
    /// Accepts any value. The real parser stops at the first placeholder, and would miss a wrong flag after it.
    untyped: Command,
}

impl Parsers {
    fn new() -> Self {
        fn untyped(command: Command) -> Command {
            command.mut_subcommands(untyped).mut_args(|arg| match arg.get_action().takes_values() {
                true => arg.value_parser(ValueParser::string()),
                false => arg,
            })
        }
        Self { real: Cli::command(), untyped: untyped(Cli::command()) }
    }

    fn check(&mut self, form: Form, words: &[String]) -> Result<(), String> {
        if let [_, help, topic] = words
            && help == "help"
            && recovery_page(topic).is_some()
        {
            return Ok(());
        }
        for parser in [&mut self.untyped, &mut self.real] {
            let Err(error) = parser.try_get_matches_from_mut(words) else { continue };
            let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
            let value = context(ContextKind::InvalidValue);
            let is_fine = match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
                ErrorKind::InvalidValue if value.is_empty() => form == Form::Mention,
                ErrorKind::InvalidValue | ErrorKind::ValueValidation => is_placeholder(&value),
                ErrorKind::InvalidSubcommand => {
                    is_placeholder(&context(ContextKind::InvalidSubcommand))
                }
                ErrorKind::UnknownArgument => context(ContextKind::InvalidArg) == "…",
                ErrorKind::MissingRequiredArgument
                | ErrorKind::MissingSubcommand
                | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => form == Form::Mention,
                _ => false,
            };
            if !is_fine {
                return Err(error.to_string().split("\n\n").next().unwrap().to_owned());
            }
        }
        Ok(())
    }

    /// The result for each command line of a page.
    fn check_page(&mut self, name: &str, page: &str) -> Vec<Result<(), String>> {
        let mut results = Vec::new();
        for (form, line) in shell_lines(page) {
            let located = |why| format!("{name}: {line}\n    {why}");
            let calls = calls(&line).unwrap_or_else(|why| {
                results.push(Err(located(why)));
                Vec::new()
            });
            for mut words in calls {
                if name == OLDER_VERSIONS {
                    let expanded = aliases::expand(words.into_iter().map(Into::into));
                    words = expanded.into_iter().map(|word| word.into_string().unwrap()).collect();
                }
                results.push(self.check(form, &words).map_err(located));
            }
        }
        results
    }
}

#[test]
fn every_command_line_in_the_documentation_is_accepted() {
    let mut parsers = Parsers::new();
    let results: Vec<_> =
        pages().iter().flat_map(|(name, page)| parsers.check_page(name, page)).collect();
    println!("{} command lines", results.len());
    assert!(results.len() > 500, "only {} command lines were found", results.len());

    let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn a_wrong_command_line_is_found() {
    let mut parsers = Parsers::new();
    for page in [
        "`wattle apply`",
        "`wattle help no-such-page`",
        "`wattle invite --uses many`",
        "`wattle mesh admit NODE --no-such-flag`",
        "```sh\nwattle app apply\n```",
        "```sh\necho \"$(wattle node name)\"\n```",
        "1. Type:\n   ```console\n   till-1$ cd shop && sudo wattle deploy \\\n --soon\n   ```",
    ] {
        assert!(parsers.check_page("page.md", page).iter().any(Result::is_err), "{page}");
    }
}

#[test]
fn the_reference_lists_every_command() {
    let (_, reference) = super::files(&["docs/reference/commands.md"], ".md").remove(0);
    let wattle = Cli::command();
    let mut left = vec![(String::new(), &wattle)];
    while let Some((path, command)) = left.pop() {
        let is_listed = [' ', '`'].iter().any(|end| reference.contains(&format!("`{path}{end}")));
        assert!(path.is_empty() || is_listed, "`{path}` is missing");

        let shown = command.get_subcommands().filter(|below| !below.is_hide_set());
        left.extend(
            shown.map(|below| (format!("{path} {}", below.get_name()).trim().to_owned(), below)),
        );
    }
}
