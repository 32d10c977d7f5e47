//! The operations that a NATS server sends.

use wattle_contracts::id::BrokerName;
use wattle_node_backends::nats_messages;

use super::{MAX_INPUT_BYTES, assert_is_valid, name_and_properties};

/// As a server's bytes, the input is decoded the same in any chunks. As a publisher's subject and headers, it changes no
/// body, and the next message is read.
pub fn holds(data: &[u8]) {
    if data.len() > MAX_INPUT_BYTES {
        return;
    }
    assert_eq!(nats_messages(data.chunks(1)), nats_messages(data.chunks(MAX_INPUT_BYTES)));

    let (name, headers) = name_and_properties(data);
    // The server itself splits a publisher's line at these.
    let name: Vec<u8> = name.iter().copied().filter(|byte| !b" \t\r\n".contains(byte)).collect();
    let sizes = format!(" 1 reply {} {}\r\n", headers.len(), headers.len() + "body".len());
    let rest = b"body\r\nMSG next 1 0\r\n\r\n";
    let sent = [&b"HMSG s."[..], &name[..], sizes.as_bytes(), headers, &rest[..]].concat();

    let messages = nats_messages(sent.chunks(61)).unwrap();
    assert_eq!(messages.len(), 2);
    assert_eq!(messages[0].1, "body");
    assert_eq!(messages[1].0, "next");
    assert_is_valid(&BrokerName::of_dotted(&messages[0].0));
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![
        b"INFO {}\r\n+OK\r\nPING\r\nPONG\r\n-ERR x\r\nMSG a 1 r 2\r\nhi\r\n".to_vec(),
        b"HMSG a 1 24 24\r\nNATS/1.0 408 Timeout\r\n\r\n\r\n".to_vec(),
        b"\x03a.\xffNATS/1.0\r\nid: \x9f\r\na: b\r\n\r\n".to_vec(),
    ]
}
