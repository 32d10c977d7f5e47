//! The values of `spin:postgres@4`. A value has the type of its column if it fits, and otherwise that of `wattle:sql`.

use std::str::FromStr;

use wattle_contracts::provider::{SqlRows, SqlValue};

use super::connection::BadParameter;
use super::dates::{read_date, read_datetime, read_time, write_date, write_time, write_unix_time};
use super::literals::{self, quoted, read_array, read_interval, write_interval};
use super::postgres::Parameter;
use super::wit::spin::postgres4_1_0::postgres::{
    Column, DbDataType, DbValue, Error, Interval, ParameterValue, RangeBoundKind, RowSet,
};

type Range<T> = (Option<(T, RangeBoundKind)>, Option<(T, RangeBoundKind)>);

impl Parameter for ParameterValue {
    type RowSet = RowSet;
    type Error = Error;

    fn convert(self) -> Result<SqlValue, BadParameter> {
        use SqlValue::Text;
        Ok(match self {
            Self::DbNull => SqlValue::Null,
            Self::Boolean(value) => SqlValue::Boolean(value),
            Self::Int8(value) => SqlValue::Integer(value.into()),
            Self::Int16(value) => SqlValue::Integer(value.into()),
            Self::Int32(value) => SqlValue::Integer(value.into()),
            Self::Int64(value) => SqlValue::Integer(value),
            Self::Floating32(value) => SqlValue::Real(value.into()),
            Self::Floating64(value) => SqlValue::Real(value),
            Self::Binary(value) => SqlValue::Blob(value),
            Self::Str(text) | Self::Uuid(text) | Self::Decimal(text) => Text(text),
            Self::Jsonb(bytes) => {
                Text(String::from_utf8(bytes).map_err(|_| BadParameter::NotUtf8("jsonb"))?)
            }
            Self::Date(date) => Text(write_date(date, "")),
            Self::Time(time) => Text(write_time(time)?),
            Self::Datetime((year, month, day, hour, minute, second, nanos)) => {
                let time = write_time((hour, minute, second, nanos))?;
                Text(write_date((year, month, day), &format!("T{time}Z")))
            }
            Self::Timestamp(seconds) => Text(write_unix_time(seconds)?),
            Self::RangeInt32(range) => write_range(range, |number| number.to_string()),
            Self::RangeInt64(range) => write_range(range, |number| number.to_string()),
            Self::RangeDecimal(range) => write_range(range, quoted),
            Self::ArrayInt32(array) => write_array(array, |number| number.to_string()),
            Self::ArrayInt64(array) => write_array(array, |number| number.to_string()),
            Self::ArrayDecimal(array) | Self::ArrayStr(array) => write_array(array, quoted),
            Self::Interval(Interval { months, days, micros }) => {
                Text(write_interval(months, days, micros))
            }
        })
    }
}

impl From<SqlRows> for RowSet {
    fn from(found: SqlRows) -> Self {
        let rows = found.rows.into_iter().map(|values| row(&found.types, values)).collect();
        Self { columns: columns(found.columns, &found.types), rows }
    }
}

pub(super) fn columns(names: Vec<String>, types: &[String]) -> Vec<Column> {
    let described = names.into_iter().zip(types);
    described
        .map(|(name, of)| Column {
            name,
            data_type: data_type(of).unwrap_or_else(|| DbDataType::Other(of.clone())),
        })
        .collect()
}

pub(super) fn row(types: &[String], values: Vec<SqlValue>) -> Vec<DbValue> {
    types.iter().zip(values).map(|(of, found)| value(data_type(of).as_ref(), found)).collect()
}

/// The type that PostgreSQL calls `name`, if Spin has it.
pub(super) fn data_type(name: &str) -> Option<DbDataType> {
    Some(match name {
        "bool" => DbDataType::Boolean,
        "int2" => DbDataType::Int16,
        "int4" => DbDataType::Int32,
        "int8" => DbDataType::Int64,
        "float4" => DbDataType::Floating32,
        "float8" => DbDataType::Floating64,
        "text" | "varchar" | "bpchar" => DbDataType::Str,
        "bytea" => DbDataType::Binary,
        "date" => DbDataType::Date,
        "time" => DbDataType::Time,
        "timestamp" | "timestamptz" => DbDataType::Datetime,
        "uuid" => DbDataType::Uuid,
        "jsonb" => DbDataType::Jsonb,
        "numeric" => DbDataType::Decimal,
        "int4range" => DbDataType::RangeInt32,
        "int8range" => DbDataType::RangeInt64,
        "numrange" => DbDataType::RangeDecimal,
        "_int4" => DbDataType::ArrayInt32,
        "_int8" => DbDataType::ArrayInt64,
        "_numeric" => DbDataType::ArrayDecimal,
        "_text" | "_varchar" | "_bpchar" => DbDataType::ArrayStr,
        "interval" => DbDataType::Interval,
        _ => return None,
    })
}

pub(super) fn value(column: Option<&DbDataType>, found: SqlValue) -> DbValue {
    use DbDataType as Type;
    match (found, column) {
        (SqlValue::Null, _) => DbValue::DbNull,
        (SqlValue::Boolean(value), _) => DbValue::Boolean(value),
        (SqlValue::Integer(value), Some(Type::Int16)) => {
            value.try_into().map_or(DbValue::Int64(value), DbValue::Int16)
        }
        (SqlValue::Integer(value), Some(Type::Int32)) => {
            value.try_into().map_or(DbValue::Int64(value), DbValue::Int32)
        }
        (SqlValue::Integer(value), _) => DbValue::Int64(value),
        (SqlValue::Real(value), Some(Type::Floating32)) => DbValue::Floating32(value as f32),
        (SqlValue::Real(value), _) => DbValue::Floating64(value),
        (SqlValue::Blob(value), _) => DbValue::Binary(value),
        (SqlValue::Text(text), Some(Type::Uuid)) => DbValue::Uuid(text),
        (SqlValue::Text(text), Some(Type::Jsonb)) => DbValue::Jsonb(text.into_bytes()),
        (SqlValue::Text(text), Some(Type::Decimal)) => DbValue::Decimal(text),
        (SqlValue::Text(text), _) => {
            column.and_then(|column| read(column, &text)).unwrap_or(DbValue::Str(text))
        }
    }
}

fn read(column: &DbDataType, text: &str) -> Option<DbValue> {
    Some(match column {
        DbDataType::Datetime => {
            let ((year, month, day), (hour, minute, second, nanos)) = read_datetime(text)?;
            DbValue::Datetime((year, month, day, hour, minute, second, nanos))
        }
        DbDataType::Date => DbValue::Date(read_date(text)?),
        DbDataType::Time => DbValue::Time(read_time(text)?),
        DbDataType::RangeInt32 => DbValue::RangeInt32(read_range(text)?),
        DbDataType::RangeInt64 => DbValue::RangeInt64(read_range(text)?),
        DbDataType::RangeDecimal => DbValue::RangeDecimal(read_range(text)?),
        DbDataType::ArrayInt32 => DbValue::ArrayInt32(read_array(text)?),
        DbDataType::ArrayInt64 => DbValue::ArrayInt64(read_array(text)?),
        DbDataType::ArrayDecimal => DbValue::ArrayDecimal(read_array(text)?),
        DbDataType::ArrayStr => DbValue::ArrayStr(read_array(text)?),
        DbDataType::Interval => {
            let (months, days, micros) = read_interval(text)?;
            DbValue::Interval(Interval { micros, days, months })
        }
        _ => return None,
    })
}

fn write_array<T>(array: Vec<Option<T>>, write: fn(T) -> String) -> SqlValue {
    SqlValue::Text(literals::write_array(array.into_iter().map(|element| element.map(write))))
}

fn write_range<T>((lower, upper): Range<T>, write: fn(T) -> String) -> SqlValue {
    let convert = |(value, kind)| (write(value), kind == RangeBoundKind::Inclusive);
    SqlValue::Text(literals::write_range([lower.map(convert), upper.map(convert)]))
}

fn read_range<T: FromStr>(text: &str) -> Option<Range<T>> {
    use RangeBoundKind::{Exclusive, Inclusive};
    let convert = |(value, is_inclusive)| (value, if is_inclusive { Inclusive } else { Exclusive });
    let [lower, upper] = literals::read_range::<T>(text)?;
    Some((lower.map(convert), upper.map(convert)))
}
