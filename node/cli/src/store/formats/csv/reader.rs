//! Reads a CSV file as rows of a table. One pass finds the decimal mark and the types, and another converts the values.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use rusqlite::types::Value;

use super::Column;
use super::number::DecimalMark;
use super::records::{Field, Record, Records};
use super::value::{Kind, NULL, Style, is_local_date, is_number, unmark};
use crate::site::sheet::cell::excerpt;
use crate::site::sheet::{MAX_TITLE_ROWS, SEPARATORS};
use crate::store::formats::TextFile;

/// The labels of a spreadsheet's row of sums.
const TOTALS: [&str; 6] = ["total", "totals", "grand total", "sum", "summe", "gesamt"];

pub(super) struct Reader<'a> {
    file: TextFile<'a>,
    separator: u8,
    headings: Record,
    /// The columns that the file has, each with the position of its field.
    columns: Vec<(usize, Column)>,
    style: Style,
}

/// The kinds of values found in one column.
#[derive(Clone, Default)]
struct Survey {
    has_integer: bool,
    has_fraction: bool,
    has_text: bool,
    has_comma: bool,
    marks: BTreeSet<DecimalMark>,
}

impl<'a> Reader<'a> {
    /// Opens a file for a table with the `known` columns. Without any, the file determines them.
    pub(super) fn open(path: &'a Path, known: &[Column], style: Style) -> Result<Self> {
        let file = TextFile::open(path)?;
        let (separator, headings) = find_headings(&file, known)?;
        let columns =
            match_columns(&headings, known).with_context(|| format!("line {}", headings.line))?;
        if headings.line > 1 {
            eprintln!(
                "wattle: note: the headings are in line {}, and the lines above are left out",
                headings.line
            );
        }

        let mut reader = Self { file, separator, headings, columns, style };
        reader.survey(known.is_empty())?;
        Ok(reader)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().map(|(_, column)| column)
    }

    /// Passes each row to `take`, with its line. Returns the number of rows.
    pub(super) fn read(&self, take: &mut dyn FnMut(i64, Vec<Value>) -> Result<()>) -> Result<u64> {
        let mut count = 0;
        self.for_each_record(&mut |line, fields| {
            let values = self.columns().zip(fields).map(|(column, field)| {
                match self.style.read(field, column.kind) {
                    // A spreadsheet has no other way to write the empty text.
                    Ok(Value::Null) if column.takes_empty_text() => Ok(Value::Text(String::new())),
                    Ok(value) => Ok(value),
                    Err(why) => Err(anyhow!(
                        "`{}` in the column `{}` {why}",
                        excerpt(&field.text),
                        column.name
                    )),
                }
            });
            count += 1;
            take(line, values.collect::<Result<_>>()?)
        })?;
        Ok(count)
    }

    /// Finds the decimal mark, and for a table that `is_new` the types.
    fn survey(&mut self, is_new: bool) -> Result<()> {
        let mut surveys = vec![Survey::default(); self.columns.len()];
        let mut totals_line = None;
        let mut local_date = None;
        self.for_each_record(&mut |line, fields| {
            let label = fields
                .iter()
                .find(|field| !field.is_blank())
                .map_or("", |field| field.text.trim_matches([' ', ':']));
            totals_line =
                TOTALS.iter().any(|total| label.eq_ignore_ascii_case(total)).then_some(line);
            for ((survey, column), field) in surveys.iter_mut().zip(self.columns()).zip(fields) {
                if column.is_date && local_date.is_none() && is_local_date(&field.text) {
                    local_date = Some((line, field.text.clone()));
                }
                let may_be_quoted = !self.style.is_raw && (is_new || column.kind.is_number());
                if column.kind == Kind::Text || (field.is_quoted && !may_be_quoted) {
                    survey.has_text = true;
                } else {
                    survey.add(field.text.trim());
                }
            }
            Ok(())
        })?;

        if let Some((line, date)) = local_date {
            eprintln!(
                "wattle: warning: line {line}: the date `{}` is stored as it is written, but SQLite sorts and compares only dates like 2027-01-31",
                excerpt(&date)
            );
        }
        if let Some(line) = totals_line {
            eprintln!(
                "wattle: warning: line {line} looks like a row of totals, and is read like any other"
            );
        }

        let mut marks = BTreeSet::new();
        let mut has_comma = false;
        for (survey, (_, column)) in surveys.into_iter().zip(&mut self.columns) {
            if is_new {
                column.kind = survey.kind();
            }
            if !matches!(column.kind, Kind::Text | Kind::Other) {
                has_comma |= survey.has_comma;
                marks.extend(survey.marks);
            }
        }
        // Spreadsheets with a decimal comma use another separator.
        if marks.is_empty() && self.separator == b',' && !has_comma {
            marks.insert(DecimalMark::Point);
        }
        self.style.mark = self.style.mark.or(marks.first().copied().filter(|_| marks.len() == 1));
        Ok(())
    }

    /// Passes the line of each row and the fields of its columns to `take`.
    fn for_each_record(&self, take: &mut dyn FnMut(i64, Vec<&Field>) -> Result<()>) -> Result<()> {
        let mut records = Records::new(self.file.read()?, self.separator);
        while let Some(record) = records.read()? {
            if record.line > self.headings.line
                && !record.fields.iter().all(Field::is_blank)
                && !self.repeats_headings(&record)
            {
                let taken = self.fields_of(&record).and_then(|fields| take(record.line, fields));
                taken.with_context(|| format!("line {}", record.line))?;
            }
        }
        Ok(())
    }

    /// Files that were joined do. An export quotes each text and no simple heading, so none of its rows counts.
    fn repeats_headings(&self, record: &Record) -> bool {
        let is_simple = |field: &Field| field.text.chars().all(char::is_alphabetic);
        let is_no_export = |(field, first): (&Field, &Field)| {
            if field.is_quoted {
                first.is_quoted && is_simple(first)
            } else {
                !is_number(&field.text)
            }
        };
        self.columns.len() > 1
            && record.fields.iter().map(heading).eq(self.headings.fields.iter().map(heading))
            && record.fields.iter().zip(&self.headings.fields).any(is_no_export)
    }

    fn fields_of<'r>(&self, record: &'r Record) -> Result<Vec<&'r Field>> {
        for (place, field) in record.fields.iter().enumerate() {
            let has_column = self.columns.binary_search_by_key(&place, |(place, _)| *place).is_ok();
            ensure!(
                has_column || field.text.trim().is_empty(),
                "column {} has no heading, but contains `{}`; if a value contains the separator, put it in double quotes",
                place + 1,
                excerpt(&field.text)
            );
        }
        let field = |(place, column): &(usize, Column)| {
            record.fields.get(*place).with_context(|| {
                format!("the row ends before the column `{}`: the file is truncated, or the line is no row", column.name)
            })
        };
        self.columns.iter().map(field).collect()
    }
}

impl Survey {
    fn add(&mut self, text: &str) {
        if text.is_empty() || text == NULL {
            return;
        }
        // An exponent more often belongs to a code such as `12E3`.
        self.has_text |=
            !is_number(text) || (text.contains(['e', 'E']) && !text.contains(['.', ',', '-']));
        if text.parse::<i64>().is_ok() {
            self.has_integer = true;
        } else {
            self.has_fraction = true;
            self.has_comma |= text.contains(',') && DecimalMark::Comma.normalize(text).is_some();
            self.marks.extend(DecimalMark::shown_by(text));
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Self { has_text: false, has_fraction: true, .. } => Kind::Real,
            Self { has_text: false, has_integer: true, .. } => Kind::Integer,
            _ => Kind::Text,
        }
    }
}

/// The separator and the headings: the first of the rows that name the most `known` columns, or of the widest rows.
fn find_headings(file: &TextFile<'_>, known: &[Column]) -> Result<(u8, Record)> {
    let width = |record: &Record| {
        let names = record.fields.iter().map(heading).filter(|name| !name.is_empty());
        if known.is_empty() {
            names.count()
        } else {
            names.filter_map(|name| Some(&find(known, name)?.name)).collect::<BTreeSet<_>>().len()
        }
    };

    let mut candidates = Vec::new();
    let mut is_wider_below = false;
    for separator in SEPARATORS {
        let mut records = Records::new(file.read()?, separator);
        // With the wrong separator, quotes are invalid.
        let rows = std::iter::from_fn(|| records.read().ok().flatten());
        let rows = rows.filter(|row| !row.fields.iter().all(Field::is_blank)).take(MAX_TITLE_ROWS);
        let rows: Vec<Record> = rows.filter(|row| width(row) > 0).collect();
        is_wider_below |= rows.iter().any(|row| width(row) > 1);
        let rows = rows.into_iter();
        let best = if known.is_empty() {
            // A row of data may be wider than the headings. So a title has single cells, and one line unless an empty one follows.
            let first = rows.zip(1..).filter(|(row, count)| *count <= 2 || row.line > *count);
            first.map(|(row, _)| row).min_by_key(|row| width(row) == 1)
        } else {
            rows.min_by_key(|row| Reverse(width(row)))
        };
        candidates.extend(best.map(|row| (separator, row)));
    }

    let has_number =
        |row: &Record| known.is_empty() && row.fields.iter().any(|it| is_number(it.text.trim()));
    let rank = |row: &Record| (width(row) == 1, has_number(row), Reverse(width(row)), row.line);
    match candidates.into_iter().min_by_key(|(_, row)| rank(row)) {
        Some((_, row)) if has_number(&row) => {
            bail!(
                "line {} has a number in place of a heading: add a row of headings, or create the table first",
                row.line
            )
        }
        // Two titles would make one column of a whole table.
        Some((_, row)) if known.is_empty() && width(&row) == 1 && is_wider_below => bail!(
            "line {} has one heading, but later rows have several fields: remove the title, or create the table first",
            row.line
        ),
        Some(found) => Ok(found),
        None if known.is_empty() => bail!("it has no row of headings"),
        None => bail!("it has no row of headings with the names of the columns: {}", names(known)),
    }
}

fn match_columns(headings: &Record, known: &[Column]) -> Result<Vec<(usize, Column)>> {
    let mut columns: Vec<(usize, Column)> = Vec::new();
    let named = headings.fields.iter().map(heading).enumerate();
    for (place, name) in named.filter(|(_, name)| !name.is_empty()) {
        let column = match find(known, name) {
            Some(column) => column.clone(),
            None if known.is_empty() => Column::new(name, "", false),
            None => bail!(
                "the heading `{}` is none of the columns ({}): rename or remove it",
                excerpt(name),
                names(known)
            ),
        };
        ensure!(
            !columns.iter().any(|(_, other)| other.name.eq_ignore_ascii_case(&column.name)),
            "two columns are called `{}`",
            column.name
        );
        columns.push((place, column));
    }
    Ok(columns)
}

fn heading(field: &Field) -> &str {
    let text = field.text.trim_start_matches('\u{feff}').trim();
    unmark(text, Kind::Text).unwrap_or(text)
}

/// The column for a heading, which may be `Unit Price` for `unit_price`.
fn find<'c>(known: &'c [Column], heading: &str) -> Option<&'c Column> {
    let simplified = |name: &str| name.to_lowercase().replace([' ', '\u{a0}', '_', '-'], "");
    let wanted = simplified(heading);
    let exact = known.iter().find(|column| column.name.eq_ignore_ascii_case(heading));
    exact.or_else(|| known.iter().find(|column| simplified(&column.name) == wanted))
}

fn names(columns: &[Column]) -> String {
    columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ")
}
