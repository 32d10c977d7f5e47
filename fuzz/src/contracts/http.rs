//! The HTTP extensions between nodes: options after a request's head, and bodies as records.

use std::time::Duration;

use bytes::Bytes;
use wattle_contracts::http::{
    DirectClient, HttpBodyDecoder, HttpBodyEnd, HttpBodyError, HttpBodyPart, HttpFailure,
    HttpRequestOptions, decode_request, encode_data, encode_request,
};
use wattle_contracts::provider::HttpRequestHead;

type Read = (Vec<u8>, Option<HttpBodyEnd>, Option<HttpBodyError>);

/// A body decodes the same however it is split, and survives a round trip.
pub fn holds(data: &[u8]) {
    if let Ok((head, Some(options))) = decode_request(data) {
        let written = encode_request(&head, &options).unwrap();
        assert_eq!(decode_request(&written), Ok((head, Some(options))));
    }
    let whole = read(data, std::iter::repeat(data.len().max(1)));
    let cuts = data.iter().map(|byte| usize::from(*byte % 61) + 1).chain(std::iter::repeat(1));
    assert_eq!(read(data, cuts), whole);
    let (bytes, Some(end), None) = whole else { return };
    // Numbers have several encodings, so the re-encoded end may be longer and exceed the limit.
    let Ok(written) = end.encode() else { return };
    let written = [encode_data(&bytes), written].concat();
    let again = read(&written, std::iter::repeat(written.len()));
    assert_eq!(again, (bytes, Some(end), None));
}

fn read(data: &[u8], cuts: impl Iterator<Item = usize>) -> Read {
    let (mut decoder, mut rest) = (HttpBodyDecoder::default(), Bytes::copy_from_slice(data));
    let (mut bytes, mut end) = (Vec::new(), None);
    for cut in cuts {
        if rest.is_empty() {
            break;
        }
        let mut part = rest.split_to(cut.min(rest.len()));
        loop {
            match decoder.next(&mut part) {
                Ok(Some(_)) if end.is_some() => panic!("more after the end"),
                Ok(Some(HttpBodyPart::Data(more))) => bytes.extend_from_slice(&more),
                Ok(Some(HttpBodyPart::End(how))) => end = Some(how),
                Ok(None) => break,
                Err(error) => return (bytes, end, Some(error)),
            }
        }
    }
    (bytes, end, None)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let trailers = vec![("grpc-status".into(), b"0".to_vec())];
    let failure = HttpFailure { code: "connection-terminated".into(), detail: String::new() };
    let body = |data: &[u8], end: HttpBodyEnd| [encode_data(data), end.encode().unwrap()].concat();
    let head = HttpRequestHead { method: "GET".into(), uri: "/".into(), headers: Vec::new() };
    let options = HttpRequestOptions {
        idle: Duration::from_secs(30),
        connect: Some(Duration::from_millis(5)),
        first_byte: None,
        between_bytes: None,
        client: Some(DirectClient { address: [192, 0, 2, 7].into(), is_https: true }),
    };
    vec![
        body(b"data", HttpBodyEnd::Complete(trailers)),
        body(b"", HttpBodyEnd::Complete(Vec::new())),
        body(b"half", HttpBodyEnd::Failed(failure)),
        // A record kind that only later versions know.
        vec![9, 2, 0, 0, 1, 2, 0, 1, 0, 0, 7],
        encode_request(&head, &options).unwrap(),
    ]
}
