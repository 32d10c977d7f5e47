//! Checks the documentation against the parsers of this program.

mod command_lines;
mod manifests;

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory as _;

use super::*;
use crate::Cli;
use crate::commands::aliases::ALIASES;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// The name and text of each file at or below `places` whose name ends with `ending`.
fn files(places: &[&str], ending: &str) -> Vec<(String, String)> {
    let root = root();
    let mut left: Vec<PathBuf> = places.iter().map(|place| root.join(place)).collect();
    let mut found = Vec::new();
    while let Some(path) = left.pop() {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
        let is_generated =
            ["target", "node_modules", ".venv"].iter().any(|folder| path.ends_with(folder));
        if path.is_dir() && !is_generated {
            left.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if name.ends_with(ending) {
            found.push((name.to_owned(), fs::read_to_string(&path).unwrap()));
        }
    }
    found.sort();
    found
}

/// All pages that users read.
fn pages() -> Vec<(String, String)> {
    files(&["README.md", "CHANGELOG.md", "docs", "examples", "node/project/templates"], ".md")
}

/// The language and the text of each code block.
fn code_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'))
}

/// The source of the product without comments and unit tests, and with the continued lines of strings joined.
fn sources() -> Vec<(String, String)> {
    let mut sources = files(&["contracts", "mesh", "node", "runtime", "sim"], ".rs");
    sources.retain(|(name, _)| !name.contains("tests"));
    for (_, text) in &mut sources {
        let code = text.split("\nmod tests {").next().unwrap();
        let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
        *text = lines.collect::<Vec<_>>().join("\n").replace("\\\n", "");
    }
    sources
}

/// The word after each occurrence of `start`.
fn words_after<'t>(text: &'t str, start: &'t str) -> impl Iterator<Item = &'t str> {
    let is_end = |c: char| !c.is_ascii_lowercase() && c != '-';
    text.split(start).skip(1).filter_map(move |rest| rest.split(is_end).next())
}

#[test]
fn each_page_on_an_emergency_is_a_topic_and_hides_no_command() {
    assert_eq!(files(&["docs/recover"], ".md").len(), PAGES.len());
    for (topic, _) in PAGES {
        assert!(Cli::command().find_subcommand(topic).is_none(), "{topic}");
        assert!(ALIASES.iter().all(|(alias, _)| alias != topic), "{topic}");
        assert!(!recovery_page(topic).unwrap().contains("]("), "{topic} has a link across lines");
    }
}

#[test]
fn messages_name_each_topic_and_no_other() {
    let sources = sources();
    let mut named: Vec<&str> =
        sources.iter().flat_map(|(_, text)| words_after(text, "wattle help ")).collect();
    named.retain(|topic| !topic.is_empty());
    named.sort_unstable();
    named.dedup();

    let mut topics: Vec<&str> = topics().collect();
    topics.sort_unstable();
    assert_eq!(named, topics);
}

#[test]
fn no_message_advises_an_alias() {
    let mut found = Vec::new();
    // The texts of that file are part of the format of backups.
    for (name, text) in sources().iter().filter(|(name, _)| !name.ends_with("backup/marker.rs")) {
        let advised = ["`wattle ", "(wattle ", ": wattle "]
            .into_iter()
            .flat_map(|start| words_after(text, start));
        let aliases = advised.filter(|word| ALIASES.iter().any(|(alias, _)| alias == word));
        found.extend(aliases.map(|alias| format!("{name}: wattle {alias}")));
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn no_message_advises_a_subcommand_that_does_not_exist() {
    let sources = sources();
    let mut found = Vec::new();
    for noun in Cli::command().get_subcommands().filter(|command| command.has_subcommands()) {
        for before in ['`', '(', ' '] {
            let start = format!("{before}wattle {} ", noun.get_name());
            for (name, text) in &sources {
                let verbs =
                    words_after(text, &start).filter(|word| word.starts_with(char::is_alphabetic));
                // `wattle add` takes a capability in the same place.
                let is_argument = |verb| noun.clone().try_get_matches_from(["", verb]).is_ok();
                let unknown = verbs
                    .filter(|verb| noun.find_subcommand(verb).is_none() && !is_argument(*verb));
                found.extend(unknown.map(|verb| format!("{name}: {start}{verb}")));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn links_are_spelled_out_for_a_terminal() {
    let page = "See [a](no-quorum.md#x), [b](../reference/sql.md) or [c](#c).\n```console\nA$ echo '[d](e)'\n```\n";
    let text =
        "See a (wattle help no-quorum), b (manual: reference/sql) or c.\n    A$ echo '[d](e)'\n";
    assert_eq!(plain_text(page), text);
}
