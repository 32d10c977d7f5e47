//! Decodes packets from the broker.
//!
//! `rumqttc` decodes properties. Frames, messages and reason codes are read here, because an oversized or malformed
//! message, or an unlisted reason code, would otherwise end every connection on which the broker repeats it.

use bytes::{Buf as _, Bytes, BytesMut};
use rumqttc::mqttbytes::v5;
use wattle_contracts::id::BrokerName;
use wattle_contracts::message::MAX_BODY;

use super::error::{Error, Reason};
use super::packet::{Inbound, Limits, Message, Receipt, Version};
use crate::messaging::MARK;

/// The largest packet that is read into memory, in bytes. A larger message is skipped.
const MAX_PACKET: usize = MAX_BODY + 128 * 1024;
/// The same for a durable message, which the node parks if it is too large to be delivered.
pub(super) const MAX_DURABLE_PACKET: usize = 16 << 20;

/// The flags of a PUBLISH packet.
const RETAIN: u8 = 0b001;
const QOS: u8 = 0b110;

const CONNACK: u8 = 2;
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREL: u8 = 6;
const SUBACK: u8 = 9;
const UNSUBACK: u8 = 11;
const PINGRESP: u8 = 13;
const DISCONNECT: u8 = 14;

/// Splits the bytes from a broker into packets.
pub(super) struct Decoder {
    version: Version,
    /// Received bytes that are not decoded yet.
    pub(super) buffer: BytesMut,
    /// The number of bytes of an oversized message that are still to be discarded.
    to_skip: usize,
}

impl Decoder {
    pub(super) fn new(version: Version) -> Self {
        Self { version, buffer: BytesMut::new(), to_skip: 0 }
    }

    /// The next packet, or `None` until more bytes arrive.
    pub(super) fn next_packet(&mut self) -> Result<Option<Inbound>, Error> {
        let skipped = self.to_skip.min(self.buffer.len());
        self.buffer.advance(skipped);
        self.to_skip -= skipped;
        let Some((first, header, length)) = fixed_header(&self.buffer)? else { return Ok(None) };
        let is_durable = first >> 4 == PUBLISH && first & QOS != 0;
        if length > if is_durable { MAX_DURABLE_PACKET } else { MAX_PACKET } {
            if first >> 4 != PUBLISH {
                return Err(Error::Packet(format!("a control packet of {length} bytes")));
            }
            let start = self.buffer.get(header..).unwrap_or_default();
            let skipped =
                head(first, start).map(|(topic, receipt, _)| Inbound::Skipped(topic, receipt));
            if skipped.is_some() {
                self.to_skip = header + length;
            }
            return Ok(skipped);
        }
        if self.buffer.len() < header + length {
            return Ok(None);
        }
        let frame = self.buffer.split_to(header + length);
        if length > MAX_PACKET {
            // The buffer would otherwise keep its size.
            self.buffer = BytesMut::from(self.buffer.as_ref());
        }
        self.decode(first, &frame, frame.get(header..).unwrap_or_default()).map(Some)
    }

    fn decode(&self, first: u8, frame: &[u8], rest: &[u8]) -> Result<Inbound, Error> {
        let unexpected = || Error::Packet(format!("type {}, {} bytes", first >> 4, frame.len()));
        let response =
            |high, low, code| Inbound::Response(u16::from_be_bytes([high, low]), Reason(code));
        Ok(match (first >> 4, rest) {
            // A broker of 3.1.1 refuses version 5 in its own format.
            (CONNACK, &[_, code @ 1..=5, ..]) => Inbound::Refused(match code {
                1 => Reason::UNSUPPORTED_VERSION,
                2 => Reason::BAD_CLIENT_ID,
                3 => Reason::UNAVAILABLE,
                4 => Reason::BAD_LOGIN,
                _ => Reason::NOT_AUTHORIZED,
            }),
            (CONNACK, &[_, 0]) if self.version == Version::V311 => {
                Inbound::Accepted(Limits::default())
            }
            (CONNACK, &[_, 0]) => Inbound::Refused(Reason::UNSUPPORTED_VERSION),
            (CONNACK, &[_, 0, ..]) => Inbound::Accepted(limits(frame)?),
            (CONNACK, &[_, code, ..]) => Inbound::Refused(Reason(code)),
            (PUBLISH, _) => self.message(first, frame, rest).ok_or_else(unexpected)?,
            (PUBACK | UNSUBACK, &[high, low]) => response(high, low, Reason::SUCCESS.0),
            (PUBACK, &[high, low, code, ..]) => response(high, low, code),
            // Each request has one filter, so the last byte is the only reason code.
            (SUBACK | UNSUBACK, &[high, low, .., code]) => response(high, low, code),
            (PUBREL, &[high, low, ..]) => Inbound::Release(u16::from_be_bytes([high, low])),
            (PINGRESP, _) => Inbound::Pong,
            (DISCONNECT, _) => {
                Inbound::Disconnect(rest.first().map_or(Reason::SUCCESS, |code| Reason(*code)))
            }
            _ => return Err(unexpected()),
        })
    }

    /// Decodes a PUBLISH packet. `rest` is the part of `frame` after its fixed header.
    fn message(&self, first: u8, frame: &[u8], rest: &[u8]) -> Option<Inbound> {
        let (topic, receipt, mut body) = head(first, rest)?;
        let mut mark = None;
        if self.version == Version::V5 {
            let (digits, length) = variable_length(body).ok()??;
            body = body.get(digits + length..)?;
            // A bridge publishes no larger message.
            if length > 0 && frame.len() <= MAX_PACKET {
                mark = mark_in(frame);
            }
        }

        // A copy, so that a waiting message does not keep the whole read buffer alive.
        let body = Bytes::copy_from_slice(body);
        let is_retained = first & RETAIN != 0;
        Some(Inbound::Message(Message { topic, body, is_retained, mark }, receipt))
    }
}

/// The first byte of a packet, the size of its fixed header and the size of the rest. `None` if it is incomplete.
fn fixed_header(bytes: &[u8]) -> Result<Option<(u8, usize, usize)>, Error> {
    let Some((&first, rest)) = bytes.split_first() else { return Ok(None) };
    Ok(variable_length(rest)?.map(|(digits, length)| (first, 1 + digits, length)))
}

/// The size and the value of the length with which `digits` begin. `None` if it is incomplete.
fn variable_length(digits: &[u8]) -> Result<Option<(usize, usize)>, Error> {
    const MAX_DIGITS: usize = 4;
    let mut length = 0;
    for (index, digit) in digits.iter().take(MAX_DIGITS).enumerate() {
        length |= usize::from(digit & 0x7F) << (7 * index);
        if digit & 0x80 == 0 {
            return Ok(Some((index + 1, length)));
        }
    }
    if digits.len() < MAX_DIGITS { Ok(None) } else { Err(Error::Packet("malformed length".into())) }
}

/// The topic and the receipt at the start of a PUBLISH packet, which is the same in both versions, and the bytes after them.
fn head(first: u8, start: &[u8]) -> Option<(String, Option<Receipt>, &[u8])> {
    let (length, rest) = start.split_first_chunk()?;
    let (topic, mut rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
    let receipt = match (first & QOS) >> 1 {
        0 => None,
        1 => Some(Receipt::AtLeastOnce(rest.try_get_u16().ok()?)),
        _ => Some(Receipt::ExactlyOnce(rest.try_get_u16().ok()?)),
    };
    Some((BrokerName::decode(topic, b'/').into_owned(), receipt, rest))
}

/// Finds the mark among the properties of a PUBLISH packet. Those of a bridge's message can always be parsed.
fn mark_in(frame: &[u8]) -> Option<String> {
    let v5::Packet::Publish(publish) = v5::Packet::read(&mut BytesMut::from(frame), None).ok()?
    else {
        return None;
    };
    let mut properties = publish.properties?.user_properties.into_iter();
    properties.find(|(name, _)| name == MARK).map(|(_, mark)| mark)
}

fn limits(frame: &[u8]) -> Result<Limits, Error> {
    let v5::Packet::ConnAck(v5::ConnAck { properties: Some(all), .. }) =
        v5::Packet::read(&mut BytesMut::from(frame), None)?
    else {
        return Ok(Limits::default());
    };
    Ok(Limits {
        max_packet: all.max_packet_size,
        max_in_flight: all.receive_max,
        keep_alive_seconds: all.server_keep_alive,
        lacks_qos_1: all.max_qos == Some(0),
        lacks_retain: all.retain_available == Some(0),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::encode::encode;
    use super::super::packet::Outbound;
    use super::*;

    fn decoded(version: Version, bytes: &[u8], chunk: usize) -> Result<Vec<Inbound>, Error> {
        let (mut decoder, mut packets) = (Decoder::new(version), Vec::new());
        for chunk in bytes.chunks(chunk) {
            decoder.buffer.extend_from_slice(chunk);
            while let Some(packet) = decoder.next_packet()? {
                packets.push(packet);
            }
        }
        Ok(packets)
    }

    fn message(body: Vec<u8>) -> Message {
        Message { topic: "a b/ü".into(), body: body.into(), is_retained: true, mark: None }
    }

    fn versions() -> impl Strategy<Value = Version> {
        prop::sample::select(vec![Version::V311, Version::V5])
    }

    #[test]
    fn an_oversized_live_message_is_skipped_and_the_next_one_is_read() {
        for version in [Version::V311, Version::V5] {
            let mut bytes = BytesMut::new();
            encode(version, Outbound::Publish(None, message(vec![0xFF; MAX_PACKET])), &mut bytes)
                .unwrap();
            encode(version, Outbound::Publish(None, message(vec![1])), &mut bytes).unwrap();
            let expected =
                [Inbound::Skipped("a b/ü".into(), None), Inbound::Message(message(vec![1]), None)];
            for chunk in [5, 4096, bytes.len()] {
                assert_eq!(decoded(version, &bytes, chunk).unwrap(), expected);
            }
        }
    }

    #[test]
    fn a_message_with_a_malformed_topic_and_properties_is_read() {
        // A user property whose value is not UTF-8, and a property that does not exist.
        let packet = b"\x32\x15\0\x03a/\xFF\0\x07\x09\x26\0\x01k\0\x01\xFF\x7F\0body";
        let topic = "a/x--_FF".into();
        let expected = Message { topic, body: "body".into(), is_retained: false, mark: None };
        let expected = Inbound::Message(expected, Some(Receipt::AtLeastOnce(7)));
        assert_eq!(decoded(Version::V5, packet, 1).unwrap(), [expected]);
    }

    #[test]
    fn responses_that_version_5_does_not_list_are_understood() {
        for (bytes, expected) in [
            (&[0x20, 2, 0, 1][..], Inbound::Refused(Reason::UNSUPPORTED_VERSION)),
            // Mosquitto's response to a message beyond `message_size_limit`.
            (&[0x40, 3, 0, 9, 0x95], Inbound::Response(9, Reason(0x95))),
        ] {
            assert_eq!(decoded(Version::V5, bytes, 1).unwrap(), [expected]);
        }
    }

    proptest! {
        #[test]
        fn messages_are_decoded_however_the_stream_is_split(
            version in versions(),
            sent in prop::collection::vec((prop::option::of(1..=u16::MAX), 0..300usize, any::<bool>()), 1..5),
            chunk in 1..50usize,
        ) {
            let (mut bytes, mut expected) = (BytesMut::new(), Vec::new());
            for (id, size, is_marked) in sent {
                let mark = (is_marked && version == Version::V5).then(|| "mesh".to_owned());
                let message = Message { mark, ..message(vec![0x80; size]) };
                encode(version, Outbound::Publish(id, message.clone()), &mut bytes).unwrap();
                expected.push(Inbound::Message(message, id.map(Receipt::AtLeastOnce)));
            }
            prop_assert_eq!(decoded(version, &bytes, chunk).unwrap(), expected);
        }

        #[test]
        fn arbitrary_bytes_decode_the_same_in_any_chunks_without_a_panic(
            version in versions(),
            first: u8,
            rest in prop::collection::vec(prop_oneof![0..4u8, any::<u8>()], 0..40),
            trailer: Vec<u8>,
        ) {
            let bytes = [vec![first, u8::try_from(rest.len()).unwrap()], rest, trailer].concat();
            prop_assert_eq!(decoded(version, &bytes, 1).ok(), decoded(version, &bytes, bytes.len()).ok());
        }
    }
}
