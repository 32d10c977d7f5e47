//! The settings of the OTLP exporter.

mod resolve;
#[cfg(test)]
#[cfg(feature = "otlp")]
mod resolve_tests;
mod tls;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use http::uri::{PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use wattle_node_local::input::OFF;

pub use self::resolve::OtlpFlags;
use crate::telemetry::Sampling;

/// The exporter's settings. A signal without a destination is not exported.
#[derive(Debug, Clone)]
pub struct OtlpSettings {
    pub(super) traces: Option<Destination>,
    pub(super) metrics: Option<Destination>,
    pub(super) logs: Option<Destination>,
    /// Resource attributes, which add to the node's own or override them.
    pub(super) resource: BTreeMap<String, String>,
    pub(super) sampling: Sampling,
    pub(super) metrics_interval: Duration,
}

/// The collector of one signal.
#[derive(Debug, Clone)]
pub(super) struct Destination {
    /// The complete URL of the requests.
    pub(super) url: OtlpUrl,
    pub(super) tls: ClientConfig,
    pub(super) headers: OtlpHeaders,
    /// Timeout of one request.
    pub(super) timeout: Duration,
    /// Whether requests are compressed with gzip.
    pub(super) is_compressed: bool,
}

/// The value of `--otlp`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtlpTarget {
    /// Exports nothing, whatever the variables say.
    Off,
    /// Exports to the collector at this URL.
    At(OtlpUrl),
}

impl FromStr for OtlpTarget {
    type Err = CollectorUrlError;

    fn from_str(text: &str) -> Result<Self, CollectorUrlError> {
        if text == OFF { Ok(Self::Off) } else { text.parse().map(Self::At) }
    }
}

/// An HTTP URL of a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtlpUrl(pub(super) Uri);

#[derive(Debug, thiserror::Error)]
pub enum CollectorUrlError {
    #[error(
        "expected the address of a collector that accepts OTLP over HTTP, such as \
         http://localhost:4318"
    )]
    Invalid,
    #[error(
        "the address must not contain a password: put a header into a file, and pass it with \
         --otlp-headers"
    )]
    HasPassword,
}

impl OtlpUrl {
    /// Parses a URL that is used as it is, and so may have a query.
    fn exact(text: &str) -> Result<Self, CollectorUrlError> {
        let url: Uri = text.parse().map_err(|_| CollectorUrlError::Invalid)?;
        let is_http = [Some(&Scheme::HTTP), Some(&Scheme::HTTPS)].contains(&url.scheme());
        if !is_http || url.host().is_none_or(str::is_empty) {
            return Err(CollectorUrlError::Invalid);
        }
        if url.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err(CollectorUrlError::HasPassword);
        }
        Ok(Self(url))
    }

    /// The URL of a signal below this one: `traces`, `metrics` or `logs`.
    fn of(&self, signal: &str) -> Self {
        let path = self.0.path().trim_end_matches('/');
        let mut parts = self.0.clone().into_parts();
        parts.path_and_query = PathAndQuery::try_from(format!("{path}/v1/{signal}")).ok();
        // Only a path at the length limit of a URL can't be extended.
        Uri::from_parts(parts).map_or_else(|_| self.clone(), Self)
    }

    fn is_encrypted(&self) -> bool {
        self.0.scheme() == Some(&Scheme::HTTPS)
    }
}

/// Parses a base URL, to which `/v1/traces` and the like are added.
impl FromStr for OtlpUrl {
    type Err = CollectorUrlError;

    fn from_str(text: &str) -> Result<Self, CollectorUrlError> {
        Some(Self::exact(text)?)
            .filter(|url| url.0.query().is_none())
            .ok_or(CollectorUrlError::Invalid)
    }
}

/// Leaves out the query, which may hold a token.
impl fmt::Display for OtlpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.to_string().split('?').next().unwrap_or_default())
    }
}

/// Additional headers of the requests. Their values are marked as sensitive, so `Debug` hides them.
#[derive(Debug, Clone)]
pub(super) enum OtlpHeaders {
    /// A file with a line NAME=VALUE for each, read again for each request.
    File(PathBuf),
    Fixed(HeaderMap),
}

impl Default for OtlpHeaders {
    fn default() -> Self {
        Self::Fixed(HeaderMap::new())
    }
}

impl OtlpHeaders {
    /// Parses the form of the environment: `name=value,name=value`, with escapes as in a URL.
    fn listed(list: &str) -> Result<Self> {
        let pairs = list.split(',').map(str::trim).filter(|pair| !pair.is_empty());
        let decoded = pairs.map(|pair| percent_decode_str(pair).decode_utf8_lossy().into_owned());
        headers(decoded).map(Self::Fixed)
    }

    /// The headers as they are now.
    pub(super) fn read(&self) -> Result<HeaderMap> {
        let file = match self {
            Self::File(file) => file,
            Self::Fixed(headers) => return Ok(headers.clone()),
        };
        let text = wattle_node_local::input::credential_file(file)
            .with_context(|| format!("can't read --otlp-headers {}", file.display()))?;
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        headers(lines.map(str::to_owned))
            .with_context(|| format!("--otlp-headers {}", file.display()))
    }
}

/// Errors omit anything that may be a password.
fn headers(pairs: impl Iterator<Item = String>) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (place, pair) in pairs.enumerate() {
        let number = place + 1;
        let (name, value) = pair
            .split_once('=')
            .with_context(|| format!("header {number} is not written as NAME=VALUE"))?;
        let name = HeaderName::try_from(name.trim())
            .with_context(|| format!("the name of header {number} is invalid"))?;
        let mut value = HeaderValue::try_from(value.trim())
            .with_context(|| format!("the value of `{name}` is invalid"))?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_telemetry_has_its_path_below_the_collectors() {
        for (url, traces) in [
            ("http://localhost:4318", "http://localhost:4318/v1/traces"),
            ("https://otlp.example/", "https://otlp.example/v1/traces"),
            ("https://otlp.example/otlp/", "https://otlp.example/otlp/v1/traces"),
        ] {
            let url: OtlpUrl = url.parse().unwrap();
            assert_eq!(url.of("traces").to_string(), traces);
        }
        for bad in
            ["", "localhost:4318", "grpc://a:4317", "http://", "http://a/?key=b", "/v1/traces"]
        {
            assert!(bad.parse::<OtlpUrl>().unwrap_err().to_string().contains("4318"), "{bad}");
        }
        let error = "https://me:secret@a.example".parse::<OtlpUrl>().unwrap_err().to_string();
        assert!(error.contains("--otlp-headers") && !error.contains("secret"));
    }

    #[test]
    fn headers_are_in_a_file_or_in_the_environment_and_never_in_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("headers");
        std::fs::write(&file, "# for the collector\nAuthorization=Bearer a=b\n\nx-team = shop\n")
            .unwrap();
        let of_file = OtlpHeaders::File(file.clone());
        let read = of_file.read().unwrap();
        assert_eq!(
            (read.len(), &read["authorization"], &read["x-team"]),
            (2, &"Bearer a=b".parse().unwrap(), &"shop".parse().unwrap())
        );
        assert!(read["authorization"].is_sensitive());
        let listed = OtlpHeaders::listed("authorization=Basic%20YTpi,x-team=shop").unwrap();
        let read = listed.read().unwrap();
        assert_eq!(read["authorization"], "Basic YTpi");
        std::fs::write(&file, "Bearer secret").unwrap();
        let error = format!("{:#}", of_file.read().unwrap_err());
        assert!(error.contains("header 1") && !error.contains("secret"), "{error}");
        assert!(!format!("{:?}", OtlpHeaders::listed("a=secret").unwrap()).contains("secret"));
    }
}
