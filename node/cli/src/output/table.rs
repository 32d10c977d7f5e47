//! Table layout. On a terminal, ids are shortened and other cells are wrapped; a file or a pipe gets each row on one
//! line.

use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, wrap};

/// The gap between two columns.
const GAP: usize = 2;

/// Minimum width of a column: that of a short id.
const NARROWEST: usize = 8;

/// A word of this length without punctuation is an id or a key, which its last characters identify.
const ID_LENGTH: usize = 40;

/// The note below a table with shortened ids.
const WHOLE: &str =
    "(ids are shortened to fit; for full ids, use --json or a pipe such as | cat)\n";

/// Lines up `rows` under `header`, in at most `limit` columns of a terminal if there is one. Control characters
/// in cells are escaped, tabs and line breaks included.
pub(super) fn lay_out<const N: usize>(
    header: [&str; N],
    rows: &[[String; N]],
    limit: Option<usize>,
) -> String {
    let escaped = |row: &[String; N]| row.each_ref().map(|cell| super::escape(cell, &[]));
    let rows: Vec<[String; N]> = rows.iter().map(escaped).collect();
    let columns: Vec<Column<'_>> = header
        .iter()
        .enumerate()
        .map(|(at, header)| {
            Column::new(
                header,
                rows.iter().filter_map(|row| row.get(at)).map(String::as_str).collect(),
            )
        })
        .collect();
    match limit {
        Some(limit) if total(&columns) > limit => fitted(columns, limit),
        _ => text(&columns, rows.len()),
    }
}

/// A column and its width.
struct Column<'a> {
    header: &'a str,
    cells: Vec<&'a str>,
    width: usize,
}

impl<'a> Column<'a> {
    fn new(header: &'a str, cells: Vec<&'a str>) -> Self {
        let widths = cells.iter().map(|cell| display_width(cell));
        let width = widths.chain([display_width(header)]).max().unwrap_or_default();
        Self { header, cells, width }
    }

    fn narrowest(&self) -> usize {
        self.width.min(NARROWEST.max(display_width(self.header)))
    }

    fn says_nothing(&self) -> bool {
        self.cells.iter().all(|cell| matches!(*cell, "" | "-"))
    }

    fn has_ids(&self) -> bool {
        self.cells.iter().any(|cell| is_id(cell))
    }
}

fn total(columns: &[Column<'_>]) -> usize {
    columns.iter().map(|column| column.width + GAP).sum::<usize>().saturating_sub(GAP)
}

fn fitted(mut columns: Vec<Column<'_>>, limit: usize) -> String {
    let count = columns.first().map_or(0, |column| column.cells.len());
    if count > 0 {
        columns.retain(|column| !column.says_nothing());
    }
    let narrowest: Vec<usize> = columns.iter().map(Column::narrowest).collect();
    if narrowest.iter().map(|width| width + GAP).sum::<usize>() > limit + GAP {
        return one_below_the_other(&columns, count);
    }
    while total(&columns) > limit {
        let can_give =
            columns.iter_mut().zip(&narrowest).filter(|(one, least)| one.width > **least);
        // A short id is as good as a long one, so ids shrink first.
        let Some((widest, _)) = can_give.max_by_key(|(one, _)| (one.has_ids(), one.width)) else {
            break;
        };
        widest.width -= 1;
    }
    let is_short = |column: &Column<'_>| {
        column.cells.iter().any(|cell| is_id(cell) && display_width(cell) > column.width)
    };
    let note = if columns.iter().any(is_short) { WHOLE } else { "" };
    text(&columns, count) + note
}

/// For terminals that are too narrow for any table.
fn one_below_the_other(columns: &[Column<'_>], count: usize) -> String {
    let longest = columns.iter().map(|column| column.header.len()).max().unwrap_or_default();
    let mut text = String::new();
    for at in 0..count {
        if at > 0 {
            text.push('\n');
        }
        for Column { header, cells, .. } in columns {
            let cell = cells.get(at).copied().unwrap_or_default();
            text.push_str(format!("{header:longest$}  {cell}").trim_end());
            text.push('\n');
        }
    }
    text
}

fn text(columns: &[Column<'_>], count: usize) -> String {
    let headers = columns.iter().map(|column| vec![column.header.to_owned()]).collect();
    let rows = (0..count).map(|at| {
        let cell = |column: &Column<'_>| {
            fit(column.cells.get(at).copied().unwrap_or_default(), column.width)
        };
        columns.iter().map(cell).collect()
    });
    let mut text = String::new();
    for row in std::iter::once(headers).chain(rows) {
        let row: Vec<Vec<String>> = row;
        for at in 0..row.iter().map(Vec::len).max().unwrap_or_default() {
            let mut line = String::new();
            for (column, cell) in columns.iter().zip(&row) {
                let part = cell.get(at).map(String::as_str).unwrap_or_default();
                line.push_str(part);
                let pad = (column.width + GAP).saturating_sub(display_width(part));
                line.extend(std::iter::repeat_n(' ', pad));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
    }
    text
}

/// Fits a cell into lines of `width` columns.
fn fit(cell: &str, width: usize) -> Vec<String> {
    if display_width(cell) <= width {
        return vec![cell.to_owned()];
    }
    if is_id(cell) {
        return vec![short(cell, width)];
    }
    let options = Options::new(width).word_separator(WordSeparator::Custom(parts));
    wrap(cell, options).into_iter().map(Into::into).collect()
}

/// Splits text at its break points: after a space, and within lists, names and addresses.
fn parts(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    Box::new(line.split_inclusive([' ', ',', '/']).map(Word::from))
}

/// `12D3…K9EhpqYs`, or the last characters alone, by which nodes are named elsewhere too.
fn short(id: &str, width: usize) -> String {
    let count = id.chars().count();
    let head = width.saturating_sub(NARROWEST + 1);
    let last = |many: usize| id.chars().skip(count.saturating_sub(many)).collect::<String>();
    match head {
        0..4 => last(NARROWEST.min(width)),
        _ => format!("{}…{}", id.chars().take(head).collect::<String>(), last(NARROWEST)),
    }
}

fn is_id(cell: &str) -> bool {
    let last = cell.rsplit(':').next().unwrap_or_default();
    last.len() >= ID_LENGTH && last.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ID: &str = "12D3KooWQd1q7ZfwzG8C8eVm9AbVJx9pRrF1dPzcmV7jK9EhpqYs";

    fn row<const N: usize>(cells: [&str; N]) -> [String; N] {
        cells.map(String::from)
    }

    #[test]
    fn columns_line_up() {
        let rows = [row(["é", "2"]), row(["long one", "3"])];
        assert_eq!(lay_out(["A", "B"], &rows, None), "A         B\né         2\nlong one  3\n");
    }

    #[test]
    fn a_cell_cannot_inject_terminal_escapes_or_forge_a_row() {
        let rows = [row(["a\u{1b}[2J\nb\t\u{9b}\u{202e}", "c"])];
        for limit in [None, Some(20), Some(10)] {
            let text = lay_out(["A", "B"], &rows, limit);
            assert!(
                text.chars().all(|c| c == '\n' || c == ' ' || c.is_ascii_graphic()),
                "{text:?}"
            );
        }
        let text = lay_out(["A", "B"], &rows, None);
        assert_eq!(text.lines().nth(1), Some(r"a\u{1b}[2J\nb\t\u{9b}\u{202e}  c"));
    }

    #[test]
    fn a_terminal_gets_short_ids_wrapped_prose_and_no_empty_columns() {
        let rows =
            [row([ID, "-", "/ip4/192.0.2.1/udp/4747/quic-v1", "it does not answer any more"])];
        let header = ["NODE", "HTTP", "ADDRESS", "NOTE"];
        assert_eq!(
            lay_out(header, &rows, Some(60)),
            "NODE      ADDRESS                   NOTE\n\
             K9EhpqYs  /ip4/192.0.2.1/udp/4747/  it does not answer any\n\
             \u{20}         quic-v1                   more\n"
                .to_owned()
                + WHOLE
        );
        assert!(lay_out(header, &rows, None).contains(ID));
        let narrow = lay_out(header, &rows, Some(20));
        assert!(narrow.starts_with(&format!("NODE     {ID}\n")), "{narrow}");
    }

    #[test]
    fn keys_are_truncated_in_the_middle_and_lists_between_items() {
        let key = format!("publisher:{}", "0123456789abcdef".repeat(4));
        assert_eq!(fit(&key, 24), ["publisher:01234…89abcdef"]);
        assert_eq!(fit("role=store,site=north", 12), ["role=store,", "site=north"]);
    }

    proptest! {
        #[test]
        fn a_table_fits(
            cells in prop::collection::vec(prop::array::uniform4("[a-zé日 -]{0,60}"), 0..5),
            limit in 40usize..200,
        ) {
            let text = lay_out(["ONE", "ANOTHER", "C", "FOUR"], &cells, Some(limit));
            for line in text.lines().filter(|line| !WHOLE.starts_with(line)) {
                prop_assert!(display_width(line) <= limit, "{text}");
            }
        }
    }
}
