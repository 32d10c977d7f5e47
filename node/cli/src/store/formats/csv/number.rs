//! Numbers as spreadsheets write them in different countries.

use clap::ValueEnum;

/// The characters besides the point and the comma that group thousands.
const GROUPING: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];

/// The character between the whole part of a number and its fraction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(in crate::store) enum DecimalMark {
    /// As in 1,234.50.
    Point,
    /// As in 1.234,50.
    Comma,
}

impl DecimalMark {
    /// The mark with which alone `text` is a number.
    pub(super) fn shown_by(text: &str) -> Option<Self> {
        match (Self::Point.normalize(text), Self::Comma.normalize(text)) {
            (Some(_), None) => Some(Self::Point),
            (None, Some(_)) => Some(Self::Comma),
            _ => None,
        }
    }

    /// `text` with a decimal point and without grouping, if it is a number with this mark.
    pub(super) fn normalize(self, text: &str) -> Option<String> {
        let (mark, other) = if self == Self::Point { ('.', ',') } else { (',', '.') };
        let sign = if text.starts_with(['-', '−']) { "-" } else { "" };
        let text = text.strip_prefix(['-', '−', '+']).unwrap_or(text);
        let (whole, rest) = text.split_at(text.find([mark, 'e', 'E']).unwrap_or(text.len()));

        let groups: Vec<&str> = whole.split(|c| c == other || GROUPING.contains(&c)).collect();
        let (first, thousands) = groups.split_first()?;
        let is_grouped = (1..=3).contains(&first.len())
            && !first.starts_with('0')
            && thousands.iter().all(|group| group.len() == 3);
        let digits = groups.concat();
        let number = format!("{sign}{digits}{}", rest.replace(mark, "."));
        let is_number = (thousands.is_empty() || is_grouped)
            && digits.bytes().all(|byte| byte.is_ascii_digit())
            && number.parse::<f64>().is_ok();
        is_number.then_some(number)
    }
}

/// Whether `text` is a number that needs no conversion.
pub(super) fn is_plain(text: &str) -> bool {
    DecimalMark::Point.normalize(text).is_some_and(|number| number == text)
}

/// Whether `text` has only digits, and no integer would keep all of them.
pub(super) fn is_code(text: &str) -> bool {
    text.len() > 1
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && (text.starts_with('0') || text.parse::<i64>().is_err())
}
