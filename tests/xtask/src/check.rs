//! `cargo xtask check`: static checks.

use anyhow::Result;

use crate::command;
use crate::deny;
use crate::guests::rust;

/// Checks formatting, lints and licences. The guests and examples are formatted and linted too, and the fuzz targets
/// are formatted.
pub(crate) fn run() -> Result<()> {
    command::run(command::cargo().args(["fmt", "--all", "--check"]))?;
    let guests = rust::workspaces()?;
    for folder in &guests {
        command::run(rust::cargo(folder).args(["fmt", "--all", "--check"]))?;
    }
    let fuzz = crate::paths::fuzz().join("Cargo.toml");
    command::run(command::cargo().args(["fmt", "--check", "--manifest-path"]).arg(fuzz))?;
    command::run(command::cargo().args([
        "clippy",
        "--workspace",
        "--all-targets",
        "--",
        "-D",
        "warnings",
    ]))?;
    lint_guests()?;
    match deny::program() {
        Ok(program) => deny::run(program, &["all"]),
        Err(error) => {
            eprintln!("warning: licences and advisories were not checked: {error:#}");
            Ok(())
        }
    }
}

/// Lints the test guests and the examples.
pub(crate) fn lint_guests() -> Result<()> {
    rust::install_target()?;
    let lint = ["clippy", "--release", "--workspace", "--keep-going", "--", "-Dwarnings"];
    rust::workspaces()?.iter().try_for_each(|folder| {
        command::run(command::at_low_priority(&rust::cargo(folder)).args(lint))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn common_entry_points_are_defined_where_the_code_map_says() {
        let root = crate::paths::root();
        let pages = ["CONTRIBUTING.md", "docs/internals/architecture.md"]
            .map(|page| fs::read_to_string(root.join(page)).unwrap_or_default());
        let rows = pages.iter().flat_map(|page| page.lines()).filter_map(|line| {
            let [_, name, file] = line.trim_matches('|').split('|').collect::<Vec<_>>()[..] else {
                return None;
            };
            let name = name.trim().strip_prefix('`')?.strip_suffix('`')?;
            let file = file.trim().strip_prefix('`')?.strip_suffix('`')?;
            (file.ends_with(".rs") && !file.contains('`')).then_some((name, file))
        });
        let mut count = 0;
        for (name, file) in rows {
            let code = fs::read_to_string(root.join(file)).unwrap_or_else(|_| panic!("no {file}"));
            let definition = |kind| {
                let start = format!("{kind} {name}");
                let mut found = code.match_indices(&start).map(|(at, _)| &code[at + start.len()..]);
                found.any(|rest| {
                    !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_')
                })
            };
            assert!(
                ["fn", "struct", "enum", "trait"].into_iter().any(definition),
                "{name}: {file}"
            );
            count += 1;
        }
        assert!(count > 20, "the table has {count} rows");
    }
}
