//! The values of `wasmcloud:postgres`, which are the same in its versions. A column of another type is returned as text.

use std::str::FromStr;

use wattle_contracts::provider::SqlValue;

use super::connection::BadParameter;
use super::wit::wasmcloud::postgres0_1_1_draft::types::{
    Date, HashableF64, Offset, PgValue, Time, Timestamp, TimestampTz,
};
use super::{dates, literals};

/// The leading bit of a normal float's mantissa.
const IMPLICIT_BIT: u64 = 1 << 52;
/// The bias of a float's exponent, for a mantissa that is an integer.
const BIAS: i16 = 1075;
/// The exponent bits of infinity and NaN.
const NOT_FINITE: i16 = 0x7ff;

pub(super) fn parameter(value: PgValue) -> Result<SqlValue, BadParameter> {
    use PgValue as V;
    use SqlValue::{Integer, Text};
    Ok(match value {
        V::Null => SqlValue::Null,
        V::Bool(value) | V::Boolean(value) => SqlValue::Boolean(value),
        V::BigInt(value) | V::Int8(value) | V::BigSerial(value) | V::Serial8(value) => {
            Integer(value)
        }
        V::Integer(value) | V::Int(value) | V::Int4(value) => Integer(value.into()),
        V::Serial(value) | V::Serial4(value) => Integer(value.into()),
        V::SmallInt(value) | V::Int2(value) | V::SmallSerial(value) | V::Serial2(value) => {
            Integer(value.into())
        }
        V::Double(parts) | V::Float8(parts) | V::Real(parts) | V::Float4(parts) => {
            SqlValue::Real(join_float(parts))
        }
        V::Bytea(bytes) => SqlValue::Blob(bytes),
        V::Char((_, bytes)) | V::Varchar((_, bytes)) => {
            Text(String::from_utf8(bytes).map_err(|_| BadParameter::NotUtf8("char or varchar"))?)
        }
        V::Numeric(text)
        | V::Decimal(text)
        | V::Money(text)
        | V::Cidr(text)
        | V::Inet(text)
        | V::Json(text)
        | V::Jsonb(text)
        | V::Name(text)
        | V::Text(text)
        | V::Xml(text)
        | V::TsQuery(text)
        | V::Uuid(text) => Text(text),
        V::Date(date) => Text(write_date(date, "")),
        V::Time(time) => Text(write_time(time)?),
        V::Timestamp(Timestamp { date, time }) => {
            Text(write_date(date, &format!("T{}", write_time(time)?)))
        }
        V::TimestampTz(TimestampTz { timestamp: Timestamp { date, time }, offset }) => {
            Text(write_date(date, &format!("T{}{}", write_time(time)?, write_offset(offset))))
        }
        V::BoolArray(all) => write_array(all, V::Bool)?,
        V::Int2Array(all) => write_array(all, V::Int2)?,
        V::Int4Array(all) => write_array(all, V::Int4)?,
        V::Int8Array(all) => write_array(all, V::Int8)?,
        V::Float4Array(all) | V::Float8Array(all) => write_array(all, V::Float8)?,
        V::CharArray(all) => write_array(all, V::Char)?,
        V::VarcharArray(all) => write_array(all, V::Varchar)?,
        V::DateArray(all) => write_array(all, V::Date)?,
        V::TimeArray(all) => write_array(all, V::Time)?,
        V::TimestampArray(all) => write_array(all, V::Timestamp)?,
        V::TimestampTzArray(all) => write_array(all, V::TimestampTz)?,
        V::NumericArray(all)
        | V::MoneyArray(all)
        | V::CidrArray(all)
        | V::InetArray(all)
        | V::JsonArray(all)
        | V::JsonbArray(all)
        | V::NameArray(all)
        | V::TextArray(all)
        | V::XmlArray(all)
        | V::UuidArray(all) => write_array(all, V::Text)?,
        _ => return Err(BadParameter::Unsupported),
    })
}

/// Converts a value in a column of the type that PostgreSQL calls `column`.
pub(super) fn value(column: &str, found: SqlValue) -> PgValue {
    use PgValue as V;
    match (found, column) {
        (SqlValue::Null, _) => V::Null,
        (SqlValue::Boolean(value), _) => V::Bool(value),
        (SqlValue::Integer(value), "int2") => value.try_into().map_or(V::Int8(value), V::Int2),
        (SqlValue::Integer(value), "int4") => value.try_into().map_or(V::Int8(value), V::Int4),
        (SqlValue::Integer(value), _) => V::Int8(value),
        (SqlValue::Real(value), "float4") => V::Float4(split_float(value)),
        (SqlValue::Real(value), _) => V::Float8(split_float(value)),
        (SqlValue::Blob(bytes), _) => V::Bytea(bytes),
        (SqlValue::Text(text), "numeric") => V::Numeric(text),
        (SqlValue::Text(text), "varchar") => V::Varchar((None, text.into_bytes())),
        (SqlValue::Text(text), "name") => V::Name(text),
        (SqlValue::Text(text), "json") => V::Json(text),
        (SqlValue::Text(text), "jsonb") => V::Jsonb(text),
        (SqlValue::Text(text), "uuid") => V::Uuid(text),
        (SqlValue::Text(text), "xml") => V::Xml(text),
        (SqlValue::Text(text), _) => read(column, &text).unwrap_or(V::Text(text)),
    }
}

fn read(column: &str, text: &str) -> Option<PgValue> {
    use PgValue as V;
    let floats = || read_array(text, |value| Some(split_float(value)));
    Some(match column {
        "date" => V::Date(date(dates::read_date(text)?)),
        "time" => V::Time(time(dates::read_time(text)?)),
        "timestamp" => V::Timestamp(read_timestamp(text)?),
        "timestamptz" => V::TimestampTz(TimestampTz {
            timestamp: read_timestamp(text)?,
            offset: Offset::EasternHemisphereSecs(0),
        }),
        "_bool" => V::BoolArray(read_array(text, |letter: char| Some(letter == 't'))?),
        "_int2" => V::Int2Array(read_array(text, Some)?),
        "_int4" => V::Int4Array(read_array(text, Some)?),
        "_int8" => V::Int8Array(read_array(text, Some)?),
        "_float4" => V::Float4Array(floats()?),
        "_float8" => V::Float8Array(floats()?),
        "_numeric" => V::NumericArray(read_array(text, Some)?),
        "_text" => V::TextArray(read_array(text, Some)?),
        "_varchar" => {
            V::VarcharArray(read_array(text, |one: String| Some((None, one.into_bytes())))?)
        }
        "_name" => V::NameArray(read_array(text, Some)?),
        "_json" => V::JsonArray(read_array(text, Some)?),
        "_jsonb" => V::JsonbArray(read_array(text, Some)?),
        "_uuid" => V::UuidArray(read_array(text, Some)?),
        "_xml" => V::XmlArray(read_array(text, Some)?),
        "_date" => V::DateArray(read_array(text, |one: String| dates::read_date(&one).map(date))?),
        "_time" => V::TimeArray(read_array(text, |one: String| dates::read_time(&one).map(time))?),
        "_timestamp" => V::TimestampArray(read_array(text, |one: String| read_timestamp(&one))?),
        _ => return None,
    })
}

/// Returns `None` if an element is null, which wasmCloud's arrays can't hold.
fn read_array<T: FromStr, U>(text: &str, convert: fn(T) -> Option<U>) -> Option<Vec<U>> {
    literals::read_array(text)?.into_iter().map(|element| convert(element?)).collect()
}

fn write_array<T>(all: Vec<T>, case: fn(T) -> PgValue) -> Result<SqlValue, BadParameter> {
    let write = |element| match parameter(case(element))? {
        SqlValue::Boolean(value) => Ok(value.to_string()),
        SqlValue::Integer(value) => Ok(value.to_string()),
        SqlValue::Real(value) => Ok(format!("{value:?}")),
        SqlValue::Text(text) => Ok(literals::quoted(text)),
        SqlValue::Null | SqlValue::Blob(_) => Err(BadParameter::Unsupported),
    };
    let mut failure = None;
    let elements =
        all.into_iter().map_while(|element| write(element).map_err(|why| failure = Some(why)).ok());
    let text = literals::write_array(elements.map(Some));
    failure.map_or(Ok(SqlValue::Text(text)), Err)
}

fn date((year, month, day): dates::Date) -> Date {
    Date::Ymd((year, month.into(), day.into()))
}

fn time((hour, min, sec, nanos): dates::Time) -> Time {
    Time { hour: hour.into(), min: min.into(), sec: sec.into(), micro: nanos / 1000 }
}

fn read_timestamp(text: &str) -> Option<Timestamp> {
    dates::read_datetime(text).map(|(day, clock)| Timestamp { date: date(day), time: time(clock) })
}

fn write_date(date: Date, rest: &str) -> String {
    match date {
        Date::PositiveInfinity => "infinity".into(),
        Date::NegativeInfinity => "-infinity".into(),
        Date::Ymd(date) => dates::write_date(date, rest),
    }
}

fn write_time(Time { hour, min, sec, micro }: Time) -> Result<String, BadParameter> {
    dates::write_time((hour, min, sec, micro.saturating_mul(1000)))
}

fn write_offset(offset: Offset) -> String {
    let east = match offset {
        Offset::EasternHemisphereSecs(seconds) => i64::from(seconds),
        Offset::WesternHemisphereSecs(seconds) => -i64::from(seconds),
    };
    let (sign, seconds) = (if east < 0 { '-' } else { '+' }, east.abs());
    format!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// The mantissa, exponent and sign of a float.
fn split_float(value: f64) -> HashableF64 {
    let (exponent, fraction) =
        ((value.to_bits() >> 52) as i16 & NOT_FINITE, value.to_bits() % IMPLICIT_BIT);
    let mantissa = if exponent == 0 { fraction << 1 } else { fraction | IMPLICIT_BIT };
    (mantissa, exponent - BIAS, if value.is_sign_negative() { -1 } else { 1 })
}

fn join_float((mantissa, exponent, sign): HashableF64) -> f64 {
    if exponent == NOT_FINITE - BIAS && mantissa > IMPLICIT_BIT {
        return f64::NAN;
    }
    // In two steps, since the smallest powers of two are not floats.
    let exponent = i32::from(exponent).clamp(-2000, 2000);
    let value = mantissa as f64 * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2);
    value.copysign(sign.into())
}
