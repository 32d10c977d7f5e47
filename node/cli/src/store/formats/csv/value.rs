//! The conversion between SQL values and fields. Whatever [`write`] writes, [`Style::read`] reads as the same value.

use anyhow::{Context as _, Result, bail, ensure};
use rusqlite::types::{Value, ValueRef};

use super::number::{DecimalMark, is_code, is_plain};
use super::records::{Field, quote};
use crate::site::sheet::cell;
use crate::store::formats::{hex, real_text};

/// `NULL` where an empty field won't do, as in MySQL and PostgreSQL.
pub(super) const NULL: &str = "\\N";

/// The values that the declared type of a column asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    Real,
    /// Exact numbers, which may be codes.
    Decimal,
    Text,
    /// A type such as `date`. SQLite keeps a text, unless that is a number.
    Other,
    /// No type, so SQLite converts nothing.
    Any,
}

/// The conventions of one file.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) struct Style {
    /// Whether each text is exact: neither padded, nor marked with an apostrophe.
    pub(in crate::store) is_raw: bool,
    /// The decimal mark, if it is known.
    pub(in crate::store) mark: Option<DecimalMark>,
}

impl Kind {
    /// Follows the order of <https://sqlite.org/datatype3.html#determination_of_column_affinity>.
    pub(super) fn of(declared: &str) -> Self {
        let declared = declared.to_ascii_lowercase();
        let has = |parts: &[&str]| parts.iter().any(|part| declared.contains(part));
        if has(&["int"]) {
            Self::Integer
        } else if has(&["char", "clob", "text"]) {
            Self::Text
        } else if has(&["blob"]) || declared.is_empty() || declared == "any" {
            Self::Any
        } else if has(&["real", "floa", "doub"]) {
            Self::Real
        } else if has(&["numeric", "number", "decimal", "money"]) {
            Self::Decimal
        } else if has(&["bool"]) {
            Self::Integer
        } else {
            Self::Other
        }
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Real | Self::Decimal)
    }
}

impl Style {
    /// The value of `field` in a column of this `kind`. An error continues a sentence that begins with the field.
    pub(super) fn read(self, field: &Field, kind: Kind) -> Result<Value> {
        let is_exact = self.is_raw || field.is_quoted;
        let text = if is_exact { field.text.as_str() } else { field.text.trim() };
        if !field.is_quoted {
            if text.is_empty() || text == NULL {
                return Ok(Value::Null);
            }
            if let Some(bytes) = text.strip_prefix("\\x").and_then(unhex) {
                return Ok(Value::Blob(bytes));
            }
        }

        let marked = if self.is_raw { None } else { unmark(text, kind) };
        ensure!(
            matches!(kind, Kind::Text | Kind::Any) || !is_code(marked.unwrap_or(text).trim()),
            "would lose leading zeros or other digits as a number: give the column the type text, or remove them"
        );
        if let Some(text) = marked {
            return Ok(Value::Text(text.into()));
        }
        if !self.is_raw && kind != Kind::Real && is_damaged(text) {
            bail!("{}", cell::damage(text).unwrap_or_default());
        }

        match kind {
            _ if self.is_raw && field.is_quoted => Ok(Value::Text(text.into())),
            _ if kind.is_number() => self.read_number(text.trim(), kind),
            Kind::Other if is_plain(text) => {
                let real: f64 = text.parse()?;
                ensure!(
                    !text.contains('.') || real_text(real) == text,
                    "would become the number {real}: give the column the type text"
                );
                Ok(text.parse().map_or(Value::Real(real), Value::Integer))
            }
            Kind::Any if !field.is_quoted && is_number(text) => self.read_number(text, kind),
            _ => Ok(Value::Text(text.into())),
        }
    }

    fn read_number(self, text: &str, kind: Kind) -> Result<Value> {
        if let Ok(integer) = text.parse() {
            return Ok(Value::Integer(integer));
        }
        if text.is_empty() {
            return Ok(Value::Null);
        }
        if let Ok(truth) = text.to_ascii_lowercase().parse::<bool>() {
            return Ok(Value::Integer(truth.into()));
        }

        let number = match (
            DecimalMark::Point.normalize(text),
            DecimalMark::Comma.normalize(text),
            self.mark,
        ) {
            (None, None, _) => {
                bail!("is not a number: write only the number, or leave the cell empty")
            }
            (Some(one), Some(other), None) if one != other => {
                bail!("may be {one} or {other}: add --decimal point or --decimal comma")
            }
            (point, _, Some(DecimalMark::Point)) => point,
            (_, comma, Some(DecimalMark::Comma)) => comma,
            (point, comma, None) => point.or(comma),
        };
        let number = number.context("does not have the decimal mark of the file; see --decimal")?;

        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        let is_whole = fraction.bytes().all(|digit| digit == b'0');
        if let Ok(integer) = whole.parse()
            && (whole == number || (is_whole && kind == Kind::Integer))
        {
            return Ok(Value::Integer(integer));
        }
        // An export writes a real in such a column as `1.5e0`.
        ensure!(
            kind != Kind::Integer || (number.contains('e') && !number.contains('+')),
            "is not a whole number, but the column is one of integers"
        );
        Ok(Value::Real(number.parse()?))
    }
}

/// The field for `value` in a column of this `kind`. Unless it `is_raw`, a spreadsheet takes a text for text.
pub(super) fn write(value: ValueRef<'_>, kind: Kind, is_raw: bool) -> Result<String> {
    Ok(match value {
        ValueRef::Null => String::new(),
        ValueRef::Integer(integer) => integer.to_string(),
        ValueRef::Real(real) if kind == Kind::Integer && real.is_finite() => format!("{real:e}"),
        ValueRef::Real(real) => real_text(real),
        ValueRef::Blob(bytes) => format!("\\x{}", hex(bytes)),
        ValueRef::Text(bytes) => {
            let text =
                str::from_utf8(bytes).ok().context("a text is not UTF-8: export a dump instead")?;
            if !is_raw && needs_mark(text, kind) { quote(&format!("'{text}")) } else { quote(text) }
        }
    })
}

/// Whether `text` is a number even if its column does not ask for one.
pub(super) fn is_number(text: &str) -> bool {
    let is_written_so = is_plain(text)
        || DecimalMark::shown_by(text).is_some()
        || is_plain(&text.replace(',', "."));
    let has_leading_zero = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
    let is_phone_number =
        text.starts_with('+') || (text.contains(' ') && !text.contains(['.', ',']));
    let is_address = text.matches('.').count() > 1 && !text.contains(',');
    is_written_so && !(is_code(text) || has_leading_zero || is_phone_number || is_address)
}

/// Whether the date `text` is in none of the forms that SQLite reads: ISO 8601, Unix time, or a Julian day.
pub(super) fn is_local_date(text: &str) -> bool {
    let text = text.trim().trim_start_matches('\'');
    match text.parse::<f64>() {
        // A spreadsheet counts the days since 1900.
        Ok(number) => (10_000.0..100_000.0).contains(&number),
        Err(_) => {
            !text.is_empty()
                && text != NULL
                && !matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, ..])
        }
    }
}

/// Whether a spreadsheet has written `text` in place of a value. It never writes a small `e`.
fn is_damaged(text: &str) -> bool {
    !text.contains(['e', '\n']) && cell::damage(text).is_some()
}

/// Whether `text` would be taken for a formula, a number, a date or a truth value, or for a marked text.
fn needs_mark(text: &str, kind: Kind) -> bool {
    let text = text.trim_start_matches('\'');
    let is_numeric = text.contains(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_digit() || " .,:/-+%()$€£eE".contains(c));
    let is_truth = ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word));
    kind.is_number() || cell::is_formula(text) || is_numeric || is_truth || is_damaged(text)
}

/// The text in `'0042` or `="0042"`.
pub(super) fn unmark(text: &str, kind: Kind) -> Option<&str> {
    let marked = text.strip_prefix('\'').filter(|rest| needs_mark(rest, kind));
    marked
        .or_else(|| text.strip_prefix("=\"")?.strip_suffix('"').filter(|rest| !rest.contains('"')))
}

fn unhex(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
    digits.as_bytes().chunks(2).map(byte).collect()
}
