//! The table of back ends in the docs: each conformance suite holds its row to what it has found.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// Where this is set, rows are written, and not compared.
const WRITE: &str = "WATTLE_WRITE_DOCS";

/// Suites run side by side.
static PAGE: Mutex<()> = Mutex::new(());

/// Says that the back end `name` of `contract` has passed its suite, and how it answers where back ends may differ.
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

/// The page with `row` in the place of the one that has this beginning, or else at the end of the contract's table.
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
