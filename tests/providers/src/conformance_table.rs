//! The table of backends in the docs: each conformance suite checks its row against its results.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// If this environment variable is set, rows are written instead of compared.
const WRITE: &str = "WATTLE_WRITE_DOCS";

/// Guards the page, since suites run in parallel.
static PAGE: Mutex<()> = Mutex::new(());

/// Records that the backend `name` of `contract` has passed its suite, with its behaviour where backends may differ.
pub(crate) fn passed(contract: &str, name: &str, differences: &[&str]) {
    let _alone = PAGE.lock().unwrap_or_else(PoisonError::into_inner);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/conformance.md");
    let page = fs::read_to_string(&path).unwrap();
    let row = format!("| {} |", [&[name, "passes"][..], differences].concat().join(" | "));
    let next = with_row(&page, contract, &format!("| {name} |"), &row);
    if std::env::var_os(WRITE).is_some() {
        return fs::write(path, next).unwrap();
    }
    assert!(
        next == page,
        "{} has not `{row}` for {contract}; to write it: {WRITE}=1",
        path.display()
    );
}

/// Replaces the row that starts with `beginning` by `row`, or else appends `row` to the contract's table.
fn with_row(page: &str, contract: &str, beginning: &str, row: &str) -> String {
    let mut lines: Vec<&str> = page.lines().collect();
    let heading = lines.iter().position(|line| *line == format!("## `{contract}`")).unwrap();
    let is_row = |at: &usize| lines.get(*at).is_some_and(|line| line.starts_with('|'));
    let table: Vec<usize> =
        (heading..lines.len()).skip_while(|at| !is_row(at)).take_while(is_row).collect();
    match table.iter().find(|at| lines[**at].starts_with(beginning)) {
        Some(at) => lines[*at] = row,
        None => lines.insert(table.last().unwrap() + 1, row),
    }
    lines.join("\n") + "\n"
}

#[test]
fn a_row_is_replaced_or_added_in_the_table_of_its_contract() {
    let page = "## `a`\n\n| x | 1 |\n\n## `b`\n\nText.\n\n| x | 2 |\n";
    assert_eq!(with_row(page, "b", "| x |", "| x | 3 |"), page.replace('2', "3"));
    assert_eq!(
        with_row(page, "a", "| y |", "| y | 4 |"),
        page.replace("1 |\n", "1 |\n| y | 4 |\n")
    );
}
