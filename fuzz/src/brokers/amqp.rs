//! The frames that an AMQP broker sends, on their way to the library.

use lapin::protocol::basic::parse_properties;
use lapin::protocol::constants::{FRAME_BODY, FRAME_END, FRAME_HEADER, FRAME_METHOD};
use lapin::types::AMQPValue;
use wattle_node_backends::amqp_frames;

use super::{MAX_INPUT_BYTES, name_and_properties};

/// The start of `basic.deliver`, up to the names of the exchange and the routing key.
const DELIVER: &[u8] = b"\0\x3c\0\x3c\x01c\0\0\0\0\0\0\0\x07\0";
/// The start of a content header, for a body of four bytes.
const CONTENT: &[u8] = b"\0\x3c\0\0\0\0\0\0\0\0\0\x04";
/// The bytes of a frame before its payload.
const FRAME_START_BYTES: usize = 7;

/// As a broker's bytes, the input is rewritten the same in any chunks. As a publisher's routing key and properties, it
/// becomes a delivery that the library can parse, with the same key and body.
pub fn holds(data: &[u8]) {
    if data.len() > MAX_INPUT_BYTES {
        return;
    }
    assert_eq!(amqp_frames(data.chunks(1)), amqp_frames(data.chunks(MAX_INPUT_BYTES)));

    let (key, properties) = name_and_properties(data);
    let lengths = [0, u8::try_from(key.len()).unwrap()];
    let body = frame(FRAME_BODY, &[&b"body"[..]]);
    let sent = [
        frame(FRAME_METHOD, &[DELIVER, &lengths[..], key]),
        frame(FRAME_HEADER, &[CONTENT, properties]),
        body.clone(),
    ];

    let rewritten = amqp_frames(sent.concat().chunks(61)).unwrap();
    let method = frame(FRAME_METHOD, &[DELIVER, &b"\0\0"[..]]);
    let header = rewritten.strip_prefix(&method[..]).unwrap().strip_suffix(&body[..]).unwrap();
    let (rest, parsed) = parse_properties(&header[FRAME_START_BYTES + CONTENT.len()..]).unwrap();
    assert_eq!(rest, [FRAME_END]);
    let headers = parsed.headers().as_ref().unwrap().inner();
    assert_eq!(headers.get("routing-key"), Some(&AMQPValue::LongString(key.to_vec().into())));
}

/// A frame on channel 1, whose payload has these `parts`.
fn frame(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let payload = parts.concat();
    let size = u32::try_from(payload.len()).unwrap().to_be_bytes().to_vec();
    [vec![kind, 0, 1], size, payload, vec![FRAME_END]].concat()
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"\x08\0\0\0\0\0\0\xce".to_vec(),
        b"\x01\0\x01\0\0\0\x11\0\x3c\0\x3c\0\0\0\0\0\0\0\0\x07\0\0\x01k\xce".to_vec(),
        b"\x03a.\xff\xb0\0\x01\x9f\0\0\0\x12\x0bWattle-MeshS\0\0\0\x01m\x02".to_vec(),
    ]
}
