//! HTTP messages between nodes that both support a newer protocol than version 0.1.
//!
//! A request is the [`HttpRequestHead`] of version 0.1, followed by [`HttpRequestOptions`]. A node
//! that finds the options responds with an [`HttpReply`]. Both bodies are then sent as
//! [records](HttpBodyDecoder), which can carry trailers and the reason that a body was aborted.

mod body;

use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use body::{
    HttpBodyDecoder, HttpBodyEnd, HttpBodyError, HttpBodyPart, encode_data, encode_data_in_parts,
};

use crate::provider::{HttpRequestHead, HttpResponseHead};
use crate::wire::{self, WireError};

/// Names and values of headers or trailers, in their order.
pub type HttpFields = Vec<(String, Vec<u8>)>;

/// Options for handling a request. Later versions may add fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpRequestOptions {
    /// The idle timeout: the request ends when neither body has made progress for this long.
    pub idle: Duration,
    /// The timeout for connecting to an external host, if the sender has set one.
    pub connect: Option<Duration>,
    /// The timeout from connecting until the first byte of the response.
    pub first_byte: Option<Duration>,
    /// The timeout between two chunks of the response body.
    pub between_bytes: Option<Duration>,
    /// The client, if a gateway received the request directly from it. The headers that identify
    /// the client are not part of the request; the receiver sets them.
    pub client: Option<DirectClient>,
}

/// An external client that connected without a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectClient {
    /// Its address.
    pub address: IpAddr,
    /// Whether the client used HTTPS.
    pub is_https: bool,
}

/// The reply to a request with [`HttpRequestOptions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpReply {
    /// A response, whose body follows.
    Response(HttpResponseHead),
    /// The external host did not respond. This is not a failure of the node that sent the request.
    Failed(HttpFailure),
}

/// The reason that a response is missing or incomplete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpFailure {
    /// The name of the `error-code` of `wasi:http`.
    pub code: String,
    /// Additional details, as text.
    pub detail: String,
}

/// Writes a request's head with its options.
pub fn encode_request(
    head: &HttpRequestHead,
    options: &HttpRequestOptions,
) -> Result<Vec<u8>, WireError> {
    let mut bytes = wire::encode(head)?;
    bytes.extend(wire::encode(options)?);
    Ok(bytes)
}

/// Decodes a request's head, and its options if the sender supports a newer protocol than version 0.1.
pub fn decode_request(
    bytes: &[u8],
) -> Result<(HttpRequestHead, Option<HttpRequestOptions>), WireError> {
    let (head, rest) = wire::decode_first(bytes)?;
    if rest.is_empty() {
        return Ok((head, None));
    }
    let (options, _) = wire::decode_first(rest)?;
    Ok((head, Some(options)))
}

impl HttpReply {
    /// The number of variants that this version knows.
    const KNOWN: u32 = 2;

    /// Reads a reply; `None` if it is of a kind that only later versions know.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        wire::decode_known(bytes, Self::KNOWN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head() -> HttpRequestHead {
        let headers = vec![("a".into(), vec![1])];
        HttpRequestHead { method: "GET".into(), uri: "/".into(), headers }
    }

    #[test]
    fn a_request_extends_the_head_of_version_0_1_with_options() {
        let options = HttpRequestOptions {
            idle: Duration::from_secs(30),
            connect: None,
            first_byte: Some(Duration::from_millis(1)),
            between_bytes: None,
            client: Some(DirectClient { address: [192, 0, 2, 7].into(), is_https: true }),
        };
        let mut bytes = encode_request(&head(), &options).unwrap();
        let old = wire::encode(&head()).unwrap();
        assert_eq!(hex::encode(&old), "0347455401".to_owned() + "2f01016101" + "01");
        assert_eq!(
            hex::encode(&bytes[old.len()..]),
            "1e000001".to_owned() + "00fc40420f0000" + "0100c000020701"
        );
        assert_eq!(decode_request(&old), Ok((head(), None)));
        assert_eq!(decode_request(&bytes), Ok((head(), Some(options.clone()))));
        // A field added by a later version.
        bytes.push(7);
        assert_eq!(decode_request(&bytes), Ok((head(), Some(options))));
        decode_request(&bytes[..old.len() + 2]).unwrap_err();
    }

    #[test]
    fn a_reply_is_a_response_or_an_upstream_error() {
        let response = HttpReply::Response(HttpResponseHead { status: 204, headers: vec![] });
        let failure = HttpFailure { code: "DNS-error".into(), detail: "?".into() };
        for (reply, golden) in
            [(response, "00cc00"), (HttpReply::Failed(failure), "0109444e532d6572726f72013f")]
        {
            let bytes = wire::encode(&reply).unwrap();
            assert_eq!(hex::encode(&bytes), golden);
            assert_eq!(HttpReply::decode(&bytes), Ok(Some(reply)));
        }
        assert_eq!(HttpReply::decode(&[2, 9, 9]), Ok(None));
    }
}
