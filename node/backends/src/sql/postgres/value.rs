//! Conversion between the contract's values and PostgreSQL's text format.
//!
//! The server prints every result, so a type without a counterpart in the contract needs no code here.

use std::fmt::Write as _;
use std::io;

use bytes::{BufMut as _, BytesMut};
use postgres_protocol::{IsNull, Oid};
use time::Month;
use tokio_postgres::types::Type;
use wattle_contracts::provider::SqlValue;

use crate::postgres::wire::{Format, Parameter};

const SECONDS_PER_DAY: i32 = 86_400;

impl Parameter for SqlValue {
    fn format(&self) -> Format {
        if matches!(self, Self::Boolean(_) | Self::Blob(_)) { Format::Binary } else { Format::Text }
    }

    fn write(&self, out: &mut BytesMut) -> io::Result<IsNull> {
        match self {
            Self::Null => return Ok(IsNull::Yes),
            Self::Boolean(value) => out.put_u8(u8::from(*value)),
            Self::Integer(value) => write!(out, "{value}").map_err(io::Error::other)?,
            Self::Real(value) => write!(out, "{value}").map_err(io::Error::other)?,
            Self::Text(value) => out.put_slice(value.as_bytes()),
            Self::Blob(value) => out.put_slice(value),
        }
        Ok(IsNull::No)
    }
}

/// Converts a value of the type `oid`. For a domain, the server reports the base type.
pub(super) fn decode(oid: Oid, printed: Option<&[u8]>) -> Option<SqlValue> {
    let Some(printed) = printed else { return Some(SqlValue::Null) };
    let text = str::from_utf8(printed).ok()?;
    let as_printed = || text.to_owned();
    Some(match Type::from_oid(oid).unwrap_or(Type::TEXT) {
        Type::BOOL => SqlValue::Boolean(text == "t"),
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => SqlValue::Integer(text.parse().ok()?),
        Type::FLOAT4 | Type::FLOAT8 => SqlValue::Real(text.parse().ok()?),
        Type::BYTEA => SqlValue::Blob(bytes(printed)?),
        Type::VOID => SqlValue::Null,
        Type::TIMESTAMP if text.get(4..5) == Some("-") || text.get(5..6) == Some("-") => {
            SqlValue::Text(text.replacen(' ', "T", 1))
        }
        Type::TIMESTAMPTZ => SqlValue::Text(in_utc(text).unwrap_or_else(as_printed)),
        _ => SqlValue::Text(as_printed()),
    })
}

/// Decodes either format of `bytea_output`.
fn bytes(mut printed: &[u8]) -> Option<Vec<u8>> {
    let number = |digits: &[u8], radix: u32| {
        let add = |sum: u32, digit: &u8| Some(sum * radix + char::from(*digit).to_digit(radix)?);
        u8::try_from(digits.iter().try_fold(0, add)?).ok()
    };
    if let Some(digits) = printed.strip_prefix(b"\\x") {
        return digits.chunks(2).map(|pair| number(pair, 16)).collect();
    }
    let mut bytes = Vec::new();
    loop {
        let (byte, rest) = match printed {
            [] => return Some(bytes),
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', rest @ ..] => (number(rest.get(..3)?, 8)?, rest.get(3..)?),
            [byte, rest @ ..] => (*byte, rest),
        };
        bytes.push(byte);
        printed = rest;
    }
}

/// Converts `2026-03-01 13:00:00.5+01` to `2026-03-01T12:00:00.5Z`. An infinite timestamp gives `None`.
fn in_utc(printed: &str) -> Option<String> {
    let without_era = printed.strip_suffix(" BC");
    let (date, time) = without_era.unwrap_or(printed).split_once(' ')?;
    let (time, offset) = time.split_at(time.find(['+', '-'])?);
    let (time, fraction) = time.split_at(time.find('.').unwrap_or(time.len()));
    let (sign, offset) = offset.split_at(1);
    let second = seconds(time)? + if sign == "-" { seconds(offset)? } else { -seconds(offset)? };

    let mut parts = date.splitn(3, '-');
    let year = i32::try_from(parts.next()?.parse::<u32>().ok()?).ok()?;
    let mut year = if without_era.is_some() { 1 - year } else { year };
    let mut month = Month::try_from(parts.next()?.parse::<u8>().ok()?).ok()?;
    let mut day = i32::from(parts.next()?.parse::<u8>().ok()?) + second.div_euclid(SECONDS_PER_DAY);
    // An offset is at most a week.
    if day < 1 {
        month = month.previous();
        year -= i32::from(month == Month::December);
        day += i32::from(month.length(year));
    } else if day > month.length(year).into() {
        day -= i32::from(month.length(year));
        month = month.next();
        year = year.checked_add((month == Month::January).into())?;
    }

    let (year, era) = if year < 1 { (1_i32.checked_sub(year)?, " BC") } else { (year, "") };
    let (month, second) = (u8::from(month), second.rem_euclid(SECONDS_PER_DAY));
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    Some(format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z{era}"))
}

/// Parses `HH`, `HH:MM` or `HH:MM:SS`.
fn seconds(time: &str) -> Option<i32> {
    let parts = time.split(':').zip([3600, 60, 1]);
    parts.map(|(part, unit)| Some(i32::from(part.parse::<u8>().ok()?) * unit)).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_timestamp_is_moved_to_utc_across_days_years_and_eras() {
        for (printed, expected) in [
            ("2026-03-01 13:00:00.5+01", "2026-03-01T12:00:00.5Z"),
            ("2024-03-01 02:00:00+05:30", "2024-02-29T20:30:00Z"),
            ("2025-12-31 20:00:00-08", "2026-01-01T04:00:00Z"),
            ("10000-01-01 00:59:59+01", "9999-12-31T23:59:59Z"),
            ("0001-12-31 19:03:58-04:56:02 BC", "0001-01-01T00:00:00Z"),
            ("0044-03-15 12:00:00+00 BC", "0044-03-15T12:00:00Z BC"),
        ] {
            assert_eq!(in_utc(printed).as_deref(), Some(expected));
        }
        assert_eq!(in_utc("-infinity"), None);
    }

    proptest! {
        #[test]
        fn both_formats_of_bytea_give_the_bytes(blob: Vec<u8>) {
            let hex: String = blob.iter().map(|byte| format!("{byte:02x}")).collect();
            let escaped: String = blob.iter().map(|byte| match byte {
                b'\\' => "\\\\".to_owned(),
                b' '..=b'~' => char::from(*byte).to_string(),
                _ => format!("\\{byte:03o}"),
            }).collect();
            prop_assert_eq!(bytes(format!("\\x{hex}").as_bytes()), Some(blob.clone()));
            prop_assert_eq!(bytes(escaped.as_bytes()), Some(blob));
        }

        #[test]
        fn any_text_passes_as_a_timestamp(
            text in r"[0-9]{1,10}-[0-9]{1,2}-[0-9]{1,3} [0-9:.]{0,9}[-+][0-9:]{0,6}( BC)?|.{0,20}",
        ) {
            for kind in [Type::TIMESTAMP, Type::TIMESTAMPTZ] {
                let decoded = decode(kind.oid(), Some(text.as_bytes()));
                prop_assert!(matches!(decoded, Some(SqlValue::Text(_))));
            }
            prop_assert!(bytes(text.as_bytes()).is_none_or(|bytes| bytes.len() <= text.len()));
        }
    }
}
