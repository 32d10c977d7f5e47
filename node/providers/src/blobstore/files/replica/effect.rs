//! The encoding of effects. An effect is a sequence of changes.

use std::io::{self, ErrorKind};

use bytes::{Buf as _, BufMut as _, Bytes};

use super::Header;

/// The length of a SHA-256 hash in hexadecimal digits.
const HASH_DIGITS: usize = 64;

/// One change of the files. A container is identified by the name of its folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// Creates a container, or replaces its description.
    Create(String, Header),
    /// Deletes a container.
    Remove(String),
    /// Deletes the objects of a container.
    Clear(String),
    /// Deletes the object with this name.
    Delete(String, String),
    /// Writes a part of an object.
    Write(Part),
    /// Deletes the staged file of a transfer, or all staged files.
    Discard(Option<u64>),
}

/// A part of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// Identifies the staged file.
    pub(super) transfer: u64,
    pub(super) header: Header,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    /// In the last part, the container in which the object appears.
    pub(super) container: Option<String>,
}

/// Whether `name` is that of a container's folder.
pub(super) fn is_hash(name: &str) -> bool {
    name.len() == HASH_DIGITS
        && name.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

impl Change {
    /// Appends the change to `effect`.
    pub(super) fn encode(&self, effect: &mut Vec<u8>) {
        let mut begin = |tag: u8, container: &str| {
            effect.push(tag);
            effect.put_slice(container.as_bytes());
        };
        match self {
            Self::Create(container, header) => {
                begin(0, container);
                effect.put_slice(&header.encode());
            }
            Self::Remove(container) => begin(1, container),
            Self::Clear(container) => begin(2, container),
            Self::Delete(container, object) => {
                begin(3, container);
                put_bytes(effect, object.as_bytes());
            }
            Self::Write(Part { transfer, header, offset, data, container }) => {
                match container {
                    Some(container) => begin(4, container),
                    None => begin(5, ""),
                }
                effect.put_u64_le(*transfer);
                effect.put_slice(&header.encode());
                effect.put_u64_le(*offset);
                put_bytes(effect, data);
            }
            Self::Discard(Some(transfer)) => {
                begin(6, "");
                effect.put_u64_le(*transfer);
            }
            Self::Discard(None) => begin(7, ""),
        }
    }

    /// The changes of an effect, which may come from another node.
    pub(super) fn decode_all(mut effect: Bytes) -> io::Result<Vec<Self>> {
        let mut changes = Vec::new();
        while !effect.is_empty() {
            changes.push(Self::decode(&mut effect)?);
        }
        Ok(changes)
    }

    fn decode(from: &mut Bytes) -> io::Result<Self> {
        Ok(match from.try_get_u8()? {
            0 => Self::Create(hash(from)?, header(from)?),
            1 => Self::Remove(hash(from)?),
            2 => Self::Clear(hash(from)?),
            3 => Self::Delete(hash(from)?, text(bytes(from)?)?),
            tag @ (4 | 5) => Self::Write(Part {
                container: (tag == 4).then(|| hash(from)).transpose()?,
                transfer: from.try_get_u64_le()?,
                header: header(from)?,
                offset: from.try_get_u64_le()?,
                data: bytes(from)?,
            }),
            6 => Self::Discard(Some(from.try_get_u64_le()?)),
            7 => Self::Discard(None),
            _ => return Err(invalid("it has an unknown kind of change")),
        })
    }
}

fn put_bytes(effect: &mut Vec<u8>, bytes: &[u8]) {
    effect.put_u32_le(bytes.len() as u32);
    effect.put_slice(bytes);
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, why)
}

fn take(from: &mut Bytes, length: usize) -> io::Result<Bytes> {
    if length <= from.len() { Ok(from.split_to(length)) } else { Err(invalid("it is incomplete")) }
}

fn bytes(from: &mut Bytes) -> io::Result<Bytes> {
    let length = from.try_get_u32_le()?;
    take(from, length as usize)
}

fn text(bytes: Bytes) -> io::Result<String> {
    String::from_utf8(bytes.into()).map_err(|_| invalid("a name is not valid UTF-8"))
}

fn hash(from: &mut Bytes) -> io::Result<String> {
    let name = text(take(from, HASH_DIGITS)?)?;
    if is_hash(&name) { Ok(name) } else { Err(invalid("it names an invalid folder")) }
}

fn header(from: &mut Bytes) -> io::Result<Header> {
    Header::read(&mut from.reader())
}
