//! The table of sites as a CSV file, in the forms in which spreadsheets save it.

pub(crate) mod cell;
pub(crate) mod encoding;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use anyhow::{Context as _, Result, ensure};

/// The heading of the column with the sites' names.
pub(super) const SITE_COLUMN: &str = "site";

/// The separators that are tried, in order of preference.
pub(crate) const SEPARATORS: [u8; 4] = *b",;\t|";

/// Maximum number of rows that are searched for the headings, without the empty ones.
pub(crate) const MAX_TITLE_ROWS: usize = 20;

/// The contents of a file, without its title, its empty rows and its empty columns.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sheet {
    /// The number of the row with the headings.
    pub(super) heading_row: usize,
    /// The headings of the columns with values.
    pub(super) headings: Vec<String>,
    pub(super) rows: Vec<Row>,
    /// Whether the file is not Unicode, so that its letters are a guess.
    pub(super) is_windows_1252: bool,
}

/// The row of one site.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The line in which it starts, from 1.
    pub(super) number: usize,
    pub(super) site: String,
    /// One cell for each heading.
    pub(super) cells: Vec<String>,
}

/// A row of the file that is not empty.
struct Line {
    number: usize,
    cells: Vec<String>,
}

impl Sheet {
    /// Reads a file.
    pub(super) fn read(bytes: &[u8]) -> Result<Self> {
        let (text, is_windows_1252) = encoding::decode(bytes)?;
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        ensure!(!text.trim().is_empty(), "it is empty");

        let (separator, heading) = find_headings(&text).with_context(|| {
            format!(
                "it has no column `{SITE_COLUMN}`: give that heading to the column with the sites' \
                 names, as in {SITE_COLUMN},tax,zone. A title above the headings may stay"
            )
        })?;
        let heading_row = heading.number;
        let mut site_columns = heading.cells.iter().enumerate().filter(|(_, it)| is_site(it));
        let site_column = site_columns.next().map_or(0, |(column, _)| column);
        ensure!(
            site_columns.next().is_none(),
            "row {heading_row}: two columns are called `{SITE_COLUMN}`"
        );

        let named = heading.cells.iter().enumerate();
        let named = named.filter(|(column, text)| *column != site_column && !text.is_empty());
        let (columns, headings): (Vec<usize>, Vec<String>) =
            named.map(|(column, text)| (column, text.clone())).unzip();

        let mut rows = Vec::new();
        // Files that were joined repeat their headings.
        let is_data = |line: &Line| line.number > heading_row && line.cells != heading.cells;
        for line in lines(&text, separator).filter(is_data) {
            check_columns(&line, &heading)?;
            let cell = |column: &usize| line.cells.get(*column).cloned().unwrap_or_default();
            let cells = columns.iter().map(cell).collect();
            rows.push(Row { number: line.number, site: cell(&site_column), cells });
        }
        ensure!(!rows.is_empty(), "it has no row below the headings");
        Ok(Self { heading_row, headings, rows, is_windows_1252 })
    }
}

/// Formats a file, which [`Sheet::read`] reads as the same cells.
pub(super) fn write(rows: &[Vec<String>]) -> String {
    let line = |row: &Vec<String>| {
        row.iter().map(|text| cell::write(text)).collect::<Vec<_>>().join(",") + "\n"
    };
    let text: String = rows.iter().map(line).collect();
    // Without the byte order mark, Excel takes the file for Windows-1252.
    if text.is_ascii() { text } else { format!("\u{feff}{text}") }
}

fn is_site(heading: &str) -> bool {
    heading.eq_ignore_ascii_case(SITE_COLUMN)
}

/// The separator, and the row with the headings: the widest of the first rows that has a cell `site`, since a title may
/// be `Site` too. That also finds the separator which a line such as `sep=;` states.
fn find_headings(text: &str) -> Option<(u8, Line)> {
    let candidates = SEPARATORS.into_iter().flat_map(|separator| {
        let first = lines(text, separator).take(MAX_TITLE_ROWS);
        let with_site = first.filter(|line| line.cells.iter().any(|cell| is_site(cell)));
        with_site.map(move |line| (separator, line))
    });
    let width = |line: &Line| line.cells.iter().filter(|cell| !cell.is_empty()).count();
    candidates.min_by_key(|(_, line)| (Reverse(width(line)), line.number))
}

/// The rows of `text` that are not empty.
fn lines(text: &str, separator: u8) -> impl Iterator<Item = Line> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true);
    // Rows of any width, read from valid text in memory, can't fail.
    let records = builder.from_reader(text.as_bytes()).into_records().map_while(Result::ok);

    let lines = records.map(move |record| {
        // The position of a record is that of the empty lines before it.
        let (line, byte) = record.position().map_or((1, 0), |at| (at.line(), at.byte()));
        let rest = usize::try_from(byte).ok().and_then(|byte| text.get(byte..));
        let empty = rest.unwrap_or_default().bytes().take_while(|byte| *byte == b'\n').count();
        let number = usize::try_from(line).unwrap_or(usize::MAX).saturating_add(empty);
        Line { number, cells: record.iter().map(cell::read).collect() }
    });
    lines.filter(|line| line.cells.iter().any(|cell| !cell.is_empty()))
}

/// Refuses a cell without a heading, which would be lost.
fn check_columns(line: &Line, heading: &Line) -> Result<()> {
    for (column, text) in line.cells.iter().enumerate() {
        let has_heading = heading.cells.get(column).is_some_and(|heading| !heading.is_empty());
        ensure!(
            has_heading || text.is_empty(),
            "row {}: column {} has no heading, but contains `{}`; if a value contains the \
             separator, put it in double quotes",
            line.number,
            column + 1,
            cell::excerpt(text)
        );
    }
    Ok(())
}
