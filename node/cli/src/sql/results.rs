//! The results of SQL statements as tables, CSV and JSON. No format shortens or rounds a value.

use std::fmt::Write as _;

use serde_json::{Value, json};
use textwrap::core::display_width;
use wattle_node_api::SqlCell;

use crate::output::shown;
use crate::site::sheet::cell::{excerpt, is_formula};

/// A cell that is wider than this does not widen the other cells of its column.
const MAX_PADDING: usize = 60;

/// The result of one statement.
pub(super) struct StatementResult {
    /// The line on which the statement begins.
    pub(super) line: usize,
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<Vec<SqlCell>>,
    /// The number of rows that it has changed, if it returns none.
    pub(super) changed: Option<u64>,
}

/// A table for each result, and the number of changed rows.
pub(super) fn tables(results: &[StatementResult]) -> String {
    let tables = results.iter().filter(|result| !result.columns.is_empty()).map(table);
    let parts: Vec<String> = tables.chain(changes(results).map(|line| line + "\n")).collect();
    if parts.is_empty() { "done; no rows\n".into() } else { parts.join("\n") }
}

/// The total number of changed rows, if any statement has counted them.
pub(super) fn changes(results: &[StatementResult]) -> Option<String> {
    let count = results.iter().filter_map(|result| result.changed).reduce(u64::saturating_add)?;
    Some(format!("changed {count} {}", if count == 1 { "row" } else { "rows" }))
}

fn table(result: &StatementResult) -> String {
    let safe = |text: &str| shown(text).replace('\t', "\\t");
    let cell = |cell: &SqlCell| text(cell).map_or_else(|| "NULL".into(), |text| safe(&text));
    let mut rows: Vec<Vec<String>> = vec![result.columns.iter().map(|name| safe(name)).collect()];
    rows.extend(result.rows.iter().map(|row| row.iter().map(cell).collect()));
    let mut widths = vec![0; result.columns.len()];
    for (at, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
        if let Some(width) = widths.get_mut(at) {
            *width = display_width(cell).clamp(*width, MAX_PADDING);
        }
    }
    let mut table = String::new();
    for row in rows {
        let mut padding = 0;
        for (cell, width) in row.iter().zip(&widths) {
            _ = write!(table, "{:padding$}{cell}", "");
            padding = width.saturating_sub(display_width(cell)) + 2;
        }
        table.push('\n');
    }
    table
}

/// CSV as PostgreSQL writes it: `NULL` is an empty field, and the empty text is `""`. An empty line separates results.
pub(super) fn csv(results: &[StatementResult]) -> String {
    let field = |text: Option<String>| match text {
        Some(text) if text.is_empty() || text.contains([',', '"', '\n', '\r']) => {
            format!("\"{}\"", text.replace('"', "\"\""))
        }
        text => text.unwrap_or_default(),
    };
    let line = |texts: Vec<Option<String>>| {
        texts.into_iter().map(field).collect::<Vec<_>>().join(",") + "\n"
    };
    let one = |result: &StatementResult| {
        let header = result.columns.iter().cloned().map(Some).collect();
        let rows = result.rows.iter().map(|row| row.iter().map(text).collect());
        std::iter::once(header).chain(rows).map(line).collect::<String>()
    };
    results
        .iter()
        .filter(|result| !result.columns.is_empty())
        .map(one)
        .collect::<Vec<_>>()
        .join("\n")
}

/// The warning for CSV with a text that a spreadsheet would run.
pub(super) fn formula_warning(results: &[StatementResult]) -> Option<String> {
    let cells = results.iter().flat_map(|result| result.rows.iter().flatten());
    let texts =
        cells.filter_map(|cell| if let SqlCell::Text(text) = cell { Some(text) } else { None });
    let headings = results.iter().flat_map(|result| &result.columns);
    let formula = headings.chain(texts).find(|text| is_formula(text))?;
    Some(format!(
        "wattle: warning: a spreadsheet would run text such as `{}` as a formula; for a file that is safe to open, use: \
         wattle store export APP/STORE FILE --table NAME",
        excerpt(formula)
    ))
}

pub(super) fn json(results: &[StatementResult]) -> Value {
    let value = |cell: &SqlCell| match cell {
        SqlCell::Null => Value::Null,
        SqlCell::Boolean(value) => json!(value),
        SqlCell::Integer(value) => json!(value),
        SqlCell::Real(text) => text
            .parse::<f64>()
            .ok()
            .filter(|real| real.is_finite())
            .map_or_else(|| json!({ "real": text }), |real| json!(real)),
        SqlCell::Text(text) => json!(text),
        SqlCell::Blob(bytes) => json!({ "base64": bytes }),
    };
    let one = |StatementResult { line, columns, rows, changed }: &StatementResult| {
        let rows: Vec<Vec<Value>> =
            rows.iter().map(|row| row.iter().map(value).collect()).collect();
        json!({ "line": line, "columns": columns, "rows": rows, "changed": changed })
    };
    json!({ "results": results.iter().map(one).collect::<Vec<_>>() })
}

/// A value as text; `None` for `NULL`.
fn text(cell: &SqlCell) -> Option<String> {
    Some(match cell {
        SqlCell::Null => return None,
        SqlCell::Boolean(value) => value.to_string(),
        SqlCell::Integer(value) => value.to_string(),
        SqlCell::Real(text) | SqlCell::Text(text) => text.clone(),
        SqlCell::Blob(bytes) => bytes.0.iter().fold("\\x".to_owned(), |mut text, byte| {
            _ = write!(text, "{byte:02x}");
            text
        }),
    })
}

#[cfg(test)]
mod tests {
    use wattle_contracts::provider::SqlValue::{Blob, Integer, Null, Real, Text};

    use super::*;

    #[test]
    fn every_format_keeps_values_exact() {
        let rows = [
            [Integer(i64::MAX), Text(String::new())],
            [Real(0.1 + 0.2), Text("a,\"b\"\n\u{1b}[2J".into())],
            [Real(f64::INFINITY), Null],
            [Real(1.0), Blob(vec![0, 255])],
        ];
        let rows = rows.map(|row| row.map(SqlCell::from).to_vec()).to_vec();
        let results = [
            StatementResult { line: 1, columns: vec!["n".into(), "v".into()], rows, changed: None },
            StatementResult { line: 2, columns: Vec::new(), rows: Vec::new(), changed: Some(3) },
        ];
        let expected = "n                    v\n9223372036854775807  \n0.30000000000000004  a,\"b\"\\n\\u{1b}[2J\n\
                        inf                  NULL\n1.0                  \\x00ff\n\nchanged 3 rows\n";
        assert_eq!(tables(&results), expected);
        let expected = "n,v\n9223372036854775807,\"\"\n0.30000000000000004,\"a,\"\"b\"\"\n\u{1b}[2J\"\ninf,\n1.0,\\x00ff\n";
        assert_eq!(csv(&results), expected);
        let expected = json!([
            [i64::MAX, ""],
            [0.1 + 0.2, "a,\"b\"\n\u{1b}[2J"],
            [{ "real": "inf" }, null],
            [1.0, { "base64": "AP8=" }],
        ]);
        assert_eq!(json(&results)["results"][0]["rows"], expected);
        assert_eq!(json(&results)["results"][1]["changed"], 3);
    }
}
