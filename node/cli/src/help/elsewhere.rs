//! Command names of other tools. They are not commands here, but a user who types one gets a hint.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use wattle_contracts::redact::{REDACTED, redact};
use wattle_node_local::input::may_be_secret;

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
    let is_first = std::env::args().nth(1).as_ref() == Some(word);
    match known(word).filter(|_| is_first) {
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

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;
    use crate::commands::aliases::ALIASES;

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
