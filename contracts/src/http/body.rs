//! The body of an HTTP message as records: data, then an end record with the trailers or the reason for an abort.
//!
//! A record starts with a little-endian `u32` that has the kind in its lowest byte and the length in the others. The
//! payload follows. Readers skip unknown kinds, and anything after the end record.

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use super::{HttpFailure, HttpFields};
use crate::wire::{self, WireError};

/// The longest record, in bytes.
const MAX_RECORD: usize = (1 << 24) - 1;

/// The maximum length of an end record, in bytes. It exceeds the size of the trailers that a node accepts.
const MAX_END: usize = 256 << 10;

/// The size from which sending the header as a separate chunk is cheaper than copying the data.
const MIN_UNCOPIED: usize = 16 << 10;

/// The length and the kind of a record, in bytes.
const HEADER: usize = 4;

const DATA: u8 = 0;
const END: u8 = 1;

/// The end of a body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpBodyEnd {
    /// The body is complete, with these trailers.
    Complete(HttpFields),
    /// The body was aborted.
    Failed(HttpFailure),
}

/// A decoded part of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HttpBodyPart {
    /// Some of its bytes.
    Data(Bytes),
    /// Its end.
    End(HttpBodyEnd),
}

/// An error from encoding or decoding a body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HttpBodyError {
    /// The end record is too long.
    #[error("the end of an HTTP body has {length} bytes, where at most {MAX_END} are allowed")]
    LongEnd {
        /// Its length, in bytes.
        length: usize,
    },
    /// The end record is malformed.
    #[error("the end of an HTTP body: {0}")]
    End(#[from] WireError),
    /// The end record is of a kind that only later versions know.
    #[error("the end of an HTTP body has a kind that this version does not support")]
    UnknownEnd,
}

/// Encodes a chunk of a body as records.
pub fn encode_data(data: &[u8]) -> Bytes {
    let mut records = Vec::with_capacity(data.len() + HEADER);
    for part in data.chunks(MAX_RECORD) {
        push_record(&mut records, DATA, part);
    }
    records.into()
}

/// Produces the same bytes as [`encode_data`], but does not copy data that is large enough to send separately.
pub fn encode_data_in_parts(data: Bytes) -> Vec<Bytes> {
    if (MIN_UNCOPIED..=MAX_RECORD).contains(&data.len()) {
        vec![Bytes::copy_from_slice(&header(DATA, data.len())), data]
    } else {
        vec![encode_data(&data)]
    }
}

impl HttpBodyEnd {
    const KNOWN: u32 = 2;

    /// Encodes the end record. Fails if it is longer than a decoder accepts.
    pub fn encode(&self) -> Result<Bytes, HttpBodyError> {
        let end = wire::encode(self)?;
        check_end(end.len())?;
        let mut record = Vec::with_capacity(end.len() + HEADER);
        push_record(&mut record, END, &end);
        Ok(record.into())
    }
}

/// `bytes` are at most [`MAX_RECORD`].
fn push_record(records: &mut Vec<u8>, kind: u8, bytes: &[u8]) {
    records.extend_from_slice(&header(kind, bytes.len()));
    records.extend_from_slice(bytes);
}

fn header(kind: u8, length: usize) -> [u8; HEADER] {
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    ((length << 8) | u32::from(kind)).to_le_bytes()
}

fn check_end(length: usize) -> Result<(), HttpBodyError> {
    if length > MAX_END { Err(HttpBodyError::LongEnd { length }) } else { Ok(()) }
}

/// Decodes a body from its records, regardless of how they were split in transit.
#[derive(Debug, Default)]
pub struct HttpBodyDecoder {
    state: State,
    /// The buffer for an incomplete header or end record.
    held: Vec<u8>,
}

#[derive(Debug, Clone, Copy, Default)]
enum State {
    #[default]
    Header,
    /// The number of bytes remaining in a data record.
    Data(usize),
    End(usize),
    Unknown(usize),
    Ended,
}

impl HttpBodyDecoder {
    /// Decodes the next part from `bytes`. Returns `None` if more input is needed.
    pub fn next(&mut self, bytes: &mut Bytes) -> Result<Option<HttpBodyPart>, HttpBodyError> {
        while !bytes.is_empty() {
            match self.state {
                State::Header => {
                    self.hold(bytes, HEADER - self.held.len());
                    if self.held.len() == HEADER {
                        let header = std::mem::take(&mut self.held).as_slice().get_u32_le();
                        self.state = begin(header)?;
                    }
                }
                State::Data(left) => {
                    let data = bytes.split_to(left.min(bytes.len()));
                    self.state = match left - data.len() {
                        0 => State::Header,
                        left => State::Data(left),
                    };
                    return Ok(Some(HttpBodyPart::Data(data)));
                }
                State::End(length) => {
                    self.hold(bytes, length - self.held.len());
                    if self.held.len() == length {
                        self.state = State::Ended;
                        let end = std::mem::take(&mut self.held);
                        let end = wire::decode_known(&end, HttpBodyEnd::KNOWN)?;
                        return end
                            .map(HttpBodyPart::End)
                            .map(Some)
                            .ok_or(HttpBodyError::UnknownEnd);
                    }
                }
                State::Unknown(left) => {
                    let skipped = left.min(bytes.len());
                    bytes.advance(skipped);
                    self.state = match left - skipped {
                        0 => State::Header,
                        left => State::Unknown(left),
                    };
                }
                State::Ended => bytes.clear(),
            }
        }
        Ok(None)
    }

    fn hold(&mut self, bytes: &mut Bytes, most: usize) {
        let part = bytes.split_to(most.min(bytes.len()));
        self.held.extend_from_slice(&part);
    }
}

fn begin(header: u32) -> Result<State, HttpBodyError> {
    let [kind, ..] = header.to_le_bytes();
    let length = (header >> 8) as usize;
    match kind {
        END => check_end(length).map(|()| State::End(length)),
        _ if length == 0 => Ok(State::Header),
        DATA => Ok(State::Data(length)),
        _ => Ok(State::Unknown(length)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Decodes records that arrive in chunks, cycling through the given lengths.
    fn read(mut records: Bytes, cuts: &[usize]) -> (Vec<u8>, Option<HttpBodyEnd>) {
        let (mut decoder, mut data, mut end) = (HttpBodyDecoder::default(), Vec::new(), None);
        for cut in cuts.iter().cycle() {
            if records.is_empty() {
                break;
            }
            let mut part = records.split_to((*cut).min(records.len()));
            while let Some(part) = decoder.next(&mut part).unwrap() {
                assert!(end.is_none(), "{part:?} after the end");
                match part {
                    HttpBodyPart::Data(bytes) => data.extend_from_slice(&bytes),
                    HttpBodyPart::End(how) => end = Some(how),
                }
            }
        }
        (data, end)
    }

    fn ends() -> impl Strategy<Value = HttpBodyEnd> {
        prop_oneof![
            vec(("[a-z]{1,9}", vec(any::<u8>(), 0..9)), 0..4).prop_map(HttpBodyEnd::Complete),
            (".{0,9}", ".{0,9}")
                .prop_map(|(code, detail)| HttpBodyEnd::Failed(HttpFailure { code, detail })),
        ]
    }

    proptest! {
        #[test]
        fn a_body_round_trips_however_it_is_split(
            parts in vec(vec(any::<u8>(), 0..300), 0..6),
            end in ends(),
            cuts in vec(1_usize..400, 1..9),
        ) {
            let mut records: Vec<u8> = parts.iter().flat_map(|part| encode_data(part)).collect();
            // A record kind of a later version.
            push_record(&mut records, 9, b"news");
            records.extend(end.encode().unwrap());
            records.extend(encode_data(b"more"));
            prop_assert_eq!(read(records.into(), &cuts), (parts.concat(), Some(end)));
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        assert_eq!(hex::encode(encode_data(b"abc")), "00030000".to_owned() + "616263");
        assert!(encode_data(b"").is_empty());
        let end = HttpBodyEnd::Complete(vec![("a".into(), b"b".to_vec())]);
        assert_eq!(hex::encode(end.encode().unwrap()), "01060000".to_owned() + "000101610162");
    }

    #[test]
    fn encoding_in_parts_gives_the_same_bytes() {
        for length in [0, MIN_UNCOPIED - 1, MIN_UNCOPIED, MAX_RECORD, MAX_RECORD + 1] {
            let data = Bytes::from(vec![7; length]);
            assert!(encode_data_in_parts(data.clone()).concat() == encode_data(&data), "{length}");
        }
    }

    #[test]
    fn a_long_body_is_several_records_and_a_long_end_is_refused() {
        let long = vec![7; MAX_RECORD + 1];
        let records = encode_data(&long);
        assert_eq!(records.len(), long.len() + 2 * HEADER);
        assert!(read(records, &[1 << 20]).0 == long);
        let end = HttpBodyEnd::Complete(vec![("a".into(), vec![0; MAX_END])]);
        assert!(matches!(end.encode(), Err(HttpBodyError::LongEnd { .. })));
        let mut header = Bytes::from_static(&[END, 0xff, 0xff, 0xff]);
        assert!(matches!(
            HttpBodyDecoder::default().next(&mut header),
            Err(HttpBodyError::LongEnd { .. })
        ));
    }
}
