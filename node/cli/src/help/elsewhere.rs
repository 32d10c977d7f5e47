//! Hints for words that are not commands: those of other tools, and misspellings that the parser can't match.

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use wattle_contracts::redact::{REDACTED, redact};
use wattle_node_local::input::may_be_secret;

use crate::commands::aliases::ALIASES;
use crate::{Cli, manual};

/// The names, and the hint to Wattle's equivalent.
const ELSEWHERE: &[(&[&str], &str)] = &[
    (&["init", "create"], "`wattle new NAME` creates a project, and `wattle up -d` a mesh"),
    (
        &["validate", "check", "lint", "diff"],
        "`wattle app plan APP.toml` shows what a manifest would change, and changes nothing; so does `wattle deploy \
         --dry-run` for a project",
    ),
    (&["start", "daemon", "server", "agent"], "`wattle up -d` starts a node on this machine"),
    (
        &["restart"],
        "`wattle node leave` and then `wattle up -d` restart a node; it keeps its data and settings",
    ),
    (
        &["join"],
        "`wattle invite` creates an invitation, and `wattle up -d --invite TOKEN` joins with it",
    ),
    (
        &["login", "connect"],
        "`wattle access token` creates the token for a remote node (--node, --token)",
    ),
    (
        &["exec", "invoke"],
        "`wattle app call` calls a function, and `wattle app run` runs a program",
    ),
    (
        &["get", "describe", "list", "show"],
        "`wattle app ls` and `wattle node ls` list the apps and the nodes",
    ),
    (&["delete", "destroy", "undeploy", "remove"], "`wattle app rm APP` removes an app"),
    (
        &["rollback", "undo"],
        "`wattle app revert APP` rolls back to the last healthy version, and `wattle app history APP` \
         lists them all",
    ),
    (
        &["scale"],
        "`replicas` in an app's manifest sets how many nodes run a component; with \"1..8\" it \
         follows the load",
    ),
    (&["install"], "`wattle deploy` sends an app to every node that should run it"),
    (
        &["top", "stats"],
        "`wattle node metrics` shows a node's counters, and `wattle app ls` its calls",
    ),
    (&["version"], "`wattle --version`"),
];

/// Prints the usage error or the requested help, and exits.
pub(crate) fn explain(error: clap::Error) -> ! {
    let word = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(word)) if error.kind() == ErrorKind::InvalidSubcommand => word,
        _ => exit(&error),
    };
    // `wattle mesh init` is a command, and `wattle mesh plan` a different kind of mistake.
    let first = std::env::args().skip(1).find(|argument| argument != "help");
    let hint = known(word).map(str::to_owned).or_else(|| similar(word));
    match hint.filter(|_| first.as_ref() == Some(word)) {
        Some(instead) => {
            eprintln!("wattle: there is no command `{word}`. {instead}");
            std::process::exit(2)
        }
        None => exit(&error),
    }
}

/// Like `error.exit()`, without secrets: clap repeats arguments in errors, and environment variables in help.
fn exit(error: &clap::Error) -> ! {
    let text = error.render().to_string();
    let mut redacted = redact(&text).into_owned();
    // A wrapped credential that is pasted without quotes falls apart into several arguments.
    if let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg)
        && error.kind() == ErrorKind::UnknownArgument
        && argument.chars().all(|c| c.is_ascii_alphanumeric())
        && may_be_secret(argument)
    {
        redacted = redacted.replace(argument, REDACTED);
    }
    if redacted == text {
        error.exit()
    }
    if error.use_stderr() {
        eprint!("{redacted}");
    } else {
        _ = crate::output::print(&redacted);
    }
    std::process::exit(error.exit_code())
}

fn known(word: &str) -> Option<&'static str> {
    ELSEWHERE.iter().find(|(words, _)| words.contains(&word)).map(|(_, instead)| *instead)
}

/// Suggests what `word` is a misspelling of. The parser knows neither the aliases nor the topics of `help`.
fn similar(word: &str) -> Option<String> {
    let wattle = Cli::command();
    let shown = wattle.get_subcommands().filter(|command| !command.is_hide_set());
    let commands = shown.map(|command| (command.get_name(), command.get_name().to_owned()));
    let aliases = ALIASES.iter().map(|(alias, command)| (*alias, command.join(" ")));
    let topics = manual::topics().map(|topic| (topic, format!("help {topic}")));

    let candidates = commands.chain(aliases).chain(topics);
    let (typos, meant) =
        candidates.map(|(name, meant)| (strsim::damerau_levenshtein(word, name), meant)).min()?;
    (typos * 3 <= word.len()).then(|| format!("Did you mean `wattle {meant}`?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_command_alias_or_topic_is_recognised() {
        for (word, meant) in [
            ("aply", "app apply"),
            ("delpoy", "deploy"),
            ("recover", "help recover"),
            ("no-qourum", "help no-quorum"),
        ] {
            assert_eq!(similar(word), Some(format!("Did you mean `wattle {meant}`?")));
        }
        assert_eq!(similar("frobnicate"), None);
    }

    #[test]
    fn commands_from_other_tools_work_or_are_explained() {
        let command = Cli::command();
        let is_verb = |word: &str| {
            command.find_subcommand(word).is_some()
                || ALIASES.iter().any(|(alias, _)| *alias == word)
        };
        for word in ["status", "ps", "ls", "stop", "down", "run", "init", "validate", "start"] {
            assert!(is_verb(word) || known(word).is_some(), "{word}");
        }
        for word in ELSEWHERE.iter().flat_map(|(words, _)| *words) {
            assert!(!is_verb(word), "`{word}` is a verb, and needs no explanation");
        }
    }
}
