//! Rust types that represent component types, so that bulk data is copied in one piece.
//!
//! A [`wasmtime::component::Val`] holds a `list<u8>` as one 32-byte value per byte. Statically
//! known signatures use types like `Vec<u8>` instead, with the same encoding.

use wasmtime::component::{ComponentNamedList, ComponentType, Lift, Lower};

use super::decode::{ValueReader, narrow};
use super::{DecodeError, Shape, encode};

/// A statically known value type. `()` means no value, as in a result without a payload.
pub(crate) trait Plain: ComponentType + Lift + Lower + Send + Sync + 'static {
    /// The equivalent shape in the dynamic encoding.
    fn shape() -> Option<Shape>;
    /// Appends the value as [`Shape::encode`] would.
    fn encode(&self, bytes: &mut Vec<u8>);
    /// Reads a value as the shape's reader would.
    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError>;
}

/// The parameters or the results of a function.
pub(crate) trait PlainList:
    ComponentNamedList + Lift + Lower + Send + Sync + 'static
{
    /// One shape for each.
    fn shapes() -> Vec<Shape>;
    /// Appends them one after the other.
    fn encode(&self, bytes: &mut Vec<u8>);
    /// Reads them one after the other.
    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError>;
}

impl Plain for () {
    fn shape() -> Option<Shape> {
        None
    }

    fn encode(&self, _bytes: &mut Vec<u8>) {}

    fn decode(_reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        Ok(())
    }
}

impl Plain for Vec<u8> {
    fn shape() -> Option<Shape> {
        Some(Shape::Bytes)
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.reserve(self.len() + encode::MAX_LENGTH);
        encode::length(self.len(), bytes);
        bytes.extend_from_slice(self);
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        Ok(reader.length_prefixed()?.to_vec())
    }
}

impl Plain for String {
    fn shape() -> Option<Shape> {
        Some(Shape::String)
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.reserve(self.len() + encode::MAX_LENGTH);
        encode::length(self.len(), bytes);
        bytes.extend_from_slice(self.as_bytes());
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        Ok(reader.text()?.to_owned())
    }
}

impl Plain for u32 {
    fn shape() -> Option<Shape> {
        Some(Shape::U32)
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        encode::unsigned(u64::from(*self), bytes);
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        narrow(reader.unsigned()?)
    }
}

impl Plain for f32 {
    fn shape() -> Option<Shape> {
        Some(Shape::Float32)
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_le_bytes());
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::from_le_bytes(reader.array()?))
    }
}

/// An element type of lists that are encoded element by element. Byte lists are copied in one piece instead.
pub(crate) trait Element: Plain {}

impl Element for f32 {}
impl Element for String {}
impl<T: Element> Element for Vec<T> {}

impl<T: Element> Plain for Vec<T> {
    fn shape() -> Option<Shape> {
        T::shape().map(|element| Shape::List(Box::new(element)))
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        encode::length(self.len(), bytes);
        self.iter().for_each(|value| value.encode(bytes));
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        let count = reader.count(1)?;
        (0..count).map(|_| T::decode(reader)).collect()
    }
}

impl<T: Plain> Plain for Option<T> {
    fn shape() -> Option<Shape> {
        T::shape().map(|inner| Shape::Option(Box::new(inner)))
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.push(u8::from(self.is_some()));
        if let Some(value) = self {
            value.encode(bytes);
        }
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        if reader.flag()? { T::decode(reader).map(Some) } else { Ok(None) }
    }
}

impl<T: Plain, E: Plain> Plain for Result<T, E> {
    fn shape() -> Option<Shape> {
        Some(Shape::Result(Box::new((T::shape(), E::shape()))))
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.push(u8::from(self.is_err()));
        match self {
            Ok(value) => value.encode(bytes),
            Err(error) => error.encode(bytes),
        }
    }

    fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
        if reader.flag()? { E::decode(reader).map(Err) } else { T::decode(reader).map(Ok) }
    }
}

macro_rules! plain_list {
    ($($member:ident)*) => {
        #[allow(non_snake_case, reason = "a macro names the members after their types")]
        #[allow(unused_variables, reason = "the empty list uses none")]
        impl<$($member: Plain),*> PlainList for ($($member,)*) {
            fn shapes() -> Vec<Shape> {
                let shapes: Vec<Option<Shape>> = vec![$($member::shape()),*];
                shapes.into_iter().flatten().collect()
            }

            fn encode(&self, bytes: &mut Vec<u8>) {
                let ($($member,)*) = self;
                $($member.encode(bytes);)*
            }

            fn decode(reader: &mut ValueReader<'_>) -> Result<Self, DecodeError> {
                Ok(($($member::decode(reader)?,)*))
            }
        }
    };
}

plain_list!();
plain_list!(A);
plain_list!(A B);
plain_list!(A B C);
plain_list!(A B C D);
