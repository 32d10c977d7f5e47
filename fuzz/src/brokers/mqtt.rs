//! The packets that an MQTT broker sends.

use wattle_contracts::id::BrokerName;
use wattle_node_backends::mqtt_messages;

use super::{MAX_INPUT_BYTES, assert_is_valid, name_and_properties};

/// The first byte of a PUBLISH packet with QoS 1.
const PUBLISH: u8 = 0x32;

/// As a broker's bytes, the input is decoded the same in any chunks. As a publisher's topic and properties, it changes no
/// body, and the next message is read.
pub fn holds(data: &[u8]) {
    if data.len() > MAX_INPUT_BYTES {
        return;
    }
    for is_version_5 in [false, true] {
        let whole = mqtt_messages(is_version_5, data.chunks(MAX_INPUT_BYTES));
        assert_eq!(mqtt_messages(is_version_5, data.chunks(1)), whole);
    }

    let (topic, properties) = name_and_properties(data);
    let sent = [publish(topic, properties), publish(b"next", b"")].concat();
    let messages = mqtt_messages(true, sent.chunks(61)).unwrap();
    assert_eq!(messages.len(), 2);
    assert_eq!(messages[0].1, "body");
    assert_eq!(messages[1].0, "next");
    assert_is_valid(&BrokerName::of_topic(&messages[0].0));
}

/// A packet of MQTT 5 with the id 7 and the body `body`.
fn publish(topic: &[u8], properties: &[u8]) -> Vec<u8> {
    let mut rest = u16::try_from(topic.len()).unwrap().to_be_bytes().to_vec();
    rest.extend_from_slice(topic);
    rest.extend_from_slice(&[0, 7]);
    rest.extend(with_length(properties));
    rest.extend_from_slice(b"body");
    [vec![PUBLISH], with_length(&rest)].concat()
}

/// The bytes after their length, which has seven bits in each digit.
fn with_length(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut length = bytes.len();
    while length >= 0x80 {
        encoded.push(length as u8 | 0x80);
        length >>= 7;
    }
    encoded.push(length as u8);
    encoded.extend_from_slice(bytes);
    encoded
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x20\x06\0\0\x03\x21\0\x14\x40\x02\0\x07\xd0\0".to_vec(),
        b"\x32\x08\0\x01a\0\x07\0hi".to_vec(),
        b"\x03a/\xff\x26\0\x0bWattle-Mesh\0\x01m".to_vec(),
    ]
}
