//! The encoding of NATS's client protocol.
//!
//! A server passes on subjects and headers as their publisher has sent them, and they may be any bytes. Only an error
//! in the framing, which the server itself writes, fails a connection.

use async_nats::{HeaderMap, HeaderName, HeaderValue, Message, StatusCode};
use bytes::{Buf as _, Bytes, BytesMut};
use wattle_contracts::id::BrokerName;

use super::error::Error;

pub(super) const PING: Bytes = Bytes::from_static(b"PING\r\n");
pub(super) const PONG: Bytes = Bytes::from_static(b"PONG\r\n");

const LINE_END: &[u8] = b"\r\n";
const HEADER_VERSION: &str = "NATS/1.0";

/// Maximum length of a line from the server, in bytes. `INFO` lists all servers of a cluster.
const MAX_LINE_BYTES: usize = 1 << 20;
/// Maximum length of a reply subject, in bytes. A reply to a longer one could exceed the server's `max_control_line`,
/// which closes the connection.
const MAX_REPLY_BYTES: usize = 4000;

/// An operation that the server sends.
#[derive(Debug)]
pub(super) enum Operation {
    /// The server's description of itself, in JSON.
    Info(Bytes),
    Ok,
    Ping,
    Pong,
    Error(String),
    /// A message, with the id of its subscription.
    Message(u64, Message),
}

/// Takes the next operation from `input`. Returns `None` until it is complete.
pub(super) fn decode(input: &mut BytesMut) -> Result<Option<Operation>, Error> {
    let Some(end) = input.windows(LINE_END.len()).position(|pair| pair == LINE_END) else {
        return if input.len() > MAX_LINE_BYTES { Err(malformed()) } else { Ok(None) };
    };
    let line = input.get(..end).unwrap_or_default();
    let mut parts = line.splitn(2, |byte| *byte == b' ');
    let name = parts.next().unwrap_or_default();
    let rest = parts.next().unwrap_or_default();

    let operation = match name {
        b"MSG" | b"HMSG" => {
            let head = Head::parse(rest, name == b"HMSG").ok_or_else(malformed)?;
            return Ok(head.take_message(input, end + LINE_END.len()));
        }
        b"INFO" => Operation::Info(Bytes::copy_from_slice(rest)),
        b"+OK" => Operation::Ok,
        b"PING" => Operation::Ping,
        b"PONG" => Operation::Pong,
        b"-ERR" => Operation::Error(String::from_utf8_lossy(rest).trim_matches('\'').to_owned()),
        _ => return Err(malformed()),
    };
    input.advance(end + LINE_END.len());
    Ok(Some(operation))
}

/// Encodes a message, unless its headers and body exceed `max_payload` bytes.
pub(super) fn encode_message(
    subject: &str,
    reply: Option<&str>,
    headers: &HeaderMap,
    body: &[u8],
    max_payload: usize,
) -> Result<Bytes, Error> {
    let subjects = arguments(subject, reply)?;
    let mut block = String::new();
    for (name, values) in headers.iter() {
        block.extend(values.iter().map(|value| format!("{name}: {value}\r\n")));
    }

    let line = if block.is_empty() {
        format!("PUB {subjects} {}\r\n", body.len())
    } else {
        block = format!("{HEADER_VERSION}\r\n{block}\r\n");
        format!("HPUB {subjects} {} {}\r\n", block.len(), block.len() + body.len())
    };
    if block.len() + body.len() > max_payload {
        return Err(Error::TooLarge { size: body.len(), most: max_payload });
    }
    Ok([line.as_bytes(), block.as_bytes(), body, LINE_END].concat().into())
}

pub(super) fn encode_subscribe(
    pattern: &str,
    group: Option<&str>,
    id: u64,
) -> Result<Bytes, Error> {
    Ok(format!("SUB {} {id}\r\n", arguments(pattern, group)?).into())
}

pub(super) fn encode_unsubscribe(id: u64) -> Bytes {
    format!("UNSUB {id}\r\n").into()
}

/// Joins one or two arguments of a line. White space within one would change the line's meaning.
fn arguments(first: &str, second: Option<&str>) -> Result<String, Error> {
    let all: Vec<&str> = [first].into_iter().chain(second).collect();
    match all.iter().find(|one| one.is_empty() || one.contains([' ', '\t', '\r', '\n'])) {
        Some(bad) => Err(Error::BadSubject((*bad).to_owned())),
        None => Ok(all.join(" ")),
    }
}

fn malformed() -> Error {
    Error::Unexpected("it is not the protocol of NATS: check the URL's port".into())
}

/// The line that announces a message.
struct Head {
    subject: String,
    subscription: u64,
    reply: Option<String>,
    header_bytes: usize,
    /// The size of the headers and the body.
    total_bytes: usize,
}

impl Head {
    /// Parses `SUBJECT ID [REPLY] [HEADER_BYTES] TOTAL_BYTES`.
    fn parse(line: &[u8], has_headers: bool) -> Option<Self> {
        let number = |word: &[u8]| str::from_utf8(word).ok()?.parse::<u64>().ok();
        let size = |word| usize::try_from(i32::try_from(number(word)?).ok()?).ok();
        let mut words = line.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        let total_bytes = size(words.next_back()?)?;
        let header_bytes = if has_headers { size(words.next_back()?)? } else { 0 };
        let subject = BrokerName::decode(words.next()?, b'.').into_owned();
        let subscription = number(words.next()?)?;
        // A request that can't be answered is a plain message.
        let reply = words.next().filter(|reply| reply.len() <= MAX_REPLY_BYTES);
        let reply = reply.and_then(|reply| str::from_utf8(reply).ok()).map(str::to_owned);

        let head = Self { subject, subscription, reply, header_bytes, total_bytes };
        (header_bytes <= total_bytes).then_some(head)
    }

    /// Takes the message from `input`, whose first `line_bytes` are this line, if all of it has arrived.
    fn take_message(self, input: &mut BytesMut, line_bytes: usize) -> Option<Operation> {
        if input.len() < line_bytes + self.total_bytes + LINE_END.len() {
            return None;
        }
        input.advance(line_bytes);
        let block = input.split_to(self.header_bytes);
        let payload = input.split_to(self.total_bytes - self.header_bytes).freeze();
        input.advance(LINE_END.len());

        let mut lines =
            block.as_ref().split(|byte| *byte == b'\n').map(|line| str::from_utf8(line).ok());
        // A stream's message has a reply subject, and its publisher may have written anything into the first line.
        let first = lines.next().flatten().filter(|_| self.reply.is_none());
        let (status, description) = first.and_then(status).unzip();
        let mut headers = HeaderMap::new();
        lines.flatten().filter_map(header).for_each(|(name, value)| headers.append(name, value));

        let message = Message {
            length: line_bytes + self.total_bytes,
            subject: self.subject.into(),
            reply: self.reply.map(Into::into),
            payload,
            headers: (!block.is_empty()).then_some(headers),
            status,
            description,
        };
        Some(Operation::Message(self.subscription, message))
    }
}

/// Parses `NATS/1.0 CODE [DESCRIPTION]`.
fn status(line: &str) -> Option<(StatusCode, String)> {
    let rest = line.strip_prefix(HEADER_VERSION)?.trim();
    let (code, description) = rest.split_once(' ').unwrap_or((rest, ""));
    Some((code.parse().ok()?, description.trim().to_owned()))
}

/// Parses `NAME: VALUE`. The node reads no header that has another form.
fn header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    Some((name.parse().ok()?, value.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn decoded(bytes: &[u8], chunk: usize) -> Result<Vec<Operation>, Error> {
        let mut input = BytesMut::new();
        let mut operations = Vec::new();
        for part in bytes.chunks(chunk) {
            input.extend_from_slice(part);
            while let Some(operation) = decode(&mut input)? {
                operations.push(operation);
            }
        }
        Ok(operations)
    }

    #[test]
    fn a_subject_cannot_add_operations() {
        let encoded = encode_message("a 0\r\n\r\nPUB b", None, &HeaderMap::new(), b"", 10);
        assert!(matches!(encoded, Err(Error::BadSubject(_))));
    }

    proptest! {
        #[test]
        fn a_message_is_decoded_whatever_its_publisher_has_sent(
            subject in vec(prop_oneof![0..9_u8, 33..=255_u8], 1..20),
            headers in vec(prop_oneof![Just(b'\n'), Just(b'\r'), Just(b':'), any::<u8>()], 0..60),
            body in vec(any::<u8>(), 0..60),
            chunk in 1..50_usize,
        ) {
            let sizes = format!(" 7 reply {} {}\r\n", headers.len(), headers.len() + body.len());
            let bytes = [&b"HMSG "[..], &subject, sizes.as_bytes(), &headers, &body, b"\r\nPING\r\n"].concat();
            let operations = decoded(&bytes, chunk).unwrap();
            let [Operation::Message(7, message), Operation::Ping] = &operations[..] else {
                panic!("{operations:?}");
            };
            prop_assert_eq!(&message.payload, &body);
            prop_assert_eq!((message.reply.as_deref(), message.status), (Some("reply"), None));
        }

        #[test]
        fn arbitrary_lines_decode_the_same_in_any_chunks_without_a_panic(
            text in "((H?MSG|PING|-ERR|x)( [a0-9]{0,2}| 99999999999){0,5}\r\n.{0,3}){1,4}",
        ) {
            let count = |chunk| decoded(text.as_bytes(), chunk).ok().map(|all| all.len());
            prop_assert_eq!(count(1), count(text.len()));
        }
    }
}
