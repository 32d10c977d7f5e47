//! The spellings of released versions, such as `wattle apply` for `wattle app apply`.
//!
//! They are expanded before parsing. So each command exists once, and help, completions and usage errors show one spelling.

use std::ffi::OsString;

/// Each alias, and the command that it stands for.
pub(crate) const ALIASES: &[(&str, [&str; 2])] = &[
    ("apply", ["app", "apply"]),
    ("apps", ["app", "ls"]),
    ("audit", ["access", "audit"]),
    ("backup", ["node", "backup"]),
    ("build", ["component", "build"]),
    ("call", ["app", "call"]),
    ("config", ["app", "config"]),
    ("down", ["node", "leave"]),
    ("history", ["app", "history"]),
    ("id", ["node", "id"]),
    ("import", ["app", "import"]),
    ("inspect", ["component", "inspect"]),
    ("key", ["access", "key"]),
    ("kv", ["store", "kv"]),
    ("leave", ["node", "leave"]),
    ("link", ["app", "link"]),
    ("ls", ["app", "ls"]),
    ("metrics", ["node", "metrics"]),
    ("nodes", ["node", "ls"]),
    ("operator", ["access", "operator"]),
    ("outbox", ["message", "outbox"]),
    ("plan", ["app", "plan"]),
    ("ps", ["app", "ls"]),
    ("publish", ["message", "publish"]),
    ("publisher", ["access", "publisher"]),
    ("pull", ["component", "pull"]),
    ("push", ["component", "push"]),
    ("restore", ["node", "restore"]),
    ("revert", ["app", "revert"]),
    ("revoke", ["access", "revoke"]),
    ("rm", ["app", "rm"]),
    ("rotate-key", ["node", "rotate-key"]),
    ("run", ["app", "run"]),
    ("sign", ["component", "sign"]),
    ("sql", ["store", "sql"]),
    ("stop", ["node", "leave"]),
    ("survive", ["mesh", "survive"]),
    ("token", ["access", "token"]),
    ("upgrade", ["mesh", "upgrade"]),
    ("why", ["app", "why"]),
];

/// Replaces an alias in the arguments of the process, which begin with the program's name.
pub(crate) fn expand(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    // No flag can precede a command.
    let at = if arguments.get(1).is_some_and(|word| word == "help") { 2 } else { 1 };
    let found = arguments.get(at).and_then(|word| ALIASES.iter().find(|(alias, _)| word == alias));
    if let Some((_, command)) = found {
        arguments.splice(at..=at, command.map(OsString::from));
    }
    arguments
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory as _};

    use super::*;
    use crate::Cli;

    fn expanded(line: &str) -> Vec<OsString> {
        expand(line.split_whitespace().map(OsString::from))
    }

    #[test]
    fn only_the_name_of_the_command_is_expanded() {
        for (typed, meant) in [
            ("wattle rm rm", "wattle app rm rm"),
            ("wattle help kv get", "wattle help store kv get"),
            ("wattle store rm ls", "wattle store rm ls"),
            ("wattle logs apply", "wattle logs apply"),
            ("wattle help", "wattle help"),
        ] {
            assert_eq!(expanded(typed).join(" ".as_ref()), meant);
        }
    }

    #[test]
    fn each_alias_leads_to_a_command_and_hides_none() {
        let wattle = Cli::command();
        for (alias, [noun, verb]) in ALIASES {
            assert!(wattle.find_subcommand(alias).is_none(), "{alias}");
            assert!(
                wattle.find_subcommand(noun).unwrap().find_subcommand(verb).is_some(),
                "{alias}"
            );
        }
    }

    fn is_called(argument: &Arg, flag: &str) -> bool {
        match flag.strip_prefix("--") {
            Some(long) => {
                argument.get_long() == Some(long)
                    || argument.get_all_aliases().unwrap_or_default().contains(&long)
            }
            None => argument.get_short().is_some_and(|short| flag.ends_with(short)),
        }
    }

    /// Scripts depend on them: a command or flag may get a new name only in addition to the old one.
    #[test]
    fn every_released_verb_and_flag_exists() {
        let mut wattle = Cli::command();
        // Passes global flags down to the subcommands.
        wattle.build();

        let mut missing = Vec::new();
        let released = [
            include_str!("surface-0.1.txt"),
            include_str!("surface-0.2.txt"),
            include_str!("surface-0.3.txt"),
        ];
        for line in released.into_iter().flat_map(str::lines) {
            let (verb, flags) = line.split_once(':').unwrap();
            let names = expanded(&format!("wattle {verb}"));
            let Some(command) =
                names[1..].iter().try_fold(&wattle, |at, name| at.find_subcommand(name))
            else {
                missing.push(verb.to_owned());
                continue;
            };
            for flag in flags.split([' ', ',']).filter(|flag| !flag.is_empty()) {
                if !command.get_arguments().any(|argument| is_called(argument, flag)) {
                    missing.push(format!("{verb} {flag}"));
                }
            }
        }
        assert!(missing.is_empty(), "{missing:#?}");
    }
}
