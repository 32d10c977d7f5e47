//! The header of a file. It has the object's name, which can't be derived from the file's name.

use std::io::{self, Read};
use std::time::{SystemTime, UNIX_EPOCH};

/// The first bytes of each file. The digit is the version of the format.
const MAGIC: [u8; 8] = *b"wattleB1";

/// The magic bytes, the time and the length of the name.
const FIXED: usize = 18;

/// The header of an object or a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) name: String,
    /// In seconds since the Unix epoch.
    pub(super) created_at: u64,
}

impl Header {
    /// Creates a header with the current time.
    pub(super) fn new(name: &str) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { name: name.to_owned(), created_at: now.as_secs() }
    }

    /// Its encoded size, in bytes.
    pub(super) fn size(&self) -> u64 {
        (FIXED + self.name.len()) as u64
    }

    /// Encodes the header. The contract limits a name to at most 64 KiB.
    pub(super) fn encode(&self) -> Vec<u8> {
        let length = u16::try_from(self.name.len()).unwrap_or(u16::MAX);
        let fixed =
            [MAGIC.as_slice(), &self.created_at.to_le_bytes(), &length.to_le_bytes()].concat();
        [fixed.as_slice(), self.name.as_bytes()].concat()
    }

    pub(super) fn read(file: &mut impl Read) -> io::Result<Self> {
        let (mut magic, mut created_at, mut length) = ([0; 8], [0; 8], [0; 2]);
        file.read_exact(&mut magic)?;
        let wrong = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
        if magic != MAGIC {
            return Err(wrong("it was not written by this or an earlier version of Wattle"));
        }
        file.read_exact(&mut created_at)?;
        file.read_exact(&mut length)?;
        let mut name = vec![0; usize::from(u16::from_le_bytes(length))];
        file.read_exact(&mut name)?;
        let name = String::from_utf8(name).map_err(|_| wrong("its name is not valid UTF-8"))?;
        Ok(Self { name, created_at: u64::from_le_bytes(created_at) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_round_trips_and_an_invalid_one_is_refused() {
        let header = Header { name: "a/é".into(), created_at: 258 };
        let bytes = header.encode();
        assert_eq!(bytes.len() as u64, header.size());
        assert_eq!(bytes, b"wattleB1\x02\x01\0\0\0\0\0\0\x04\0a/\xc3\xa9");
        assert_eq!(Header::read(&mut bytes.as_slice()).unwrap(), header);
        Header::read(&mut &bytes[..bytes.len() - 1]).unwrap_err();
        Header::read(&mut b"wattleB2\0\0\0\0\0\0\0\0\0\0".as_slice()).unwrap_err();
    }
}
