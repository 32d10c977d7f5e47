//! Serde adapter that reads and writes byte fields in bulk: `#[serde(with = "wire::at_once")]`. By default `serde`
//! treats a `Vec<u8>` as a list of numbers and visits them one by one. The encoding is the same.

use std::fmt;

use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

/// Byte vectors, and containers of them.
pub(crate) trait AtOnce: Sized {
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error>;

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error>;
}

pub(crate) fn serialize<T: AtOnce, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    value.write(to)
}

pub(crate) fn deserialize<'de, T: AtOnce, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    T::read(from)
}

struct Written<'a, T>(&'a T);

impl<T: AtOnce> Serialize for Written<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.write(to)
    }
}

struct Read<T>(T);

impl<'de, T: AtOnce> Deserialize<'de> for Read<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::read(from).map(Self)
    }
}

impl AtOnce for Vec<u8> {
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_byte_buf(Bytes)
    }
}

impl<T: AtOnce> AtOnce for Option<T> {
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Written).serialize(to)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Option::<Read<T>>::deserialize(from)?.map(|Read(value)| value))
    }
}

impl<A: Serialize + for<'de> Deserialize<'de>, T: AtOnce> AtOnce for (A, T) {
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.0, Written(&self.1)).serialize(to)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (first, Read(value)) = Deserialize::deserialize(from)?;
        Ok((first, value))
    }
}

impl<T: AtOnce> AtOnce for Vec<T> {
    fn write<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.iter().map(Written))
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Vec::<Read<T>>::deserialize(from)?.into_iter().map(|Read(value)| value).collect())
    }
}

struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
        Ok(bytes)
    }

    /// JSON represents bytes as a list of numbers.
    fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Vec<u8>, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = numbers.next_element()? {
            bytes.push(byte);
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::{Deserialize, Serialize};

    use crate::wire::{decode, encode};

    type Fields = (Vec<u8>, Option<Vec<u8>>, Vec<(String, Vec<u8>)>, Vec<Option<(u64, Vec<u8>)>>);

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct OneByOne(Vec<u8>, Option<Vec<u8>>, Vec<(String, Vec<u8>)>, Vec<Option<(u64, Vec<u8>)>>);

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Whole(
        #[serde(with = "super")] Vec<u8>,
        #[serde(with = "super")] Option<Vec<u8>>,
        #[serde(with = "super")] Vec<(String, Vec<u8>)>,
        #[serde(with = "super")] Vec<Option<(u64, Vec<u8>)>>,
    );

    proptest! {
        #[test]
        fn bulk_encoding_of_bytes_equals_encoding_one_by_one(fields in any::<Fields>()) {
            let (a, b, c, d) = fields;
            let (one_by_one, whole) = (OneByOne(a.clone(), b.clone(), c.clone(), d.clone()), Whole(a, b, c, d));
            let bytes = encode(&one_by_one).unwrap();
            prop_assert_eq!(&encode(&whole).unwrap(), &bytes);
            prop_assert_eq!(&decode::<Whole>(&bytes).unwrap(), &whole);
            let json = serde_json::to_string(&one_by_one).unwrap();
            prop_assert_eq!(&serde_json::to_string(&whole).unwrap(), &json);
            prop_assert_eq!(&serde_json::from_str::<Whole>(&json).unwrap(), &whole);
        }
    }

    #[test]
    fn a_length_beyond_the_input_is_an_error() {
        // A length of a gigabyte, which exceeds the limit, and a length of four with too few bytes after it.
        for bytes in [&[0xfc, 0, 0, 0, 0x40][..], &[4, 1]] {
            decode::<Whole>(bytes).unwrap_err();
        }
    }
}
