//! The text of one cell, and what spreadsheets do to it.

use crate::output::shown;

/// The characters with which a formula may start.
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

/// Maximum length of a cell in a message, in characters.
const MAX_EXCERPT_CHARS: usize = 64;

/// The text that a field of a file stands for.
pub(in crate::site) fn read(field: &str) -> String {
    let text = field.trim();
    // After a space, the parser takes quotes for text.
    let is_padded = field.starts_with(' ');
    let quoted = text.strip_prefix('"').filter(|_| is_padded);
    // `="0042"` is the usual way to make a spreadsheet keep leading zeros.
    if let Some(inner) = quoted.or(text.strip_prefix("=\"")).and_then(|it| it.strip_suffix('"')) {
        return inner.trim().to_owned();
    }

    match text.strip_prefix('\'') {
        Some(rest) if is_marked_as_text(text) => rest.to_owned(),
        _ => text.to_owned(),
    }
}

/// The field that stands for `text`. A spreadsheet does not run it as a formula.
pub(super) fn write(text: &str) -> String {
    let text = text.trim();
    let needs_mark = is_formula(text) || is_marked_as_text(text);
    let text = if needs_mark { format!("'{text}") } else { text.to_owned() };

    // A spreadsheet may expect any of these separators.
    if text.contains([',', ';', '\t', '|', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}

/// Whether a spreadsheet may run `text` as a formula.
pub(crate) fn is_formula(text: &str) -> bool {
    let text = text.trim_start();
    let is_number = |digits: &str| digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.'));
    text.starts_with(FORMULA_STARTS) && !text.strip_prefix('-').is_some_and(is_number)
}

/// Whether an apostrophe keeps a spreadsheet from taking the rest of `text` for a formula or a number.
fn is_marked_as_text(text: &str) -> bool {
    let rest = text.trim_start_matches('\'');
    rest.len() < text.len()
        && rest.starts_with(|c: char| FORMULA_STARTS.contains(&c) || c.is_ascii_digit())
}

/// The digits of a whole number without its leading zeros, as a spreadsheet saves it.
pub(in crate::site) fn without_zeros(text: &str) -> Option<&str> {
    is_digits(text).then(|| text.trim_start_matches('0'))
}

/// Whether `cell` is what a spreadsheet makes of `original` by dropping leading zeros.
pub(in crate::site) fn has_lost_zeros(cell: &str, original: &str) -> bool {
    let number = without_zeros(cell);
    number.is_some() && number == without_zeros(original) && cell.len() < original.len()
}

/// The number `text` with a decimal point, if it has a decimal comma.
pub(in crate::site) fn with_decimal_point(text: &str) -> Option<String> {
    let (whole, fraction) = text.split_once(',')?;
    let is_number = is_digits(whole.trim_start_matches('-')) && is_digits(fraction);
    is_number.then(|| format!("{whole}.{fraction}"))
}

/// The reason why `text` can't be what the author of the file meant, if there is one.
pub(crate) fn damage(text: &str) -> Option<&'static str> {
    if text.contains('\n') {
        Some("has a line break; is a double quote not closed?")
    } else if is_error_value(text) {
        Some("is the error of a formula")
    } else if has_exponent(text) {
        Some("is a number that a spreadsheet has shortened: format the column as text")
    } else {
        None
    }
}

/// Whether `text` is like `#N/A` or `#DIV/0!`, in any language of a spreadsheet.
fn is_error_value(text: &str) -> bool {
    let Some(word) = text.strip_prefix('#') else { return false };
    let is_capitals = word.chars().all(|c| c.is_uppercase() || "/0!?¡¿".contains(c));
    (is_capitals && word.ends_with(['!', '?'])) || matches!(word, "N/A" | "NV" | "N/D" | "N/B")
}

/// Whether `text` is like `4.01E+12`.
fn has_exponent(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.split_once(['E', 'e']) else { return false };
    mantissa.trim_start_matches('-').splitn(2, ['.', ',']).all(is_digits)
        && exponent.strip_prefix(['+', '-']).is_some_and(is_digits)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// The start of a cell, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    let start: String = text.chars().take(MAX_EXCERPT_CHARS).collect();
    let more = if start.len() < text.len() { "…" } else { "" };
    format!("{}{more}", shown(&start))
}
