//! Type-driven encoding and decoding of component values.
//!
//! Both sides of a call know its types, so the bytes carry no type information: a number is just
//! its value, and a record is its fields in order. A [`FunctionSignature`] is derived once from a
//! function's type, and used for each call. The encoded arguments start with the signature's
//! fingerprint, so that two sides built against different definitions get an error instead of
//! misreading each other.

mod decode;
mod encode;
pub mod inference;
mod plain;
mod shape;
mod signature;
mod text;
pub mod wave;

pub use decode::{DECODE_BUDGET, DecodeError};
pub use encode::EncodeError;
pub(crate) use plain::PlainList;
pub use shape::{Shape, ShapeError};
pub use signature::FunctionSignature;
pub(crate) use signature::decode_plain;
pub(crate) use text::function as function_text;

#[cfg(test)]
mod tests;
