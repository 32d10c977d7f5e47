//! A server for the tests, which keeps objects in memory and checks each signature as AWS describes it ("Authenticating
//! Requests: Using Query Parameters", AWS Signature Version 4).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, ETAG, LAST_MODIFIED, RANGE};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use ring::hmac;
use wattle_contracts::id::Digest;

use crate::test_server::{self, TestServer};

pub(super) const ACCESS_KEY: &str = "test-id";
pub(super) const SECRET_KEY: &str = "test/secret+key";
pub(super) const REGION: &str = "eu-test-1";

const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

type Answer = Response<Full<Bytes>>;

/// The status and the code of an error.
type Refusal = (u16, &'static str);

/// The server's state.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) buckets: BTreeMap<String, BTreeMap<String, Bytes>>,
    /// The parts of incomplete uploads, by upload id.
    pub(super) uploads: BTreeMap<String, BTreeMap<u16, Bytes>>,
    /// The number of next requests that are refused as busy.
    pub(super) busy: usize,
    /// The session token that requests must have.
    pub(super) token: Option<&'static str>,
    /// Responses that replace those to the next requests other than `HEAD`.
    pub(super) scripted: VecDeque<(u16, String)>,
}

/// Starts an empty server.
pub(super) async fn start() -> TestServer<Kept> {
    TestServer::start(answer).await
}

pub(super) async fn answer(
    kept: Arc<Mutex<Kept>>,
    request: Request<Incoming>,
) -> test_server::Answer {
    let (head, body) = request.into_parts();
    // A request whose sender has aborted it is truncated, and changes nothing.
    let Ok(body) = body.collect().await else { return Ok(error(400, "IncompleteBody")) };
    let mut kept = kept.lock().unwrap();
    if kept.busy > 0 {
        kept.busy -= 1;
        return Ok(error(503, "SlowDown"));
    }
    let query = query(&head);
    if !is_signed(&head, &query) {
        return Ok(error(403, "SignatureDoesNotMatch"));
    }
    if query.get("X-Amz-Security-Token").map(String::as_str) != kept.token {
        return Ok(error(400, "InvalidToken"));
    }
    if head.method != Method::HEAD
        && let Some((status, text)) = kept.scripted.pop_front()
    {
        return Ok(done(status, text));
    }
    let path = head.uri.path().trim_start_matches('/');
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let key = percent_decode_str(key).decode_utf8().unwrap().into_owned();
    let answer = if key.is_empty() {
        kept.bucket(&head.method, bucket, &query)
    } else {
        kept.object(&head, bucket, &key, &query, body.to_bytes())
    };
    Ok(answer.unwrap_or_else(|(status, code)| error(status, code)))
}

fn error(status: u16, code: &str) -> Answer {
    let text = format!("<Error><Code>{code}</Code><Message>So it is.</Message></Error>");
    Response::builder().status(status).body(Full::new(text.into())).unwrap()
}

fn done(status: u16, text: impl Into<Bytes>) -> Answer {
    Response::builder().status(status).body(Full::new(text.into())).unwrap()
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}

fn query(head: &Parts) -> BTreeMap<String, String> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8().unwrap().into_owned();
    let pairs = head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decoded(name), decoded(value))).collect()
}

fn is_signed(head: &Parts, query: &BTreeMap<String, String>) -> bool {
    let said = |name: &str| query.get(name).map(String::as_str).unwrap_or_default();
    let (date, names) = (said("X-Amz-Date"), said("X-Amz-SignedHeaders"));
    let day = date.get(..8).unwrap_or_default();
    let scope = format!("{day}/{REGION}/s3/aws4_request");
    let others = query.iter().filter(|(name, _)| *name != "X-Amz-Signature");
    let pairs: Vec<String> =
        others.map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
    let headers = names.split(';').map(|name| {
        let value = head.headers.get(name).map_or("", |value| value.to_str().unwrap());
        format!("{name}:{}\n", value.trim())
    });
    // AWS refuses a request in which any of these headers is not signed.
    let mut amazon = head.headers.keys().filter(|name| name.as_str().starts_with("x-amz-"));
    if !amazon.all(|name| names.split(';').any(|signed| signed == name.as_str())) {
        return false;
    }
    let (method, path) = (&head.method, head.uri.path());
    let (pairs, headers) = (pairs.join("&"), headers.collect::<String>());
    let request = format!("{method}\n{path}\n{pairs}\n{headers}\n{names}\nUNSIGNED-PAYLOAD");
    let request = Digest::of(request.as_bytes()).hex();
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{request}");
    let sign = |key: &[u8], text: &str| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
    };
    let key = [day, REGION, "s3", "aws4_request"]
        .into_iter()
        .fold(format!("AWS4{SECRET_KEY}").into_bytes(), |key, text| sign(&key, text));
    let signature: String = sign(&key, &text).iter().map(|byte| format!("{byte:02x}")).collect();
    let is_known = said("X-Amz-Credential") == format!("{ACCESS_KEY}/{scope}");
    is_known && said("X-Amz-Signature") == signature
}

impl Kept {
    fn bucket(
        &mut self,
        method: &Method,
        bucket: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Answer, Refusal> {
        let known = self.buckets.get(bucket).ok_or((404, "NoSuchBucket"));
        match *method {
            Method::PUT if known.is_ok() => Err((409, "BucketAlreadyOwnedByYou")),
            Method::PUT => {
                self.buckets.insert(bucket.into(), BTreeMap::new());
                Ok(done(200, ""))
            }
            Method::DELETE if !known?.is_empty() => Err((409, "BucketNotEmpty")),
            Method::DELETE => {
                self.buckets.remove(bucket);
                Ok(done(204, ""))
            }
            Method::HEAD => known.map(|_| done(200, "")),
            _ => {
                let said = |name: &str| query.get(name).cloned().unwrap_or_default();
                let (prefix, after) = (said("prefix"), said("continuation-token"));
                let most: usize = said("max-keys").parse().unwrap();
                let keys = known?.keys().filter(|key| key.starts_with(&prefix) && **key > after);
                let mut keys: Vec<&String> = keys.take(most + 1).collect();
                let is_truncated = keys.len() > most;
                keys.truncate(most);
                let next = keys.last().filter(|_| is_truncated);
                let next = next.map(|key| {
                    let key = key.replace('&', "&amp;").replace('<', "&lt;");
                    format!("<NextContinuationToken>{key}</NextContinuationToken>")
                });
                let keys = keys.into_iter().map(|key| {
                    format!("<Contents><Key>{}</Key><Size>1</Size></Contents>", encoded(key))
                });
                let text = format!(
                    "<ListBucketResult xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                     <EncodingType>url</EncodingType><IsTruncated>{is_truncated}</IsTruncated>{}{}</ListBucketResult>",
                    next.unwrap_or_default(),
                    keys.collect::<String>()
                );
                Ok(done(200, text))
            }
        }
    }

    fn object(
        &mut self,
        head: &Parts,
        bucket: &str,
        key: &str,
        query: &BTreeMap<String, String>,
        body: Bytes,
    ) -> Result<Answer, Refusal> {
        let source = head.headers.get("x-amz-copy-source");
        let source = source.map(|source| self.copied(source.to_str().unwrap())).transpose()?;
        let objects = self.buckets.get_mut(bucket).ok_or((404, "NoSuchBucket"))?;
        if let Some(upload) = query.get("uploadId") {
            let parts = self.uploads.get_mut(upload).ok_or((404, "NoSuchUpload"))?;
            if head.method == Method::PUT {
                let number = query["partNumber"].parse().unwrap();
                parts.insert(number, body);
                let mut answer = done(200, "");
                answer.headers_mut().insert(ETAG, format!("\"{number}\"").parse().unwrap());
                return Ok(answer);
            }
            if head.method == Method::POST {
                let named = String::from_utf8(body.into()).unwrap();
                assert_eq!(named.matches("<PartNumber>").count(), parts.len());
                let parts: Vec<&[u8]> = parts.values().map(AsRef::as_ref).collect();
                objects.insert(key.into(), parts.concat().into());
            }
            self.uploads.remove(upload);
            return Ok(done(
                200,
                "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>",
            ));
        }
        match head.method {
            Method::POST => {
                let id = format!("upload of {key}");
                self.uploads.insert(id.clone(), BTreeMap::new());
                Ok(done(200, format!("<R><UploadId>{id}</UploadId></R>")))
            }
            Method::PUT => {
                assert!(head.headers.contains_key(CONTENT_LENGTH), "AWS wants a length");
                objects.insert(key.into(), source.unwrap_or(body));
                Ok(done(200, "<CopyObjectResult></CopyObjectResult>"))
            }
            Method::DELETE => {
                objects.remove(key);
                Ok(done(204, ""))
            }
            _ => {
                let object = objects.get(key).ok_or((404, "NoSuchKey"))?.clone();
                Ok(read(head, object))
            }
        }
    }

    fn copied(&self, source: &str) -> Result<Bytes, Refusal> {
        let source = percent_decode_str(source).decode_utf8().unwrap();
        let (bucket, key) = source.trim_start_matches('/').split_once('/').unwrap();
        let object = self.buckets.get(bucket).and_then(|objects| objects.get(key));
        object.cloned().ok_or((404, "NoSuchKey"))
    }
}

fn read(head: &Parts, object: Bytes) -> Answer {
    let answer =
        Response::builder().header(LAST_MODIFIED, httpdate::fmt_http_date(SystemTime::now()));
    if head.method == Method::HEAD {
        return answer.header(CONTENT_LENGTH, object.len()).body(Full::default()).unwrap();
    }
    let Some(range) = head.headers.get(RANGE) else {
        return answer.body(Full::new(object)).unwrap();
    };
    let range = range.to_str().unwrap().strip_prefix("bytes=").unwrap();
    let (start, end) = range.split_once('-').unwrap();
    let start: usize = start.parse().unwrap();
    let end = end.parse().unwrap_or(usize::MAX).saturating_add(1).min(object.len());
    if start < object.len() {
        let part = Full::new(object.slice(start..end));
        answer.status(StatusCode::PARTIAL_CONTENT).body(part).unwrap()
    } else {
        error(416, "InvalidRange")
    }
}
