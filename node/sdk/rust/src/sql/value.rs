//! Values and parameters.

use crate::{Error, Result};

/// The value of a parameter or a column. Decimals, dates, UUIDs and JSON are text.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `NULL`.
    Null,
    /// A boolean.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Real(f64),
    /// A text.
    Text(String),
    /// Bytes.
    Blob(Vec<u8>),
}

/// A type that can be a parameter.
pub trait ToValue {
    /// Converts the parameter.
    fn to_value(&self) -> Result<Value>;
}

macro_rules! to_value {
    ($($source:ty),+: |$value:ident| $converted:expr) => {$(
        impl ToValue for $source {
            fn to_value(&self) -> Result<Value> {
                let $value = self;
                Ok($converted)
            }
        }
    )+};
}

to_value!(Value: |value| value.clone());
to_value!(bool: |value| Value::Boolean(*value));
to_value!(f64: |value| Value::Real(*value));
to_value!(f32: |value| Value::Real(f64::from(*value)));
to_value!(str, String, std::borrow::Cow<'_, str>: |value| Value::Text(value.to_string()));
to_value!([u8], Vec<u8>: |value| Value::Blob(value.to_vec()));
to_value!(i64: |value| Value::Integer(*value));
to_value!(i8, i16, i32, u8, u16, u32: |value| Value::Integer(i64::from(*value)));
to_value!(u64, usize: |value| Value::Integer(i64::try_from(*value).map_err(|_| {
    Error::invalid(format!("{value} is too large for an SQL integer: pass it as text"))
})?));

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Result<Value> {
        self.as_ref().map_or(Ok(Value::Null), T::to_value)
    }
}

impl<T: ToValue + ?Sized> ToValue for &T {
    fn to_value(&self) -> Result<Value> {
        T::to_value(self)
    }
}

/// The parameters of a statement: `()`, a tuple of up to 16 values, an array or a slice.
pub trait Params {
    /// Converts the parameters.
    fn values(self) -> Result<Vec<Value>>;
}

impl<T: ToValue> Params for &[T] {
    fn values(self) -> Result<Vec<Value>> {
        self.iter().map(T::to_value).collect()
    }
}

impl<T: ToValue, const N: usize> Params for [T; N] {
    fn values(self) -> Result<Vec<Value>> {
        self.as_slice().values()
    }
}

macro_rules! tuples {
    (@one $($name:ident)*) => {
        impl<$($name: ToValue),*> Params for ($($name,)*) {
            #[allow(non_snake_case, reason = "each value is named like its type")]
            fn values(self) -> Result<Vec<Value>> {
                let ($($name,)*) = self;
                Ok(vec![$($name.to_value()?),*])
            }
        }
    };
    () => { tuples!(@one); };
    ($first:ident $($rest:ident)*) => {
        tuples!(@one $first $($rest)*);
        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L M N O P);
