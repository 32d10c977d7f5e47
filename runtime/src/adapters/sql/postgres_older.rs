//! The values of Spin's PostgreSQL interfaces before version 4. A type that they lack is returned as text.

use wattle_contracts::provider::{SqlRows, SqlValue};

use super::connection::BadParameter;
use super::postgres::Parameter;
use super::postgres_values::{data_type, value};
use super::wit::fermyon::spin2_0_0::rdbms_types as v2;
use super::wit::spin::postgres3_0_0::postgres as v3;
use super::wit::spin::postgres4_1_0::postgres as v4;

impl Parameter for v2::ParameterValue {
    type RowSet = v2::RowSet;
    type Error = v2::Error;

    fn convert(self) -> Result<SqlValue, BadParameter> {
        Ok(match self {
            Self::DbNull => SqlValue::Null,
            Self::Boolean(value) => SqlValue::Boolean(value),
            Self::Int8(value) => SqlValue::Integer(value.into()),
            Self::Int16(value) => SqlValue::Integer(value.into()),
            Self::Int32(value) => SqlValue::Integer(value.into()),
            Self::Uint8(value) => SqlValue::Integer(value.into()),
            Self::Uint16(value) => SqlValue::Integer(value.into()),
            Self::Uint32(value) => SqlValue::Integer(value.into()),
            Self::Int64(value) => SqlValue::Integer(value),
            Self::Floating32(value) => SqlValue::Real(value.into()),
            Self::Floating64(value) => SqlValue::Real(value),
            Self::Binary(value) => SqlValue::Blob(value),
            Self::Uint64(value) => {
                SqlValue::Integer(value.try_into().map_err(|_| BadParameter::Integer)?)
            }
            Self::Str(text) => SqlValue::Text(text),
        })
    }
}

impl Parameter for v3::ParameterValue {
    type RowSet = v3::RowSet;
    /// Version 3 has the same cases.
    type Error = v2::Error;

    fn convert(self) -> Result<SqlValue, BadParameter> {
        let newer = match self {
            Self::DbNull => v4::ParameterValue::DbNull,
            Self::Boolean(value) => v4::ParameterValue::Boolean(value),
            Self::Int8(value) => v4::ParameterValue::Int8(value),
            Self::Int16(value) => v4::ParameterValue::Int16(value),
            Self::Int32(value) => v4::ParameterValue::Int32(value),
            Self::Int64(value) => v4::ParameterValue::Int64(value),
            Self::Floating32(value) => v4::ParameterValue::Floating32(value),
            Self::Floating64(value) => v4::ParameterValue::Floating64(value),
            Self::Str(value) => v4::ParameterValue::Str(value),
            Self::Binary(value) => v4::ParameterValue::Binary(value),
            Self::Date(value) => v4::ParameterValue::Date(value),
            Self::Time(value) => v4::ParameterValue::Time(value),
            Self::Datetime(value) => v4::ParameterValue::Datetime(value),
            Self::Timestamp(value) => v4::ParameterValue::Timestamp(value),
        };
        newer.convert()
    }
}

/// Converts rows for a version that has these of the types of version 4.
macro_rules! row_set {
    ($version:ident: $($type:ident)*) => {
        impl From<SqlRows> for $version::RowSet {
            fn from(found: SqlRows) -> Self {
                let describe = |(name, of): (String, &String)| {
                    let (data_type, newer) = match data_type(of) {
                        $(newer @ Some(v4::DbDataType::$type) => ($version::DbDataType::$type, newer),)*
                        _ => ($version::DbDataType::Other, None),
                    };
                    ($version::Column { name, data_type }, newer)
                };
                let (columns, types): (_, Vec<_>) =
                    found.columns.into_iter().zip(&found.types).map(describe).unzip();
                let convert = |(found, of): (_, &Option<_>)| match value(of.as_ref(), found) {
                    $(v4::DbValue::$type(value) => $version::DbValue::$type(value),)*
                    v4::DbValue::DbNull => $version::DbValue::DbNull,
                    _ => $version::DbValue::Unsupported,
                };
                let row = |row: Vec<SqlValue>| row.into_iter().zip(&types).map(convert).collect();
                Self { columns, rows: found.rows.into_iter().map(row).collect() }
            }
        }
    };
}

row_set!(v2: Boolean Int16 Int32 Int64 Floating32 Floating64 Str Binary);
row_set!(v3: Boolean Int16 Int32 Int64 Floating32 Floating64 Str Binary Date Time Datetime);
