//! Arrays, ranges and intervals in PostgreSQL's text format.

use std::str::FromStr;

/// A bound of a range, and whether it is inclusive; `None` if there is none.
pub(super) type Bound<T> = Option<(T, bool)>;

/// Quotes an element of an array or a bound of a range.
pub(super) fn quoted(text: impl AsRef<str>) -> String {
    format!("\"{}\"", text.as_ref().replace('\\', "\\\\").replace('"', "\\\""))
}

/// The elements are numbers, or [`quoted`].
pub(super) fn write_array(elements: impl IntoIterator<Item = Option<String>>) -> String {
    let mut text = String::from("{");
    for (index, element) in elements.into_iter().enumerate() {
        text.extend([if index > 0 { "," } else { "" }, element.as_deref().unwrap_or("NULL")]);
    }
    text + "}"
}

/// Returns `None` unless the array has one dimension, and each element is a `T`.
pub(super) fn read_array<T: FromStr>(text: &str) -> Option<Vec<Option<T>>> {
    // An array that does not start at index 1 has a prefix such as `[0:2]=`.
    let text = if text.starts_with('[') { text.split_once('=')?.1 } else { text };
    let mut rest = text.strip_prefix('{')?.strip_suffix('}')?;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if !elements.is_empty() {
            rest = rest.strip_prefix(',')?;
        }
        if let Some(inner) = rest.strip_prefix('"') {
            let (element, after) = unquote(inner)?;
            elements.push(Some(element.parse().ok()?));
            rest = after;
        } else {
            let (element, after) = rest.split_at(rest.find([',', '{', '}']).unwrap_or(rest.len()));
            elements.push(if element == "NULL" { None } else { Some(element.parse().ok()?) });
            rest = after;
        }
    }
    Some(elements)
}

/// The text up to the closing quote, and the rest after it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut element, mut rest) = (String::new(), text.chars());
    loop {
        element.push(match rest.next()? {
            '"' => return Some((element, rest.as_str())),
            '\\' => rest.next()?,
            other => other,
        });
    }
}

/// The bounds are numbers, or [`quoted`].
pub(super) fn write_range(bounds: [Bound<String>; 2]) -> String {
    let [(lower, has_lower), (upper, has_upper)] = bounds.map(Option::unwrap_or_default);
    let (open, close) = (if has_lower { '[' } else { '(' }, if has_upper { ']' } else { ')' });
    format!("{open}{lower},{upper}{close}")
}

/// Reads a range of numbers. The empty range is `[0,0)`, since one without bounds contains everything.
pub(super) fn read_range<T: FromStr>(text: &str) -> Option<[Bound<T>; 2]> {
    let text = if text == "empty" { "[0,0)" } else { text };
    let (lower, upper) =
        text.strip_prefix(['[', '('])?.strip_suffix([']', ')'])?.split_once(',')?;
    let bound = |number: &str, is_inclusive| match number {
        "" => Some(None),
        _ => Some(Some((number.trim_matches('"').parse().ok()?, is_inclusive))),
    };
    Some([bound(lower, text.starts_with('['))?, bound(upper, text.ends_with(']'))?])
}

/// Each part has its sign: a server may apply a leading minus to all parts without one.
pub(super) fn write_interval(months: i32, days: i32, micros: i64) -> String {
    format!("{months:+} months {days:+} days {micros:+} microseconds")
}

/// The months, days and microseconds of an interval in the default style: `1 year 2 mons -3 days +04:05:06.7`.
pub(super) fn read_interval(text: &str) -> Option<(i32, i32, i64)> {
    let (mut months, mut days, mut micros) = (0_i32, 0, 0);
    let mut words = text.split(' ');
    while let Some(number) = words.next() {
        match words.next().map(|unit| unit.trim_end_matches('s')) {
            Some("year") => months = number.parse::<i32>().ok()?.checked_mul(12)?,
            Some("mon" | "month") => months = months.checked_add(number.parse().ok()?)?,
            Some("day") => days = number.parse().ok()?,
            Some("microsecond") => micros = number.parse().ok()?,
            None if number.contains(':') => {
                micros =
                    number.parse::<jiff::SignedDuration>().ok()?.as_micros().try_into().ok()?;
            }
            _ => return None,
        }
    }
    Some((months, days, micros))
}
